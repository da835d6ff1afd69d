package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.FutureTask;
import java.util.logging.Logger;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;

/** The session's loop does not run, so no release is confirmed. JUnit's timeout ends a wait for the request timeout. */
class ShutdownTest {
  private static final Duration DAY = Duration.ofDays(1);

  @AutoClose
  private final Client client = Client.connect(Config.builder()
      .endpoints("http://unused.invalid").requestTimeout(DAY).shutdownTimeout(Duration.ofMillis(10)).build());
  private final Session session = new Session(client, client.shutdown, new Response(0, Moment.now(), 200, Json.object(
      "next_request", 1, "timeout_ms", DAY.toMillis(), "lease_ms", DAY.toMillis(), "jeopardy_ms", DAY.toMillis()),
      null));

  /** Closes a grant in a new thread, whose result is its interrupt status. Returns once the release has begun. */
  private Thread beginRelease(CompletableFuture<Boolean> isInterrupted) throws InterruptedException {
    HoldWish wish = HoldWish.begin(session, Hold.of("/locks", "acquire", null));
    var news = Json.object("id", 1, "state", "held", "mark", "m", "status", 200,
        "body", Json.object("reply", Json.object("token", 7, "guard", "holders/a")));
    synchronized (session.lock) {
      var response = Json.object("answered", 1);
      response.putArray("wishes").add(news);
      session.wishes.apply(session.wishes.compose(true), response, null, Moment.now());
    }
    Grant grant = new Grant(wish, wish.granted.join());
    Thread thread = Thread.startVirtualThread(() -> {
      try {
        assertEquals(Codes.OUTCOME_UNKNOWN, assertThrows(FolkmootException.class, grant::close).code());
        isInterrupted.complete(Thread.currentThread().isInterrupted());
      } catch (AssertionError e) {
        isInterrupted.completeExceptionally(e);
      }
    });
    grant.tenure.ended.join();
    return thread;
  }

  @Test
  void anInterruptionLimitsARelease() throws Exception {
    CompletableFuture<Boolean> isInterrupted = new CompletableFuture<>();
    beginRelease(isInterrupted).interrupt();
    assertTrue(isInterrupted.get());
  }

  @Test
  void anInterruptedReleaseLogsNoShutdownButTheCloseAfterItDoes() throws Exception {
    List<String> warnings = new CopyOnWriteArrayList<>();
    Logger logger = Logger.getLogger(Client.LOG.getName());
    logger.setFilter(entry -> !entry.getMessage().contains("shutdown timeout") || warnings.add(entry.getMessage()));
    try {
      CompletableFuture<Boolean> isInterrupted = new CompletableFuture<>();
      beginRelease(isInterrupted).interrupt();
      isInterrupted.get();
      assertEquals(List.of(), warnings);
      client.shutdown.begin();
      client.shutdown.awaitStep(new CompletableFuture<>(), Moment.NEVER);
      client.shutdown.awaitStep(new CompletableFuture<>(), Moment.NEVER);
      assertEquals(1, warnings.size());
    } finally {
      logger.setFilter(null);
    }
  }

  @Test
  void aCloseThatStillWaitsForAServiceLimitsARelease() throws Exception {
    Service busy = new Service(client);
    client.register(busy);
    CompletableFuture<Boolean> isInterrupted = new CompletableFuture<>();
    FutureTask<Void> close = new FutureTask<>(client::close, null);
    try {
      beginRelease(isInterrupted);
      Thread.startVirtualThread(close);
      assertFalse(isInterrupted.get());
    } finally {
      busy.returned.complete(null);
    }
    close.get();
  }

  @Test
  void theStopOfWorkAfterALossIsNoShutdown() {
    Shutdown own = Shutdown.forService(client.budgets);
    Moment limit = Moment.after(Duration.ofMillis(200));
    Thread.currentThread().interrupt();
    ScopedValue.where(Shutdown.OF_WORK, own)
        .run(() -> own.awaitCallersStep(new CompletableFuture<>(), limit, client.closeBegun));
    assertTrue(Thread.interrupted());
    assertTrue(limit.plus(Duration.ofMillis(-5)).hasPassed());
  }
}
