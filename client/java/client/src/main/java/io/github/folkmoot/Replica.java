package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import io.github.folkmoot.Callback.Outcome;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Executor;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;

/**
 * A partition for which a member has a task, or whose callbacks have not ended. After each change, {@link #advance}
 * compares the task with the progress, and begins the next callback. The session's lock protects all state.
 */
final class Replica {
  /** The cluster's request for one replica. {@code move} is 0 while a replica only waits for its turn to copy. */
  record Task(String state, long token, long move) {
    /** The task of a replica that the cluster no longer lists. */
    static final Task NONE = new Task("none", 0, 0);

    boolean is(String other) {
      return state.equals(other);
    }
  }

  final Partition partition;
  final Declines declines = new Declines();
  private final Replicas all;
  private final PartitionHandler handler;

  private Task task = Task.NONE;
  private boolean isTaskDone;
  private Moment reportDue = Moment.NEVER;
  private Preparation preparation;
  private List<Follower> followers = List.of();

  /** The present ownership, from before {@code assigned} until {@code revoked} or {@code lost} has returned. */
  private OwnedPartition owned;
  private Callback running;
  private final Backoff pauses = new Backoff(Duration.ofMillis(100), Duration.ofSeconds(10));
  private Moment pausedUntil = Moment.now();

  /** The ranges that have replaced this one. */
  private List<Partition> heirs = List.of();
  /** Whether {@code dropped}, {@code split} or {@code merged} has yet to begin. */
  private boolean isEndDue;
  /** Whether that callback can free data, because some keys have no heir. */
  private boolean mayFreeData;
  /** The former replicas with these keys whose callbacks have not ended, and the reverse relation (rule R39). */
  private final List<Replica> predecessors = new ArrayList<>(0);
  private final List<Replica> successors = new ArrayList<>(0);

  Replica(Replicas all, Partition partition) {
    this.all = all;
    this.handler = all.handler;
    this.partition = partition;
  }

  Task task() {
    return task;
  }

  boolean isListed() {
    return task != Task.NONE;
  }

  boolean isReplaced() {
    return !isListed() && !heirs.isEmpty();
  }

  List<Follower> followers() {
    return followers;
  }

  /** Returns the present ownership, or null. It can have lost its lease. */
  OwnedPartition owned() {
    return owned;
  }

  /** Returns whether the work on these keys has ended, also that on former ranges. */
  boolean hasEndedWork() {
    return owned == null && predecessors.isEmpty();
  }

  /** Applies an entry of the cluster's list. */
  void list(JsonNode entry) {
    followers = Json.list(entry.path("followers"), Follower::parse);
    Task next = new Task(entry.path("state").asText(), entry.path("token").asLong(), entry.path("move").asLong());
    preparation = Preparation.parse(entry, all.member.incarnation());
    if (next.equals(task)) {
      return;
    }
    setTask(next);
    if (owned == null) {
      return;
    }
    boolean isSameOwnership = owned.token() == task.token && (task.is("own") || task.is("release"));
    if (!isSameOwnership) {
      owned.tenure.end(lossBecause("another member can own it"));
    } else if (task.is("release")) {
      owned.revoke();
    }
  }

  /** Ends a replica that has left the list. {@code parts} are the newly listed ranges with its hashes, ascending. */
  void retire(List<Replica> parts) {
    parts.forEach(part -> part.declines.inherit(declines));
    declines.clear();
    setTask(Task.NONE);
    heirs = parts.stream().map(part -> part.partition).toList();
    isEndDue = true;
    mayFreeData |= !partition.isCoveredBy(heirs);
    if (owned != null && mayFreeData) {
      owned.tenure.end(lossBecause("another member can own it"));
    } else if (owned != null) {
      owned.tenure.stop(lossBecause("it was split or merged"));
    }
  }

  private void setTask(Task next) {
    task = next;
    isTaskDone = false;
    reportDue = Moment.NEVER;
    pauses.reset();
    pausedUntil = Moment.now();
    declines.noticeTask(next);
  }

  void precede(Replica later) {
    later.predecessors.add(this);
    successors.add(later);
  }

  /** Extends the lease, unless the partition must be released (rule R35). A former range has that of its heirs. */
  void extend(Lease lease) {
    if (owned == null) {
      return;
    }
    List<Replica> present = isReplaced() ? all.sharingKeysWith(partition) : List.of();
    boolean hasOwnedHeirs = !present.isEmpty() && present.stream().allMatch(heir -> heir.task.is("own"));
    if (task.is("own") || hasOwnedHeirs) {
      owned.tenure.extend(lease);
    }
  }

  /** Gives the replica up. Its member never serves it again. */
  void fail() {
    declines.fail();
    if (owned != null) {
      owned.tenure.stop(lossBecause("its replica has failed"));
    }
  }

  /** Returns whether the task is done and must be reported now, and sets the time for a repetition. */
  boolean takeReport(Moment repetition) {
    if (declines.hasFailed() || !reportDue.hasPassed()) {
      return false;
    }
    reportDue = repetition;
    return true;
  }

  /** Stops a callback that is no longer wanted, or begins the next one. It is harmless to call this too often. */
  void advance() {
    if (running != null) {
      running.cancelIfUnwanted();
    } else if (owned != null) {
      endOwnershipIfDue(owned);
    } else if (!all.isActive()) {
      forget();
    } else if (all.hasStarted() && !waitsForPredecessors()) {
      beginNextStep();
    }
  }

