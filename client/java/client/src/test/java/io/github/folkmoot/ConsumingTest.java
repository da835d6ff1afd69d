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
      Moment began = Moment.now();
      assertFalse(confirmAgainst(code, new CompletableFuture<>()).isBefore(began));
    }
  }

  @Test
  void aShutdownEndsTheRepetitionOfAConfirmation() {
    CompletableFuture<?> shutdown = CompletableFuture.completedFuture(null);
    var failure = assertThrows(ExecutionException.class, () -> confirmAgainst(Codes.MOUNT_THROTTLED, shutdown));
    assertTrue(failure.getCause() instanceof FolkmootException error && error.is(Codes.MOUNT_THROTTLED));
  }

  /** Confirms a late item whose first extension is refused with this code. */
  private static Moment confirmAgainst(String code, CompletableFuture<?> shutdown) throws Exception {
    try (MockServer server = new MockServer();
        Client client = Client.connect(Config.builder().endpoints(server.endpoint()).build())) {
      Session session = MockServer.idleSession(client);
      var receipt = Json.object("token", 7, "guard", "hidden/a");
      Recipe queue = new Recipe(session, "/queues", "q");
      Delivery delivery = new Delivery(queue, receipt, new Guard("/queues/hidden/a", 7));
      Consuming consuming = new Consuming(client, new Consumption("/queues", "q"), _ -> {});
      Moment asked = Moment.now().plus(Duration.ofHours(-1));
      var confirmed = new FutureTask<>(() -> consuming.confirmReservation(delivery, asked, shutdown));
      Thread.startVirtualThread(confirmed);
      while (!refuse(session, code)) {
        assertFalse(confirmed.isDone());
        Thread.yield();
      }
      return confirmed.get();
    }
  }

  /** Refuses the session's first write, and returns false if there is none yet. */
  private static boolean refuse(Session session, String code) {
    int status = switch (code) {
      case Codes.MEMORY_FULL -> 507;
      case Codes.MOUNT_THROTTLED -> 429;
      default -> 409;
    };
    boolean isRetryable = status != 409;
    var response = Json.object("answered", 1);
    response.putArray("wishes").add(Json.object("id", 1, "state", "ended", "status", status, "forget", true,
        "body", Json.object("error", Json.object("code", code, "message", "refused", "retryable", isRetryable))));
    synchronized (session.lock) {
      if (session.wishes.dueCount() == 0) {
        return false;
      }
      session.wishes.apply(session.wishes.compose(true), response, null, Moment.now());
      return true;
    }
  }
}
