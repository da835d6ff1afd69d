package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;

/**
 * A session with the cluster. It keeps its lease, and moves to another server if its own fails. Its ephemeral nodes,
 * grants and memberships end with it. The writes of its threads share requests, so one is enough for a busy process.
 *
 * <p>Each write takes effect exactly once, also across failovers. If its caller is interrupted or gets
 * {@code outcome-unknown}, the session completes a write that it has sent, before its next write or read. Each read
 * reflects all acknowledged writes of all sessions, unless it is {@link Selection#stale() stale}.
 */
public final class Session implements AutoCloseable {
  /** The state of a session, by the client's clock. */
  public enum State {
    /** The cluster extends the lease. */
    ACTIVE,
    /** The lease ends soon. The session can become active again. */
    JEOPARDY,
    /** The cluster may have ended the session. If not, it becomes active again. */
    LEASE_EXPIRED,
    /** The session was closed or has expired. */
    ENDED
  }

  /** The limit for the connections of a session's reads. Further ones wait for their turn. */
  private static final int READS_AT_ONCE = 16;

  final Client client;
  /** That of the session's service, or else the client's. */
  final Shutdown shutdown;
  final String header;
  /** Protects the wishes and the watches. Each response is applied as a whole under it. */
  final Object lock = new Object();
  final CompletableFuture<FolkmootException> ended = new CompletableFuture<>();
  final Tenures tenures = new Tenures(this);
  final Closing closing = new Closing(this);
  /** The members by their routes. The server would let a second wish for one of them wait for ever. */
  final Map<String, Member> members = new ConcurrentHashMap<>();
  final WishList wishes;
  final SyncLoop loop;

  private final long id;
  private final Duration timeout;
  private final java.util.concurrent.Semaphore readers = new java.util.concurrent.Semaphore(READS_AT_ONCE, true);
  /** The results of the writes that a read must wait for. */
  private final Set<CompletableFuture<?>> unsettled = ConcurrentHashMap.newKeySet();
  private volatile Lease lease;
  private volatile CompletableFuture<Void> renewal = new CompletableFuture<>();
  private volatile boolean isClosedByProgram;

  Session(Client client, Shutdown shutdown, Response opened) {
    this.client = client;
    this.shutdown = shutdown;
    JsonNode body = opened.body();
    header = body.path("session").asText();
    id = body.path("id").asLong();
    timeout = Json.millis(body, "timeout_ms");
    lease = Lease.parse(opened);
    wishes = new WishList(this, body.path("next_request").asLong() - 1);
    loop = new SyncLoop(this, opened);
  }

  /** Returns the number by which {@code folkmoot session list} and {@link Stat} name the session. */
  public long id() {
    return id;
  }

  /** Returns the silence after which the cluster ends the session. */
  public Duration timeout() {
    return timeout;
  }

  /** Reads the clock, and returns the state. */
  public State state() {
    Lease present = lease;
    if (ended.isDone()) {
      return State.ENDED;
    }
    if (present.expiry().hasPassed()) {
      return State.LEASE_EXPIRED;
    }
    return present.jeopardy().hasPassed() ? State.JEOPARDY : State.ACTIVE;
  }

  /**
   * Runs an action once, in a thread of the library, when the session has ended. A client that is cut off cannot detect
   * that, so rely on {@link Grant#isSafe()} for mutual exclusion.
   */
  public void onEnd(Runnable action) {
    ended.thenRun(() -> client.callBack(action));
  }

  /** Reads a node, or fails with {@code no-node}. */
  public Node get(String path) throws InterruptedException {
    JsonNode body = read(Routes.node("/v1/nodes", path));
    return Node.parse(body, body.path("zxid").asLong());
  }

  /** Reads a node that need not exist. */
  public Optional<Node> find(String path) throws InterruptedException {
    try {
      return Optional.of(get(path));
    } catch (FolkmootException e) {
      if (e.is(Codes.NO_NODE)) {
        return Optional.empty();
      }
      throw e;
    }
  }

  /** Returns the sorted names of a node's children. More than 1,000 take several reads, unlike a {@link Selection}. */
  public List<String> children(String path) throws InterruptedException {
    List<String> names = new ArrayList<>();
    String after = null;
    do {
      JsonNode page = read(Routes.node("/v1/children", path, "after", after));
      names.addAll(Json.list(page.path("children"), JsonNode::asText));
      after = page.path("next").textValue();
    } while (after != null);
    return names;
  }

  /** Reads several nodes as of one transaction, and leaves out missing ones. */
  public Nodes read(Selection selection) throws InterruptedException {
    return Nodes.parse(send(selection.request(), server(), !selection.isStale()).body());
  }

  /** Executes one write, if all guards hold. */
  public Result write(Op operation, Guard... guards) throws InterruptedException {
    JsonNode body = WriteWish.begin(this, operation.request(List.of(guards))).awaitReply();
    return Result.parse(body, body.path("zxid").asLong());
  }

