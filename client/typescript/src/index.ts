/**
 * The client of Folkmoot, a coordination kernel. Begin with {@link Client}.
 *
 * Tokens and zxids are `bigint`, and durations are milliseconds. Each call that waits takes a
 * `signal`, and fails with a {@link FolkmootError}.
 *
 * @packageDocumentation
 */

export type { CallOptions } from './async.js';
export type { Cache, CachedNode } from './cache.js';
export { Client } from './client.js';
export { codes } from './codes.js';
export { configFromContext, configFromEnvironment, type Config } from './config.js';
export type { Consumer, ItemWork } from './consume.js';
export type { LocalCopy } from './copy.js';
export type { Candidate, Election, Leader, Leadership } from './election.js';
export { FolkmootError, type ErrorFacts } from './errors.js';
export type { Grant, ReleaseOptions } from './grant.js';
export * from './groups.js';
export type { Hold } from './holding.js';
export { parseJson, stringifyJson, type Integer } from './json.js';
export type { Campaign, LeaderWork } from './lead.js';
export type { Guard, Tenure } from './lease.js';
export type { Lock, LockOptions, PermitOptions, Semaphore, TryOptions } from './locks.js';
export type { Logger } from './log.js';
export type {
  Comparison,
  Creating,
  Expiring,
  GuardedOptions,
  Node,
  Nodes,
  Operation,
  ReadOptions,
  Stat,
  TreeOptions,
  Txn,
  TxnResult,
  Versioned,
  WithParents,
  Written,
} from './nodes.js';
export type { Delivery, PutOptions, Queue, QueueLength, TakeOptions } from './queue.js';
export type { Barrier, Counter, Latch, Participant, RateLimit } from './recipes.js';
export type { Session, SessionState } from './session.js';
export type { Data, Value } from './values.js';
export type { Change, Transaction, Watch, WatchOptions } from './watch.js';
