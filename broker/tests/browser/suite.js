// Drives the console in Chromium as a person would. README.md says how to run it.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { Broker, eventually, run, startCluster } from './brokers.js';
import { Visitor, launch } from './visitor.js';

let browser;
let broker;
before(async () => {
  [browser, broker] = await Promise.all([launch(), new Broker().start(['--shards', '2'])]);
});
after(async () => {
  await browser.close();
  broker.remove();
});

/** Starts a broker for one test. */
async function own(t, flags, options) {
  const broker = new Broker();
  t.after(() => broker.remove());
  return broker.start(['--shards', '1', ...flags], options);
}

const create = (at, name, partitions, ...more) =>
  at.command('topic', 'create', '--topic', name, '--partitions', partitions, ...more);
const orders = (from, count) => Array.from({ length: count }, (_, index) => {
  const id = from + index;
  const order = { order: id, status: 'paid', items: [{ sku: `A-${id}`, count: 2 }] };
  return `customer-${id % 17}|${JSON.stringify(order)}\n`;
}).join('');
const produce = (topic, lines, ...more) => broker.kcat(['-P', '-K|', '-t', topic, ...more], lines);

test('create a topic, watch messages arrive, find one by time, and delete the topic', async (t) => {
  const you = await Visitor.open(t, browser, broker.url);
  await you.follow('Topics');
  await you.sees('No topics to show');
  await you.inspects('topics-empty');
  await you.press('Create topic');
  await you.fill({ Name: 'orders', Partitions: '3', Settings: 'retention.ms=soon' });
  await you.press('Create');
  await you.front.getByRole('alert').getByText('retention.ms').waitFor();
  await you.inspects('topic-create');
  await you.fill({ Settings: 'retention.ms=86400000' });
  await you.press('Create');
  await you.sees('This topic has no messages');

  await you.press('Live');
  await you.sees('Waiting for messages');
  await produce('orders', orders(0, 150), '-H', 'source=checkout');
  await you.sees('"order":149,');
  await sleep(1000);
  const between = new Date(Date.now() - new Date().getTimezoneOffset() * 60e3);
  await sleep(1000);
  await produce('orders', 'late|{"id":9007199254740993,"tags":["a, b",{}]}\n', '-H', 'source=mail');
  await you.sees('9007199254740993');
  await you.inspects('messages-live');

  await you.press('From time');
  await you.fill({ Time: between.toISOString().slice(0, 19).replace(/:00$/, '') });
  await you.press('Show');
  await you.sees(/^1 message, the oldest first/);
  await you.page.getByText('late', { exact: true }).click();
  await you.sees('mail');
  const pretty = '{\n  "id": 9007199254740993,\n  "tags": [\n    "a, b",\n    {}\n  ]\n}';
  assert.equal(await you.page.locator('pre').last().textContent(), pretty);
  await you.inspects('message');

  await you.press('Latest');
  await you.fill({ 'Filter by text': 'paid' });
  await you.press('Show');
  await you.sees(/^100 messages among/);
  await you.press('Older');
  await you.sees(/^50 messages among/);
  await you.inspects('messages-older');
  await you.press('Newer');
  await you.sees(/^100 messages among/);
  await you.fill({ 'Filter by text': '' });

  await you.press('From offset');
  await you.sees(/^100 messages, the oldest first/);
  await you.press('Next');
  await you.sees(/^51 messages/);
  await you.fill({ 'Filter by text': 'SKU":"a-77"' });
  await you.press('Show');
  await you.sees('1 message among 151 searched');

  await you.press('Produce a message');
  await you.fill({ Key: 'by-hand', Partition: '1', Value: 'hello', Headers: 'a=b' });
  await you.inspects('produce');
  await you.press('Produce');
  await you.sees('The message is in partition 1');
  const last = await broker.kcat(['-C', '-t', 'orders', '-p', 1, '-o', -1, '-e', '-f', '%k %s %h']);
  assert.equal(last, 'by-hand hello a=b');

  await you.follow('Partitions');
  await you.press('Add partitions');
  await you.fill({ 'Partitions in all': '5' });
  await you.press('Add');
  await you.page.getByRole('row').nth(5).waitFor();
  await you.inspects('partitions');
  await you.follow('Settings');
  await you.press('Edit retention.ms');
  await you.fill({ Value: '172800000' });
  await you.press('Save');
  await you.page.getByRole('cell', { name: '172800000 2 days' }).waitFor();
  await you.inspects('settings');

  await you.press('Delete');
  await you.fill({ Type: 'orders' });
  await you.press('Delete topic');
  await you.sees('No topics to show');
});

