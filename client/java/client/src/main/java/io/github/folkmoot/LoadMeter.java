package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** The loads of a member and its partitions, as reported or measured. The session's lock protects all state. */
final class LoadMeter {
  private static final Duration SEND_EVERY = Duration.ofSeconds(5);
  /** The shortest time that gives a rate. Until then, the leader keeps the load from the former owner or ranges. */
  private static final Duration WINDOW_MIN = SEND_EVERY.dividedBy(2);
  /** The servers' limit for one report. */
  private static final int SAMPLED_RANGES_MAX = 32;

  /** The work for a partition since its last rate. */
  private static final class Window {
    final Moment since = Moment.now();
    double cost;
  }

  private record Load(OwnedPartition partition, long load) {}

  private final Replicas replicas;
  private final Map<OwnedPartition, Long> reported = new HashMap<>();
  private final Map<OwnedPartition, Window> windows = new HashMap<>();
  /** Null until the program records a key. */
  private KeySampler sampler;
  private JsonNode memberLoad;
  private Moment due = Moment.now();

  LoadMeter(Replicas replicas) {
    this.replicas = replicas;
  }

  static long requireNotNegative(long load) {
    if (load < 0) {
      throw new FolkmootException(Codes.BAD_ARGUMENTS, "the load or cost " + load + " is negative: pass 0 or more");
    }
    return load;
  }

  void setLoad(OwnedPartition partition, long load) {
    reported.put(partition, load);
  }

  void setMemberLoad(long load) {
    memberLoad = Json.object("incarnation", replicas.member.incarnation(), "load", load);
  }

  /** Begins to measure, and records work. {@code partition} is null if the member does not own the key. */
  void record(OwnedPartition partition, long hash, long cost) {
    if (sampler == null) {
      sampler = new KeySampler();
    }
    if (partition != null) {
      windows.computeIfAbsent(partition, _ -> new Window()).cost += cost;
      sampler.record(hash, cost);
    }
  }

  void sendIfDue() throws InterruptedException {
    List<JsonNode> loads = new ArrayList<>();
    List<JsonNode> ranges = new ArrayList<>();
    JsonNode own;
    synchronized (replicas.session.lock) {
      own = memberLoad;
      boolean hasLoads = own != null || sampler != null || !reported.isEmpty();
      if (!hasLoads || !due.hasPassed()) {
        return;
      }
      due = Moment.after(SEND_EVERY);
      for (Load measured : measure()) {
        Partition partition = measured.partition.partition();
        long token = measured.partition.token();
        loads.add(Json.object("partition", partition.id(), "token", token, "load", measured.load));
        if (sampler != null && partition.isRange() && measured.load > 0 && ranges.size() < SAMPLED_RANGES_MAX) {
          ranges.add(Json.object("partition", partition.id(), "token", token, "samples", sampler.samples(partition)));
        }
      }
      if (sampler != null) {
        sampler.age();
      }
    }
    for (List<JsonNode> some : Reports.chunks(loads, Reports.PARTITIONS_PER_REQUEST)) {
      send("loads", Json.object("loads", some));
    }
    if (own != null) {
      send("loads", Json.object("loads", List.of(), "member", own));
    }
    if (!ranges.isEmpty()) {
      send("samples", Json.object("ranges", ranges));
    }
  }

  /** Returns the loads that are known, beginning with the highest, and begins the next windows. */
  private List<Load> measure() {
    reported.keySet().removeIf(partition -> !partition.isSafe());
    windows.keySet().removeIf(partition -> !partition.isSafe());
    List<Load> loads = new ArrayList<>();
    for (OwnedPartition partition : replicas.owned()) {
      if (reported.containsKey(partition)) {
        loads.add(new Load(partition, reported.get(partition)));
      } else if (sampler != null && partition.isSafe()) {
        Window window = windows.computeIfAbsent(partition, _ -> new Window());
        Duration length = window.since.elapsed();
        if (length.compareTo(WINDOW_MIN) >= 0) {
          long rate = Math.round(window.cost * 1000 / length.toMillis());
          // Only an idle partition reports 0.
          loads.add(new Load(partition, Math.max(rate, window.cost > 0 ? 1 : 0)));
          windows.put(partition, new Window());
        }
      }
    }
    loads.sort(Comparator.comparingLong(Load::load).reversed());
    return loads;
  }

  private void send(String action, JsonNode body) throws InterruptedException {
    replicas.session.request("POST", replicas.member.route + "/" + action, body, true);
  }
}
