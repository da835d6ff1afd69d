package io.github.folkmoot;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;

/** The work of {@link Client#consume} in one session: it takes, extends and acknowledges one item at a time. */
final class Consuming implements Service.Attempt {
  private final Consumption consumption;
  private final Work<Delivery, ?> work;
  private final Overruns overruns;

  Consuming(Client client, Consumption consumption, Work<Delivery, ?> work) {
    this.consumption = consumption;
    this.work = work;
    overruns = new Overruns(client, "the consumer of the queue " + consumption.name());
  }

  @Override
  public Service.Verdict make(Service service, Session session) {
    Queue queue = session.queue(consumption.mount(), consumption.name())
        .withAckTimeout(consumption.ackTimeout()).withBackoff();
    Exception error = null;
    while (error == null && !service.shutdown.begun.isDone()) {
      CompletableFuture<Delivery> taken = new CompletableFuture<>();
      Moment asked = Moment.now();
      error = Service.perform(it -> taken.complete(it.take()), queue, service.shutdown.begun);
      if (error == null) {
        error = process(taken.join(), asked, service.shutdown.begun);
      }
    }
    return service.judge(session, error);
  }

  /** Calls the work, and ends the delivery. Returns the error that ends the session's turn, or null. */
  private FolkmootException process(Delivery delivery, Moment asked, CompletableFuture<?> shutdown) {
    try {
      Exception failure = callWork(delivery, confirmReservation(delivery, asked, shutdown));
      if (failure != null) {
        Client.LOG.warn("the work on an item of the queue {} has failed in attempt {}: {}",
            consumption.name(), delivery.attempt(), failure.toString(), failure);
      }
      if (delivery.isEnding()) {
        return null;
      }
      if (failure == null) {
        delivery.ack();
      } else {
        delivery.release(Duration.ZERO);
      }
    } catch (FolkmootException e) {
      if (!e.is(Codes.NOT_HOLDER)) {
        return e;
      }
      Client.LOG.warn("an item of the queue {} was lost: {}", consumption.name(), e.getMessage());
    }
    return null;
  }

  /**
   * Returns a moment from which the item is reserved for the ack timeout. After a long wait, the delivery can have any
   * age, so only an extension gives such a moment.
   */
  Moment confirmReservation(Delivery delivery, Moment asked, CompletableFuture<?> shutdown) {
    if (!extensionDue(asked).hasPassed()) {
      return asked;
    }
    // The reservation counts from the last attempt, because the earlier ones can have taken all of it.
    AtomicReference<Moment> sent = new AtomicReference<>();
    try {
      delivery.session().awaitEnding(
          delivery.beginExtension(consumption.ackTimeout(), shutdown, () -> sent.set(Moment.now())));
    } catch (FolkmootException e) {
      // The plugin has accepted such a call, so the item is still ours. Its ack frees space.
      if (!e.is(Codes.MEMORY_FULL) && !e.is(Codes.QUOTA_EXCEEDED)) {
        throw e;
      }
    }
    return sent.get();
  }

  private Exception callWork(Delivery delivery, Moment reserved) {
    Session session = delivery.session();
    Tenure lease = session.tenures.follow();
    Tenure item = session.tenures.begin(reservation(reserved));
    delivery.followReservation(() -> lease.hasLease() && item.hasLease());
    CompletableFuture<FolkmootException> lost = new CompletableFuture<>();
    lease.ended.acceptEither(item.ended, cause -> {
      // Work that has ended its delivery itself no longer relies on it.
      if (!delivery.isEnding()) {
        lost.complete(cause);
      }
    });
    CompletableFuture<Void> done = new CompletableFuture<>();
    overruns.watch(lost, lost, done, session::isClosedByProgram);
    extendLater(delivery, item, extensionDue(reserved).left());
    try {
      Exception error = delivery.isSafe() ? Service.perform(work, delivery, lost) : null;
      FolkmootException loss = lease.hasLease() ? item.endCause() : lease.endCause();
      // Work that was stopped can be incomplete.
      return error == null && !delivery.isEnding() ? loss : error;
    } finally {
      done.complete(null);
      lease.end(HoldWish.RELEASED);
      item.end(HoldWish.RELEASED);
    }
  }

  private void extendLater(Delivery delivery, Tenure item, Duration pause) {
    var timer = delivery.session().client.schedule(pause, () -> extend(delivery, item));
    item.ended.thenRun(() -> timer.cancel(false));
  }

  private void extend(Delivery delivery, Tenure item) {
    Duration timeout = consumption.ackTimeout();
    AtomicReference<Moment> lastAttempt = new AtomicReference<>();
    delivery.beginExtension(timeout, item.ended, () -> lastAttempt.set(Moment.now())).whenComplete((_, failure) -> {
      Moment sent = lastAttempt.get();
      if (failure == null) {
        item.extend(reservation(sent));
      } else if (failure instanceof FolkmootException error && error.is(Codes.NOT_HOLDER)) {
        item.end(error);
      }
      Duration untilNext = failure == null ? extensionDue(sent).left() : Duration.ZERO;
      extendLater(delivery, item, Moment.max(untilNext, timeout.dividedBy(10)));
    });
  }

  private Moment extensionDue(Moment reserved) {
    return reserved.plus(consumption.ackTimeout().dividedBy(3));
  }

  Lease reservation(Moment from) {
    Moment end = from.plusClusterTime(consumption.ackTimeout());
    return new Lease(end, end);
  }
}
