package io.github.folkmoot;

import java.util.List;

/**
 * The other replicas of an owned partition.
 *
 * @param token the owner's fencing token
 * @param list the replicas that are ready or copying, without the owner's
 * @param minReplicas the number of ready replicas that a write needs, including the owner's
 */
public record Followers(long token, List<Follower> list, int minReplicas) {
  /** Returns whether the partition has enough ready replicas. Without them, the owner must acknowledge no write. */
  public boolean areEnough() {
    return 1 + list.stream().filter(follower -> !follower.isCopying()).count() >= minReplicas;
  }
}