test('reset a group after a preview', async (t) => {
  await create(broker, 'payments', 3);
  await produce('payments', orders(0, 40));
  const consume = () => broker.consume('billing', 'payments');
  await consume();
  await produce('payments', orders(40, 25));
  const you = await Visitor.open(t, browser, `${broker.url}#/groups`);
  await you.page.getByRole('row', { name: /billing.*payments.*25/ }).waitFor();
  await you.inspects('groups');
  await you.follow('billing');
  await you.sees('The group has no members. Start its consumers');
  await you.press('Reset offsets');
  await you.front.getByLabel(/^Topic/).selectOption({ value: 'payments' });
  await you.press('Preview');
  await you.sees('The group will read 40 messages again, and skip 0.');
  await you.inspects('reset');
  assert.equal((await (await broker.api('group?name=billing')).json()).lag, 25);
  await you.press('Reset');
  await you.sees('All partitions 65');
  await you.inspects('group');
  assert.equal((await consume()).trim().split('\n').length, 65);
  await you.press('Delete');
  await you.fill({ Type: 'billing' });
  await you.press('Delete group');
  await you.sees('No groups to show');
});

test('the overview has the traffic, and says when the broker is gone', async (t) => {
  const broker = await own(t, []);
  await eventually('a sample with traffic', async () => {
    await broker.kcat(['-P', '-t', 'clicks'], orders(0, 100));
    const { history } = await (await broker.api('overview?minutes=5')).json();
    return history.messages_in.filter(Boolean).length > 1;
  });
  const you = await Visitor.open(t, browser, broker.url);
  await you.sees('Everything works: 1 broker running');
  await you.sees(/^[1-9]\d* requests in this period/);
  await you.inspects('overview');
  await broker.kill();
  await you.sees('The broker does not answer');
});

test('find the client that floods a topic', async (t) => {
  const id = '<b>flood</b>';
  await create(broker, 'flooded', 1);
  const you = await Visitor.open(t, browser, `${broker.url}#/traffic`);
  await eventually('the busiest client', async () => {
    await broker.kcat(['-P', '-t', 'flooded', '-X', `client.id=${id}`], orders(0, 5000));
    return (await you.page.locator('tbody tr').first().innerText()).includes(id);
  });
  await you.inspects('traffic');
  await you.follow('Connections');
  await you.page.getByRole('row', { name: /ringlog-console/ }).first().waitFor();
  await you.inspects('connections');
});

test('the overview shows each disk', async (t) => {
  const broker = new Broker();
  t.after(() => broker.remove());
  await broker.start(['--shards', '1'], { disks: ['first', 'second', 'third'] });
  const you = await Visitor.open(t, browser, broker.url);
  for (const disk of ['first', 'second', 'third']) await you.sees(new RegExp(`/${disk} .* free$`));
  await you.inspects('overview-disks');
});

