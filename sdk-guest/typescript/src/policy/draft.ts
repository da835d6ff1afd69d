// A plan in preparation, which keeps the rules that the kernel checks.

import type { MemberCells, PartitionCells, PlanInput, Sample } from './input.ts';
import { addLists, NONE, writeTable, type Table } from './tables.ts';

/** The columns of each dimension of weights and capacities. */
const DIMENSIONS = [
  { weight: 'weight', capacity: 'capacity' },
  { weight: 'weight2', capacity: 'capacity2' },
  { weight: 'weight3', capacity: 'capacity3' },
  { weight: 'weight4', capacity: 'capacity4' },
] as const;

/** The reasons for missing replicas, which follow the policy's own one in the table `reasons`. */
const UNPLACED = ['its pinned member cannot hold it', 'it is frozen', 'no member can hold it'];

export interface Member {
  readonly row: number;
  readonly cells: MemberCells;
  /** The metadata with which it has joined, such as its version. It is empty unless it is live. */
  readonly meta: Map<string, string>;
  readonly zone: string;
  /** An absent member is neither live nor gone. It keeps its replicas, because it may return. */
  readonly live: boolean;
  readonly gone: boolean;
  /** Whether it can keep its replicas. */
  readonly keeps: boolean;
  /** Whether it can get new replicas. */
  readonly accepts: boolean;
  /** The number of replicas that it holds after the plan. */
  count: number;
  /** The weight that it carries until the plan is carried out, in each dimension. */
  carries: number[];
}

export interface Partition {
  readonly row: number;
  readonly cells: PartitionCells;
  readonly frozen: boolean;
  /** The only member that may own it. */
  readonly pin: Member | undefined;
  /** The members that hold it before the plan, with the owner first. */
  readonly before: Member[];
  /** The members that hold it after the plan, with the owner first. Only the draft may change it. */
  readonly members: Member[];
  /** The members that are up to date. */
  readonly ready: Member[];
  /** The members that are allowed to hold it. If the list is empty, all are. */
  readonly allowed: Member[];
  /** The places of its load. */
  readonly samples: Sample[];
  /** The member to which a move has failed recently. */
  failedAt: Member | undefined;
}

/** A plan. It begins with the replicas that can stay where they are. */
export class Draft {
  /** The rows of all tables. */
  readonly input: PlanInput;
  readonly members: Member[];
  readonly partitions: Partition[];
  /** The time of the request, on the clock of the cells `since`. */
  readonly now: number;
  /** The numbers of partitions between which the policy can split and merge; 0 if it cannot. */
  readonly partitionsMin: number;
  readonly partitionsMax: number;
  readonly #zones: number;
  readonly #reasons = [...UNPLACED];
  readonly #splits: { partition: number; points: bigint[]; reason: number }[] = [];
  readonly #merges: { partition: number; into: number; reason: number }[] = [];
  readonly #hotKeys: { hash: bigint; load: number; reason: number }[] = [];

  constructor(input: PlanInput) {
    const request = input.request?.[0];
    this.input = input;
    this.now = request?.now ?? 0;
    this.partitionsMin = request?.partitionsMin ?? 0;
    this.partitionsMax = request?.partitionsMax ?? 0;
    this.members = readMembers(input);
    this.partitions = readPartitions(input, this.members);
    const keeping = this.members.filter((member) => member.keeps);
    this.#zones = new Set(keeping.map((member) => member.zone)).size || 1;

    const holders = this.partitions.map((partition) => [...partition.before]);
    for (const { partition, from, to, state } of input.moves ?? []) {
      const target = this.members[to];
      if (state === 1) {
        at(this.partitions, partition).failedAt = target;
      }
      // A move in progress counts as completed.
      if (state === 0 && target?.accepts) {
        completeMove(at(holders, partition), this.members[from], target);
      }
    }
    this.partitions.forEach((partition, row) => this.#keep(partition, at(holders, row)));
  }

  /** Keeps the replicas that can stay. Moves a pinned partition to its member. */
  #keep(partition: Partition, holders: Member[]): void {
    const { pin, frozen } = partition;
    if (pin && !holders.includes(pin) && pin.accepts && hasCapacity(pin, partition)) {
      holders.push(pin);
    }
    for (const member of holders.sort((a, b) => Number(b === pin) - Number(a === pin))) {
      const mayStay = member.keeps && this.#mayHold(partition, member);
      const isFixed = frozen && !member.gone && lacksAny(partition);
      if (mayStay || isFixed) {
        this.add(partition, member);
      }
    }
  }

  /** Returns whether a partition needs another replica. */
  lacks(partition: Partition): boolean {
    const isSettled = (partition.frozen && partition.members.length > 0) || waitsForPin(partition);
    return lacksAny(partition) && !isSettled;
  }

