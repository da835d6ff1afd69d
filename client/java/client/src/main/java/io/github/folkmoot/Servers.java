package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Predicate;

/**
 * The endpoints of a client: the configured ones, and then those that {@link Config#learnServers()} adds. Another
 * cluster can get the address of a learned server. So the client retires one that has left its cluster, or that reports
 * another cluster's id.
 */
final class Servers {
  private static final Duration SEARCH_EVERY = Duration.ofMinutes(1);
  /** The pause between a search and one that a move causes, so that a flapping link causes no storm. */
  static final Duration LEAST_PAUSE = Duration.ofSeconds(1);
  private static final Request WHOAMI = new Request("GET", "/v1/whoami", null, null);

  private final Client client;
  /** Is held during a search, and protects the two moments. */
  private final ReentrantLock searching = new ReentrantLock();
  private Moment nextSearch = Moment.now();
  private Moment lastSearchEnded = Moment.now();
  /**
   * Never shrinks, because requests name a server by its place. A configured endpoint fills the place of a retired
   * server, until a new server takes it.
   */
  private volatile List<String> endpoints;
  /** The id that a configured endpoint has last reported, or null. */
  private volatile String clusterId;
  /** The ids of the servers in the latest list, by their endpoints. */
  private Map<String, JsonNode> listed = Map.of();
  /** Whether that list shows which servers have left. A replaced server keeps its old list. */
  private boolean isListCurrent;
  /** The endpoints whose probes are in progress. */
  private final Set<String> probed = new HashSet<>();

  Servers(Client client) {
    this.client = client;
    endpoints = client.config.endpoints();
  }

  List<String> endpoints() {
    return endpoints;
  }

  /** Returns one place for each distinct endpoint, in the order of a failover. */
  List<Integer> places() {
    List<String> all = endpoints;
    return all.stream().distinct().map(all::indexOf).toList();
  }

  /** Returns the place of the next endpoint. A round has each distinct endpoint once, wherever it begins. */
  int after(int server) {
    List<String> all = endpoints;
    List<String> round = all.stream().distinct().toList();
    return all.indexOf(round.get((round.indexOf(all.get(server)) + 1) % round.size()));
  }

  synchronized boolean isProbing() {
    return !probed.isEmpty();
  }

  boolean isLearned(String endpoint) {
    return !client.config.endpoints().contains(endpoint);
  }

  /**
   * Returns the cluster that a request names, or null. Another cluster can take over a learned address between two
   * searches, and then refuses the request. A search names none, because it needs that cluster's id.
   */
  String clusterFor(String endpoint, Request request) {
    boolean isSearch = request == WHOAMI;
    return isSearch || !isLearned(endpoint) ? null : clusterId;
  }

  /** Searches for servers until the session ends. */
  void keepLearning(Session session) {
    Duration longest = session.timeout().multipliedBy(2);
    Backoff pauses = new Backoff(longest, longest);
    while (!session.ended.isDone()) {
      CompletableFuture<Void> move = session.loop.nextMove();
      searchIfDue(session.server(), session.ended);
      Waits.anyUninterruptibly(Moment.after(pauses.next()), session.ended, move);
      // The former server may have been replaced, and the others can follow before the next regular search.
      if (move.isDone()) {
        Waits.anyUninterruptibly(advanceSearch(), session.ended);
      }
    }
  }

  /** Makes the next search due as soon as possible, and returns that moment. It waits for a search in progress. */
  private Moment advanceSearch() {
    searching.lock();
    try {
      Moment earliest = lastSearchEnded.plus(LEAST_PAUSE);
      nextSearch = nextSearch.orEarlier(earliest);
      return earliest;
    } finally {
      searching.unlock();
    }
  }

  /** Searches, unless another session does so, or has just succeeded. */
  void searchIfDue(int server, CompletableFuture<?> ended) {
    if (searching.tryLock()) {
      try {
        if (nextSearch.hasPassed()) {
          if (search(server, ended)) {
            nextSearch = Moment.after(SEARCH_EVERY);
          }
          lastSearchEnded = Moment.now();
        }
      } finally {
        searching.unlock();
      }
    }
  }

  /**
   * Gets this server's list, and returns whether that is current. The probes of the other servers continue in the
   * background, so that a hanging one delays neither the others nor the next search.
   */
  boolean search(int server, CompletableFuture<?> ended) {
    if (ended.isDone()) {
      return false;
    }
    String source = endpoints.get(server);
    CompletableFuture<Response> pending = askWhoami(source);
    Waits.anyUninterruptibly(Moment.NEVER, pending, ended);
    if (pending.cancel(false) || ended.isDone() || identify(source, pending.join()) != null) {
      return false;
    }
    JsonNode cluster = pending.join().body();
    Map<String, JsonNode> ids = new HashMap<>();
    for (JsonNode other : cluster.path("servers")) {
      ids.put(endpointAt(other.path("address").asText(), URI.create(source), cluster), other.path("id"));
    }
    boolean isCurrent = !ids.isEmpty() && !pending.join().isStale();
    adoptList(source, ids, isCurrent).forEach(this::probe);
    return isCurrent;
  }

