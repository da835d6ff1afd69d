package io.github.folkmoot;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;

/**
 * An operation on one node, for {@link Session#write(Op, Guard...)} or a {@link Txn}. It cannot change, so its methods
 * return copies. Text is written as UTF-8.
 */
public final class Op {
  private final String kind;
  private final String path;
  private final ObjectNode fields;

  private Op(String kind, String path, ObjectNode fields) {
    this.kind = kind;
    this.path = Routes.checkPath(path);
    this.fields = fields;
  }

  /** Creates a node, whose parent must exist. */
  public static Op create(String path, byte[] data) {
    return new Op("create", path, Json.withData(Json.object(), data));
  }

  /** Creates a node, whose parent must exist. */
  public static Op create(String path, String text) {
    return create(path, text.getBytes(StandardCharsets.UTF_8));
  }

  /** Replaces the value of an existing node. */
  public static Op set(String path, byte[] data) {
    return new Op("set", path, Json.withData(Json.object(), data));
  }

  /** Replaces the value of an existing node. */
  public static Op set(String path, String text) {
    return set(path, text.getBytes(StandardCharsets.UTF_8));
  }

  /** Sets the value of a node, or creates the node if it is missing. */
  public static Op put(String path, byte[] data) {
    return new Op("put", path, Json.withData(Json.object(), data));
  }

  /** Sets the value of a node, or creates the node if it is missing. */
  public static Op put(String path, String text) {
    return put(path, text.getBytes(StandardCharsets.UTF_8));
  }

  /** Deletes a node that has no children. */
  public static Op delete(String path) {
    return new Op("delete", path, Json.object());
  }

  /** Requires that a node exists. This is only for a transaction. */
  public static Op check(String path) {
    return new Op("check", path, Json.object());
  }

  /** Reads a node, which need not exist. This is only for a transaction. */
  public static Op get(String path) {
    return new Op("get", path, Json.object());
  }

  /** Lets a set, a delete or a check fail with {@code bad-version} if the node has another version. */
  public Op ifVersion(long version) {
    return with("version", version, "set", "delete", "check");
  }

  /** Lets the created node end with its session. */
  public Op ephemeral() {
    return with("ephemeral", true, "create");
  }

  /** Appends a growing number to the name of the created node. */
  public Op sequential() {
    return with("sequential", true, "create");
  }

  /** Lets a put create missing parents. */
  public Op withParents() {
    return with("parents", true, "put");
  }

  /** Has the cluster delete the node after this time without a change. */
  public Op withTtl(Duration ttl) {
    return with("ttl_ms", Math.max(ttl.toMillis(), 0), "create", "set", "put");
  }

  /** Removes the node's time to live. */
  public Op withoutTtl() {
    return with("remove_ttl", true, "set", "put");
  }

  ObjectNode entry() {
    return fields.deepCopy().put("op", kind).put("path", path);
  }

  /** Returns the operation as a request of its own. Unlike a transaction, that fails with the operation's code. */
  Request request(List<Guard> guards) {
    ObjectNode body = Json.withGuards(fields.deepCopy(), guards);
    return switch (kind) {
      case "create" -> new Request("POST", route(), body, null);
      case "set" -> new Request("PUT", route(), body, null);
      case "put" -> new Request("PUT", route("create", true, "parents", body.remove("parents")), body, null);
      case "delete" -> {
        List<Object> query = new ArrayList<>();
        guards.forEach(guard -> query.addAll(List.of("guard", guard.path() + "=" + guard.token())));
        query.add("version");
        query.add(fields.get("version"));
        yield new Request("DELETE", route(query.toArray()), null, null);
      }
      default -> throw new FolkmootException(Codes.BAD_ARGUMENTS, "a " + kind + " is no write: put it into a Txn");
    };
  }

  private String route(Object... query) {
    return Routes.node("/v1/nodes", path, query);
  }

  private Op with(String key, Object value, String... kinds) {
    if (!List.of(kinds).contains(kind)) {
      String message = "a " + kind + " has no option `" + key + "`: use it with " + String.join(" or ", kinds);
      throw new FolkmootException(Codes.BAD_ARGUMENTS, message);
    }
    return new Op(kind, path, fields.deepCopy().set(key, Json.tree(value)));
  }
}
