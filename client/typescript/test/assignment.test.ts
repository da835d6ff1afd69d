// The orders of lists and callbacks that a real cluster produces only rarely.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';

import { Assignment } from '../src/assignment.js';
import { Deferred, aborted } from '../src/async.js';
import { FolkmootError } from '../src/errors.js';
import type { PartitionHandler } from '../src/handler.js';
import { now } from '../src/lease.js';
import { Log } from '../src/log.js';
import type { Member } from '../src/member.js';
import { Owner } from '../src/owner.js';
import type { TaskList } from '../src/tasks.js';

type Listed = NonNullable<TaskList['changed']>[number];

const HOUR_MS = 3_600_000;
const WHOLE = { partition: 1, first: '00', last: 'ff' };
const LOW = { partition: 2, first: '00', last: '7f' };
const HIGH = { partition: 3, first: '80', last: 'ff' };
const own = { state: 'own', token: 7 } as const;

/** Starts an owner whose session records its writes. */
function start(t: TestContext, handler: PartitionHandler) {
  const writes: unknown[] = [];
  const session = {
    client: { log: new Log(), settings: {} },
    signal: new AbortController().signal,
    onClose: () => () => {},
    write: (_method: string, _path: string, body: unknown) => Promise.resolve(writes.push(body)),
  };
  const member = { id: 'w', incarnation: 5n, group: { name: 'g', path: '/g', session } };
  const assignment = new Assignment(member as unknown as Member, handler);
  t.after(() => assignment.lose(new FolkmootError('member-left', 'the test has ended')));
  /** Applies a complete list, and lets all steps run that wait for nothing else. */
  const list = async (changed: Listed[], { leaseMs = HOUR_MS, layout = 1 } = {}) => {
    const until = { jeopardy: now() + leaseMs, expiry: now() + leaseMs };
    assignment.apply({ layout, complete: true, changed }, until);
    await settle();
  };
  return { owner: new Owner(assignment), list, writes };
}

/** No step of an owner needs more than two turns of the event loop. */
async function settle(): Promise<void> {
  for (let turn = 0; turn < 4; turn++) await setImmediate();
}

test('a revoked partition keeps the deadline of the previous list', async (t) => {
  const flushed = new Deferred();
  const { owner, list, writes } = start(t, { serve: () => flushed.promise });
  await list([LOW, HIGH].map((it) => ({ ...it, ...own })));
  const [revoked, kept] = owner.owned();
  const release = { ...LOW, state: 'release', token: 7, move: 9 } as const;
  await list([release, { ...HIGH, ...own }], { leaseMs: 3 * HOUR_MS });
  assert.deepEqual([revoked!.isSafe(), revoked!.hasLease()], [false, true]);
  assert.ok(revoked!.timeLeft().leaseMs <= HOUR_MS);
  assert.ok(kept!.timeLeft().leaseMs > 2 * HOUR_MS);
  assert.deepEqual(writes, []);
  flushed.resolve();
  await settle();
  assert.deepEqual(writes[0], { released: [{ partition: 2, move: 9n, token: 7n }] });
});

test('a stalled event loop ends the ownership before any timer runs', async (t) => {
  const { owner, list } = start(t, {});
  await list([{ partition: 1, name: 'a', ...own }]);
  const first = owner.partitionOf('a')!;
  // With a real stall, the lease would have to be so short that it could end before this line.
  const real = performance.now.bind(performance);
  t.mock.method(performance, 'now', () => real() + HOUR_MS + 10);
  assert.equal(owner.partitionOf('a'), undefined);
  assert.throws(() => first.followers(), { code: 'not-owner' });

  await list([{ partition: 1, name: 'a', ...own }]);
  assert.equal(first.hasLease(), false);
  assert.equal(owner.partitionOf('a')?.token, 7n);
});

