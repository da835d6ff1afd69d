package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.nio.charset.StandardCharsets;

/**
 * A change of a node, or a node of a snapshot.
 *
 * @param path the node's full path
 * @param kind what has happened to it
 * @param version its version afterwards
 * @param data its value, which is empty without {@link Watched#withData()}
 * @param stat its metadata in a snapshot, unless it has changed while that was sent, and otherwise null
 */
public record Change(String path, Kind kind, long version, byte[] data, Stat stat) {
  /** The kind of a change. A snapshot has only {@code EXISTING}. */
  public enum Kind {
    CREATED, SET, DELETED, EXISTING
  }

  static Change parse(JsonNode it) {
    Kind kind = switch (it.path("change").asText()) {
      case "created" -> Kind.CREATED;
      case "deleted" -> Kind.DELETED;
      case "is" -> Kind.EXISTING;
      default -> Kind.SET;
    };
    Stat stat = it.hasNonNull("stat") ? Stat.parse(it.get("stat")) : null;
    return new Change(it.path("path").asText(), kind, it.path("version").asLong(), Json.data(it), stat);
  }

  /** Returns the value, read as UTF-8. */
  public String text() {
    return new String(data, StandardCharsets.UTF_8);
  }
}
