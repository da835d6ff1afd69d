package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Optional;

/**
 * The result of an operation on one node.
 *
 * @param zxid the transaction
 * @param path the node's path, which includes the number of a sequential node
 * @param version the node's new version after a set or a put, and otherwise 0
 * @param node the node that an {@link Op#get} has found
 */
public record Result(long zxid, String path, long version, Optional<Node> node) {
  static Result parse(JsonNode it, long zxid) {
    Optional<Node> node = it.hasNonNull("node") ? Optional.of(Node.parse(it.get("node"), zxid)) : Optional.empty();
    return new Result(zxid, it.path("path").asText(), it.path("version").asLong(), node);
  }
}
