package io.github.folkmoot;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;

/** Plays the server for a session whose loop does not run, so that nothing is sent. */
class WishListTest {
  private static final Hold LOCK = Hold.of("/locks", "acquire", Map.of("name", "a"));

  @AutoClose
  private final Client client = Client.connect(Config.builder().endpoints("http://unused.invalid").build());
  private final Session session = new Session(client, client.shutdown, new Response(0, Moment.now(), 200, json("""
      {"next_request": 1, "timeout_ms": 600000, "lease_ms": 600000, "jeopardy_ms": 400000}"""), null));

  private static JsonNode json(String text) {
    return Json.parse(text.getBytes(UTF_8));
  }

  private WishList.Batch answer(String response) {
    synchronized (session.lock) {
      WishList.Batch batch = session.wishes.compose(true);
      session.wishes.apply(batch, json(response), null, Moment.now());
      return batch;
    }
  }

  private WishList.Batch refuse() {
    return fail(413, Codes.TOO_LARGE);
  }

  private WishList.Batch fail(int status, String code) {
    synchronized (session.lock) {
      WishList.Batch batch = session.wishes.compose(true);
      var error = new FolkmootException(code, "the request has failed");
      session.wishes.recordFailure(batch, new Response(0, Moment.now(), status, Json.object(), error));
      return batch;
    }
  }

  private static List<Long> listedIds(WishList.Batch batch) {
    JsonNode wishes = Json.parse(Json.bytes(batch.body())).path("wishes");
    return Json.list(wishes, it -> it.path("id").asLong()).stream().sorted().toList();
  }

  private HoldWish takeLock() throws InterruptedException {
    HoldWish holder = HoldWish.begin(session, LOCK);
    grantFirstWish();
    return holder;
  }

  private void grantFirstWish() {
    answer("""
        {"answered": 1, "wishes": [{"id": 1, "state": "held", "mark": "m", "status": 200,
          "body": {"reply": {"token": 7, "guard": "holders/a"}}}]}""");
  }

  private HoldWish awaitLock() throws InterruptedException {
    HoldWish waiter = HoldWish.begin(session, LOCK);
    answer("""
        {"answered": 2, "wishes": [{"id": 2, "state": "waiting", "mark": "w", "status": 202}]}""");
    return waiter;
  }

  private WriteWish write(String text) throws InterruptedException {
    return WriteWish.begin(session, Op.put("/a", text).request(List.of()));
  }

  @Test
  void aNewHoldIsNeverSentWithoutTheHolderOfItsGrant() throws InterruptedException {
    HoldWish holder = takeLock();
    HoldWish waiter = HoldWish.begin(session, LOCK);
    holder.release(null);
    WriteWish later = write("");
    assertEquals(List.of(waiter, holder, later), refuse().versions());
    assertEquals(List.of(waiter, holder), refuse().versions());
    assertTrue(waiter.granted.isCompletedExceptionally(), "the smallest request must not be repeated for ever");
    assertFalse(later.reply.isDone());
  }

  @Test
  void aRefusedHoldThatCanHaveTakenEffectIsNeverSentWithoutTheHolder() throws InterruptedException {
    HoldWish holder = takeLock();
    HoldWish refused = HoldWish.begin(session, LOCK);
    synchronized (session.lock) {
      // As for the acknowledgement of a grant that has waited.
      session.wishes.needVersion(holder);
    }
    fail(503, Codes.NO_LEADER);
    refuse();
    refuse();
    assertTrue(refused.granted.isCompletedExceptionally());
    assertEquals(List.of(refused, holder), answer("{}").versions());
  }

  @Test
  void aWaitingHoldIsNeverListedWithoutTheHolder() throws InterruptedException {
    HoldWish holder = takeLock();
    HoldWish waiter = awaitLock();
    WriteWish write = write("");
    holder.release(null);
    refuse();
    assertEquals(List.of(write.id), listedIds(answer("""
        {"answered": 3, "wishes": [{"id": 3, "state": "ended", "forget": true, "status": 200, "body": {}}]}""")));
    assertEquals(List.of(holder.id, waiter.id), listedIds(answer("{\"answered\": 4}")));
  }

