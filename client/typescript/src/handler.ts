import type { Partition } from './keys.js';
import type { OwnedPartition } from './partition.js';

/**
 * The functions of a program that owns partitions. Each is optional, and can be async.
 *
 * The functions of one partition run one after the other, and those of different partitions run
 * concurrently. After a split or a merge, `serve` runs immediately for a new range. Its other
 * functions, and its release, wait for those of the former ranges.
 *
 * `drop`, `split` and `merge` can also run for a replica for which no other function has run, such
 * as one of a former incarnation.
 */
export interface PartitionHandler {
  /**
   * Works on a partition that this member owns. When `stop` aborts, finish or hand over the work
   * before the partition's `leaseSignal` aborts, and return. The member releases the partition when
   * `stop` has aborted and this function has returned.
   *
   * The `code` of `stop.reason` is `revoked`, `jeopardy`, `grant-lost`, `member-left` or
   * `session-ended`. If the session recovers from jeopardy, this runs again with the same token.
   *
   * A flush is safe until `leaseSignal` aborts, whatever the code is. At a leave or a close of the
   * owner, the code is `member-left`, and the member keeps the partition for the rest of its lease
   * while this runs. If the cluster has removed the member, `leaseSignal` has aborted already.
   *
   * If this throws before its stop, it runs again after a growing pause. From the third failure in
   * a row, the member asks the cluster to move the partition, and keeps its data.
   */
  serve?(partition: OwnedPartition, stop: AbortSignal): unknown;

  /**
   * Brings a replica up to date, if the map requires readiness. If this throws, it runs again.
   * `stop` aborts if the replica is no longer needed, or must be prepared from another source.
   */
  prepare?(partition: Partition, preparation: Preparation, stop: AbortSignal): unknown;

  /**
   * Begins to keep a ready replica up to date that this member does not own, and returns. If the
   * replica falls behind, `prepare` runs again when its turn has come. Keep the data meanwhile.
   */
  follow?(partition: Partition): unknown;

  /**
   * Frees the data of a replica that the cluster has removed. The end of the member drops nothing,
   * because its next incarnation can use the data.
   */
  drop?(partition: Partition): unknown;

  /**
   * Lets the replica of a range count for its parts. After several changes at once, a part can
   * reach beyond the range, and hashes can be in no part. Free only the data of those hashes.
   */
  split?(partition: Partition, parts: Partition[]): unknown;

  /** Lets the replica of a range count for the whole into which it was merged. Keep its data. */
  merge?(partition: Partition, whole: Partition): unknown;

  /**
   * Receives all replicas under the member's id, also those of former incarnations, so that you can
   * delete all other data. Compare keys, not ids, because ranges can have been split or merged.
   *
   * This runs once, as soon as the group has a map, and no other function runs before it has
   * returned. When `stop` aborts, stop deleting: the data can belong to the next incarnation.
   */
  started?(replicas: Partition[], stop: AbortSignal): unknown;
}

/** The starting point of `prepare`: copy from the source, or else open your own data. */
export interface Preparation {
  /**
   * The state of your own data. A replica is `empty` if it was never ready, `behind` if it can have
   * missed writes, and `current` if it has the last owner's data.
   */
  readonly data: 'empty' | 'behind' | 'current';
  /** The owner to copy from, if the partition has one. */
  readonly source?: { readonly member: string; readonly address: string; readonly token: bigint };
  /** The value to send to the source with each request, for its `admitCopy`. */
  readonly ticket?: string;
}