test('`serve` runs again after an error whose cause has no text', async (t) => {
  t.mock.method(console, 'warn', () => {});
  // The rows of `node:sqlite` are such objects.
  const failures = [new Error('bad row', { cause: Object.create(null) }), Object.create(null)];
  const served = new Deferred();
  const { list } = start(t, {
    serve() {
      if (failures.length > 0) throw failures.shift();
      served.resolve();
    },
  });
  await list([{ ...WHOLE, ...own }]);
  await served.promise;
});

test('a new range is not served while a former one can free its data', async (t) => {
  const freed = new Deferred();
  const { owner, list } = start(t, { split: () => freed.promise });
  await list([{ ...WHOLE, ...own }]);
  await list([{ ...LOW, ...own }]);
  assert.equal(owner.partition(LOW.partition), undefined);
  freed.resolve();
  await settle();
  assert.equal(owner.partition(LOW.partition)?.token, 7n);
});

test('work on a split range overruns only if a part has moved', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const report = t.mock.method(console, 'error', () => {});
  const countOverruns = async (parts: (typeof LOW)[]) => {
    const stopped = new Deferred();
    const { list } = start(t, { serve: () => stopped.promise });
    await list([{ ...WHOLE, ...own }]);
    report.mock.resetCalls();
    await list(parts.map((it) => ({ ...it, ...own })));
    t.mock.timers.tick(1000);
    await settle();
    stopped.resolve();
    return report.mock.callCount();
  };
  assert.equal(await countOverruns([LOW, HIGH]), 0);
  assert.equal(await countOverruns([LOW]), 1);
});

test('a name that is added again waits for its drop', async (t) => {
  const freed = new Deferred();
  const { owner, list } = start(t, { drop: () => freed.promise });
  await list([{ partition: 1, name: 'a', ...own }]);
  await list([{ partition: 2, name: 'a', ...own }]);
  assert.equal(owner.partitionOf('a'), undefined);
  freed.resolve();
  await settle();
  assert.equal(owner.partitionOf('a')?.id, 2);
});

test('the parts of a failed range are declined after its work has ended', async (t) => {
  const stopped = new Deferred();
  const { owner, list, writes } = start(t, { serve: () => stopped.promise });
  await list([{ ...WHOLE, ...own }]);
  owner.fail(WHOLE.partition);
  await list([LOW, HIGH].map((it) => ({ ...it, ...own })));
  assert.deepEqual([owner.owned(), writes], [[], []]);
  stopped.resolve();
  await settle();
  const declines = [2, 3].map((partition) => ({ partition, kind: 'failed', token: 7n }));
  assert.deepEqual(writes[0], { declines });
});

test('a copy begins again from a new source, and only then reports', async (t) => {
  const tickets: unknown[] = [];
  const { list, writes } = start(t, {
    prepare: (_, { ticket }, stop) => (tickets.push(ticket) === 1 ? aborted(stop) : undefined),
  });
  const copy = { ...WHOLE, state: 'prepare', move: 9, source_member: 'other' } as const;
  await list([{ ...copy, move: 0, source_member: undefined }]);
  await list([{ ...copy, source_token: 3 }]);
  assert.deepEqual(writes, []);
  await list([{ ...copy, source_token: 4 }]);
  assert.deepEqual(tickets, ['3.9.5', '4.9.5']);
  assert.deepEqual(writes[0], { ready: [{ partition: 1, move: 9n }] });
});

test('no function runs before `started` has returned, and a removed map drops nothing', async (t) => {
  const cleaned = new Deferred();
  const calls: string[] = [];
  const { list } = start(t, {
    started: (replicas) => (calls.push(`started ${replicas.length}`), cleaned.promise),
    follow: ({ id }) => calls.push(`follow ${id}`),
    drop: ({ id }) => calls.push(`drop ${id}`),
  });
  await list([], { layout: 0 });
  await list([
    { ...LOW, state: 'idle' },
    { ...HIGH, state: 'follow' },
  ]);
  assert.deepEqual(calls, ['started 2']);
  cleaned.resolve();
  await settle();
  await list([], { layout: 0 });
  assert.deepEqual(calls, ['started 2', 'follow 3']);
});
