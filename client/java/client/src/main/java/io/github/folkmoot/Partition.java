package io.github.folkmoot;

import java.util.List;

/**
 * A partition of a map, with its keys: one name, or a range of {@link KeyHash hashes}.
 *
 * @param id the partition's id, which its map never uses again
 * @param name the only key, or null for a range
 * @param first the lowest hash of a range, as an unsigned number
 * @param last the highest hash of a range, as an unsigned number
 */
public record Partition(int id, String name, long first, long last) {
  /** Returns whether the partition is a range of hashes. */
  public boolean isRange() {
    return name == null;
  }

  /** Returns whether a key belongs to the partition. */
  public boolean contains(String key) {
    return isRange() ? containsHash(KeyHash.of(key)) : name.equals(key);
  }

  /** Returns whether the partition is a range with this hash. */
  public boolean containsHash(long hash) {
    return isRange() && Long.compareUnsigned(first, hash) <= 0 && Long.compareUnsigned(hash, last) <= 0;
  }

  /** Returns whether both are ranges, and have a hash in common. */
  public boolean overlaps(Partition other) {
    return isRange() && other.isRange() && (containsHash(other.first) || other.containsHash(first));
  }

  boolean covers(Partition other) {
    return containsHash(other.first) && containsHash(other.last);
  }

  /** Returns whether ascending ranges, all of which overlap this one, have all its hashes. */
  boolean isCoveredBy(List<Partition> parts) {
    for (int i = 1; i < parts.size(); i++) {
      if (parts.get(i - 1).last + 1 != parts.get(i).first) {
        return false;
      }
    }
    return !parts.isEmpty() && parts.getFirst().containsHash(first) && parts.getLast().containsHash(last);
  }

  @Override
  public String toString() {
    return "partition " + id + " (" + (isRange() ? String.format("hashes %016x to %016x", first, last) : name) + ")";
  }
}
