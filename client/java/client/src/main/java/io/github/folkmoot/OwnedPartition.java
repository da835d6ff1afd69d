package io.github.folkmoot;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/**
 * One period for which a member owns a partition, from {@link PartitionHandler#assigned} until {@link
 * PartitionHandler#revoked} or {@link PartitionHandler#lost}. It is safe for many threads.
 */
public final class OwnedPartition {
  private static final Duration DEFAULT_PATIENCE = Duration.ofSeconds(2);

  /** The program's way to pass one write to a follower. */
  @FunctionalInterface
  public interface Sender {
    /**
     * Returns only when this incarnation of the follower has the write. It runs in a virtual thread, which is
     * interrupted when the send is no longer needed. <b>That closes a socket or a {@code FileChannel} in use for all
     * threads</b>, so do not share one with it. If your I/O ignores interruptions, give it a timeout.
     */
    void send(Follower follower) throws Exception;
  }

  /** It stops only at a loss. A revocation just ends its extensions, so {@code revoked} can still write. */
  final Tenure tenure;
  /** Completes when the last callback has returned. */
  final CompletableFuture<Void> finished = new CompletableFuture<>();
  final Replicas replicas;
  private final Replica replica;
  private final long token;
  private volatile boolean isRevoked;

  OwnedPartition(Replicas replicas, Replica replica, Tenure tenure) {
    this.replicas = replicas;
    this.replica = replica;
    this.tenure = tenure;
    this.token = replica.task().token();
  }

  /** Returns the partition's id. */
  public int id() {
    return replica.partition.id();
  }

  /** Returns the partition, with its keys. */
  public Partition partition() {
    return replica.partition;
  }

  /** Returns the fencing token, for resources outside the cluster. Later owners have higher ones. */
  public long token() {
    return token;
  }

  /** Returns a guard with which the cluster refuses writes once the ownership has ended. */
  public Guard guard() {
    return new Guard(replicas.member.group.path + "/owners/" + id(), token);
  }

  /**
   * Returns whether you may begin work on the partition: it is neither revoked nor lost. This reads the clock, so it is
   * right even after a pause. The process can be paused after the check, so guard your writes.
   */
  public boolean isSafe() {
    return !isRevoked && isOwned();
  }

  /** Returns whether you may finish work. Unlike {@link #isSafe}, this stays true while {@code revoked} runs. */
  public boolean isOwned() {
    return tenure.isSafe();
  }

  /** Sets the partition's load, in a unit of your choice, for policies such as load-aware. It is sent every 5 s. */
  public void reportLoad(long load) {
    synchronized (replicas.session.lock) {
      replicas.meter.setLoad(this, LoadMeter.requireNotNegative(load));
    }
  }

  /**
   * Returns the replicas that each write must reach, without asking the cluster. Most stores need only {@link
   * #replicate}.
   *
   * @throws FolkmootException with {@code not-owner} unless {@link #isOwned}
   */
  public Followers followers() {
    synchronized (replicas.session.lock) {
      if (!isOwned()) {
        throw notOwner(id(), token);
      }
      return new Followers(token, replica.followers(), replicas.minReplicas());
    }
  }

  /** Returns the followers as soon as they differ from {@code known}. It fails like {@link #followers}. */
  public Followers awaitFollowers(Followers known) throws InterruptedException {
    while (true) {
      CompletableFuture<?> changed = nextChange();
      Followers present = followers();
      if (!present.equals(known)) {
        return present;
      }
      Waits.any(Moment.NEVER, changed, tenure.stopped);
    }
  }

  /** Passes a write to all followers, with a patience of 2 s. See {@link #replicate(Duration, Sender)}. */
  public void replicate(Sender sender) throws InterruptedException {
    replicate(DEFAULT_PATIENCE, sender);
  }

  /**
   * Passes a write to all followers. Apply it to your own disk first, and acknowledge it only if this returns. After
   * any exception, the write can survive or be lost.
   *
   * <p>The sender runs for all followers concurrently, also for those that join meanwhile. It runs again after an
   * exception, so a follower can get a write twice. A follower that lacks the write after the patience is {@link
   * #withdraw withdrawn}.
   *
   * @throws FolkmootException with {@code too-few-replicas} if fewer ready replicas have the write than the map
   *     requires, or with {@code not-owner}
   */
  public void replicate(Duration patience, Sender sender) throws InterruptedException {
    new Replication(this, patience, sender).run();
  }

  /**
   * Lets the cluster record that a follower is outdated, because it does not answer. The writes that you had applied
   * before this call can then skip it. It returns through another copy.
   *
   * @throws FolkmootException with {@code too-few-replicas} if the partition needs that replica, or with {@code
   *     not-owner}
   */
  public void withdraw(Follower follower) throws InterruptedException {
    // The cluster would refuse the withdrawals of all callers.
    if (follower.member().equals(replicas.member.id())) {
      throw new FolkmootException(Codes.BAD_ARGUMENTS, "an owner cannot withdraw itself: name a follower");
    }
    if (isOwned()) {
      CompletableFuture<Void> recorded = replicas.withdrawals.add(this, follower, null);
      try {
        Waits.any(Moment.NEVER, recorded, tenure.stopped);
        if (recorded.isDone()) {
          Waits.result(recorded);
          return;
        }
      } finally {
        recorded.cancel(false);
      }
    }
    throw notOwner(id(), token);
  }

  @Override
  public String toString() {
    return partition() + " with the token " + token;
  }

  void revoke() {
    isRevoked = true;
  }

  boolean isRevoked() {
    return isRevoked;
  }

  CompletableFuture<?> nextChange() {
    synchronized (replicas.session.lock) {
      return replicas.nextChange();
    }
  }

  static FolkmootException notOwner(int id, long token) {
    return new FolkmootException(Codes.NOT_OWNER,
        "this member does not own partition " + id + " with the token " + token + ": ask the present owner");
  }

  static FolkmootException tooFewReplicas(int id) {
    return new FolkmootException(Codes.TOO_FEW_REPLICAS,
        "too few ready replicas of partition " + id + " are reachable: do not acknowledge the write").asRetryable();
  }
}
