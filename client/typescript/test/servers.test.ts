// Fronts of one real server pose as the servers of a cluster.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { createServer, request as forward } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { after, before, test, type TestContext } from 'node:test';
import { promisify } from 'node:util';

import { Client, type Config, type Session } from '../src/index.js';
import { now } from '../src/lease.js';
import { endpointAt } from '../src/servers.js';
import { DevServer } from '../src/testing.js';
import { generous, until } from './waiting.js';

const bounded = { timeout: 120_000 };
const never = new Promise<never>(() => {});
/** The lease outlasts `skipMinute`, and the pause between two searches outlasts a test. */
const learning = { ...generous, sessionTimeoutMs: 300_000, learnServers: true };
/** The wait for a hanging server outlasts a test. */
const patient = { connectTimeoutMs: 2 * bounded.timeout };

let server: DevServer;

before(async () => {
  server = await DevServer.start();
});

after(() => server.close());

async function startFront(t: TestContext, id: number, listed: { id: number; address: string }[]) {
  const listener = createServer((request, response) => {
    const relay = async () => {
      const { method, url: path = '' } = request;
      const { 'folkmoot-cluster': named, ...headers } = request.headers;
      const body = await text(request);
      if (named !== undefined && named !== description.cluster) {
        front.refused++;
        const error = { code: 'no-server-reachable', message: 'another cluster', retryable: true };
        response.writeHead(503).end(JSON.stringify({ error }));
        return;
      }
      if (path === '/v1/whoami') {
        front.asked++;
        if (front.isStale) response.setHeader('folkmoot-stale', 'true');
        response.statusCode = front.status;
        response.end(JSON.stringify(await front.describe()));
        return;
      }
      front.isUsed = true;
      if (front.isDown()) {
        response.writeHead(front.downStatus).end();
        return;
      }
      const reply = await front.intercept(body);
      if (reply !== undefined) {
        response.end(JSON.stringify(reply));
        return;
      }
      forward(server.url + path, { method, headers }, (it) =>
        it.on('error', () => response.destroy()).pipe(response.writeHead(it.statusCode!)),
      )
        .on('error', () => response.destroy())
        .end(body);
    };
    relay().catch(() => response.destroy());
  });
  t.after(() => listener.close().closeAllConnections());
  await once(listener.listen(0, '127.0.0.1'), 'listening');
  const address = `127.0.0.1:${(listener.address() as AddressInfo).port}`;
  const description = { server: id, cluster: 'ours', servers: listed };
  const front = {
    id,
    address,
    url: `http://${address}`,
    asked: 0,
    /** The number of requests for another cluster. */
    refused: 0,
    isUsed: false,
    isStale: false,
    /** The status of its description. */
    status: 200,
    isDown: (): boolean => false,
    downStatus: 503,
    description,
    describe: (): unknown => description,
    /** Returns the reply to a request, unless the real server is to answer. */
    intercept: (() => undefined) as (body: string) => unknown,
    /** Keeps the port, which another process could take. */
    fail: () => listener.on('connection', (socket) => socket.destroy()).closeAllConnections(),
  };
  return front;
}

/** Returns four fronts, and the function that chooses those which the cluster lists. */
async function startFronts(t: TestContext) {
  const listed: { id: number; address: string }[] = [];
  const list = (...fronts: typeof listed) => {
    listed.splice(0, Infinity, ...fronts.map(({ id, address }) => ({ id, address })));
  };
  const start = (id: number) => startFront(t, id, listed);
  const [a, b, c, d] = await Promise.all([start(0), start(1), start(2), start(3)]);
  return { a, b, c, d, list };
}

function newClient(fronts: { url: string }[], config: Partial<Config> = {}): Client {
  return new Client({ ...learning, endpoints: fronts.map(({ url }) => url), ...config });
}

function learned(t: TestContext, client: Client, front: { url: string }): Promise<void> {
  return until(t.signal, () => client.servers.endpoints.includes(front.url));
}

/** The order of the learned servers is that of their answers. */
function assertUses(client: Client, ...fronts: { url: string }[]): void {
  assert.deepEqual(new Set(client.servers.endpoints), new Set(fronts.map(({ url }) => url)));
}

