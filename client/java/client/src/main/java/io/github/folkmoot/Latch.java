package io.github.folkmoot;

import java.time.Duration;

/** A named latch, which holds back all who wait until it has been counted down. One that was never closed is open. */
public final class Latch {
  private final Recipe recipe;

  Latch(Recipe recipe) {
    this.recipe = recipe;
  }

  /** Closes the latch until it was counted down so often, unless it is closed already. Returns the count. */
  public int close(int count) throws InterruptedException {
    return recipe.call("close", "count", count).path("count").asInt();
  }

  /** Counts down by one, and returns the count. At 0, the latch is open. */
  public int countDown() throws InterruptedException {
    return recipe.call("count_down").path("count").asInt();
  }

  /** Opens the latch, whatever its count is. */
  public void open() throws InterruptedException {
    recipe.call("open");
  }

  /** Waits until the latch is open. */
  public void await() throws InterruptedException {
    recipe.call("wait");
  }

  /** Waits for a time, and returns whether the latch is open. An outage is an error. */
  public boolean await(Duration limit) throws InterruptedException {
    WriteWish wish = WriteWish.begin(recipe.session(), Request.call(recipe.mount(), "wait", recipe.argument()));
    return wish.tryAwait(wish.reply, Moment.after(limit)).isPresent();
  }
}
