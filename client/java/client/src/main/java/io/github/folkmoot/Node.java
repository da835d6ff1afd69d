package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.nio.charset.StandardCharsets;
import java.time.Duration;

/**
 * The value and the metadata of a node.
 *
 * @param path its full path
 * @param data its value
 * @param stat its metadata
 * @param ttl its time to live, which counts from its last change, or zero
 * @param zxid the last transaction that the read reflects: see {@link Watched#after}
 */
public record Node(String path, byte[] data, Stat stat, Duration ttl, long zxid) {
  static Node parse(JsonNode it, long zxid) {
    Stat stat = Stat.parse(it.path("stat"));
    return new Node(it.path("path").asText(), Json.data(it), stat, Json.millis(it, "ttl_ms"), zxid);
  }

  /** Returns the value, read as UTF-8. */
  public String text() {
    return new String(data, StandardCharsets.UTF_8);
  }
}