test('hostile keys, values, headers and names are shown as text', async (t) => {
  const hostile = '<img src=x onerror=alert(1)></td><script>alert(2)</script>';
  await create(broker, 'hostile', 1);
  await produce('hostile', Buffer.from([0xff, 0x00, 0x3c, 0x62, 0x3e, 0x0a]));
  const header = `${hostile.replaceAll('=', ' ')}=${hostile}`;
  await produce('hostile', `${hostile}|{"${hostile}":"${hostile}"}\n`, '-H', header);
  await broker.consume(`${hostile}/#?%`, 'hostile');
  const you = await Visitor.open(t, browser, `${broker.url}#/topics/hostile`);
  const injected = () => you.page.locator('main img, main script').count();
  await you.page.getByText(hostile, { exact: true }).click();
  await you.page.getByText('ff 00 3c 62 3e').click();
  await you.sees('Headers');
  await you.sees('··<b>');
  await you.inspects('hostile');
  assert.equal(await injected(), 0);
  await you.follow('Groups');
  await you.follow(`${hostile}/#?%`);
  await you.sees('No consumer is running');
  assert.equal(await injected(), 0);
  await you.page.goto(`${broker.url}#/topics/${encodeURIComponent(hostile)}`);
  await you.page.getByRole('alert').waitFor();
  assert.equal(await injected(), 0);
});

test('another site changes nothing, frames nothing, and cannot rebind its name', async (t) => {
  const site = createServer((_, response) => response.end('<title>Evil</title>')).listen(0);
  await once(site, 'listening');
  const page = await browser.newPage();
  t.after(() => page.close().then(() => site.close()));
  await page.goto(`http://evil.test:${site.address().port}/`);
  await page.evaluate(async (url) => {
    const [to, body] = [`${url}api/topic/create`, '{"name":"planted"}'];
    await fetch(to, { method: 'POST', body, mode: 'no-cors' }).catch(() => {});
    const headers = { 'X-Ringlog-Console': 'user' };
    await fetch(to, { method: 'POST', body, headers }).catch(() => {});
    const frame = Object.assign(document.createElement('iframe'), { src: url });
    await new Promise((done) => document.body.appendChild(frame).addEventListener('load', done));
  }, broker.url);
  assert.notEqual(page.frames()[1].url(), broker.url);
  assert.equal((await page.goto(broker.url.replace('127.0.0.1', 'evil.test'))).status(), 403);
  assert.doesNotMatch(await broker.command('topic', 'list'), /planted/);
});

test('a message of 100 MB takes little memory', async (t) => {
  const broker = await own(t, ['--set', 'message.max.bytes=101000000'], { memory: '1G' });
  const file = join(broker.dir, 'huge');
  writeFileSync(file, Buffer.alloc(100e6, 'x'));
  await broker.kcat(['-P', '-t', 'huge', '-X', 'message.max.bytes=101000000', file]);
  const status = () => readFileSync(`/proc/${broker.process.pid}/status`, 'utf8');
  const peakKiB = () => Number(status().match(/VmHWM:\s*(\d+)/)[1]);
  // After a write, the shard faults its whole budget in, whether or not anybody reads.
  await eventually('a steady size', async () => {
    const before = peakKiB();
    await sleep(3000);
    return peakKiB() === before;
  });
  const before = peakKiB();
  const you = await Visitor.open(t, browser, `${broker.url}#/topics/huge`);
  await you.page.getByRole('cell', { name: '100 MB' }).click();
  await you.sees('text, 100 MB. Only the beginning is shown.');
  t.diagnostic(`the broker's peak memory grew by ${peakKiB() - before} KiB`);
  assert.ok(peakKiB() - before < 50_000);
});

