package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;

/**
 * A local copy of a group's map, which finds the owner of a key. While the cluster is unreachable, it keeps its last
 * state. A route can always be outdated, so the receiver must check {@link PartitionOwner#partitionOf}.
 */
public final class Router extends LocalCopy {
  private final String route;
  private volatile Table table = new Table();
  /** The zxid up to which the table has all changes, or -1 before the first read. Only the copy's thread uses it. */
  private long through;
  /** The zxid of the newest page in the table. An older page could bring back a former owner. */
  private long newest;

  private Router(Client client, Session own, String group) {
    super(client, own, "the map of " + group);
    route = Group.routeOf(group) + "/map";
  }

  static Router open(Client client, Session own, String group) throws InterruptedException {
    Router router = new Router(client, own, group);
    router.open();
    return router;
  }

  /** Returns the route of a key, unless no partition contains it. This does not ask the cluster. */
  public Optional<Route> route(String key) {
    return table.find(key, KeyHash.of(key));
  }

  /** Returns the routes of all partitions, ordered by id. The list is empty while the group has no map. */
  public List<Route> routes() {
    return table.all();
  }

  @Override
  void update(Session session) throws InterruptedException {
    // A new session can belong to a restored cluster, with another history.
    through = -1;
    newest = 0;
    EventStream.follow(session, route + "/events", freshness, (event, position, arrived) -> {
      if (event.equals("changed")) {
        catchUp(session, position, arrived);
      }
    });
  }

  private void catchUp(Session session, JsonNode position, Moment arrived) throws InterruptedException {
    long announced = position.path("zxid").asLong();
    // A read can have overtaken this event.
    if (announced <= through) {
      freshness.confirm(arrived, EventStream.PATIENCE);
      return;
    }
    // The copy was current until this event, so its age counts from then.
    freshness.prolong(arrived);
    freshness.lag();
    Table next = new Table();
    long zxid = announced;
    if (position.path("layout").asLong() != 0) {
      MapChanges changes = MapChanges.read(session, route, Math.max(through, 0), Math.max(announced, newest));
      // Lookups need not wait while a whole map is indexed.
      next = changes.isWhole() ? next : table;
      next.apply(changes);
      zxid = changes.zxid();
      newest = changes.newest();
    }
    table = next;
    through = zxid;
    freshness.confirm(arrived, EventStream.PATIENCE);
    updated(zxid, zxid != zxid());
  }

  /** The routes of one layout. */
  private static final class Table {
    private final KeyIndex index = new KeyIndex();
    /** The layouts in these routes can be old, so that a split changes only its own. */
    private final Map<Integer, Route> routes = new TreeMap<>();
    private long layout;

    synchronized void apply(MapChanges changes) {
      layout = changes.layout();
      for (int id : changes.removed()) {
        Route former = routes.remove(id);
        if (former != null) {
          index.remove(former.partition());
        }
      }
      for (Route changed : changes.routes()) {
        routes.put(changed.partition().id(), changed);
        index.add(changed.partition());
      }
    }

    synchronized Optional<Route> find(String key, long hash) {
      return Optional.ofNullable(index.find(key, hash)).map(partition -> withLayout(routes.get(partition.id())));
    }

    synchronized List<Route> all() {
      return routes.values().stream().map(this::withLayout).toList();
    }

    private Route withLayout(Route stored) {
      return new Route(stored.partition(), stored.owner(), stored.followers(), layout);
    }
  }
}
