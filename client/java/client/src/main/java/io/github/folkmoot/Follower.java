package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;

/**
 * A replica that each write of the owner must reach.
 *
 * @param member the id of its member
 * @param address the address of its member
 * @param incarnation the run of its member. Send it with each write, because another run must reject that.
 * @param preparation the id of its preparation while it copies, and 0 once it is ready
 */
public record Follower(String member, String address, long incarnation, long preparation) {
  /** Returns whether the follower is not ready yet. It needs each write all the same. */
  public boolean isCopying() {
    return preparation != 0;
  }

  static Follower parse(JsonNode json) {
    return new Follower(json.path("member").asText(), json.path("address").asText(), json.path("incarnation").asLong(),
        json.path("move").asLong());
  }
}