test('the keyboard is enough', async (t) => {
  const { page } = await Visitor.open(t, browser, `${broker.url}#/cluster`);
  async function tabTo(name) {
    const target = page.locator('a, button').filter({ hasText: name }).first();
    await target.waitFor();
    for (let tabs = 0; !(await target.evaluate((it) => it === document.activeElement)); tabs++) {
      assert.ok(tabs < 40, `Tab does not reach ${name}`);
      await page.keyboard.press('Tab');
    }
    await page.keyboard.press('Enter');
  }
  await tabTo('Topics');
  await tabTo('Create topic');
  await page.getByRole('dialog').waitFor();
  await page.keyboard.press('Escape');
  await page.locator('dialog').waitFor({ state: 'detached' });
  await page.keyboard.press('Enter');
  await page.getByRole('dialog').waitFor();
  await page.keyboard.type('typed\n');
  await tabTo('Produce a message');
  await page.getByRole('dialog').waitFor();
  await page.keyboard.type('needle');
  await tabTo(/^Produce$/);
  await tabTo(/\d\d:\d\d:\d\d/);
  await page.locator('pre', { hasText: 'needle' }).waitFor();
  await page.keyboard.type('/haystack\n');
  await page.getByText('No message matches').waitFor();
  await tabTo('Switch theme');
  await page.locator('html[data-theme=dark]').waitFor();
});

test('a user without rights is refused', async (t) => {
  const broker = await own(t, [
    'sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512',
    'listener.name.sasl_plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.' +
      'PlainLoginModule required user_bob="bob-secret";',
    'authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer',
    'super.users=User:admin',
  ].flatMap((it) => ['--set', it]).concat('--add-user', 'admin'), {
    protocol: 'SASL_PLAINTEXT', env: { RINGLOG_ADD_USER_PASSWORD: 'admin-secret' },
  });
  const you = await Visitor.open(t, browser, `${broker.url}#/topics`);
  async function logIn(User, Password, mechanism) {
    await you.page.getByLabel('Mechanism').selectOption(mechanism);
    await you.fill({ User, Password });
    await you.press('Log in');
  }
  async function createTopic(Name) {
    await you.press('Create topic');
    await you.fill({ Name });
    await you.press('Create');
  }
  await logIn('admin', 'guess', 'SCRAM-SHA-512');
  await you.sees('The login has failed');
  await you.inspects('login');
  await logIn('admin', 'admin-secret', 'SCRAM-SHA-512');
  await createTopic('salaries');
  await you.sees('This topic has no messages');
  await you.press('Log out admin');

  await logIn('bob', 'bob-secret', 'PLAIN');
  await you.sees('You lack the right to see this');
  await you.follow('Overview');
  await you.sees('needs the right Describe on the cluster');
  await you.inspects('refused');
  await you.follow('Cluster');
  await you.sees('The quorum is hidden');
  await you.follow('Topics');
  await you.sees('No topics to show');
  await createTopic('mine');
  await you.front.getByRole('alert').getByText(/authoriz/i).waitFor();
});

test('look after users, ACLs and quotas', async (t) => {
  const broker = await own(t, ['--console', 'open', '--set', 'super.users=User:ANONYMOUS', '--set',
    'authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer']);
  const you = await Visitor.open(t, browser, `${broker.url}#/access`);
  for (const [tab, add, fields, save, command, remove, none] of [
    ['Users', 'Add a user', { Name: 'ann', Password: 'x' }, 'Save', 'user', 'Delete', 'SCRAM users'],
    ['ACLs', 'Add an ACL', { Principal: 'User:ann', Name: 't' }, 'Add', 'acl', 'Delete', 'ACLs'],
    ['Quotas', 'Set a quota', { User: 'ann', Value: '5000' }, 'Save', 'quota', 'Remove', 'quotas'],
  ]) {
    await you.follow(tab);
    await you.press(add);
    await you.fill(fields);
    await you.inspects(`${command}-dialog`);
    await you.press(save);
    await you.page.getByRole('row', { name: /ann/ }).waitFor();
    await you.inspects(`${command}s`);
    assert.match(await broker.command(command, 'list'), /ann/);
    await you.press(remove);
    await you.press(remove);
    await you.sees(`No ${none}`);
  }
});

