package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.logging.Logger;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;

/** Reports failures to a loop that does not run, so that nothing is sent. */
class SyncLoopTest {
  private static final int ACTIVE_MS = 400_000;

  @AutoClose
  private final Client client = Client.connect(
      Config.builder().endpoints("http://a.invalid", "http://b.invalid", "http://c.invalid").build());

  private Session open(int jeopardyMs) {
    var terms = Json.object("next_request", 1, "next_ms", 2000, "lease_ms", 600_000, "jeopardy_ms", jeopardyMs);
    // A moment in the future keeps this machine's speed out of the latency.
    Moment sent = jeopardyMs == 0 ? Moment.now() : Moment.after(Duration.ofMinutes(5));
    return new Session(client, client.shutdown, new Response(0, sent, 200, terms, null));
  }

  private static void fail(Session session) throws InterruptedException {
    var error = new FolkmootException(Codes.NO_SERVER_REACHABLE, "it is down").asRetryable();
    session.loop.fail(session.wishes.compose(false), new Response(0, Moment.now(), 0, Json.object(), error));
  }

  private static List<Long> gracesAfterFailures(Session session) throws InterruptedException {
    List<Long> graces = new ArrayList<>();
    for (int i = 0; i < 4; i++) {
      fail(session);
      graces.add(session.loop.grace(Duration.ZERO, false).toMillis());
    }
    return graces;
  }

  @Test
  void aReturnToTheServerThatHasFailedFirstIsBrief() throws InterruptedException {
    assertEquals(List.of(2000L, 2000L, 500L, 4000L), gracesAfterFailures(open(ACTIVE_MS)));
  }

  @Test
  void theSecondReturnToThatServerGetsItsTime() throws InterruptedException {
    Session session = open(ACTIVE_MS);
    gracesAfterFailures(session);
    assertTrue(gracesAfterFailures(session).get(1) >= 4000);
  }

  @Test
  void inJeopardyEachServerGetsItsTime() throws InterruptedException {
    assertTrue(gracesAfterFailures(open(0)).get(2) >= 4000);
  }

  private static void succeedAfter(Session session, int elapsedMs, int waitMs, int leaseMs)
      throws InterruptedException {
    var body = Json.object("lease_ms", leaseMs, "jeopardy_ms", leaseMs);
    var response = new Response(0, Moment.after(Duration.ofMillis(-elapsedMs)), 200, body, null);
    session.loop.succeed(session.wishes.compose(false), response, Duration.ofMillis(waitMs));
  }

  @Test
  void onASlowLinkEachFurtherServerGetsTheTimeForANewConnectionAndThenMore() throws InterruptedException {
    Session session = open(ACTIVE_MS);
    succeedAfter(session, 3200, 2000, ACTIVE_MS);
    succeedAfter(session, 1200, 0, ACTIVE_MS);
    // News has ended these waits early.
    for (int i = 0; i < 2; i++) {
      succeedAfter(session, 1200, 1000, 0);
      succeedAfter(session, 1200, 60_000, ACTIVE_MS);
    }
    Duration roundTrip = client.transport.roundTrip.estimate();
    assertTrue(roundTrip.toMillis() >= 1200);
    assertEquals(roundTrip.multipliedBy(2), session.loop.grace(Transport.QUIET, true));
    List<Long> graces = gracesAfterFailures(session);
    assertTrue(graces.stream().allMatch(grace -> grace > 4 * 1200), graces.toString());
    assertEquals(2.0 * graces.getFirst(), graces.getLast(), 1);
  }

  @Test
  void onASlowLinkASessionGetsTheTimeToReplaceALostConnection() throws InterruptedException {
    try (MockServer server = new MockServer();
        Client slow = Client.connect(Config.builder().endpoints(server.endpoint()).build())) {
      slow.transport.roundTrip.set(Duration.ofMinutes(1));
      Session reader = MockServer.idleSession(slow);
      assertEquals(Duration.ofMinutes(2), reader.loop.grace(Duration.ZERO, false));
      reader.read("/v1/session");
      assertEquals(Duration.ofMinutes(5), reader.loop.grace(Duration.ZERO, false));

      Session session = MockServer.idleSession(slow);
      assertEquals(Duration.ofMinutes(2), session.loop.grace(Duration.ZERO, false));
      // The transport reviews a response in another thread.
      int before = slow.transport.generation();
      while (slow.transport.generation() == before) {
        slow.transport.reconnect();
        Thread.sleep(1);
      }
      assertEquals(Duration.ofMinutes(5), session.loop.grace(Duration.ZERO, false));
    }
  }

  @Test
  void oneSlowResponseOnAFastLinkDelaysNoFailover() {
    var meters = List.of(client.transport.roundTrip.new Meter(), client.transport.roundTrip.new Meter());
    meters.forEach(meter -> meter.record(Duration.ofMillis(5)));
    meters.forEach(meter -> meter.record(Duration.ofSeconds(3)));
    assertEquals(1000, open(ACTIVE_MS).loop.grace(Transport.QUIET, true).toMillis());
  }

  @Test
  void jeopardyIsLoggedWithTheLastFailure() throws Exception {
    CompletableFuture<String> warning = new CompletableFuture<>();
    Logger log = Logger.getLogger(Client.LOG.getName());
    log.setFilter(entry -> warning.complete(entry.getMessage()));
    Session session = open(0);
    try {
      fail(session);
      session.tenures.keepChecking();
      assertEquals("the session 0 is in jeopardy, because its lease was not extended in time; "
          + "the last attempt: it is down", warning.get());
    } finally {
      log.setFilter(null);
      session.ended.complete(Closing.CLOSED);
    }
  }
}
