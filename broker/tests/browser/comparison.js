// Checks the page of `ringlog-loadgen compare` in Chromium, and a comparison of secured clusters.

import assert from 'node:assert/strict';
import { copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { setDefaultCACertificates } from 'node:tls';
import { fileURLToPath, pathToFileURL } from 'node:url';

import { Broker, OUTPUT, run } from './brokers.js';
import { launch } from './visitor.js';

const RESULTS = new URL('../../../perf/results/', import.meta.url);
const SAMPLE = new URL('../data/stored/loadgen-0.7.0.tar.gz', import.meta.url);
const PLAIN = 'org.apache.kafka.common.security.plain.PlainLoginModule required';

let browser;
before(async () => {
  browser = await launch();
});
after(() => browser.close());

function temporaryFolder(t) {
  const folder = mkdtempSync(join(tmpdir(), 'ringlog-comparison-'));
  t.after(() => rmSync(folder, { recursive: true }));
  return folder;
}

async function open(t, folder, viewport) {
  const page = await browser.newPage({ viewport });
  const faults = [];
  page.on('pageerror', (error) => faults.push(error.stack));
  t.after(() => page.close());
  await page.goto(pathToFileURL(join(folder, 'index.html')).href);
  assert.deepEqual(faults, []);
  return page;
}

const copyOf = (name) => (folder) =>
  copyFileSync(new URL(`${name}/results.json`, RESULTS), join(folder, 'results.json'));
const PAGES = {
  steady: copyOf('steady'),
  'full-load': copyOf('full-load'),
  search: (folder) => run('tar', ['-xzf', fileURLToPath(SAMPLE), '-C', folder]),
};

for (const [name, fill] of Object.entries(PAGES)) {
  test(`the first screen of ${name} has the verdicts and the p99.9`, async (t) => {
    const folder = temporaryFolder(t);
    await fill(folder);
    await run('ringlog-loadgen', ['page', folder]);
    for (const [width, height] of [[390, 844], [1280, 720]]) {
      const page = await open(t, folder, { width, height });
      await page.screenshot({ path: join(OUTPUT, `comparison-${name}-${width}.png`) });
      const verdicts = page.locator('.verdicts', { hasText: 'p99.9' }).first();
      const box = await verdicts.boundingBox();
      assert.ok(box.x + box.width <= width && box.y + box.height <= height, JSON.stringify(box));
      assert.match(await verdicts.innerText(), /better|worse|level/);
      assert.match(await page.locator('.lead figcaption').first().innerText(), /by percentile/);
    }
  });
}

/** Starts a broker whose only user may use topics and groups, and returns that user's file. */
async function startSecured(t, folder, user) {
  const broker = new Broker();
  t.after(() => broker.remove());
  const settings = [
    'sasl.enabled.mechanisms=PLAIN',
    `listener.name.sasl_ssl.plain.sasl.jaas.config=${PLAIN} user_root="r" user_${user}="secret";`,
    'authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer',
    'super.users=User:root',
    'offsets.topic.num.partitions=1',
    `ssl.keystore.location=${folder}/store.pem`,
  ];
  broker.url = `https://${broker.http}/`;
  await broker.start(['--shards', '1', ...settings.flatMap((setting) => ['--set', setting])],
    { protocol: 'SASL_SSL', http: `https://${broker.http}` });
  const login = (name, password) => {
    const file = join(folder, `${name}.properties`);
    writeFileSync(file, [
      'security.protocol=SASL_SSL',
      'sasl.mechanism=PLAIN',
      `sasl.jaas.config=${PLAIN} username="${name}" password="${password}";`,
      'ssl.truststore.type=PEM',
      `ssl.truststore.location=${folder}/certificate.pem`,
    ].join('\n'));
    return file;
  };
  await broker.command('acl', 'add', '--allow-principal', `User:${user}`, '--operation', 'All',
    '--topic', '*', '--group', '*', '--command-config', login('root', 'r'));
  return { address: broker.kafka, file: login(user, 'secret') };
}

// Without a right on the cluster, the generator cannot find a broker's process.
test('secured clusters get their own logins, and tell their CPU time over HTTPS', async (t) => {
  const folder = temporaryFolder(t);
  const [key, certificate] = ['key.pem', 'certificate.pem'].map((name) => join(folder, name));
  await run('openssl', ['req', '-x509', '-newkey', 'rsa:2048', '-noenc', '-subj', '/CN=broker',
    '-addext', 'subjectAltName=IP:127.0.0.1', '-addext', 'basicConstraints=CA:FALSE',
    '-keyout', key, '-out', certificate]);
  const pems = [key, certificate].map((path) => readFileSync(path, 'utf8'));
  writeFileSync(join(folder, 'store.pem'), pems.join(''), { mode: 0o600 });
  setDefaultCACertificates([pems[1]]);
  const [ann, bob] = [await startSecured(t, folder, 'ann'), await startSecured(t, folder, 'bob')];

  const output = join(folder, 'page');
  await run('ringlog-loadgen', ['compare', '--output', output,
    '--vary', `broker=A@${ann.address},B@${bob.address}`,
    '--vary', `command-config=${ann.file},${bob.file}`,
    ...'--rate 100 --duration 7 --warmup 0 --rounds 1 --producers 1 --groups 1'.split(' '),
    '--partitions', '1']);
  const page = await open(t, output, { width: 1280, height: 720 });
  await page.screenshot({ path: join(OUTPUT, 'comparison-secured.png'), fullPage: true });
  assert.match(await page.locator('h1').innerText(), /^A vs B: /);
  const charts = await page.locator('#timelines figcaption').allInnerTexts();
  for (const figure of [/CPU time/, /lag/, /errors/]) assert.match(charts.join(), figure);
});
