package io.github.folkmoot;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;

/** The round trip of a client's link. Its sessions measure it with each lease. */
final class RoundTrip {
  /** TCP and the request take one each, and TLS two if the server asks for another key. One is a margin. */
  private static final int TRIPS_ON_NEW_CONNECTION = 5;
  private static final int SAMPLES = 3;

  private volatile Duration estimate = Duration.ZERO;

  /**
   * The measurements of one session. Their median ignores a single slow response, as during an election. Sessions do
   * not share a meter, because one such delay hits all of them.
   */
  final class Meter {
    private final Deque<Duration> samples = new ArrayDeque<>();

    void record(Duration sample) {
      if (samples.size() == SAMPLES) {
        samples.removeFirst();
      }
      samples.addLast(sample);
      if (samples.size() > 1) {
        set(samples.stream().sorted().toList().get((samples.size() - 1) / 2));
      }
    }
  }

  /** Returns the round trip, or zero until a session has measured it. */
  Duration estimate() {
    return estimate;
  }

  void set(Duration measured) {
    estimate = measured;
  }

  /** Extends the wait for a silent server to the time that a response can take on a new connection. */
  Duration allowFor(Duration patience) {
    return Moment.max(patience, estimate.multipliedBy(TRIPS_ON_NEW_CONNECTION));
  }
}
