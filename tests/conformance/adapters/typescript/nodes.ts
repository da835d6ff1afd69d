// The commands for nodes, watches and caches.

import type {
  Cache,
  Comparison,
  Guard,
  Node,
  Operation,
  Transaction,
  Watch,
} from '@folkmoot/client';

import { client, describe, emit, handlers, session, store, stored } from './protocol.js';

interface Step {
  op: string;
  path: string;
  data: string;
  version?: number;
  ephemeral?: boolean;
  sequential?: boolean;
  parents?: boolean;
  ttl_ms?: number;
}

interface Arguments extends Step {
  under?: number;
  partition?: number;
  operations: Step[];
  paths?: string[];
  children?: boolean;
  prefix?: string;
  after?: string;
  limit?: number;
  without_values?: boolean;
  local?: boolean;
  when?: (Comparison & { relation: Comparison['is'] })[];
  then?: Step[];
  otherwise?: Step[];
  from?: number | bigint;
}

function guardsOf({ under, partition }: Arguments): Guard[] {
  if (under === undefined) return [];
  if (partition === undefined) return [stored<{ guard: Guard }>(under).guard];
  return [stored<{ guardOf(partition: number): Guard }>(under).guardOf(partition)];
}

function operationOf({ op, path, data, version, parents, ttl_ms }: Step): Operation {
  return {
    op: op === 'put_node' ? 'put' : op,
    path,
    data,
    version,
    parents,
    ttlMs: ttl_ms,
  } as Operation;
}

function found({ path, text, stat, ttlMs }: Node): object {
  return { path, data: text, mzxid: stat.mzxid, ttl_ms: ttlMs ?? 0 };
}

async function report(id: number, watch: Watch): Promise<void> {
  try {
    for await (const { zxid, changes } of watch) {
      const all = changes.map(({ path, kind, text }) => ({ path, change: kind, data: text }));
      emit('transaction', id, { zxid, changes: all });
    }
  } catch (error) {
    emit('ended', id, { code: describe(error).code });
  }
}

export const nodeCommands = handlers<Arguments>({
  create: ({ path, data, ephemeral, sequential, signal }) =>
    session().create(path, data, { ephemeral, sequential, signal }),

  async get({ path, signal }) {
    const { text, stat } = await session().get(path, { signal });
    return { data: text, version: stat.version };
  },

  set(command) {
    const { path, data, version, signal } = command;
    return session().set(path, data, { version, guards: guardsOf(command), signal });
  },

  async delete({ path, version, signal }) {
    await session().delete(path, { version, signal });
  },

  children: async ({ path, signal }) => ({ children: await session().children(path, { signal }) }),

  async multi({ operations, signal }) {
    await session().txn({ operations: operations.map(operationOf) }, { signal });
  },

  async read({ path, paths, children, prefix, after, limit, without_values, local, signal }) {
    const options = { stale: local, signal };
    const selection = { children, prefix, after, limit, data: !without_values };
    const { zxid, nodes, truncated } = await (paths === undefined
      ? session().getTree(path, { ...options, ...selection })
      : session().getMany(paths, options));
    return { zxid, nodes: nodes.map(found), truncated };
  },

  put_node: ({ path, data, parents, ttl_ms, signal }) =>
    session().put(path, data, { parents, ttlMs: ttl_ms, signal }),

  async txn({ when = [], then = [], otherwise = [], signal }) {
    const txn = {
      when: when.map(({ relation, ...comparison }) => ({ ...comparison, is: relation })),
      operations: then.map(operationOf),
      otherwise: otherwise.map(operationOf),
    };
    const { succeeded, zxid, results } = await session().txn(txn, { signal });
    return { succeeded, zxid, nodes: results.flatMap(({ node }) => (node ? [found(node)] : [])) };
  },

  async watch(command) {
    const { path, from, signal } = command;
    const start = from === undefined ? { snapshot: true } : { from: BigInt(from) };
    const watch = await session().watch(path, { scope: 'recursive', data: true, ...start, signal });
    store(command, watch);
    const snapshot = from === undefined ? ((await watch.next()).value as Transaction) : undefined;
    void report(command.id, watch);
    return (
      snapshot && { nodes: Object.fromEntries(snapshot.changes.map((it) => [it.path, it.text])) }
    );
  },

  age: ({ of }) => ({ age_ms: stored<Watch>(of).age() }),

  async cache(command) {
    store(command, await client().cache(command.path, { signal: command.signal }));
  },

  cached({ of, path }) {
    const cache = stored<Cache>(of);
    return { data: cache.get(path)?.text ?? null, age_ms: cache.age() };
  },
});
