package io.github.folkmoot;

import com.fasterxml.jackson.databind.node.ObjectNode;

/**
 * The request for a grant of any recipe: an operation that replies with a token and a guard, and one that takes them
 * back. It cannot change, so its methods return copies.
 */
public final class Hold {
  private final ObjectNode spec;

  private Hold(ObjectNode spec) {
    this.spec = spec;
  }

  /** Describes a call that grants, with the arguments of {@link Session#call}. Its counterpart is {@code release}. */
  public static Hold of(String mount, String operation, Object argument) {
    ObjectNode call = Json.object("mount", Routes.checkMount(mount), "operation", operation);
    return new Hold(Json.withArgument(call, argument));
  }

  /** Names another operation that gives the grant back. */
  public Hold releaseBy(String operation) {
    return new Hold(spec().put("release", operation));
  }

  /** Adds the keys of an object to the argument of the release. */
  public Hold releaseWith(Object arguments) {
    if (!(Json.tree(arguments) instanceof ObjectNode object)) {
      throw new FolkmootException(Codes.BAD_ARGUMENTS, "the arguments of a release are no object: pass a map");
    }
    return new Hold(spec().set("release_with", object));
  }

  /**
   * Accepts a grant that the session holds already, in place of waiting for its release. Use this only with a recipe
   * that counts its grants, such as a {@code reentrant} lock.
   */
  public Hold nested() {
    return new Hold(spec().put("nested", true));
  }

  ObjectNode spec() {
    return spec.deepCopy();
  }
}
