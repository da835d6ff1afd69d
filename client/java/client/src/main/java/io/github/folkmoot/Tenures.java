package io.github.folkmoot;

import java.time.Duration;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** The tenures of a session, and the timer that notifies their holders. */
final class Tenures {
  /** The longest time between two readings of the clock, because timers miss a suspension of the machine. */
  private static final Duration CHECK_EVERY = Duration.ofMillis(100);

  private final Session session;
  private final Set<Tenure> all = ConcurrentHashMap.newKeySet();
  private final Set<Tenure> following = ConcurrentHashMap.newKeySet();
  private boolean wasActive = true;

  Tenures(Session session) {
    this.session = session;
  }

  /** Begins a tenure that its holder extends. */
  Tenure begin(Lease lease) {
    Tenure tenure = new Tenure(lease);
    all.add(tenure);
    tenure.ended.thenRun(() -> all.remove(tenure));
    if (session.ended.isDone()) {
      tenure.end(session.ended.join());
    }
    return tenure;
  }

  /** Begins a tenure that has the session's lease. */
  Tenure follow() {
    synchronized (session.lock) {
      Tenure tenure = begin(session.lease());
      following.add(tenure);
      tenure.ended.thenRun(() -> following.remove(tenure));
      return tenure;
    }
  }

  void extendFollowers(Lease lease) {
    following.forEach(tenure -> tenure.extend(lease));
  }

  /** Lets the present tenures run out. */
  void dropFollowers() {
    following.clear();
  }

  void endAll(FolkmootException cause) {
    all.forEach(tenure -> tenure.end(cause));
  }

  /** Raises the signals that are due, now and until the session ends. */
  void keepChecking() {
    Duration pause = CHECK_EVERY;
    for (Tenure tenure : all) {
      Duration left = tenure.stopped.isDone() ? tenure.leaseLeft() : tenure.workLeft();
      pause = Moment.min(pause, left);
    }
    if (!session.ended.isDone()) {
      warnAtJeopardy();
      session.client.schedule(pause, this::keepChecking);
    }
  }

  private void warnAtJeopardy() {
    Session.State state = session.state();
    if (wasActive && (state == Session.State.JEOPARDY || state == Session.State.LEASE_EXPIRED)) {
      FolkmootException last = session.loop.lastFailure();
      String attempt = last == null ? "" : "; the last attempt: " + last.reason();
      // A log can block, which the timer must not.
      session.client.callBack(() -> Client.LOG.warn(
          "the session {} is in jeopardy, because its lease was not extended in time{}", session.id(), attempt));
    }
    wasActive = state == Session.State.ACTIVE;
  }
}
