package io.github.folkmoot;

import java.time.Duration;

/** Records when a watch or a local copy was last current. */
final class Freshness {
  private Moment confirmed = Moment.now();
  /** The silence for which it counts as current. That is zero while it is interrupted, or catches up. */
  private Duration quiet = Duration.ZERO;

  /** Records that it had caught up at a moment. */
  synchronized void confirm(Moment current, Duration allowedSilence) {
    confirmed = current;
    quiet = allowedSilence;
  }

  /** Records that the cluster can have further changes. */
  synchronized void lag() {
    quiet = Duration.ZERO;
  }

  /** Records a sign of life, which counts only after it has caught up. */
  synchronized void prolong(Moment arrived) {
    if (!quiet.isZero()) {
      confirmed = arrived;
    }
  }

  /** Returns zero while it is current and its session is active, and otherwise the time since the last evidence. */
  Duration age(Session session) {
    Duration sinceLease = Duration.ZERO;
    if (session.state() != Session.State.ACTIVE) {
      sinceLease = session.timeout().multipliedBy(2).dividedBy(3).plus(session.lease().jeopardy().elapsed());
    }
    synchronized (this) {
      Duration silence = confirmed.elapsed();
      return Moment.max(sinceLease, silence.compareTo(quiet) > 0 ? silence : Duration.ZERO);
    }
  }
}
