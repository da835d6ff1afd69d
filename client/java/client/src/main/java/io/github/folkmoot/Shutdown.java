package io.github.folkmoot;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/**
 * The shutdown of a service or a client. Once it has begun, it limits each <i>ending step</i>: a wait until the
 * cluster confirms the end of a delivery, a grant, a membership or a session.
 */
final class Shutdown {
  /** That of the service whose work runs in this thread. It limits that work's steps in other sessions too. */
  static final ScopedValue<Shutdown> OF_WORK = ScopedValue.newInstance();

  final CompletableFuture<Budgets.Budget> begun = new CompletableFuture<>();

  /** Complete once the work of the service has begun to close the client. */
  final CompletableFuture<Void> closesClient = new CompletableFuture<>();
  private final Budgets budgets;
  private final Duration gap;

  private Shutdown(Budgets budgets, Duration gap) {
    this.budgets = budgets;
    this.gap = gap;
  }

  /** After a second in which no step has waited, the shutdown of a further service counts as a new one. */
  static Shutdown forService(Budgets budgets) {
    return new Shutdown(budgets, Duration.ofSeconds(1));
  }

  /** A client's close is the last part of the shutdowns before it, however long the program has worked since. */
  static Shutdown forClient(Budgets budgets) {
    return new Shutdown(budgets, Moment.NEVER.left());
  }

  void begin() {
    if (!begun.isDone()) {
      begun.complete(budgets.forShutdown(gap));
    }
  }

  /** Waits until a step has ended, the limit has passed or the shutdown's budget is spent. */
  void awaitStep(CompletableFuture<?> step, Moment limit) {
    if (Waits.anyUninterruptibly(limit, step, begun) && !step.isDone()) {
      begun.join().await(step, limit);
      if (!step.isDone()) {
        begun.join().warnIfSpent();
      }
    }
  }

  /**
   * Does the same as {@link #awaitStep} in a thread of the program, whose shutdown can come before this one. It begins
   * with the thread's interruption, or with the client's close, which first waits for the services.
   */
  void awaitCallersStep(CompletableFuture<?> step, Moment limit, CompletableFuture<?> closeBegun) {
    try {
      if (!Waits.any(limit, step, begun, closeBegun)) {
        return;
      }
    } catch (InterruptedException _) {
      Thread.currentThread().interrupt();
    }
    // A service interrupts its work after a loss too, which must not spend the budget.
    if (begun.isDone() || OF_WORK.isBound() && !closeBegun.isDone()) {
      awaitStep(step, limit);
    } else if (!step.isDone()) {
      // This step closes no session, and its caller gets an error. So it logs nothing.
      budgets.forShutdown(Moment.NEVER.left()).await(step, limit);
    }
  }
}
