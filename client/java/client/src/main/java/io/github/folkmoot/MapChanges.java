package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/** The changes that lead a copy of a map to one later layout, or the whole map. They are read in pages (rule R67). */
final class MapChanges {
  private static final int PAGE_SIZE = 1000;
  /** The number of lagging responses for one page after which the router starts again. */
  private static final int ATTEMPTS_MAX = 12;
  /** A server that is only a moment behind has caught up after this many. */
  private static final int ATTEMPTS_ON_ONE_CONNECTION = 3;

  private final Session session;
  private final String route;
  private final List<Integer> removed = new ArrayList<>();
  private final Map<Integer, Route> routes = new HashMap<>();
  private boolean isWhole;
  /** The zxid of the oldest page in the last pass. */
  private long zxid;
  /** The zxid of the newest page in all passes. */
  private long newest;
  private long layout;
  /** The lowest zxid of an acceptable page. An older one could hide a change, or bring back a former owner. */
  private long floor;

  private MapChanges(Session session, String route, long since, long floor) {
    this.session = session;
    this.route = route;
    this.zxid = since;
    this.floor = floor;
  }

  /** Reads the changes after {@code since}, at least up to {@code announced}. With 0, it reads the whole map. */
  static MapChanges read(Session session, String route, long since, long announced) throws InterruptedException {
    MapChanges changes = new MapChanges(session, route, since, announced);
    // Pages of different layouts can have gaps and overlaps. The next pass reads only the changes since the oldest of
    // them, so the passes get shorter until one has a single layout.
    boolean hasOneLayout;
    do {
      hasOneLayout = changes.readPass();
    } while (!hasOneLayout);
    return changes;
  }

  boolean isWhole() {
    return isWhole;
  }

  long zxid() {
    return zxid;
  }

  long newest() {
    return newest;
  }

  long layout() {
    return layout;
  }

  List<Integer> removed() {
    return removed;
  }

  Collection<Route> routes() {
    return routes.values();
  }

  /** Reads all pages once, and returns whether they have the same layout. */
  private boolean readPass() throws InterruptedException {
    String since = zxid == 0 ? "" : "&since=" + zxid;
    JsonNode page = fetch(since);
    if (!page.hasNonNull("removed")) {
      isWhole = true;
      since = "";
      removed.clear();
      routes.clear();
    }
    zxid = page.path("zxid").asLong();
    layout = page.path("layout").asLong();
    boolean hasOneLayout = true;
    add(page);
    while (page.hasNonNull("next")) {
      page = fetch(since + "&after=" + page.path("next").asLong());
      hasOneLayout &= page.path("layout").asLong() == layout;
      add(page);
    }
    return hasOneLayout;
  }

  /** Returns a page from a server that does not lag. */
  private JsonNode fetch(String query) throws InterruptedException {
    Request request = new Request("GET", route + "?limit=" + PAGE_SIZE + query, null, null);
    Backoff pauses = new Backoff(Duration.ofMillis(10), Duration.ofMillis(500));
    int server = session.server();
    for (int attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      try {
        Response response = session.fetch(request, server);
        if (response.body().path("zxid").asLong() >= floor) {
          return response.body();
        }
        server = response.server();
      } catch (FolkmootException error) {
        // Either the server lags behind the creation of the map, or the next event reports its removal.
        if (!error.is(Codes.UNKNOWN_MAP)) {
          throw error;
        }
      }
      Transport transport = session.client.transport;
      server = transport.after(server);
      // Behind a load balancer, only a new connection leads away from a server that keeps lagging.
      if (transport.servers() == 1 && attempt + 1 >= ATTEMPTS_ON_ONE_CONNECTION) {
        transport.reconnectAtOnce();
      } else {
        transport.reconnect();
      }
      Thread.sleep(pauses.next().toMillis());
    }
    throw new FolkmootException(Codes.NO_ANSWER, "no server has the map as of the zxid " + floor).asRetryable();
  }

  private void add(JsonNode page) {
    zxid = Math.min(zxid, page.path("zxid").asLong());
    newest = Math.max(newest, page.path("zxid").asLong());
    floor = Math.max(floor, page.path("layout").asLong());
    for (JsonNode id : page.path("removed")) {
      removed.add(id.asInt());
      routes.remove(id.asInt());
    }
    Map<String, Route.Peer> peers = new HashMap<>();
    for (JsonNode member : page.path("members")) {
      String id = member.path("id").asText();
      peers.put(id, new Route.Peer(id, member.path("address").asText(""), member.path("zone").asText("")));
    }
    for (JsonNode entry : page.path("partitions")) {
      routes.put(entry.path("partition").asInt(), parse(entry, peers));
    }
  }

  private Route parse(JsonNode entry, Map<String, Route.Peer> peers) {
    JsonNode range = entry.path("key").path("range");
    // For a hash above the range of long, longValue() returns the same 64 bits.
    Partition partition = new Partition(entry.path("partition").asInt(), entry.path("key").path("name").textValue(),
        range.path("first").longValue(), range.path("last").longValue());
    Route.Peer owner = living(entry.path("owner"), peers);
    List<Route.Peer> followers = new ArrayList<>();
    for (JsonNode replica : entry.path("replicas")) {
      Route.Peer peer = living(replica, peers);
      if (peer != null && peer != owner && replica.path("ready").asBoolean()) {
        followers.add(peer);
      }
    }
    return new Route(partition, Optional.ofNullable(owner), List.copyOf(followers), layout);
  }

  private static Route.Peer living(JsonNode holder, Map<String, Route.Peer> peers) {
    return holder.path("lives").asBoolean() ? peers.get(holder.path("member").asText()) : null;
  }
}
