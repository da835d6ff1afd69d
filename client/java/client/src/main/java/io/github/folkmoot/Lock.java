package io.github.folkmoot;

import java.time.Duration;
import java.util.Optional;

/**
 * A named lock, which is granted in the order of the requests. It excludes the other threads of its session too, and is
 * not reentrant.
 */
public final class Lock {
  private final Recipe recipe;
  private final boolean isShared;

  Lock(Recipe recipe, boolean isShared) {
    this.recipe = recipe;
    this.isShared = isShared;
  }

  /** Returns a handle that shares the lock with other readers, but not with an exclusive holder. */
  public Lock shared() {
    return new Lock(recipe, true);
  }

  /** Waits for the lock, as {@link Session#hold} does. */
  public Grant acquire() throws InterruptedException {
    return recipe.acquire("shared", isShared);
  }

  /** Waits for the lock for a time, as {@link Session#tryHold} does. With zero, it does not join the queue. */
  public Optional<Grant> tryAcquire(Duration limit) throws InterruptedException {
    return recipe.tryAcquire(limit, "shared", isShared);
  }
}
