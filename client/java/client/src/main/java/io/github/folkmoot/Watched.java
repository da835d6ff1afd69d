package io.github.folkmoot;

import com.fasterxml.jackson.databind.node.ObjectNode;

/** The nodes for {@link Session#watch}, which need not exist. It cannot change, so its methods return copies. */
public final class Watched {
  private final ObjectNode spec;

  private Watched(ObjectNode spec) {
    this.spec = spec;
    if (spec.has("snapshot") && spec.has("from")) {
      throw new FolkmootException(Codes.BAD_ARGUMENTS, "a snapshot shows the present: remove withSnapshot or after");
    }
  }

  /** Selects one node. */
  public static Watched node(String path) {
    return new Watched(Json.object("path", Routes.checkPath(path)));
  }

  /** Selects a node and its children. */
  public static Watched children(String path) {
    return new Watched(node(path).spec().put("scope", "children"));
  }

  /** Selects a node and everything below it. */
  public static Watched tree(String path) {
    return new Watched(node(path).spec().put("scope", "recursive"));
  }

  /** Includes the values. */
  public Watched withData() {
    return new Watched(spec().put("data", true));
  }

  /** Begins with an event that has the existing nodes. */
  public Watched withSnapshot() {
    return new Watched(spec().put("snapshot", true));
  }

  /** Begins after a transaction of the recent past, such as that of a read. */
  public Watched after(long zxid) {
    return new Watched(spec().put("from", zxid));
  }

  ObjectNode spec() {
    return spec.deepCopy();
  }
}
