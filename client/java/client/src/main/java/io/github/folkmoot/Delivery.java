package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;

/**
 * An item that a session has taken. Acknowledge or release it. Otherwise, it is delivered again after its ack timeout,
 * or when the session ends.
 */
public final class Delivery {
  private final Recipe queue;
  private final JsonNode receipt;
  private final Guard guard;
  /** The calls that end the delivery, and have not failed. */
  private final AtomicInteger endings = new AtomicInteger();
  /** Is null unless {@link Client#consume} keeps the item reserved. */
  private volatile BooleanSupplier isReserved;
  /** Stays true even if that ending fails, because it can take effect late, or has found the item gone. */
  private volatile boolean hasBegunEnding;

  Delivery(Recipe queue, JsonNode receipt, Guard guard) {
    this.queue = queue;
    this.receipt = receipt;
    this.guard = guard;
  }

  /** Returns the item's JSON. */
  public JsonNode item() {
    return receipt.path("item");
  }

  /** Converts the item with Jackson, and throws {@link IllegalArgumentException} if it has another form. */
  public <T> T item(Class<T> type) {
    return Json.MAPPER.convertValue(item(), type);
  }

  /** Returns the number of the item's deliveries, including this one. */
  public int attempt() {
    return receipt.path("attempt").asInt();
  }

  /** Returns the fencing token, which is higher than those of the item's earlier deliveries. */
  public long token() {
    return guard.token();
  }

  /** Returns a guard that holds while this is the item's current delivery. */
  public Guard guard() {
    return guard;
  }

  /**
   * Reads the clock, and returns whether the work of {@link Client#consume} still has the item. After a pause of the
   * process, this is false before the work is interrupted. If the work then returns, the item is not acknowledged.
   *
   * @throws IllegalStateException if the item is from a {@link Queue}, which does not know when its delivery ends
   */
  public boolean isSafe() {
    if (isReserved == null) {
      throw new IllegalStateException("only the deliveries of Client.consume have a known end: use guard() instead");
    }
    return !hasBegunEnding && isReserved.getAsBoolean();
  }

  /** Returns the session that has taken the item. */
  public Session session() {
    return queue.session();
  }

  /**
   * Removes the item, even if the thread is interrupted.
   *
   * @throws FolkmootException with {@code not-holder} if the delivery has ended, so that another worker may have it
   */
  public void ack() {
    end("ack", argument());
  }

  /** Gives the item back, to be delivered again after the delay. It is otherwise like {@link #ack()}. */
  public void release(Duration delay) {
    end("release", argument().put("delay_ms", Math.max(delay.toMillis(), 0)));
  }

  /**
   * Removes the item in one transaction with the operations. So they take effect exactly once, however often the item
   * is delivered. This needs the right {@code write} on the mount.
   */
  public Txn.Outcome ackWith(Op... operations) {
    Txn txn = new Txn().guardedBy(guard).then(operations).then(Op.delete(guard.path()));
    CompletableFuture<JsonNode> committed = beginEnding(new Request("POST", "/v1/multi", txn.body(), null));
    try {
      return Txn.Outcome.parse(awaitEnding(committed));
    } finally {
      session().settleBeforeReads(committed);
    }
  }

  /** Lets the delivery last for this time from now. */
  public void extend(Duration timeout) throws InterruptedException {
    session().call(queue.mount(), "extend", argument().put("timeout_ms", timeout.toMillis()));
  }

  /**
   * Starts an extension, and repeats it after temporary refusals until {@code stop} is complete. Runs
   * {@code beforeAttempt} just before each attempt.
   */
  CompletableFuture<JsonNode> beginExtension(Duration timeout, CompletableFuture<?> stop, Runnable beforeAttempt) {
    ObjectNode argument = argument().put("timeout_ms", timeout.toMillis());
    Supplier<Request> request = () -> {
      beforeAttempt.run();
      return Request.call(queue.mount(), "extend", argument);
    };
    // Memory can stay full until this item's ack.
    return WriteWish.insist(session(), request,
        error -> WriteWish.isTemporary(error) && !error.is(Codes.MEMORY_FULL) && !stop.isDone());
  }

  void followReservation(BooleanSupplier reservation) {
    isReserved = reservation;
  }

  boolean isEnding() {
    return endings.get() > 0;
  }

  private ObjectNode argument() {
    return Json.object("token", token(), "guard", receipt.get("guard"));
  }

  private void end(String operation, ObjectNode argument) {
    awaitEnding(beginEnding(Request.call(queue.mount(), operation, argument)));
  }

  private CompletableFuture<JsonNode> beginEnding(Request request) {
    hasBegunEnding = true;
    endings.incrementAndGet();
    synchronized (session().lock) {
      CompletableFuture<JsonNode> result = WriteWish.insist(session(), request);
      session().closing.addEnding(result);
      return result;
    }
  }

  private JsonNode awaitEnding(CompletableFuture<JsonNode> ending) {
    try {
      return session().awaitEnding(ending);
    } catch (FolkmootException e) {
      endings.decrementAndGet();
      throw e;
    }
  }
}
