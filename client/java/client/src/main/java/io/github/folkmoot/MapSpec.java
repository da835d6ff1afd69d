package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * The partition map that a service needs, for {@link Group#ensureMap}. It has the settings of {@code folkmoot partition
 * create}. A setting that you omit keeps its present value, or gets its default in a new map.
 *
 * <p>A spec is immutable: each method returns a changed copy.
 */
public final class MapSpec {
  private final Map<String, Object> settings;

  private MapSpec(Map<String, Object> settings) {
    this.settings = Map.copyOf(settings);
  }

  /** Returns a spec whose new map divides all hashes into this number of ranges. */
  public static MapSpec ranges(int count) {
    return existing().with("ranges", count);
  }

  /** Returns a spec whose new map has one partition for each name. */
  public static MapSpec names(String... names) {
    return existing().with("names", List.of(names));
  }

  /** Returns a spec for a map that must exist. */
  public static MapSpec existing() {
    return new MapSpec(Map.of());
  }

  /** Sets the number of replicas of each partition, including the owner's. */
  public MapSpec replicas(int count) {
    return with("replicas", count);
  }

  /** Sets the number of ready replicas that a write needs, including the owner's. */
  public MapSpec minReplicas(int count) {
    return with("min_replicas", count);
  }

  /** Sets an installed policy, as {@code NAME} or {@code NAME@VERSION}, or {@code none}. */
  public MapSpec policy(String name) {
    return with("policy", name);
  }

  /** Says whether the members hold the only copies of the data. That selects the defaults of several settings. */
  public MapSpec holdsData(boolean holdsData) {
    return with("holds_data", holdsData);
  }

  /** Says whether a member must have prepared a replica before it becomes the owner. */
  public MapSpec readiness(boolean isRequired) {
    return with("readiness", isRequired);
  }

  /** Sets the time for which partitions wait for an absent member. */
  public MapSpec offlineDelay(Duration delay) {
    return with("offline_delay_ms", delay.toMillis());
  }

  /** Sets the time that {@link PartitionHandler#prepare} may take. */
  public MapSpec prepareTimeout(Duration timeout) {
    return with("prepare_timeout_ms", timeout.toMillis());
  }

  /** Sets the time that {@link PartitionHandler#revoked} may take. */
  public MapSpec revokeTimeout(Duration timeout) {
    return with("revoke_timeout_ms", timeout.toMillis());
  }

  /**
   * Sets any setting by its key in the HTTP API, such as {@code policy_config}, {@code on_loss} or {@code
   * max_partitions}. The value is sent as JSON. The cluster refuses an unknown key.
   */
  public MapSpec with(String key, Object value) {
    Map<String, Object> changed = new HashMap<>(settings);
    changed.put(key, value);
    return new MapSpec(changed);
  }

  JsonNode toJson() {
    return Json.tree(settings);
  }

  @Override
  public String toString() {
    return "MapSpec" + settings;
  }
}
