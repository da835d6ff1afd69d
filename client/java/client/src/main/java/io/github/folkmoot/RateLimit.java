package io.github.folkmoot;

/** A named token bucket for the whole cluster. Its mount sets the rate. */
public final class RateLimit {
  private final Recipe recipe;

  RateLimit(Recipe recipe) {
    this.recipe = recipe;
  }

  /** Waits until the permits are available, and takes them. Requests are served in their order. */
  public void take(int permits) throws InterruptedException {
    recipe.call("take", "permits", permits);
  }

  /** Takes the permits if they are available now, and returns whether they were. */
  public boolean tryTake(int permits) throws InterruptedException {
    try {
      recipe.call("take", "permits", permits, "wait_ms", 0);
      return true;
    } catch (FolkmootException e) {
      if (e.is(Codes.LIMITED)) {
        return false;
      }
      throw e;
    }
  }
}
