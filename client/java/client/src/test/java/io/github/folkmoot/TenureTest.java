package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;

/** No timer checks these tenures, as after a pause of the collector. So only the question can read the clock. */
class TenureTest {
  private static final Moment LATER = Moment.after(Duration.ofHours(1));
  private static final Lease LONG = new Lease(LATER, LATER);

  @Test
  void aQuestionReadsTheClock() {
    Moment soon = Moment.after(Duration.ofMillis(20));
    Tenure inJeopardy = new Tenure(new Lease(soon, LATER));
    Tenure expired = new Tenure(new Lease(soon, soon));
    while (!soon.hasPassed()) {
      Thread.onSpinWait();
    }
    assertFalse(inJeopardy.stopped.isDone());
    assertFalse(inJeopardy.isSafe());
    assertTrue(inJeopardy.hasLease());
    assertEquals(Codes.JEOPARDY, inJeopardy.stopped.getNow(null).code());
    assertFalse(expired.hasLease());
    assertEquals(Duration.ZERO, expired.leaseLeft());
  }

  @Test
  void eitherClockEndsALease() {
    Moment now = Moment.now();
    Moment afterASuspension = new Moment(LATER.monotonic(), now.wall());
    Moment afterTheClockWasSetBack = new Moment(now.monotonic(), LATER.wall());
    assertTrue(new Tenure(LONG).isSafe());
    assertFalse(new Tenure(new Lease(afterASuspension, afterASuspension)).isSafe());
    assertFalse(new Tenure(new Lease(afterTheClockWasSetBack, afterTheClockWasSetBack)).isSafe());
  }

  @Test
  void aLateExtensionRevivesNothing() {
    Tenure tenure = new Tenure(new Lease(Moment.now(), Moment.after(Duration.ofMinutes(10))));
    tenure.extend(LONG);
    assertFalse(tenure.isSafe());
    assertTrue(tenure.leaseLeft().toMinutes() > 10, "the deadline that has not passed is extended");
  }

  @Test
  void anExtensionMovesNoLimit() {
    Tenure tenure = new Tenure(LONG);
    tenure.endBy(Moment.now(), new FolkmootException(Codes.REVOKED, "revoked"));
    tenure.extend(LONG);
    assertFalse(tenure.isSafe());
    assertEquals(Codes.REVOKED, tenure.endCause().code());
  }

  @Test
  void aReleaseDoesNotHideAnEarlierLoss() {
    Tenure tenure = new Tenure(new Lease(Moment.now(), Moment.now()));
    tenure.end(HoldWish.RELEASED);
    assertEquals(Codes.GRANT_LOST, tenure.endCause().code());
  }

  @Test
  void aSharedCauseHasNoStackTraceOfItsClassLoading() {
    Tenure expired = new Tenure(new Lease(Moment.now(), Moment.now()));
    for (var cause : List.of(expired.stopCause(), expired.endCause(), HoldWish.RELEASED, Closing.CLOSED)) {
      assertEquals(List.of(), List.of(cause.getStackTrace()), cause.code());
      assertTrue(cause.copy().getStackTrace().length > 0, "a caller gets its own stack trace");
    }
  }

  @Test
  void theReservationOfAnItemAllowsForClockDrift() {
    try (Client client = Client.connect(Config.builder().endpoints("http://unused.invalid").build())) {
      Consuming consuming = new Consuming(client, new Consumption("/queues", "a", Duration.ofSeconds(100)), _ -> {});
      Moment asked = Moment.now();
      assertEquals(asked.plus(Duration.ofSeconds(99)), consuming.reservation(asked).expiry());
    }
  }
}
