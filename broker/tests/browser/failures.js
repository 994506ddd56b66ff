// Checks in Chromium that no page shows a wrong figure without a mark, while each node of a cluster
// is frozen or dead in turn. It also checks that a search claims only what it has seen.
//
// No test depends on the machine's speed. A page may take any time, and may be marked needlessly
// while a node fails.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, test } from 'node:test';

import { eventually, run, startCluster } from './brokers.js';
import { Visitor, launch } from './visitor.js';

let browser;
let nodes;

const addresses = () => nodes.map((node) => node.kafka).join();
const ringlog = (words, input) =>
  run('ringlog', [...words.split(' '), '--bootstrap-server', addresses()], input);
const awaitHealth = () => ringlog('cluster status --brokers 3 --wait 170');

before(async () => {
  const settings = ['offsets.topic.num.partitions=3', 'offsets.topic.replication.factor=1'];
  const flags = settings.flatMap((setting) => ['--set', setting]);
  [browser, nodes] = await Promise.all([launch(), startCluster(flags)]);
  await awaitHealth();
  // Each node has the only copy of a part of everything.
  await ringlog('topic create orders --partitions 3 --replication-factor 1');
  for (const partition of [0, 1, 2]) {
    await ringlog(`produce orders --partition ${partition}`, `order of ${partition}\n`.repeat(11));
  }
  // Kafka's hash puts these names into three different partitions.
  for (const group of ['a', 'b', 'c']) {
    await ringlog(`group reset ${group} --topic orders --to-earliest --yes`);
  }
});
after(async () => {
  await browser.close();
  nodes.forEach((node) => node.remove());
});

const text = (page) => page.locator('main').innerText();
const isMarked = async (page) => (await page.getByRole('alert').count()) > 0;
const isLoading = async (page) =>
  (await page.locator('main h1').count()) === 0 || (await page.locator('.loading').count()) > 0;

/**
 * Every page, with the pattern of its figures while all nodes run. Those in `CHANGING` are wrong
 * once a node has failed, so only their absence needs no mark.
 */
const LASTING = {
  topics: /orders\s+Healthy\s+3\s+1\s+33\s/,
  'topics/orders/messages': /33 messages, the newest first/,
  'topics/orders/partitions': /Offsets\s+33\D/,
  'topics/orders/consumers': /(Empty\s+classic\s+0\s+33[^]*){3}/,
  'topics/orders/settings': /retention\.ms/,
  groups: /(orders\s+0\s+33[^]*){3}/,
  'groups/a': /Lag\s+33\s/,
  'groups/b': /Lag\s+33\s/,
  'groups/c': /Lag\s+33\s/,
  traffic: /Partitions/,
  'traffic/connections': /ringlog-console/,
  schemas: /No schemas to show/,
  mirrors: /mirrors no other/,
  access: /Users/,
  'cluster/1': /advertised\.listeners/,
};
const CHANGING = {
  overview: /Everything works|3 of 3/,
  cluster: /3 of 3|Unhealthy partitions\s+0\s/,
  // Nobody knows that while a partition does not answer.
  transactions: /No transaction is open/,
};
const PAGES = { ...LASTING, ...CHANGING };

/** Waits until a page has its data or a mark. Returns its text, unless it is marked. */
async function unmarkedText(page) {
  let shown;
  await eventually('the page', async () => {
    const isReady = !(await isLoading(page));
    shown = await text(page);
    if (await isMarked(page)) shown = null;
    return isReady || shown == null;
  });
  return shown;
}

async function visit(you, node, place) {
  await you.page.goto('about:blank');
  await you.page.goto(`${node.url}#/${place}`);
}

/** The pages are visited side by side, because each may wait seconds for a frozen node. */
async function visitAll(t, node, check) {
  const places = Object.keys(PAGES);
  await Promise.all([0, 1].map(async () => {
    const you = await Visitor.open(t, browser, node.url);
    for (let place; (place = places.pop());) {
      await visit(you, node, place);
      await check(place, you);
    }
    await you.page.goto('about:blank');
  }));
}

const assertHonest = async (place, { page }) => {
  const shown = await unmarkedText(page);
  if (shown == null) return;
  if (place in LASTING) assert.match(shown, LASTING[place], place);
  else assert.doesNotMatch(shown, CHANGING[place], place);
};

test('while all nodes run, every page has its figures and no mark', async (t) => {
  await visitAll(t, nodes[0], (place, { page }) =>
    eventually(place, async () => PAGES[place].test(await unmarkedText(page))));
});

for (const [index, signal] of [[0, 'SIGSTOP'], [1, 'SIGKILL'], [2, 'SIGSTOP']]) {
  test(`no page lies after ${signal} to node ${index + 1}`, async (t) => {
    const [failing, other] = [nodes[index], nodes[(index + 1) % 3]];
    const { page } = await Visitor.open(t, browser, failing.url);
    await page.getByText('Everything works').waitFor();
    failing.process.kill(signal);
    await visitAll(t, other, assertHonest);
    await page.getByText('This page is out of date').waitFor();
    assert.doesNotMatch(await text(page), /Everything works/);
    await (signal === 'SIGSTOP' ? failing.process.kill('SIGCONT') : failing.restart());
    await awaitHealth();
    await page.getByText('Everything works').waitFor();
  });
}

test('no page lies while two of three nodes are dead', async (t) => {
  await Promise.all([nodes[0].kill(), nodes[2].kill()]);
  await visitAll(t, nodes[1], assertHonest);
  const { page } = await Visitor.open(t, browser, `${nodes[1].url}#/cluster`);
  await page.getByText('1 of 3').waitFor();
  await page.getByText('This page is incomplete').waitFor();
  await Promise.all([nodes[0].restart(), nodes[2].restart()]);
  await awaitHealth();
});

test('a search finds late and escaped text, lives in its address, and downloads', async (t) => {
  const large = `${'x'.repeat(300_000)} K\\u00f6ln`;
  await ringlog('topic create cities --partitions 2');
  await ringlog('produce cities --partition 0', `Bonn\n${large}\n`);
  const you = await Visitor.open(t, browser, `${nodes[0].url}#/topics/cities/messages`);
  await you.fill({ 'Filter by text': 'köln' });
  await you.press('Show');
  await you.sees('1 message among 2 searched');
  await you.page.reload();
  await you.sees('1 message among 2 searched');
  await you.sees(/Time in \w+/);
  await you.page.locator('tr.message').click();
  const [download] = await Promise.all([you.page.waitForEvent('download'), you.press('Download')]);
  assert.equal(JSON.parse(readFileSync(await download.path(), 'utf8')).value, large);
  await you.fill({ 'Filter by text': '', Partition: '1' });
  await you.press('Show');
  await you.sees('This partition has no messages');
  await you.page.goBack();
  await you.sees('1 message among 2 searched');
});

test('a page whose script is missing says so', async (t) => {
  const context = await browser.newContext();
  t.after(() => context.close());
  const page = await context.newPage();
  await page.route('**/pages/topics.js', (route) => route.abort());
  await page.goto(nodes[0].url);
  await page.getByText('The console has not started').waitFor({ timeout: 0 });
});