  @Test
  void aReleaseIsNeverSentWithoutAHoldThatCanHaveItsGrant() throws InterruptedException {
    HoldWish holder = takeLock();
    HoldWish waiter = awaitLock();
    holder.release(null);
    waiter.giveUp();
    refuse();
    assertEquals(List.of(holder, waiter), answer("{}").versions());
  }

  @Test
  void aCloseWaitsForAnAcknowledgementBetweenTwoAttempts() throws InterruptedException {
    Recipe queue = new Recipe(session, "/queues", "a");
    Delivery delivery = new Delivery(queue, json("{\"guard\": \"a/1\"}"), new Guard("/queues/a/1", 7));
    CompletableFuture<Void> acknowledged = CompletableFuture.runAsync(delivery::ack, client.threads);
    CompletableFuture<Void> chores;
    // The lock keeps the second attempt from starting.
    synchronized (session.lock) {
      awaitWish();
      answer("""
          {"answered": 1, "wishes": [{"id": 1, "state": "ended", "forget": true, "status": 503,
            "body": {"error": {"code": "mount-throttled", "retryable": true}}}]}""");
      chores = session.closing.chores();
      assertFalse(chores.isDone());
      awaitWish();
    }
    answer("""
        {"answered": 2, "wishes": [{"id": 2, "state": "ended", "forget": true, "status": 200, "body": {}}]}""");
    acknowledged.join();
    chores.join();
  }

  private void awaitWish() throws InterruptedException {
    while (session.wishes.dueCount() == 0) {
      session.lock.wait();
    }
  }

  @Test
  void aWriteThatWasOnlyRefusedHasAKnownOutcome() throws InterruptedException {
    WriteWish innocent = write("");
    WriteWish cause = write("");
    refuse();
    assertEquals(List.of(innocent), answer("{\"answered\": 1}").versions());
    assertEquals(List.of(cause), refuse().versions());
    assertFalse(assertThrows(FolkmootException.class, cause::awaitReply).outcomeUnknown());
  }

  @Test
  void theSizeOfARequestCountsInBytes() throws InterruptedException {
    WriteWish first = write("漢".repeat(200_000));
    write("漢".repeat(200_000));
    assertEquals(List.of(first), answer("{}").versions());
  }

  @Test
  void aWatchBeyondTheLimitIsRefused() {
    Runnable watch = () -> new Subscription(session, Watched.node("/a"), false, new Freshness(), _ -> {}).start();
    for (int i = 0; i < 1024; i++) {
      watch.run();
    }
    assertEquals(Codes.TOO_LARGE, assertThrows(FolkmootException.class, watch::run).code());
  }

  @Test
  void aGrantIsReleasedWithoutAnOutcomeThatCannotBeWritten() throws InterruptedException {
    HoldWish holder = takeLock();
    Grant grant = new Grant(holder, holder.granted.join());
    JsonNode outcome = Json.object().putPOJO("value", new Object());
    // This plays the server's confirmation.
    grant.onStop(() -> {
      synchronized (session.lock) {
        holder.ended.complete(Json.object());
      }
    });
    assertEquals(Codes.BAD_ARGUMENTS, assertThrows(FolkmootException.class, () -> grant.release(outcome)).code());
    assertFalse(holder.isWanted());
  }

  @Test
  void aShutdownStopsTheWorkOfALeaderThatHasResigned() throws InterruptedException {
    CountDownLatch resigned = new CountDownLatch(1);
    Leading leading = new Leading(client, new Campaign("/elections", "a", "w1"), leadership -> {
      leadership.close();
      resigned.countDown();
      new CountDownLatch(1).await();
    });
    Service service = new Service(client);
    Thread term = Thread.startVirtualThread(() -> leading.make(service, session));
    synchronized (session.lock) {
      awaitWish();
      grantFirstWish();
      awaitWish();
      answer("""
          {"answered": 2, "wishes": [{"id": 1, "state": "ended", "forget": true, "status": 200, "body": {}}]}""");
    }
    resigned.await();
    service.shutdown.begin();
    term.join();
  }

  @Test
  void theArgumentsOfAReleaseMustBeAnObject() {
    assertEquals(Codes.BAD_ARGUMENTS, assertThrows(FolkmootException.class, () -> LOCK.releaseWith("text")).code());
  }
}
