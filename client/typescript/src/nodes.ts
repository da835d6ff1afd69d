import type { CallOptions } from './async.js';
import type { Integer } from './json.js';
import type { Guard } from './lease.js';
import { Value, checkData, checkPath, wireValue, type Data, type WireValue } from './values.js';

/** The metadata of a node. */
export interface Stat {
  /** The transaction that has created the node. For a grant's node, this is the fencing token. */
  czxid: bigint;
  /** The transaction that has last set its value. */
  mzxid: bigint;
  /** The transaction that has last changed its children. */
  pzxid: bigint;
  /** Wall times of the leader, for display. */
  created: Date;
  modified: Date;
  /** The number of changes of the value. */
  version: number;
  /** The number of changes of the children. */
  cversion: number;
  /** The id of the session with which the node ends. */
  ephemeralOwner: bigint | undefined;
  numChildren: number;
  dataLength: number;
}

export interface WireStat {
  czxid: Integer;
  mzxid: Integer;
  pzxid: Integer;
  ctime_ms: number;
  mtime_ms: number;
  version: number;
  cversion: number;
  ephemeral_owner: Integer | null;
  num_children: number;
  data_length: number;
}

export function statOf(wire: WireStat): Stat {
  return {
    czxid: BigInt(wire.czxid),
    mzxid: BigInt(wire.mzxid),
    pzxid: BigInt(wire.pzxid),
    created: new Date(wire.ctime_ms),
    modified: new Date(wire.mtime_ms),
    version: wire.version,
    cversion: wire.cversion,
    ephemeralOwner: wire.ephemeral_owner === null ? undefined : BigInt(wire.ephemeral_owner),
    numChildren: wire.num_children,
    dataLength: wire.data_length,
  };
}

export interface WireNode extends WireValue {
  path: string;
  stat: WireStat;
  ttl_ms?: number | null;
}

/** A node, as a read has found it. */
export class Node extends Value {
  readonly path: string;
  readonly stat: Stat;
  /** The last transaction that the read reflects. A watch can begin `from` it. */
  readonly zxid: bigint;
  /** The time to live, which counts from `stat.modified`. */
  readonly ttlMs: number | undefined;

  /** @internal */
  constructor(wire: WireNode, zxid: Integer) {
    super(wire);
    this.path = wire.path;
    this.stat = statOf(wire.stat);
    this.zxid = BigInt(zxid);
    this.ttlMs = wire.ttl_ms ?? undefined;
  }
}

/** Several nodes as of one transaction. */
export interface Nodes {
  zxid: bigint;
  /** Each node comes before its children, and siblings are ordered by name. */
  nodes: Node[];
  /** Whether `limit` has left out further nodes. */
  truncated: boolean;
}

export interface ReadOptions extends CallOptions {
  /** Accepts the state of one server, which can be old. Such a read also works without a leader. */
  stale?: boolean | undefined;
}

export interface TreeOptions extends ReadOptions {
  /** Stops at the node's children. */
  children?: boolean | undefined;
  /** Selects the children whose names begin like this. */
  prefix?: string | undefined;
  /** Continues after this path. */
  after?: string | undefined;
  limit?: number | undefined;
  /** With false, the values are left out. */
  data?: boolean | undefined;
}

export interface GuardedOptions extends CallOptions {
  /** The write fails with `guard-failed` unless all of these hold. */
  guards?: readonly Guard[] | undefined;
}

export interface Versioned {
  /** The operation fails with `bad-version` if the node has another version. */
  version?: number | undefined;
}

export interface Expiring {
  /** The time after its last write at which the node is deleted. `null` removes that limit. */
  ttlMs?: number | null | undefined;
}

export interface Creating extends Expiring {
  /** Lets the node end with the session. */
  ephemeral?: boolean | undefined;
  /** Appends a growing number to the name. */
  sequential?: boolean | undefined;
}

export interface WithParents {
  /** Creates the missing ancestors. */
  parents?: boolean | undefined;
}

/** The result of an operation on one node. */
export interface Written {
  zxid: bigint;
  /** It includes the number of a sequential node. */
  path: string;
  /** The node's new version after a `set` or a `put`, and otherwise 0. */
  version: number;
  /** The node that a transaction's `get` has found. */
  node?: Node | undefined;
}

export interface WireWritten {
  path: string;
  version?: number;
  node?: WireNode | null;
}

export function writtenOf({ path, version = 0, node }: WireWritten, zxid: Integer): Written {
  return { zxid: BigInt(zxid), path, version, ...(node && { node: new Node(node, zxid) }) };
}

/** An operation of a transaction. Each one sees the effects of those before it. */
export type Operation =
  | ({ op: 'create'; path: string; data?: Data | undefined } & Creating)
  | ({ op: 'set'; path: string; data: Data } & Versioned & Expiring)
  | ({ op: 'put'; path: string; data: Data } & WithParents & Expiring)
  | ({ op: 'delete' | 'check'; path: string } & Versioned)
  | { op: 'get'; path: string };

/**
 * A condition of a transaction. The node's property stands on the left of `is`, whose default is
 * `equal`. A missing node has the zxids 0, and fails each comparison of `version` or `data`.
 */
export type Comparison = {
  path: string;
  is?: 'equal' | 'not-equal' | 'less' | 'greater' | undefined;
} & (
  { exists: boolean } | { version: number } | { mzxid: bigint } | { czxid: bigint } | { data: Data }
);

/** A transaction. Its operations take effect together, or not at all. */
export interface Txn {
  /** If one of these fails, `otherwise` runs in place of `operations`. That is no error. */
  when?: readonly Comparison[] | undefined;
  operations?: readonly Operation[] | undefined;
  otherwise?: readonly Operation[] | undefined;
}

export interface TxnResult {
  zxid: bigint;
  /** Whether all comparisons have held. */
  succeeded: boolean;
  /** One for each operation that was executed. */
  results: Written[];
}

type Fields = Creating & Versioned & { data?: Data | undefined };

/** Returns the keys that an operation on a node has both alone and in a transaction. */
export function wireFields({ data, version, ephemeral, sequential, ttlMs }: Fields): object {
  const ttl = ttlMs === null ? { remove_ttl: true } : { ttl_ms: ttlMs };
  return { ...(data !== undefined && wireValue(data)), version, ephemeral, sequential, ...ttl };
}

export function wireTxn({ when = [], operations = [], otherwise = [] }: Txn): object {
  const wireOperation = (it: Pick<Operation, 'op' | 'path'> & Fields & WithParents) => ({
    op: it.op,
    path: checkPath(it.path),
    parents: it.parents,
    ...wireFields(it.op === 'set' || it.op === 'put' ? { ...it, data: checkData(it.data!) } : it),
  });
  const wireComparison = (it: Comparison) =>
    'data' in it ? { ...it, data: undefined, ...wireValue(it.data) } : it;
  // Without comparisons, the server would derive them from the operations, and could run `else`.
  const branches = when.length > 0 && {
    if: when.map(wireComparison),
    else: otherwise.map(wireOperation),
  };
  return { operations: operations.map(wireOperation), ...branches };
}
