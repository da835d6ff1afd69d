import com.fasterxml.jackson.databind.JsonNode;
import io.github.folkmoot.Client;
import io.github.folkmoot.Session;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/** A command of the suite, and its access to the stored objects. */
final class Command {
  /** Has the keys "client" and "session", and the other objects under the ids of their commands. */
  static final Map<Object, Object> OBJECTS = new ConcurrentHashMap<>();

  final long id;
  final String op;
  final JsonNode json;

  Command(JsonNode json) {
    this.json = json;
    id = number("id");
    op = text("op");
  }

  static Map<String, Object> fields(Object... keysAndValues) {
    Map<String, Object> fields = new LinkedHashMap<>();
    for (int i = 0; i < keysAndValues.length; i += 2) {
      fields.put((String) keysAndValues[i], keysAndValues[i + 1]);
    }
    return fields;
  }

  boolean has(String key) {
    return json.hasNonNull(key);
  }

  String text(String key) {
    return json.path(key).asText("");
  }

  long number(String key) {
    return json.path(key).asLong();
  }

  int count(String key) {
    return json.path(key).asInt();
  }

  boolean flag(String key) {
    return json.path(key).asBoolean();
  }

  Duration millis(String key) {
    return has(key) ? Duration.ofMillis(number(key)) : null;
  }

  void emit(String event, Object... keysAndValues) {
    Map<String, Object> line = fields(keysAndValues);
    line.putAll(fields("event", event, "of", id));
    Adapter.write(line);
  }

  Map<String, Object> keep(Object object) {
    OBJECTS.put(id, object);
    return fields();
  }

  <T> T stored(String key, Class<T> type) {
    return type.cast(OBJECTS.get(number(key)));
  }

  Client client() {
    return (Client) OBJECTS.get("client");
  }

  Session session() {
    return (Session) OBJECTS.get("session");
  }

  Session sessionOrOwn() {
    return has("of") ? stored("of", Session.class) : session();
  }
}