  /** Creates a node, whose parent must exist. For bytes and options, see {@link Op}. */
  public Result create(String path, String text, Guard... guards) throws InterruptedException {
    return write(Op.create(path, text), guards);
  }

  /** Replaces the value of an existing node. For bytes and options, see {@link Op}. */
  public Result set(String path, String text, Guard... guards) throws InterruptedException {
    return write(Op.set(path, text), guards);
  }

  /** Sets the value of a node, and creates it and its parents if they are missing. */
  public Result put(String path, String text, Guard... guards) throws InterruptedException {
    return write(Op.put(path, text).withParents(), guards);
  }

  /** Deletes a node that has no children. */
  public Result delete(String path, Guard... guards) throws InterruptedException {
    return write(Op.delete(path), guards);
  }

  /**
   * Deletes a node and everything below it, if it exists. A large or changing subtree takes several transactions, so an
   * error can leave a part of it.
   */
  public void deleteTree(String path) throws InterruptedException {
    Optional<Node> top = find(path);
    if (top.isEmpty()) {
      return;
    }
    // With this guard, a repetition cannot delete a subtree that another client has created since.
    String route = Routes.node("/v1/nodes", path, "recursive", true, "guard", path + "=" + top.get().stat().czxid());
    try {
      request("DELETE", route, null, false);
    } catch (FolkmootException e) {
      if (e.is(Codes.NO_ANSWER)) {
        throw FolkmootException.timeout(true, e);
      }
      if (!e.is(Codes.NO_NODE) && !e.is(Codes.GUARD_FAILED)) {
        throw e;
      }
    }
  }

  /** Executes a transaction. If an operation is refused, it fails with {@code multi-refused}, and changes nothing. */
  public Txn.Outcome commit(Txn txn) throws InterruptedException {
    return Txn.Outcome.parse(write("POST", "/v1/multi", txn.body()));
  }

  /** Follows changes until the watch is closed or the session ends. It returns once the watch has begun. */
  public Watch watch(Watched watched) throws InterruptedException {
    return Watch.open(this, watched, false);
  }

  /**
   * Calls an operation of the plugin at a mount. The call can wait in the cluster without a limit. An interruption
   * cancels that wait, but does not undo what the plugin has done, so take grants with {@link #hold}.
   *
   * @param argument a {@code JsonNode} or anything else that Jackson can write, or bytes to send unchanged, or null
   * @return the plugin's reply, as a binary node if it is not JSON
   */
  public JsonNode call(String mount, String operation, Object argument, Guard... guards) throws InterruptedException {
    return Json.reply(WriteWish.begin(this, Request.call(mount, operation, argument, guards)).awaitReply());
  }

  /** Calls an operation, but cancels its wait after a time, and then fails with {@code outcome-unknown}. */
  public JsonNode call(String mount, String operation, Object argument, Duration limit, Guard... guards)
      throws InterruptedException {
    WriteWish wish = WriteWish.begin(this, Request.call(mount, operation, argument, guards));
    return Json.reply(wish.await(wish.reply, Moment.after(limit)));
  }

  /**
   * Waits for a grant of any recipe. If the recipe replies with a grant that the session holds already, this waits for
   * its release. After an interruption, the session cancels the request, and releases whatever was granted meanwhile.
   */
  public Grant hold(Hold hold) throws InterruptedException {
    HoldWish wish = HoldWish.begin(this, hold);
    return new Grant(wish, wish.await(wish.granted, Moment.NEVER));
  }

  /**
   * Does the same as {@link #hold}, but waits only for a time. The cluster's first answer can take a second longer.
   *
   * @return nothing if others have held or awaited the grant for the whole time
   * @throws FolkmootException with the retryable {@code no-answer} in an outage, during which the grant can be free
   */
  public Optional<Grant> tryHold(Hold hold, Duration limit) throws InterruptedException {
    HoldWish wish = HoldWish.begin(this, hold);
    return wish.tryAwait(wish.granted, Moment.after(limit)).map(reply -> new Grant(wish, reply));
  }

  /** Returns a handle, and like all handles sends nothing. The standard mount is {@code /locks}. */
  public Lock lock(String mount, String name) {
    return new Lock(new Recipe(this, mount, name), false);
  }

  /** Returns a handle. The standard mount is {@code /semaphores}. */
  public Semaphore semaphore(String mount, String name) {
    return new Semaphore(new Recipe(this, mount, name));
  }

  /** Returns a handle. The standard mount is {@code /elections}. */
  public Election election(String mount, String name) {
    return new Election(new Recipe(this, mount, name));
  }

  /** Returns a handle. The standard mount is {@code /queues}. */
  public Queue queue(String mount, String name) {
    return new Queue(new Recipe(this, mount, name), null, null);
  }

  /** Returns a handle. The standard mount is {@code /counter}. */
  public Counter counter(String mount) {
    return new Counter(this, mount);
  }

