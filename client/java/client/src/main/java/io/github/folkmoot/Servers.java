package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.ReentrantLock;

/** The endpoints of a client: the configured ones, and then those that {@link Config#learnServers()} adds. */
final class Servers {
  private static final Duration SEARCH_EVERY = Duration.ofMinutes(1);
  private static final Request WHOAMI = new Request("GET", "/v1/whoami", null, null);

  private final Client client;
  /** Is held during a search, and protects {@code nextSearch}. */
  private final ReentrantLock searching = new ReentrantLock();
  private Moment nextSearch = Moment.now();
  /** Never shrinks, because requests name a server by its place. */
  private volatile List<String> endpoints;

  Servers(Client client) {
    this.client = client;
    endpoints = client.config.endpoints();
  }

  List<String> endpoints() {
    return endpoints;
  }

  /** Searches for servers until the session ends. */
  void keepLearning(Session session) {
    Duration longest = session.timeout().multipliedBy(2);
    Backoff pauses = new Backoff(longest, longest);
    do {
      searchIfDue(session.server(), session.ended);
    } while (!Waits.anyUninterruptibly(Moment.after(pauses.next()), session.ended));
  }

  /** Searches, unless another session does so, or has just succeeded. */
  void searchIfDue(int server, CompletableFuture<?> ended) {
    if (searching.tryLock()) {
      try {
        if (nextSearch.hasPassed() && search(server, ended)) {
          nextSearch = Moment.after(SEARCH_EVERY);
        }
      } finally {
        searching.unlock();
      }
    }
  }

  /** Adds the servers that this one lists. Returns false if it does not answer, or if the signal comes first. */
  boolean search(int server, CompletableFuture<?> ended) {
    String source = endpoints.get(server);
    JsonNode cluster = askWhoami(source, ended).orElse(null);
    if (cluster == null) {
      return false;
    }
    List<String> listed = new ArrayList<>();
    List<String> added = new ArrayList<>();
    for (JsonNode other : cluster.path("servers")) {
      String endpoint = endpointAt(other.path("address").asText(), URI.create(source), cluster);
      listed.add(endpoint);
      if (endpoints.contains(endpoint)) {
        continue;
      }
      // The address can be private, or have another listener at that port.
      boolean isThatServer = askWhoami(endpoint, ended)
          .filter(it -> it.path("cluster").equals(cluster.path("cluster")))
          .filter(it -> it.path("server").equals(other.path("id"))).isPresent();
      if (ended.isDone()) {
        return false;
      }
      if (isThatServer) {
        added.add(endpoint);
      } else {
        Client.LOG.warn("cannot use the server {} of the cluster at {}: check the address that it advertises",
            other.path("id"), endpoint);
      }
    }
    add(added, listed);
    return true;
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

  /** A new server takes the place of a learned one that has left the cluster. */
  private void add(List<String> added, List<String> listed) {
    List<String> all = new ArrayList<>(endpoints);
    for (int place = client.config.endpoints().size(); place < all.size() && !added.isEmpty(); place++) {
      if (!listed.contains(all.get(place))) {
        all.set(place, added.removeFirst());
      }
    }
    all.addAll(added);
    endpoints = List.copyOf(all);
  }

  private Optional<JsonNode> askWhoami(String endpoint, CompletableFuture<?> ended) {
    if (ended.isDone() || !Config.Builder.isPlainUrl(endpoint)) {
      return Optional.empty();
    }
    CompletableFuture<Response> pending = client.transport.probe(endpoint, WHOAMI, client.config.connectTimeout());
    Waits.anyUninterruptibly(Moment.NEVER, pending, ended);
    if (pending.cancel(false)) {
      return Optional.empty();
    }
    return Optional.of(pending.join()).filter(it -> it.error() == null).map(Response::body);
  }
}
