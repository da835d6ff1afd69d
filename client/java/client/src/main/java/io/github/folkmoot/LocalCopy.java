package io.github.folkmoot;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Consumer;

/**
 * A part of the cluster's state in this process's memory. Reading it never waits for the cluster. In an outage, it
 * keeps its last state, logs one warning, and tries again. It can skip states when it recovers.
 */
public abstract class LocalCopy implements AutoCloseable {
  private static final Duration AGE_CHECK = Duration.ofMillis(500);
  private static final FolkmootException SILENCE =
      new FolkmootException(Codes.NO_ANSWER, "the cluster does not answer").asRetryable();

  final Freshness freshness = new Freshness();

  private final Client client;
  private final Session own;
  private final String subject;
  private final CompletableFuture<Void> begun = new CompletableFuture<>();
  private final CompletableFuture<FolkmootException> ended = new CompletableFuture<>();
  private final List<Runnable> listeners = new CopyOnWriteArrayList<>();
  /** The session of the latest attempt, or null before the first. */
  private volatile Session latestSession;

  private final Object progress = new Object();
  private long zxid;
  private long changedAt;
  private CompletableFuture<Void> changed = new CompletableFuture<>();
  private boolean isNotifying;
  private final Outage outage = new Outage();
  /** The moment of the latest warning about the present outage, or null. */
  private Moment warnedAt;

  /** Without an own session, the copy uses those of the client. The subject names it in the log. */
  LocalCopy(Client client, Session own, String subject) {
    this.client = client;
    this.own = own;
    this.subject = subject;
  }

  /** Returns zero while the copy is current, and otherwise the time for which it may have missed changes. */
  public Duration age() {
    return freshness.age(latestSession);
  }

  /** Returns the last transaction that the copy reflects. */
  public final long zxid() {
    synchronized (progress) {
      return zxid;
    }
  }

  /**
   * Waits until the copy has a change after a transaction, such as an earlier result of {@link #zxid()}.
   *
   * @return false if the time has passed first
   * @throws FolkmootException if the copy gets no more updates, as after its close
   */
  public final boolean awaitChange(long afterZxid, Duration limit) throws InterruptedException {
    Moment end = Moment.after(limit);
    CompletableFuture<Void> next;
    do {
      synchronized (progress) {
        if (changedAt > afterZxid) {
          return true;
        }
        next = changed;
      }
      if (ended.isDone()) {
        throw ended.join().copy();
      }
    } while (Waits.any(end, next, ended));
    return false;
  }

  /** Calls a listener after changes, in a thread of the library. Calls do not overlap, and one can cover several. */
  public final void onChange(Runnable listener) {
    listeners.add(listener);
  }

  /** Stops the updates. The copy keeps its last state. */
  @Override
  public final void close() {
    ended.complete(new FolkmootException(Codes.WATCH_ENDED, "the copy of " + subject + " was closed"));
  }

  /** Reads the whole copy, and updates it until an exception. The end of the copy or the session interrupts it. */
  abstract void update(Session session) throws InterruptedException;

  /** Starts the updates, and waits for the first one. */
  final void open() throws InterruptedException {
    CompletableFuture<FolkmootException> owner = own == null ? client.closed : own.ended;
    Waits.whenAny(ended, () -> ended.complete(owner.join()), owner);
    client.threads.execute(this::keepUpdating);
    client.schedule(AGE_CHECK, this::keepCheckingAge);
    try {
      Waits.any(Moment.NEVER, begun, ended);
    } catch (InterruptedException e) {
      close();
      throw e;
    }
    if (!begun.isDone()) {
      throw ended.join().copy();
    }
  }

  /** Is a whole {@link #update} for a copy of a subtree. The events are applied under the session's lock. */
  final void mirror(Session session, String path, Consumer<WatchEvent> apply) throws InterruptedException {
    Watched tree = Watched.tree(path).withData().withSnapshot();
    Subscription watch = new Subscription(session, tree, true, freshness, apply);
    try {
      watch.start();
      Waits.any(Moment.NEVER, watch.ended);
      throw watch.ended.join().copy();
    } finally {
      watch.fail(Closing.CLOSED);
    }
  }

  /** Announces an update. */
  final void updated(long through, boolean isChanged) {
    synchronized (progress) {
      zxid = through;
      if (isChanged || !begun.isDone()) {
        changedAt = through;
        changed.complete(null);
        changed = new CompletableFuture<>();
        if (!isNotifying && !listeners.isEmpty()) {
          isNotifying = true;
          client.threads.execute(this::notifyListeners);
        }
      }
    }
    begun.complete(null);
  }

  private void notifyListeners() {
    CompletableFuture<Void> reported = null;
    while (true) {
      synchronized (progress) {
        isNotifying = changed != reported;
        if (!isNotifying) {
          return;
        }
        reported = changed;
      }
      listeners.forEach(Client::runCallback);
    }
  }

  private void keepUpdating() {
    Cures.Pauses pauses = new Cures.Pauses();
    while (!ended.isDone()) {
      Moment began = Moment.now();
      Exception error = attempt();
      freshness.lag();
      if (ended.isDone()) {
        break;
      }
      if (!begun.isDone() && !Cures.passesByItself(error)) {
        var unexpected = new FolkmootException(Codes.BAD_REPLY, "cannot read " + subject + ": " + error, error);
        ended.complete(error instanceof FolkmootException known ? known : unexpected);
        return;
      }
      if (isNews(error)) {
        warn(error.toString());
      }
      Waits.anyUninterruptibly(pauses.next(began, error), ended);
    }
    if (own != null && own.ended.getNow(Closing.CLOSED) != Closing.CLOSED) {
      Client.LOG.warn("the local copy of {} gets no more updates, because its session has ended", subject);
    }
  }

  private Exception attempt() {
    Exception error = Service.perform(it -> latestSession = own == null ? it.session() : own, client, ended);
    if (error != null) {
      return error;
    }
    Session session = latestSession;
    error = Service.perform(this::update, session, ended, session.ended);
    return session.ended.isDone() ? session.ended.join() : error;
  }

  /** Logs an outage that causes no error, as when the servers are paused. */
  private void keepCheckingAge() {
    if (ended.isDone()) {
      return;
    }
    Session session = latestSession;
    if (session != null) {
      // The leases can arrive while the updates do not.
      boolean isAsOldAsAtJeopardy = observeAge().compareTo(session.timeout().multipliedBy(2).dividedBy(3)) >= 0;
      if (isAsOldAsAtJeopardy && isNews(SILENCE)) {
        client.threads.execute(() -> warn(SILENCE.reason()));
      }
    }
    client.schedule(AGE_CHECK, this::keepCheckingAge);
  }

  /** Returns the age. An outage is over once the copy was current after its warning, even if only for a moment. */
  private Duration observeAge() {
    Duration age = latestSession == null ? Moment.NEVER.left() : age();
    synchronized (progress) {
      if (warnedAt != null && warnedAt.isBefore(Moment.after(age.negated()))) {
        warnedAt = null;
        outage.end();
      }
    }
    return age;
  }

  private boolean isNews(Exception error) {
    observeAge();
    synchronized (progress) {
      boolean isNews = outage.isNews(error);
      if (isNews) {
        warnedAt = Moment.now();
      }
      return isNews;
    }
  }

  private void warn(String reason) {
    Client.LOG.warn("the local copy of {} is not updated, and tries again: {}", subject, reason);
  }
}
