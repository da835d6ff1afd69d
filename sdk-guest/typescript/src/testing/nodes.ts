// A tree of nodes in memory, with the errors of the interface `tree`.

import type { Created, RawStat } from '../kernel.ts';
import { CHILDREN_MAX } from '../tree.ts';
import { encode } from '../text.ts';

const NAME_BYTES_MAX = 255;
const VALUE_BYTES_MAX = 1024 * 1024;

/** A node. It is never changed, so that a copy of the tree can share it. */
interface StoredNode {
  readonly data: Uint8Array;
  readonly stat: Readonly<RawStat>;
  /** The names in byte order. */
  readonly children: readonly string[];
  readonly nextNumber: number;
}

/** Returns the error that an import throws. */
export function importError(tag: string, val?: unknown): Error {
  return Object.assign(new Error(tag), { payload: { tag, val } });
}

export class Nodes {
  readonly #nodes: Map<string, StoredNode>;

  constructor(nodes = new Map([['', newNode(new Uint8Array(), 0n, null)]])) {
    this.#nodes = nodes;
  }

  copy(): Nodes {
    return new Nodes(new Map(this.#nodes));
  }

  find(path: string): StoredNode | undefined {
    const isBad = (name: string) =>
      ['', '.', '..'].includes(name) ||
      /\p{Cc}/u.test(name) ||
      encode(name).length > NAME_BYTES_MAX;
    if (!this.#nodes.has(path) && path.split('/').some(isBad)) {
      throw importError('bad-path');
    }
    return this.#nodes.get(path);
  }

  get(path: string): StoredNode {
    const node = this.find(path);
    if (!node) {
      throw importError('no-node');
    }
    return node;
  }

  children(path: string, after: string | null, limit: number): string[] {
    const { children } = this.get(path);
    const start = after === null ? 0 : indexAfter(children, after);
    return children.slice(start, start + Math.min(limit, CHILDREN_MAX));
  }

  ownedBy(session: bigint): string[] {
    return [...this.#nodes].filter(([, node]) => node.stat.owner === session).map(([path]) => path);
  }

  create(path: string, data: Uint8Array, zxid: bigint, owner: bigint | null): void {
    if (this.find(path)) {
      throw importError('node-exists');
    }
    const { parentPath, name } = split(path);
    const parent = this.find(parentPath);
    if (!parent || parent.stat.owner !== null) {
      throw importError(parent ? 'ephemeral-parent' : 'no-parent');
    }
    checkSize(data);
    this.#nodes.set(path, newNode(data.slice(), zxid, owner));
    const children = parent.children.toSpliced(indexAfter(parent.children, name), 0, name);
    this.#setChildren(parentPath, children, zxid);
  }

  createSequential(prefix: string, data: Uint8Array, zxid: bigint, owner: bigint | null): Created {
    const { parentPath } = split(prefix);
    const number = this.find(parentPath)?.nextNumber ?? 0;
    const path = prefix + String(number).padStart(20, '0');
    this.create(path, data, zxid, owner);
    this.#nodes.set(parentPath, { ...this.get(parentPath), nextNumber: number + 1 });
    return { zxid, name: split(path).name };
  }

  set(path: string, data: Uint8Array, zxid: bigint): bigint {
    const node = this.get(path);
    checkSize(data);
    const stat = { ...node.stat, mzxid: zxid, version: node.stat.version + 1n };
    this.#nodes.set(path, { ...node, data: data.slice(), stat });
    return stat.version;
  }

  delete(path: string, zxid: bigint): void {
    if (path === '') {
      throw importError('bad-path');
    }
    if (this.get(path).children.length > 0) {
      throw importError('not-empty');
    }
    const { parentPath, name } = split(path);
    const { children } = this.get(parentPath);
    this.#nodes.delete(path);
    this.#setChildren(parentPath, children.toSpliced(children.indexOf(name), 1), zxid);
  }

  #setChildren(path: string, children: readonly string[], zxid: bigint): void {
    const node = this.get(path);
    const cversion = node.stat.cversion + 1n;
    const stat = { ...node.stat, pzxid: zxid, cversion, children: BigInt(children.length) };
    this.#nodes.set(path, { ...node, children, stat });
  }
}

function newNode(data: Uint8Array, zxid: bigint, owner: bigint | null): StoredNode {
  const counts = { version: 0n, cversion: 0n, children: 0n };
  const stat = { czxid: zxid, mzxid: zxid, pzxid: zxid, owner, ...counts };
  return { data, stat, children: [], nextNumber: 0 };
}

function checkSize(data: Uint8Array): void {
  if (data.length > VALUE_BYTES_MAX) {
    throw importError('too-large', 'the size of a value');
  }
}

function split(path: string): { parentPath: string; name: string } {
  const slash = path.lastIndexOf('/');
  return { parentPath: path.slice(0, Math.max(slash, 0)), name: path.slice(slash + 1) };
}

/** Returns the index of the first name that follows `after` in the order of UTF-8. */
export function indexAfter(names: readonly string[], after: string): number {
  const bytes = (name: string) => unescape(encodeURIComponent(name));
  const limit = bytes(after);
  let low = 0;
  let high = names.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (bytes(names[middle] ?? '') <= limit) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return low;
}
