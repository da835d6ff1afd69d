package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;

/** One term of a leader. Close it to resign. */
public final class Leadership extends Grant {
  private final String mount;

  Leadership(HoldWish wish, JsonNode reply, String mount) {
    super(wish, reply);
    this.mount = mount;
  }

  /** Changes the published data for the rest of this term. The token and the guard stay valid. */
  public void proclaim(String data) throws InterruptedException {
    session().call(mount, "proclaim", Json.object("token", token(), "guard", reply().get("guard"), "data", data));
  }
}
