package io.github.folkmoot;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;

/** The loop of all services. It makes each attempt in a new session, by the manual's page "Services". */
final class Service {
  /** The time for which a close can delay the next attempt, which could wait for the former session's grants. */
  private static final Duration CLOSE_HEAD_START = Duration.ofSeconds(1);
  /** The limit for the closes in the background, in case a proxy passes all requests except these. */
  private static final int FORMER_SESSIONS_MAX = 16;

  /** The work of a service in one session. */
  interface Attempt {
    Verdict make(Service service, Session session);
  }

  /** The result of an attempt. If it repeats, the error is the reason. Otherwise, null is a success. */
  record Verdict(boolean repeats, Exception error) {}

  final Client client;
  final Shutdown shutdown;
  final CompletableFuture<Exception> returned = new CompletableFuture<>();

  /** Each repeats its close until the cluster confirms it. After an outage, it would otherwise keep its grants. */
  private final Deque<Session> former = new ArrayDeque<>();

  Service(Client client) {
    this.client = client;
    shutdown = Shutdown.forService(client.budgets);
  }

  /** Runs {@link Client#run}. */
  static <E extends Exception> void run(Client client, Work<Session, E> work) throws E {
    Overruns overruns = new Overruns(client, "the service run");
    Service.<E>repeat(client, session -> {
      CompletableFuture<Void> done = new CompletableFuture<>();
      CompletableFuture<?> stop = CompletableFuture.anyOf(session.shutdown.begun, session.ended);
      overruns.watch(stop, session.ended, done, session::isClosedByProgram);
      try {
        work.run(session);
      } finally {
        done.complete(null);
      }
    });
  }

  /** Does the same as {@link #run}, for work that cannot overrun. */
  static <E extends Exception> void repeat(Client client, Work<Session, E> work) throws E {
    Service.<E>serve(client, (service, session) ->
        service.judge(session, perform(work, session, service.shutdown.begun, session.ended)));
  }

  /** Makes the attempts in a thread of the library. The caller's interruption begins the shutdown. */
  @SuppressWarnings("unchecked")
  static <E extends Exception> void serve(Client client, Attempt attempt) throws E {
    Service service = new Service(client);
    client.register(service);
    if (Thread.currentThread().isInterrupted()) {
      service.shutdown.begin();
    }
    ClassLoader loader = Thread.currentThread().getContextClassLoader();
    client.threads.execute(() -> service.runInThread(attempt, loader));
    try {
      Waits.any(Moment.NEVER, service.returned);
    } catch (InterruptedException _) {
      service.shutdown.begin();
      Thread.currentThread().interrupt();
    }
    Exception error;
    try {
      error = service.returned.join();
    } catch (CompletionException e) {
      throw (Error) e.getCause();
    }
    if (error != null) {
      // An interruption is never the result, so any other checked exception is the work's own.
      throw (E) error;
    }
  }

  /** Calls work, and interrupts it at the first of these signals. Returns its exception, or null. */
  static <T> Exception perform(Work<T, ?> work, T subject, CompletableFuture<?>... stops) {
    try (var _ = Interruption.at(stops)) {
      work.run(subject);
      return null;
    } catch (Exception e) {
      return e;
    } finally {
      Thread.interrupted();
    }
  }

  /** Returns the verdict on work that has ended with this error, which can be null. */
  Verdict judge(Session session, Exception error) {
    FolkmootException end = session.ended.getNow(Closing.CLOSED);
    if (end != Closing.CLOSED) {
      return afterLoss(end, error);
    }
    return new Verdict(error != null && Cures.isCurable(error), error);
  }

  /** Returns the verdict on work that a loss has stopped. The stop can cause any error. */
  Verdict afterLoss(FolkmootException loss, Exception error) {
    boolean isTheLoss = error instanceof FolkmootException known && known.is(loss.code());
    if (error != null && !isTheLoss && !Cures.isInterruption(error)) {
      Client.LOG.warn("the work has failed after a loss ({}): {}", loss.reason(), error.toString(), error);
    }
    return new Verdict(true, loss);
  }

  private void runInThread(Attempt attempt, ClassLoader loader) {
    Thread thread = Thread.currentThread();
    ClassLoader own = thread.getContextClassLoader();
    thread.setContextClassLoader(loader);
    try {
      returned.complete(ScopedValue.where(Shutdown.OF_WORK, shutdown).call(() -> loopAndClose(attempt)));
    } catch (RuntimeException e) {
      returned.complete(e);
    } catch (Error e) {
      returned.completeExceptionally(e);
    } finally {
      thread.setContextClassLoader(own);
    }
  }

  private Exception loopAndClose(Attempt attempt) {
    try {
      return loop(attempt);
    } finally {
      finishCloses();
    }
  }

  private Exception loop(Attempt attempt) {
    Cures.Pauses pauses = new Cures.Pauses();
    Outage outage = new Outage();
    boolean hadSession = false;
    while (!shutdown.begun.isDone()) {
      CompletableFuture<Session> opened = new CompletableFuture<>();
      Exception error = perform(it -> opened.complete(it.openSession(shutdown)), client, shutdown.begun);
      Moment began = Moment.now();
      if (error == null) {
        hadSession = true;
        outage.end();
        Verdict verdict = makeAndClose(attempt, opened.join());
        if (!verdict.repeats()) {
          return verdict.error();
        }
        error = verdict.error();
        Waits.anyUninterruptibly(Moment.after(CLOSE_HEAD_START), opened.join().closing.finished);
      }
      if (shutdown.begun.isDone()) {
        break;
      }
      if (!hadSession && !Cures.passesByItself(error)) {
        return error;
      }
      if (outage.isNews(error)) {
        Client.LOG.warn("a service tries again with a new session: {}", error.toString());
      }
      Waits.anyUninterruptibly(pauses.next(began, error), shutdown.begun);
    }
    return null;
  }

  /** Returns when no work relies on the session, and does not wait for the cluster to confirm its close. */
  private Verdict makeAndClose(Attempt attempt, Session session) {
    try {
      return shutdown.begun.isDone() ? new Verdict(false, null) : attempt.make(this, session);
    } finally {
      former.removeIf(it -> it.closing.finished.isDone());
      if (former.size() == FORMER_SESSIONS_MAX) {
        former.removeFirst().closing.giveUp();
      }
      former.addLast(session);
      session.closing.begin(false);
      session.closing.unused.join();
    }
  }

  /** Gives the closes their last chance. A shutdown's budget limits them, and otherwise the last session's lease. */
  private void finishCloses() {
    if (former.isEmpty()) {
      return;
    }
    Session last = former.getLast();
    Duration patience = Moment.min(Moment.max(last.lease().expiry().left(), CLOSE_HEAD_START), last.closing.timeout());
    CompletableFuture<Void> finished = Waits.all(former.stream().map(it -> it.closing.finished).toList());
    Waits.anyUninterruptibly(shutdown.begun.isDone() ? Moment.NEVER : Moment.after(patience), finished);
    former.forEach(it -> it.closing.giveUp());
    finished.join();
  }
}
