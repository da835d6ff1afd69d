package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * A write, a hold or a membership that the servers carry out. The manual's page "Write a client" specifies its life.
 * The session's lock protects its state.
 */
class Wish {
  /** The time beyond a caller's limit for the cluster's first answer, which tells contention from an outage. */
  private static final Duration ANSWER_GRACE = Duration.ofSeconds(1);
  /** The servers' limit for a request, less some room. A larger upload would look like an outage. */
  private static final int BYTES_MAX = (10 << 20) - (1 << 20);

  final Session session;
  final ObjectNode spec;
  /** The result of the first step, or of its wait. */
  final CompletableFuture<JsonNode> reply = new CompletableFuture<>();
  /** The result of the last step, such as a release. */
  final CompletableFuture<JsonNode> ended = new CompletableFuture<>();

  long id;
  /** 0 until a request has had the wish. */
  long version;
  /** Whether a request without a usable response may have taken the first step. */
  boolean isUncertain;

  private final CompletableFuture<Void> queued = new CompletableFuture<>();
  private String kind;
  private String mark;
  private boolean hasResult;
  private boolean isWanted = true;
  private String encoded;

  Wish(Session session, String kind, ObjectNode spec) {
    this.session = session;
    this.kind = kind;
    this.spec = spec;
  }

  void start() {
    int bytes = Json.bytes(spec).length;
    if (bytes > BYTES_MAX) {
      throw tooLarge("request", bytes);
    }
    synchronized (session.lock) {
      session.wishes.add(this);
    }
  }

  /** Sends the edited spec at once. */
  void changed() {
    synchronized (session.lock) {
      encoded = null;
      session.wishes.wake();
    }
  }

  /** Has the server cancel, release or leave. */
  void giveUp() {
    synchronized (session.lock) {
      if (version == 0) {
        stopWanting();
        session.wishes.remove(this);
        ended.complete(Json.object());
        reply.completeExceptionally(new FolkmootException(Codes.WAIT_CANCELLED, "the request was given up"));
      } else if (isWanted && !ended.isDone()) {
        stopWanting();
        session.wishes.needVersion(this);
      }
    }
  }

  boolean isWanted() {
    synchronized (session.lock) {
      return isWanted;
    }
  }

  JsonNode awaitReply() throws InterruptedException {
    return await(reply, Moment.NEVER);
  }

  /** Waits for a result of this wish. If the caller stops waiting, the wish is abandoned. */
  final <T> T await(CompletableFuture<T> result, Moment limit) throws InterruptedException {
    if (!arrives(result, limit)) {
      throw timeout();
    }
    return Waits.result(result);
  }

  /** Does the same as {@link #await}, but returns nothing if the wish has only waited for others until the limit. */
  final <T> Optional<T> tryAwait(CompletableFuture<T> result, Moment limit) throws InterruptedException {
    if (arrives(result, limit)) {
      return Optional.of(Waits.result(result));
    }
    // Programs skip their work after contention, and must not do so after an outage.
    if (queued.isDone() && session.loop.isAnswered()) {
      return Optional.empty();
    }
    throw timeout();
  }

  private boolean arrives(CompletableFuture<?> result, Moment limit) throws InterruptedException {
    Moment answerDue = Moment.after(session.client.config.requestTimeout()).orEarlier(limit.plus(ANSWER_GRACE));
    try {
      if (Waits.any(answerDue, result, queued)) {
        Waits.any(limit, result);
      }
    } catch (InterruptedException e) {
      if (!isDoneOrAbandon(result)) {
        throw e;
      }
      // One response can have the result, and stop the caller's work, as after the deletion of its grant's node.
      Thread.currentThread().interrupt();
    }
    return isDoneOrAbandon(result);
  }

  private boolean isDoneOrAbandon(CompletableFuture<?> result) {
    synchronized (session.lock) {
      if (result.isDone()) {
        return true;
      }
      abandon();
      return false;
    }
  }

  private FolkmootException timeout() {
    synchronized (session.lock) {
      return FolkmootException.timeout(version != 0 && outlastsCaller(), session.loop.lastFailure());
    }
  }

  /** Handles the end of the caller's wait. */
  void abandon() {
    giveUp();
  }

  /** Returns whether the wish can have an effect after it was abandoned. */
  boolean outlastsCaller() {
    return false;
  }

  /** Returns whether the wish frees something, so that a close must wait for it. */
  boolean isChore() {
    return !isWanted && !ended.isDone();
  }

  /** Returns whether the program waits for news, which a server that hangs would hide. */
  boolean isListening() {
    return queued.isDone() && !reply.isDone() || kind.equals("member");
  }

  /** Returns whether this is a hold for which a response can still bring a grant, even if its caller has failed. */
  final boolean isAsking() {
    return kind.equals("hold") && !hasResult;
  }

  /** Returns whether this is a hold that the server has begun. */
  final boolean mayHaveGrant() {
    return kind.equals("hold") && mark != null;
  }

  final boolean isQueued() {
    return queued.isDone();
  }

  /** Handles news, after the futures. Returns false to keep the former mark, so that the server repeats the news. */
  boolean receive(News news) {
    return true;
  }

  final void apply(News news) {
    if (news.status() != 0 && news.status() != 202) {
      hasResult = true;
      settle(reply, news);
    }
    if (news.state().equals("waiting")) {
      queued.complete(null);
    } else if (news.state().equals("ended")) {
      settle(ended, news);
      if (!reply.isDone()) {
        reply.completeExceptionally(FolkmootException.badReply("a request has ended without a result"));
      }
    }
    if (receive(news)) {
      mark = news.json().path("mark").asText(null);
    }
    encoded = null;
  }

  /** Ends all waits for this wish. */
  void fail(FolkmootException error) {
    reply.completeExceptionally(version != 0 && outlastsCaller() ? error.asUnknown() : error);
    ended.completeExceptionally(error);
  }

  /**
   * Handles the refusal of a request for which this wish is the cause. Its version must still be used up, so it omits
   * all that it can. Without that, no later version could take effect.
   */
  void withdraw(FolkmootException refusal) {
    if (!reply.isDone() && !queued.isDone()) {
      reply.completeExceptionally(isUncertain && outlastsCaller() ? refusal.asUnknown() : refusal);
      stopWanting();
      if (isUncertain && !kind.equals("write")) {
        // If an earlier attempt has succeeded, the server needs the other keys to undo it.
        spec.remove(List.of("argument", "data", "data_hex", "spec"));
      } else {
        kind = "write";
        spec.removeAll();
      }
    }
    encoded = null;
  }

  /** Marks the wish as unwanted in the next request. */
  final void stopWanting() {
    isWanted = false;
    encoded = null;
  }

  final void number(long next) {
    version = next;
    encoded = null;
  }

  /** Returns the JSON of the wish. */
  final String entry() {
    if (encoded == null) {
      ObjectNode entry = Json.object("mark", mark).put("id", id).put("wanted", isWanted).set(kind, spec);
      encoded = new String(Json.bytes(entry.put("version", version)), StandardCharsets.UTF_8);
    }
    return encoded;
  }

  final int bytes() {
    return entry().getBytes(StandardCharsets.UTF_8).length;
  }

  static FolkmootException tooLarge(String what, int bytes) {
    String message = "the " + what + " has " + bytes + " bytes, which no server accepts: make it smaller";
    return new FolkmootException(Codes.TOO_LARGE, message);
  }

  private static void settle(CompletableFuture<JsonNode> result, News news) {
    if (news.status() >= 300) {
      result.completeExceptionally(news.error());
    } else {
      result.complete(news.body());
    }
  }
}
