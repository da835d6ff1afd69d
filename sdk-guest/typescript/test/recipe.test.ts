import assert from 'node:assert/strict';
import { test } from 'node:test';

import { callers, clock, configuration, operation, outside, recipe } from '@folkmoot/sdk';
import { Rejection, s, Wait } from '@folkmoot/sdk';
import type { Capability, Context, Event } from '@folkmoot/sdk';
import { Mount } from '@folkmoot/sdk/testing';

/** Mounts a recipe whose operation `run` calls a function, and that collects its events. */
function mountWith(run: (cx: Context) => unknown, capabilities: Capability[] = []) {
  const events: Event[] = [];
  const operations = { run: operation({ summary: '', replies: s.unknown().optional(), run }) };
  const onEvent = (_: Context, event: Event) => void events.push(event);
  const mount = new Mount(recipe({ name: 'it', version: '1', operations, onEvent, capabilities }));
  const session = mount.openSession('pay/ann', ['approver']);
  return { mount, session, events, call: () => mount.call(session, 'run') };
}

const settings = configuration({ step: s.integer({ min: 1 }).default(1) });
const first = recipe({
  name: 'counter',
  version: '1',
  configuration: settings,
  checkConfiguration() {
    if (settings.value.step === 13) {
      throw new Rejection('bad-configuration', 'the step is unlucky');
    }
  },
  operations: {
    add: operation({
      summary: 'Adds.',
      takes: { times: s.integer() },
      replies: s.integer(),
      run(cx, { times }) {
        const total = (cx.tree.readJson('total', s.integer()) ?? 0) + times * settings.value.step;
        cx.tree.writeJson('total', total);
        return total;
      },
    }),
  },
});

test('arguments and replies have the types of their schemas', () => {
  const mount = new Mount(first);
  const session = mount.openSession();
  const total: number = mount.call(session, 'add', { times: 2 });
  assert.equal(total, 2);
  // @ts-expect-error The argument is misspelt.
  assert.throws(() => mount.call(session, 'add', { tims: 2 }), { code: 'bad-arguments' });
  // @ts-expect-error The operation does not exist.
  assert.throws(() => mount.call(session, 'toString'), { code: 'unknown-operation' });
  // @ts-expect-error The reply has another type.
  operation({ summary: '', replies: s.integer(), run: () => 'one' });
});

test('each mount has its own configuration, and refuses a bad one', () => {
  const [one, ten] = [new Mount(first), new Mount(first, { configuration: { step: 10 } })];
  for (const step of [0, 13]) {
    assert.throws(() => ten.configure({ step }), { code: 'bad-configuration' });
  }
  assert.equal(one.call(one.openSession(), 'add', { times: 1 }), 1);
  assert.equal(ten.call(ten.openSession(), 'add', { times: 1 }), 10);
});

function move(cx: Context, from: string, to: string): void {
  const node = cx.tree.node(from);
  if (node) {
    cx.tree.create(to, node.data);
    cx.tree.delete(from);
  }
}

test('nodes are migrated forth and back, and only with a conversion', () => {
  const second = recipe({
    name: 'counter',
    version: '2',
    operations: {},
    stateVersion: 2,
    migrateFrom: { 1: (cx) => move(cx, 'total', 'sum') },
    migrateBack: { to: 1, run: (cx) => move(cx, 'sum', 'total') },
  });
  assert.equal(JSON.parse(second.guest.describe()).migrates_back_to, 1);
  const withoutForth = recipe({ ...second.definition, migrateFrom: {} });
  const withoutBack = recipe({ ...second.definition, migrateBack: undefined });

  const mount = new Mount(first);
  mount.call(mount.openSession(), 'add', { times: 5 });
  assert.throws(() => mount.upgrade(withoutForth), { code: 'no-migration' });
  assert.equal(mount.upgrade(second).read('sum'), '5');
  assert.equal(mount.upgrade(first).read('total'), '5');
  assert.throws(() => mount.upgrade(withoutBack).upgrade(first), { code: 'no-migration' });
  for (const from of [1n, 2n]) {
    const context = { session: null, zxid: 1n, now: 0n };
    assert.throws(() => first.guest.migrate(context, from), { code: 'no-migration' });
  }
});

