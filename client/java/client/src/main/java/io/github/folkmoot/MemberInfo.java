package io.github.folkmoot;

import java.util.Optional;

/**
 * A member as the cluster records it.
 *
 * @param id the member's id
 * @param state {@code alive}, {@code suspect}, {@code draining} or {@code gone}
 * @param why the reason for the last change of the state
 * @param incarnation the zxid of the member's join, or 0 if it has gone
 * @param healthy false if the member has reported that it cannot work
 * @param draining whether the member is drained, which outlasts its restarts
 * @param spec the facts that the member has published, unless it has gone
 */
public record MemberInfo(
    String id, String state, String why, long incarnation, boolean healthy, boolean draining,
    Optional<MemberSpec> spec) {
  /** Returns whether the member can get new work. */
  public boolean isAvailable() {
    return state.equals("alive") && healthy;
  }
}