/** The client's clock follows each forward jump of the wall clock. */
function skipMinute(t: TestContext): void {
  const real = Date.now;
  t.mock.method(Date, 'now', () => real() + 61_000);
}

test('a client learns only the servers of its cluster, and moves to one', bounded, async (t) => {
  const { a, b, c, d, list } = await startFronts(t);
  list(a, b, c, d);
  b.description.cluster = 'theirs';
  c.description.server = d.id;
  const warnings: string[] = [];
  const warn = (message: string) => warnings.push(message);
  await using client = newClient([a], { logger: { warn, error: warn } });
  const session = await client.session();
  await learned(t, client, d);
  await until(t.signal, () => warnings.length >= 2);
  assert.deepEqual(client.servers.endpoints, [a.url, d.url]);
  assert.deepEqual(
    warnings.map((it) => /cannot use a server.*endpoint: (.*)/.exec(it)?.[1]).sort(),
    [b.url, c.url].sort(),
  );

  a.fail();
  await session.put('/learned', '');
  await client.newSession();
  assert.deepEqual([b.isUsed, c.isUsed, d.isUsed], [false, false, true]);
});

test('a session skips a learned address that another cluster has taken', bounded, async (t) => {
  const { a, b, list } = await startFronts(t);
  list(a, b);
  await using client = newClient([a]);
  const session = await client.session();
  await learned(t, client, b);

  b.description.cluster = 'theirs';
  a.isDown = () => b.refused === 0 && !b.isUsed;
  await session.put('/taken', '');
  assert.deepEqual([b.refused > 0, b.isUsed], [true, false]);
});

test('a client learns nothing unless it is asked to', bounded, async (t) => {
  const { a, b, list } = await startFronts(t);
  list(a, b);
  await using client = newClient([a], { learnServers: undefined });
  const searches = t.mock.method(client.servers, 'keepLearning');
  await (await client.session()).put('/unasked', '');
  assert.deepEqual([searches.mock.callCount(), a.asked, b.asked], [0, 0, 0]);
});

test('after a minute, a new server replaces a learned one that has left', bounded, async (t) => {
  const { a, b, c, d, list } = await startFronts(t);
  list(a, b, c);
  await using client = newClient([a]);
  await client.session();
  await learned(t, client, b);
  await learned(t, client, c);
  assert.deepEqual([a.asked, b.asked, c.asked], [1, 1, 1]);
  const searches = t.mock.method(client.servers, 'search');
  await (await client.newSession()).put('/early', '');
  assert.equal(searches.mock.callCount(), 0);

  list(c, d);
  b.fail();
  skipMinute(t);
  await client.newSession();
  await learned(t, client, d);
  await until(t.signal, () => !client.servers.endpoints.includes(b.url));
  assertUses(client, a, c, d);
});

test('each move starts a search, and ends one that hangs', bounded, async (t) => {
  const { a, b, c, d, list } = await startFronts(t);
  list(a, b);
  await using client = newClient([a], patient);
  const begunAt = now();
  const session = await client.session();
  await learned(t, client, b);

  c.describe = () => never;
  list(b, c);
  a.fail();
  await session.put('/moved', '');
  await until(t.signal, () => c.asked > 0);
  assert.ok(now() - begunAt >= 1000);

  list(b, c, d);
  const search = t.mock.method(client.servers, 'search');
  session.loop.moveOn();
  await session.put('/moved', '');
  await learned(t, client, d);

  session.loop.moveOn();
  await session.put('/moved', '');
  assert.equal(await search.mock.calls[0]?.result, false);
});

/** Returns fronts, and a client of the first that searches only when the test does. */
async function startSearches(t: TestContext, config: Partial<Config> = {}) {
  const fronts = await startFronts(t);
  const client = newClient([fronts.a], { learnServers: false, ...config });
  const transport = client.newTransport();
  t.after(() => transport.disconnect());
  const search = (source: { url: string }, ...listed: Parameters<typeof fronts.list>) => {
    fronts.list(...listed);
    const loop = { server: client.servers.endpoints.indexOf(source.url) };
    return client.servers.search({ client, loop } as Session, transport, t.signal);
  };
  const expect = (...used: { url: string }[]) => assertUses(client, ...used);
  return { ...fronts, client, transport, search, expect };
}

