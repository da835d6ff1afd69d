package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;

/** This process as a member of a group, from {@link Group#join}. It is safe for many threads. */
public final class Member implements AutoCloseable {
  final Session session;
  final Group group;
  final String route;
  private final String id;
  private final Membership wish;
  private final CompletableFuture<Long> incarnation = new CompletableFuture<>();
  /** Completes when the member is lost, or begins to leave. */
  private final CompletableFuture<Void> retired = new CompletableFuture<>();
  private volatile boolean isClosed;
  /** Null until {@link #own}. The session's lock protects it. */
  private Replicas replicas;

  private Member(Group group, String id, MemberSpec spec) {
    this.session = group.session;
    this.group = group;
    this.id = id;
    route = group.memberRoute(id);
    wish = new Membership(Json.object("group", group.name(), "member", id, "spec", spec.toJson()));
  }

  static Member join(Group group, String id, MemberSpec spec) throws InterruptedException {
    Member member = new Member(group, id, spec);
    while (true) {
      Member known = group.session.members.putIfAbsent(member.route, member);
      if (known == null) {
        member.enter();
        return member;
      }
      Waits.any(Moment.NEVER, known.incarnation, known.retired);
      if (!known.retired.isDone()) {
        group.session.write("PUT", known.route, spec.toJson());
      }
      // If the membership has ended meanwhile, the write has begun another one, which needs a wish of its own.
      if (!known.retired.isDone()) {
        return known;
      }
    }
  }

  private void enter() throws InterruptedException {
    boolean hasJoined = false;
    try {
      wish.start();
      wish.awaitReply();
      // The incarnation can follow the reply.
      Waits.any(Moment.after(session.client.config.requestTimeout()), incarnation, wish.ended);
      hasJoined = incarnation.isDone();
      if (!hasJoined) {
        session.checkNotEnded();
        throw new FolkmootException(Codes.NO_ANSWER, "no server has confirmed " + this + ": join again").asRetryable();
      }
    } finally {
      if (!hasJoined) {
        retire();
        wish.giveUp();
      }
    }
  }

  /** Returns the member's id. */
  public String id() {
    return id;
  }

  /** Returns the zxid of the join, which can serve as a fencing token. */
  public long incarnation() {
    return incarnation.join();
  }

  /** Returns a guard that holds while this incarnation lives. */
  public Guard guard() {
    return new Guard(group.path + "/live/" + id, incarnation());
  }

  /** Reports whether the member can do its work. An unhealthy one gets no new work. */
  public void reportHealth(boolean isHealthy) throws InterruptedException {
    post("health", Json.object("healthy", isHealthy));
  }

  /**
   * Lets the member's partitions wait for this time after its session has ended. Then close the session, and not the
   * member. {@link #reportHealth} cancels the announcement.
   */
  public void announceRestart(Duration delay) throws InterruptedException {
    post("health", Json.object("healthy", true, "restart_delay_ms", delay.toMillis()));
  }

  /**
   * Runs a handler for the member's partitions, until it leaves or its session ends. This returns once the server has
   * sent the first list, which is empty if the group has no map yet.
   *
   * @throws FolkmootException with {@code bad-arguments} if the member has an owner already
   */
  public PartitionOwner own(PartitionHandler handler) throws InterruptedException {
    Replicas begun = new Replicas(this, Objects.requireNonNull(handler, "handler"));
    synchronized (session.lock) {
      if (retired.isDone()) {
        throw left();
      }
      if (replicas != null) {
        throw new FolkmootException(Codes.BAD_ARGUMENTS, this + " has an owner already: call own once");
      }
      session.closing.add(begun);
      setReplicas(begun);
    }
    begun.reports.start();
    try {
      Waits.any(Moment.after(session.client.config.requestTimeout()), begun.listed, begun.stopped);
    } catch (InterruptedException interruption) {
      if (abandonUnlessListed(begun)) {
        throw interruption;
      }
      // Callbacks can be running, so the caller needs the owner.
      Thread.currentThread().interrupt();
    }
    if (abandonUnlessListed(begun)) {
      throw begun.stopped.join().copy();
    }
    return new PartitionOwner(begun);
  }

