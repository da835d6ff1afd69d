package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;

/** The replicas of one member, which follow the cluster's lists. The session's lock protects all state. */
final class Replicas {
  final Member member;
  final Session session;
  final PartitionHandler handler;
  final Overruns overruns;
  final Reports reports;
  final LoadMeter meter;
  final Withdrawals withdrawals;

  // With one pool, slow copies or starts would keep the other callbacks waiting.
  final Executor assignedPool;
  final Executor preparePool;
  final Executor dataPool;
  /** Gives each {@code revoked} and {@code lost} a thread at once, because they must return within the lease. */
  final Executor stopThreads;

  /** Completes with the first list. */
  final CompletableFuture<Void> listed = new CompletableFuture<>();
  /** Completes when the member can own nothing any more. */
  final CompletableFuture<FolkmootException> stopped = new CompletableFuture<>();
  /** Completes when all callbacks have returned after that. */
  final CompletableFuture<Void> finished = new CompletableFuture<>();
  private CompletableFuture<Void> changed = new CompletableFuture<>();

  private final Map<Integer, Replica> byId = new HashMap<>();
  /** The partitions of the listed replicas. */
  private final KeyIndex index = new KeyIndex();
  private Lease lease;
  /** 0 until the group has a map. */
  private long layout;
  private int minReplicas;
  /** The call of {@code started}, until it has returned. */
  private Callback starting;

  Replicas(Member member, PartitionHandler handler) {
    this.member = member;
    this.session = member.session;
    this.handler = handler;
    overruns = new Overruns(session.client, "the partition handler of " + member);
    reports = new Reports(this);
    meter = new LoadMeter(this);
    withdrawals = new Withdrawals(member);
    assignedPool = Callback.pool(session.client.daemons("folkmoot-partition-start"));
    preparePool = Callback.pool(session.client.daemons("folkmoot-partition-prepare"));
    dataPool = Callback.pool(session.client.daemons("folkmoot-partition-data"));
    stopThreads = Executors.newThreadPerTaskExecutor(session.client.virtualThreads("folkmoot-partition-stop"));
    // Any callback that does not return keeps a service from its next session.
    overruns.watch(stopped, session.ended, finished, session::isClosedByProgram);
  }

  boolean isActive() {
    return !stopped.isDone();
  }

  boolean hasStarted() {
    return starting == null;
  }

  Lease lease() {
    return lease;
  }

  long layout() {
    return layout;
  }

  int minReplicas() {
    return minReplicas;
  }

  Collection<Replica> all() {
    return byId.values();
  }

  /** Returns a replica, or null. */
  Replica get(int id) {
    return byId.get(id);
  }

  /** Returns the listed replica with a key, or null. */
  Replica find(String key, long hash) {
    Partition partition = index.find(key, hash);
    return partition == null ? null : byId.get(partition.id());
  }

  List<Replica> sharingKeysWith(Partition partition) {
    return index.sharingKeysWith(partition).stream().map(other -> byId.get(other.id())).toList();
  }

  /** Returns a signal for the next list, or the next ownership. */
  CompletableFuture<Void> nextChange() {
    return changed;
  }

  void announceChange() {
    CompletableFuture<Void> former = changed;
    changed = new CompletableFuture<>();
    former.complete(null);
  }

  /** Applies a list or a difference, and the lease of its response. Returns false if the server must repeat it. */
  boolean apply(JsonNode list, Lease extended) {
    long newLayout = list.path("layout").asLong();
    // A map is removed only after the end of its members, which drops nothing. A later response reports that end.
    if (newLayout == 0 && layout != 0) {
      return false;
    }
    boolean isFirstMap = layout == 0 && newLayout != 0;
    layout = newLayout;
    lease = extended;
    minReplicas = list.path("min_replicas").asInt();

    List<Replica> removed = removedBy(list);
    removed.forEach(replica -> index.remove(replica.partition));
    Set<Replica> added = new LinkedHashSet<>();
    for (JsonNode entry : list.path("changed")) {
      Replica replica = byId.computeIfAbsent(entry.path("partition").asInt(), _ -> new Replica(this, parse(entry)));
      if (!replica.isListed()) {
        added.add(replica);
        index.add(replica.partition);
      }
      replica.list(entry);
    }
    passKeysOn(removed, added);
    if (isFirstMap) {
      start(added.stream().map(replica -> replica.partition).toList());
    }
    byId.values().forEach(replica -> replica.extend(extended));
    advanceAll();
    announceChange();
    listed.complete(null);
    return true;
  }

