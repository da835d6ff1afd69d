package io.github.folkmoot;

import java.time.Duration;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * The client of one cluster. It takes locks, runs services and keeps caches, all across the expiry of sessions. It is
 * safe for many threads, like all handles of this library, so one is enough for a process.
 *
 * <p>A <i>service</i>, such as {@link #lead}, blocks its caller until it is shut down. Interrupt that thread, or close
 * the client. The service then stops its work, hands it over, and returns with the thread's interrupt status kept. The
 * work runs in a thread of the library, whose interruption is the request to stop.
 */
public final class Client implements AutoCloseable {
  static final Logger LOG = LoggerFactory.getLogger("io.github.folkmoot");

  private static final FolkmootException CLOSED =
      FolkmootException.constant(Codes.SESSION_ENDED, "the client is closed: create another one");
  /** The longest wait for the response that shows whether a session has outlived its lease. */
  private static final Duration VERDICT_PATIENCE = Duration.ofSeconds(1);
  /** The threads end by themselves after this time, because late callbacks can need them after the close. */
  private static final int IDLE_SECONDS = 5;

  final Config config;
  final ExecutorService threads = new ThreadPoolExecutor(
      0, Integer.MAX_VALUE, IDLE_SECONDS, TimeUnit.SECONDS, new SynchronousQueue<>(), daemons("folkmoot"));
  /** Its one thread ends the leases, so its tasks must not block. */
  final ScheduledThreadPoolExecutor timer = new ScheduledThreadPoolExecutor(1, daemons("folkmoot-timer"));
  final Servers servers;
  final Transport transport;
  final Budgets budgets;
  /** Limits the ending steps of the sessions that belong to no service. */
  final Shutdown shutdown;
  final CompletableFuture<Void> closeBegun = new CompletableFuture<>();
  final CompletableFuture<FolkmootException> closed = new CompletableFuture<>();

  /** Callbacks need it to find the program's classes by name, as in the jar of a Spring Boot application. */
  private final ClassLoader loader = Thread.currentThread().getContextClassLoader();
  private final Set<Thread> liveThreads = ConcurrentHashMap.newKeySet();
  private final Object lock = new Object();
  /** A new connection reads it without the lock, whose holder can be waiting for the lock of a busy session. */
  private final Set<Session> sessions = ConcurrentHashMap.newKeySet();
  private final Set<Service> services = new HashSet<>();
  private CompletableFuture<Session> shared;

  private Client(Config config) {
    this.config = config;
    timer.setRemoveOnCancelPolicy(true);
    timer.setKeepAliveTime(IDLE_SECONDS, TimeUnit.SECONDS);
    timer.allowCoreThreadTimeOut(true);
    servers = new Servers(this);
    transport = new Transport(this);
    budgets = new Budgets(config.shutdownTimeout());
    shutdown = Shutdown.forClient(budgets);
  }

  /** Creates a client, and reads the files of its credentials. It sends nothing until a call needs a session. */
  public static Client connect(Config config) {
    return new Client(config);
  }

  /**
   * Returns the session that all callers share, and opens another if that has ended. So call this for each piece of
   * work, such as a request, and do not close the result. The grants of a former session stay lost.
   */
  public Session session() throws InterruptedException {
    return session(Moment.NEVER);
  }

  /** Opens a session of your own, which lasts until you close it or it expires. */
  public Session openSession() throws InterruptedException {
    return openSession(shutdown);
  }

  /** Returns the id of the cluster. */
  public String clusterId() throws InterruptedException {
    return session().request("GET", "/v1/whoami", null, false).path("cluster").asText();
  }

  /**
   * Waits for a lock in the shared session. It excludes other processes, and the other callers in this one. The wait
   * continues while the mount is throttled, and in a new session if the shared one expires. The standard mount is
   * {@code /locks}.
   *
   * @throws FolkmootException with a retryable code, such as {@code no-server-reachable} or {@code no-answer}, if it
   *     needs a new session, and an outage outlasts the {@linkplain Config#connectTimeout() connect timeout}
   */
  public Grant lock(String mount, String name) throws InterruptedException {
    LockAttempt attempt = session -> Optional.of(session.lock(mount, name).acquire());
    return lock(Moment.NEVER, Moment.NEVER, attempt).orElseThrow();
  }

  /**
   * Does the same as {@link #lock}, but waits only for a time. With zero, it does not join the lock's queue.
   *
   * @return nothing if others have held or awaited the lock for the whole time
   * @throws FolkmootException with a retryable code in an outage, during which the lock can be free
   */
  public Optional<Grant> tryLock(String mount, String name, Duration limit) throws InterruptedException {
    Moment end = Moment.after(limit);
    // An attempt with zero waits for its answer until the request timeout, so a limit must not shrink to that.
    Duration least = Moment.min(limit, Duration.ofNanos(1));
    // An attempt that does not wait for the lock still needs its session.
    Moment sessionLimit = limit.isPositive() ? end.plus(VERDICT_PATIENCE) : Moment.NEVER;
    return lock(end, sessionLimit, session -> session.lock(mount, name).tryAcquire(Moment.max(end.left(), least)));
  }

  /**
   * Calls the work whenever the candidate leads, and resigns when it has returned. The work is stopped at jeopardy, at
   * a revocation or a loss, and at a shutdown. After all but the last, the service logs any exception, and campaigns
   * again. Otherwise, it treats the work's result as {@link #run} does.
   */
  public <E extends Exception> void lead(Campaign campaign, Work<Leadership, E> work) throws E {
    Service.<E>serve(this, new Leading(this, campaign, work));
  }

  /**
   * Calls the work for one item of a queue at a time, and keeps the item reserved meanwhile. After a success, it
   * acknowledges the item, unless the work has ended the delivery itself. It logs an exception, and the item returns
   * after a growing delay. The work is stopped only if its item is lost, so a shutdown lets it finish.
   */
  public void consume(Consumption consumption, Work<Delivery, ?> work) {
    Service.<RuntimeException>serve(this, new Consuming(this, consumption, work));
  }

  /**
   * Keeps this process a member of a group, and joins again in each new session. While another session has the id, it
   * logs that and tries again. It leaves at its shutdown. To own partitions, join in the work of {@link #run}.
   */
  public void join(String group, String id, MemberSpec spec) {
    Group.stay(this, group, id, spec);
  }

  /**
   * Calls the work with a session, and again with a new one whenever that has expired. The work is stopped at the end
   * of the session, which is too late for mutual exclusion, and at a shutdown. The service closes each session after
   * the work has returned, and returns when the work succeeds while its session lives.
   *
   * <p>The work also runs again after an error of the library that time, a new session or an operator can cure, even if
   * that is the cause of another exception. The service throws any other exception, unless the session has expired.
   */
  public <E extends Exception> void run(Work<Session, E> work) throws E {
    Service.run(this, work);
  }

  /**
   * Keeps a copy of a subtree, which need not exist, until the cache or the client is closed. This waits for the first
   * snapshot, even while the cluster is unreachable.
   */
  public Cache cache(String path) throws InterruptedException {
    Cache cache = new Cache(this, path);
    cache.open();
    return cache;
  }

  /** Keeps a copy of a group's members, as {@link #cache} does for nodes. */
  public Discovery discover(String group) throws InterruptedException {
    return Discovery.open(this, null, group);
  }

  /** Keeps a copy of a group's partition map, as {@link #cache} does for nodes. The map need not exist yet. */
  public Router router(String group) throws InterruptedException {
    return Router.open(this, null, group);
  }

  /**
   * Shuts all services down, and waits until they have returned. It then ends all local copies, and closes all sessions
   * as {@link Session#close()} does. All of that waits for the cluster for at most the shutdown timeout. The
   * time of your work does not count: a thread that keeps a grant open delays this until the end of its lease.
   *
   * <p>Work or a callback that has called {@link System#exit} never returns. This then gives up after the shutdown
   * timeout, so that a shutdown hook ends, and leaves the remaining sessions to expire.
   */
  @Override
  public void close() {
    Shutdown own = Shutdown.OF_WORK.orElse(shutdown);
    CompletableFuture<Void> finished = CompletableFuture.runAsync(() -> closeInOrder(own), threads);
    while (!Waits.anyUninterruptibly(Moment.after(config.shutdownTimeout()), finished)) {
      if (hasWorkCalledExit()) {
        LOG.warn("work or a callback has called System.exit: the sessions are left to expire");
        return;
      }
    }
    finished.join();
  }

  /** {@code own} is the shutdown of the service whose work has called the close, or else the client's. */
  private void closeInOrder(Shutdown own) {
    List<Service> running;
    synchronized (lock) {
      closeBegun.complete(null);
      running = List.copyOf(services);
    }
    running.forEach(service -> service.shutdown.begin());
    own.closesClient.complete(null);
    for (Service service : running) {
      // Work that closes the client must not wait for its own service, or for other work that does the same.
      var excuse = own == shutdown ? service.returned : service.shutdown.closesClient;
      Waits.anyUninterruptibly(Moment.NEVER, service.returned, excuse);
    }
    closed.complete(CLOSED);
    shutdown.begin();
    List<Session> open;
    synchronized (lock) {
      open = List.copyOf(sessions);
    }
    open.forEach(Session::beginClose);
    open.forEach(Session::close);
    transport.close();
  }

  Session openSession(Shutdown limiting) throws InterruptedException {
    Session session = new Session(this, limiting, Opening.send(this));
    budgets.recordRecovery();
    synchronized (lock) {
      sessions.add(session);
    }
    session.closing.finished.thenRun(() -> forget(sessions, session));
    threads.execute(session.loop::run);
    session.tenures.keepChecking();
    if (closed.isDone()) {
      session.beginClose();
      throw CLOSED.copy();
    }
    if (config.learnServers()) {
      threads.execute(() -> servers.keepLearning(session));
    }
    return session;
  }

  /** Returns whether a session is open. If its lease has expired, it counts, because the cluster can still have it. */
  boolean hasLiveSession() {
    // An ended session stays in the set until the cluster has confirmed its close.
    return sessions.stream().anyMatch(session -> !session.ended.isDone());
  }

  void register(Service service) {
    if (closed.isDone()) {
      throw CLOSED.copy();
    }
    synchronized (lock) {
      services.add(service);
      if (closeBegun.isDone()) {
        service.shutdown.begin();
      }
    }
    service.returned.whenComplete((_, _) -> forget(services, service));
  }

  /**
   * Returns a factory for the threads that carry leases, or can compute for long. A virtual thread is never preempted,
   * and one that waits for a carrier holds up all threads that queue behind it for a session's lock.
   */
  ThreadFactory daemons(String name) {
    return factory(Thread.ofPlatform().name(name).daemon());
  }

  /** Returns a factory for short calls, of which any number can wait at the same time. */
  ThreadFactory virtualThreads(String name) {
    return factory(Thread.ofVirtual().name(name));
  }

  private ThreadFactory factory(Thread.Builder builder) {
    ThreadFactory plain = builder.inheritInheritableThreadLocals(false).factory();
    return task -> {
      Thread thread = plain.newThread(() -> {
        liveThreads.add(Thread.currentThread());
        try {
          task.run();
        } finally {
          liveThreads.remove(Thread.currentThread());
        }
      });
      thread.setContextClassLoader(loader);
      return thread;
    };
  }

  Future<?> schedule(Duration delay, Runnable task) {
    return timer.schedule(() -> runCallback(task), delay.toNanos(), TimeUnit.NANOSECONDS);
  }

  /** Runs code of the program where it cannot delay a lease. */
  void callBack(Runnable action) {
    threads.execute(() -> runCallback(action));
  }

  /** Logs any failure, which would otherwise end a loop, or vanish in a future. */
  static void runCallback(Runnable action) {
    try {
      action.run();
    } catch (Throwable e) {
      LOG.error("a callback has failed", e);
    }
  }

  private boolean hasWorkCalledExit() {
    return liveThreads.stream().flatMap(thread -> Arrays.stream(thread.getStackTrace()))
        .anyMatch(frame -> frame.getClassName().equals("java.lang.Runtime") && frame.getMethodName().equals("exit"));
  }

  private interface LockAttempt {
    Optional<Grant> make(Session session) throws InterruptedException;
  }

  private Optional<Grant> lock(Moment limit, Moment sessionLimit, LockAttempt attempt) throws InterruptedException {
    Cures.Pauses pauses = new Cures.Pauses();
    while (true) {
      Session session = session(sessionLimit);
      Moment began = Moment.now();
      try {
        return attempt.make(session);
      } catch (FolkmootException e) {
        // A plugin can reject a call with any code.
        boolean hasExpired = e.is(Codes.SESSION_ENDED) && session.closing.hasBegun();
        boolean waitsForMount = e.is(Codes.MOUNT_THROTTLED) && e.retryable() && !limit.hasPassed();
        if (!hasExpired && !waitsForMount) {
          throw e;
        }
        Waits.any(pauses.next(began, e).orEarlier(limit), closed);
      }
    }
  }

  private Session session(Moment limit) throws InterruptedException {
    Session session = awaitShared(limit);
    CompletableFuture<Void> renewal = session.renewal();
    if (session.state() != Session.State.LEASE_EXPIRED) {
      return session;
    }
    // After a pause of the process, a caller can come before the next response.
    Waits.any(Moment.after(VERDICT_PATIENCE), renewal, session.ended);
    return awaitShared(limit);
  }

  private Session awaitShared(Moment limit) throws InterruptedException {
    CompletableFuture<Session> attempt;
    synchronized (lock) {
      boolean isUsable = shared != null && switch (shared.state()) {
        case RUNNING -> true;
        case SUCCESS -> !shared.resultNow().closing.hasBegun();
        case FAILED, CANCELLED -> false;
      };
      if (!isUsable) {
        // The interruption of one caller must not end the attempt for the others.
        CompletableFuture<Session> next = new CompletableFuture<>();
        threads.execute(() -> openInto(next));
        shared = next;
      }
      attempt = shared;
    }
    if (!Waits.any(limit, attempt)) {
      throw FolkmootException.timeout(false, null);
    }
    return Waits.result(attempt);
  }

  private void openInto(CompletableFuture<Session> result) {
    try {
      result.complete(openSession());
    } catch (Throwable e) {
      result.completeExceptionally(e);
    }
  }

  private <T> void forget(Set<T> all, T one) {
    synchronized (lock) {
      all.remove(one);
    }
  }
}