test('an unlisted server is retired unless it answers and has a leader', bounded, async (t) => {
  const { a, b, c, d, client, search, expect } = await startSearches(t);
  await search(a, a, b, c, d);
  expect(a, b, c, d);
  c.isStale = true;
  d.fail();
  assert.equal(await search(a, a), true);
  expect(a, b);
  c.isStale = false;
  await search(b, b, c);
  expect(a, b, c);
  assert.equal(client.servers.endpoints.length, 4);
});

for (const kind of ['stale', 'empty', 'missing']) {
  test(`a list that is ${kind} retires nothing, and is no success`, bounded, async (t) => {
    const { a, b, search, expect } = await startSearches(t);
    await search(a, a, b);
    b.fail();
    a.isStale = kind === 'stale';
    if (kind === 'missing') a.describe = () => ({ ...a.description, servers: undefined });
    assert.equal(await search(a, ...(kind === 'stale' ? [a] : [])), false);
    expect(a, b);
  });
}

test('a hanging server delays no addition', bounded, async (t) => {
  const { a, b, c, client, search } = await startSearches(t, patient);
  await search(a, a, b);
  b.describe = () => never;
  void search(a, a, b, c);
  await learned(t, client, c);
});

for (const [status, code] of [
  [401, 'unauthenticated'],
  [403, 'access-denied'],
] as const) {
  test(`an opening reports ${code} of a learned server, but tries on`, bounded, async (t) => {
    const { a, b, search, ...rest } = await startSearches(t);
    await using client = rest.client;
    await search(a, a, b);
    b.status = status;
    b.describe = () => ({ error: { code, message: 'the front refuses' } });
    a.isDown = () => b.asked === 1;
    await client.newSession();

    // A lasting failure of the other server ends the opening without a wait for its time limit.
    a.isDown = () => true;
    a.downStatus = 404;
    await assert.rejects(client.newSession(), { code, retryable: false });
  });
}

test('a learned server of another cluster teaches nothing, and is retired', bounded, async (t) => {
  const { a, b, c, d, search, expect } = await startSearches(t);
  await search(a, a, b, c);
  b.description.cluster = d.description.cluster = 'theirs';
  assert.equal(await search(b, b, d), false);
  expect(a, c);
});

test('a search retires a listed server only for another id', bounded, async (t) => {
  const { a, b, c, search, expect } = await startSearches(t);
  await search(a, a, b, c);
  b.description.cluster = 'theirs';
  c.fail();
  await search(a, a, b, c);
  expect(a, c);
});

test('an unusable server gets one warning for all searches', bounded, async (t) => {
  const { a, b, client, search } = await startSearches(t);
  const warn = t.mock.method(client.log, 'warn', () => {});
  b.fail();
  await search(a, a, b);
  await search(a, a, b);
  assert.equal(warn.mock.callCount(), 1);
});

test('a configured endpoint defines the cluster', bounded, async (t) => {
  const { a, b, c, d, search, expect } = await startSearches(t);
  await search(a, a, b, c);
  a.description.cluster = d.description.cluster = 'restored';
  c.fail();
  await search(a, a, b, c, d);
  expect(a, d);
});

for (const cluster of ['theirs', undefined]) {
  test(`no session is opened at a learned server of the cluster ${cluster}`, bounded, async (t) => {
    const { a, b, search, ...rest } = await startSearches(t);
    await using client = rest.client;
    await search(a, a, b);
    b.describe = () => ({ ...b.description, cluster });
    a.isDown = () => b.asked === 1 && !b.isUsed;
    await client.newSession();
    assert.equal(b.isUsed, false);
  });
}

test('a search waits for a server as long as an opening does', bounded, async (t) => {
  const { a, transport, search } = await startSearches(t);
  const sent = t.mock.method(transport, 'sendTo');
  await search(a, a);
  assert.equal(sent.mock.calls[0]?.arguments[1].patienceMs, learning.connectTimeoutMs);
});

