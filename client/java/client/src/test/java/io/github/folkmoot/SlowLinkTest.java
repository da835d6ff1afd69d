package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.github.folkmoot.MockServer.Reply;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** The first response takes longer than a client would wait on a fast link. */
class SlowLinkTest {
  private final AtomicInteger requests = new AtomicInteger();

  @AutoClose
  private final MockServer server = new MockServer();

  @AutoClose
  private final Client client =
      Client.connect(Config.builder().endpoints(server.endpoint()).requestTimeout(MockServer.DAY).build());

  @BeforeEach
  void measureTheLink() {
    client.transport.roundTrip.set(Duration.ofMinutes(1));
  }

  private void replyAfter(Duration usualPatience, Reply reply) {
    server.on("/slow", _ -> {
      if (requests.incrementAndGet() == 1) {
        Thread.sleep(usualPatience.plusMillis(500));
      }
      return reply;
    });
  }

  @Test
  void aReadIsSentOnce() throws InterruptedException {
    replyAfter(Transport.QUIET, new Reply(200, "{}"));
    MockServer.idleSession(client).read("/slow");
    assertEquals(1, requests.get());
  }

  @Test
  void aStreamIsOpenedOnce() {
    replyAfter(EventStream.PATIENCE, new Reply(401, MockServer.REFUSAL));
    Session session = MockServer.idleSession(client);
    assertThrows(FolkmootException.class, () -> EventStream.follow(session, "/slow", new Freshness(), (_, _, _) -> {}));
    assertEquals(1, requests.get());
  }
}
