package io.github.folkmoot;

import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * The partitions of a member, from {@link Member#own}. It is safe for many threads, and no method asks the cluster. It
 * ends with its member or its session.
 */
public final class PartitionOwner {
  /** The time for which an owner waits for the list that its follower has got first. */
  private static final Duration ADMISSION_PATIENCE = Duration.ofSeconds(5);
  /** A move is never 0, so no ticket matches a follower that is ready. */
  private static final Pattern TICKET = Pattern.compile("(\\d{1,19})\\.[1-9]\\d*\\.\\d+");

  private final Replicas replicas;
  private final Object lock;

  PartitionOwner(Replicas replicas) {
    this.replicas = replicas;
    this.lock = replicas.session.lock;
  }

  /**
   * Returns a partition if the member {@link OwnedPartition#isSafe may work} on it. That can be before its {@link
   * PartitionHandler#assigned} has returned. The process can be paused after this check, so guard your writes.
   */
  public Optional<OwnedPartition> partition(int id) {
    synchronized (lock) {
      return served(replicas.get(id));
    }
  }

  /** Returns the partition that contains a key, like {@link #partition}. */
  public Optional<OwnedPartition> partitionOf(String key) {
    long hash = KeyHash.of(key);
    synchronized (lock) {
      return served(replicas.find(key, hash));
    }
  }

  /** Returns all partitions on which the member may work, ordered by id. */
  public List<OwnedPartition> owned() {
    synchronized (lock) {
      return replicas.owned().stream().filter(OwnedPartition::isSafe)
          .sorted(Comparator.comparingInt(OwnedPartition::id)).toList();
    }
  }

  private static Optional<OwnedPartition> served(Replica replica) {
    return Optional.ofNullable(replica).map(Replica::owned).filter(OwnedPartition::isSafe);
  }

  /**
   * Returns the zxid of the map's layout, or 0 without a map. Reject a request that names a partition and carries
   * another {@link Route#layout}, because its key may belong to another partition.
   */
  public long layout() {
    synchronized (lock) {
      return replicas.layout();
    }
  }

  /**
   * Waits until the member can own nothing any more, and all its callbacks have returned.
   *
   * @throws FolkmootException with {@code member-left} or {@code session-ended}, unless the program has closed the
   *     member or its session
   */
  public void await() throws InterruptedException {
    Waits.any(Moment.NEVER, replicas.finished);
    if (!replicas.member.isClosedByProgram()) {
      throw replicas.stopped.join().copy();
    }
  }

  /**
   * Records work for a key, so that a policy can find where to split a hot range. Call it for each request, with a cost
   * in a unit of your choice. A key that the member does not own is ignored.
   *
   * <p>From the first call on, each partition without {@link OwnedPartition#reportLoad} reports its cost per second as
   * its load. Only hashes of keys leave the process.
   */
  public void recordKey(String key, long cost) {
    long hash = KeyHash.of(key);
    synchronized (lock) {
      replicas.meter.record(served(replicas.find(key, hash)).orElse(null), hash, LoadMeter.requireNotNegative(cost));
    }
  }

  /** Sets the load of the member as a whole, such as its use of the processor. It is sent every 5 s. */
  public void reportMemberLoad(long load) {
    synchronized (lock) {
      replicas.meter.setMemberLoad(LoadMeter.requireNotNegative(load));
    }
  }

  /**
   * Reports that the member's replica is useless, as after an error of its disk. An owner gets {@link
   * PartitionHandler#lost}. The cluster then <b>removes the replica, even if it is the last one</b>. So never call this
   * for an error that can pass, or for an interruption.
   *
   * <p>This method, {@link #giveBack} and {@link #unready} return at once, and do nothing if the member has no such
   * replica. For a range that was split or merged, they apply to the new ranges until its callbacks have returned.
   */
  public void fail(int id) {
    decline(id, Replica::fail);
  }

  /** Asks for the member's replica to move, as in a drain. The member keeps it until another one can take it. */
  public void giveBack(int id) {
    decline(id, replica -> replica.declines.giveBack());
  }

  /** Reports that a follower lags. It is not promoted until {@link PartitionHandler#prepare} has succeeded again. */
  public void unready(int id) {
    decline(id, replica -> {
      boolean isOwner = replica.task().token() != 0;
      if (!isOwner) {
        replica.declines.lag();
      }
    });
  }

  private void decline(int id, Consumer<Replica> mark) {
    synchronized (lock) {
      Replica named = replicas.get(id);
      if (named == null || !named.isListed() && !named.isReplaced()) {
        return;
      }
      for (Replica present : replicas.sharingKeysWith(named.partition)) {
        mark.accept(present);
        present.advance();
      }
    }
    replicas.reports.declineSoon();
  }

  /**
   * Returns the follower that has sent a {@link Preparation.Source#ticket ticket}. Call it for each request of a copy,
   * before you read the data. From then on, {@link OwnedPartition#replicate} sends each write to that follower.
   *
   * <p>The follower can get its task before the owner gets its list, so this waits for up to 5 s.
   *
   * @throws FolkmootException with {@code not-owner} if the member does not own the partition with the ticket's token,
   *     with {@code no-answer} if it has no such follower, or with {@code bad-arguments}
   */
  public Follower admitCopy(int id, String ticket) throws InterruptedException {
    Matcher parts = TICKET.matcher(ticket);
    if (!parts.matches()) {
      throw new FolkmootException(Codes.BAD_ARGUMENTS,
          String.format("invalid ticket \"%.80s\": pass that of the follower's preparation", ticket));
    }
    long token = Long.parseUnsignedLong(parts.group(1));
    Moment limit = Moment.after(ADMISSION_PATIENCE);
    while (true) {
      CompletableFuture<?> changed;
      synchronized (lock) {
        Replica replica = replicas.get(id);
        OwnedPartition owned = replica == null ? null : replica.owned();
        boolean isOwner = owned != null && owned.token() == token && owned.isOwned();
        for (Follower follower : isOwner ? replica.followers() : List.<Follower>of()) {
          if (ticket.equals(Preparation.ticket(token, follower.preparation(), follower.incarnation()))) {
            return follower;
          }
        }
        boolean hasLaterToken = replica != null && replica.task().token() > token;
        if (hasLaterToken || limit.hasPassed() || !replicas.isActive()) {
          throw isOwner ? unlisted(id, ticket) : OwnedPartition.notOwner(id, token);
        }
        changed = replicas.nextChange();
      }
      Waits.any(limit, changed, replicas.stopped);
    }
  }

  private static FolkmootException unlisted(int id, String ticket) {
    return new FolkmootException(Codes.NO_ANSWER, "partition " + id + " has no follower with the ticket " + ticket
        + ": that preparation has ended, or this member's list is old").asRetryable();
  }
}
