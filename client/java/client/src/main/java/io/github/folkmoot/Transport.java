package io.github.folkmoot;

import java.io.UncheckedIOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import javax.net.ssl.SSLContext;

/** The connections to the servers. */
final class Transport {
  /** The silence after which a stream is to send a comment, and a session that listens wants a response. */
  static final Duration QUIET = Duration.ofSeconds(2);

  private static final int SLOWEST_BYTES_PER_SECOND = 256 << 10;
  private static final int UNLISTED = -1;
  private static final int QUICK_RECONNECTS_PER_MINUTE = 10;

  final RoundTrip roundTrip = new RoundTrip();

  private final Client client;
  private final Credentials credentials;
  private Pool pool;
  private int poolsCreated;
  /** The requests besides those of the sessions' loops. Each can take the idle connection of a loop. */
  private int otherRequests;
  private int quickReconnectsLeft;
  private Moment quickReconnectsRenewed;

  Transport(Client client) {
    this.client = client;
    credentials = new Credentials(client.config);
    // A new process takes long to load HTTP and TLS, which must not count against the first request's time.
    pool(credentials.current().tls());
  }

  /** Returns the number of distinct endpoints. */
  int servers() {
    return client.servers.places().size();
  }

  int after(int server) {
    return client.servers.after(server);
  }

  /** Makes one attempt. The future never has an exception, and its cancellation closes the connection. */
  CompletableFuture<Response> send(int server, Request request, Duration patience) {
    return start(server, request, patience, null).response;
  }

  /** Makes one attempt. Unless {@code stream} is null, it gets the body of a success as that arrives. */
  Exchange start(int server, Request request, Duration patience, Consumer<byte[]> stream) {
    return start(server, client.servers.endpoints().get(server), request, patience, stream);
  }

  /** Does the same as {@link #send} at any endpoint. Its failure casts no doubt on the other connections. */
  CompletableFuture<Response> probe(String endpoint, Request request, Duration patience) {
    return start(UNLISTED, endpoint, request, patience, null).response;
  }

  private Exchange start(int server, String endpoint, Request request, Duration patience, Consumer<byte[]> stream) {
    byte[] body = request.body() == null ? new byte[0] : Json.bytes(request.body());
    Duration upload = Duration.ofSeconds(body.length / SLOWEST_BYTES_PER_SECOND);
    Exchange exchange = new Exchange(client, server, endpoint, patience.plus(upload));
    if (!request.route().equals(SyncLoop.ROUTE)) {
      countOtherRequest();
    }
    Runnable sending = () -> transmit(exchange, request, body, stream);
    if (request.route().equals(Opening.ROUTE) && client.servers.isLearned(endpoint)) {
      checkClusterBefore(exchange, sending);
    } else {
      sending.run();
    }
    return exchange;
  }

  /** Checks the cluster of a learned server, because the reply to an opening does not name it. */
  private void checkClusterBefore(Exchange opening, Runnable sending) {
    CompletableFuture<Response> whoami = client.servers.askWhoami(opening.endpoint);
    opening.response.whenComplete((_, _) -> whoami.cancel(false));
    whoami.thenAccept(answer -> {
      FolkmootException objection = client.servers.identify(opening.endpoint, answer);
      if (objection != null) {
        opening.refuse(objection);
      } else if (!opening.response.isDone()) {
        sending.run();
      }
    });
  }

  /** Repeats a refused request once if its credentials were renewed, because the former ones can be revoked by now. */
  private void transmit(Exchange exchange, Request request, byte[] body, Consumer<byte[]> stream) {
    Credentials.Current used = credentials.current();
    transmitWith(used, exchange, request, body, stream, result -> {
      Credentials.Current present = result.mayNeedOtherCredentials() ? credentials.readAgain() : used;
      if (present.equals(used) || exchange.response.isDone()) {
        exchange.response.complete(result);
      } else {
        transmitWith(present, exchange, request, body, stream, exchange.response::complete);
      }
    });
  }

