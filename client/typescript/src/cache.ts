import type { CallOptions } from './async.js';
import type { Client } from './client.js';
import { LocalCopy } from './copy.js';
import type { Session } from './session.js';
import type { Value } from './values.js';
import type { Transaction } from './watch.js';

/** A node in a {@link Cache}. */
export interface CachedNode extends Value {
  readonly path: string;
  readonly version: number;
}

/**
 * A local copy of a node and everything below it. It never shows a partly applied transaction, but
 * can skip states when it recovers. If you need every change, use a watch.
 */
export class Cache extends LocalCopy {
  readonly #nodes = new Map<string, CachedNode>();

  /** @internal */
  static async open(client: Client, path: string, options?: CallOptions): Promise<Cache> {
    const cache = new Cache();
    const update = (session: Session, signal: AbortSignal) =>
      session.mirror(path, cache.freshness, signal, (transaction) => cache.#apply(transaction));
    await cache.keep(client, path, update, options);
    return cache;
  }

  /** Returns the node with this full path. */
  get(path: string): CachedNode | undefined {
    return this.#nodes.get(path);
  }

  /** Returns all nodes by their full paths. Later updates do not change the result. */
  view(): Map<string, CachedNode> {
    return new Map(this.#nodes);
  }

  #apply({ zxid, isSnapshot, changes }: Transaction): void {
    if (isSnapshot) this.#nodes.clear();
    for (const change of changes) {
      if (change.kind === 'deleted') this.#nodes.delete(change.path);
      else this.#nodes.set(change.path, change);
    }
    this.updated(zxid);
  }
}
