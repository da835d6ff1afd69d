package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertFalse;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;

/** The session's loop does not run, so the test applies the responses. */
class ConsumingTest {
  @Test
  void aConfirmationThatLacksSpaceLetsTheWorkRun() throws Exception {
    for (String code : List.of(Codes.MEMORY_FULL, Codes.QUOTA_EXCEEDED)) {
      try (MockServer server = new MockServer();
          Client client = Client.connect(Config.builder().endpoints(server.endpoint()).build())) {
        Session session = MockServer.idleSession(client);
        var receipt = Json.object("token", 7, "guard", "hidden/a");
        Recipe queue = new Recipe(session, "/queues", "q");
        Delivery delivery = new Delivery(queue, receipt, new Guard("/queues/hidden/a", 7));
        Consuming consuming = new Consuming(client, new Consumption("/queues", "q"), _ -> {});
        Moment began = Moment.now();
        Moment asked = began.plus(Duration.ofHours(-1));
        var confirmed = new FutureTask<>(() -> consuming.confirmReservation(delivery, asked));
        Thread.startVirtualThread(confirmed);
        while (!refuse(session, code)) {
          assertFalse(confirmed.isDone());
          Thread.yield();
        }
        assertFalse(confirmed.get().isBefore(began));
      }
    }
  }

  /** Refuses the session's first write, and returns false if there is none yet. */
  private static boolean refuse(Session session, String code) {
    boolean isFull = code.equals(Codes.MEMORY_FULL);
    var response = Json.object("answered", 1);
    response.putArray("wishes").add(Json.object("id", 1, "state", "ended", "status", isFull ? 507 : 409, "forget", true,
        "body", Json.object("error", Json.object("code", code, "message", "no space", "retryable", isFull))));
    synchronized (session.lock) {
      if (session.wishes.dueCount() == 0) {
        return false;
      }
      session.wishes.apply(session.wishes.compose(true), response, null, Moment.now());
      return true;
    }
  }
}
