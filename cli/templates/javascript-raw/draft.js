// A plan in preparation. It keeps the rules that the kernel checks, so you need not change it.

import { NONE, read, write } from './policy.js';

const WEIGHTS = ['weight', 'weight-2', 'weight-3', 'weight-4'];
const CAPACITIES = ['capacity', 'capacity-2', 'capacity-3', 'capacity-4'];
// The reasons for missing replicas, which follow the policy's own one in the table `reasons`.
const UNPLACED = ['its pinned member cannot hold it', 'it is frozen', 'no member can hold it'];
// A policy that splits and merges lists these columns in the `needs` of its description.
export const RANGE_NEEDS = [
  'partitions.load',
  'partitions.first',
  'partitions.last',
  'partitions.created',
  'partitions.merging',
  'request.partitions-min',
  'request.partitions-max',
  'samples.hash',
];

// A plan. It begins with the replicas that can stay where they are.
export class Draft {
  constructor(tables) {
    const rows = read(tables);
    this.members = rows.members.map(readMember);
    for (const { member, name, value } of rows.meta ?? []) {
      this.members[member].meta.set(name, value);
    }
    // The time of the request, in milliseconds on the clock of the columns `since`.
    this.now = rows.request?.[0]?.now ?? 0;
    // The numbers of partitions between which the policy can split and merge; 0 if it cannot.
    this.partitionsMin = rows.request?.[0]?.['partitions-min'] ?? 0;
    this.partitionsMax = rows.request?.[0]?.['partitions-max'] ?? 0;
    this.proposed = { split: [], merge: [], hot: [] };
    this.reasons = [...UNPLACED];
    this.partitions = rows.partitions.map((cells, row) => ({
      row,
      // All columns of the table `partitions`, such as `name`, `label`, `load` and `since`.
      cells,
      frozen: (cells.flags & 1) === 1,
      // The only member that may own it.
      pin: this.members[cells.pin ?? NONE],
      // The members that hold it before the plan, and those that hold it after the plan. The owner
      // is the first one.
      before: [],
      members: [],
      // The members that are up to date, and those that are allowed to hold it (all if it is empty).
      ready: [],
      allowed: [],
      // The member to which a move has failed recently.
      failedAt: undefined,
      // The places of its load, each with `hash`, `load` and `before`. Hashes are of the type BigInt.
      samples: [],
    }));
    for (const cells of rows.samples ?? []) {
      this.partitions[cells.partition].samples.push(cells);
    }
    for (const cells of rows.replicas) {
      const partition = this.partitions[cells.partition];
      const member = this.members[cells.member];
      partition.before.splice(cells.role === 0 ? 0 : partition.before.length, 0, member);
      if (cells.ready !== 0) {
        partition.ready.push(member);
      }
      carry(member, partition);
    }
    for (const { partition, member } of rows.allowed ?? []) {
      this.partitions[partition].allowed.push(this.members[member]);
    }
    const zones = this.members.filter((member) => member.keeps).map((member) => member.zone);
    this.zones = new Set(zones).size || 1;

    const holders = this.partitions.map((partition) => [...partition.before]);
    for (const { partition, from, to, state } of rows.moves ?? []) {
      if (state === 1) {
        this.partitions[partition].failedAt = this.members[to];
      }
      // A move in progress counts as completed.
      if (state === 0 && this.members[to].accepts) {
        completeMove(holders[partition], this.members[from], this.members[to]);
      }
    }
    this.partitions.forEach((partition, row) => this.keep(partition, holders[row]));
  }

  // Keeps the replicas that can stay. Moves a pinned partition to its member.
  keep(partition, holders) {
    const { pin, frozen } = partition;
    if (pin && !holders.includes(pin) && pin.accepts && hasCapacity(pin, partition)) {
      holders.push(pin);
    }
    for (const member of holders.sort((a, b) => (b === pin) - (a === pin))) {
      const mayStay = member.keeps && this.mayHold(partition, member);
      const isFixed = frozen && !member.gone && lacksAny(partition);
      if (mayStay || isFixed) {
        this.add(partition, member);
      }
    }
  }

