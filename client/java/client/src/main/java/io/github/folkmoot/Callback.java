package io.github.folkmoot;

import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;

/** One call of a {@link PartitionHandler}, which is skipped or interrupted when it is no longer wanted. */
final class Callback {
  private static final int THREADS_PER_POOL = 64;

  /** The program's code. */
  interface Body {
    void run() throws Exception;
  }

  /** The end of a call. {@code INTERRUPTED} also covers a call that has ignored its interruption. */
  enum Outcome { SUCCEEDED, FAILED, INTERRUPTED, SKIPPED }

  private final Object lock;
  private final BooleanSupplier isWanted;
  private final Consumer<Outcome> then;
  private Thread thread;
  private boolean isCancelled;

  /** Creates a call. {@code isWanted} and {@code then} run under the lock, and {@code then} runs once. */
  Callback(Object lock, BooleanSupplier isWanted, Consumer<Outcome> then) {
    this.lock = lock;
    this.isWanted = isWanted;
    this.then = then;
  }

  /** Returns a bounded pool. Its threads end when they are idle, so it needs no shutdown. */
  static Executor pool(ThreadFactory threads) {
    var pool = new ThreadPoolExecutor(
        THREADS_PER_POOL, THREADS_PER_POOL, 10, TimeUnit.SECONDS, new LinkedBlockingQueue<>(), threads);
    pool.allowCoreThreadTimeOut(true);
    return pool;
  }

  /** Makes the call in this thread. {@code name} and {@code subject} describe it in the log. */
  void run(String name, Object subject, Body body) {
    synchronized (lock) {
      cancelIfUnwanted();
      if (isCancelled) {
        return;
      }
      thread = Thread.currentThread();
    }
    Throwable failure = null;
    try {
      body.run();
    } catch (Throwable thrown) {
      // An Error must not leave the partition without its next callback either.
      failure = thrown;
    }
    Outcome outcome;
    synchronized (lock) {
      outcome = isCancelled ? Outcome.INTERRUPTED : failure == null ? Outcome.SUCCEEDED : Outcome.FAILED;
      isCancelled = true;
      Thread.interrupted();
      then.accept(outcome);
    }
    if (outcome == Outcome.FAILED) {
      Client.LOG.warn("the callback `{}` has failed for {}", name, subject, failure);
    }
  }

  /** Returns whether the call has got its thread. Hold the lock. */
  boolean hasBegun() {
    return thread != null;
  }

  /** Interrupts a call that is no longer wanted, or ends it at once if it waits for a thread. Hold the lock. */
  void cancelIfUnwanted() {
    if (isCancelled || isWanted.getAsBoolean()) {
      return;
    }
    isCancelled = true;
    if (thread == null) {
      then.accept(Outcome.SKIPPED);
    } else {
      thread.interrupt();
    }
  }
}