  /** Only the ownership begins beside the callbacks of former ranges, unless those can free its data. */
  private boolean waitsForPredecessors() {
    boolean beginsOwnership = task.is("own") && !isEndDue;
    return beginsOwnership ? predecessors.stream().anyMatch(former -> former.mayFreeData) : !predecessors.isEmpty();
  }

  private void beginNextStep() {
    if (isEndDue) {
      announceEnd();
    } else if (!isListed()) {
      forget();
    } else if (declines.hasFailed()) {
      all.reports.declineSoon();
    } else if (!isTaskDone && pausedUntil.hasPassed()) {
      beginTask();
    }
  }

  private void beginTask() {
    boolean hasLease = !all.lease().jeopardy().hasPassed() && !all.session.ended.isDone();
    if (task.is("own") && hasLease) {
      beginOwnership();
    } else if (task.is("prepare") && task.move != 0) {
      prepare();
    } else if (task.is("follow")) {
      isTaskDone = true;
      announce("follow", () -> handler.follow(partition), _ -> {});
    } else if (task.is("release")) {
      report();
    }
  }

  private void beginOwnership() {
    OwnedPartition begun = new OwnedPartition(all, this, all.session.tenures.begin(all.lease()));
    owned = begun;
    begun.tenure.stopped.thenRun(() -> all.advanceAfter(Duration.ZERO, this));
    all.overruns.watch(begun.tenure.stopped, begun.tenure.ended, begun.finished, all.session::isClosedByProgram);
    all.announceChange();
    call(all.assignedPool, "assigned", () -> handler.assigned(begun), begun::isOwned, outcome -> {
      if (outcome == Outcome.SKIPPED) {
        finishOwnership();
      } else if (outcome == Outcome.SUCCEEDED) {
        pauses.reset();
        declines.noticeServed();
      } else if (outcome == Outcome.FAILED && begun.isSafe()) {
        retryOwnership();
      } else {
        begun.tenure.stop(lossBecause("`assigned` has not succeeded"));
      }
    });
  }

  private void retryOwnership() {
    owned.tenure.stop(lossBecause("`assigned` has failed"));
    pause();
    // The work on a former range can be in the way, which another member would not cure.
    if (predecessors.isEmpty()) {
      declines.noticeUnserved();
      all.reports.declineSoon();
    }
  }

  private void endOwnershipIfDue(OwnedPartition ending) {
    if (!ending.isOwned()) {
      call(all.stopThreads, "lost", () -> handler.lost(ending), () -> true, _ -> finishOwnership());
    } else if (ending.isRevoked()) {
      call(all.stopThreads, "revoked", () -> handler.revoked(ending), ending::isOwned, outcome -> {
        if (outcome == Outcome.SUCCEEDED) {
          finishOwnership();
        } else {
          ending.tenure.stop(lossBecause("`revoked` has not succeeded"));
        }
      });
    }
  }

  private void finishOwnership() {
    OwnedPartition former = owned;
    owned = null;
    former.finished.complete(null);
    former.tenure.end(lossBecause("its work has ended"));
  }

  private void prepare() {
    Task begun = task;
    Preparation start = preparation;
    Optional<Long> source = sourceToken();
    BooleanSupplier isWanted =
        () -> all.isActive() && task.equals(begun) && sourceToken().equals(source) && !declines.hasFailed();
    call(all.preparePool, "prepare", () -> handler.prepare(partition, start), isWanted, outcome -> {
      if (outcome == Outcome.SUCCEEDED) {
        declines.noticePrepared();
        report();
      } else if (outcome == Outcome.FAILED) {
        pause();
      }
    });
  }

  private Optional<Long> sourceToken() {
    return preparation.source().map(Preparation.Source::token);
  }

  private void announceEnd() {
    isEndDue = false;
    List<Partition> parts = heirs;
    // If the replica has returned and ended again meanwhile, the next callback can free data too.
    Consumer<Outcome> then = _ -> mayFreeData &= isEndDue;
    if (parts.isEmpty()) {
      announce("dropped", () -> handler.dropped(partition), then);
    } else if (parts.getFirst().covers(partition)) {
      announce("merged", () -> handler.merged(partition, parts.getFirst()), then);
    } else {
      announce("split", () -> handler.split(partition, parts), then);
    }
  }

  private void report() {
    isTaskDone = true;
    reportDue = Moment.now();
    all.reports.reportSoon();
  }

  private void pause() {
    Duration pause = pauses.next();
    pausedUntil = Moment.after(pause);
    all.advanceAfter(pause, this);
  }

  private void forget() {
    if (all.forget(this)) {
      for (Replica later : successors) {
        later.predecessors.remove(this);
        later.advance();
      }
    }
  }

  /** Makes a call that is never interrupted, because that would close any file channel that it uses. */
  private void announce(String name, Callback.Body body, Consumer<Outcome> then) {
    call(all.dataPool, name, body, () -> all.isActive() || running.hasBegun(), then);
  }

  private void call(Executor pool, String name, Callback.Body body, BooleanSupplier isWanted, Consumer<Outcome> then) {
    Callback callback = new Callback(all.session.lock, isWanted, outcome -> {
      running = null;
      then.accept(outcome);
      advance();
    });
    running = callback;
    pool.execute(() -> callback.run(name, partition, body));
  }

  private FolkmootException lossBecause(String reason) {
    return new FolkmootException(Codes.GRANT_LOST, "partition " + partition.id() + " is not served: " + reason);
  }
}
