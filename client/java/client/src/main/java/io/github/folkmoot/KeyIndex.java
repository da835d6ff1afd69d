package io.github.folkmoot;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.TreeMap;

/** An index from keys to the partitions of one layout, which do not overlap. Its user must synchronise. */
final class KeyIndex {
  private final Map<String, Partition> byName = new HashMap<>();
  private final NavigableMap<Long, Partition> byFirstHash = new TreeMap<>(Long::compareUnsigned);

  void add(Partition partition) {
    if (partition.isRange()) {
      byFirstHash.put(partition.first(), partition);
    } else {
      byName.put(partition.name(), partition);
    }
  }

  void remove(Partition partition) {
    byFirstHash.remove(partition.first(), partition);
    byName.remove(partition.name(), partition);
  }

  /** Returns the partition of a key with this hash, or null. */
  Partition find(String key, long hash) {
    Map.Entry<Long, Partition> below = byFirstHash.floorEntry(hash);
    return below != null && below.getValue().containsHash(hash) ? below.getValue() : byName.get(key);
  }

  /** Returns the partitions that have a key in common with this one, in the order of their hashes. */
  List<Partition> sharingKeysWith(Partition other) {
    if (!other.isRange()) {
      return byName.containsKey(other.name()) ? List.of(byName.get(other.name())) : List.of();
    }
    Long below = byFirstHash.floorKey(other.first());
    var found = new ArrayList<>(byFirstHash.subMap(below == null ? 0 : below, true, other.last(), true).values());
    found.removeIf(range -> !range.overlaps(other));
    return found;
  }
}
