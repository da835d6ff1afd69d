package io.github.folkmoot;

import java.util.List;
import java.util.Optional;

/**
 * A partition, and the members that have it.
 *
 * @param partition the partition
 * @param owner its owner, if it has one
 * @param followers the other members with a ready replica, as for reads. Do not replicate to this list, because it
 *     lacks the replicas that copy: use {@link OwnedPartition#replicate}.
 * @param layout the zxid at which the set of partitions has last changed. Send it with requests that name a partition:
 *     see {@link PartitionOwner#layout}.
 */
public record Route(Partition partition, Optional<Peer> owner, List<Peer> followers, long layout) {
  /**
   * A member that has a replica.
   *
   * @param id the member's id
   * @param address where it serves
   * @param zone its location
   */
  public record Peer(String id, String address, String zone) {}
}
