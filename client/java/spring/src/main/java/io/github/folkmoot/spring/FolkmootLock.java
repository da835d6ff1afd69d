package io.github.folkmoot.spring;

import io.github.folkmoot.Client;
import io.github.folkmoot.Codes;
import io.github.folkmoot.FolkmootException;
import io.github.folkmoot.Grant;
import java.time.Duration;
import java.util.ConcurrentModificationException;
import java.util.concurrent.ConcurrentMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * A lock of a {@link FolkmootLockRegistry}. It belongs to the thread that has taken it, and is reentrant.
 *
 * <p>A thread can lose the lock while it works, for example if its process is cut off from the cluster. The lock does
 * not interrupt the thread then, because code that is written for {@link Lock} does not expect that. Instead:
 *
 * <ul>
 *   <li>The last {@link #unlock} throws a {@link ConcurrentModificationException} if another holder can have
 *       overlapped, as with Spring's registries for JDBC and Redis.
 *   <li>Taking the lock again throws the same as soon as the holder should stop. A
 *       {@code LockRegistryLeaderInitiator} then gives up its leadership.
 *   <li>The {@link #grant} has the fencing token and the guard, and can stop the work earlier.
 * </ul>
 */
public final class FolkmootLock implements Lock {
  private static final Logger LOG = LoggerFactory.getLogger(FolkmootLock.class);
  /** The wait of {@link #tryLock()}, as in {@code ZookeeperLockRegistry}. */
  private static final long TRY_SECONDS = 1;
  private static final Duration OUTAGE_PAUSE = Duration.ofSeconds(1);

  private final Client client;
  private final String mount;
  private final String name;
  /** The locks of the whole registry that a thread holds or awaits. */
  private final ConcurrentMap<String, Turn> turns;

  /**
   * The local part of a lock. Only its holder asks the cluster, so any number of threads can wait. It also keeps the
   * threads of this process apart after a loss of the grant.
   */
  static final class Turn {
    private final ReentrantLock local = new ReentrantLock(true);
    /** The holds and the waits. It changes only within {@code compute}. */
    private int uses;
    private Grant grant;
  }

  FolkmootLock(Client client, String mount, String name, ConcurrentMap<String, Turn> turns) {
    this.client = client;
    this.mount = mount;
    this.name = name;
    this.turns = turns;
  }

  /**
   * Returns the grant with which the calling thread holds the lock. Do not close it: call {@link #unlock}.
   *
   * @throws IllegalMonitorStateException if the thread has not taken the lock
   */
  public Grant grant() {
    return ownTurn().grant;
  }

  /**
   * Waits for the lock, also through an outage.
   *
   * @throws IllegalStateException if the thread is interrupted before it has the lock, like the locks of
   *     {@code ZookeeperLockRegistry}. The thread keeps its interrupt status.
   * @throws FolkmootException if the cluster refuses the request, or the client is closed
   */
  @Override
  public void lock() {
    // The holder does not wait, so it can take the lock again while it cleans up after an interruption.
    boolean isInterrupted = isOwn(turns.get(name)) && Thread.interrupted();
    try {
      lockInterruptibly();
    } catch (InterruptedException e) {
      isInterrupted = true;
      throw new IllegalStateException("the wait for " + this + " was interrupted", e);
    } finally {
      if (isInterrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }

  @Override
  public void lockInterruptibly() throws InterruptedException {
    while (!tryLock(Long.MAX_VALUE, TimeUnit.NANOSECONDS)) {
      Thread.sleep(OUTAGE_PAUSE);
    }
  }

  /**
   * Waits for the lock for a second, like the locks of {@code ZookeeperLockRegistry}. If the thread is interrupted,
   * this returns false, and the thread keeps its interrupt status.
   */
  @Override
  public boolean tryLock() {
    try {
      return tryLock(TRY_SECONDS, TimeUnit.SECONDS);
    } catch (InterruptedException _) {
      Thread.currentThread().interrupt();
      return false;
    }
  }

  /**
   * Waits for the lock up to a time limit. Also returns false if the cluster is unavailable. With zero, it does not
   * join the lock's queue, but waits for the cluster's reply.
   */
  @Override
  public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
    long began = System.nanoTime();
    long nanos = Math.max(0, unit.toNanos(time));
    Turn turn = countUse(1);
    boolean hasTurn = false;
    boolean isTaken = false;
    try {
      hasTurn = turn.local.tryLock(nanos, TimeUnit.NANOSECONDS);
      // A limit must not shrink to zero, which waits longer for a reply.
      long left = Math.max(nanos - (System.nanoTime() - began), Math.min(nanos, 1));
      isTaken = hasTurn && takeGrant(turn, Duration.ofNanos(left));
      return isTaken;
    } finally {
      if (!isTaken) {
        if (hasTurn) {
          turn.local.unlock();
        }
        countUse(-1);
      }
    }
  }

  /**
   * Releases the lock, once the thread has called this as often as it has taken the lock.
   *
   * @throws IllegalMonitorStateException if the thread has not taken the lock
   * @throws ConcurrentModificationException if the lock was lost before this release. The thread can take it anew.
   */
  @Override
  public void unlock() {
    Turn turn = ownTurn();
    try {
      if (turn.local.getHoldCount() == 1) {
        release(turn.grant);
      }
    } finally {
      turn.local.unlock();
      countUse(-1);
    }
  }

  /** Throws an {@link UnsupportedOperationException}. */
  @Override
  public Condition newCondition() {
    throw new UnsupportedOperationException("a lock in a cluster has no conditions");
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof FolkmootLock lock && lock.turns == turns && lock.name.equals(name);
  }

  @Override
  public int hashCode() {
    return name.hashCode();
  }

  @Override
  public String toString() {
    return "the lock " + mount + "/" + name;
  }

  /** Gets the grant for the thread that has the turn, or checks the one that it has. */
  private boolean takeGrant(Turn turn, Duration limit) throws InterruptedException {
    if (turn.local.getHoldCount() > 1) {
      // After a mere `false`, a LockRegistryLeaderInitiator would never unlock, and could block all other candidates.
      if (!turn.grant.isSafe()) {
        throw new ConcurrentModificationException(this + " is lost or about to be lost: stop your work, and unlock it");
      }
      return true;
    }
    try {
      turn.grant = client.tryLock(mount, name, limit).orElse(null);
      return turn.grant != null;
    } catch (FolkmootException e) {
      boolean isOutage = e.retryable() || e.outcomeUnknown() && !e.is(Codes.BAD_REPLY);
      if (!isOutage) {
        throw e;
      }
      LOG.warn("cannot take {}: {}", this, e.getMessage());
      return false;
    }
  }

  private void release(Grant grant) {
    boolean hadLease = grant.hasLease();
    try {
      grant.close();
    } catch (FolkmootException e) {
      boolean hasSessionEnded = e.is(Codes.SESSION_ENDED);
      if (e.is(Codes.GRANT_LOST) || hasSessionEnded && !hadLease) {
        throw new ConcurrentModificationException(
            this + " was lost before its release: check the data that it protects, which others can have changed", e);
      }
      if (!e.outcomeUnknown() && !hasSessionEnded) {
        throw e;
      }
      // The work has ended under the lock, so it must not appear to have failed. The session or its end frees the lock.
      LOG.warn("the release of {} is not confirmed: {}", this, e.getMessage());
    }
  }

  /** Changes the number of uses. The registry keeps the turn only while it has one. */
  private Turn countUse(int change) {
    return turns.compute(name, (_, known) -> {
      Turn turn = known == null ? new Turn() : known;
      turn.uses += change;
      return turn.uses == 0 ? null : turn;
    });
  }

  private Turn ownTurn() {
    Turn turn = turns.get(name);
    if (!isOwn(turn)) {
      throw new IllegalMonitorStateException("this thread does not hold " + this);
    }
    return turn;
  }

  private static boolean isOwn(Turn turn) {
    return turn != null && turn.local.isHeldByCurrentThread();
  }
}
