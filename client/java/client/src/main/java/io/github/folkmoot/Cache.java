package io.github.folkmoot;

import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.SortedMap;
import java.util.TreeMap;

/**
 * A local copy of a node and everything below it. It never shows a partly applied transaction. Your own write can
 * appear in it a moment after its reply.
 */
public final class Cache extends LocalCopy {
  /**
   * A node in a cache.
   *
   * @param data its value, which you must not modify
   * @param version the number of changes of that value
   */
  public record Entry(byte[] data, long version) {
    /** Returns the value, read as UTF-8. */
    public String text() {
      return new String(data, StandardCharsets.UTF_8);
    }
  }

  private final String top;
  private final Map<String, Entry> nodes = new HashMap<>();
  private final Object viewLock = new Object();
  private SortedMap<String, Entry> view;
  private boolean isViewCurrent;

  Cache(Client client, String path) {
    super(client, null, Routes.checkPath(path));
    top = path;
  }

  /** Returns the node with this full path. */
  public Optional<Entry> get(String path) {
    synchronized (nodes) {
      return Optional.ofNullable(nodes.get(path));
    }
  }

  /** Returns a copy of all nodes by their full paths, as of one transaction. */
  public SortedMap<String, Entry> view() {
    // The session's thread waits for the monitor of the nodes, so neither sorting nor a queue of callers may hold it.
    synchronized (viewLock) {
      Map<String, Entry> copy;
      synchronized (nodes) {
        if (isViewCurrent) {
          return view;
        }
        copy = new HashMap<>(nodes);
        isViewCurrent = true;
      }
      view = Collections.unmodifiableSortedMap(new TreeMap<>(copy));
      return view;
    }
  }

  @Override
  void update(Session session) throws InterruptedException {
    mirror(session, top, this::apply);
  }

  private void apply(WatchEvent event) {
    synchronized (nodes) {
      isViewCurrent = false;
      if (event.isSnapshot()) {
        nodes.clear();
      }
      for (Change change : event.changes()) {
        if (change.kind() == Change.Kind.DELETED) {
          nodes.remove(change.path());
        } else {
          nodes.put(change.path(), new Entry(change.data(), change.version()));
        }
      }
    }
    updated(event.zxid(), true);
  }
}
