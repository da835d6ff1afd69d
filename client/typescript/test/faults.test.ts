// A proxy changes or withholds the responses of a real server.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { after, before, test, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { Client, type Config, type Grant, type Lock, type Session } from '../src/index.js';
import { DevServer } from '../src/testing.js';
import { generous } from './waiting.js';

const bounded = { timeout: 120_000 };
const never = new Promise<never>(() => {});

let server: DevServer;

before(async () => {
  server = await DevServer.start();
  await server.run('mount', 'add', '/queues', 'queue');
  await server.run('mount', 'add', '/locks', 'lock');
  await server.run('mount', 'add', '/counted', 'lock', '--config', '{"reentrant": true}');
  await server.run('mount', 'add', '/semaphores', 'semaphore', '--config', '{"permits": 2}');
});

after(() => server.close());

interface Exchange {
  path: string;
  body: string;
  forward: () => Promise<Response>;
}

/** Returns a session whose requests pass `proxy.handle`. */
async function connect(t: TestContext, config: Partial<Config> = {}) {
  const proxy = { handle: (exchange: Exchange) => exchange.forward() };
  const listener = createServer((request, response) => {
    const relay = async () => {
      const { method, url: path = '' } = request;
      const body = await text(request);
      const own = Object.entries(request.headers).filter(([key]) => /^folkmoot|type$/.test(key));
      const init = { method, headers: own as [string, string][], body: body || undefined };
      const forward = () => fetch(server.url + path, init);
      const reply = await proxy.handle({ path, body, forward });
      response.writeHead(reply.status).end(await reply.text());
    };
    relay().catch(() => response.destroy());
  });
  await once(listener.listen(0, '127.0.0.1'), 'listening');
  const endpoints = [`http://127.0.0.1:${(listener.address() as AddressInfo).port}`];
  const client = new Client({ ...generous, ...config, endpoints });
  t.after(async () => {
    proxy.handle = (exchange) => exchange.forward();
    await client.close();
    listener.close().closeAllConnections();
  });
  return { proxy, session: await client.session() };
}

function refusal(status: number, code: string): Response {
  return Response.json({ error: { code, message: 'the proxy refuses' } }, { status });
}

test('a write whose repetition is refused has an unknown outcome', bounded, async (t) => {
  const { proxy, session } = await connect(t);
  let isApplied = false;
  proxy.handle = async ({ body, forward }) => {
    if (!body.includes('/repeated')) return forward();
    if (isApplied) return refusal(403, 'access-denied');
    isApplied = true;
    const reply = (await (await forward()).json()) as object;
    return Response.json({ ...reply, answered: 0, wishes: [] });
  };
  await assert.rejects(session.put('/repeated', ''), { outcomeUnknown: true });
});

test(
  'an acknowledgement keeps its unknown outcome at the end of the session',
  bounded,
  async (t) => {
    const { proxy, session } = await connect(t);
    const queue = session.queue('/queues', 'mail');
    await queue.put('item');
    const delivery = await queue.take();
    proxy.handle = async ({ body, forward }) => {
      const reply = await forward();
      return body.includes('/effect') ? refusal(410, 'session-ended') : reply;
    };
    const acknowledged = delivery.ackWith([{ op: 'create', path: '/effect' }]);
    await assert.rejects(acknowledged, { code: 'session-ended', outcomeUnknown: true });
  },
);

test('foreign JSON does not end a session', bounded, async (t) => {
  const { proxy, session } = await connect(t);
  const foreign = [{}, null];
  proxy.handle = async ({ forward }) =>
    foreign.length > 0 ? Response.json(foreign.pop()) : forward();
  await session.put('/foreign', '');
});

test('a failure without an error is no success', bounded, async (t) => {
  const { proxy, session } = await connect(t);
  proxy.handle = async ({ forward }) =>
    new Response((await (await forward()).text()).replace(/"status":20\d/, '"status":500'));
  await assert.rejects(session.put('/odd', ''), { code: 'bad-reply', outcomeUnknown: true });
});

test('the lease is extended beside a large write that gets no answer', bounded, async (t) => {
  const { proxy, session } = await connect(t);
  const resumed = Promise.withResolvers<void>();
  const arrived = Promise.withResolvers<void>();
  proxy.handle = async ({ body, forward }) => {
    if (body.includes('/large')) {
      arrived.resolve();
      await resumed.promise;
    }
    return forward();
  };
  // The server refuses this value, whose upload may take half a minute.
  const written = session.put('/large', 'x'.repeat(8 << 20)).catch(() => {});
  await arrived.promise;
  const { expiry } = session.lease.until;
  await session.loop.renewed.wait(t.signal);
  assert.ok(session.lease.until.expiry > expiry);
  resumed.resolve();
  await written;
});

