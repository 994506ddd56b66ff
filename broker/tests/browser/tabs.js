// Measures a producer's p99 with and without 50 visible tabs: node tabs.js [ROUNDS] [SECONDS]

import { setTimeout as sleep } from 'node:timers/promises';

import { Broker, run } from './brokers.js';

const [rounds = 7, seconds = 15] = process.argv.slice(2).map(Number);
const TABS = 50;
const RATIO_MAX = 1.1;

/** The requests of each kind of page, with the seconds between their refreshes. */
const PAGES = [
  [['overview?minutes=60', 5], ['cluster', 15]],
  [['topics', 5]],
  [['topic?name=load', 5], ['messages', 1, { topic: 'load' }]],
  [['group?name=readers', 2]],
  [['cluster', 5]],
];

/** Repeats a request as `repeat` in broker/console/web/api.js does. Returns the number of answers. */
async function refresh(broker, [path, interval, body], state) {
  let [answers, after] = [0, undefined];
  await sleep(Math.random() * 1000);
  while (state.isOpen) {
    const response = await broker.api(path, body && { ...body, after }, 'refresh');
    if (!response.ok) throw new Error(`${path}: ${await response.text()}`);
    const isPutOff = response.status === 204;
    if (!isPutOff) [answers, after] = [answers + 1, (await response.json()).next];
    await sleep(isPutOff ? 300 + Math.random() * 900 : interval * 1000);
  }
  return answers;
}

/** The producer sleeps between its requests, so that it does not take the shard's core. */
async function p99(broker) {
  const report = await run('ringlog-loadgen', [
    'produce', '--bootstrap-server', broker.kafka, '--topic', 'load', '--append', '--rate', '200k',
    '--batch-messages', 40, '--spin-micros', 0, '--warmup', 2, '--duration', seconds, '--json',
  ]);
  return Math.round(JSON.parse(report).latency.p99_us);
}

const broker = await new Broker().start(['--shards', '1']);
await broker.command('topic', 'create', '--topic', 'load', '--partitions', 16);
await broker.kcat(['-P', '-t', 'load'], 'first\n');
await broker.consume('readers', 'load');
const [alone, beside] = [[], []];
for (let round = 1; round <= rounds; round++) {
  alone.push(await p99(broker));
  const state = { isOpen: true };
  const requests = Array.from({ length: TABS }, (_, tab) => PAGES[tab % PAGES.length]).flat();
  const tabs = Promise.all(requests.map((request) => refresh(broker, request, state)));
  beside.push(await p99(broker));
  state.isOpen = false;
  const answers = (await tabs).reduce((sum, count) => sum + count);
  const latencies = `${alone.at(-1)} µs alone, ${beside.at(-1)} µs with tabs`;
  console.log(`round ${round}: p99 ${latencies}, which got ${answers} refreshes`);
}
const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];
const ratio = median(beside) / median(alone);
console.log(`medians: ${median(alone)} µs alone, ${median(beside)} µs with ${TABS} tabs`);
console.log(`ratio: ${ratio.toFixed(2)}`);
process.exit(ratio <= RATIO_MAX ? 0 : 1);
