package io.github.folkmoot;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/** Shares the shutdown timeout among the shutdowns of a client's services and its close. */
final class Budgets {
  /** The time within which a step costs nothing, so that a working cluster can answer any number of them. */
  private static final Duration FREE_WAIT = Duration.ofSeconds(1);

  private final Duration timeout;
  private Budget latest;

  Budgets(Duration timeout) {
    this.timeout = timeout;
  }

  /** Returns the budget of the other shutdowns, unless the cluster has answered since, or it was idle for the gap. */
  synchronized Budget forShutdown(Duration gap) {
    if (latest == null || latest.isOld(gap)) {
      latest = new Budget();
    }
    return latest;
  }

  /** Records a lease or a write's reply. Both come from the leader, so the cluster has no outage. */
  synchronized void recordRecovery() {
    if (latest != null) {
      latest.hasRecovered = true;
    }
  }

  /** The time for which ending steps can still wait for the cluster. Steps that wait at the same time count once. */
  final class Budget {
    private final CompletableFuture<Void> spent = new CompletableFuture<>();
    private Duration used = Duration.ZERO;
    /** The steps that have waited for longer than is free, and still do. */
    private int slowSteps;
    /** The moment up to which {@code used} is complete. */
    private Moment chargedAt = Moment.now();
    private boolean hasRecovered;
    private boolean hasWarned;

    /** Waits until a step has ended, the limit has passed or the budget is spent. */
    void await(CompletableFuture<?> step, Moment limit) {
      Moment began = Moment.now();
      Waits.anyUninterruptibly(began.plus(Moment.min(FREE_WAIT, timeout)).orEarlier(limit), step, spent);
      if (step.isDone() || limit.hasPassed()) {
        return;
      }
      Moment end = Moment.after(charge(began, 1));
      if (!Waits.anyUninterruptibly(end.orEarlier(limit), step, spent) && end.isBefore(limit)) {
        spent.complete(null);
      }
      charge(began, -1);
    }

    /** Adds the part of a step's wait that no other step has paid for, and returns the time that is left. */
    private Duration charge(Moment began, int slowStepsChange) {
      synchronized (Budgets.this) {
        used = used.plus((slowSteps == 0 ? chargedAt.orLater(began) : chargedAt).elapsed());
        chargedAt = Moment.now();
        hasRecovered = false;
        slowSteps += slowStepsChange;
        return timeout.minus(used);
      }
    }

    /** Warns once. The process can exit as soon as the steps have returned, so all of them wait for the warning. */
    synchronized void warnIfSpent() {
      if (spent.isDone() && !hasWarned) {
        hasWarned = true;
        Client.LOG.warn("the cluster has not answered within the shutdown timeout of {} ms: "
            + "the sessions are left to expire", timeout.toMillis());
      }
    }

    private boolean isOld(Duration gap) {
      return !used.isZero() && slowSteps == 0 && (hasRecovered || chargedAt.plus(gap).hasPassed());
    }
  }
}
