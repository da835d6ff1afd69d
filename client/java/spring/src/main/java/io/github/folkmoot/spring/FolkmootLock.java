package io.github.folkmoot.spring;

import io.github.folkmoot.Client;
import io.github.folkmoot.Codes;
import io.github.folkmoot.FolkmootException;
import io.github.folkmoot.Grant;
import java.time.Duration;
import java.util.ConcurrentModificationException;
import java.util.Optional;
import java.util.concurrent.ConcurrentMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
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

  private final Client client;
  private final String mount;
  private final String name;
  /** The held locks of the whole registry. */
  private final ConcurrentMap<Holder, Holding> holdings;

  /** Includes the thread, because another thread can get a lost lock before its former holder unlocks it. */
  record Holder(String name, Thread thread) {
  }

  /** A grant, and how often its thread must unlock it. */
  record Holding(Grant grant, long depth) {
  }

  private interface Attempt {
    boolean run() throws InterruptedException;
  }

  FolkmootLock(Client client, String mount, String name, ConcurrentMap<Holder, Holding> holdings) {
    this.client = client;
    this.mount = mount;
    this.name = name;
    this.holdings = holdings;
  }

  /**
   * Returns the grant with which the calling thread holds the lock. Do not close it: call {@link #unlock}.
   *
   * @throws IllegalMonitorStateException if the thread has not taken the lock
   */
  public Grant grant() {
    return ownHolding().grant();
  }

  /**
   * Waits for the lock. After an interruption, it waits again at the end of the queue.
   *
   * @throws FolkmootException if the client cannot open a session, or the cluster refuses the request
   */
  @Override
  public void lock() {
    uninterruptibly(() -> {
      lockInterruptibly();
      return true;
    });
  }

  @Override
  public void lockInterruptibly() throws InterruptedException {
    if (!reenter()) {
      holdings.put(holder(), new Holding(client.lock(mount, name), 1));
    }
  }

  /** Takes the lock if it is free. This waits for the cluster's reply, and returns false if there is none. */
  @Override
  public boolean tryLock() {
    return uninterruptibly(() -> tryLock(0, TimeUnit.SECONDS));
  }

  /** Waits for the lock up to a time limit. Also returns false if the cluster is unavailable. */
  @Override
  public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
    if (reenter()) {
      return true;
    }
    try {
      Optional<Grant> grant = client.tryLock(mount, name, Duration.ofNanos(Math.max(0, unit.toNanos(time))));
      grant.ifPresent(it -> holdings.put(holder(), new Holding(it, 1)));
      return grant.isPresent();
    } catch (FolkmootException e) {
      boolean isOutage = e.retryable() || e.outcomeUnknown();
      if (!isOutage) {
        throw e;
      }
      LOG.warn("cannot take {}: {}", this, e.getMessage());
      return false;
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
    Holding holding = ownHolding();
    if (holding.depth() > 1) {
      holdings.put(holder(), new Holding(holding.grant(), holding.depth() - 1));
      return;
    }
    holdings.remove(holder());
    try {
      holding.grant().close();
    } catch (FolkmootException e) {
      if (e.is(Codes.GRANT_LOST) || e.is(Codes.SESSION_ENDED)) {
        throw new ConcurrentModificationException(
            this + " was lost before its release: check the data that it protects, which others can have changed", e);
      }
      if (!e.outcomeUnknown()) {
        throw e;
      }
      // The work has ended under the lock, so it must not appear to have failed. The session completes the release.
      LOG.warn("the release of {} is delayed: {}", this, e.getMessage());
    }
  }

  /** Throws an {@link UnsupportedOperationException}. */
  @Override
  public Condition newCondition() {
    throw new UnsupportedOperationException("a lock in a cluster has no conditions");
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof FolkmootLock lock && lock.holdings == holdings && lock.name.equals(name);
  }

  @Override
  public int hashCode() {
    return name.hashCode();
  }

  @Override
  public String toString() {
    return "the lock " + mount + "/" + name;
  }

  /** Takes the lock once more if the thread holds it, and returns whether it does. */
  private boolean reenter() throws InterruptedException {
    if (Thread.interrupted()) {
      throw new InterruptedException();
    }
    Holding holding = holdings.get(holder());
    if (holding == null) {
      return false;
    }
    // After a mere `false`, a LockRegistryLeaderInitiator would never unlock, and could block all other candidates.
    if (!holding.grant().isSafe()) {
      throw new ConcurrentModificationException(this + " is lost or about to be lost: stop your work, and unlock it");
    }
    holdings.put(holder(), new Holding(holding.grant(), holding.depth() + 1));
    return true;
  }

  private Holder holder() {
    return new Holder(name, Thread.currentThread());
  }

  private Holding ownHolding() {
    Holding holding = holdings.get(holder());
    if (holding == null) {
      throw new IllegalMonitorStateException("this thread does not hold " + this);
    }
    return holding;
  }

  private static boolean uninterruptibly(Attempt attempt) {
    boolean isInterrupted = false;
    try {
      while (true) {
        try {
          return attempt.run();
        } catch (InterruptedException _) {
          isInterrupted = true;
        }
      }
    } finally {
      if (isInterrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }
}
