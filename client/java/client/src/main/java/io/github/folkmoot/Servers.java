package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Predicate;

/**
 * The endpoints of a client: the configured ones, and then those that {@link Config#learnServers()} adds. Another
 * cluster can get the address of a learned server. So the client retires one that its cluster no longer lists, or that
 * reports another cluster's id.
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
  private String clusterId;

  Servers(Client client) {
    this.client = client;
    endpoints = client.config.endpoints();
  }

  List<String> endpoints() {
    return endpoints;
  }

  boolean isLearned(String endpoint) {
    return !client.config.endpoints().contains(endpoint);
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

  /** Makes the learned servers those that this one lists. Returns whether the search is complete. */
  boolean search(int server, CompletableFuture<?> ended) {
    String source = endpoints.get(server);
    JsonNode cluster = describe(source, ended);
    if (cluster == null) {
      return false;
    }
    List<String> listed = new ArrayList<>();
    List<String> added = new ArrayList<>();
    for (JsonNode other : cluster.path("servers")) {
      String endpoint = endpointAt(other.path("address").asText(), URI.create(source), cluster);
      listed.add(endpoint);
      if (endpoint.equals(source) || !isLearned(endpoint)) {
        continue;
      }
      // The address can be private, or have another listener at that port.
      JsonNode answer = describe(endpoint, ended);
      if (ended.isDone()) {
        return false;
      }
      // A server that is only down stays.
      if (endpoints.contains(endpoint)) {
        continue;
      }
      if (answer != null && answer.path("server").equals(other.path("id"))) {
        added.add(endpoint);
      } else {
        Client.LOG.warn("cannot use the server {} of the cluster at {}: check the address that it advertises",
            other.path("id"), endpoint);
      }
    }
    replace(it -> !listed.contains(it), added);
    return true;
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
    if (whoami.status() == 0) {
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

  /** Returns the description of a server of the client's cluster, or null if none arrives before the signal. */
  private JsonNode describe(String endpoint, CompletableFuture<?> ended) {
    if (ended.isDone() || !Config.Builder.isPlainUrl(endpoint)) {
      return null;
    }
    CompletableFuture<Response> pending = askWhoami(endpoint);
    Waits.anyUninterruptibly(Moment.NEVER, pending, ended);
    if (pending.cancel(false)) {
      return null;
    }
    return identify(endpoint, pending.join()) == null ? pending.join().body() : null;
  }
}
