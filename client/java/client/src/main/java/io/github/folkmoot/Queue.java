package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.List;
import java.util.Optional;

/**
 * A named work queue. Each item is delivered to one worker at a time, until one acknowledges it. See also
 * {@link Client#consume}.
 */
public final class Queue {
  /**
   * The numbers of a queue's items.
   *
   * @param ready those that can be taken
   * @param delayed those that wait for their time
   * @param taken those that are being delivered
   * @param dead the dead letters
   */
  public record Length(long ready, long delayed, long taken, long dead) {}

  private final Recipe recipe;
  /** Both are null unless they were set. */
  private final Long ackTimeoutMs;
  private final Boolean hasBackoff;

  Queue(Recipe recipe, Long ackTimeoutMs, Boolean hasBackoff) {
    this.recipe = recipe;
    this.ackTimeoutMs = ackTimeoutMs;
    this.hasBackoff = hasBackoff;
  }

  /** Returns a handle whose items are delivered again after this time, in place of the mount's. */
  public Queue withAckTimeout(Duration timeout) {
    return new Queue(recipe, timeout.toMillis(), hasBackoff);
  }

  /**
   * Returns a handle whose items are delayed after each failed attempt, for a growing time. An attempt fails by a
   * release without a delay, by its timeout, or by the end of the session.
   */
  public Queue withBackoff() {
    return new Queue(recipe, ackTimeoutMs, true);
  }

  /** Adds an item, which is anything that Jackson can write as JSON. */
  public void put(Object item) throws InterruptedException {
    putAll(List.of(item), 0, Duration.ZERO);
  }

  /** Adds up to 50 items in one transaction. They are ready after the delay, and precede those of a lower priority. */
  public void putAll(List<?> items, int priority, Duration delay) throws InterruptedException {
    recipe.call("put", "items", items, "priority", priority, "delay_ms", delay.toMillis());
  }

  /** Waits for an item. If the wait is interrupted, an item that was on its way returns without losing an attempt. */
  public Delivery take() throws InterruptedException {
    return takeUpTo(1).getFirst();
  }

  /** Waits for an item, and takes further ones that are ready, up to 50 in all. */
  public List<Delivery> takeUpTo(int count) throws InterruptedException {
    HoldWish wish = begin(count, null);
    return deliveries(wish, wish.await(wish.granted, Moment.NEVER));
  }

  /** Waits for an item for a time, which can be zero. An outage is an error, as in {@link Session#tryHold}. */
  public Optional<Delivery> tryTake(Duration limit) throws InterruptedException {
    boolean waits = limit.compareTo(Duration.ZERO) > 0;
    HoldWish wish = begin(1, waits ? null : 0);
    Optional<JsonNode> reply = wish.tryAwait(wish.granted, waits ? Moment.after(limit) : Moment.NEVER);
    return reply.flatMap(it -> deliveries(wish, it).stream().findFirst());
  }

  /** Counts the items. */
  public Length length() throws InterruptedException {
    JsonNode counts = recipe.call("length");
    return new Length(counts.path("ready").asLong(), counts.path("delayed").asLong(), counts.path("taken").asLong(),
        counts.path("dead").asLong());
  }

  /** Moves the dead letters back into the queue, and returns their number. */
  public long redrive() throws InterruptedException {
    long total = 0;
    long moved;
    do {
      moved = recipe.call("redrive").path("moved").asLong();
      total += moved;
    } while (moved > 0);
    return total;
  }

  private HoldWish begin(int count, Integer waitMs) throws InterruptedException {
    JsonNode argument = recipe.argument(
        "max", Math.min(count, 50), "wait_ms", waitMs, "timeout_ms", ackTimeoutMs, "backoff", hasBackoff);
    return HoldWish.begin(recipe.session(), Hold.of(recipe.mount(), "take", argument).releaseBy("return"));
  }

  private List<Delivery> deliveries(HoldWish wish, JsonNode reply) {
    // The program has the items now, and ends each with a write.
    wish.disown();
    return Json.list(reply.path("deliveries"), it -> new Delivery(recipe, it, wish.guardIn(it)));
  }
}