  /** Returns a handle. The standard mount is {@code /latches}. */
  public Latch latch(String mount, String name) {
    return new Latch(new Recipe(this, mount, name));
  }

  /** Returns a handle. The standard mount is {@code /barriers}. */
  public Barrier barrier(String mount, String name) {
    return new Barrier(new Recipe(this, mount, name));
  }

  /** Returns a handle. The standard mount is {@code /rate-limits}. */
  public RateLimit rateLimit(String mount, String name) {
    return new RateLimit(new Recipe(this, mount, name));
  }

  /** Returns a handle. The first member creates the group. */
  public Group group(String name) {
    return new Group(this, name);
  }

  /**
   * Hands the session's work over in order, and closes the session, even if the thread is interrupted.
   *
   * <ol>
   *   <li>It stops the work on all partitions, and waits until their callbacks have returned.
   *   <li>It stops all grants, and waits until their holders have closed them.
   *   <li>It finishes the releases and the acknowledgements, and returns the items that cancelled takes have got.
   *   <li>It ends all watches and calls. The cluster then releases the rest, and deletes the ephemeral nodes.
   * </ol>
   *
   * <p>Guarded writes still succeed during the first two steps. Each of the first three ends with the lease at the
   * latest, so close your own grants first. If the cluster does not answer, this logs a warning, and the session
   * expires. It returns only after the callbacks of partitions, which therefore must not call it.
   */
  @Override
  public void close() {
    beginClose();
    closing.finished.join();
  }

  /** Closes the session without the first three steps: all leases end at once. No thread may work under a grant. */
  public void closeNow() {
    isClosedByProgram = true;
    end(Closing.CLOSED);
    close();
  }

  void beginClose() {
    isClosedByProgram = true;
    closing.begin(true);
  }

  boolean isClosedByProgram() {
    return isClosedByProgram;
  }

  Lease lease() {
    return lease;
  }

  /** Returns the signal of the next lease. */
  CompletableFuture<Void> renewal() {
    return renewal;
  }

  /** Applies a lease, under the lock. */
  void extend(Lease next) {
    lease = lease.orLater(next);
    tenures.extendFollowers(lease);
    CompletableFuture<Void> due = renewal;
    renewal = new CompletableFuture<>();
    due.complete(null);
  }

  void end(FolkmootException cause) {
    synchronized (lock) {
      if (ended.complete(cause)) {
        tenures.endAll(cause);
        wishes.failAll(cause);
        closing.begin(true);
      }
    }
  }

  void checkNotEnded() {
    if (ended.isDone()) {
      throw ended.join().copy();
    }
  }

  int server() {
    return loop.server();
  }

  JsonNode write(String method, String route, JsonNode body) throws InterruptedException {
    return WriteWish.begin(this, new Request(method, route, body, null)).awaitReply();
  }

  JsonNode read(String route) throws InterruptedException {
    return send(new Request("GET", route, null, null), server(), true).body();
  }

  /** Sends a request that is safe to repeat. */
  JsonNode request(String method, String route, JsonNode body, boolean inSession) throws InterruptedException {
    return fetch(new Request(method, route, body, inSession ? header : null), server()).body();
  }

  Response fetch(Request request, int firstServer) throws InterruptedException {
    return send(request, firstServer, false);
  }

  /** Waits for an ending step, within the request timeout and the budget of a shutdown. */
  <T> T awaitEnding(CompletableFuture<T> step) {
    Shutdown limiting = shutdown == client.shutdown ? Shutdown.OF_WORK.orElse(shutdown) : shutdown;
    limiting.awaitCallersStep(step, Moment.after(client.config.requestTimeout()), client.closeBegun);
    if (!step.isDone()) {
      throw FolkmootException.timeout(true, loop.lastFailure());
    }
    return Waits.result(step);
  }

  /** Lets reads wait for a write whose caller has got an unknown outcome, so that they show what has become of it. */
  void settleBeforeReads(CompletableFuture<?> result) {
    unsettled.add(result);
    result.whenComplete((_, _) -> unsettled.remove(result));
  }

  void awaitSettledWrites(Moment limit) throws InterruptedException {
    if (!Waits.any(limit, Waits.all(unsettled))) {
      throw new FolkmootException(Codes.NO_ANSWER, "an earlier write of this session has no reply yet").asRetryable();
    }
  }

  private Response send(Request request, int firstServer, boolean followsWrites) throws InterruptedException {
    Moment limit = Moment.after(client.config.requestTimeout());
    if (followsWrites) {
      awaitSettledWrites(limit);
    }
    if (!readers.tryAcquire(limit.left().toNanos(), TimeUnit.NANOSECONDS)) {
      throw FolkmootException.timeout(false, loop.lastFailure());
    }
    try {
      return client.transport.sendToAny(request, firstServer, limit, ended);
    } finally {
      readers.release();
    }
  }
}
