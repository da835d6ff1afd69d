package io.github.folkmoot;

import java.util.Arrays;
import java.util.Collection;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/** Waits for signals, which are futures. Their callbacks can run under a session's lock, so they must not block. */
final class Waits {
  private Waits() {}

  /** Waits until one of the signals is complete. Returns false if the limit passes first. */
  static boolean any(Moment limit, CompletableFuture<?>... signals) throws InterruptedException {
    if (isAnyDone(signals)) {
      return true;
    }
    CountDownLatch latch = new CountDownLatch(1);
    CompletableFuture<Void> over = new CompletableFuture<>();
    whenAny(over, latch::countDown, signals);
    try {
      return latch.await(limit.left().toNanos(), TimeUnit.NANOSECONDS);
    } finally {
      over.complete(null);
    }
  }

  /** Does the same as {@link #any}, but leaves an interruption to the thread's next wait. */
  static boolean anyUninterruptibly(Moment limit, CompletableFuture<?>... signals) {
    boolean wasInterrupted = false;
    try {
      while (true) {
        try {
          return any(limit, signals);
        } catch (InterruptedException _) {
          wasInterrupted = true;
        }
      }
    } finally {
      if (wasInterrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }

  /** Runs an action at the first signal. Complete {@code over} to cancel that, or a lasting signal would keep it. */
  static void whenAny(CompletableFuture<?> over, Runnable action, CompletableFuture<?>... signals) {
    CompletableFuture<?>[] all = Arrays.copyOf(signals, signals.length + 1);
    all[signals.length] = over;
    CompletableFuture.anyOf(all).whenComplete((_, _) -> {
      if (!over.isDone()) {
        action.run();
      }
    });
  }

  static CompletableFuture<Void> all(Collection<? extends CompletableFuture<?>> signals) {
    return CompletableFuture.allOf(signals.toArray(new CompletableFuture<?>[0]));
  }

  /** Returns the result of a future that is complete, or throws its error with the caller's stack trace. */
  static <T> T result(CompletableFuture<T> done) {
    try {
      return done.join();
    } catch (CompletionException e) {
      throw e.getCause() instanceof FolkmootException error ? error.copy() : e;
    }
  }

  static void checkInterruption() throws InterruptedException {
    if (Thread.interrupted()) {
      throw new InterruptedException();
    }
  }

  private static boolean isAnyDone(CompletableFuture<?>... signals) {
    return Arrays.stream(signals).anyMatch(CompletableFuture::isDone);
  }
}
