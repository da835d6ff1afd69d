package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Instant;

/**
 * The metadata of a node.
 *
 * @param czxid the transaction that has created the node
 * @param mzxid the one that has last set its value
 * @param pzxid the one that has last changed its children
 * @param created the leader's wall time at the creation, for display
 * @param modified the same for the last change of the value
 * @param version the number of changes of the value
 * @param childrenVersion the number of changes of the children
 * @param ephemeralOwner the id of the session with which the node ends, or 0
 * @param children the number of children
 * @param dataLength the size of the value in bytes
 */
public record Stat(long czxid, long mzxid, long pzxid, Instant created, Instant modified, long version,
    long childrenVersion, long ephemeralOwner, long children, int dataLength) {
  static Stat parse(JsonNode it) {
    return new Stat(it.path("czxid").asLong(), it.path("mzxid").asLong(), it.path("pzxid").asLong(),
        Instant.ofEpochMilli(it.path("ctime_ms").asLong()), Instant.ofEpochMilli(it.path("mtime_ms").asLong()),
        it.path("version").asLong(), it.path("cversion").asLong(), it.path("ephemeral_owner").asLong(),
        it.path("num_children").asLong(), it.path("data_length").asInt());
  }
}
