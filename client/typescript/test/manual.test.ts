// Runs the examples of docs/use/typescript.md, with the package's public exports.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

import {
  Client,
  FolkmootError,
  type Config,
  type OwnedPartition,
  type PartitionHandler,
} from '@folkmoot/client';
import { DevServer } from '@folkmoot/client/testing';

import { sources } from './sources.js';
import { generous } from './waiting.js';

function errorsIn(thrown: unknown): unknown[] {
  if (!(thrown instanceof SuppressedError)) return [thrown];
  return [...errorsIn(thrown.suppressed), thrown.error];
}

function hasLostGrant(thrown: unknown): boolean {
  return errorsIn(thrown).some((it) => it instanceof FolkmootError && it.code === 'grant-lost');
}

async function runServices(client: Client, send: (item: string) => void): Promise<void> {
  const shutdown = new AbortController();
  process.once('SIGTERM', () => shutdown.abort());
  const { signal } = shutdown;
  const scheduler = client.lead(
    { name: 'scheduler', id: 'w1' },
    async ({ session }, stop) => {
      while (!stop.aborted) {
        await session.queue('/queues', 'mail').put('report', { signal: stop });
        await sleep(60_000, undefined, { signal: stop });
      }
    },
    { signal },
  );
  const mailer = client.consume<string>({ name: 'mail' }, ({ item }) => send(item), { signal });
  const member = client.join({ group: 'web', id: 'w1', address: '10.0.0.7:9000' }, { signal });
  await Promise.all([scheduler, mailer, member]);
}

async function printChanges(client: Client, console: Pick<Console, 'log'>): Promise<void> {
  const session = await client.session();
  for await (const { changes } of await session.watch('/config', { snapshot: true, data: true })) {
    for (const change of changes) console.log(change.kind, change.text);
  }
}

async function own(client: Client, serve: PartitionHandler['serve'], signal: AbortSignal) {
  await client.run(
    async (session, stop) => {
      await using me = await session.group('shards').join('w1', { address: '10.0.0.7:9000' });
      await using owner = await me.own({ serve });
      const ended = AbortSignal.any([stop, owner.signal]);
      if (!ended.aborted) await once(ended, 'abort');
      owner.signal.throwIfAborted();
    },
    { signal },
  );
}

test('each example of the page is an excerpt of a test', async () => {
  const read = (file: string) => readFile(join(sources, file), 'utf8');
  const words = (text: string) => text.split(/\s+/).join(' ');
  const tests = ['manual.test.ts', 'first-program.ts'];
  const code = await Promise.all(tests.map((file) => read(`client/typescript/test/${file}`)));
  const examples = (await read('docs/use/typescript.md')).split('```ts\n').slice(1);
  assert.equal(examples.length, 11);
  for (const [example = ''] of examples.map((rest) => rest.split('```'))) {
    assert.ok(words(code.join('')).includes(words(example)), `no test runs:\n${example}`);
  }
});

