// Tests the rebalancer of a raw project. The argument is the repository.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';

// Only a project has these files in one directory, and only a component has the kernel's log.
const support = 'cli/templates/javascript-raw';
const source = [`${support}/policy`, `${support}/draft`, 'tests/plugins/raw/rebalancer/plugin']
  .map((file) => readFileSync(`${process.argv[1]}/${file}.js`, 'utf8'))
  .join('')
  .replace(/^import .*/gm, '');
const code = encodeURIComponent(`const log = console.error; ${source}`);
const { Draft, NONE, planner, read, write } = await import(`data:text/javascript,${code}`);

function table(name, rows) {
  const tags = { string: 'strings', number: 'u32s', bigint: 'u64s' };
  const types = Object.entries(rows[0] ?? {}).map(([column, cell]) => [column, tags[typeof cell]]);
  return write(name, Object.fromEntries(types), rows);
}

function tables(intents, holders) {
  const replicas = holders.flatMap((members, partition) =>
    members.map((member, at) => ({ partition, member, role: Math.min(at, 1) })),
  );
  return [
    table('members', intents.map((intent, row) => ({ name: `m${row}`, live: 1, intent }))),
    // A component gets NONE with a sign.
    table('partitions', holders.map(() => ({ replicas: 3, pin: -1 }))),
    table('replicas', replicas),
  ];
}

// Lets the policy plan, and changes the holders accordingly.
function plan(intents, holders) {
  const answer = planner.plan(tables(intents, holders));
  const assign = Object.fromEntries(answer[0].columns.map(({ name, data }) => [name, data.val]));
  assign.partition.forEach((partition, at) => {
    holders[partition] = assign.members.slice(...assign['members.offsets'].slice(at, at + 2));
  });
  return read(answer);
}

const { members, partitions, now } = new Draft([
  ...tables([0, 0], [[0]]),
  table('meta', [{ member: 1, name: 'version', value: '2' }]),
  table('moves', [{ partition: 0, from: 0, to: 1, state: 1 }]),
  table('request', [{ now: 7n }]),
]);
assert.deepEqual(members.map(({ meta }) => meta.get('version')), [undefined, '2']);
assert.equal(partitions[0].failedAt, members[1]);
assert.equal(partitions[0].cells.pin, NONE);
assert.equal(now, 7);

// A new member owns its share.
const holders = Array.from({ length: 48 }, () => []);
plan([0, 0, 0, 0], holders);
assert.equal(plan([0, 0, 0, 0, 0], holders).again.length, 1);
const owned = [0, 1, 2, 3, 4].map((row) => holders.filter(([owner]) => owner === row).length);
assert.ok(Math.max(...owned) - Math.min(...owned) <= 2, `${owned}`);
assert.deepEqual(plan([0, 0, 0, 0, 0], holders).assign, []);

// Two holders drain, and only one member can replace them.
const stuck = plan([0, 2, 2, 0], [[0, 1, 2]]);
assert.deepEqual([stuck.assign, stuck.again], [[], []]);
assert.equal(stuck.reasons[stuck.unplaced[0].reason].text, 'no member can hold it');

// A range that the plan moves is not split, and a hash keeps all its bits.
const draft = new Draft([
  ...tables([0, 0], [[0], [0], [0], [0]]),
  table('samples', [{ partition: 1, hash: 2n ** 63n + 1n }]),
  table('request', [{ 'partitions-max': 9 }]),
]);
const [moved, hot, ...cold] = draft.partitions;
draft.add(moved, draft.members[1]);
draft.split(moved, [1], 'moved');
draft.split(hot, [hot.samples[0].hash, 99], 'split');
draft.merge(...cold, 'merge');
draft.reportHotKey(1, 2, 'hot');
const answer = draft.tables('placed');
const points = answer.find(({ name }) => name === 'split').columns.slice(2);
assert.deepEqual(points.map(({ data }) => data.val), [[99n, 2n ** 63n + 1n], [0, 2]]);
const rows = read(answer);
for (const name of ['split', 'merge', 'hot']) {
  assert.equal(rows.reasons[rows[name][0].reason].text, name);
}
console.log('ok');