test('reads wait for their turn only while others get answers', bounded, async (t) => {
  const { proxy, session } = await connect(t, { requestTimeoutMs: 5000 });
  const burst = () => Array.from({ length: 12 * 32 }, () => session.get('/'));
  // Twelve turns of this slow server outlast the request timeout. The real one could add seconds.
  const root = await (await fetch(`${server.url}/v1/nodes/`)).text();
  proxy.handle = ({ path, forward }) =>
    path.startsWith('/v1/nodes') ? sleep(500, new Response(root)) : forward();
  await Promise.all(burst());

  // If each turn restarted the timeout, this would take a minute.
  proxy.handle = ({ path, forward }) => (path.startsWith('/v1/nodes') ? never : forward());
  const signal = AbortSignal.timeout(30_000);
  await Promise.all(burst().map((read) => assert.rejects(read, { code: 'no-answer' })));
  assert.ok(!signal.aborted);
});

test('a join after an unnoticed end returns the new incarnation', bounded, async (t) => {
  const { proxy, session } = await connect(t);
  const group = session.group('web');
  const former = await group.join('w');
  proxy.handle = async ({ path, forward }) => {
    const reply = await forward();
    if (path !== '/v1/session/sync') return reply;
    const body = (await reply.json()) as { wishes: { state: string }[] };
    return Response.json({ ...body, wishes: body.wishes.filter((it) => it.state !== 'lost') });
  };
  await session.write('DELETE', former.route);
  const member = await group.join('w');
  assert.ok(former.signal.aborted);
  await session.create('/guarded', '', { guards: [member.guard] });
  await member.leave();
  assert.equal(await session.exists(member.guard.path), undefined);
});

test('a map that gets no answer has an unknown outcome', bounded, async (t) => {
  const { proxy, session } = await connect(t);
  const call = new AbortController();
  proxy.handle = async ({ path, forward }) => {
    if (!path.endsWith('/map')) return forward();
    call.abort();
    return never;
  };
  const ensured = session.group('shards').ensureMap({ ranges: 1 }, call);
  await assert.rejects(ensured, { code: 'outcome-unknown' });
});

/** With these, only the shutdown timeout ends a wait. */
const patient = { shutdownTimeoutMs: 5000, requestTimeoutMs: 2 * bounded.timeout };

for (const [kind, take] of Object.entries({
  grant: (session: Session) => session.lock('/locks', 'disposed').acquire(),
  member: (session: Session) => session.group('disposed').join('w'),
})) {
  test(`the disposal of a ${kind} gives up early, and the session goes on`, bounded, async (t) => {
    const { proxy, session } = await connect(t, patient);
    const held = await take(session);
    proxy.handle = () => Promise.resolve(refusal(503, 'no-leader'));
    const expected = { code: 'outcome-unknown', message: /shutdown timeout/ };
    await assert.rejects(held[Symbol.asyncDispose](), expected);

    proxy.handle = ({ forward }) => forward();
    await ('leave' in held ? held.leave() : held.release());
    assert.equal(await session.exists(held.guard.path), undefined);
    await using next = await take(session);
    assert.ok(next.guard.token > held.guard.token);
  });
}

test('a close after a disposal does not wait for the cluster again', bounded, async (t) => {
  const { proxy, session } = await connect(t, patient);
  const grant = await session.lock('/locks', 'closed').acquire();
  proxy.handle = () => never;
  await assert.rejects(grant[Symbol.asyncDispose](), { code: 'outcome-unknown' });
  const late = sleep(session.client.settings.shutdownTimeoutMs / 2, 'late', { ref: false });
  assert.equal(await Promise.race([session.client.close(), late]), undefined);
});

test('a disposal logs no shutdown, but the close after it does', bounded, async (t) => {
  const warnings: string[] = [];
  const warn = (message: string) => warnings.push(message);
  const logger = { warn, error: warn };
  const { proxy, session } = await connect(t, { ...patient, shutdownTimeoutMs: 100, logger });
  const shutdowns = () => warnings.filter((it) => it.includes('left to expire')).length;
  const grant = await session.lock('/locks', 'logged').acquire();
  proxy.handle = () => never;
  await assert.rejects(grant[Symbol.asyncDispose](), { code: 'outcome-unknown' });
  assert.equal(shutdowns(), 0);
  await session.client.close();
  assert.equal(shutdowns(), 1);
});

test('a release gives up as usual under a request timeout of years', bounded, async (t) => {
  const { session } = await connect(t, { requestTimeoutMs: Number.MAX_SAFE_INTEGER });
  const grant = await session.lock('/locks', 'unlimited').acquire();
  await assert.rejects(grant.release({ signal: AbortSignal.abort() }), { code: 'outcome-unknown' });
  assert.equal(await session.exists(grant.guard.path), undefined);
});

test('the hint for a port without HTTP names both sections', bounded, async (t) => {
  const listener = createServer((request) => request.socket.end('no HTTP\r\n'));
  t.after(() => listener.close().closeAllConnections());
  await once(listener.listen(0, '127.0.0.1'), 'listening');
  const endpoints = [`http://127.0.0.1:${(listener.address() as AddressInfo).port}`];
  await using client = new Client({ endpoints });
  await assert.rejects(client.session(), { message: /\[http\.tls\].*\[http\]/ });
});

test('a missing value is refused', bounded, async (t) => {
  const { session } = await connect(t);
  const data = undefined as unknown as string;
  const expected = { code: 'bad-arguments', message: /a value must be/ };
  await assert.rejects(session.put('/a', data), expected);
  await assert.rejects(session.set('/a', data), expected);
  await assert.rejects(session.txn({ operations: [{ op: 'put', path: '/a', data }] }), expected);
});

