import assert from 'node:assert/strict';
import { test } from 'node:test';

import { acquireOperation, configuration, FairQueue, Grant, QueueName } from '@folkmoot/sdk';
import { operation, recipe, Rejection, s, Wait } from '@folkmoot/sdk';
import { Mount } from '@folkmoot/sdk/testing';

const settings = configuration({
  permits: s.integer().default(1),
  blocked: s.string().optional(),
  forbidden: s.string().optional(),
});
const request = { priority: s.integer().default(0), zone: s.string().default('') };
const queue = new FairQueue({
  request: s.object(request),
  priority: ({ priority }) => priority,
  passesOver: (_cx, _name, { zone }) => zone === settings.value.blocked,
  check(_name, { zone }) {
    if (zone === settings.value.forbidden) {
      throw new Rejection('forbidden', 'the zone is forbidden');
    }
  },
  grant(cx, name, session, { zone }) {
    const directory = `holders-${name}`;
    if (cx.tree.count(directory) >= settings.value.permits) {
      return undefined;
    }
    assert.notEqual(zone, 'bug');
    return Grant.createNumbered(cx, `${directory}/${name}#`, session);
  },
});
const semaphore = recipe({
  name: 'semaphore',
  version: '1',
  configuration: settings,
  queue,
  operations: {
    acquire: acquireOperation({
      summary: '',
      takes: { name: s.string().default('a'), ...request },
      run: (cx, { name, wait_ms, ...request }) => queue.enter(cx, name, request, wait_ms),
    }),
    release: queue.releaseOperation(),
  },
});

/** Returns a mount whose only permit is held. */
function held(firstZxid = 1n) {
  const mount = new Mount(semaphore, { firstZxid });
  const holder = mount.openSession();
  const grant = mount.call(holder, 'acquire');
  const wait = (args: { priority?: number; zone?: string; wait_ms?: number } = {}) => {
    const session = mount.openSession();
    return Object.assign(mount.callAndWait(session, 'acquire', args), { session });
  };
  return { mount, holder, grant, wait, release: () => mount.call(holder, 'release', grant) };
}

const waiting = (requests: { isWaiting: boolean }[]) => requests.map((it) => it.isWaiting);
const times = <T>(length: number, make: () => T) => Array.from({ length }, make);

test('the operations keep the contract of grants', () => {
  const { mount, holder, grant, wait, release } = held(2n ** 60n + 1n);
  const [acquire] = JSON.parse(semaphore.guest.describe()).operations;
  assert.deepEqual([acquire.grants, acquire.may_wait, acquire.rejections], [true, true, ['held']]);
  const other = mount.openSession();
  assert.throws(() => mount.call(other, 'acquire', { wait_ms: 0 }), { code: 'held' });
  assert.throws(() => mount.call(other, 'release', grant), { code: 'not-holder' });
  const stale = { ...grant, token: grant.token + 1n };
  assert.throws(() => mount.call(holder, 'release', stale), { code: 'not-holder' });
  const next = wait({ wait_ms: 2 ** 63 });
  assert.deepEqual(release(), {});
  assert.deepEqual(mount.call(next.session, 'release', next.reply()), {});
});

test('an entry has the layout of the SDK for Rust, and is no grant', () => {
  const { mount, wait } = held();
  const { session } = wait({ priority: 7 });
  const guard = 'queue/a#-4294967288-00000000000000000000';
  const token = session + 1n;
  assert.equal(mount.read(guard), `{"ticket":${token},"request":{"priority":7,"zone":""}}`);
  assert.throws(() => mount.call(session, 'release', { guard, token }), { code: 'not-holder' });
});

test('requests are served by priority, and then by arrival', () => {
  const { mount, wait, release } = held();
  const requests = [wait(), wait({ priority: 1 }), wait({ priority: 1 }), wait({ priority: 2 })];
  release();
  for (const index of [3, 1, 2, 0]) {
    const { session, reply } = requests[index] ?? assert.fail();
    mount.call(session, 'release', reply());
  }
});

test('1,000 waiters are granted in order, in several calls, and nobody overtakes', () => {
  const { mount, wait } = held();
  const requests = times(1000, wait);
  mount.configure({ permits: 2000 });
  const granted = waiting(requests).indexOf(true);
  assert.ok(granted > 0 && !waiting(requests).includes(false, granted));
  const late = wait();
  mount.advance(100);
  assert.ok(!waiting(requests).includes(true));
  assert.ok(requests.every((it) => it.reply().guard < late.reply().guard));
  assert.deepEqual(mount.children('queue'), []);
});

test('waiters that have given up are skipped', () => {
  const { mount, holder, wait } = held();
  const impatient = times(1000, () => wait({ wait_ms: 10 }));
  const [cancelled, closed, last] = [wait(), wait(), wait()];
  cancelled.cancel();
  mount.closeSession(closed.session);
  mount.advance(10);
  assert.ok(!waiting(impatient).includes(true));
  mount.closeSession(holder);
  assert.ok(last.reply().token > 0n);
});

