package io.github.folkmoot;

import java.util.concurrent.CompletableFuture;

/** The interruption of a thread at a signal. After the close, the thread is safe from it. */
final class Interruption implements AutoCloseable {
  private final Thread thread = Thread.currentThread();
  private final CompletableFuture<Void> over = new CompletableFuture<>();

  private Interruption() {}

  /** Interrupts the calling thread at the first of these signals. */
  static Interruption at(CompletableFuture<?>... signals) {
    Interruption interruption = new Interruption();
    Waits.whenAny(interruption.over, interruption::interrupt, signals);
    return interruption;
  }

  boolean isForCaller() {
    return thread == Thread.currentThread();
  }

  private synchronized void interrupt() {
    if (!over.isDone()) {
      thread.interrupt();
    }
  }

  @Override
  public synchronized void close() {
    over.complete(null);
  }
}