describe('the examples', { timeout: 300_000 }, () => {
  let server: DevServer;
  let config: Config;
  before(async () => {
    server = await DevServer.start();
    config = { ...server.config, ...generous };
    for (const plugin of ['lock', 'election', 'queue']) {
      await server.run('mount', 'add', `/${plugin}s`, plugin);
    }
  });
  after(() => server.close());

  test('the first program writes under its lock, and ends', async (t) => {
    const program = fileURLToPath(new URL('first-program.js', import.meta.url));
    const env = { FOLKMOOT_ENDPOINTS: server.url };
    await promisify(execFile)(process.execPath, [program], { env, signal: t.signal });
    assert.match(await server.run('get', '/report'), /done/);
    await server.run('lock', '--wait', '0', '/locks/nightly', '--', 'true');
  });

  test('a lost lock is recognised, with or without an error of its block', async () => {
    await using client = new Client(config);
    const lose = async (writes: boolean) => {
      await using grant = await client.lock('/locks', 'lost');
      await server.run('delete', grant.guard.path);
      if (writes) await grant.session.put('/report', 'late', { guards: [grant.guard] });
    };
    await assert.rejects(lose(true), (it) => it instanceof SuppressedError && hasLostGrant(it));
    await assert.rejects(lose(false), (it) => it instanceof FolkmootError && hasLostGrant(it));
  });

  test('a session reads a node', async () => {
    await server.run('put', '/report', 'read');
    await using client = new Client(config);
    const session = await client.session();
    const { text, stat } = await session.get('/report');
    assert.equal(text, 'read');
    assert.equal(stat.version, (await session.exists('/report'))?.version);
  });

  test('the services work until SIGTERM', async (t) => {
    await using client = new Client(config);
    const sent: string[] = [];
    const services = runServices(client, (item) => sent.push(item));
    using web = await client.discover('web');
    while (sent.length === 0 || !web.members()[0]?.isAvailable) {
      await Promise.race([services, sleep(10, undefined, { signal: t.signal })]);
    }
    process.kill(process.pid, 'SIGTERM');
    await services;
    const session = await client.session();
    assert.deepEqual(sent, ['report']);
    assert.equal(await session.election('/elections', 'scheduler').leader(), undefined);
    const length = await session.queue('/queues', 'mail').length();
    assert.deepEqual([length.ready, length.taken], [0, 0]);
  });

  test('a cache has the settings', async () => {
    await server.run('put', '--parents', '/settings/colour', 'red');
    await using client = new Client(config);
    using settings = await client.cache('/settings');
    const colour = settings.get('/settings/colour')?.text;
    assert.equal(colour, 'red');
  });

  test('a watch prints the value and its change', async (t) => {
    await server.run('put', '/config', 'red');
    await using client = new Client(config);
    const lines: string[] = [];
    const printing = printChanges(client, { log: (...words) => lines.push(words.join(' ')) });
    const printed = async (count: number) => {
      while (lines.length < count) {
        await Promise.race([printing, sleep(10, undefined, { signal: t.signal })]);
      }
    };
    await printed(1);
    await server.run('put', '/config', 'green');
    await printed(2);
    assert.deepEqual(lines, ['created red', 'set green']);
    await client.close();
    await assert.rejects(printing, { code: 'session-ended' });
  });

  test('a member owns partitions, and a router finds it', async (t) => {
    await server.run('partition', 'create', 'shards', '--ranges', '4');
    await using client = new Client(config);
    const served = new Set<number>();
    const serve = async ({ id, leaseSignal }: OwnedPartition, stop: AbortSignal) => {
      served.add(id);
      await once(stop, 'abort');
      // The work can still flush. After a failure here, the partition stays in the set.
      assert.equal(leaseSignal.aborted, false);
      served.delete(id);
    };
    const shutdown = new AbortController();
    const owning = own(client, serve, shutdown.signal);
    while (served.size < 4) {
      await Promise.race([owning, sleep(10, undefined, { signal: t.signal })]);
    }
    using router = await client.router('shards');
    const address = router.route('user:17')?.owner?.address;
    assert.equal(address, '10.0.0.7:9000');
    shutdown.abort();
    await owning;
    assert.equal(served.size, 0);
  });

  test('no step follows one that has blocked the event loop beyond the lease', async () => {
    await using client = new Client({ ...config, sessionTimeoutMs: 15_000 });
    const grant = await client.lock('/locks', 'steps');
    const block = () =>
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, grant.timeLeft().leaseMs + 10);
    const steps = [block, () => assert.fail('the work has continued without its lease')];
    for (const step of steps) {
      if (!grant.isSafe()) break;
      step();
    }
    await assert.rejects(grant.release(), { code: 'grant-lost' });
  });
});

test('visits are counted', async () => {
  await using server = await DevServer.start();
  await server.run('mount', 'add', '/visits', 'counter');
  await using client = new Client(server.config);
  const session = await client.session();
  assert.equal(await session.counter('/visits').add(2), 2n);
});
