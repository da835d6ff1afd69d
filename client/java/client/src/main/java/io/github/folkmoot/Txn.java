package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.Arrays;
import java.util.List;
import java.util.stream.Stream;

/**
 * A transaction for {@link Session#commit}: its operations take effect together, or not at all. Each one sees the
 * effects of those before it. It cannot change, so its methods return copies.
 */
public final class Txn {
  /**
   * The result of a transaction.
   *
   * @param zxid the transaction
   * @param succeeded whether all conditions have held. If not, the operations of {@link Txn#otherwise} were executed.
   * @param results one for each executed operation
   */
  public record Outcome(long zxid, boolean succeeded, List<Result> results) {
    static Outcome parse(JsonNode body) {
      long zxid = body.path("zxid").asLong();
      List<Result> results = Json.list(body.path("results"), it -> Result.parse(it, zxid));
      return new Outcome(zxid, body.path("succeeded").asBoolean(), results);
    }
  }

  private final ObjectNode body;

  /** Creates an empty transaction. */
  public Txn() {
    this(Json.object("operations", List.of()));
  }

  private Txn(ObjectNode body) {
    this.body = body;
  }

  /** Adds guards. If one does not hold, the transaction fails with {@code guard-failed}, and executes nothing. */
  public Txn guardedBy(Guard... guards) {
    return new Txn(Json.withGuards(body.deepCopy(), List.of(guards)));
  }

  /** Adds conditions. A failed one is no error: check {@link Outcome#succeeded()}. */
  public Txn when(Condition... conditions) {
    return with("if", Arrays.stream(conditions).map(it -> it.entry));
  }

  /** Adds the operations that are executed if all conditions hold. */
  public Txn then(Op... operations) {
    return with("operations", Arrays.stream(operations).map(Op::entry));
  }

  /** Adds the operations that are executed if any condition fails. */
  public Txn otherwise(Op... operations) {
    return with("else", Arrays.stream(operations).map(Op::entry));
  }

  ObjectNode body() {
    // Without conditions, the server would derive them from the operations, and could execute `else`.
    return body.has("if") ? body : body.deepCopy().without("else");
  }

  private Txn with(String key, Stream<ObjectNode> entries) {
    ObjectNode extended = body.deepCopy();
    entries.forEach(entry -> extended.withArrayProperty(key).add(entry));
    return new Txn(extended);
  }
}
