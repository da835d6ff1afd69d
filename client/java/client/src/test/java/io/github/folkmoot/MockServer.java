package io.github.folkmoot;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.time.Duration;

/** A server that opens and closes sessions with lasting leases. A test adds the other routes. */
final class MockServer implements AutoCloseable {
  static final Duration DAY = Duration.ofDays(1);
  static final String REFUSAL = "{\"error\": {\"code\": \"unauthenticated\", \"message\": \"it is revoked\"}}";
  static final String TERMS = Json.object("session", "1", "sync", true, "next_request", 1,
      "timeout_ms", DAY.toMillis(), "next_ms", DAY.toMillis(), "jeopardy_ms", DAY.toMillis(),
      "lease_ms", DAY.toMillis()).toString();

  /** The status and the body of a response. */
  record Reply(int status, String body) {}

  interface Handler {
    Reply handle(HttpExchange request) throws IOException, InterruptedException;
  }

  private final HttpServer http;

  MockServer() {
    try {
      http = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
    http.setExecutor(Thread::startVirtualThread);
    http.createContext("/v1/session/sync", _ -> {});
    on("/v1/session", _ -> new Reply(200, TERMS));
    http.start();
  }

  String endpoint() {
    return "http://127.0.0.1:" + http.getAddress().getPort();
  }

  /** Answers the routes that begin with a prefix, unless a longer prefix matches. */
  void on(String prefix, Handler handler) {
    http.createContext(prefix, exchange -> {
      try (exchange) {
        Reply reply = handler.handle(exchange);
        byte[] body = reply.body().getBytes(StandardCharsets.UTF_8);
        exchange.sendResponseHeaders(reply.status(), body.length);
        exchange.getResponseBody().write(body);
      } catch (InterruptedException e) {
        throw new IOException(e);
      }
    });
  }

  /** Returns a session at the first endpoint. Its loop does not run. */
  static Session idleSession(Client client) {
    var terms = Json.parse(TERMS.getBytes(StandardCharsets.UTF_8));
    return new Session(client, client.shutdown, new Response(0, Moment.now(), 200, terms, null));
  }

  @Override
  public void close() {
    http.stop(0);
  }
}
