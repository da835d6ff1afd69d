package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.MissingNode;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.ConnectException;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpTimeoutException;
import java.nio.channels.UnresolvedAddressException;
import java.security.cert.CertificateException;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.Consumer;
import java.util.regex.Pattern;
import javax.net.ssl.SSLException;

/** One attempt at a request. It fails after a silence, so a response of any size can take its time. */
final class Exchange {
  /** HttpClient's words for a response in another protocol. One that begins with H can be HTTP that was cut off. */
  private static final Pattern NO_HTTP = Pattern.compile("status line(, receiving \\[|: \")[^H\\]\"]");

  /** Never has an exception. Cancel it to close the connection. */
  final CompletableFuture<Response> response = new CompletableFuture<>();
  final int server;
  final String endpoint;

  private final Moment sent = Moment.now();
  private final ByteArrayOutputStream received = new ByteArrayOutputStream();
  private final Client client;
  private final Duration patience;
  private volatile Moment lastProgress = sent;
  private volatile Future<?> nextCheck;

  Exchange(Client client, int server, String endpoint, Duration patience) {
    this.client = client;
    this.server = server;
    this.endpoint = endpoint;
    this.patience = patience;
  }

  static boolean isSilence(Response response) {
    return response.status() == 0 && response.error().getCause() instanceof HttpTimeoutException;
  }

  /**
   * Sends the request. Unless {@code stream} is null, it gets the body of a success as that arrives. {@code onResult}
   * must complete the response, or call this again.
   */
  void start(HttpClient http, HttpRequest request, Consumer<byte[]> stream, Consumer<Response> onResult) {
    if (nextCheck == null) {
      nextCheck = client.schedule(patience, this::checkSilence);
      response.whenComplete((_, _) -> nextCheck.cancel(false));
    } else {
      received.reset();
      lastProgress = Moment.now();
    }
    // `sendAsync` delivers its result through the JVM's common pool, where the program's tasks could delay a lease.
    client.threads.execute(() -> onResult.accept(send(http, request, stream)));
  }

  /** Ends the attempt without a response. */
  void fail(Throwable failure) {
    response.complete(failed(failure));
  }

  /** Ends an attempt that the client has not sent. */
  void refuse(FolkmootException reason) {
    response.complete(new Response(server, sent, 0, MissingNode.getInstance(), reason));
  }

  /** Returns the moment of the request, or of the latest part of its response. */
  Moment lastProgress() {
    return lastProgress;
  }

  private Response send(HttpClient http, HttpRequest request, Consumer<byte[]> stream) {
    HttpResponse.BodyHandler<Void> handler = head -> {
      Consumer<byte[]> sink = stream != null && head.statusCode() == 200 ? stream : received::writeBytes;
      return HttpResponse.BodySubscribers.ofByteArrayConsumer(chunk -> {
        lastProgress = Moment.now();
        chunk.ifPresent(sink);
      });
    };
    // The interruption closes the connection.
    try (var _ = Interruption.at(response)) {
      return read(http.send(request, handler));
    } catch (IOException | InterruptedException | RuntimeException e) {
      return failed(e);
    }
  }

  private void checkSilence() {
    Moment limit = lastProgress.plus(patience);
    if (limit.hasPassed()) {
      Throwable silence = new HttpTimeoutException("nothing has arrived for " + patience.toMillis() + " ms");
      client.threads.execute(() -> fail(silence));
    } else if (!response.isDone()) {
      nextCheck = client.schedule(limit.left(), this::checkSilence);
    }
  }

  private Response read(HttpResponse<Void> head) {
    int status = head.statusCode();
    JsonNode body = Json.parse(received.toByteArray());
    FolkmootException error = null;
    if (status / 100 != 2 && body.path("error").hasNonNull("code")) {
      error = FolkmootException.parse(body.get("error"));
    } else if (status / 100 != 2 || !body.isObject()) {
      error = foreign(status);
    }
    return new Response(server, sent, status, body, error, head.headers().firstValue("Folkmoot-Stale").isPresent());
  }

  /** Names the cause of a response that no Folkmoot server has written. */
  private FolkmootException foreign(int status) {
    String answered = endpoint + " has answered with status " + status + ", ";
    if (status == 413 || status == 414) {
      return new FolkmootException(Codes.TOO_LARGE, answered + "as a proxy with too low a limit of size: raise it");
    }
    if (status >= 500 || status == 408 || status == 429) {
      String advice = "as a proxy that reaches no server: check the servers behind it";
      return new FolkmootException(Codes.BAD_REPLY, answered + advice).asRetryable();
    }
    return new FolkmootException(Codes.BAD_REPLY, answered + "but not as a Folkmoot server: check the endpoint");
  }

  private Response failed(Throwable failure) {
    String mistake = mistake(failure);
    String problem = mistake == null ? outage(failure) : mistake;
    var error = new FolkmootException(Codes.NO_SERVER_REACHABLE, endpoint + " " + problem, failure);
    return new Response(server, sent, 0, MissingNode.getInstance(), mistake == null ? error.asRetryable() : error);
  }

  /** Describes a failure that no repetition cures, or returns null. The alerts of TLS have no types. */
  private String mistake(Throwable failure) {
    CertificateException untrusted = Cures.find(failure, CertificateException.class);
    if (untrusted != null) {
      return "is not trusted (" + untrusted.getMessage() + "): name its authority in FOLKMOOT_CA or the Config";
    }
    String alert = String.valueOf(Cures.find(failure, SSLException.class));
    if (alert.contains("Unrecognized SSL message")) {
      // Falling back would expose a token.
      return "does not use TLS: if that is intended, as with `folkmoot dev --http`, begin the endpoint with http://";
    }
    if (alert.contains("no_application_protocol") || NO_HTTP.matcher(String.valueOf(failure.getMessage())).find()) {
      return usesTls() ? "serves no HTTPS, which this client needs: add [http.tls] to server.toml, and use its port"
          : "serves no HTTP, or needs https://: use the port of [http] in server.toml, or change the scheme";
    }
    if (alert.matches("(?s).*fatal alert: (\\w*certificate\\w*|unknown_ca|decrypt_error).*")) {
      return "refuses the client's certificate: use a valid one of this cluster";
    }
    return null;
  }

  private String outage(Throwable failure) {
    if (Cures.find(failure, UnresolvedAddressException.class) != null) {
      return "has a name that cannot be resolved: check the endpoint";
    }
    if (Cures.find(failure, ConnectException.class) != null) {
      return "refuses the connection: check that the server runs, with this port in "
          + (usesTls() ? "[http.tls]" : "[http]");
    }
    return "does not answer: " + (failure.getCause() == null ? failure : failure.getCause()).getMessage();
  }

  private boolean usesTls() {
    return endpoint.startsWith("https:");
  }
}
