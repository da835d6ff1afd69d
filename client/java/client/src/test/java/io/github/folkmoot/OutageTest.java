package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.github.folkmoot.MockServer.Reply;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.logging.Logger;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

class OutageTest {
  private static final FolkmootException REVOKED = new FolkmootException(Codes.UNAUTHENTICATED, "it is revoked");
  private static final FolkmootException DOWN =
      new FolkmootException(Codes.NO_SERVER_REACHABLE, "it is down").asRetryable();

  private final Logger log = Logger.getLogger(Client.LOG.getName());
  private final List<String> warnings = new CopyOnWriteArrayList<>();

  @AutoClose
  private final MockServer server = new MockServer();

  @AutoClose
  private final Client client =
      Client.connect(Config.builder().endpoints(server.endpoint()).connectTimeout(MockServer.DAY).build());

  @BeforeEach
  void recordWarnings() {
    log.setFilter(entry -> warnings.add(entry.getMessage()));
  }

  @AfterEach
  void stopRecording() {
    log.setFilter(null);
  }

  private long warningsWith(String text) {
    return warnings.stream().filter(it -> it.contains(text)).count();
  }

  @Test
  void theFirstFailureAndTheFirstRefusalAreNews() {
    Outage outage = new Outage();
    assertEquals(List.of(true, false, true, false, false),
        Stream.of(DOWN, DOWN, REVOKED, REVOKED, DOWN).map(outage::isNews).toList());
    outage.end();
    assertEquals(List.of(true, false, false), Stream.of(REVOKED, DOWN, REVOKED).map(outage::isNews).toList());
  }

  @Test
  void aRefusedCopyWarnsOnce() throws InterruptedException {
    CountDownLatch attempts = new CountDownLatch(4);
    LocalCopy refused = new LocalCopy(client, MockServer.idleSession(client), "the test") {
      @Override
      void update(Session session) {
        updated(1, false);
        attempts.countDown();
        throw REVOKED.copy();
      }
    };
    try (refused) {
      refused.open();
      attempts.await();
    }
    assertEquals(1, warningsWith("the local copy of the test"));
  }

  @Test
  void aRefusedServiceWarnsOnce() throws InterruptedException {
    CountDownLatch openings = new CountDownLatch(3);
    client.threads.execute(() -> client.run(_ -> {
      server.on(Opening.ROUTE, _ -> {
        openings.countDown();
        return new Reply(401, MockServer.REFUSAL);
      });
      throw REVOKED.copy();
    }));
    openings.await();
    assertEquals(1, warningsWith("a service tries again"));
  }
}