/** Lets each request with a new hold lack all other wishes, as a full one does. */
function hideHolders(session: Session): void {
  const { wishes } = session.loop;
  const compose = wishes.compose.bind(wishes);
  wishes.compose = (mayNumber) => {
    const batch = compose(mayNumber);
    if (batch.versions.some((wish) => wish.kind === 'hold')) batch.others.length = 0;
    return batch;
  };
}

/** Waits until the session has taken the steps that are due, and those that follow from them. */
async function takeSteps(session: Session): Promise<void> {
  for (let count = 0; count < 4; count++) await session.put('/step', '');
}

test('a wait that gives up names contention, but not in an outage', bounded, async (t) => {
  const { proxy, session } = await connect(t);
  const lock = session.lock('/locks', 'contended');
  const first = await lock.acquire();
  const [early, late] = [new AbortController(), new AbortController()];
  const contended = assert.rejects(lock.acquire(early), { message: /its turn at \/locks/ });
  const cutOff = assert.rejects(lock.acquire(late), { message: /given up: .*the proxy refuses/ });
  await takeSteps(session);
  const behind = assert.rejects(lock.acquire(early), { message: /its turn at \/locks/ });
  while (session.loop.lastFailure !== undefined) await session.loop.renewed.wait(t.signal);
  early.abort();
  await Promise.all([contended, behind]);

  proxy.handle = () => Promise.resolve(refusal(503, 'no-leader'));
  while (!session.loop.lastFailure) await sleep(10, undefined, { signal: t.signal });
  late.abort();
  await cutOff;
  proxy.handle = ({ forward }) => forward();
  await first.release();
});

for (const [kind, take] of Object.entries({
  unlimited: (lock: Lock) => lock.acquire(),
  limited: (lock: Lock) => lock.tryAcquire({ waitMs: bounded.timeout }),
})) {
  test(`a new ${kind} wait does not overtake those of its session`, bounded, async (t) => {
    const { session } = await connect(t);
    const lock = session.lock('/locks', 'fair');
    const order: number[] = [];
    const work = async (number: number) => {
      await using grant = await take(lock);
      assert.ok(grant);
      order.push(number);
    };
    const first = await lock.acquire();
    const earlier = [work(1), work(2)];
    await takeSteps(session);
    assert.equal(await lock.tryAcquire({ waitMs: 0 }), undefined);
    await first.release();
    await Promise.all([...earlier, work(3)]);
    assert.deepEqual(order, [1, 2, 3]);
  });
}

for (const mount of ['/locks', '/counted']) {
  test(`callers take turns at ${mount} if requests lack the holder`, bounded, async (t) => {
    const { session } = await connect(t);
    hideHolders(session);
    const lock = session.lock(mount, 'turns');
    const first = await lock.acquire();
    const tokens = [first.token];
    const work = async () => {
      await using grant = await lock.acquire();
      tokens.push(grant.token);
      await session.put('/turn', '', { guards: [grant.guard] });
    };
    const waiters = Promise.all([work(), work(), work()]);
    assert.equal(await lock.tryAcquire(), undefined);
    const limited = session.hold({ mount, argument: { name: 'turns', wait_ms: 50 } });
    await assert.rejects(limited, { code: 'deadline-exceeded' });
    await takeSteps(session);
    assert.equal(tokens.length, 1);
    await first.release();
    await waiters;
    assert.equal(new Set(tokens).size, 4);
    // No count remains.
    await using other = await (await connect(t)).session.lock(mount, 'turns').acquire();
    assert.ok(tokens.every((token) => token < other.token));
  });

  test(`a refused hold at ${mount} leaves the holder's grant alone`, bounded, async (t) => {
    const { proxy, session } = await connect(t);
    hideHolders(session);
    const lock = session.lock(mount, 'refused');
    const first = await lock.acquire();
    let attempts = 0;
    proxy.handle = async ({ body, forward }) => {
      if (!body.includes('"name":"refused"')) return forward();
      if (attempts++ > 0) return refusal(403, 'access-denied');
      await forward();
      return refusal(503, 'no-leader');
    };
    await assert.rejects(lock.acquire(), { code: 'access-denied' });
    await takeSteps(session);
    await session.put('/turn', '', { guards: [first.guard] });
    await first.release();
    await using other = await (await connect(t)).session.lock(mount, 'refused').acquire();
    assert.ok(other.token > first.token);
  });
}

test('a session can have several grants of one name, and nested ones', bounded, async (t) => {
  const { session } = await connect(t);
  const twice = async (hold: () => Promise<Grant>) => {
    await using one = await hold();
    await using other = await hold();
    return one.token !== other.token;
  };
  assert.ok(await twice(() => session.lock('/locks', 'shared').acquire({ shared: true })));
  assert.ok(await twice(() => session.semaphore('/semaphores', 'two').acquire()));
  const nested = { mount: '/counted', argument: { name: 'nested' }, nested: true };
  assert.ok(!(await twice(() => session.hold(nested))));
});
