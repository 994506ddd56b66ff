// Checks in Chromium that a dialog changes what the user has seen and confirmed, and nothing else.
//
// No test depends on the machine's speed. A request is held until the test releases it, and a list
// is refreshed by moving the page's clock.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';

import { Broker, eventually, run } from './brokers.js';
import { Visitor, launch } from './visitor.js';

const AUTHORIZER = 'authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer';
/** The longest time between two refreshes of a list. */
const REFRESH_MS = 15_000;
const ORDER = { type: 'record', name: 'Order', fields: [{ name: 'id', type: 'long' }] };

let browser;
let broker;
before(async () => {
  [browser, broker] = await Promise.all([launch(), new Broker().start([
    '--shards', '1', '--console', 'open',
    '--set', AUTHORIZER, '--set', 'super.users=User:ANONYMOUS',
  ])]);
});
after(async () => {
  await browser.close();
  broker.remove();
});

const ringlog = (words, input) =>
  run('ringlog', [...words.split(' '), '--bootstrap-server', broker.kafka], input);
const get = async (path) => (await broker.api(path)).json();
const register = (topic, schema = ORDER) =>
  ringlog(`schema register ${topic}-value - --format avro`, JSON.stringify(schema));

/** Creates a topic with 30 messages, and a group of the same name that is at offset 0. */
async function createTopicAndGroup(name) {
  await ringlog(`topic create ${name} --partitions 1`);
  await ringlog(`produce ${name}`, 'message\n'.repeat(30));
  await ringlog(`group reset ${name} --topic ${name} --to-earliest --yes`);
}

/** Runs in the page, before the console's own scripts. */
function countRequests() {
  const send = window.fetch;
  window.requestsUnderWay = 0;
  window.fetch = async (...request) => {
    window.requestsUnderWay++;
    try {
      const response = await send(...request);
      await response.clone().text();
      return response;
    } finally {
      window.requestsUnderWay--;
    }
  };
}

const visit = (t, place, at = broker) =>
  Visitor.open(t, browser, `${at.url}#/${place}`, async (page) => {
    await page.clock.install();
    await page.addInitScript(countRequests);
  });

/** Waits until the page has received and shown all answers, so that "nothing happened" is final. */
const settle = (you) => you.page.evaluate(async () => {
  for (let quietFrames = 0; quietFrames < 3;) {
    await new Promise(requestAnimationFrame);
    quietFrames = window.requestsUnderWay ? 0 : quietFrames + 1;
  }
});

/** Presses a button whose request is `path`. Returns the function that lets the request go on. */
async function pressAndHold(you, name, path) {
  let onRequest;
  const held = new Promise((resolve) => { onRequest = resolve; });
  await you.page.route(`**/api/${path}`, (route) => onRequest(route), { times: 1 });
  await Promise.all([you.page.waitForRequest(`**/api/${path}`), you.press(name)]);
  const route = await held;
  return () => route.continue().then(() => settle(you));
}

const button = (you, name) =>
  you.page.getByRole('dialog').getByRole('button', { name, exact: true });
const row = (you, text) => you.page.locator('tbody tr', { hasText: text });
const pressInRow = (you, text, name) => row(you, text).getByRole('button', { name }).click();

async function submit(you, name) {
  await you.press(name);
  await settle(you);
}

/** Presses a button, unless the dialog has closed, or has withdrawn or disabled the button. */
async function submitIfOffered(you, name) {
  await settle(you);
  const offered = button(you, name);
  if (await offered.isVisible() && await offered.isEnabled()) await submit(you, name);
}

/** Lets the page refresh its list until `count` rows have `text`. */
const refreshUntil = (you, text, count) => eventually('the refresh', async () => {
  await you.page.clock.fastForward(REFRESH_MS);
  await settle(you);
  return await row(you, text).count() === count;
});

async function assertRefused(you) {
  const alert = you.page.getByRole('dialog').getByRole('alert').first();
  assert.ok(await alert.isVisible(), 'the dialog shows no error');
}

/** Starts a broker with logins, and logs in to its console. `as` runs a command as a user. */
async function visitSecured(t, place) {
  const secured = new Broker();
  t.after(() => secured.remove());
  await secured.start([
    '--shards', '1', '--add-user', 'admin', '--set', 'sasl.enabled.mechanisms=SCRAM-SHA-512',
    '--set', AUTHORIZER, '--set', 'super.users=User:admin',
  ], { protocol: 'SASL_PLAINTEXT', env: { RINGLOG_ADD_USER_PASSWORD: 'secret' } });
  function as(user, password, words, input) {
    const file = join(secured.dir, 'client.properties');
    writeFileSync(file, 'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n' +
      'sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required ' +
      `username="${user}" password="${password}";\n`);
    return run('ringlog', [...words.split(' '), '--command-config', file,
      '--bootstrap-server', secured.kafka], input);
  }
  const you = await visit(t, place, secured);
  await you.fill({ User: 'admin', Password: 'secret' });
  await submit(you, 'Log in');
  return { you, secured, as };
}

