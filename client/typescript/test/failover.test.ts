// Mocks play the servers and the clock, so that no result depends on the speed of the machine.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import http, { type ServerResponse } from 'node:http';
import https from 'node:https';
import net from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test, type TestContext } from 'node:test';

import { Deferred, ignore } from '../src/async.js';
import { Freshness, LocalCopy } from '../src/copy.js';
import { Client, FolkmootError, type Config } from '../src/index.js';
import { now } from '../src/lease.js';
import { open } from '../src/opening.js';
import { request } from '../src/requests.js';
import { Session } from '../src/session.js';
import type { Request, Result } from '../src/transport.js';
import { generous, until } from './waiting.js';

const bounded = { timeout: 120_000 };
const never = new Promise<never>(() => {});
const terms = { lease_ms: 9900, jeopardy_ms: 6666, next_ms: 2000 };
const silence = failure('no-server-reachable', { cause: new DOMException('', 'TimeoutError') });

function failure(code: string, facts = {}, status = 0): Result {
  return { status, isSent: true, error: new FolkmootError(code, 'the mock fails', facts) };
}

function synced(lease: typeof terms): Result {
  const body = { ...lease, answered: 0, seen: 0, wishes: [], watches: [] };
  return { status: 200, isSent: true, body };
}

/** Returns a function that advances the client's clock, which follows the wall clock forwards. */
function mockClock(t: TestContext): (ms: number) => void {
  const real = Date.now;
  let skippedMs = 0;
  t.mock.method(Date, 'now', () => real() + skippedMs);
  now();
  return (ms) => void (skippedMs += ms);
}

/** Returns a session of three servers. `answer` gets the requests of its loop. */
function mockSession(
  t: TestContext,
  answer: (request: Request, place: number) => Promise<Result> | Result,
  config: Partial<Config> = {},
  lease = terms,
) {
  const warnings: string[] = [];
  const warn = (message: string) => warnings.push(message);
  const endpoints = ['a', 'b', 'c'].map((path) => `http://127.0.0.1:1/${path}`);
  const client = new Client({ endpoints, logger: { warn, error: warn }, ...config });
  const transport = client.newTransport();
  transport.send = async (place, request) => answer(request, place);
  client.transport.send = () => never;
  const session = new Session(client, client.shutdown, {
    terms: { ...lease, session: 's', id: 7, timeout_ms: 10_000, next_request: 1 },
    sentAt: now(),
    server: 0,
    transport,
    headers: {},
  });
  t.after(() => session.end(new FolkmootError('session-ended', 'the test has ended')));
  return { client, session, warnings };
}

function newDirectory(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'folkmoot-'));
  t.after(() => rmSync(directory, { recursive: true }));
  return directory;
}

/** Returns the authority of a new cluster, and a server that has a certificate of it. */
function newAuthority(t: TestContext) {
  const out = join(newDirectory(t), 'cluster');
  const program = process.env.FOLKMOOT_PROGRAM || 'folkmoot';
  const init = ['init', '--servers', '1=127.0.0.1:7100/7200', '--out', out];
  execFileSync(program, init, { stdio: 'pipe' });
  const read = (name: string) => readFileSync(join(out, 'server-1', name));
  const server = https.createServer({ cert: read('server.pem'), key: read('server.key') });
  t.after(() => server.closeAllConnections());
  return { caFile: join(out, 'ca.pem'), server };
}

