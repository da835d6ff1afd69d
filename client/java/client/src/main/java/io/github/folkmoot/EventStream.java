package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.ByteArrayOutputStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;

/** One connection of a stream of server-sent events. */
final class EventStream {
  /** The server sends a comment after half of this silence. */
  static final Duration PATIENCE = Transport.QUIET.multipliedBy(2);
  /** The age from which a connection resets the pauses. Events do not, because each connection begins with one. */
  private static final Duration STEADY = Duration.ofSeconds(5);
  /** Follows the last line. */
  private static final Line END = new Line("", Moment.NEVER);

  /** A line can wait long for its turn, so the age of a copy counts from its arrival. */
  private record Line(String text, Moment arrived) {}

  /** Gets each event but the last. */
  interface Handler {
    void handle(String event, JsonNode data, Moment arrived) throws InterruptedException;
  }

  private final BlockingQueue<Line> lines = new LinkedBlockingQueue<>();
  private final ByteArrayOutputStream partialLine = new ByteArrayOutputStream();
  private boolean hasEvents;

  private EventStream() {}

  /** Follows a stream across servers, until a refusal, the end of the session or an exception of the handler. */
  static void follow(Session session, String route, Freshness freshness, Handler handler) throws InterruptedException {
    Transport transport = session.client.transport;
    Backoff pauses = Backoff.forRequests();
    int server = session.server();
    while (true) {
      session.checkNotEnded();
      EventStream stream = new EventStream();
      Moment began = Moment.now();
      Duration patience = transport.roundTrip.allowFor(PATIENCE);
      var response = transport.start(server, new Request("GET", route, null, null), patience, stream::split).response;
      CompletableFuture<Void> over = new CompletableFuture<>();
      Waits.whenAny(over, () -> stream.lines.add(END), response, session.ended);
      FolkmootException error;
      try {
        error = stream.read(freshness, handler);
      } finally {
        over.complete(null);
        response.cancel(false);
        freshness.lag();
      }
      if (error == null && !response.isCancelled() && response.join().isRefusal()) {
        error = response.join().error();
      }
      // A stream has the credential with which it began, so only the next one shows whether that was renewed.
      boolean mayBeRenewed = error != null && stream.hasEvents
          && (error.is(Codes.UNAUTHENTICATED) || error.is(Codes.ACCESS_DENIED));
      if (error != null && !error.retryable() && !mayBeRenewed) {
        throw error.copy();
      }
      if (began.plus(STEADY).hasPassed()) {
        pauses.reset();
      }
      // The end of a credential is no sign of a bad server, and the next one may hang.
      if (!mayBeRenewed) {
        server = transport.after(server);
        if (transport.servers() == 1) {
          transport.reconnect();
        }
      }
      Waits.any(Moment.after(pauses.next()), session.ended);
    }
  }

  private void split(byte[] chunk) {
    for (byte next : chunk) {
      if (next == '\n') {
        lines.add(new Line(partialLine.toString(StandardCharsets.UTF_8).stripTrailing(), Moment.now()));
        partialLine.reset();
      } else {
        partialLine.write(next);
      }
    }
  }

  /** Reads until the connection ends. Returns the error in the last event, or null. */
  private FolkmootException read(Freshness freshness, Handler handler) throws InterruptedException {
    String event = "";
    for (Line next = lines.take(); next != END; next = lines.take()) {
      String line = next.text();
      String value = line.substring(line.indexOf(':') + 1).strip();
      if (line.startsWith(":")) {
        freshness.prolong(next.arrived());
      } else if (line.startsWith("event:")) {
        event = value;
      } else if (line.startsWith("data:")) {
        JsonNode data = Json.parse(value.getBytes(StandardCharsets.UTF_8));
        if (event.equals("end")) {
          return data.hasNonNull("error") ? FolkmootException.parse(data.get("error")) : null;
        }
        hasEvents = true;
        handler.handle(event, data, next.arrived());
      }
    }
    return null;
  }
}