// A dialog belongs to its row.

test("dave's new password goes to dave, although the list has grown", async (t) => {
  const { you, as } = await visitSecured(t, 'access/users');
  const add = (name) => as('admin', 'secret', `user add ${name}`, 'old');
  await add('carol');
  await add('dave');
  await refreshUntil(you, 'dave', 1);
  await pressInRow(you, 'dave', 'Change password');
  await you.fill({ Password: 'new' });
  await add('alice');
  await refreshUntil(you, 'alice', 1);
  await submit(you, 'Save');
  const works = (name, password) => as(name, password, 'topic list').then(() => true, () => false);
  const logins = { carol: await works('carol', 'old'), dave: await works('dave', 'new') };
  assert.deepEqual(logins, { carol: true, dave: true });
});

test('a new password does not bring back a user who was deleted meanwhile', async (t) => {
  await ringlog('user add leaver', 'old');
  const you = await visit(t, 'access/users');
  await pressInRow(you, 'leaver', 'Change password');
  await you.fill({ Password: 'new' });
  await ringlog('user delete leaver');
  await submitIfOffered(you, 'Save');
  assert.doesNotMatch(await ringlog('user list'), /leaver/);
});

const acl = (name) => `--allow-principal User:${name} --operation Read --topic orders`;
const quota = (name) => `--user ${name} producer_byte_rate`;
const LISTS = {
  users: {
    action: 'Delete',
    add: (name) => `user add ${name}`,
    remove: (name) => `user delete ${name}`,
  },
  acls: {
    action: 'Delete',
    add: (name) => `acl add ${acl(name)}`,
    remove: (name) => `acl delete ${acl(name)}`,
  },
  quotas: {
    action: 'Remove',
    add: (name) => `quota set ${quota(name)}=5000`,
    remove: (name) => `quota delete ${quota(name)}`,
  },
};

for (const [list, { action, add, remove }] of Object.entries(LISTS)) {
  /** Lists carol, dave and erin, and opens dave's dialog. Each test has a prefix for its names. */
  async function openForDave(t, prefix) {
    for (const name of ['carol', 'dave', 'erin']) await ringlog(add(`${prefix}-${name}`), 'secret');
    const you = await visit(t, `access/${list}`);
    await pressInRow(you, `${prefix}-dave`, action);
    return you;
  }
  async function namesAtBroker(prefix) {
    return JSON.stringify(await get(list)).match(new RegExp(`(?<=${prefix}-)\\w+`, 'g')).sort();
  }

  test(`${list}: ${action} removes dave, although the list has grown`, async (t) => {
    const you = await openForDave(t, 'grown');
    await ringlog(add('grown-alice'), 'secret');
    await refreshUntil(you, 'grown-alice', 1);
    await submit(you, action);
    assert.deepEqual(await namesAtBroker('grown'), ['alice', 'carol', 'erin']);
  });

  test(`${list}: ${action} removes nobody else after dave has vanished`, async (t) => {
    const you = await openForDave(t, 'shrunk');
    await ringlog(remove('shrunk-dave'));
    await refreshUntil(you, 'shrunk-dave', 0);
    await submitIfOffered(you, action);
    assert.deepEqual(await namesAtBroker('shrunk'), ['carol', 'erin']);
  });
}

// No command makes a transaction hang, so this test answers in place of the broker.
test('Abort names the chosen transaction, although the list has grown', async (t) => {
  const hanging = (topic, id) => ({
    topic, partition: 0, start_offset: 0, producer_id: id, last_timestamp: 0, is_hanging: true,
  });
  const open = [hanging('orders', 1), hanging('payments', 2)];
  const aborted = [];
  const you = await visit(t, 'transactions');
  await you.page.route('**/api/transactions', (route) => route.fulfill({ json: open }));
  await you.page.route('**/api/transaction/abort', (route) => {
    aborted.push(route.request().postDataJSON().topic);
    return route.fulfill({ json: {} });
  });
  await refreshUntil(you, 'payments-0', 1);
  await pressInRow(you, 'payments-0', 'Abort');
  open.unshift(hanging('clicks', 3));
  await refreshUntil(you, 'clicks-0', 1);
  await submit(you, 'Abort');
  assert.deepEqual(aborted, ['payments']);
});

