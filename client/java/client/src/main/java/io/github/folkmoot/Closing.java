package io.github.folkmoot;

import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;

/** The end of a session, in the steps of {@link Session#close()}. After an expiry, only the waits for work remain. */
final class Closing {
  static final FolkmootException CLOSED = FolkmootException.constant(Codes.SESSION_ENDED, "the session was closed");

  /** Complete once the session has ended, and no work relies on it. */
  final CompletableFuture<Void> unused = new CompletableFuture<>();
  /** Complete once the cluster has confirmed the close, or the attempts have ended. */
  final CompletableFuture<Void> finished = new CompletableFuture<>();

  private final Session session;
  /** The work on partitions, which the close stops first. */
  private final Set<Replicas> dependents = new LinkedHashSet<>();
  private final Set<CompletableFuture<?>> endings = ConcurrentHashMap.newKeySet();
  private final CompletableFuture<FolkmootException> givenUp = new CompletableFuture<>();
  private boolean hasBegun;
  private boolean refusesHolds;

  Closing(Session session) {
    this.session = session;
  }

  void add(Replicas dependent) {
    synchronized (session.lock) {
      session.checkNotEnded();
      if (hasBegun) {
        throw CLOSED.copy();
      }
      dependents.add(dependent);
    }
  }

  void remove(Replicas dependent) {
    synchronized (session.lock) {
      dependents.remove(dependent);
    }
  }

  /** Lets the close wait for the end of a delivery, which has no wish between two attempts. */
  void addEnding(CompletableFuture<?> result) {
    endings.add(result);
    result.whenComplete((_, _) -> endings.remove(result));
  }

  boolean hasBegun() {
    synchronized (session.lock) {
      return hasBegun;
    }
  }

  /** Throws once the session accepts no more grants and items. It needs the session's lock. */
  void checkOpen() {
    session.checkNotEnded();
    if (refusesHolds) {
      throw CLOSED.copy();
    }
  }

  /** Returns the time for which a close is worth waiting for. Afterwards, the session ends without one. */
  Duration timeout() {
    return Moment.min(session.timeout(), session.client.config.requestTimeout());
  }

  /** Begins the close, unless it has begun. Its request is repeated for the timeout, or until {@link #giveUp()}. */
  void begin(boolean hasTimeout) {
    synchronized (session.lock) {
      if (!hasBegun) {
        hasBegun = true;
        List<Replicas> present = List.copyOf(dependents);
        session.client.threads.execute(() -> run(present, hasTimeout));
      }
    }
  }

  void giveUp() {
    givenUp.complete(CLOSED);
  }

  private void run(List<Replicas> present, boolean hasTimeout) {
    try {
      FolkmootException cause = session.ended.getNow(CLOSED);
      List<CompletableFuture<?>> callbacks = new ArrayList<>();
      present.forEach(dependent -> callbacks.add(dependent.stop(cause)));
      CompletableFuture<Void> returned = Waits.all(callbacks);
      awaitWithinLease(returned);
      awaitWithinLease(stopHolders());
      session.shutdown.awaitStep(CompletableFuture.anyOf(chores(), session.ended), session.lease().expiry());
      session.end(CLOSED);
      // The close would hand the partitions of unfinished work to others before the session has expired.
      Waits.anyUninterruptibly(Moment.NEVER, returned);
      unused.complete(null);
      if (session.ended.join() == CLOSED) {
        sendClose(hasTimeout ? Moment.after(timeout()) : Moment.NEVER);
      }
    } finally {
      unused.complete(null);
      finished.complete(null);
    }
  }

  /** Returns the end of all grants. */
  private CompletableFuture<Void> stopHolders() {
    synchronized (session.lock) {
      refusesHolds = true;
      session.tenures.dropFollowers();
      List<HoldWish> holds = session.wishes.all(HoldWish.class);
      holds.forEach(hold -> hold.stopForClose(CLOSED));
      return Waits.all(holds.stream().map(HoldWish::tenure).filter(Objects::nonNull).map(it -> it.ended).toList());
    }
  }

  /** Returns the end of all steps that free something. The close would count as an attempt for an unfinished item. */
  CompletableFuture<Void> chores() {
    List<CompletableFuture<?>> ends = new ArrayList<>();
    synchronized (session.lock) {
      ends.addAll(endings);
      session.wishes.all(Wish.class).stream().filter(Wish::isChore).forEach(wish -> ends.add(wish.ended));
    }
    return Waits.all(ends);
  }

  private void awaitWithinLease(CompletableFuture<?> work) {
    Waits.anyUninterruptibly(session.lease().expiry(), work, session.ended);
  }

  private void sendClose(Moment limit) {
    Request request = new Request("DELETE", "/v1/session", null, session.header);
    CompletableFuture<Void> over = new CompletableFuture<>();
    session.client.threads.execute(() -> {
      try {
        session.client.transport.sendToAny(request, session.server(), limit, givenUp);
      } catch (FolkmootException | InterruptedException e) {
        if (!(e instanceof FolkmootException error && error.is(Codes.SESSION_ENDED))) {
          Client.LOG.warn("cannot close the session {}, which is left to expire: {}", session.id(), e.getMessage());
        }
      } finally {
        over.complete(null);
      }
    });
    session.shutdown.awaitStep(over, Moment.NEVER);
    giveUp();
  }
}
