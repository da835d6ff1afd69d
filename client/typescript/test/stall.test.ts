// The event loop is blocked beyond a lease, so the program runs before any timer and any response.

import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { type TestContext, after, before, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';

import { Client, FolkmootError } from '../src/index.js';
import { Delivery, Queue } from '../src/queue.js';
import { DevServer } from '../src/testing.js';
import { generous } from './waiting.js';

/** A delay of a third of this before the stall would already stop the grants. */
const SESSION_TIMEOUT_MS = 30_000;

let server: DevServer;

before(async () => {
  server = await DevServer.start();
  await server.run('mount', 'add', '/locks', 'lock');
});

after(() => server.close());

/** Resolves when this process has begun its next request, and has had a turn to send it. */
async function nextRequest(): Promise<void> {
  await new Promise<void>((resolve) => {
    const begun = () => {
      unsubscribe('http.client.request.start', begun);
      resolve();
    };
    subscribe('http.client.request.start', begun);
  });
  await nextTurn();
}

/** Blocks for so long that the cluster has probably ended the session too. */
function blockBeyondTheLease(): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, SESSION_TIMEOUT_MS + 1500);
}

test('after a stall, no grant looks safe without a new lease', { timeout: 240_000 }, async () => {
  await using client = new Client({
    ...server.config,
    ...generous,
    sessionTimeoutMs: SESSION_TIMEOUT_MS,
  });
  const session = await client.session();
  const hold = (name: string) => session.lock('/locks', name).acquire();
  // Each question has a grant of its own, so that no answer profits from an earlier one.
  const grants = await Promise.all([hold('a'), hold('b'), hold('c'), hold('d'), hold('e')]);
  const [asked, signalled, kept, thrown, timed] = grants;
  const [keptSignal, thrownSignal] = [kept.signal, thrown.signal];
  assert.ok(grants.every((grant) => grant.isSafe()));

  // The reply to this request arrives during the stall.
  const arriving = hold('late').then(
    async (grant) => {
      // The cluster refuses this write if the grant only looks safe.
      if (grant.isSafe()) await session.put('/late', '', { guards: [grant.guard] });
    },
    (error: FolkmootError) => assert.equal(error.code, 'session-ended'),
  );
  await nextRequest();
  blockBeyondTheLease();
  assert.equal(asked.isSafe(), false);
  assert.equal(signalled.leaseSignal.aborted, true);
  assert.equal(keptSignal.aborted, true);
  assert.throws(() => thrownSignal.throwIfAborted(), { code: 'jeopardy' });
  assert.deepEqual(timed.timeLeft(), { workMs: 0, leaseMs: 0 });
  await arriving;

  // Whether the session has survived or not, these grants never begin again.
  await using next = await client.lock('/locks', 'next');
  assert.equal(next.isSafe(), true);
  assert.ok(grants.every((grant) => !grant.isSafe()));
  await assert.rejects(asked.release(), { code: 'grant-lost' });
});

test('the time for an item allows for clock drift', { timeout: 120_000 }, async (context) => {
  await server.run('mount', 'add', '/queues', 'queue');
  await using client = new Client({ ...server.config, ...generous, sessionTimeoutMs: 300_000 });
  await (await client.session()).queue('/queues', 'drift').put('item');
  const done = new AbortController();
  const stops: boolean[] = [];
  const work = (_: unknown, stop: AbortSignal) => {
    stops.push(stop.aborted);
    const later = Date.now() + 99_100;
    const jump = context.mock.method(Date, 'now', () => later);
    stops.push(stop.aborted);
    jump.mock.restore();
    done.abort();
  };
  await client.consume({ name: 'drift', ackTimeoutMs: 100_000 }, work, { signal: done.signal });
  assert.deepEqual(stops, [false, true]);
});

/** Lets each delivery look as if its take had waited for a long time. */
function takeLate(context: TestContext): void {
  const take = Reflect.get(Queue.prototype, 'take');
  async function late(this: Queue, ...options: Parameters<typeof take>) {
    return Object.assign(await take.apply(this, options), { askedAt: -1e9 });
  }
  context.mock.method(Queue.prototype, 'take', late);
}

test('a confirmation that lacks space lets the work run', { timeout: 120_000 }, async (context) => {
  await server.run('mount', 'add', '/full', 'queue');
  await using client = new Client({ ...server.config, ...generous, sessionTimeoutMs: 300_000 });
  const queue = (await client.session()).queue('/full', 'q');
  takeLate(context);
  for (const code of ['memory-full', 'quota-exceeded']) {
    const refuse = () => Promise.reject(new FolkmootError(code, 'no space'));
    const extend = context.mock.method(Delivery.prototype, 'extend', refuse);
    await queue.put('item');
    const done = new AbortController();
    const consumer = { mount: '/full', name: 'q', ackTimeoutMs: 100_000 };
    await client.consume(consumer, () => done.abort(), { signal: done.signal });
    assert.equal(extend.mock.callCount(), 1);
    extend.mock.restore();
  }
});

test('a confirmation is repeated until a shutdown', { timeout: 120_000 }, async (context) => {
  await server.run('mount', 'add', '/slow', 'queue');
  await using client = new Client({ ...server.config, ...generous, sessionTimeoutMs: 300_000 });
  await (await client.session()).queue('/slow', 'q').putAll(['first', 'second']);
  takeLate(context);
  const done = new AbortController();
  const refuse = () =>
    Promise.reject(new FolkmootError('mount-throttled', 'try later', { retryable: true }));
  const extend = context.mock.method(Delivery.prototype, 'extend');
  extend.mock.mockImplementationOnce(refuse, 0);
  extend.mock.mockImplementationOnce(() => (done.abort(), refuse()), 2);
  const attempts: number[] = [];
  const consumer = { mount: '/slow', name: 'q', ackTimeoutMs: 100_000 };
  await client.consume(consumer, (it) => attempts.push(it.attempt), { signal: done.signal });
  assert.deepEqual([attempts, extend.mock.callCount()], [[1], 3]);
});
