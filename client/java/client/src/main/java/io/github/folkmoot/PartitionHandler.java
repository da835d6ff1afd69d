package io.github.folkmoot;

import java.util.List;

/**
 * The callbacks of a member that owns partitions. Pass a handler to {@link Member#own}.
 *
 * <p>The callbacks of one partition run one after the other. Those of different partitions run concurrently. Each
 * {@link #revoked} and {@link #lost} gets a virtual thread at once. {@link #assigned} has up to 64 threads, and so have
 * {@link #prepare} and all others together. So do lasting work in threads of your own. A callback must not close its
 * member, its session or its client, because that waits for the callback. The library logs its exceptions.
 *
 * <p>The library can interrupt {@code assigned}, {@code revoked}, {@code started} and {@code prepare}. <b>That closes a
 * {@link java.nio.channels.FileChannel} in use for all threads</b>, so do not share one with them. It need not end a
 * read from a {@link java.net.Socket}, so give that a timeout.
 *
 * <p>After a split or a merge, {@code assigned} runs at once for a new range. Its other callbacks, and its release,
 * wait for those of the former ranges.
 */
public interface PartitionHandler {
  /**
   * Starts the work on a partition that the member now owns. Either {@link #revoked} or {@link #lost} follows. If the
   * partition is lost meanwhile, the thread is interrupted.
   *
   * <p>After an exception, {@code lost} runs, and then this again, with pauses from 0.1 to 10 s. From the third failure
   * in a row, the cluster moves the partition if another member can take it. No data is given up.
   */
  void assigned(OwnedPartition partition) throws Exception;

  /**
   * Finishes the work on a partition that moves, or whose member stops. Guarded writes still succeed. The partition is
   * released when this returns. If it throws, or is interrupted because the lease ends soon, {@link #lost} follows.
   */
  void revoked(OwnedPartition partition) throws Exception;

  /**
   * Stops the work on a partition immediately. Do not delete its data. If this outlasts the lease, the library logs an
   * overrun. After jeopardy, the session can recover, and {@link #assigned} then runs again with the same token.
   */
  void lost(OwnedPartition partition) throws Exception;

  /**
   * Lists the member's replicas, including those from before a restart. You can delete the data of all other keys.
   * Compare keys, not ids, because ranges can have been split or merged.
   *
   * <p>This runs once, as soon as the group has a map, and before all other callbacks. If the membership ends first,
   * the thread is interrupted. Stop deleting then, because the data can belong to the member's next incarnation.
   */
  default void started(List<Partition> replicas) throws Exception {}

  /**
   * Brings a replica up to date. Returning reports it as ready. After an exception, this runs again, with pauses from
   * 0.1 to 10 s. The thread is interrupted if the replica is no longer needed, or must copy from another source.
   */
  default void prepare(Partition partition, Preparation preparation) throws Exception {}

  /** Begins to keep a ready replica up to date, which the member does not own. This can follow its ownership. */
  default void follow(Partition partition) throws Exception {}

  /**
   * Frees the data of a replica that the cluster has removed. That can be one which was never prepared. The end of the
   * member drops nothing, because its next incarnation can use the data.
   */
  default void dropped(Partition partition) throws Exception {}

  /**
   * Reports that a replica now counts for these parts, in the order of their hashes. After several changes at once, a
   * part can reach beyond the partition, and hashes can be in no part: free only the data of those.
   */
  default void split(Partition partition, List<Partition> parts) throws Exception {}

  /** Reports that a replica now counts for a larger range, so keep its data. This runs for each former range. */
  default void merged(Partition partition, Partition whole) throws Exception {}
}
