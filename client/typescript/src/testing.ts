/**
 * A real Folkmoot server for your tests.
 *
 * @module
 */

import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';

/** Limits the start and each command. Compiling plugins takes long on a busy machine. */
const PATIENCE_MS = 300_000;
const ATTEMPTS_TO_START = 3;
const READY_LINE = /the HTTP API at (http:\/\/\S+)\/v1/;

/**
 * Deletes the directory `$1` after the server `$0` has ended, which a line of input reports. Without
 * that line, the input ends when this process does, even by SIGKILL, and the script kills the server.
 */
const WATCHDOG = 'read -r ended || kill -9 "$0"; rm -rf "$1"';

/** The options of {@link DevServer.start}. */
export interface DevServerOptions {
  /**
   * Further arguments of `folkmoot dev`. With `--standard`, the server has all standard plugins.
   * Each takes a moment to compile, so it is quicker to mount some with {@link DevServer.run}.
   */
  arguments?: readonly string[];
  /** The binary. The default is `FOLKMOOT_PROGRAM`, or else `folkmoot` on the `PATH`. */
  program?: string;
}

/**
 * A running `folkmoot dev --http`, on free ports of the loopback interface and in a temporary
 * directory. It neither reads nor changes your context file. It does not keep your process alive,
 * and ends with that process at the latest.
 */
export class DevServer implements AsyncDisposable {
  /** The endpoint of the HTTP API. */
  readonly url: string;
  readonly #process: ServerProcess;

  private constructor(url: string, process: ServerProcess) {
    this.url = url;
    this.#process = process;
  }

  /** Starts a server, and waits until it is ready. */
  static async start(options: DevServerOptions = {}): Promise<DevServer> {
    const program = options.program ?? (process.env.FOLKMOOT_PROGRAM || 'folkmoot');
    for (let attempt = 1; ; attempt++) {
      const server = await ServerProcess.spawn(program, options.arguments ?? []);
      const { url, printed } = await server.ready();
      if (url !== undefined) {
        server.keepProcessAlive(false);
        return new DevServer(url, server);
      }
      await server.kill();
      // Another process can take a free port before the server does.
      if (attempt === ATTEMPTS_TO_START || !errorCodes(printed).includes('port-taken')) {
        throw new Error(`\`folkmoot dev\` has not become ready:\n${printed}`);
      }
    }
  }

  /** The configuration for a client of this server. */
  get config(): { endpoints: string[] } {
    return { endpoints: [this.url] };
  }

  /**
   * Runs a command against this server, such as `run('mount', 'add', '/locks', 'lock')`, and
   * returns its output. If the command fails, the error has its message.
   */
  async run(...command: string[]): Promise<string> {
    const { program, home } = this.#process;
    const options = { env: environment(home), timeout: PATIENCE_MS, maxBuffer: Infinity };
    // The command's own limit of 10 s can end the wait for a plugin's compilation.
    const timeout = `--timeout=${PATIENCE_MS / 1000}`;
    const running = promisify(execFile)(program, [timeout, ...command], options);
    running.child.stdin?.end();
    return (await running).stdout;
  }

  /** Kills the server, and deletes its data. You can call this more than once. */
  close(): Promise<void> {
    return this.#process.kill();
  }

  /** Does the same as {@link close}. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/** One start of `folkmoot dev`, with the watchdog that cleans up after it. */
class ServerProcess {
  readonly #server: ChildProcess;
  readonly #watchdog: ChildProcess;
  readonly #cleanedUp: Promise<unknown>;

  private constructor(
    readonly program: string,
    readonly home: string,
    server: ChildProcess,
  ) {
    // In a process group of its own, the watchdog survives a Ctrl-C that ends the tests.
    const watchdog = spawn('/bin/sh', ['-c', WATCHDOG, String(server.pid), home], {
      stdio: ['pipe', 'ignore', 'ignore'],
      detached: true,
    });
    // If somebody has killed the watchdog, `kill` deletes the data.
    watchdog.stdin.on('error', () => {});
    server.once('exit', () => watchdog.stdin.end('ended\n'));
    this.#server = server;
    this.#watchdog = watchdog;
    this.#cleanedUp = Promise.allSettled([once(server, 'exit'), once(watchdog, 'exit')]);
  }

  static async spawn(program: string, further: readonly string[]): Promise<ServerProcess> {
    const [clientPort, peerPort] = await freePorts();
    const home = await mkdtemp(join(tmpdir(), 'folkmoot-'));
    const command = ['--output=json', 'dev', '--data', join(home, 'data'), '--http=127.0.0.1:0'];
    command.push(`--client-port=${clientPort}`, `--peer-port=${peerPort}`, ...further);
    const server = spawn(program, command, {
      env: environment(home),
      stdio: ['ignore', 'ignore', 'pipe'],
    });
    try {
      await once(server, 'spawn');
    } catch (cause) {
      await rm(home, { recursive: true, force: true });
      const advice = 'install folkmoot, or set FOLKMOOT_PROGRAM to its path';
      throw new Error(`cannot run the program ${program}: ${advice}`, { cause });
    }
    return new ServerProcess(program, home, server);
  }

  /** Returns the server's URL. If it ends or takes too long, there is only its output. */
  ready(): Promise<{ url?: string; printed: string }> {
    const server = this.#server;
    return new Promise((resolve) => {
      let printed = '';
      const finish = () => {
        clearTimeout(timer);
        // The stream keeps flowing, so that a full pipe never blocks the server.
        server.stderr?.off('data', read);
        resolve({ url: READY_LINE.exec(printed)?.[1], printed });
      };
      const read = (text: string) => {
        printed += text;
        if (READY_LINE.test(printed)) {
          finish();
        }
      };
      const timer = setTimeout(finish, PATIENCE_MS);
      server.stderr?.setEncoding('utf8').on('data', read);
      server.once('close', finish);
    });
  }

  keepProcessAlive(keeps: boolean): void {
    const pipes = [this.#server.stderr, this.#watchdog.stdin].filter((it) => it instanceof Socket);
    for (const handle of [this.#server, this.#watchdog, ...pipes]) {
      handle[keeps ? 'ref' : 'unref']();
    }
  }

  async kill(): Promise<void> {
    this.keepProcessAlive(true);
    this.#server.kill('SIGKILL');
    await this.#cleanedUp;
    await rm(this.home, { recursive: true, force: true });
  }
}

/** Hides the user's context, which `dev` would overwrite, and which could name a real cluster. */
function environment(home: string): NodeJS.ProcessEnv {
  const others = Object.entries(process.env).filter(([name]) => !name.startsWith('FOLKMOOT_'));
  return { ...Object.fromEntries(others), XDG_CONFIG_HOME: join(home, 'config') };
}

/** Returns two different UDP ports that were free a moment ago. */
async function freePorts(): Promise<number[]> {
  const sockets = [createSocket('udp4'), createSocket('udp4')];
  try {
    await Promise.all(sockets.map((socket) => once(socket.bind(0, '127.0.0.1'), 'listening')));
    return sockets.map((socket) => socket.address().port);
  } finally {
    await Promise.all(sockets.map((socket) => once(socket.close(), 'close')));
  }
}

/** Returns the codes of the errors in a command's output. Each error is one line of JSON. */
function errorCodes(printed: string): unknown[] {
  return printed.split('\n').flatMap((line) => {
    try {
      return [(JSON.parse(line) as { error?: unknown }).error];
    } catch {
      return [];
    }
  });
}
