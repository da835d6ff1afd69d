package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/** A watch in a session's requests. It turns its news into events, under the session's lock. */
final class Subscription {
  /** Complete once no later change can be missed. */
  final CompletableFuture<Void> begun = new CompletableFuture<>();
  final CompletableFuture<FolkmootException> ended = new CompletableFuture<>();
  final Freshness freshness;
  long id;

  private final Session session;
  private final ObjectNode spec;
  /** Whether a further snapshot may replace changes that the servers have discarded. */
  private final boolean maySkip;
  private final Consumer<WatchEvent> sink;
  private final Backoff pauses = Backoff.forRequests();
  /** The parts of a snapshot that is incomplete. */
  private final Map<String, Change> snapshot = new LinkedHashMap<>();
  private String mark;
  /** The zxid up to which the sink has all changes, or null. */
  private Long position;
  private boolean isPaused;

  Subscription(Session session, Watched watched, boolean maySkip, Freshness freshness, Consumer<WatchEvent> sink) {
    this.session = session;
    this.maySkip = maySkip;
    this.freshness = freshness;
    this.sink = sink;
    spec = watched.spec();
    position = spec.has("from") ? spec.get("from").asLong() : null;
  }

  void start() {
    synchronized (session.lock) {
      if (!ended.isDone()) {
        session.wishes.add(this);
      }
    }
  }

  /** Leaves the watch out of the requests, or lists it again. */
  void setPaused(boolean pauses) {
    if (isPaused && !pauses) {
      session.wishes.wake();
    }
    isPaused = pauses;
  }

  boolean isPaused() {
    return isPaused;
  }

  boolean isNew() {
    return mark == null && !begun.isDone();
  }

  long position() {
    return position == null ? 0 : position;
  }

  ObjectNode entry() {
    return Json.object("mark", mark).put("id", id).setAll(spec);
  }

  void fail(FolkmootException cause) {
    synchronized (session.lock) {
      session.wishes.remove(this);
      freshness.lag();
      ended.complete(cause);
    }
  }

  void apply(JsonNode news, Moment current) {
    mark = news.path("mark").asText(null);
    boolean hasSnapshot = news.hasNonNull("snapshot");
    if (hasSnapshot && position != null && !maySkip) {
      fail(new FolkmootException(Codes.COMPACTED, "the server has discarded changes: begin again with a snapshot"));
      return;
    }
    if (hasSnapshot) {
      applySnapshot(news.get("snapshot"), news.path("zxid").asLong());
    }
    for (JsonNode transaction : news.path("transactions")) {
      List<Change> changes = Json.list(transaction.path("changes"), Change::parse);
      position = transaction.path("zxid").asLong();
      sink.accept(new WatchEvent(position, changes, false));
    }
    // A snapshot is current at its end, even if the server has not begun to follow the changes.
    if (news.hasNonNull("zxid") && (hasSnapshot || !news.path("behind").asBoolean())) {
      // The next response can need its wait, and then its grace.
      freshness.confirm(current, Transport.QUIET.multipliedBy(2));
      pauses.reset();
    } else {
      freshness.lag();
    }
    if (news.hasNonNull("zxid")) {
      position = news.get("zxid").asLong();
      begun.complete(null);
    }
    if (news.hasNonNull("error")) {
      endOrResume(FolkmootException.parse(news.get("error")));
    }
  }

  private void applySnapshot(JsonNode part, long zxid) {
    if (part.path("first").asBoolean()) {
      snapshot.clear();
    }
    // The last parts have the changes since the first.
    for (Change it : Json.list(part.path("changes"), Change::parse)) {
      if (it.kind() == Change.Kind.DELETED) {
        snapshot.remove(it.path());
      } else {
        snapshot.put(it.path(), new Change(it.path(), Change.Kind.EXISTING, it.version(), it.data(), it.stat()));
      }
    }
    if (part.path("last").asBoolean()) {
      sink.accept(new WatchEvent(zxid, List.copyOf(snapshot.values()), true));
      snapshot.clear();
    }
  }

  private void endOrResume(FolkmootException error) {
    if (!error.retryable()) {
      fail(error);
      return;
    }
    session.wishes.remove(this);
    freshness.lag();
    mark = null;
    if (position != null) {
      spec.put("from", position);
    }
    session.client.schedule(pauses.next(), () -> {
      try {
        start();
      } catch (FolkmootException e) {
        fail(e);
      }
    });
  }
}
