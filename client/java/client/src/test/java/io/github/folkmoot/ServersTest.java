package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.NullSource;
import org.junit.jupiter.params.provider.ValueSource;

/** Searches among mock servers, whose ids are their places in a list. JUnit's timeout limits the waits. */
class ServersTest {
  private static final Duration DAY = Duration.ofDays(1);

  private final List<Mock> mocks = new ArrayList<>();
  private final CompletableFuture<Void> never = new CompletableFuture<>();
  private volatile List<JsonNode> listed;
  private Client client;

  private final class Mock {
    final int id = mocks.size();
    final HttpServer http = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    final String address = "127.0.0.1:" + http.getAddress().getPort();
    final AtomicBoolean failsNextWhoami = new AtomicBoolean();
    volatile String cluster = "ours";
    volatile int status = 200;
    volatile Runnable onWhoami = () -> {};
    volatile boolean hasGotOpening;
    volatile boolean isStale;
    volatile boolean hangs;
    volatile JsonNode error;

    Mock() throws IOException {
      http.createContext("/v1/whoami", exchange -> {
        onWhoami.run();
        if (hangs || refusesForOtherCluster(exchange)) {
          return;
        }
        if (isStale) {
          exchange.getResponseHeaders().add("folkmoot-stale", "true");
        }
        int code = failsNextWhoami.getAndSet(false) ? 503 : status;
        respondWith(code, exchange, "server", id, "cluster", cluster, "servers", listed, "error", error);
      });
      http.createContext("/v1/sessions", exchange -> {
        hasGotOpening = true;
        respond(exchange, "session", "1", "sync", true,
            "timeout_ms", 100, "next_ms", DAY.toMillis(), "jeopardy_ms", DAY.toMillis(), "lease_ms", DAY.toMillis());
      });
      http.createContext("/v1/session/sync", _ -> {});
      http.createContext("/v1/session", this::respond);
      http.createContext("/v1/children", exchange -> {
        if (!refusesForOtherCluster(exchange)) {
          respond(exchange, "children", List.of("of-" + id));
        }
      });
      http.start();
    }

    private boolean refusesForOtherCluster(HttpExchange exchange) throws IOException {
      String named = exchange.getRequestHeaders().getFirst("Folkmoot-Cluster");
      if (named == null || named.equals(cluster)) {
        return false;
      }
      respondWith(503, exchange, "error",
          Json.object("code", Codes.NO_SERVER_REACHABLE, "message", "another cluster", "retryable", true));
      return true;
    }

    private void respond(HttpExchange exchange, Object... fields) throws IOException {
      respondWith(status, exchange, fields);
    }

    private void respondWith(int code, HttpExchange exchange, Object... fields) throws IOException {
      try (exchange) {
        byte[] body = Json.bytes(Json.object(fields));
        exchange.sendResponseHeaders(code, body.length);
        exchange.getResponseBody().write(body);
      }
    }
  }

  @BeforeEach
  void start() throws IOException {
    for (int id = 0; id < 4; id++) {
      mocks.add(new Mock());
    }
    client = Client.connect(Config.builder().endpoints(endpoints(0)).learnServers(true)
        .connectTimeout(DAY).requestTimeout(DAY).build());
  }

  @AfterEach
  void stop() {
    client.close();
    mocks.forEach(mock -> mock.http.stop(0));
  }

  private static JsonNode entry(int id, String address) {
    return Json.object("id", id, "address", address);
  }

  private void list(int... ids) {
    listed = IntStream.of(ids).mapToObj(id -> entry(id, mocks.get(id).address)).toList();
  }

  private List<String> endpoints(int... ids) {
    return Arrays.stream(ids).mapToObj(id -> "http://" + mocks.get(id).address).toList();
  }

  private void awaitEndpoints(int... ids) throws InterruptedException {
    while (!client.servers.endpoints().equals(endpoints(ids))) {
      Thread.sleep(10);
    }
  }

  private List<String> afterProbes() throws InterruptedException {
    while (client.servers.isProbing()) {
      Thread.sleep(10);
    }
    return client.servers.endpoints();
  }

  private List<String> afterSearchAt(int place) throws InterruptedException {
    assertTrue(client.servers.search(place, never));
    return afterProbes();
  }

  /** Learns the servers up to this id one by one, so that their places are their ids. */
  private void learnUpTo(int last) throws InterruptedException {
    for (int id = 1; id <= last; id++) {
      list(IntStream.rangeClosed(0, id).toArray());
      afterSearchAt(0);
    }
  }

