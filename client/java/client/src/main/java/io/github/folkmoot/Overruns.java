package io.github.folkmoot;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BooleanSupplier;

/** Reports the work of one service or owner that outlasts its lease. */
final class Overruns {
  /** Lets work obey a stop that arrives together with the end of its lease, as after a pause. */
  private static final Duration STOP_GRACE = Duration.ofSeconds(1);
  /** Lets work return from a call that the end of its lease has interrupted, such as a last write. */
  private static final Duration RETURN_GRACE = Duration.ofMillis(250);
  /** EX_SOFTWARE of sysexits.h. */
  private static final int EXIT_STATUS = 70;

  private final Client client;
  private final String what;
  /** The calls that overrun now. Only the first is logged, because a member loses all its partitions together. */
  private final AtomicInteger count = new AtomicInteger();

  Overruns(Client client, String what) {
    this.client = client;
    this.what = what;
  }

  /** Observes one call of the work. It is excused if its lease has ended without a loss. */
  void watch(CompletableFuture<?> stop, CompletableFuture<?> leaseEnd, CompletableFuture<?> returned,
      BooleanSupplier isExcused) {
    Runnable judge = () -> {
      if (!returned.isDone() && !isExcused.getAsBoolean()) {
        if (count.incrementAndGet() == 1) {
          client.threads.execute(this::report);
        }
        returned.whenComplete((_, _) -> count.decrementAndGet());
      }
    };
    Waits.whenAny(returned, () -> {
      Moment graceEnd = Moment.after(STOP_GRACE);
      Waits.whenAny(returned, () -> client.schedule(Moment.max(graceEnd.left(), RETURN_GRACE), judge), leaseEnd);
    }, stop);
  }

  private void report() {
    String problem = "the work of " + what + " outlasts its lease, and can overlap with its successor";
    if (client.config.exitOnOverrun()) {
      Client.LOG.error("{}: the process ends, because exitOnOverrun is set", problem);
      // A shutdown hook could wait for the same work.
      Runtime.getRuntime().halt(EXIT_STATUS);
    }
    Client.LOG.error("{}: return when the thread is interrupted, or set exitOnOverrun to end the process", problem);
  }
}
