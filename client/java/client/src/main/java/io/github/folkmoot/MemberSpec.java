package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/**
 * The facts that a member publishes about itself. Begin with {@link #at}.
 *
 * @param address where the member serves, in a format of your choice
 * @param zone the location, such as {@code zone/rack}, for the placement of partitions
 * @param capacity the limit for the member's partitions, in each dimension of their weights
 * @param meta further facts of your choice
 */
public record MemberSpec(String address, String zone, List<Long> capacity, Map<String, String> meta) {
  /** Copies the collections. */
  public MemberSpec {
    Objects.requireNonNull(address, "address");
    Objects.requireNonNull(zone, "zone");
    capacity = List.copyOf(capacity);
    meta = Map.copyOf(meta);
  }

  /** Returns a spec with only an address. */
  public static MemberSpec at(String address) {
    return new MemberSpec(address, "", List.of(), Map.of());
  }

  /** Returns a copy with this zone. */
  public MemberSpec withZone(String zone) {
    return new MemberSpec(address, zone, capacity, meta);
  }

  /** Returns a copy with this capacity. */
  public MemberSpec withCapacity(long... capacity) {
    return new MemberSpec(address, zone, Arrays.stream(capacity).boxed().toList(), meta);
  }

  /** Returns a copy with one more fact. */
  public MemberSpec withMeta(String key, String value) {
    Map<String, String> more = new HashMap<>(meta);
    more.put(key, value);
    return new MemberSpec(address, zone, capacity, more);
  }

  static MemberSpec parse(JsonNode json) {
    List<Long> capacity = Json.list(json.path("capacity"), JsonNode::asLong);
    Map<String, String> meta = new HashMap<>();
    json.path("meta").properties().forEach(fact -> meta.put(fact.getKey(), fact.getValue().asText()));
    return new MemberSpec(json.path("address").asText(), json.path("zone").asText(), capacity, meta);
  }

  JsonNode toJson() {
    return Json.object("address", address, "zone", zone, "capacity", capacity, "meta", meta);
  }
}
