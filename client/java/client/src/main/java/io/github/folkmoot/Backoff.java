package io.github.folkmoot;

import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;

/** The growing pauses between attempts. They are random, so that clients do not act together. */
final class Backoff {
  private final Duration first;
  private final Duration last;
  private Duration previous = Duration.ZERO;

  Backoff(Duration first, Duration last) {
    this.first = first;
    this.last = last;
  }

  /** Returns the pauses between the attempts of one request. */
  static Backoff forRequests() {
    return new Backoff(Duration.ofMillis(20), Duration.ofMillis(500));
  }

  Duration next() {
    return next(last);
  }

  Duration next(Duration limit) {
    previous = Moment.min(Moment.max(previous.multipliedBy(2), first), limit);
    long half = previous.toNanos() / 2;
    return Duration.ofNanos(half + ThreadLocalRandom.current().nextLong(half + 1));
  }

  void reset() {
    previous = Duration.ZERO;
  }
}
