package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;

/** A local copy of a group's members. While the cluster is unreachable, it keeps its last state. */
public final class Discovery extends LocalCopy {
  private final String path;
  private final Object lock = new Object();
  /** The values of the nodes in {@code members} and in {@code live}, by the members' ids. */
  private final Map<String, JsonNode> records = new TreeMap<>();
  private final Map<String, JsonNode> specs = new HashMap<>();
  /** The result of {@link #members}, which programs call for each request. Null after a change. */
  private List<MemberInfo> members;

  private Discovery(Client client, Session own, String group) {
    super(client, own, "the group " + group);
    path = Group.pathOf(group);
  }

  static Discovery open(Client client, Session own, String group) throws InterruptedException {
    Discovery discovery = new Discovery(client, own, group);
    discovery.open();
    return discovery;
  }

  /** Returns all members as of one transaction, ordered by id, without asking the cluster. Some can have gone. */
  public List<MemberInfo> members() {
    synchronized (lock) {
      if (members == null) {
        members = records.keySet().stream().map(this::describe).toList();
      }
      return members;
    }
  }

  private MemberInfo describe(String id) {
    JsonNode record = records.get(id);
    return new MemberInfo(id, record.path("state").asText(), record.path("why").asText(),
        record.path("incarnation").asLong(), record.path("healthy").asBoolean(), record.path("draining").asBoolean(),
        Optional.ofNullable(specs.get(id)).map(MemberSpec::parse));
  }

  @Override
  void update(Session session) throws InterruptedException {
    mirror(session, path, this::apply);
  }

  private void apply(WatchEvent event) {
    boolean isChanged = event.isSnapshot();
    synchronized (lock) {
      if (event.isSnapshot()) {
        records.clear();
        specs.clear();
      }
      for (Change change : event.changes()) {
        isChanged |= put(records, path + "/members/", change) || put(specs, path + "/live/", change);
      }
      if (isChanged) {
        members = null;
      }
    }
    updated(event.zxid(), isChanged);
  }

  /** Applies a change if its path has the prefix. An unreadable value, as from a later release, counts as deleted. */
  private static boolean put(Map<String, JsonNode> values, String prefix, Change change) {
    if (!change.path().startsWith(prefix)) {
      return false;
    }
    String id = change.path().substring(prefix.length());
    JsonNode value = change.kind() == Change.Kind.DELETED ? null : Json.parse(change.data());
    if (value != null && value.isObject()) {
      values.put(id, value);
    } else {
      values.remove(id);
    }
    return true;
  }
}