test('a rejection undoes the writes, and keeps its details', () => {
  const { mount, call } = mountWith((cx) => {
    cx.tree.create('a');
    throw new Rejection('no', 'not now', { holder: 7n });
  });
  assert.throws(call, { code: 'no', details: { holder: '7' } });
  assert.deepEqual(mount.children(''), []);
});

test('an exception and an async function are reported and logged', () => {
  for (const run of [() => JSON.parse('{'), async () => 1]) {
    const { mount, call } = mountWith(run);
    assert.throws(call, { code: 'exception' });
    assert.equal(mount.log.length, 1);
  }
});

test('the tree reports its errors, and sorts by bytes', () => {
  const { call } = mountWith(({ tree, caller }) => {
    assert.throws(() => tree.create('a/b'), { code: 'no-parent' });
    assert.throws(() => tree.node('a/../b'), { code: 'bad-path' });
    assert.deepEqual(
      [tree.node('a'), tree.children('a'), tree.delete('a')],
      [undefined, [], false],
    );
    for (const name of ['😀', 'ﬁ', 'z']) {
      tree.withParent('a', () => tree.create(`a/${name}`, name, caller));
    }
    assert.throws(() => tree.create('a/z'), { code: 'node-exists' });
    assert.throws(() => tree.create('a/z/b'), { code: 'ephemeral-parent' });
    assert.throws(() => tree.delete('a'), { code: 'not-empty' });
    tree.put('a', Uint8Array.of(0xff));
    assert.throws(() => tree.node('a')?.text(), { code: 'bad-value' });
    return [tree.node('a/😀')?.text(), tree.count('a'), tree.children('a', { after: 'z' })];
  });
  assert.deepEqual(call(), ['😀', 3, ['ﬁ', '😀']]);
});

test('timers, waits and sessions cause events', () => {
  const { mount, session, events } = mountWith((cx) => {
    cx.timers.set('tick', cx.now + 10, 'ü');
    cx.tree.create('mine', '', cx.caller);
    return new Wait({ deadline: cx.now + 20, memo: 'memo' });
  });
  const waiting = mount.callAndWait(session, 'run');
  mount.advance(9);
  assert.equal(events.length, 0);
  mount.advance(11);
  assert.throws(waiting.reply, { code: 'deadline-exceeded' });
  mount.closeSession(session);
  assert.deepEqual(events, [
    { kind: 'timer', name: 'tick', due: 10, payload: 'ü' },
    { kind: 'wait-ended', ticket: session + 1n, session, cause: 'deadline', memo: 'memo' },
    { kind: 'session-closed', session, removed: ['mine'] },
  ]);
});

test('a recipe sees its callers, and only the capabilities that it declares', () => {
  const read = (cx: Context) => [
    callers.identity(cx.caller),
    callers.hasRole(cx.caller, 'approver'),
    new Date(clock.now()).getUTCHours(),
    outside.node('/plans/window')?.json(s.integer()),
    outside.children('/plans'),
    outside.members('web', { after: 'a' }).map((it) => [it.available, it.metadata.get('rack')]),
  ];
  assert.throws(mountWith(read).call, { code: 'not-granted' });
  const { mount, call, events } = mountWith(read, ['clock', 'outside']);
  mount.setDate(new Date('2027-01-05T10:00:00Z'));
  mount.advance(3_600_000);
  mount.setOutside('/plans/window', '4');
  mount.setMember('web', 'b', 'unhealthy', { rack: 'r1' });
  mount.setMember('web', 'a', 'alive');
  assert.deepEqual(call(), ['pay/ann', true, 11, 4, ['window'], [[false, 'r1']]]);
  assert.deepEqual(events[0], { kind: 'outside-changed' });
});