  // Returns whether a partition needs another replica.
  lacks(partition) {
    const isSettled = (partition.frozen && partition.members.length > 0) || waitsForPin(partition);
    return lacksAny(partition) && !isSettled;
  }

  // Returns the members that can get a replica of a partition.
  candidates(partition) {
    return this.members.filter(
      (member) =>
        member.accepts && hasCapacity(member, partition) && this.mayHold(partition, member),
    );
  }

  // Gives a replica to a member, which must be one of the candidates.
  add(partition, member) {
    partition.members.push(member);
    member.count += 1;
    if (!partition.before.includes(member)) {
      carry(member, partition);
    }
  }

  // Takes a replica away from a member. If it was the owner's, the next member owns the partition.
  // The plan leaves the partition as it is, unless you add another replica in its place.
  remove(partition, member) {
    const at = partition.members.indexOf(member);
    if (at === -1) {
      return;
    }
    partition.members.splice(at, 1);
    member.count -= 1;
    if (!partition.before.includes(member)) {
      carry(member, partition, -1);
    }
  }

  // Returns the members to which a replica can move.
  targets(partition, source) {
    if (partition.frozen || partition.pin || !source.accepts) {
      return [];
    }
    const members = partition.members.filter((member) => member !== source);
    return this.candidates({ ...partition, members }).filter((member) => member !== source);
  }

  // Moves a replica to one of its targets. The owner's replica stays the owner's.
  move(partition, source, target) {
    const at = partition.members.indexOf(source);
    this.remove(partition, source);
    this.add(partition, target);
    partition.members.splice(at, 0, partition.members.pop());
  }

  // Returns the followers that can become the owner.
  successors({ frozen, pin, members: [owner, ...followers] }) {
    return frozen || pin || !owner?.accepts ? [] : followers.filter((member) => member.accepts);
  }

  // Makes one of the successors the owner.
  makeOwner({ members }, member) {
    members.unshift(...members.splice(members.indexOf(member), 1));
  }

  // Splits a range, unless the plan moves it. Each of up to 15 points begins a part.
  split(partition, points, reason) {
    const sorted = [...new Set(points.map(BigInt))].sort((a, b) => (a < b ? -1 : 1));
    this.propose('split', { partition: partition.row, points: sorted }, reason);
  }

  // Merges a range into its neighbour, unless the plan moves one of them.
  merge(partition, into, reason) {
    this.propose('merge', { partition: partition.row, into: into.row }, reason);
  }

  // Reports to operators that a key is too hot for any member.
  reportHotKey(hash, load, reason) {
    this.propose('hot', { hash, load }, reason);
  }

  propose(table, cells, reason) {
    this.proposed[table].push({ ...cells, reason: this.reasons.push(reason) });
  }

  rangeTables(assigned) {
    const moved = new Set(assigned.map(({ row }) => row));
    const stays = ({ partition, into }) => !moved.has(partition) && !moved.has(into);
    const [splits, merges] = ['split', 'merge'].map((name) => this.proposed[name].filter(stays));
    const split = write('split', { partition: 'u32s', reason: 'u32s' }, splits);
    addLists(split, 'points', 'u64s', splits.map(({ points }) => points));
    return [
      split,
      write('merge', { partition: 'u32s', into: 'u32s', reason: 'u32s' }, merges),
      write('hot', { hash: 'u64s', load: 'f64s', reason: 'u32s' }, this.proposed.hot),
    ];
  }

  // Returns the partitions that the plan changes.
  changes() {
    this.partitions.forEach(chooseOwner);
    return this.partitions.filter((partition) => {
      const { members, before, cells } = partition;
      // A partition gives up a replica only if another one takes its place.
      const present = before.filter((member) => !member.gone).length;
      const isBetter = members.length > 0 && members.length >= Math.min(present, cells.replicas);
      const isSame =
        members.length === before.length && members.every((member, at) => member === before[at]);
      const isFixed = partition.frozen && before[0]?.live;
      return isBetter && !waitsForPin(partition) && !isFixed && !isSame;
    });
  }

