package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;

/**
 * Repeats the one request that carries a session's lease, writes, grants, members and watches. The manual's page
 * "Write a client" specifies it.
 */
final class SyncLoop {
  static final String ROUTE = "/v1/session/sync";

  /** The time after which a server answers a request whose versions still lack replies. */
  private static final Duration VERSION_WAIT = Duration.ofMillis(500);
  /** Servers give up on a write after 5 s. A longer silence is a failure of the server or the connection. */
  private static final Duration WRITE_PATIENCE = Duration.ofSeconds(6);
  /** The longest wait for the next wishes of the callers that have just got their results. */
  private static final Duration GATHER_PAUSE = Duration.ofMillis(1);
  /** The time within which a session that listens notices a silent server, however long its timeout is. */
  private static final Duration LISTENER_PATIENCE = Duration.ofSeconds(3);

  private final Session session;
  private final WishList wishes;
  private final Transport transport;
  private final RoundTrip.Meter meter;
  /** The usual time between two leases. */
  private final Duration every;
  private final Backoff pauses = Backoff.forRequests();

  private volatile int server;
  private volatile Moment lastAnswer = Moment.now();
  /** The failure of the last request, or null. */
  private volatile Response failure;
  private int failuresInRow;
  /** The server that the session has left at the first of these failures, or -1. */
  private int abandoned = -1;
  /** A response has a lease only if its request has waited until this moment. */
  private Moment leaseDue;
  /** The time that the slowest of the recent responses has taken beyond its wait. */
  private Duration latency;
  /** The last response that has answered a version, or has had none to answer. */
  private Moment lastProgress = Moment.now();
  /** Whether the last request was given up for a later one. The next one then gets a response without a wait. */
  private boolean wasSuperseded;
  /** The {@link Transport#generation} of the last request's connection. */
  private int generation;
  /** Whether the session has left a server since its last success. */
  private boolean isMoving;
  private volatile CompletableFuture<Void> move = new CompletableFuture<>();

  SyncLoop(Session session, Response opened) {
    this.session = session;
    wishes = session.wishes;
    transport = session.client.transport;
    meter = transport.roundTrip.new Meter();
    server = opened.server();
    every = Json.millis(opened.body(), "next_ms");
    leaseDue = opened.sent().plus(every);
    latency = opened.sent().elapsed();
    generation = transport.generation();
  }

  int server() {
    return server;
  }

  /** Returns the signal of the first success after the session has left a server. */
  CompletableFuture<Void> nextMove() {
    return move;
  }

  FolkmootException lastFailure() {
    Response last = failure;
    return last == null ? null : last.error();
  }

  /** Returns whether the cluster answers. That is meaningful only while a wish waits there. */
  boolean isAnswered() {
    return session.state() == Session.State.ACTIVE && !lastAnswer.plus(Transport.QUIET.multipliedBy(2)).hasPassed();
  }

  void run() {
    try {
      while (!session.ended.isDone()) {
        exchange();
      }
    } catch (InterruptedException | RuntimeException e) {
      Client.LOG.error("the session {} cannot continue", session.id(), e);
    } finally {
      session.end(new FolkmootException(Codes.SESSION_ENDED, "the session's thread has failed: see the log"));
    }
  }

  private void exchange() throws InterruptedException {
    WishList.Batch batch;
    boolean isListening;
    synchronized (session.lock) {
      // While the cluster may be unreachable, a write without a version can still fail with a known outcome.
      batch = wishes.compose(failure == null || failure.isRefusal());
      isListening = wishes.isListening();
    }
    Duration wait = waitFor(batch, isListening);
    batch.body().put("wait_ms", wait.toMillis());
    Request request = new Request("POST", ROUTE, batch.body(), session.header);
    Duration patience = wait.plus(grace(wait, isListening));
    generation = transport.generation();
    CompletableFuture<Response> pending = transport.send(server, request, patience);
    pending.thenRun(this::notifyLoop);

    // A request with versions finishes first, or a busy client would never get its lease.
    boolean onlyWaits = batch.versions().isEmpty() && wait.toMillis() > 0;
    await(Moment.NEVER, () -> pending.isDone() || onlyWaits && wishes.isChanged());
    wasSuperseded = !pending.isDone();
    if (wasSuperseded) {
      // Its response could undo a later one. The server sends it soon, so the connection can be used again.
      return;
    }
    Response response = pending.join();
    if (response.error() == null) {
      latency = Moment.max(response.sent().elapsed().minus(wait), latency.dividedBy(2));
      succeed(batch, response, wait);
    } else {
      fail(batch, response);
    }
  }

  /** Returns how long the server may wait for news. */
  private Duration waitFor(WishList.Batch batch, boolean isListening) {
    Duration untilLease = Moment.max(leaseDue.left(), Duration.ZERO);
    if (failure != null) {
      return Duration.ZERO;
    }
    if (!batch.versions().isEmpty()) {
      return Moment.min(untilLease, VERSION_WAIT);
    }
    if (wasSuperseded) {
      return Duration.ZERO;
    }
    return isListening ? Moment.min(untilLease, Transport.QUIET) : untilLease;
  }

