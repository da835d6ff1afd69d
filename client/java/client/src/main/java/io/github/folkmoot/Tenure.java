package io.github.folkmoot;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/**
 * The time for which a grant, an item or a partition is held. It stops, then ends, and never begins again. Each
 * question reads the clock, because after a pause the caller can run before any timer.
 */
final class Tenure {
  private static final FolkmootException IN_JEOPARDY =
      FolkmootException.constant(Codes.JEOPARDY, "the lease was not extended in time, and ends soon");
  private static final FolkmootException EXPIRED = FolkmootException.constant(Codes.GRANT_LOST, "the lease has ended");

  /** Has its cause once the work should stop. */
  final CompletableFuture<FolkmootException> stopped = new CompletableFuture<>();
  /** Has its cause once the work must have stopped. */
  final CompletableFuture<FolkmootException> ended = new CompletableFuture<>();

  private final Countdown work;
  private final Countdown lease;

  Tenure(Lease first) {
    work = new Countdown(first.jeopardy(), IN_JEOPARDY, stopped);
    lease = new Countdown(first.expiry(), EXPIRED, ended);
  }

  boolean isSafe() {
    return stopCause() == null;
  }

  boolean hasLease() {
    return endCause() == null;
  }

  FolkmootException stopCause() {
    check();
    return stopped.getNow(null);
  }

  FolkmootException endCause() {
    check();
    return ended.getNow(null);
  }

  Duration workLeft() {
    return isSafe() ? Moment.min(work.left(), lease.left()) : Duration.ZERO;
  }

  Duration leaseLeft() {
    return hasLease() ? lease.left() : Duration.ZERO;
  }

  /** Moves the deadlines that have not passed. */
  void extend(Lease next) {
    work.extend(next.jeopardy());
    lease.extend(next.expiry());
  }

  void stop(FolkmootException cause) {
    check();
    stopped.complete(cause);
  }

  void end(FolkmootException cause) {
    stop(cause);
    ended.complete(cause);
  }

  /** Sets a limit that no extension moves. */
  void stopBy(Moment limit, FolkmootException cause) {
    work.limit(limit, cause);
  }

  /** Sets a limit that no extension moves. */
  void endBy(Moment limit, FolkmootException cause) {
    lease.limit(limit, cause);
  }

  private void check() {
    work.check();
    if (lease.check()) {
      stopped.complete(ended.join());
    }
  }

  private static final class Countdown {
    private final FolkmootException deadlineCause;
    private final CompletableFuture<FolkmootException> signal;
    private Moment deadline;
    private Moment limit = Moment.NEVER;
    private FolkmootException limitCause;

    Countdown(Moment deadline, FolkmootException cause, CompletableFuture<FolkmootException> signal) {
      this.deadline = deadline;
      this.deadlineCause = cause;
      this.signal = signal;
    }

    /** Returns whether the time is over. The signal's callbacks run outside the monitor. */
    boolean check() {
      FolkmootException cause = overdueCause();
      if (cause != null) {
        signal.complete(cause);
      }
      return signal.isDone();
    }

    private synchronized FolkmootException overdueCause() {
      if (deadline.hasPassed()) {
        return deadlineCause;
      }
      return limit.hasPassed() ? limitCause : null;
    }

    synchronized Duration left() {
      return Moment.max(deadline.orEarlier(limit).left(), Duration.ZERO);
    }

    synchronized void extend(Moment next) {
      // A deadline that has passed stays, even if nobody has noticed that.
      if (!deadline.hasPassed()) {
        deadline = deadline.orLater(next);
      }
    }

    synchronized void limit(Moment next, FolkmootException cause) {
      if (next.isBefore(limit)) {
        limit = next;
        limitCause = cause;
      }
    }
  }
}