async function listen(t: TestContext, server: net.Server): Promise<string> {
  t.after(() => server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `127.0.0.1:${(server.address() as net.AddressInfo).port}`;
}

test('each step of a new connection gets the whole patience', bounded, async (t) => {
  const { caFile, server } = newAuthority(t);
  const link = net.createServer();
  await using client = new Client({ endpoints: [await listen(t, link)], caFile });
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const result = client.transport.send(0, { method: 'GET', path: '/', patienceMs: 1000 }, t.signal);
  const before = async <T>(event: Promise<unknown[]>) => {
    const failed = result.then(({ error }) => assert.fail(error));
    return (await Promise.race([event, failed]))[0] as T;
  };
  const answering = new Deferred<[ServerResponse]>();
  server.on('request', (_, response) => answering.resolve([response]));

  t.mock.timers.tick(900);
  const socket = await before<net.Socket>(once(link, 'connection'));
  await before(once(socket, 'readable'));
  t.mock.timers.tick(900);
  server.emit('connection', socket);
  const response = await before<ServerResponse>(answering.promise);
  t.mock.timers.tick(900);
  response.end('{}');
  assert.equal((await result).status, 200);
});

test('a session never waits for less than the round trip of its link', bounded, async (t) => {
  const roundTripMs = 1200;
  const skip = mockClock(t);
  const steps = ['lease', 'lease', 'news', 'late', 'silence', 'silence'];
  const patiences: number[] = [];
  const done = new Deferred();
  mockSession(t, ({ body, patienceMs }) => {
    const { wait_ms } = JSON.parse(body!) as { wait_ms: number };
    const step = steps.shift();
    if (step === 'lease' || step === 'news') {
      skip(roundTripMs + (step === 'lease' ? wait_ms : 0));
      return synced(step === 'lease' ? terms : { lease_ms: 0, jeopardy_ms: 0, next_ms: 0 });
    }
    if (step === 'late') skip(terms.lease_ms);
    else patiences.push(patienceMs - wait_ms);
    if (step !== undefined) return silence;
    done.resolve();
    return never;
  });
  await done.promise;
  assert.ok(Math.min(...patiences) > roundTripMs, patiences.join());
});

test('a lease that ends the wait early is no sample of the round trip', bounded, async (t) => {
  const skip = mockClock(t);
  const lasting = { lease_ms: 3_000_000, jeopardy_ms: 2_000_000, next_ms: 600_000 };
  const steps = ['slow', 'slow', 'early'];
  const done = new Deferred();
  const answer = ({ body }: Request) => {
    const step = steps.shift();
    if (step === 'slow') skip((JSON.parse(body!) as { wait_ms: number }).wait_ms + 1200);
    if (step !== undefined) return synced(lasting);
    done.resolve();
    return never;
  };
  const { session } = mockSession(t, answer, {}, lasting);
  await done.promise;
  assert.ok(session.loop.roundTripMs > 1000, String(session.loop.roundTripMs));
});

test('late responses do not delay the heartbeats beside a hanging server', bounded, async (t) => {
  const skip = mockClock(t);
  const lasting = { lease_ms: 3_000_000, jeopardy_ms: 2_000_000, next_ms: 40 };
  let responses = 0;
  const answer = () => {
    if (++responses > 2) return never;
    skip(2 * bounded.timeout);
    return synced(lasting);
  };
  const { client } = mockSession(t, answer, {}, lasting);
  const heartbeat = new Deferred<number>();
  client.transport.send = (place) => {
    if (responses > 2) heartbeat.resolve(place);
    return never;
  };
  assert.equal(await heartbeat.promise, 1);
});

for (const kind of ['sync', 'heartbeat', 'read', 'stream', 'opening']) {
  test(`a round of ${kind} requests tries each endpoint once`, bounded, async (t) => {
    const endpoints = ['a', 'a', 'a', 'd', 'e'].map((path) => `http://127.0.0.1:1/${path}`);
    const tried: (string | undefined)[] = [];
    const fail = (endpoint?: string) =>
      tried.push(endpoint) < 3 ? Promise.resolve(silence) : never;
    const answer = (_: Request, place: number) =>
      kind === 'sync' ? fail(endpoints[place]) : never;
    const lease = { lease_ms: 900_000, jeopardy_ms: 600_000, next_ms: 40 };
    const { client, session } = mockSession(t, answer, { endpoints, ...generous }, lease);
    client.transport.send = (place, { path }) =>
      path.endsWith(`/${kind}`) ? fail(endpoints[place]) : never;
    const testing = new AbortController();
    const { signal } = testing;
    if (kind === 'read') request(session, 'GET', '/read', { signal }).catch(ignore);
    if (kind === 'stream') session.stream('/stream', new Freshness(), signal, ignore).catch(ignore);
    if (kind === 'opening') {
      client.newTransport = () => Object.assign(client.transport, { sendTo: fail });
      open(client, signal).catch(ignore);
    }
    await until(t.signal, () => tried.length >= 3);
    testing.abort();
    assert.deepEqual(new Set(tried.slice(0, 3)), new Set(endpoints));
  });
}

test('the heartbeats beside a slow request leave its connections alone', bounded, async (t) => {
  const pool = new Deferred<string>();
  const answer = (name: string, { path }: Request) => {
    if (path.endsWith('/heartbeat')) pool.resolve(name);
    return never;
  };
  const { client } = mockSession(t, (it) => answer('own', it), {}, { ...terms, next_ms: 40 });
  client.transport.send = (_, request) => answer('shared', request);
  assert.equal(await pool.promise, 'shared');
});

test('a stream waits longer after a silent round, and on a slow link', bounded, async (t) => {
  const { client, session } = mockSession(t, () => never);
  const patiences: number[] = [];
  const following = new AbortController();
  client.transport.send = (_, { patienceMs, onData }) => {
    const count = patiences.push(patienceMs);
    if (count === 4) onData?.(Buffer.from(':\n\n'));
    if (count === 5) session.loop.roundTripMs = 5000;
    if (count === 6) following.abort();
    return Promise.resolve(silence);
  };
  await session.stream('/events', new Freshness(), following.signal, () => {});
  assert.deepEqual(patiences, [4000, 4000, 4000, 6000, 4000, 12_000]);
});

for (const fate of ['falls silent', 'ends']) {
  test(`a stream that ${fate} at a renewal stays at its server`, bounded, async (t) => {
    const tokenFile = join(newDirectory(t), 'token');
    writeFileSync(tokenFile, 'old');
    const requests: string[] = [];
    const following = new AbortController();
    const server = http.createServer(({ url, headers }, response) => {
      if (requests.push(`${url} ${headers.authorization}`) > 1) return following.abort();
      writeFileSync(tokenFile, 'new');
      const error = { code: 'unauthenticated', message: 'the token is revoked' };
      if (fate === 'ends') response.end(`event: end\ndata: ${JSON.stringify({ error })}\n\n`);
      // The refusal of any other request has this effect.
      else client.credentials.refresh();
    });
    const address = await listen(t, server);
    const endpoints = [`http://${address}/a`, `http://${address}/b`];
    const { client, session } = mockSession(t, () => never, { endpoints, tokenFile });
    const pool = client.newTransport();
    client.transport.send = (place, request, signal) =>
      pool.send(place, { ...request, patienceMs: Infinity }, signal);
    const freshness = new Freshness((error) => assert.fail(error));
    await session.stream('/events', freshness, following.signal, () => {});
    assert.deepEqual(requests, ['/a/events Bearer old', '/a/events Bearer new']);
  });
}

for (const refusal of ['TLS', 'a token']) {
  test(`a request is repeated with renewed files after ${refusal} fails`, bounded, async (t) => {
    const { caFile: trusted, server } = newAuthority(t);
    const caFile = refusal === 'TLS' ? newAuthority(t).caFile : trusted;
    const tokenFile = join(newDirectory(t), 'token');
    writeFileSync(tokenFile, 'old');
    server.on('request', ({ headers }, response) => {
      response.writeHead(headers.authorization === 'Bearer new' ? 200 : 401).end('{}');
    });
    await using client = new Client({ endpoints: [await listen(t, server)], caFile, tokenFile });
    const request = { method: 'GET', path: '/', patienceMs: Infinity };
    const send = () => client.transport.send(0, request, t.signal);
    assert.equal((await send()).error?.retryable, false);

    const result = send();
    writeFileSync(tokenFile, 'new');
    copyFileSync(trusted, caFile);
    assert.equal((await result).status, 200);
  });
}

test('each jeopardy gets one warning', bounded, async (t) => {
  const skip = mockClock(t);
  const lasting = { lease_ms: 900_000, jeopardy_ms: 600_000, next_ms: 600_000 };
  let next = new Deferred<Result>();
  const answer = async (result: Result) => {
    const asked = next;
    await until(t.signal, () => waiting === asked);
    next = new Deferred();
    asked.resolve(result);
    await until(t.signal, () => waiting === next);
  };
  let waiting: Deferred<Result> | undefined;
  const short = { ...lasting, jeopardy_ms: 1 };
  const { session, warnings } = mockSession(t, () => (waiting = next).promise, {}, short);
  await until(t.signal, () => warnings.length > 0);
  assert.match(warnings.join(), /in jeopardy.*session: 7/);
  await answer(silence);
  await answer(synced({ ...lasting, jeopardy_ms: 0 }));
  await answer(synced(lasting));
  assert.deepEqual([session.state, warnings.length], ['active', 1]);

  skip(lasting.jeopardy_ms);
  await answer(silence);
  await answer(synced(lasting));
  assert.deepEqual([session.state, warnings.length], ['active', 2]);
});

test('a copy logs no failover, and an outage and a refusal once each', bounded, async (t) => {
  const skip = mockClock(t);
  const lasting = { ...terms, lease_ms: 900_000, jeopardy_ms: 600_000 };
  const { session, warnings } = mockSession(t, () => never, {}, lasting);
  using copy = new (class extends LocalCopy {})();
  await copy.keep(session, 'the mock', () => {
    copy.freshness.confirm(Infinity);
    copy.updated(1n);
    return never;
  });
  copy.freshness.onFailure(silence.error!);
  assert.equal(warnings.length, 0);

  skip(session.timeoutMs);
  await until(t.signal, () => warnings.length > 0);
  assert.match(warnings.join(), /ms old.*the mock fails/);
  for (const code of ['access-denied', 'no-answer', 'unauthenticated']) {
    copy.freshness.onFailure(failure(code).error!);
  }
  assert.equal(warnings.length, 2);
});

test('a service logs an outage and a refusal once each', bounded, async (t) => {
  const { client, session, warnings } = mockSession(t, () => never);
  const codes = ['no-server-reachable', 'access-denied', 'access-denied'];
  const shutdown = new AbortController();
  const expiry = new FolkmootError('session-ended', 'the session has expired');
  client.openSession = () => {
    if (!session.signal.aborted) return Promise.resolve(session);
    if (codes.length === 0) shutdown.abort();
    return Promise.reject(failure(codes.shift() ?? 'no-answer').error!);
  };
  await client.run(() => session.end(expiry), shutdown);
  assert.deepEqual(
    warnings.flatMap((it) => /trying again.*\((.*)\)/.exec(it)?.[1] ?? []),
    ['session-ended', 'access-denied'],
  );
});
