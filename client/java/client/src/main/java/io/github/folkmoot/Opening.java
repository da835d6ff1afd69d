package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.nio.file.Path;
import java.security.SecureRandom;
import java.util.HexFormat;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;

/** The request that opens a session. */
final class Opening {
  static final String ROUTE = "/v1/sessions";

  private static final SecureRandom RANDOM = new SecureRandom();

  private Opening() {}

  static Response send(Client client) throws InterruptedException {
    // With the same secret, a repetition finds the session that a lost attempt has opened.
    byte[] secret = new byte[32];
    RANDOM.nextBytes(secret);
    JsonNode body = Json.object(
        "timeout_ms", client.config.sessionTimeout().toMillis(), "secret", HexFormat.of().formatHex(secret),
        "pid", ProcessHandle.current().pid(), "program", program(), "host", System.getenv("HOSTNAME"));
    // A random server spreads the clients.
    List<Integer> places = client.servers.places();
    int first = places.get(ThreadLocalRandom.current().nextInt(places.size()));
    Moment limit = Moment.after(client.config.connectTimeout());
    Request request = new Request("POST", ROUTE, body, null);
    try {
      return check(client.transport.sendToAny(request, first, limit, client.closed));
    } catch (FolkmootException e) {
      if (e.is(Codes.NO_ANSWER) && e.getCause() instanceof FolkmootException last) {
        throw new FolkmootException(last.code(), "cannot open a session: " + last.reason(), last).asRetryable();
      }
      throw e;
    }
  }

  private static Response check(Response opened) {
    if (!opened.body().hasNonNull("session") || Lease.parse(opened) == null) {
      throw new FolkmootException(Codes.BAD_REPLY, "an endpoint is not a Folkmoot server: correct it");
    }
    if (!opened.body().path("sync").asBoolean()) {
      throw new FolkmootException(Codes.UPGRADE_NEEDED,
          "the cluster lacks the route /v1/session/sync: upgrade all servers, and end any hold of the feature level");
    }
    return opened;
  }

  /** Returns the main class or the jar, for operators. The arguments can contain secrets. */
  private static String program() {
    String main = System.getProperty("sun.java.command", "java").split(" ", 2)[0];
    return String.valueOf(Path.of(main).getFileName());
  }
}
