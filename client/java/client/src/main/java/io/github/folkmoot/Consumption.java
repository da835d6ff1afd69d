package io.github.folkmoot;

import java.time.Duration;

/**
 * The queue of {@link Client#consume}.
 *
 * @param mount the path of the recipe, such as {@code /queues}
 * @param name the name of the queue
 * @param ackTimeout the time for which an item is taken, and then repeatedly extended
 */
public record Consumption(String mount, String name, Duration ackTimeout) {
  /** Checks the arguments. */
  public Consumption {
    Routes.checkMount(mount);
    if (ackTimeout.toMillis() < 1) {
      throw new FolkmootException(Codes.BAD_ARGUMENTS, "invalid ack timeout " + ackTimeout + ": choose a longer one");
    }
  }

  /** Describes a queue whose items are taken for 30 s at a time. */
  public Consumption(String mount, String name) {
    this(mount, name, Duration.ofSeconds(30));
  }
}
