// Real servers on loopback, and the command line against them.

import { execFile, spawn } from 'node:child_process';
import { mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout } from 'node:timers/promises';
import { promisify } from 'node:util';

const PROGRAM = process.env.FOLKMOOT_PROGRAM ?? join(import.meta.dirname, '../../target/debug/folkmoot');
const RUNNER = process.env.LOCAL_CLUSTER ?? join(import.meta.dirname, '../../target/debug/local-cluster');
/** The time after which a wait fails. Only a broken test gets there. */
export const PATIENCE_MS = 60_000;
/** Options with which commands survive a busy machine. */
const PATIENT = ['--timeout', '60', '--session-timeout', '120'];

/** Returns the first result of `look` that is true. */
export async function until(what, look, patience = PATIENCE_MS) {
  const end = Date.now() + patience;
  for (let cause; ; await setTimeout(50)) {
    try {
      const result = await look();
      if (result) return result;
    } catch (error) {
      cause = error;
    }
    if (Date.now() > end) throw new Error(`waited in vain for ${what}`, { cause });
  }
}

export class Cluster {
  folder = mkdtempSync(join(tmpdir(), 'folkmoot-dashboard-'));
  #environment = { PATH: `${dirname(PROGRAM)}:${process.env.PATH}`, HOME: this.folder };
  #addresses = [];
  #runner;
  #answers;
  #processes = new Set();

  /** Starts a server for each of `sections`, which are further lines of its `[http]`. */
  async start(sections) {
    process.on('exit', () => this.end());
    for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1));
    // Ctrl-C must not reach the runner, which deletes the files of the servers when its input ends.
    this.#runner = spawn(RUNNER, ['http', '--folkmoot', PROGRAM, ...sections], {
      detached: true,
      stdio: ['pipe', 'pipe', openSync(join(this.folder, 'log'), 'a')],
    });
    this.#answers = createInterface(this.#runner.stdout)[Symbol.asyncIterator]();
    const { folder, addresses } = JSON.parse(await this.#answer());
    this.#environment.FOLKMOOT_CONTEXT = join(folder, 'context.toml');
    this.#addresses = addresses;
    await until('a leader', () => this.run('ls', '--linearizable'));
  }

  async #answer() {
    const { done, value } = await this.#answers.next();
    if (done) throw new Error(`local-cluster has ended: ${this.log()}`);
    return value;
  }

  url(id) {
    return `http://${this.#addresses[id - 1]}/`;
  }

  /** Runs a line in bash, in which `folkmoot` reaches this cluster. */
  shell(line) {
    return promisify(execFile)('bash', ['-c', line], { cwd: this.folder, env: this.#environment });
  }

  /** Runs a command of `folkmoot`, and returns its output. */
  async run(...words) {
    const { stdout } = await promisify(execFile)(PROGRAM, [...PATIENT, ...words], {
      cwd: this.folder,
      env: this.#environment,
    });
    return stdout || '\n';
  }

  async ask(...words) {
    return JSON.parse(await this.run('--output', 'json', ...words));
  }

  /** Sends a request to the API of server 1, and returns its document. */
  async send(method, path, body, headers) {
    const request = { method, body: JSON.stringify(body), headers: { 'content-type': 'application/json', ...headers } };
    const response = await fetch(`${this.url(1)}v1/${path}`, request);
    if (!response.ok) throw new Error(`${method} ${path}: ${await response.text()}`);
    return response.json();
  }

  /** Starts a command of `folkmoot` that runs until it is killed, or the cluster ends. */
  spawn(...words) {
    const log = openSync(join(this.folder, 'log'), 'a');
    const child = spawn(PROGRAM, [...PATIENT, ...words], {
      cwd: this.folder,
      env: this.#environment,
      stdio: ['ignore', log, log],
    });
    this.#processes.add(child);
    return child;
  }

  /** Returns the end of the output of all those commands. */
  log() {
    return readFileSync(join(this.folder, 'log'), 'utf8').slice(-4000);
  }

  async kill(id) {
    this.#runner.stdin.write(`kill ${id}\n`);
    await this.#answer();
  }

  /** Ends the cluster, and fails if one of its servers has met a bug. */
  async stop() {
    const runner = this.#runner;
    if (runner?.exitCode === null && runner.signalCode === null) {
      runner.stdin.end();
      await new Promise((resolve) => runner.once('exit', resolve));
    }
    const failure = runner && runner.exitCode !== 0 && new Error(`local-cluster has failed: ${this.log()}`);
    this.end();
    if (failure) throw failure;
  }

  end() {
    for (const child of this.#processes) child.kill('SIGKILL');
    this.#runner?.stdin.end();
    rmSync(this.folder, { recursive: true, force: true, maxRetries: 10 });
  }
}
