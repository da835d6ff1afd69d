package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;

/** The session's loop does not run, so the test applies the responses. */
class ConsumingTest {
  @Test
  void aConfirmationThatLacksSpaceLetsTheWorkRun() throws Exception {
    for (String code : List.of(Codes.MEMORY_FULL, Codes.QUOTA_EXCEEDED)) {
      assertTrue(countsFromLastAttempt(new CompletableFuture<>(), code));
    }
  }

  @Test
  void aReservationCountsFromTheLastAttempt() throws Exception {
    assertTrue(countsFromLastAttempt(new CompletableFuture<>(), Codes.MOUNT_THROTTLED, Codes.MEMORY_FULL));
  }

  @Test
  void aShutdownEndsTheRepetitionOfAConfirmation() {
    CompletableFuture<?> shutdown = CompletableFuture.completedFuture(null);
    var failure = assertThrows(ExecutionException.class, () -> countsFromLastAttempt(shutdown, Codes.MOUNT_THROTTLED));
    assertTrue(failure.getCause() instanceof FolkmootException error && error.is(Codes.MOUNT_THROTTLED));
  }

  /** Confirms a late item whose extensions are refused with these codes. */
  private static boolean countsFromLastAttempt(CompletableFuture<?> shutdown, String... codes) throws Exception {
    try (MockServer server = new MockServer();
        Client client = Client.connect(Config.builder().endpoints(server.endpoint()).build())) {
      Session session = MockServer.idleSession(client);
      var receipt = Json.object("token", 7, "guard", "hidden/a");
      Recipe queue = new Recipe(session, "/queues", "q");
      Delivery delivery = new Delivery(queue, receipt, new Guard("/queues/hidden/a", 7));
      Consuming consuming = new Consuming(client, new Consumption("/queues", "q"), _ -> {});
      Moment asked = Moment.now().plus(Duration.ofHours(-1));
      var confirmed = new FutureTask<>(() -> consuming.confirmReservation(delivery, asked, shutdown));
      Moment beforeAttempt = Moment.now();
      Thread.startVirtualThread(confirmed);
      for (int id = 1; id <= codes.length; id++) {
        while (!hasWrite(session)) {
          assertFalse(confirmed.isDone());
          Thread.yield();
        }
        if (id < codes.length) {
          // The next attempt follows a pause, which is at least this long.
          beforeAttempt = Moment.now().plus(Duration.ofMillis(10));
        }
        refuse(session, id, codes[id - 1]);
      }
      return !confirmed.get().isBefore(beforeAttempt);
    }
  }

  private static boolean hasWrite(Session session) {
    synchronized (session.lock) {
      return session.wishes.dueCount() > 0;
    }
  }

  private static void refuse(Session session, int id, String code) {
    int status = switch (code) {
      case Codes.MEMORY_FULL -> 507;
      case Codes.MOUNT_THROTTLED -> 429;
      default -> 409;
    };
    boolean isRetryable = status != 409;
    var response = Json.object("answered", id);
    response.putArray("wishes").add(Json.object("id", id, "state", "ended", "status", status, "forget", true,
        "body", Json.object("error", Json.object("code", code, "message", "refused", "retryable", isRetryable))));
    synchronized (session.lock) {
      session.wishes.apply(session.wishes.compose(true), response, null, Moment.now());
    }
  }
}
