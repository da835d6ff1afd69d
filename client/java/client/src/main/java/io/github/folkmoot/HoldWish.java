package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/** The wish for a grant, or for items of a queue. The servers let the holds of one session take turns. */
final class HoldWish extends Wish {
  static final FolkmootException RELEASED = FolkmootException.constant(Codes.RELEASED, "the grant was released");

  /** The failed releases after which the server counts an outcome as the cause of a plugin's fault. */
  private static final int OUTCOME_FAULTS_MAX = 5;
  private static final int OUTCOME_BYTES_MAX = 4 << 20;

  /** Has the plugin's reply once the caller may work with it. */
  final CompletableFuture<JsonNode> granted = new CompletableFuture<>();

  private final Moment asked = Moment.now();
  private final String mount;
  private Tenure tenure;
  private Guard guard;
  private String state = "waiting";
  private int failedReleases;
  private FolkmootException outcomeRefusal;

  private HoldWish(Session session, Hold hold) {
    super(session, "hold", hold.spec());
    mount = spec.get("mount").asText();
  }

  static HoldWish begin(Session session, Hold hold) throws InterruptedException {
    Waits.checkInterruption();
    HoldWish wish = new HoldWish(session, hold);
    wish.reply.whenComplete((_, error) -> {
      if (error != null) {
        wish.granted.completeExceptionally(error);
      }
    });
    synchronized (session.lock) {
      session.closing.checkOpen();
      wish.start();
    }
    return wish;
  }

  /** Returns the guard of a grant or a delivery in a plugin's reply. */
  Guard guardIn(JsonNode receipt) {
    return new Guard(mount + "/" + receipt.path("guard").asText(), receipt.path("token").asLong());
  }

  /** Returns null until the caller has a single grant. */
  Tenure tenure() {
    synchronized (session.lock) {
      return tenure;
    }
  }

  @Override
  boolean receive(News news) {
    if (news.state().equals("ending") && news.status() >= 300 && spec.has("outcome")) {
      recordFailedRelease(news.error());
    }
    if (!news.state().equals(state)) {
      state = news.state();
      deliver();
      notifyHolder();
    }
    return true;
  }

  private void deliver() {
    if (!reply.isDone() || granted.isDone() || !isWanted()) {
      return;
    }
    if (session.state() != Session.State.ACTIVE) {
      // After a failover, a grant can arrive before a lease, and would be unsafe from the start.
      session.renewal().thenRun(this::deliver);
      return;
    }
    spec.remove(List.of("argument", "data", "data_hex"));
    JsonNode answer = Json.reply(reply.join());
    if (answer.hasNonNull("guard") && answer.hasNonNull("token")) {
      guard = guardIn(answer);
      tenure = session.tenures.follow();
      limitDuration(answer);
      notifyHolder();
      tenure.ended.thenAccept(this::releaseIfLost);
    }
    granted.complete(answer);
  }

  private void limitDuration(JsonNode answer) {
    if (answer.hasNonNull("grant_duration_ms")) {
      Moment end = asked.plusClusterTime(Json.millis(answer, "grant_duration_ms"));
      Duration notice = Moment.max(Moment.min(end.left(), session.timeout()), Duration.ZERO).dividedBy(3);
      tenure.stopBy(end.plus(notice.negated()), new FolkmootException(Codes.JEOPARDY, "the grant's time ends soon"));
      tenure.endBy(end, new FolkmootException(Codes.GRANT_LOST, "the grant's time has ended"));
    }
  }

  private void notifyHolder() {
    if (tenure != null && state.equals("lost")) {
      tenure.end(new FolkmootException(Codes.GRANT_LOST, "the grant's node " + guard.path() + " was deleted"));
    } else if (tenure != null && state.equals("revoked")) {
      String revoked = "an operator has revoked " + guard.path();
      tenure.stop(new FolkmootException(Codes.REVOKED, revoked + ": stop, and release it"));
      // Without a release within one timeout, the cluster would stop extending the whole session (rule R49).
      Moment limit = Moment.after(session.timeout().multipliedBy(2).dividedBy(3));
      tenure.endBy(limit, new FolkmootException(Codes.GRANT_LOST, revoked));
    }
  }

  /** The session can outlive the lease, and would then block the others for ever. The holder has a moment to react. */
  private void releaseIfLost(FolkmootException cause) {
    if (cause.is(Codes.GRANT_LOST)) {
      session.client.schedule(session.timeout().dividedBy(10), this::giveUp);
    }
  }

  /** Ends the tenure, and begins the release. The outcome can be null. */
  void release(JsonNode outcome) {
    int bytes = outcome == null ? 0 : Json.bytes(outcome).length;
    synchronized (session.lock) {
      tenure.end(RELEASED);
      if (bytes > OUTCOME_BYTES_MAX) {
        outcomeRefusal = tooLarge("outcome", bytes);
      } else if (outcome != null && isWanted()) {
        spec.set("outcome", outcome);
      }
      giveUp();
    }
  }

  /** Waits for the end of the release, and throws if the grant was lost or its outcome refused. */
  void awaitRelease() {
    FolkmootException end = tenure().endCause();
    if (end.is(Codes.GRANT_LOST)) {
      throw end.copy();
    }
    try {
      session.awaitEnding(ended);
    } catch (FolkmootException e) {
      String lost = guard.path() + " is no longer held with token " + guard.token();
      throw e.is(Codes.NOT_HOLDER) ? new FolkmootException(Codes.GRANT_LOST, lost, e) : e;
    }
    synchronized (session.lock) {
      if (outcomeRefusal != null) {
        throw outcomeRefusal.copy();
      }
    }
  }

  /** Gives the hold up, and leaves its grants to the program. That needs no version. */
  void disown() {
    synchronized (session.lock) {
      if (isWanted()) {
        spec.putNull("release");
        stopWanting();
      }
    }
  }

  /** Stops the holder, or gives the hold up if there is none yet. */
  void stopForClose(FolkmootException cause) {
    if (tenure != null) {
      tenure.stop(cause);
    } else if (granted.completeExceptionally(cause)) {
      giveUp();
    }
  }

  @Override
  boolean isChore() {
    return super.isChore() && !spec.path("release").isNull();
  }

  @Override
  void fail(FolkmootException error) {
    super.fail(error);
    granted.completeExceptionally(error);
  }

  @Override
  void withdraw(FolkmootException refusal) {
    if (spec.remove("outcome") != null) {
      outcomeRefusal = refusal;
    }
    super.withdraw(refusal);
  }

  /** Records a refusal if the server omits the outcome after it. */
  private void recordFailedRelease(FolkmootException error) {
    failedReleases++;
    boolean keepsFailing = error.is(Codes.PLUGIN_FAULT) && failedReleases >= OUTCOME_FAULTS_MAX;
    if (outcomeRefusal == null && (keepsFailing || !WriteWish.isTemporary(error))) {
      outcomeRefusal = error;
    }
  }
}