test('a search passes over more requests than one call examines', () => {
  const { mount, wait, release } = held();
  mount.configure({ blocked: 'east' });
  const blocked = times(300, () => wait({ zone: 'east' }));
  const free = wait({ zone: 'west' });
  release();
  assert.ok(mount.children('queue').includes('a#+resume'));
  mount.advance(100);
  assert.deepEqual([free.isWaiting, waiting(blocked).includes(false)], [false, false]);
  mount.configure({ permits: 2 });
  assert.deepEqual(waiting(blocked.slice(0, 2)), [false, true]);
});

test('the failure of one request does not block the others', () => {
  const { mount, wait, release } = held();
  const [forbidden, bug, last] = [wait({ zone: 'east' }), wait({ zone: 'bug' }), wait()];
  mount.configure({ forbidden: 'east' });
  release();
  assert.throws(forbidden.reply, { code: 'forbidden' });
  assert.throws(bug.reply, { code: 'exception' });
  assert.ok(last.reply().token > 0n);
});

test('the end of a session with many grants serves all of their queues', () => {
  const mount = new Mount(semaphore);
  const [holder, other] = [mount.openSession(), mount.openSession()];
  const requests = Array.from({ length: 500 }, (_, number) => {
    mount.call(holder, 'acquire', { name: `db/${number}` });
    return mount.callAndWait(other, 'acquire', { name: `db/${number}` });
  });
  mount.closeSession(holder);
  mount.advance(100);
  assert.ok(!waiting(requests).includes(true));
});

test('a grant that an operator deletes goes to the next in line', () => {
  const { mount, grant, wait } = held();
  const next = wait();
  mount.delete(grant.guard);
  assert.equal(next.isWaiting, false);
});

test('the queue ignores the end of a wait that is not one of its own', () => {
  const watch = operation({
    summary: '',
    takes: { memo: s.string() },
    run: (cx, { memo }) => new Wait({ deadline: cx.now + 1, memo }),
  });
  const mount = new Mount(recipe({ ...semaphore.definition, operations: { watch } }));
  // Neither memo is a valid name of a node.
  for (const memo of [`issue#${'7'.repeat(300)}`, 'issue#7 has a text\nwith two lines']) {
    const request = mount.callAndWait(mount.openSession(), 'watch', { memo });
    mount.advance(1);
    assert.throws(request.reply, { code: 'deadline-exceeded' });
  }
});

test('names have the form of the SDK for Rust', () => {
  const forms = { 'db/migrate': '#db~migrate', 'db~a': 'db~a', 'a/b~%': '#a~b%7E%25', ü: 'ü' };
  for (const [original, node] of Object.entries(forms)) {
    assert.equal(`${QueueName.parse(original)}`, node);
    assert.equal(QueueName.fromPath(`holders/${node}#7`)?.original, original);
  }
  assert.ok(QueueName.parse('n'.repeat(200)) && QueueName.parse('ü'.repeat(100)));
  const long = ['n'.repeat(201), 'ü'.repeat(101), '~/'.repeat(60).slice(0, 119)];
  for (const bad of [
    '',
    '.',
    '..',
    'a#b',
    'a\n',
    '/a',
    'a//b',
    'a/../b',
    '#a',
    '\ud800',
    ...long,
  ]) {
    assert.throws(() => QueueName.parse(bad), { code: 'bad-name' }, bad);
  }
});

test('a pause keeps the time of settleAt', () => {
  const opening = new FairQueue({
    request: s.object({ opens: s.integer() }),
    grant: (cx, _name, _session, { opens }) => (cx.now >= opens ? true : undefined),
  });
  const gate = recipe({
    name: 'gate',
    version: '1',
    queue: opening,
    operations: {
      pass: operation({
        summary: '',
        takes: { after: s.integer() },
        mayWait: true,
        run: (cx, { after }) => opening.enter(cx, 'a', { opens: cx.now + after }, undefined),
      }),
      plan: operation({
        summary: '',
        run: (cx) => opening.settleAt(cx, 'a', cx.now + 10_000),
      }),
      settle: operation({ summary: '', run: (cx) => opening.settle(cx, 'a') }),
    },
  });
  const mount = new Mount(gate);
  const pass = (after: number) => mount.callAndWait(mount.openSession(), 'pass', { after });
  const early = times(200, () => pass(10));
  const late = pass(10_000);
  mount.call(mount.openSession(), 'plan');
  mount.advance(10);
  mount.call(mount.openSession(), 'settle');
  mount.advance(1_000);
  assert.deepEqual(waiting([early[199]!, late]), [false, true]);
  mount.advance(10_000);
  assert.equal(late.isWaiting, false);
});
