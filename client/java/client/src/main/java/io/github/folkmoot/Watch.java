package io.github.folkmoot;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * A sequence of transactions. They arrive whole, in order and once, also across failovers. An event can arrive after
 * a response that reflects it: compare their zxids. A slow reader delays only its own watch.
 */
public final class Watch implements AutoCloseable {
  /** The size of the unread changes from which the server has to keep further ones. */
  private static final long BACKLOG_BYTES_MAX = 1 << 20;
  /** The size of a change beside its path and its value. */
  private static final int CHANGE_BYTES = 128;

  private final Session session;
  private final Subscription subscription;
  private final Deque<WatchEvent> backlog = new ArrayDeque<>();
  private long backlogBytes;
  private CompletableFuture<Void> arrived = new CompletableFuture<>();

  private Watch(Session session, Watched watched, boolean maySkip) {
    this.session = session;
    subscription = new Subscription(session, watched, maySkip, new Freshness(), this::add);
  }

  static Watch open(Session session, Watched watched, boolean maySkip) throws InterruptedException {
    Moment limit = Moment.after(session.client.config.requestTimeout());
    session.awaitSettledWrites(limit);
    Watch watch = new Watch(session, watched, maySkip);
    Subscription subscription = watch.subscription;
    subscription.start();
    try {
      Waits.any(limit, subscription.begun, subscription.ended);
    } catch (InterruptedException e) {
      watch.close();
      throw e;
    }
    if (!subscription.begun.isDone()) {
      subscription.fail(FolkmootException.timeout(false, session.loop.lastFailure()));
      throw subscription.ended.join().copy();
    }
    return watch;
  }

  /**
   * Waits for the next event.
   *
   * @throws FolkmootException after the last event of a watch that has ended: {@code watch-ended} after its close, or
   *     {@code compacted} if the server has discarded the next changes. Begin again with a snapshot then.
   */
  public WatchEvent next() throws InterruptedException {
    return next(Moment.NEVER).orElseThrow();
  }

  /** Does the same as {@link #next()}, but waits only for a time, which can be zero. */
  public Optional<WatchEvent> poll(Duration limit) throws InterruptedException {
    return next(Moment.after(limit));
  }

  /** Returns a zxid up to which all events were returned. Pass it to {@link Watched#after} to continue from there. */
  public long position() {
    synchronized (session.lock) {
      WatchEvent unread = backlog.peekFirst();
      if (unread == null) {
        return subscription.position();
      }
      return unread.isSnapshot() ? 0 : unread.zxid() - 1;
    }
  }

  /** Returns zero while the library has all changes, and otherwise the time for which it may have missed some. */
  public Duration age() {
    return subscription.freshness.age(session);
  }

  /** Ends the watch, and the waits for its events. */
  @Override
  public void close() {
    subscription.fail(new FolkmootException(Codes.WATCH_ENDED, "the watch was closed"));
  }

  private Optional<WatchEvent> next(Moment limit) throws InterruptedException {
    Waits.checkInterruption();
    CompletableFuture<Void> more;
    do {
      synchronized (session.lock) {
        WatchEvent event = backlog.pollFirst();
        if (event != null) {
          count(-bytes(event));
          return Optional.of(event);
        }
        if (subscription.ended.isDone()) {
          throw subscription.ended.join().copy();
        }
        if (arrived.isDone()) {
          arrived = new CompletableFuture<>();
        }
        more = arrived;
      }
    } while (Waits.any(limit, more, subscription.ended));
    return Optional.empty();
  }

  private void add(WatchEvent event) {
    backlog.addLast(event);
    count(bytes(event));
    arrived.complete(null);
  }

  private void count(long bytes) {
    backlogBytes += bytes;
    subscription.setPaused(backlogBytes >= BACKLOG_BYTES_MAX);
  }

  private static long bytes(WatchEvent event) {
    return event.changes().stream().mapToLong(it -> CHANGE_BYTES + it.path().length() + it.data().length).sum();
  }
}