  private static Partition parse(JsonNode entry) {
    return new Partition(entry.path("partition").asInt(), entry.path("name").textValue(),
        Long.parseUnsignedLong(entry.path("first").asText("0"), 16),
        Long.parseUnsignedLong(entry.path("last").asText("0"), 16));
  }

  private List<Replica> removedBy(JsonNode list) {
    Set<Integer> ids = new HashSet<>(list.path("complete").asBoolean() ? byId.keySet() : Set.of());
    list.path("removed").forEach(id -> ids.add(id.asInt()));
    list.path("changed").forEach(entry -> ids.remove(entry.path("partition").asInt()));
    return ids.stream().map(byId::get).filter(replica -> replica != null && replica.isListed()).toList();
  }

  /** Only the keys relate former replicas to new ones, because a list can follow any number of changes (rule R39). */
  private void passKeysOn(List<Replica> removed, Set<Replica> added) {
    for (Replica former : removed) {
      // A name that was dropped and added again is a new partition, which inherits no data.
      List<Replica> heirs = former.partition.isRange() ? sharingKeysWith(former.partition) : List.of();
      former.retire(heirs.stream().filter(added::contains).toList());
    }
    for (Replica former : byId.values()) {
      if (!former.isListed()) {
        sharingKeysWith(former.partition).stream().filter(added::contains).forEach(former::precede);
      }
    }
  }

  private void start(List<Partition> partitions) {
    Callback started = new Callback(session.lock, this::isActive, _ -> {
      starting = null;
      advanceAll();
    });
    starting = started;
    dataPool.execute(() -> started.run("started", member, () -> handler.started(partitions)));
  }

  /** Ends all work in order. The leases are no longer extended. Returns {@link #finished}. */
  CompletableFuture<?> stop(FolkmootException cause) {
    synchronized (session.lock) {
      stopped.complete(cause);
      owned().forEach(OwnedPartition::revoke);
      if (starting != null) {
        starting.cancelIfUnwanted();
      }
      advanceAll();
    }
    return finished;
  }

  /** Ends all work immediately, because other members can own the partitions. */
  void lose(FolkmootException cause) {
    owned().forEach(partition -> partition.tenure.end(cause));
    stop(cause);
  }

  /** Returns the ownerships whose work has not ended. */
  List<OwnedPartition> owned() {
    return byId.values().stream().map(Replica::owned).filter(owned -> owned != null).toList();
  }

  /** Advances a replica in another thread, so the caller can be in the middle of a change. */
  void advanceAfter(Duration pause, Replica replica) {
    session.client.schedule(pause, () -> {
      synchronized (session.lock) {
        if (byId.get(replica.partition.id()) == replica) {
          replica.advance();
        }
      }
    });
  }

  private void advanceAll() {
    List.copyOf(byId.values()).forEach(Replica::advance);
    finishIfIdle();
  }

  /** Removes a replica whose last callback has returned. Returns false if that has happened before. */
  boolean forget(Replica replica) {
    if (!byId.remove(replica.partition.id(), replica)) {
      return false;
    }
    index.remove(replica.partition);
    finishIfIdle();
    return true;
  }

  private void finishIfIdle() {
    if (!isActive() && hasStarted() && byId.isEmpty() && finished.complete(null)) {
      session.closing.remove(this);
    }
  }
}
