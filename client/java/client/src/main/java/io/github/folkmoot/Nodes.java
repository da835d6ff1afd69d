package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Optional;

/**
 * Several nodes as of one transaction.
 *
 * @param zxid the last transaction that they reflect: see {@link Watched#after}
 * @param nodes the selected nodes that exist. Each comes before its children, and siblings are ordered by name.
 * @param isTruncated whether {@link Selection#limit} has left out further nodes
 */
public record Nodes(long zxid, List<Node> nodes, boolean isTruncated) {
  static Nodes parse(JsonNode body) {
    long zxid = body.path("zxid").asLong();
    List<Node> nodes = Json.list(body.path("nodes"), it -> Node.parse(it, zxid));
    return new Nodes(zxid, nodes, body.path("truncated").asBoolean());
  }

  /** Searches the list for a path. */
  public Optional<Node> find(String path) {
    return nodes.stream().filter(node -> node.path().equals(path)).findFirst();
  }
}
