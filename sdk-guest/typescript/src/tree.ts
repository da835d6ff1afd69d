// The nodes below a mount.

import { toJson } from './json.ts';
import { tree as kernel, type Created, type RawStat } from './kernel.ts';
import { failed, reasonIn, Rejection } from './rejection.ts';
import type { Schema } from './schema.ts';
import { decode, encode } from './text.ts';

/** The most names that one call returns. */
export const CHILDREN_MAX = 1000;

/** The value of a node: bytes, or a text that is stored in UTF-8. */
export type Data = Uint8Array | string;

/** The metadata of a node. */
export interface Stat {
  /** The transaction that created the node. For a grant, this is the fencing token. */
  czxid: bigint;
  /** The transaction that last set the value. */
  mzxid: bigint;
  /** The transaction that last created or deleted a child. */
  pzxid: bigint;
  /** The number of times that the value was set. */
  version: number;
  /** The number of times that a child was created or deleted. */
  cversion: number;
  /** The session with which an ephemeral node is deleted. */
  owner: bigint | undefined;
  /** The number of children. */
  children: number;
}

/** A node's value and metadata. */
export class Node<S = Stat> {
  readonly path: string;
  readonly data: Uint8Array;
  readonly stat: S;

  constructor(path: string, data: Uint8Array, stat: S) {
    this.path = path;
    this.data = data;
    this.stat = stat;
  }

  /** Returns the value as text, or throws a rejection `bad-value`. */
  text(): string {
    const text = decode(this.data);
    if (text === undefined) {
      throw new Rejection('bad-value', `${this.path}: the bytes are not UTF-8`);
    }
    return text;
  }

  /** Parses the value as JSON, or throws a rejection `bad-value`. */
  json<T>(schema: Schema<T, unknown>): T {
    return schema.parse(decode(this.data), 'bad-value', this.path);
  }
}

/** A part of a sorted list of names. */
export interface Page {
  /** The name after which the part begins. */
  after?: string;
  /** The most names to return. Each of them costs fuel. */
  limit?: number;
}

/**
 * The tree below the mount, as this transaction sees it. Paths are relative to the mount, without a
 * leading slash. A failure throws a rejection such as `node-exists`, and changes nothing.
 */
export class Tree {
  /** Returns a node, or undefined if it does not exist. */
  node(path: string): Node | undefined {
    try {
      const { data, stat } = kernel.get(path);
      return new Node(path, data, toStat(stat));
    } catch (error) {
      return unless('no-node', error, path);
    }
  }

  /** Returns a node's metadata, or undefined if it does not exist. */
  stat(path: string): Stat | undefined {
    const stat = rawStat(path);
    return stat ? toStat(stat) : undefined;
  }

  exists(path: string): boolean {
    return rawStat(path) !== null;
  }

  /** Returns the number of a node's children. A missing node has none. */
  count(path: string): number {
    return Number(rawStat(path)?.children ?? 0);
  }

  /** Returns the names of up to 1,000 children in byte order. A missing node has none. */
  children(path: string, { after, limit = CHILDREN_MAX }: Page = {}): string[] {
    try {
      return kernel.children(path, after ?? null, Math.min(limit, CHILDREN_MAX));
    } catch (error) {
      return unless('no-node', error, path) ?? [];
    }
  }

  /** Parses a node's value as JSON. Returns undefined if the node does not exist. */
  readJson<T>(path: string, schema: Schema<T, unknown>): T | undefined {
    return this.node(path)?.json(schema);
  }

  /**
   * Creates a node, and returns its `czxid`. With an `owner`, the node is ephemeral: the kernel
   * deletes it when that session ends.
   */
  create(path: string, data: Data = '', owner?: bigint): bigint {
    try {
      return owner === undefined
        ? kernel.create(path, toBytes(data))
        : kernel.createEphemeral(path, toBytes(data), owner);
    } catch (error) {
      throw failed(error, path);
    }
  }

  /** Creates a node as `create` does, and appends the parent's counter to its name, in 20 digits. */
  createSequential(path: string, data: Data = '', owner?: bigint): Created {
    try {
      return owner === undefined
        ? kernel.createSequential(path, toBytes(data))
        : kernel.createEphemeralSequential(path, toBytes(data), owner);
    } catch (error) {
      throw failed(error, path);
    }
  }

  /** Creates an empty node, unless it exists. */
  ensure(path: string): void {
    if (!this.exists(path)) {
      this.create(path);
    }
  }

  /** Calls a function that creates a node. If the parent is missing, creates it and calls again. */
  withParent<T>(parent: string, create: () => T): T {
    try {
      return create();
    } catch (error) {
      if (!(error instanceof Rejection && error.code === 'no-parent')) {
        throw error;
      }
    }
    this.ensure(parent);
    return create();
  }

  /** Sets the value of an existing node, and returns its new version. */
  set(path: string, data: Data): number {
    try {
      return Number(kernel.set(path, toBytes(data), null));
    } catch (error) {
      throw failed(error, path);
    }
  }

  /** Sets a node's value, or creates the node. The parent must exist. */
  put(path: string, data: Data): void {
    if (this.exists(path)) {
      this.set(path, data);
    } else {
      this.create(path, data);
    }
  }

  /** Stores a value as JSON, as `put` does. */
  writeJson(path: string, value: unknown): void {
    this.put(path, toJson(value));
  }

  /** Deletes a node without children. Returns false if it did not exist. */
  delete(path: string): boolean {
    try {
      kernel.delete(path, null);
      return true;
    } catch (error) {
      return unless('no-node', error, path) ?? false;
    }
  }
}

/** Throws the error of an import, unless it has this code. */
function unless(code: string, error: unknown, path: string): undefined {
  if (reasonIn(error)?.tag !== code) {
    throw failed(error, path);
  }
}

function rawStat(path: string): RawStat | null {
  try {
    return kernel.statOf(path);
  } catch (error) {
    throw failed(error, path);
  }
}

function toStat(stat: RawStat): Stat {
  return {
    czxid: stat.czxid,
    mzxid: stat.mzxid,
    pzxid: stat.pzxid,
    version: Number(stat.version),
    cversion: Number(stat.cversion),
    owner: stat.owner ?? undefined,
    children: Number(stat.children),
  };
}

function toBytes(data: Data): Uint8Array {
  if (typeof data === 'string') {
    return encode(data);
  }
  // In JavaScript, no compiler prevents this, and the interpreter would abort without a traceback.
  if (!(data instanceof Uint8Array)) {
    throw new TypeError('the value of a node must be a string or a Uint8Array: use writeJson');
  }
  return data;
}
