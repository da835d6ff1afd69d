package io.github.folkmoot;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;

/** The problems that a member reports for one replica, until the cluster's list reflects them. */
final class Declines {
  /** The number of failures of {@code assigned} in a row from which a partition should move. */
  private static final int UNSERVED_AFTER = 3;
  private static final Duration REPEAT_EVERY = Duration.ofSeconds(1);
  /** This is longer, because a partition can wait long for another member. */
  private static final Duration GIVE_BACK_EVERY = Duration.ofSeconds(10);

  private boolean hasFailed;
  private boolean isGivenBack;
  private boolean lags;
  /** A map without readiness never reflects a lag, so it is sent again only after an error. */
  private boolean isLagSent;
  private int unservedCount;

  private Moment repetition = Moment.now();
  private Moment nextGiveBack = repetition;

  boolean hasFailed() {
    return hasFailed;
  }

  void fail() {
    hasFailed = true;
    repetition = Moment.now();
  }

  void giveBack() {
    isGivenBack = true;
  }

  void lag() {
    lags = true;
    isLagSent = false;
  }

  /** Takes over the problems of a former range, because the cluster ignores declines for that. */
  void inherit(Declines former) {
    hasFailed |= former.hasFailed;
    isGivenBack |= former.isGivenBack;
    lags |= former.lags;
  }

  /** Forgets the problems of a removed replica, which must not affect a later one. */
  void clear() {
    hasFailed = false;
    isGivenBack = false;
    lags = false;
  }

  void noticeTask(Replica.Task task) {
    unservedCount = 0;
    lags &= task.is("follow");
  }

  void noticePrepared() {
    lags = false;
  }

  void noticeFailedRequest() {
    isLagSent = false;
  }

  void noticeServed() {
    unservedCount = 0;
  }

  void noticeUnserved() {
    unservedCount++;
  }

  /** Returns the kinds of declines that must be sent now. */
  List<String> takeDue(Replica replica) {
    List<String> kinds = new ArrayList<>(0);
    // With the token, `failed` states that the work has ended.
    boolean mayFail = hasFailed && replica.hasEndedWork();
    if ((mayFail || unservedCount >= UNSERVED_AFTER) && repetition.hasPassed()) {
      repetition = Moment.after(REPEAT_EVERY);
      kinds.add(mayFail ? "failed" : "unserved");
    }
    if (lags && !isLagSent && replica.task().is("follow")) {
      isLagSent = true;
      kinds.add("unready");
    }
    if (isGivenBack && nextGiveBack.hasPassed()) {
      nextGiveBack = Moment.after(GIVE_BACK_EVERY);
      kinds.add("give-back");
    }
    return kinds;
  }
}