// A preview belongs to its form. Both dialogs move an offset that begins at 0.

const PREVIEWS = {
  reset: {
    action: 'Reset', label: /^Offset/, planPath: 'group/plan', applyPath: 'group/reset',
    offset: async (name) => (await get(`group?name=${name}`)).partitions[0].committed,
    chooseAll: (you) => you.front.getByLabel(/^Move to/).selectOption('The end'),
    async open(t, name) {
      const you = await visit(t, `groups/${name}`);
      await you.press('Reset offsets');
      await you.front.getByLabel(/^Move to/).selectOption('An offset');
      return you;
    },
  },
  trim: {
    action: 'Delete', label: /^The first/, planPath: 'topic/plan-trim', applyPath: 'topic/trim',
    offset: async (name) => (await get(`topic?name=${name}`)).partitions[0].start_offset,
    chooseAll: (you) => you.press('All'),
    async open(t, name) {
      const you = await visit(t, `topics/${name}/partitions`);
      await you.press('Delete records');
      await you.press('Before an offset');
      return you;
    },
  },
};

for (const [kind, { action, label, planPath, applyPath, ...dialog }] of Object.entries(PREVIEWS)) {
  /** Opens the dialog for a new topic and group, and asks for offset 20. */
  async function open(t, suffix) {
    const name = `${kind}-${suffix}`;
    await createTopicAndGroup(name);
    const you = await dialog.open(t, name);
    const field = you.page.getByRole('dialog').getByLabel(label);
    await field.fill('20');
    return { you, field, offset: () => dialog.offset(name) };
  }

  test(`${kind}: a plan cannot be applied after the form has changed`, async (t) => {
    const { you, field, offset } = await open(t, 'stale');
    const release = await pressAndHold(you, 'Preview', planPath);
    await field.fill('10');
    await release();
    await submitIfOffered(you, action);
    assert.equal(await offset(), 0, 'the form changed before the answer, and its old plan ran');

    await submit(you, 'Preview');
    // A dialog may hide its form while it shows the plan.
    if (await field.isVisible()) {
      await field.fill('5');
      await submitIfOffered(you, action);
      assert.equal(await offset(), 0, 'the form changed after the answer, and its old plan ran');
      await field.fill('10');
      await submit(you, 'Preview');
    }
    await submit(you, action);
    assert.equal(await offset(), 10);
  });

  test(`${kind}: a second Enter does not apply the plan`, async (t) => {
    for (const focus of ['field', 'button']) {
      const { you, field, offset } = await open(t, `enter-${focus}`);
      // Whether the button keeps the focus depends on the form's fields. It does with this choice.
      if (focus === 'button') await dialog.chooseAll(you);
      await (focus === 'field' ? field : button(you, 'Preview')).press('Enter');
      await button(you, action).waitFor();
      await settle(you);
      await you.page.keyboard.press('Enter');
      await settle(you);
      assert.equal(await offset(), 0, `a second Enter on the ${focus} applied the plan`);
    }
  });

  test(`${kind}: neither Cancel nor Escape closes the dialog during its request`, async (t) => {
    const { you, offset } = await open(t, 'busy');
    await submit(you, 'Preview');
    const release = await pressAndHold(you, action, applyPath);
    const canCancel = await button(you, 'Cancel').isEnabled();
    // Chromium lets a page refuse the dialog's `cancel` event only once in a row.
    await you.page.keyboard.press('Escape');
    await you.page.keyboard.press('Escape');
    const isOpen = await you.page.getByRole('dialog').isVisible();
    await release();
    assert.deepEqual({ canCancel, isOpen }, { canCancel: false, isOpen: true });
    assert.equal(await offset(), 20);
  });
}

// A dialog warns of what else would break.

for (const [topic, warning, create] of [
  ['_schemas', /schema registry/i, register],
  ['__consumer_offsets', /committed offsets/i, createTopicAndGroup],
]) {
  test(`deleting ${topic} says what depends on it`, async (t) => {
    await create('warned-topic');
    const you = await visit(t, `topics/${topic}/partitions`);
    await you.press('Delete');
    assert.match(await you.page.getByRole('dialog').innerText(), warning);
  });

  test(`deleting the records of ${topic} says what depends on them`, async (t) => {
    await create('warned-records');
    const you = await visit(t, `topics/${topic}/partitions`);
    await you.press('Delete records');
    await you.press('All');
    await submit(you, 'Preview');
    assert.match(await you.page.getByRole('dialog').innerText(), warning);
  });
}