  /** Returns the members that can get a replica of a partition. */
  candidates(partition: Partition): Member[] {
    return this.members.filter(
      (member) =>
        member.accepts && hasCapacity(member, partition) && this.#mayHold(partition, member),
    );
  }

  /** Gives a replica to a member, which must be one of the candidates. */
  add(partition: Partition, member: Member): void {
    partition.members.push(member);
    member.count += 1;
    if (!partition.before.includes(member)) {
      carry(member, partition, 1);
    }
  }

  /**
   * Takes a replica away from a member. If it was the owner's, the next member owns the partition.
   * The plan leaves the partition as it is, unless you add another replica in its place.
   */
  remove(partition: Partition, member: Member): void {
    const index = partition.members.indexOf(member);
    if (index === -1) {
      return;
    }
    partition.members.splice(index, 1);
    member.count -= 1;
    if (!partition.before.includes(member)) {
      carry(member, partition, -1);
    }
  }

  /** Returns the members to which a replica can move. */
  targets(partition: Partition, source: Member): Member[] {
    if (partition.frozen || partition.pin || !source.accepts) {
      return [];
    }
    const members = partition.members.filter((member) => member !== source);
    return this.candidates({ ...partition, members }).filter((member) => member !== source);
  }

  /** Moves a replica to one of its targets. The owner's replica stays the owner's. */
  move(partition: Partition, source: Member, target: Member): void {
    const { members } = partition;
    const index = members.indexOf(source);
    this.remove(partition, source);
    this.add(partition, target);
    members.splice(index, 0, ...members.splice(-1));
  }

  /** Returns the followers that can become the owner. */
  successors({ frozen, pin, members: [owner, ...followers] }: Partition): Member[] {
    return frozen || pin || !owner?.accepts ? [] : followers.filter((member) => member.accepts);
  }

  /** Makes one of the successors the owner. */
  makeOwner({ members }: Partition, member: Member): void {
    moveToFront(members, member);
  }

  /** Splits a range, unless the plan moves it. Each of up to 15 points begins a part. */
  split(partition: Partition, points: bigint[], reason: string): void {
    const sorted = [...new Set(points)].sort((a, b) => (a < b ? -1 : 1));
    this.#splits.push({ partition: partition.row, points: sorted, reason: this.#explain(reason) });
  }

  /** Merges a range into its neighbour, unless the plan moves one of them. */
  merge(partition: Partition, into: Partition, reason: string): void {
    this.#merges.push({ partition: partition.row, into: into.row, reason: this.#explain(reason) });
  }

  /** Reports to operators that a key is too hot for any member. */
  reportHotKey(hash: bigint, load: number, reason: string): void {
    this.#hotKeys.push({ hash, load, reason: this.#explain(reason) });
  }

  /** Returns the row of a new reason. Row 0 has the reason for the moves. */
  #explain(reason: string): number {
    return this.#reasons.push(reason);
  }

  /** Returns the partitions that the plan changes. */
  changes(): Partition[] {
    this.partitions.forEach(chooseOwner);
    return this.partitions.filter((partition) => {
      const { members, before, cells } = partition;
      // A partition gives up a replica only if another one takes its place.
      const present = before.filter((member) => !member.gone).length;
      const isBetter = members.length > 0 && members.length >= Math.min(present, cells.replicas);
      const isSame =
        members.length === before.length && members.every((it, index) => it === before[index]);
      const isFixed = partition.frozen && before[0]?.live;
      return isBetter && !waitsForPin(partition) && !isFixed && !isSame;
    });
  }

  /** Returns the plan for the kernel. `rebalancer` calls this. */
  toTables(reason: string, againMs: number | undefined): Table[] {
    const changes = this.changes();
    const rows = changes.map(({ row }) => ({ partition: row, reason: 0 }));
    const assign = writeTable('assign', { partition: 'u32s', reason: 'u32s' }, rows);
    const holders = changes.map(({ members }) => members.map(({ row }) => row));
    addLists(assign, 'members', 'u32s', holders);
    const reasons = [reason, ...this.#reasons].map((text) => ({ text }));
    return [
      assign,
      this.#unplacedTable(),
      writeTable('reasons', { text: 'strings' }, reasons),
      writeTable('again', { after: 'u64s' }, againMs === undefined ? [] : [{ after: againMs }]),
      ...(this.partitionsMax > 0 ? this.#rangeTables(changes) : []),
    ];
  }

  #unplacedTable(): Table {
    const rows = [];
    for (const partition of this.partitions) {
      const missing = partition.cells.replicas - partition.members.length;
      const waits = waitsForPin(partition);
      if (missing > 0 || waits) {
        const reason = waits ? 1 : partition.frozen ? 2 : 3;
        rows.push({ partition: partition.row, missing: Math.max(missing, 1), reason });
      }
    }
    return writeTable('unplaced', { partition: 'u32s', missing: 'u32s', reason: 'u32s' }, rows);
  }

  #rangeTables(changes: Partition[]): Table[] {
    const moved = new Set(changes.map(({ row }) => row));
    const splits = this.#splits.filter(({ partition }) => !moved.has(partition));
    const merges = this.#merges.filter((it) => !moved.has(it.partition) && !moved.has(it.into));
    const split = writeTable('split', { partition: 'u32s', reason: 'u32s' }, splits);
    const points = splits.map(({ points }) => points);
    addLists(split, 'points', 'u64s', points);
    return [
      split,
      writeTable('merge', { partition: 'u32s', into: 'u32s', reason: 'u32s' }, merges),
      writeTable('hot', { hash: 'u64s', load: 'f64s', reason: 'u32s' }, this.#hotKeys),
    ];
  }

  /** Returns whether the rules for the replicas of a partition allow one more at a member. */
  #mayHold(partition: Partition, member: Member): boolean {
    if (partition.members.includes(member) || !lacksAny(partition)) {
      return false;
    }
    if (partition.allowed.length > 0) {
      return partition.allowed.includes(member);
    }
    // Each zone gets an equal part of the replicas, rounded up.
    const inZone = partition.members.filter((other) => other.zone === member.zone).length;
    return inZone * this.#zones < partition.cells.replicas;
  }
}