  /** Returns the endpoints that need a probe, and records them as probed. */
  private synchronized Set<String> adoptList(String source, Map<String, JsonNode> ids, boolean isCurrent) {
    listed = ids;
    isListCurrent = isCurrent;
    Set<String> candidates = new HashSet<>(endpoints);
    candidates.addAll(ids.keySet());
    candidates.removeIf(it -> it.equals(source) || !isLearned(it) || probed.contains(it));
    probed.addAll(candidates);
    return candidates;
  }

  private void probe(String endpoint) {
    if (!Config.Builder.isPlainUrl(endpoint)) {
      conclude(endpoint, null);
      return;
    }
    CompletableFuture<Response> whoami = askWhoami(endpoint);
    Waits.whenAny(whoami, () -> whoami.cancel(false), client.closed);
    whoami.thenAccept(answer -> conclude(endpoint, answer));
  }

  /** Adds or retires a server after its probe. {@code whoami} is null if the endpoint is not valid. */
  private synchronized void conclude(String endpoint, Response whoami) {
    probed.remove(endpoint);
    boolean isOurs = whoami != null && identify(endpoint, whoami) == null;
    JsonNode id = listed.get(endpoint);
    if (id == null) {
      // The list can lag behind a server that has just joined.
      if (isListCurrent && (!isOurs || whoami.isStale())) {
        replace(endpoint::equals, List.of());
      }
    } else if (!endpoints.contains(endpoint)) {
      // The address can be private, or have another listener at that port.
      if (isOurs && whoami.body().path("server").equals(id)) {
        replace(_ -> false, List.of(endpoint));
      } else if (isListCurrent) {
        Client.LOG.warn("cannot use the server {} of the cluster at {}: check the address that it advertises",
            id, endpoint);
      }
    }
  }

  /** Sends the request whose response is for {@link #identify}. */
  CompletableFuture<Response> askWhoami(String endpoint) {
    return client.transport.probe(endpoint, WHOAMI, client.config.connectTimeout());
  }

  /**
   * Returns null if the response describes a server of the client's cluster, and else the reason. A configured endpoint
   * defines that cluster. Any other endpoint must report the same id, or is retired.
   */
  synchronized FolkmootException identify(String endpoint, Response whoami) {
    if (whoami.status() == 0 || whoami.isDenial()) {
      return whoami.error();
    }
    String id = whoami.body().path("cluster").textValue();
    if (whoami.error() != null || id == null) {
      return unusable(
          endpoint + " has answered with status " + whoami.status() + ", and without the id of its cluster");
    }
    if (id.equals(clusterId)) {
      return null;
    }
    if (isLearned(endpoint)) {
      replace(endpoint::equals, List.of());
      return unusable(endpoint + " belongs to another cluster");
    }
    clusterId = id;
    replace(this::isLearned, List.of());
    return null;
  }

  /**
   * Returns the endpoint of the server with this address for clients. {@code source} has described the cluster. Either
   * all servers serve HTTP at their ports for clients, or they all use one other port.
   */
  static String endpointAt(String address, URI source, JsonNode cluster) {
    String sourcePort = source.getPort() < 0 ? "" : ":" + source.getPort();
    boolean usesOtherPort = cluster.path("servers").valueStream()
        .filter(it -> it.path("id").equals(cluster.path("server")))
        .anyMatch(it -> sourcePort.isEmpty() || !it.path("address").asText().endsWith(sourcePort));
    String authority = usesOtherPort ? address.replaceFirst(":\\d+$", sourcePort) : address;
    return source.getScheme() + "://" + authority + source.getRawPath();
  }

  /** Returns a failure that concerns only one endpoint, so that the client tries the others. */
  private static FolkmootException unusable(String message) {
    return new FolkmootException(Codes.NO_SERVER_REACHABLE, message).asRetryable();
  }

  /** Retires learned servers, and gives the free places to new ones. */
  private synchronized void replace(Predicate<String> isRetired, List<String> added) {
    List<String> configured = client.config.endpoints();
    List<String> waiting = new ArrayList<>(added);
    List<String> all = new ArrayList<>(endpoints);
    for (int place = configured.size(); place < all.size(); place++) {
      if (!isLearned(all.get(place)) || isRetired.test(all.get(place))) {
        all.set(place, waiting.isEmpty() ? configured.get(place % configured.size()) : waiting.removeFirst());
      }
    }
    all.addAll(waiting);
    endpoints = List.copyOf(all);
  }
}
