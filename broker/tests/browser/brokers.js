// Starts brokers, and runs Ringlog's other programs against them.

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, openSync, rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

const TARGET = fileURLToPath(new URL('../../../target', import.meta.url));
const BINARIES = resolve(process.env.RINGLOG_BINARIES ?? join(TARGET, 'release'));
/** Where screenshots and the brokers' logs are left. */
export const OUTPUT = join(TARGET, 'console');
/** This only ends a run that hangs. */
export const TIMEOUT_MS = 180_000;

let nextPort = 10_000 + (process.pid % 60) * 30;

export async function eventually(what, check) {
  for (const until = Date.now() + TIMEOUT_MS; Date.now() < until; await sleep(200)) {
    if (await check().catch(() => false)) return;
  }
  throw new Error(`${what} did not happen`);
}

/** Runs a program, and returns its output. */
export async function run(program, args, input = '') {
  const path = program.startsWith('ringlog') ? join(BINARIES, program) : program;
  const running = promisify(execFile)(path, args.map(String), { timeout: TIMEOUT_MS });
  running.child.stdin.on('error', () => {}).end(input);
  return (await running).stdout;
}

export class Broker {
  constructor() {
    mkdirSync(OUTPUT, { recursive: true });
    const [kafka, http, controller] = [0, 1, 2].map(() => `127.0.0.1:${nextPort++}`);
    Object.assign(this, { kafka, http, controller, url: `http://${http}/` });
    this.dir = mkdtempSync(join(OUTPUT, 'broker-'));
    process.on('exit', () => this.remove());
  }

  async start(flags = [], options = {}) {
    const { protocol = 'PLAINTEXT', http = this.http, memory = '512M', env } = options;
    this.restart = () => this.start(flags, options);
    const dirs = (options.disks ?? ['data']).map((name) => join(this.dir, name));
    const log = openSync(join(OUTPUT, `${this.kafka}.log`), 'w');
    this.process = spawn(join(BINARIES, 'ringlog'), [
      '--listen', `${protocol}://${this.kafka}`, '--http-listen', http, '--memory', memory,
      '--data-dir', dirs.join(), '--cpus', 'none', ...flags,
    ], { stdio: ['ignore', log, log], env: { ...process.env, ...env } });
    await eventually('the start', async () => (await fetch(`${this.url}ready`)).ok);
    return this;
  }

  async kill() {
    this.process.kill('SIGKILL');
    await once(this.process, 'exit');
  }

  remove() {
    this.process?.kill('SIGKILL');
    rmSync(this.dir, { recursive: true, force: true, maxRetries: 5 });
  }

  /** Runs a command of `ringlog`. */
  command(...args) {
    return run('ringlog', [...args, '--bootstrap-server', this.kafka]);
  }

  kcat(args, input) {
    return run('kcat', ['-b', this.kafka, ...args], input);
  }

  /** Reads a topic to its end as a member of `group`. */
  consume(group, topic) {
    return this.kcat(['-G', group, '-X', 'auto.offset.reset=earliest', '-eq', topic]);
  }

  /** Sends a request as the console's pages do. */
  api(path, body, kind = 'user') {
    const method = body ? 'POST' : 'GET';
    const headers = { 'X-Ringlog-Console': kind };
    return fetch(`${this.url}api/${path}`, { method, headers, body: JSON.stringify(body) });
  }
}

/** Starts three nodes that are brokers and controllers. */
export function startCluster(flags = []) {
  const nodes = [new Broker(), new Broker(), new Broker()];
  const voters = nodes.map((node, index) => `${index + 1}@${node.controller}`).join();
  return Promise.all(nodes.map((node, index) =>
    node.start(['--node-id', `${index + 1}`, '--voters', voters, '--shards', '1', ...flags])));
}