  /** Returns the time beyond the wait after which the server counts as silent. */
  Duration grace(Duration wait, boolean isListening) {
    Duration usual = Moment.min(every, WRITE_PATIENCE);
    // A server that restarts accepts connections long before it answers, and must not use up the time until jeopardy.
    if (server == abandoned && session.state() == Session.State.ACTIVE) {
      return transport.roundTrip.allowFor(usual.dividedBy(4));
    }
    Duration onFastLink = isListening ? Moment.min(usual, LISTENER_PATIENCE.minus(wait)) : usual;
    // Half of the lease stays for the other servers.
    Duration observed = Moment.min(latency.multipliedBy(2), session.lease().expiry().left().dividedBy(2));
    if (hasWorkingConnection()) {
      Duration roundTrip = transport.roundTrip.estimate();
      return Moment.max(onFastLink, roundTrip.isZero() ? observed : roundTrip.multipliedBy(2));
    }
    Duration least = transport.roundTrip.allowFor(onFastLink);
    // If no server was quick enough, all may be slow.
    int rounds = 1 + failuresInRow / Math.max(transport.servers(), 3);
    return Moment.min(Moment.max(least.multipliedBy(rounds), observed), Moment.max(usual, least).multipliedBy(3));
  }

  /**
   * Returns whether the next request can use the connection of the last one. A superseded request still occupies it,
   * and a read can take it. Another session's failover can discard it, and without time for a new one, the two would
   * make each other fail.
   */
  private boolean hasWorkingConnection() {
    return failuresInRow == 0 && !wasSuperseded && generation == transport.generation();
  }

  void succeed(WishList.Batch batch, Response response, Duration wait) throws InterruptedException {
    JsonNode body = response.body();
    Lease lease = Lease.parse(response);
    // News ends a wait early, and would make the link seem faster. Most news comes without a lease.
    Duration beyondWait = response.sent().elapsed().minus(wait);
    if (lease != null && beyondWait.isPositive()) {
      meter.record(beyondWait);
    }
    lastAnswer = Moment.now();
    failure = null;
    failuresInRow = 0;
    abandoned = -1;
    pauses.reset();
    if (isMoving) {
      isMoving = false;
      CompletableFuture<Void> finished = move;
      move = new CompletableFuture<>();
      finished.complete(null);
    }
    // A lease that an operator withholds has a time for the next attempt too.
    if (body.path("next_ms").asLong() > 0) {
      leaseDue = response.sent().plus(Json.millis(body, "next_ms"));
    }
    boolean hasAnswered;
    int expected;
    synchronized (session.lock) {
      long before = wishes.answered();
      // After a pause of the process, the response is older than its arrival suggests.
      Moment current = response.sent().plus(wait).orEarlier(Moment.now());
      int results = session.ended.isDone() ? 0 : wishes.apply(batch, body, lease, current);
      if (lease != null) {
        session.extend(lease);
      }
      hasAnswered = wishes.answered() > before;
      expected = results == 0 ? 0 : wishes.dueCount() + results;
    }
    if (lease != null || hasAnswered) {
      session.client.budgets.recordRecovery();
    }
    if (hasAnswered || batch.versions().isEmpty()) {
      lastProgress = Moment.now();
    } else if (lastProgress.plus(WRITE_PATIENCE).plus(every).hasPassed()) {
      // A server whose disk hangs can still extend leases.
      lastProgress = Moment.now();
      leaveServer();
      transport.reconnect();
    }
    // Callers that got their results together then share a request again.
    await(Moment.after(GATHER_PAUSE), () -> wishes.dueCount() >= expected);
  }

  void fail(WishList.Batch batch, Response response) throws InterruptedException {
    FolkmootException error = response.error();
    Client.LOG.debug("a request of the session {} has failed: {}", session.id(), error.getMessage());
    // After a lasting refusal, no server would report the end. An unreadable success would even keep all grants.
    boolean isLasting = response.isRefusal() || response.status() / 100 == 2;
    boolean isStuck = isLasting && session.state() == Session.State.LEASE_EXPIRED;
    if (error.is(Codes.SESSION_ENDED)) {
      session.end(new FolkmootException(Codes.SESSION_ENDED, "the session has expired: open another one"));
    } else if (isStuck || error.is(Codes.WRONG_NUMBER) || error.is(Codes.NUMBER_REUSED)) {
      session.end(new FolkmootException(Codes.SESSION_ENDED, "the session is refused: " + error.reason(), error));
    }
    failure = response;
    failuresInRow++;
    synchronized (session.lock) {
      wishes.recordFailure(batch, response);
    }
    if (response.status() != 429) {
      if (failuresInRow == 1 && transport.servers() > 1 && !isLasting) {
        abandoned = server;
      } else if (server == abandoned) {
        // It may only be slow, and the last one that works.
        abandoned = -1;
      }
      leaveServer();
    }
    Waits.any(Moment.after(Moment.min(pauses.next(), every.dividedBy(4))), session.ended);
  }

  private void leaveServer() {
    server = transport.after(server);
    isMoving = true;
  }

  /** Waits for a condition under the session's lock, at most until the limit or the end of the session. */
  private void await(Moment limit, BooleanSupplier condition) throws InterruptedException {
    synchronized (session.lock) {
      while (!condition.getAsBoolean() && !session.ended.isDone() && !limit.hasPassed()) {
        TimeUnit.NANOSECONDS.timedWait(session.lock, limit.left().toNanos());
      }
    }
  }

  private void notifyLoop() {
    synchronized (session.lock) {
      session.lock.notifyAll();
    }
  }
}
