package io.github.folkmoot;

import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/** The nodes for {@link Session#read(Selection)}. It cannot change, so its methods return copies. */
public final class Selection {
  /** Either the top of a subtree or the paths are null. */
  private final String top;
  private final List<String> paths;
  private final Map<String, Object> parameters;

  private Selection(String top, List<String> paths, Map<String, Object> parameters) {
    this.top = top;
    this.paths = paths;
    this.parameters = parameters;
  }

  /** Selects a node and everything below it. */
  public static Selection tree(String path) {
    return new Selection(Routes.checkPath(path), null, Map.of());
  }

  /** Selects a node and its children. */
  public static Selection children(String path) {
    return tree(path).with("recursive", false);
  }

  /** Selects up to 16,384 nodes. Only {@link #stale()} applies to such a selection. */
  public static Selection paths(Collection<String> paths) {
    return new Selection(null, paths.stream().map(Routes::checkPath).toList(), Map.of());
  }

  /** Keeps only the children whose names begin with this text, and the nodes below them. */
  public Selection prefix(String text) {
    return with("prefix", text);
  }

  /** Continues after the last path of a truncated result, as of a new zxid. */
  public Selection after(String path) {
    return with("after", Routes.checkPath(path));
  }

  /** Returns at most so many nodes. */
  public Selection limit(int count) {
    return with("limit", count);
  }

  /** Leaves the values out. */
  public Selection withoutData() {
    return with("data", false);
  }

  /** Accepts the state of any one server, which can lack recent writes. Such a read needs no leader. */
  public Selection stale() {
    return with("stale", true);
  }

  boolean isStale() {
    return parameters.containsKey("stale");
  }

  Request request() {
    if (paths != null) {
      return new Request("POST", "/v1/read", Json.object("paths", paths, "stale", isStale()), null);
    }
    Object[] query = parameters.entrySet().stream().flatMap(it -> Stream.of(it.getKey(), it.getValue())).toArray();
    return new Request("GET", Routes.node("/v1/tree", top, query), null, null);
  }

  private Selection with(String name, Object value) {
    if (paths != null && !name.equals("stale")) {
      throw new FolkmootException(Codes.BAD_ARGUMENTS, "a list of paths has no option `" + name + "`: select a tree");
    }
    Map<String, Object> extended = new LinkedHashMap<>(parameters);
    extended.put(name, value);
    return new Selection(top, paths, extended);
  }
}
