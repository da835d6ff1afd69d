package io.github.folkmoot;

import java.time.Duration;
import java.util.Optional;

/** A named semaphore. Its mount sets the number of permits, which are granted in the order of the requests. */
public final class Semaphore {
  private final Recipe recipe;

  Semaphore(Recipe recipe) {
    this.recipe = recipe;
  }

  /** Waits until it gets all the permits at once, as {@link Session#hold} does. */
  public Grant acquire(int permits) throws InterruptedException {
    return recipe.acquire("permits", permits);
  }

  /** Waits for the permits for a time, as {@link Session#tryHold} does. With zero, it does not join the queue. */
  public Optional<Grant> tryAcquire(int permits, Duration limit) throws InterruptedException {
    return recipe.tryAcquire(limit, "permits", permits);
  }
}
