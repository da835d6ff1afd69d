package io.github.folkmoot.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.Set;

/**
 * Turns any string into the name of a lock.
 *
 * <p>The result must never change, or two versions of an application would not exclude each other.
 */
final class LockNames {
  private static final int BYTES_MAX = 200;
  /** The limit of a name with slashes, in which each {@code ~} and {@code %} counts as three bytes. */
  private static final int ESCAPED_BYTES_MAX = 219;
  private static final Set<String> FORBIDDEN_PARTS = Set.of("", ".", "..");

  private LockNames() {
  }

  /** Returns a valid name unchanged, so that clients in other languages can take the same lock. */
  static String forKey(String key) {
    return isValid(key) ? key : "sha256:" + HexFormat.of().formatHex(sha256(key));
  }

  private static boolean isValid(String name) {
    int bytes = name.getBytes(UTF_8).length;
    long escapedBytes = bytes + 2 * name.chars().filter(it -> it == '~' || it == '%').count();
    boolean fits = bytes <= BYTES_MAX && (!name.contains("/") || escapedBytes <= ESCAPED_BYTES_MAX);
    return fits
        && name.codePoints().noneMatch(LockNames::isForbidden)
        && Arrays.stream(name.split("/", -1)).noneMatch(FORBIDDEN_PARTS::contains);
  }

  private static boolean isForbidden(int character) {
    return character == '#' || Character.isISOControl(character) || Character.getType(character) == Character.SURROGATE;
  }

  private static byte[] sha256(String key) {
    try {
      return MessageDigest.getInstance("SHA-256").digest(key.getBytes(UTF_8));
    } catch (NoSuchAlgorithmException e) {
      throw new AssertionError("every JVM has SHA-256", e);
    }
  }
}