/** Returns a row to which the kernel's tables refer. */
function at<T>(rows: T[], row: number): T {
  return rows[row] as T;
}

function readMembers(input: PlanInput): Member[] {
  const members = input.members.map((cells, row): Member => ({
    row,
    cells,
    meta: new Map(),
    zone: cells.topology?.split('/')[0] || cells.name,
    live: cells.live === 1,
    gone: cells.live === 0,
    keeps: cells.live !== 0 && cells.intent !== 2,
    accepts: cells.live === 1 && !cells.intent,
    count: 0,
    carries: DIMENSIONS.map(() => 0),
  }));
  for (const { member, name, value } of input.meta ?? []) {
    at(members, member).meta.set(name, value);
  }
  return members;
}

function readPartitions(input: PlanInput, members: Member[]): Partition[] {
  const partitions = input.partitions.map((cells, row): Partition => ({
    row,
    cells,
    frozen: ((cells.flags ?? 0) & 1) === 1,
    pin: members[cells.pin ?? NONE],
    before: [],
    members: [],
    ready: [],
    allowed: [],
    samples: [],
    failedAt: undefined,
  }));
  for (const sample of input.samples ?? []) {
    at(partitions, sample.partition).samples.push(sample);
  }
  for (const replica of input.replicas) {
    const partition = at(partitions, replica.partition);
    const member = at(members, replica.member);
    partition.before.splice(replica.role === 0 ? 0 : partition.before.length, 0, member);
    if (replica.ready !== 0) {
      partition.ready.push(member);
    }
    carry(member, partition, 1);
  }
  for (const { partition, member } of input.allowed ?? []) {
    at(partitions, partition).allowed.push(at(members, member));
  }
  return partitions;
}

function completeMove(holders: Member[], source: Member | undefined, target: Member): void {
  if (!holders.includes(target)) {
    const index = source ? holders.indexOf(source) : -1;
    holders.splice(index === -1 ? holders.length : index, 1, target);
  }
}

function lacksAny(partition: Partition): boolean {
  return partition.members.length < partition.cells.replicas;
}

function carry(member: Member, { cells }: Partition, sign: 1 | -1): void {
  member.carries = DIMENSIONS.map(
    ({ weight }, index) => (member.carries[index] ?? 0) + sign * (cells[weight] ?? 0),
  );
}

function hasCapacity(member: Member, { cells, before }: Partition): boolean {
  const { carries } = member;
  return (
    before.includes(member) ||
    DIMENSIONS.every(
      ({ weight, capacity }, index) =>
        (carries[index] ?? 0) + (cells[weight] ?? 0) <= (member.cells[capacity] ?? Infinity),
    )
  );
}

/** Returns whether the pinned member of a partition cannot hold it. It then stays as it is. */
function waitsForPin({ pin, members }: Partition): boolean {
  return pin !== undefined && !members.includes(pin);
}

/** Makes the pinned member the owner, or a ready replica if the owner is absent. */
function chooseOwner({ pin, members, ready }: Partition): void {
  const isOwnerAbsent = members[0]?.live === false;
  const isSuccessor = (member: Member) => member.live && ready.includes(member);
  const owner = pin ?? (isOwnerAbsent ? members.find(isSuccessor) : undefined);
  if (owner) {
    moveToFront(members, owner);
  }
}

function moveToFront(members: Member[], member: Member): void {
  const index = members.indexOf(member);
  if (index > 0) {
    members.unshift(...members.splice(index, 1));
  }
}
