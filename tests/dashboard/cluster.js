// Real servers on loopback, and the command line against them.

import { execFile, spawn } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { appendFileSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { promisify } from 'node:util';

const PROGRAM = process.env.FOLKMOOT_PROGRAM ?? join(import.meta.dirname, '../../target/debug/folkmoot');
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

/** Returns ports that are free for both TCP and UDP. */
async function freePorts(count) {
  const [sockets, ports] = [[], []];
  while (ports.length < count) {
    const tcp = createServer().listen(0, '127.0.0.1');
    await once(tcp, 'listening');
    const udp = createSocket('udp4').bind(tcp.address().port, '127.0.0.1');
    sockets.push(tcp, udp);
    await once(udp, 'listening').then(
      () => ports.push(tcp.address().port),
      () => {},
    );
  }
  await Promise.all(sockets.map((socket) => new Promise((closed) => socket.close(closed))));
  return ports;
}

export class Cluster {
  folder = mkdtempSync(join(tmpdir(), 'folkmoot-dashboard-'));
  #environment = {
    PATH: `${dirname(PROGRAM)}:${process.env.PATH}`,
    HOME: this.folder,
    FOLKMOOT_CONTEXT: join(this.folder, 'cluster/context.toml'),
  };
  #ports = [];
  #servers = new Map();
  #processes = new Set();

  /** Starts a server for each of `sections`, which are further lines of its `[http]`. */
  async start(sections) {
    process.on('exit', () => this.end());
    for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1));
    this.#ports = await freePorts(2 * sections.length);
    const ids = sections.map((_, index) => index + 1);
    const servers = ids.map((id) => `${id}=127.0.0.1:${this.#ports.at(-id)}/${this.#ports[id - 1]}`);
    await this.run('init', '--servers', servers.join(), '--out', 'cluster', '--segment-bytes', '8MiB');
    for (const id of ids) {
      const config = join(this.folder, `cluster/server-${id}/server.toml`);
      appendFileSync(config, `\n[http]\nlisten = "${new URL(this.url(id)).host}"\n${sections[id - 1]}\n`);
      this.#servers.set(id, this.spawn('server', '--config', config));
    }
    await until('a leader', () => this.run('ls', '--linearizable'));
  }

  url(id) {
    return `http://127.0.0.1:${this.#ports[id - 1]}/`;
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
    const server = this.#servers.get(id);
    server.kill('SIGKILL');
    await once(server, 'exit');
  }

  end() {
    for (const child of this.#processes) child.kill('SIGKILL');
    rmSync(this.folder, { recursive: true, force: true, maxRetries: 10 });
  }
}
