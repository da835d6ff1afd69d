package io.github.folkmoot;

/**
 * The candidate of {@link Client#lead}.
 *
 * @param mount the path of the recipe, such as {@code /elections}
 * @param name the name of the election
 * @param id the candidate's name, which is published while it leads
 * @param data further text to publish, such as an address
 * @param priority the rank among the candidates that wait: the highest one leads next
 */
public record Campaign(String mount, String name, String id, String data, int priority) {
  /** Checks the mount. */
  public Campaign {
    Routes.checkMount(mount);
  }

  /** Describes a candidate without data, and with the lowest priority. */
  public Campaign(String mount, String name, String id) {
    this(mount, name, id, "", 0);
  }
}