test("change a broker's setting and its log level", async (t) => {
  const broker = await own(t, ['--set', 'message.max.bytes=5000000']);
  const you = await Visitor.open(t, browser, `${broker.url}#/cluster`);
  await you.follow('Broker 1');
  await you.press('Edit message.max.bytes');
  await you.fill({ Value: '6000000' });
  await you.press('Save');
  await you.page.getByRole('row', { name: /message.max.bytes.*6000000.*Broker/ }).waitFor();
  await you.inspects('broker');
  await you.follow('Log levels');
  await you.page.getByLabel('Level of root').selectOption('WARN');
  await you.sees('root logs at WARN');
  await you.inspects('loggers');
  assert.match(await broker.command('log-level'), /root +WARN/);
});

test("see a topic's consumers, and delete its oldest records", async (t) => {
  await create(broker, 'audit', 1);
  await produce('audit', orders(0, 30));
  await broker.consume('auditors', 'audit');
  const you = await Visitor.open(t, browser, `${broker.url}#/topics/audit/consumers`);
  await you.page.getByRole('row', { name: /auditors/ }).waitFor();
  await you.inspects('consumers');
  await you.follow('Partitions');
  await you.press('Delete records');
  await you.press('Before an offset');
  await you.fill({ 'The first offset': '20' });
  await you.inspects('trim');
  await you.press('Preview');
  await you.sees('This deletes 20 offsets in 1 partition');
  await you.press('Delete');
  await you.sees('Deleted 20 offsets');
  assert.match(await broker.command('consume', 'audit', '--print', 'offset'), /^20\n/);
  await you.follow('Transactions');
  await you.sees('No transaction is open');
  await you.inspects('transactions-empty');
});

test('watch a mirror copy, and see why it stops', async (t) => {
  const [source, target] = await Promise.all([own(t, []), own(t, [])]);
  const you = await Visitor.open(t, browser, target.url);
  await you.follow('Mirrors');
  await you.sees('This cluster mirrors no other');
  await you.inspects('mirrors-empty');
  await create(source, 'orders', '3');
  await source.kcat(['-P', '-K|', '-t', 'orders'], orders(0, 100));
  await target.command('mirror', 'create', 'old', '--source', source.kafka, '--topics', '.*');
  await you.sees('100%');
  await you.inspects('mirrors');
  await target.command('mirror', 'pause', 'old');
  await source.command('topic', 'delete', 'orders');
  await create(source, 'orders', '3');
  await target.command('mirror', 'resume', 'old');
  await you.sees('deleted and created again');
  await you.inspects('mirrors-stopped');
});

test('compare the versions of a schema, and read a message that has it', async (t) => {
  const broker = await own(t, []);
  const feed = (words, input) =>
    run('ringlog', [...words.split(' '), '--bootstrap-server', broker.kafka], input);
  const record = (name, ...fields) => JSON.stringify({ type: 'record', name, fields });
  const you = await Visitor.open(t, browser, broker.url);
  await you.follow('Schemas');
  await you.sees('No schemas to show');
  await you.inspects('subjects-empty');

  const id = (type) => ({ name: 'id', type, doc: '<img src=x onerror=alert(1)>' });
  const to = { name: 'to', type: ['null', 'City'], default: null };
  const order = 'schema register orders-value - --format avro';
  await feed('schema register shop/city - --format avro', record('City', id('int')));
  await feed(order, record('Order', id('int')));
  await feed(order, record('Order', id('long')));
  await feed(`${order} --reference City=shop/city:1`, record('Order', id('long'), to));
  await feed('schema register clicks-value - --format protobuf', 'syntax = "proto3"; message A {}');
  await feed('schema delete orders-value --version 1 --yes');
  await you.page.reload();
  await you.page.getByRole('row', { name: 'orders-value Avro 3 4' }).waitFor();
  await you.inspects('subjects');
  await you.follow('orders-value');
  await you.sees('2 versions · compatibility BACKWARD');
  await you.sees('onerror');
  await you.inspects('subject');

  await you.press('Compare');
  await you.sees('9 lines added, 0 lines removed');
  await you.page.getByLabel('From version').selectOption('From version 1 (deleted)');
  await you.sees('10 lines added, 1 line removed');
  assert.equal((await you.page.locator('del').textContent()).trim(), '"type": "int",');
  await you.inspects('subject-difference');
  await you.press('Schema');
  await you.follow('shop/city');
  await you.sees('1 version ·');
  await you.page.goto(`${broker.url}#/schemas/missing`);
  await you.sees("Subject 'missing' not found");

  await feed('produce orders --value-subject orders-value', '{"id": 17, "to": {"id": 5}}');
  await you.page.goto(`${broker.url}#/topics/orders`);
  await you.page.getByText('{"id":17,"to":{"id":5}}').click();
  await you.sees('Avro schema 4');
  await you.inspects('message-decoded');
});