  // Returns the plan as tables. Operators see the reason. A policy that moves a little at a time
  // asks with `againMs` to be called again.
  tables(reason, againMs) {
    const assigned = this.changes();
    const unplaced = [];
    for (const partition of this.partitions) {
      const missing = partition.cells.replicas - partition.members.length;
      const waits = waitsForPin(partition);
      if (missing > 0 || waits) {
        const why = waits ? 1 : partition.frozen ? 2 : 3;
        unplaced.push({ partition: partition.row, missing: Math.max(missing, 1), reason: why });
      }
    }
    const assign = write(
      'assign',
      { partition: 'u32s', reason: 'u32s' },
      assigned.map(({ row }) => ({ partition: row, reason: 0 })),
    );
    addLists(assign, 'members', 'u32s', assigned.map((it) => it.members.map(({ row }) => row)));
    return [
      assign,
      write('unplaced', { partition: 'u32s', missing: 'u32s', reason: 'u32s' }, unplaced),
      write('reasons', { text: 'strings' }, [reason, ...this.reasons].map((text) => ({ text }))),
      write('again', { after: 'u64s' }, againMs === undefined ? [] : [{ after: againMs }]),
      ...(this.partitionsMax > 0 ? this.rangeTables(assigned) : []),
    ];
  }

  // Returns whether the rules for the replicas of a partition allow one more at a member.
  mayHold(partition, member) {
    if (partition.members.includes(member) || !lacksAny(partition)) {
      return false;
    }
    if (partition.allowed.length > 0) {
      return partition.allowed.includes(member);
    }
    // Each zone gets an equal part of the replicas, rounded up.
    const inZone = partition.members.filter((other) => other.zone === member.zone).length;
    return inZone * this.zones < partition.cells.replicas;
  }
}

// Adds a column of lists as two columns: all elements, and the offset of each list.
function addLists(table, name, tag, lists) {
  const offsets = [0];
  lists.forEach((list, at) => offsets.push(offsets[at] + list.length));
  table.columns.push({ name, data: { tag, val: lists.flat() } });
  table.columns.push({ name: `${name}.offsets`, data: { tag: 'u32s', val: offsets } });
}

function readMember(cells, row) {
  return {
    row,
    // All columns of the table `members`, such as `since`, `failures` and `load`.
    cells,
    // The metadata with which it has joined, such as its version. It is empty unless it is live.
    meta: new Map(),
    zone: (cells.topology ?? '').split('/')[0] || cells.name,
    // An absent member is neither live nor gone. It keeps its replicas, because it may return.
    live: cells.live === 1,
    gone: cells.live === 0,
    // Whether it can keep its replicas, and whether it can get new ones.
    keeps: cells.live !== 0 && cells.intent !== 2,
    accepts: cells.live === 1 && !cells.intent,
    // The number of replicas that it holds after the plan.
    count: 0,
    // The weight that it carries until the plan is carried out, in each dimension.
    carries: WEIGHTS.map(() => 0),
  };
}

function completeMove(holders, source, target) {
  if (holders.includes(target)) {
    return;
  }
  const at = holders.indexOf(source);
  holders.splice(at === -1 ? holders.length : at, 1, target);
}

function lacksAny(partition) {
  return partition.members.length < partition.cells.replicas;
}

function carry(member, partition, sign = 1) {
  const weight = (at) => partition.cells[WEIGHTS[at]] ?? 0;
  member.carries = member.carries.map((sum, at) => sum + sign * weight(at));
}

function hasCapacity(member, partition) {
  const fits = (sum, at) =>
    sum + (partition.cells[WEIGHTS[at]] ?? 0) <= (member.cells[CAPACITIES[at]] ?? Infinity);
  return partition.before.includes(member) || member.carries.every(fits);
}

// Returns whether the pinned member of a partition cannot hold it. It then stays as it is.
function waitsForPin({ pin, members }) {
  return pin !== undefined && !members.includes(pin);
}

// Makes the pinned member the owner, or a ready replica if the owner is absent.
function chooseOwner({ pin, members, ready }) {
  let owner = pin;
  if (!owner && members.length > 0 && !members[0].live) {
    owner = members.find((member) => member.live && ready.includes(member));
  }
  const at = members.indexOf(owner);
  if (at > 0) {
    members.unshift(...members.splice(at, 1));
  }
}
