import com.fasterxml.jackson.databind.JsonNode;
import io.github.folkmoot.Change;
import io.github.folkmoot.Condition;
import io.github.folkmoot.FolkmootException;
import io.github.folkmoot.Grant;
import io.github.folkmoot.Guard;
import io.github.folkmoot.Node;
import io.github.folkmoot.Nodes;
import io.github.folkmoot.Op;
import io.github.folkmoot.Result;
import io.github.folkmoot.Selection;
import io.github.folkmoot.Txn;
import io.github.folkmoot.Watch;
import io.github.folkmoot.WatchEvent;
import io.github.folkmoot.Watched;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.stream.Collectors;

/** The commands for nodes, transactions and watches. */
final class NodeCommands {
  private NodeCommands() {}

  static Map<String, Object> run(Command c) throws InterruptedException {
    return switch (c.op) {
      case "get" -> {
        Node node = c.session().get(c.text("path"));
        yield Command.fields("data", node.text(), "version", node.stat().version());
      }
      case "children" -> Command.fields("children", c.session().children(c.text("path")));
      case "read" -> {
        Nodes read = c.session().read(selection(c));
        yield Command.fields("zxid", read.zxid(), "nodes", describe(read.nodes()), "truncated", read.isTruncated());
      }
      case "multi", "txn" -> commit(c);
      case "watch" -> watch(c);
      case "age" -> Command.fields("age_ms", c.stored("of", Watch.class).age().toMillis());
      default -> {
        Result result = c.session().write(operation(c), guards(c));
        yield Command.fields("path", result.path(), "version", result.version(), "zxid", result.zxid());
      }
    };
  }

  private static Guard[] guards(Command c) {
    if (!c.has("under")) {
      return new Guard[0];
    }
    return new Guard[] {c.has("partition") ? GroupCommands.guard(c) : c.stored("under", Grant.class).guard()};
  }

  private static Op operation(Command c) {
    String path = c.text("path");
    Op op = switch (c.op) {
      case "create" -> Op.create(path, c.text("data"));
      case "set" -> Op.set(path, c.text("data"));
      case "put_node" -> Op.put(path, c.text("data"));
      case "delete" -> Op.delete(path);
      case "check" -> Op.check(path);
      case "get" -> Op.get(path);
      default -> throw new IllegalArgumentException(c.op);
    };
    op = c.has("version") ? op.ifVersion(c.number("version")) : op;
    op = c.has("ttl_ms") ? op.withTtl(c.millis("ttl_ms")) : op;
    op = c.flag("ephemeral") ? op.ephemeral() : op;
    op = c.flag("sequential") ? op.sequential() : op;
    return c.flag("parents") ? op.withParents() : op;
  }

  private static Selection selection(Command c) {
    Selection selection;
    if (c.has("paths")) {
      List<String> paths = new ArrayList<>();
      c.json.get("paths").forEach(path -> paths.add(path.asText()));
      selection = Selection.paths(paths);
    } else {
      selection = c.flag("children") ? Selection.children(c.text("path")) : Selection.tree(c.text("path"));
    }
    selection = c.has("prefix") ? selection.prefix(c.text("prefix")) : selection;
    selection = c.has("after") ? selection.after(c.text("after")) : selection;
    selection = c.has("limit") ? selection.limit(c.count("limit")) : selection;
    selection = c.flag("without_values") ? selection.withoutData() : selection;
    return c.flag("local") ? selection.stale() : selection;
  }

  private static Condition condition(Command c) {
    String path = c.text("path");
    if (c.has("exists")) {
      return c.flag("exists") ? Condition.exists(path) : Condition.missing(path);
    }
    var relation = Condition.Relation.valueOf(c.text("relation").toUpperCase(Locale.ROOT).replace('-', '_'));
    if (c.has("version")) {
      return Condition.version(path, relation, c.number("version"));
    }
    if (c.has("mzxid")) {
      return Condition.mzxid(path, relation, c.number("mzxid"));
    }
    if (c.has("czxid")) {
      return Condition.czxid(path, relation, c.number("czxid"));
    }
    return Condition.value(path, relation, c.text("data").getBytes(StandardCharsets.UTF_8));
  }

  private static Map<String, Object> commit(Command c) throws InterruptedException {
    Txn txn = new Txn();
    for (JsonNode comparison : c.json.path("when")) {
      txn = txn.when(condition(new Command(comparison)));
    }
    for (JsonNode step : c.json.path(c.op.equals("multi") ? "operations" : "then")) {
      txn = txn.then(operation(new Command(step)));
    }
    for (JsonNode step : c.json.path("otherwise")) {
      txn = txn.otherwise(operation(new Command(step)));
    }
    Txn.Outcome outcome = c.session().commit(txn);
    List<Node> found = outcome.results().stream().flatMap(result -> result.node().stream()).toList();
    return Command.fields("succeeded", outcome.succeeded(), "zxid", outcome.zxid(), "nodes", describe(found));
  }

  private static List<Map<String, Object>> describe(List<Node> nodes) {
    return nodes.stream().map(it -> Command.fields(
        "path", it.path(), "data", it.text(), "mzxid", it.stat().mzxid(), "ttl_ms", it.ttl().toMillis())).toList();
  }

  private static Map<String, Object> watch(Command c) throws InterruptedException {
    Watched tree = Watched.tree(c.text("path")).withData();
    Watch watch = c.session().watch(c.has("from") ? tree.after(c.number("from")) : tree.withSnapshot());
    Map<String, Object> reply = c.keep(watch);
    if (!c.has("from")) {
      reply.put("nodes", watch.next().changes().stream().collect(Collectors.toMap(Change::path, Change::text)));
    }
    new Thread(() -> report(c, watch)).start();
    return reply;
  }

  private static void report(Command c, Watch watch) {
    try {
      while (true) {
        WatchEvent event = watch.next();
        c.emit("transaction", "zxid", event.zxid(), "changes", event.changes().stream().map(it -> Command.fields(
            "path", it.path(), "change", it.kind().name().toLowerCase(Locale.ROOT), "data", it.text())).toList());
      }
    } catch (FolkmootException e) {
      c.emit("ended", "code", e.code());
    } catch (InterruptedException e) {
      throw new IllegalStateException(e);
    }
  }
}
