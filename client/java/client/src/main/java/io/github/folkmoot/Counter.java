package io.github.folkmoot;

/** A 64-bit number at a mount of the recipe {@code counter}. Each addition counts exactly once. */
public final class Counter {
  private final Session session;
  private final String mount;

  Counter(Session session, String mount) {
    this.session = session;
    this.mount = Routes.checkMount(mount);
  }

  /** Adds to the number, and returns the sum. */
  public long add(long amount) throws InterruptedException {
    return call("add", Json.object("amount", amount));
  }

  /** Returns the number, with all additions that were acknowledged before. */
  public long get() throws InterruptedException {
    return call("read", null);
  }

  /** Sets the number to 0, and returns its previous value. */
  public long reset() throws InterruptedException {
    return call("reset", null);
  }

  private long call(String operation, Object argument) throws InterruptedException {
    return session.call(mount, operation, argument).path("total").asLong();
  }
}