  @Test
  void learningIsOffByDefault() {
    assertFalse(Config.builder().endpoints("db:1").build().learnServers());
  }

  @Test
  void aSessionSkipsALearnedAddressThatAnotherClusterHasTaken() throws InterruptedException {
    learnUpTo(2);
    Session session = client.openSession();
    mocks.get(1).cluster = "theirs";
    mocks.getFirst().status = 503;
    assertEquals(List.of("of-2"), session.children("/"));
  }

  @Test
  void aSessionRepeatsAFailedSearchAndThenUsesALearnedServer() throws InterruptedException {
    list(0, 1);
    Mock first = mocks.getFirst();
    first.failsNextWhoami.set(true);
    Session session = client.openSession();
    awaitEndpoints(0, 1);
    first.status = 503;
    assertEquals(List.of("of-1"), session.children("/"));
  }

  @Test
  void aMoveToAnotherServerStartsASearchAfterAPause() throws InterruptedException {
    list(0, 1);
    // With its timeout of a day, this session starts no regular search after the first.
    Session session = MockServer.idleSession(client);
    Moment began = Moment.now();
    client.threads.execute(() -> client.servers.keepLearning(session));
    try {
      awaitEndpoints(0, 1);
      list(1, 2);
      var error = new FolkmootException(Codes.NO_SERVER_REACHABLE, "it is down").asRetryable();
      WishList.Batch batch = session.wishes.compose(false);
      session.loop.fail(batch, new Response(0, Moment.now(), 0, Json.object(), error));
      session.loop.succeed(batch, new Response(1, Moment.now(), 200, Json.object(), null), Duration.ZERO);
      awaitEndpoints(0, 1, 2);
      assertTrue(began.plus(Servers.LEAST_PAUSE).hasPassed());
    } finally {
      session.ended.complete(Closing.CLOSED);
    }
  }

  @Test
  void onlyTheListedServerOfTheSameClusterIsLearned() throws InterruptedException {
    mocks.get(1).cluster = "theirs";
    mocks.get(2).status = 403;
    listed = List.of(entry(0, mocks.get(0).address), entry(1, mocks.get(1).address), entry(2, mocks.get(2).address),
        entry(7, mocks.get(3).address), entry(8, "not a host:1"), entry(9, ""));
    assertEquals(endpoints(0), afterSearchAt(0));
    list(0, 1, 2, 3);
    assertEquals(endpoints(0, 3), afterSearchAt(0));
  }

  @Test
  void anUnlistedServerIsRetiredOnceItFailsOrIsStale() throws InterruptedException {
    learnUpTo(2);
    list(0);
    assertEquals(endpoints(0, 1, 2), afterSearchAt(0));
    mocks.get(2).status = 503;
    assertEquals(endpoints(0, 1, 0), afterSearchAt(1));
    list(1, 3);
    assertEquals(endpoints(0, 1, 3), afterSearchAt(1));
    list(3);
    mocks.get(1).isStale = true;
    assertEquals(endpoints(0, 0, 3), afterSearchAt(2));
  }

  @ParameterizedTest
  @ValueSource(strings = {"stale", "empty", "missing"})
  void aListThatIsNotCurrentRetiresNothingAndIsNoSuccess(String kind) throws InterruptedException {
    learnUpTo(1);
    mocks.get(1).status = 503;
    list(0);
    switch (kind) {
      case "stale" -> mocks.getFirst().isStale = true;
      case "empty" -> list();
      default -> listed = null;
    }
    assertFalse(client.servers.search(0, never));
    assertEquals(endpoints(0, 1), afterProbes());
  }

  @Test
  void aHangingServerDelaysNeitherAnAdditionNorTheNextSearch() throws InterruptedException {
    learnUpTo(1);
    mocks.get(1).hangs = true;
    list(0, 1, 2);
    assertTrue(client.servers.search(0, never));
    awaitEndpoints(0, 1, 2);
    list(0, 1, 2, 3);
    assertTrue(client.servers.search(0, never));
    awaitEndpoints(0, 1, 2, 3);
  }

  @Test
  void aRoundHasEachDistinctEndpointOnce() throws InterruptedException {
    learnUpTo(3);
    mocks.get(2).cluster = "theirs";
    assertEquals(endpoints(0, 1, 0, 3), afterSearchAt(0));
    assertEquals(3, client.transport.servers());
    assertEquals(List.of(1, 3, 1, 0), IntStream.range(0, 4).mapToObj(client.transport::after).toList());
  }