test('one submit of an ACL with a host does not close the console', async (t) => {
  const { you, secured, as } = await visitSecured(t, 'access/acls');
  await you.press('Add an ACL');
  await you.fill({ Principal: 'User:bob', Name: 'orders', Host: '192.0.2.1' });
  await submit(you, 'Add');
  const isAdded = (await as('admin', 'secret', 'acl list')).includes('192.0.2.1');
  assert.equal((await (await secured.api('session')).json()).mode, 'login');
  if (!isAdded) assert.match(await you.page.getByRole('dialog').innerText(), /console/i);
});

// A form refuses what would never match.

for (const [list, opener, action, fields] of [
  ['acls', 'Add an ACL', 'Add', { Principal: 'user:bob', Name: 'orders' }],
  ['acls', 'Add an ACL', 'Add', { Principal: 'User:bob', Name: 'orders ' }],
  ['acls', 'Add an ACL', 'Add', { Principal: 'User:bob ', Name: 'orders' }],
  ['users', 'Add a user', 'Save', { Name: 'bob ', Password: 'secret' }],
  ['users', 'Add a user', 'Save', { Name: ' bob', Password: 'secret' }],
  ['quotas', 'Set a quota', 'Save', { User: 'bob ', Value: '5000' }],
  ['quotas', 'Set a quota', 'Save', { 'Client id': ' shop', Value: '5000' }],
]) {
  test(`${opener} refuses ${JSON.stringify(fields)}`, async (t) => {
    const listed = await get(list);
    const you = await visit(t, `access/${list}`);
    await you.press(opener);
    await you.fill(fields);
    await submit(you, action);
    assert.deepEqual(await get(list), listed);
    await assertRefused(you);
  });
}

test('Add an ACL refuses ClusterAction on a topic, and so does the API', async (t) => {
  const you = await visit(t, 'access/acls');
  await you.press('Add an ACL');
  await you.fill({ Principal: 'User:bob', Name: 'orders' });
  await you.front.getByLabel(/^Resource/).selectOption('Topic');
  await settle(you);
  const operation = you.front.getByLabel(/^Operation/);
  if (await operation.locator('option:enabled', { hasText: 'ClusterAction' }).count()) {
    await operation.selectOption('ClusterAction');
    await submit(you, 'Add');
    await assertRefused(you);
  }
  const response = await broker.api('acl/add', {
    principal: 'User:bob', permission: 'allow', operation: 'ClusterAction',
    resource: 'Topic', name: 'orders', pattern: 'literal', host: '*',
  });
  assert.equal(response.status, 400);
  assert.doesNotMatch(await ringlog('acl list'), /ClusterAction/);
});

// Produce writes what the topic's consumers can read, and only when it is asked to.

async function openProduce(t, topic, fields) {
  await ringlog(`topic create ${topic} --partitions 1`);
  const you = await visit(t, `topics/${topic}/partitions`);
  await you.press('Produce a message');
  await you.fill(fields);
  return you;
}

test('Produce encodes JSON with the latest Avro schema', async (t) => {
  await register('encoded');
  const fields = [...ORDER.fields, { name: 'note', type: 'string', default: '' }];
  await register('encoded', { ...ORDER, fields });
  const { id } = await get('subject/version?name=encoded-value&version=2');
  const you = await openProduce(t, 'encoded', { Value: '{"id": 17, "note": "a"}' });
  await submit(you, 'Produce');
  // A zero and the schema's id in 4 bytes come first. Avro stores 17 and the length 1 doubled.
  const record = String.fromCharCode(0, 0, 0, 0, id, 34, 2);
  assert.equal(await ringlog('consume encoded --raw'), `${record}a\n`);
});

test('Produce refuses a value that does not fit the Avro schema', async (t) => {
  await register('unfit');
  const you = await openProduce(t, 'unfit', {});
  for (const Value of ['plain text', '{"id": "seventeen"}']) {
    await you.fill({ Value });
    await submit(you, 'Produce');
    assert.equal(await ringlog('consume unfit --raw'), '');
    await assertRefused(you);
  }
});

test("Enter in the key's field does not produce", async (t) => {
  const you = await openProduce(t, 'keyed', { Key: 'ann' });
  await you.front.getByLabel(/^Key/).press('Enter');
  await settle(you);
  assert.equal(await ringlog('consume keyed --print key,value'), '');
  await you.fill({ Value: 'tea' });
  await submit(you, 'Produce');
  assert.equal(await ringlog('consume keyed --print key,value'), 'ann\ttea\n');
});