  private void transmitWith(Credentials.Current current, Exchange exchange, Request request, byte[] body,
      Consumer<byte[]> stream, Consumer<Response> onResult) {
    HttpRequest.Builder builder = HttpRequest.newBuilder()
        .uri(URI.create(exchange.endpoint + request.route()))
        .method(request.method(), HttpRequest.BodyPublishers.ofByteArray(body));
    if (request.body() != null) {
      builder.header("Content-Type", "application/json");
    }
    if (current.token() != null) {
      builder.header("Authorization", "Bearer " + current.token());
    }
    String cluster = client.servers.clusterFor(exchange.endpoint, request);
    if (cluster != null) {
      builder.header("Folkmoot-Cluster", cluster);
    }
    if (request.session() != null) {
      builder.header("Folkmoot-Session", request.session());
    }
    if (stream != null) {
      builder.header("Folkmoot-Comment-Ms", Long.toString(QUIET.toMillis()));
    }
    Pool used;
    try {
      used = pool(current.tls());
    } catch (UncheckedIOException e) {
      // A new pool needs file descriptors, which the process can lack for a while.
      exchange.fail(e);
      return;
    }
    if (exchange.server != UNLISTED) {
      exchange.response.thenAccept(response -> review(used, response));
    }
    exchange.start(used.http, builder.build(), stream, onResult);
  }

  /** Returns the success of a request that is safe to repeat: see {@link Failover}. */
  Response sendToAny(Request request, int first, Moment limit, CompletableFuture<FolkmootException> ended)
      throws InterruptedException {
    return new Failover(this, request, limit, ended).run(first);
  }

  /** Gives up the idle connections, so that a load balancer chooses a server again. */
  synchronized void reconnect() {
    if (pool != null && pool.hasAnswered) {
      pool.isSuspect = true;
    }
  }

  /**
   * Does the same without the pause between two pools, a few times in a minute. Without that limit, the handshakes of
   * thousands of clients would burden a server that lags because it is slow.
   */
  synchronized void reconnectAtOnce() {
    if (quickReconnectsRenewed == null || quickReconnectsRenewed.plus(Duration.ofMinutes(1)).hasPassed()) {
      quickReconnectsRenewed = Moment.now();
      quickReconnectsLeft = QUICK_RECONNECTS_PER_MINUTE;
    }
    if (quickReconnectsLeft > 0) {
      quickReconnectsLeft--;
      close();
    } else {
      reconnect();
    }
  }

  /** Returns a number that changes whenever a session's loop may have lost its idle connection. */
  synchronized int generation() {
    boolean awaitsNewPool = pool == null || pool.isSuspect;
    return otherRequests + poolsCreated + (awaitsNewPool ? 1 : 0);
  }

  private synchronized void countOtherRequest() {
    otherRequests++;
  }

  /** Closes the connections once their requests have ended, and does not wait for that. */
  synchronized void close() {
    if (pool != null) {
      pool.http.shutdown();
    }
    pool = null;
  }

  private synchronized void review(Pool used, Response response) {
    used.hasAnswered |= response.status() != 0;
    // A firewall that has dropped one idle connection has dropped the others too. And a single endpoint can be a load
    // balancer, behind which only a new connection leads to another server.
    boolean needsOtherConnection = Exchange.isSilence(response) || response.status() >= 500 && servers() == 1;
    if (needsOtherConnection && used == pool) {
      reconnect();
    }
  }

  private synchronized Pool pool(SSLContext tls) {
    // Each pool has a thread, so an outage must not create them as fast as requests fail.
    boolean isDue = pool != null && pool.isSuspect && pool.created.plus(QUIET).hasPassed();
    if (pool == null || pool.tls != tls || isDue) {
      close();
      // With HTTP/2, an abandoned request would leave its dead connection in use.
      HttpClient.Builder http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).executor(client.threads);
      pool = new Pool(tls, http.sslContext(MarkingContext.around(tls, client::hasLiveSession)).build());
      poolsCreated++;
    }
    return pool;
  }

  /** The connections with one set of certificates. HttpClient cannot close idle ones, so it is replaced as a whole. */
  private static final class Pool {
    final Moment created = Moment.now();
    final SSLContext tls;
    final HttpClient http;
    boolean hasAnswered;
    boolean isSuspect;

    Pool(SSLContext tls, HttpClient http) {
      this.tls = tls;
      this.http = http;
    }
  }
}