  /** Returns true if no list has arrived. No callback has run then, so another call of {@link #own} can try again. */
  private boolean abandonUnlessListed(Replicas begun) {
    synchronized (session.lock) {
      if (begun.listed.isDone()) {
        return false;
      }
      String problem = "no server has listed the partitions of " + this + ": try again";
      begun.stop(new FolkmootException(Codes.NO_ANSWER, problem).asRetryable());
      if (replicas == begun) {
        setReplicas(null);
      }
      return true;
    }
  }

  private void setReplicas(Replicas next) {
    replicas = next;
    wish.spec.put("partitions", next != null).put("followers", next != null);
    wish.changed();
  }

  /**
   * Leaves the group. First, {@link PartitionHandler#revoked} runs for each partition, and this waits until those calls
   * have returned or their leases have ended. Other members then get the partitions immediately, so a member that
   * stores data should close its session instead.
   *
   * <p>This is not interruptible. It does nothing if the membership or its session has ended.
   *
   * @throws FolkmootException if the cluster does not confirm the leave in time. The session still completes it.
   */
  @Override
  public void close() {
    List<OwnedPartition> working = List.of();
    synchronized (session.lock) {
      isClosed = true;
      retire();
      if (replicas != null) {
        replicas.stop(left());
        working = replicas.owned();
      }
    }
    Waits.anyUninterruptibly(Moment.NEVER, Waits.all(working.stream().map(owned -> owned.tenure.ended).toList()));
    wish.giveUp();
    try {
      session.awaitEnding(wish.ended);
    } catch (FolkmootException error) {
      if (!session.ended.isDone() && !error.is(Codes.UNKNOWN_MEMBER)) {
        throw error;
      }
    }
  }

  @Override
  public String toString() {
    return "the member " + id + " of the group " + group.name();
  }

  /** Waits until the cluster ends the membership, and throws that. */
  void awaitLoss() throws InterruptedException {
    Waits.any(Moment.NEVER, retired, session.ended);
    session.checkNotEnded();
    throw left();
  }

  boolean isClosedByProgram() {
    return isClosed || session.isClosedByProgram();
  }

  JsonNode post(String action, JsonNode body) throws InterruptedException {
    return session.write("POST", route + "/" + action, body);
  }

  private void retire() {
    session.members.remove(route, this);
    retired.complete(null);
  }

  private FolkmootException left() {
    return new FolkmootException(Codes.MEMBER_LEFT, this + " has left: join again");
  }

  /** The wish, which passes its news on. */
  private final class Membership extends Wish {
    Membership(ObjectNode spec) {
      super(Member.this.session, "member", spec);
    }

    @Override
    boolean receive(News news) {
      if (news.json().path("incarnation").asLong() != 0) {
        incarnation.complete(news.json().path("incarnation").asLong());
      }
      if (news.state().equals("lost")) {
        retire();
        if (replicas != null) {
          replicas.lose(left());
        }
        giveUp();
      }
      if (news.json().hasNonNull("refused")) {
        return refuse(news.json().path("refused").asText());
      }
      return !news.json().hasNonNull("partitions") || assign(news);
    }

    /** A list that nobody has applied is not acknowledged, because the next owner needs it. */
    private boolean assign(News news) {
      if (replicas == null || !replicas.isActive()) {
        return replicas != null && replicas.listed.isDone();
      }
      return news.lease() != null && replicas.apply(news.json().path("partitions"), news.lease());
    }

    private boolean refuse(String reason) {
      if (replicas != null && replicas.listed.isDone()) {
        // A slow logger must not hold the session's lock.
        session.client.threads.execute(
            () -> Client.LOG.warn("the leases of the partitions of {} are not extended: {}", Member.this, reason));
        return true;
      }
      if (replicas != null) {
        replicas.stop(
            new FolkmootException(Codes.MAP_REFUSED, "cannot follow the map of " + group.name() + ": " + reason));
        setReplicas(null);
      }
      return false;
    }
  }
}
