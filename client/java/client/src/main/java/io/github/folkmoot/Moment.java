package io.github.folkmoot;

import java.time.Duration;

/**
 * A reading of two clocks, in nanoseconds. The monotonic one stops while the machine is suspended, and the wall clock
 * can be set back. So a moment has passed once either clock has reached it.
 */
record Moment(long monotonic, long wall) {
  /** This limit keeps sums from overflowing. */
  private static final Duration CENTURY = Duration.ofDays(36_500);
  private static final long MONOTONIC_ORIGIN = System.nanoTime();
  private static final long WALL_ORIGIN_MS = System.currentTimeMillis();

  static final Moment NEVER = after(CENTURY);

  static Moment now() {
    return new Moment(System.nanoTime() - MONOTONIC_ORIGIN, (System.currentTimeMillis() - WALL_ORIGIN_MS) * 1_000_000);
  }

  static Moment after(Duration duration) {
    return now().plus(duration);
  }

  static Duration min(Duration one, Duration other) {
    return one.compareTo(other) <= 0 ? one : other;
  }

  static Duration max(Duration one, Duration other) {
    return one.compareTo(other) >= 0 ? one : other;
  }

  Moment plus(Duration duration) {
    long nanos = max(min(duration, CENTURY), CENTURY.negated()).toNanos();
    return new Moment(monotonic + nanos, wall + nanos);
  }

  /** Returns the earliest end of a duration that the cluster measures, because clocks can drift by 1 %. */
  Moment plusClusterTime(Duration duration) {
    return plus(duration.dividedBy(100).multipliedBy(99));
  }

  /** Returns the time until this moment, by the clock that leaves less. It is negative afterwards. */
  Duration left() {
    Moment now = now();
    return Duration.ofNanos(Math.min(monotonic - now.monotonic, wall - now.wall));
  }

  Duration elapsed() {
    return left().negated();
  }

  boolean hasPassed() {
    Moment now = now();
    return monotonic <= now.monotonic || wall <= now.wall;
  }

  boolean isBefore(Moment other) {
    return monotonic < other.monotonic;
  }

  Moment orEarlier(Moment other) {
    return new Moment(Math.min(monotonic, other.monotonic), Math.min(wall, other.wall));
  }

  Moment orLater(Moment other) {
    return isBefore(other) ? other : this;
  }
}
