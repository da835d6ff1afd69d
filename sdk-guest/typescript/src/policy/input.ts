// The input of a rebalancer. To be sure of an optional cell, list its column in `needs`. Times are
// milliseconds on the log clock. `docs/internals/policy-tables.md` defines the columns.

/** A row of the table `partitions`. */
export interface PartitionCells {
  id: bigint;
  /** A hash that never changes. */
  key: bigint;
  /** The configured number of replicas, including the owner. */
  replicas: number;
  weight?: number;
  weight2?: number;
  weight3?: number;
  weight4?: number;
  load?: number;
  loadAge?: number;
  earlierLoad1?: number;
  earlierLoad2?: number;
  earlierLoad3?: number;
  earlierLoad4?: number;
  earlierLoad5?: number;
  moveCost?: number;
  /** When the partition got its owner. */
  since?: number;
  pin?: number;
  flags?: number;
  label?: string;
  name?: string;
  /** The lowest and the highest hash of a range. */
  first?: bigint;
  last?: bigint;
  created?: number;
  merging?: number;
}

/** A row of the table `members`. */
export interface MemberCells {
  name: string;
  /** A hash that never changes. */
  key: bigint;
  /** 0: failed or left, 1: live, 2: absent but expected to return. */
  live: number;
  /** When the member last joined or left. */
  since?: number;
  capacity?: number;
  capacity2?: number;
  capacity3?: number;
  capacity4?: number;
  /** `zone` or `zone/rack`. */
  topology?: string;
  /** 0: serves normally, 1: gets no new partitions, 2: is draining. */
  intent?: number;
  failures?: number;
  failedAt?: number;
  load?: number;
  loadAge?: number;
}

/** A place of the load within a range. */
export interface Sample {
  partition: number;
  hash: bigint;
  /** A lower bound for the load of this hash alone. */
  load: number;
  /** The load between the previous sample and this one. */
  before: number;
}

/** All tables. `partition`, `member`, `from` and `to` are rows of the first two, or `NONE`. */
export interface PlanInput {
  partitions: PartitionCells[];
  members: MemberCells[];
  replicas: { partition: number; member: number; role: number; ready?: number }[];
  meta?: { member: number; name: string; value: string }[];
  samples?: Sample[];
  allowed?: { partition: number; member: number }[];
  moves?: { id: bigint; partition: number; from: number; to: number; state: number }[];
  request?: {
    trigger?: string;
    mode?: number;
    budget?: number;
    seed?: bigint;
    now?: number;
    partitionsMin?: number;
    partitionsMax?: number;
  }[];
}
