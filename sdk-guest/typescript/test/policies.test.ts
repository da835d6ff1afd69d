import assert from 'node:assert/strict';
import { test } from 'node:test';

import { failureDetector, NONE, rebalancer, type Draft } from '@folkmoot/sdk';

import { readTables, writeTable, type Cell, type Table } from '../src/policy/tables.ts';

const ABOUT = { name: 'it', version: '1', summary: '' };

function table(name: string, rows: Record<string, Cell>[]): Table {
  const type = (cell: Cell) =>
    typeof cell === 'string' ? 'strings' : typeof cell === 'bigint' ? 'u64s' : 'u32s';
  const types = Object.entries(rows[0] ?? {}).map(([it, cell]) => [it, type(cell)] as const);
  return writeTable(name, Object.fromEntries(types), rows);
}

/** Returns the tables of members with these intents, and of partitions with these holders. */
function map(intents: number[], holders: number[][], replicas: number): Table[] {
  const member = (intent: number, row: number) => ({ name: `m${row}`, live: 1, intent });
  const rows = holders.flatMap((members, partition) =>
    members.map((member, index) => ({ partition, member, role: Math.min(index, 1) })),
  );
  // A component gets `NONE` with a sign.
  const partitions = holders.map(() => ({ replicas, pin: -1, 'load-age': 5n }));
  return [
    table('members', intents.map(member)),
    table('partitions', partitions),
    table('replicas', rows),
  ];
}

function plan(tables: Table[], change: (draft: Draft) => void): Table[] {
  const policy = rebalancer({
    ...ABOUT,
    plan(draft) {
      change(draft);
      return { reason: 'placed', againMs: 1000 };
    },
  });
  return policy.planner.plan(tables);
}

function columns(tables: Table[], name: string): Record<string, unknown> {
  const all = tables.find((table) => table.name === name)?.columns ?? [];
  return Object.fromEntries(all.map(({ name, data }) => [name, data.val]));
}

test('a draft has the facts of all tables', () => {
  const facts = [
    table('meta', [{ member: 1, name: 'version', value: '2' }]),
    table('moves', [{ partition: 0, from: 0, to: 1, state: 1 }]),
    table('request', [{ now: 7n }]),
  ];
  plan([...map([0, 0], [[0]], 1), ...facts], ({ members, partitions: [partition], now }) => {
    assert.equal(members[1]?.meta.get('version'), '2');
    assert.equal(partition?.failedAt, members[1]);
    assert.deepEqual([partition?.cells.pin, partition?.cells.loadAge, now], [NONE, 5, 7]);
  });
});

test('a moved replica keeps its role', () => {
  const answer = plan(map([0, 0, 0], [[0, 1]], 2), (draft) => {
    const [partition, owner] = [draft.partitions[0], draft.members[0]];
    assert.ok(partition && owner);
    draft.move(partition, owner, draft.targets(partition, owner)[0] ?? assert.fail());
  });
  const assign = { partition: [0], reason: [0], members: [2, 1], 'members.offsets': [0, 2] };
  assert.deepEqual(columns(answer, 'assign'), assign);
  assert.deepEqual(columns(answer, 'again'), { after: [1000n] });
});

test('a replica that nobody can replace stays, and is reported', () => {
  const { assign, unplaced, reasons } = readTables(plan(map([0, 2], [[0, 1]], 2), () => {}));
  assert.deepEqual(assign, []);
  assert.equal(reasons?.[Number(unplaced?.[0]?.reason)]?.text, 'no member can hold it');
});

test('a range that the plan moves is not split, and a hash keeps all its bits', () => {
  const hash = 2n ** 63n + 1n;
  const ranges = [
    table('samples', [{ partition: 1, hash }]),
    table('request', [{ 'partitions-max': 9 }]),
  ];
  const answer = plan([...map([0, 0], [[0], [0], [0], [0]], 2), ...ranges], (draft) => {
    const [moved, hot, cold, colder] = draft.partitions;
    assert.ok(moved && hot && cold && colder && draft.members[1] && hot.samples[0]);
    draft.add(moved, draft.members[1]);
    draft.split(moved, [1n], 'moved');
    draft.split(hot, [hot.samples[0].hash, 99n], 'split');
    draft.merge(cold, colder, 'merge');
    draft.reportHotKey(1n, 2, 'hot');
  });
  assert.deepEqual(columns(answer, 'split').points, [99n, hash]);
  const rows = readTables(answer);
  for (const name of ['split', 'merge', 'hot']) {
    assert.equal(rows.reasons?.[Number(rows[name]?.[0]?.reason)]?.text, name);
  }
});

test('a verdict has the exact key of its subject, and whole milliseconds', () => {
  const { detector } = failureDetector({
    ...ABOUT,
    assess: ({ subjects }) =>
      subjects.map((it) => ({ subject: it, suspicion: 1, suspect: true, holdMs: it.silentMs / 2 })),
  });
  const key = 2n ** 63n + 1n;
  const answer = detector.assess([table('subjects', [{ key, touch: 2n, 'silent-ms': 5n }])]);
  const verdicts = columns(answer, 'verdicts');
  assert.deepEqual([verdicts.key, verdicts.suspect, verdicts['hold-ms']], [[key], [1], [3n]]);
  assert.throws(() => detector.configure(Uint8Array.of(49)), { code: 'bad-configuration' });
});

test('a duration that has already passed counts as 0', () => {
  const { detector } = failureDetector({
    ...ABOUT,
    assess: ({ subjects }) =>
      subjects.map((it) => ({ subject: it, suspicion: 1, suspect: true, holdMs: 2 - it.silentMs })),
  });
  const answer = detector.assess([table('subjects', [{ key: 1n, touch: 2n, 'silent-ms': 5n }])]);
  assert.deepEqual(columns(answer, 'verdicts')['hold-ms'], [0n]);
});
