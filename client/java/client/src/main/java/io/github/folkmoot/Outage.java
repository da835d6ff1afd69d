package io.github.folkmoot;

import java.util.HashSet;
import java.util.Set;

/** The failures in a row of one activity. It selects those that deserve a warning. */
final class Outage {
  private final Set<String> refusals = new HashSet<>();
  private boolean hasBegun;

  /**
   * Records a failure, and returns whether to log it. That holds for the first one. It also holds once for each kind of
   * refusal, which names what an operator must change.
   */
  synchronized boolean isNews(Exception error) {
    boolean isFirst = !hasBegun;
    hasBegun = true;
    String kind = error instanceof FolkmootException known ? known.code() : error.getClass().getName();
    boolean isNewRefusal = !Cures.passesByItself(error) && refusals.add(kind);
    return isFirst || isNewRefusal;
  }

  synchronized void end() {
    hasBegun = false;
    refusals.clear();
  }
}
