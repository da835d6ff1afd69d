package io.github.folkmoot;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.Locale;

/** A comparison for {@link Txn#when}. It sees its node before the transaction's first operation. */
public final class Condition {
  /** The way in which a property of the node, on the left, must relate to a given value. */
  public enum Relation {
    EQUAL, NOT_EQUAL, LESS, GREATER
  }

  final ObjectNode entry;

  private Condition(String path, Relation relation, ObjectNode property) {
    String name = relation.name().toLowerCase(Locale.ROOT).replace('_', '-');
    entry = property.put("path", Routes.checkPath(path)).put("is", name);
  }

  /** Holds if the node exists. */
  public static Condition exists(String path) {
    return new Condition(path, Relation.EQUAL, Json.object("exists", true));
  }

  /** Holds if the node does not exist. */
  public static Condition missing(String path) {
    return new Condition(path, Relation.EQUAL, Json.object("exists", false));
  }

  /** Compares the node's version. For a missing node, it fails with any relation. */
  public static Condition version(String path, Relation relation, long version) {
    return new Condition(path, relation, Json.object("version", version));
  }

  /**
   * Compares the transaction that has last set the node's value, which is 0 for a missing node. Unlike a version, it is
   * never the same for a node that was deleted and created again.
   */
  public static Condition mzxid(String path, Relation relation, long zxid) {
    return new Condition(path, relation, Json.object("mzxid", zxid));
  }

  /** Compares the transaction that has created the node, which is 0 for a missing node. */
  public static Condition czxid(String path, Relation relation, long zxid) {
    return new Condition(path, relation, Json.object("czxid", zxid));
  }

  /** Compares the node's value, byte by byte. For a missing node, it fails with any relation. */
  public static Condition value(String path, Relation relation, byte[] data) {
    return new Condition(path, relation, Json.withData(Json.object(), data));
  }
}
