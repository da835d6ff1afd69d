package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * Something that a recipe has given to a session: a lock, permits or a leadership.
 *
 * <p>You can lose a grant while you work. It <i>stops</i> before that, at jeopardy or at a revocation, and never
 * becomes safe again. End the work then, and close the grant. Fence the work's writes with {@link #guard()}, and other
 * resources with {@link #token()}. Any thread can use and close a grant.
 */
public class Grant implements AutoCloseable {
  final HoldWish wish;
  final Tenure tenure;

  private final JsonNode reply;
  private final Guard guard;
  private final List<Interruption> interruptions = new CopyOnWriteArrayList<>();
  private final AtomicBoolean isClosed = new AtomicBoolean();

  Grant(HoldWish wish, JsonNode reply) {
    this.wish = wish;
    this.reply = reply;
    guard = wish.guardIn(reply);
    tenure = wish.tenure();
    if (tenure == null) {
      wish.giveUp();
      throw FolkmootException.badReply("the recipe's reply lacks a token or a guard, and so is no grant: use a call");
    }
  }

  /** Returns the fencing token, for resources outside the cluster. Later holders have higher ones. */
  public long token() {
    return guard.token();
  }

  /** Returns the guard for writes that must fail once the grant has ended. */
  public Guard guard() {
    return guard;
  }

  /** Returns the session that holds the grant. */
  public Session session() {
    return wish.session;
  }

  /** Returns the recipe's whole reply. */
  public JsonNode reply() {
    return reply.deepCopy();
  }

  /** Returns whether the work may continue. This reads the clock, so it is right even just after a pause. */
  public boolean isSafe() {
    return tenure.isSafe();
  }

  /**
   * Does nothing while {@link #isSafe()}.
   *
   * @throws FolkmootException with the cause of the stop: {@code jeopardy}, {@code revoked}, {@code grant-lost},
   *     {@code released} or {@code session-ended}
   */
  public void check() {
    FolkmootException cause = tenure.stopCause();
    if (cause != null) {
      throw cause.copy();
    }
  }

  /**
   * Returns false once another session can have the grant. Use it for the last steps after a stop, such as a flush.
   * Until then, the cluster chooses no other holder, unless somebody deletes the guard's node.
   */
  public boolean hasLease() {
    return tenure.hasLease();
  }

  /** Returns the time for which {@link #hasLease()} stays true, unless the lease is extended. */
  public Duration leaseLeft() {
    return tenure.leaseLeft();
  }

  /** Runs an action once, in a thread of the library, when the grant stops or is closed. */
  public void onStop(Runnable action) {
    tenure.stopped.thenRun(() -> wish.session.client.callBack(action));
  }

  /**
   * Interrupts the calling thread when the grant stops, until the grant is closed. The close does not clear the
   * thread's interrupt status, because that can have another cause.
   *
   * @return this grant
   */
  public Grant interruptOnStop() {
    Interruption interruption = Interruption.at(tenure.stopped);
    interruptions.add(interruption);
    if (isClosed.get()) {
      interruption.close();
    }
    return this;
  }

  /**
   * Releases the grant, and passes the outcome of the work to the recipe as JSON. If the recipe rejects the outcome,
   * the grant is released without it, and this throws the rejection. It is otherwise like {@link #close()}.
   */
  public void release(Object outcome) {
    JsonNode encoded;
    try {
      // A tree can contain objects that Jackson converts, or refuses, only when it writes them.
      encoded = outcome == null ? null : Json.parse(Json.bytes(Json.tree(outcome)));
    } catch (FolkmootException e) {
      close();
      throw e;
    }
    if (beginRelease(encoded)) {
      wish.awaitRelease();
    }
  }

  /**
   * Releases the grant, and waits for the cluster's confirmation, even if the thread is interrupted. The wait ends at
   * the request timeout, or at the shutdown timeout during a shutdown. Outside a service's work, an interruption counts
   * as a shutdown. The session then completes the release in the background. Further calls do nothing.
   *
   * @throws FolkmootException with {@code grant-lost} if unguarded work may have overlapped with the next holder's, and
   *     with {@code outcome-unknown} if the confirmation is missing. After {@code session-ended}, the work may have
   *     overlapped unless {@link #hasLease()} was true at its end.
   */
  @Override
  public void close() {
    release(null);
  }

  /** Returns false if an earlier call has begun the release. */
  final boolean beginRelease(JsonNode outcome) {
    boolean isFirst = !isClosed.getAndSet(true);
    // A thread that releases needs no request to stop, but any other one does.
    interruptions.stream().filter(Interruption::isForCaller).forEach(Interruption::close);
    if (isFirst) {
      wish.release(outcome);
      interruptions.forEach(Interruption::close);
    }
    return isFirst;
  }
}
