package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Optional;

/**
 * The starting point of {@link PartitionHandler#prepare}: copy from the source, or else open your own data.
 *
 * @param data the state of the member's own data
 * @param source the partition's owner, if it has one
 */
public record Preparation(Data data, Optional<Source> source) {
  /** The state of a member's own data for a partition. */
  public enum Data {
    /** The replica was never ready. Any data is left from an earlier replica or attempt. */
    EMPTY,
    /** The replica can have missed writes. */
    BEHIND,
    /** The replica has the data of the last owner. */
    CURRENT
  }

  /**
   * The owner from which a replica copies.
   *
   * @param member the owner's id
   * @param address the owner's address
   * @param token the owner's fencing token
   * @param ticket the text to send with each request for the copy, for {@link PartitionOwner#admitCopy}
   */
  public record Source(String member, String address, long token, String ticket) {}

  /** Reads an entry of a member's list. */
  static Preparation parse(JsonNode entry, long incarnation) {
    Data data = switch (entry.path("data").asText("empty")) {
      case "empty" -> Data.EMPTY;
      case "current" -> Data.CURRENT;
      // This is also safe for a state of a later release: the data is neither trusted nor disposable.
      default -> Data.BEHIND;
    };
    long token = entry.path("source_token").asLong();
    Optional<Source> source = Optional.ofNullable(entry.path("source_member").textValue()).map(member -> {
      String ticket = ticket(token, entry.path("move").asLong(), incarnation);
      return new Source(member, entry.path("source_address").asText(), token, ticket);
    });
    return new Preparation(data, source);
  }

  /** Returns the ticket of one preparation of one follower, under one owner. It is the same in all clients. */
  static String ticket(long token, long move, long incarnation) {
    return token + "." + move + "." + incarnation;
  }
}
