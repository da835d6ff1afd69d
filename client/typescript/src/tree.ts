import { codes } from './codes.js';
import { FolkmootError, hasCode } from './errors.js';
import type { Integer } from './json.js';
import { Node, wireFields, wireTxn, writtenOf } from './nodes.js';
import type {
  Creating,
  Expiring,
  GuardedOptions,
  Nodes,
  ReadOptions,
  Stat,
  TreeOptions,
  Txn,
  TxnResult,
  Versioned,
  WireNode,
  WireWritten,
  WithParents,
  Written,
} from './nodes.js';
import type { RequestOptions, WriteOptions } from './requests.js';
import { checkData, checkPath, route, type Data } from './values.js';

/** The deletions in one transaction of a recursive `delete`. */
const DELETIONS_MAX = 256;

type WithZxid<T> = T & { zxid: Integer };
type WireNodes = WithZxid<{ nodes: WireNode[]; truncated: boolean }>;

/**
 * The reads and writes of a session. A read reflects every acknowledged write of any session,
 * unless it is `stale`. A write takes effect once, also across failovers. If it gives up after it
 * was sent, its error has `outcomeUnknown`, and the session completes it before its next read or
 * write.
 */
export abstract class Tree {
  /** @internal */
  abstract write<T>(
    method: string,
    path: string,
    body?: unknown,
    options?: WriteOptions,
  ): Promise<T>;

  /** @internal */
  abstract request<T>(method: string, path: string, options?: RequestOptions<T>): Promise<T>;

  /** Reads a node, or fails with `no-node`. */
  async get(path: string, options: ReadOptions = {}): Promise<Node> {
    const url = route('nodes', path, { stale: options.stale });
    const node = await this.#read<WithZxid<WireNode>>(url, options);
    return new Node(node, node.zxid);
  }

  /** Returns the metadata of a node, or undefined if it is missing. */
  async exists(path: string, options: ReadOptions = {}): Promise<Stat | undefined> {
    const { nodes } = await this.getMany([path], options);
    return nodes[0]?.stat;
  }

  /**
   * Returns the sorted names of a node's children. For a list as of one transaction, use `getTree`.
   */
  async children(path: string, options: ReadOptions = {}): Promise<string[]> {
    const names: string[] = [];
    let after: string | undefined;
    do {
      const url = route('children', path, { stale: options.stale, after });
      const page = await this.#read<{ children: string[]; next?: string | null }>(url, options);
      names.push(...page.children);
      after = page.next ?? undefined;
    } while (after !== undefined);
    return names;
  }

  /** Reads up to 16,384 nodes as of one transaction. Missing ones are left out. */
  async getMany(paths: readonly string[], options: ReadOptions = {}): Promise<Nodes> {
    const body = { paths: paths.map(checkPath), stale: options.stale };
    return nodesOf(await this.#read('/v1/read', options, body));
  }

  /**
   * Reads a node and everything below it, as of one transaction. If the node is missing, the result
   * is empty. The request timeout does not end a read while its response arrives.
   */
  async getTree(path: string, options: TreeOptions = {}): Promise<Nodes> {
    const { stale, prefix, after, limit, data } = options;
    const recursive = options.children !== true;
    const url = route('tree', path, { stale, prefix, after, limit, data, recursive });
    return nodesOf(await this.#read(url, options));
  }

  /** Creates a node, or fails with `node-exists`. */
  async create(
    path: string,
    data: Data = '',
    options: Creating & WithParents & GuardedOptions = {},
  ): Promise<Written> {
    const url = route('nodes', path, { parents: options.parents });
    return this.#writeNode('POST', url, wireFields({ ...options, data }), options);
  }

  /** Replaces the value of a node, or fails with `no-node`. */
  async set(
    path: string,
    data: Data,
    options: Versioned & Expiring & GuardedOptions = {},
  ): Promise<Written> {
    return this.#writeNode(
      'PUT',
      route('nodes', path),
      wireFields({ ...options, data: checkData(data) }),
      options,
    );
  }

  /** Sets the value of a node, or creates the node if it is missing. */
  async put(
    path: string,
    data: Data,
    options: WithParents & Expiring & GuardedOptions = {},
  ): Promise<Written> {
    const url = route('nodes', path, { create: true, parents: options.parents });
    return this.#writeNode('PUT', url, wireFields({ ...options, data: checkData(data) }), options);
  }

  /** Deletes a node without children. */
  async delete(path: string, options: Versioned & GuardedOptions = {}): Promise<Written> {
    const guard = options.guards?.map((it) => `${it.path}=${it.token}`);
    const url = route('nodes', path, { version: options.version, guard });
    return this.#writeNode('DELETE', url, undefined, options);
  }

  /**
   * Deletes a node and everything below it, if it exists. A large subtree takes several
   * transactions, so an error can leave a part of it.
   */
  async deleteTree(path: string, options: GuardedOptions = {}): Promise<void> {
    if (path === '/') {
      throw new FolkmootError(codes.BAD_ARGUMENTS, 'the root cannot be deleted: name a subtree');
    }
    const { nodes } = await this.getTree(path, { data: false, signal: options.signal });
    const all = nodes.reverse().map((node) => ({ op: 'delete' as const, path: node.path }));
    try {
      for (let done = 0; done < all.length; done += DELETIONS_MAX) {
        await this.txn({ operations: all.slice(done, done + DELETIONS_MAX) }, options);
      }
    } catch (error) {
      const cause = hasCode(error, codes.MULTI_REFUSED) && (error as FolkmootError).details.cause;
      const hasChanged = cause === codes.NO_NODE || cause === codes.NOT_EMPTY;
      if (!hasChanged) throw error;
      await this.deleteTree(path, options);
    }
  }

  /**
   * Runs a transaction. If an operation is refused, nothing changes, and the error is
   * `multi-refused`.
   */
  async txn(txn: Txn, options: GuardedOptions = {}): Promise<TxnResult> {
    type Reply = WithZxid<{ succeeded: boolean; results: WireWritten[] }>;
    const body = { ...wireTxn(txn), guards: options.guards };
    const reply = await this.write<Reply>('POST', '/v1/multi', body, { signal: options.signal });
    const results = reply.results.map((result) => writtenOf(result, reply.zxid));
    return { zxid: BigInt(reply.zxid), succeeded: reply.succeeded, results };
  }

  /** A stale read overtakes all writes, so that it works during an outage. */
  #read<T>(url: string, { signal, stale }: ReadOptions, body?: object): Promise<T> {
    const method = body === undefined ? 'GET' : 'POST';
    return this.request<T>(method, url, { signal, body, isOrdered: stale !== true });
  }

  async #writeNode(
    method: string,
    url: string,
    fields: object | undefined,
    { guards, signal }: GuardedOptions,
  ): Promise<Written> {
    const body = fields && { ...fields, guards };
    const reply = await this.write<WithZxid<WireWritten>>(method, url, body, { signal });
    return writtenOf(reply, reply.zxid);
  }
}

function nodesOf({ zxid, nodes, truncated }: WireNodes): Nodes {
  return { zxid: BigInt(zxid), nodes: nodes.map((node) => new Node(node, zxid)), truncated };
}
