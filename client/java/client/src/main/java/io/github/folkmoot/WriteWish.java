package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.function.Predicate;
import java.util.function.Supplier;

/** The wish for a write. Once a server may have it, it is completed even if its caller has stopped waiting. */
final class WriteWish extends Wish {
  /** The pause after a bug of the leader. It is long, because each costs the leader the instances of all plugins. */
  private static final Duration BUG_PAUSE = Duration.ofSeconds(5);

  private boolean isOwed;
  private boolean isAbandoned;

  WriteWish(Session session, Request request) {
    super(session, "write", Json.object("method", request.method(), "path", request.route(), "body", request.body()));
  }

  /** Starts the write, unless the caller is interrupted. */
  static WriteWish begin(Session session, Request request) throws InterruptedException {
    Waits.checkInterruption();
    WriteWish wish = new WriteWish(session, request);
    wish.start();
    return wish;
  }

  /** Starts a write that frees something, and repeats it after temporary refusals. */
  static CompletableFuture<JsonNode> insist(Session session, Request request) {
    return insist(session, () -> request, WriteWish::isTemporary);
  }

  /**
   * Does the same, but repeats the write only after the errors that {@code repeats} accepts. Asks for the request just
   * before each attempt.
   */
  static CompletableFuture<JsonNode> insist(Session session, Supplier<Request> request,
      Predicate<FolkmootException> repeats) {
    CompletableFuture<JsonNode> result = new CompletableFuture<>();
    attempt(session, request, repeats, Backoff.forRequests(), result);
    return result;
  }

  private static void attempt(Session session, Supplier<Request> request, Predicate<FolkmootException> repeats,
      Backoff pauses, CompletableFuture<JsonNode> result) {
    WriteWish wish = new WriteWish(session, request.get());
    wish.owe();
    wish.reply.whenComplete((body, failure) -> {
      if (failure instanceof FolkmootException error && repeats.test(error)) {
        Duration pause = error.is(Codes.INTERNAL_ERROR) ? BUG_PAUSE : pauses.next();
        session.client.schedule(pause, () -> attempt(session, request, repeats, pauses, result));
      } else if (failure != null) {
        result.completeExceptionally(failure);
      } else {
        result.complete(body);
      }
    });
    try {
      wish.start();
    } catch (FolkmootException e) {
      result.completeExceptionally(e);
    }
  }

  /** A fault or a bug can depend on the state, or be gone with the next plugin or leader. */
  static boolean isTemporary(FolkmootException error) {
    return error.retryable() || error.is(Codes.PLUGIN_FAULT) || error.is(Codes.INTERNAL_ERROR);
  }

  /** Marks a write that frees something. It is sent even if its caller stops waiting. */
  void owe() {
    isOwed = true;
  }

  @Override
  void abandon() {
    isAbandoned = true;
    session.settleBeforeReads(ended);
    if (version == 0 && !isOwed || isQueued()) {
      giveUp();
    }
  }

  @Override
  boolean outlastsCaller() {
    return true;
  }

  @Override
  boolean isChore() {
    return isOwed && !isQueued() && !ended.isDone();
  }

  @Override
  boolean receive(News news) {
    if (news.status() != 0) {
      // Only the first step needs the request, which can be large.
      spec.removeAll();
    }
    if (isAbandoned && isQueued()) {
      giveUp();
    }
    return true;
  }
}