test('a closed console says what to set', async (t) => {
  const broker = new Broker();
  t.after(() => broker.remove());
  await broker.start(['--shards', '1'], { http: broker.http.replace('127.0.0.1', '') });
  const you = await Visitor.open(t, browser, broker.url);
  await you.sees('--console open');
  await you.inspects('closed');
});

test("a cluster's overview adds up the traffic of its brokers", async (t) => {
  const nodes = await startCluster();
  const flags = '--rate 1000 --duration 45 --partitions 6 --message-bytes 100 --workers 1';
  const load = run('ringlog-loadgen', `run keyed ${flags} --bootstrap-server ${nodes[0].kafka}`.split(' '));
  t.after(() => load.finally(() => nodes.forEach((node) => node.remove())));
  const you = await Visitor.open(t, browser, nodes[0].url);
  await you.sees('3 of 3');
  await you.sees('Only node 1');
  // Each broker alone takes about a third.
  await you.page.locator('.figures').first().getByText(/^(9\d\d|1(\.0\d?)?\s?[kK]|1,0\d\d)$/).waitFor();
  await you.inspects('overview-cluster');
});

test('learn why a partition is offline', async (t) => {
  const nodes = await startCluster();
  t.after(() => nodes.forEach((node) => node.remove()));
  await create(nodes[0], 'fragile', 3, '--replication-factor', 1);
  await create(nodes[0], 'sturdy', 3, '--replication-factor', 3);
  await nodes[2].kill();
  const you = await Visitor.open(t, browser, nodes[0].url);
  await you.sees(/The partition fragile-\d has no leader/);
  await you.inspects('overview-problems');
  await you.follow('Cluster');
  await you.page.getByRole('row', { name: /fragile-\d Offline.*Broker 3 is stopped/ }).waitFor();
  await you.page.getByRole('row', { name: /sturdy-\d Moved from broker 3/ }).waitFor();
  await you.inspects('cluster');
  await you.page.getByRole('link', { name: /fragile/ }).first().click();
  await you.sees(/Partition \d: The partition has no leader/);
  await you.inspects('partitions-offline');
  await you.follow('Messages');
  await you.sees('Nothing found in the rest');
});

test('10,000 partitions are shown one page at a time', async (t) => {
  const broker = await own(t, [], { memory: '2G' });
  // One request may create fewer partitions than this.
  await create(broker, 'wide', 5000);
  assert.ok((await broker.api('topic/grow', { name: 'wide', partitions: 10_000 })).ok);
  await broker.kcat(['-P', '-t', 'wide', '-p', 9999], 'in the last partition\n');
  const you = await Visitor.open(t, browser, `${broker.url}#/cluster`);
  await you.sees('10,000');
  for (const [link, text] of [
    ['Topics', '1 topic, 10,000 partitions'],
    ['wide', 'in the last partition'],
    ['Partitions', '1–50 of 10,000'],
  ]) {
    const begun = Date.now();
    await you.follow(link);
    await you.sees(text);
    t.diagnostic(`${link}: ${Date.now() - begun} ms`);
  }
  await you.press('End offset');
  await you.page.getByRole('row').nth(1).getByText('9999').waitFor();
  assert.equal(await you.page.getByRole('row').count(), 51);
  await you.follow('Topics');
  await you.sees('1 topic, 10,000 partitions');
  await you.inspects('topics');
});