  @Test
  void aLearnedServerOfAnotherClusterTeachesNothingAndIsRetired() throws InterruptedException {
    learnUpTo(2);
    mocks.get(1).cluster = "theirs";
    mocks.get(3).cluster = "theirs";
    list(1, 3);
    assertFalse(client.servers.search(1, never));
    assertEquals(endpoints(0, 0, 2), client.servers.endpoints());
  }

  @Test
  void aSearchRetiresAListedServerOnlyForAnotherId() throws InterruptedException {
    learnUpTo(2);
    mocks.get(1).cluster = "theirs";
    mocks.get(2).status = 503;
    assertEquals(endpoints(0, 0, 2), afterSearchAt(0));
  }

  @Test
  void aConfiguredEndpointDefinesTheCluster() throws InterruptedException {
    learnUpTo(2);
    mocks.get(0).cluster = "restored";
    mocks.get(3).cluster = "restored";
    mocks.get(2).status = 503;
    list(0, 1, 2, 3);
    assertEquals(endpoints(0, 3, 0), afterSearchAt(0));
  }

  @ParameterizedTest
  @NullSource
  @ValueSource(strings = "theirs")
  void noSessionIsOpenedAtALearnedServerWithoutTheIdOfTheCluster(String cluster) throws InterruptedException {
    list(0, 1);
    afterSearchAt(0);
    Mock learned = mocks.get(1);
    learned.cluster = cluster;
    mocks.getFirst().status = 503;
    learned.onWhoami = () -> mocks.getFirst().status = 200;
    client.openSession();
    assertFalse(learned.hasGotOpening);
  }

  @Test
  void aSessionIsOpenedAtALearnedServerOfTheCluster() throws InterruptedException {
    list(0, 1);
    afterSearchAt(0);
    mocks.getFirst().status = 503;
    assertEquals(List.of("of-1"), client.openSession().children("/"));
  }

  @ParameterizedTest
  @CsvSource({"401, unauthenticated", "403, access-denied"})
  void aRefusalBeforeAnOpeningIsReportedUnlessAnotherServerOpens(int status, String code) throws InterruptedException {
    learnUpTo(1);
    mocks.get(1).status = status;
    mocks.get(1).error = Json.object("code", code, "message", "it is revoked");
    Request opening = new Request("POST", Opening.ROUTE, Json.object(), null);
    CompletableFuture<FolkmootException> open = new CompletableFuture<>();
    assertEquals(0, client.transport.sendToAny(opening, 1, Moment.after(DAY), open).server());

    mocks.getFirst().status = 503;
    Failover overdue = new Failover(client.transport, opening, Moment.after(DAY.negated()), open);
    for (int place : List.of(1, 0)) {
      overdue.recordFailure(endpoints(place).getFirst(), client.transport.send(place, opening, DAY).join());
    }
    assertEquals(code, assertThrows(FolkmootException.class, () -> overdue.run(0)).code());
  }

  @Test
  void aFailedOrInterruptedSearchStaysDue() throws InterruptedException {
    list(0, 1);
    mocks.getFirst().status = 503;
    client.servers.searchIfDue(0, never);
    mocks.getFirst().status = 200;
    CompletableFuture<Void> ended = new CompletableFuture<>();
    mocks.getFirst().onWhoami = () -> ended.complete(null);
    client.servers.searchIfDue(0, ended);
    assertEquals(endpoints(0), afterProbes());
    client.servers.searchIfDue(0, never);
    assertEquals(endpoints(0, 1), afterProbes());
  }

  @ParameterizedTest
  @CsvSource({
    "http://a:7200, b:7300, http://b:7300",
    "https://a:7201, b:7300, https://b:7201",
    "https://a:200, b:7300, https://b:200",
    "https://a/prefix, b:7300, https://b/prefix",
    "https://[::1]:7201, [::2]:7300, https://[::2]:7201",
  })
  void allServersUseTheirAdvertisedPortsOrThatOfTheSource(URI source, String address, String expected) {
    JsonNode cluster = Json.object("server", 1, "servers", List.of(entry(1, "a:7200"), entry(2, address)));
    assertEquals(expected, Servers.endpointAt(address, source, cluster));
  }
}