test('a session repeats a search that has got foreign JSON', bounded, async (t) => {
  const { a, b, list } = await startFronts(t);
  list(a, b);
  const foreign = [null, { servers: [null] }];
  a.describe = () => (foreign.length > 0 ? foreign.pop() : a.description);
  await using client = newClient([a]);
  const { signal, loop } = await client.session();
  await until(t.signal, () => a.asked > 0);
  // A real session with such short pauses would expire.
  void client.servers.keepLearning({ client, signal, loop, timeoutMs: 5 } as Session);
  await learned(t, client, b);
});

test('the next session repeats an interrupted search', bounded, async (t) => {
  const { a, b, list } = await startFronts(t);
  list(a, b);
  b.describe = () => never;
  await using client = newClient([a]);
  const first = await client.newSession();
  await until(t.signal, () => b.asked > 0);
  await first.close();

  b.describe = () => b.description;
  await client.newSession();
  await learned(t, client, b);
});

test('a session stays at its server when the client learns another', bounded, async (t) => {
  const { a, b, list } = await startFronts(t);
  list(a, b);
  const resumed = Promise.withResolvers<unknown>();
  b.describe = () => resumed.promise;
  await using client = newClient([a]);
  const { loop } = await client.session();
  loop.moveOn();
  assert.equal(loop.server, 0);
  resumed.resolve(b.description);
  await learned(t, client, b);
});

test('a watch asks a server that was learned later for lost events', bounded, async (t) => {
  const { a, b, c, list } = await startFronts(t);
  list(a, b, c);
  const resumed = Promise.withResolvers<unknown>();
  c.describe = () => resumed.promise;
  await using client = newClient([a, b]);
  const session = await client.session();
  // From this place, three steps miss the third server if it is learned during the second.
  if (session.loop.server === 0) session.loop.moveOn();
  const asked = new Set<number>();
  for (const front of [a, b, c]) {
    front.intercept = async (body) => {
      const { watches = [] } = JSON.parse(body || '{}') as { watches?: { id: number }[] };
      if (watches.length === 0) return undefined;
      if (asked.add(front.id).size === 2) {
        resumed.resolve(c.description);
        await learned(t, client, c);
      }
      const error = { code: 'compacted', message: 'the events are lost' };
      return {
        answered: 0,
        seen: 0,
        wishes: [],
        watches: watches.map(({ id }) => ({ id, error })),
      };
    };
  }
  await assert.rejects(session.watch('/lost', { from: 1n }), { code: 'compacted' });
  assert.equal(asked.size, 3);
});

for (const moment of ['during', 'after']) {
  test(`a process ends if it closes its client ${moment} a search`, bounded, async (t) => {
    const { a, b, list } = await startFronts(t);
    list(a, b);
    if (moment === 'during') b.describe = () => never;
    const script = `
      import { text } from 'node:stream/consumers';
      import { setTimeout as sleep } from 'node:timers/promises';
      import { Client } from '${new URL('../src/index.js', import.meta.url).href}';
      await using client = new Client(${JSON.stringify({ ...learning, endpoints: [a.url] })});
      await client.session();
      await text(process.stdin);
      while (${moment === 'after'} && client.servers.endpoints.length < 2) await sleep(10);`;
    const command = ['--input-type=module', '--eval', script];
    const ended = promisify(execFile)(process.execPath, command, { signal: t.signal });
    await Promise.race([ended, until(t.signal, () => b.asked > 0)]);
    ended.child.stdin?.end();
    await ended;
  });
}

test('an endpoint has the advertised port, unless the source has another one', () => {
  const cluster = { server: 1, cluster: 'ours', servers: [{ id: 1, address: 'a:7100' }] };
  for (const [source, address, expected] of [
    ['https://a:7100', 'b:7200', 'https://b:7200'],
    ['http://a:8080/base', 'b:7200', 'http://b:8080/base'],
    ['https://balancer', '[::1]:7200', 'https://[::1]:443'],
  ] as const) {
    assert.equal(endpointAt(address, source, cluster), expected);
  }
});
