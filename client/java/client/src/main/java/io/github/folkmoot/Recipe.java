package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;

/** A name at the mount of a standard recipe. */
record Recipe(Session session, String mount, String name) {
  Recipe {
    mount = Routes.checkMount(mount);
    Objects.requireNonNull(name, "name");
  }

  ObjectNode argument(Object... keysAndValues) {
    return Json.object(keysAndValues).put("name", name);
  }

  JsonNode call(String operation, Object... keysAndValues) throws InterruptedException {
    return session.call(mount, operation, argument(keysAndValues));
  }

  Grant acquire(Object... keysAndValues) throws InterruptedException {
    return session.hold(Hold.of(mount, "acquire", argument(keysAndValues)));
  }

  Optional<Grant> tryAcquire(Duration limit, Object... keysAndValues) throws InterruptedException {
    ObjectNode argument = argument(keysAndValues);
    if (limit.compareTo(Duration.ZERO) > 0) {
      return session.tryHold(Hold.of(mount, "acquire", argument), limit);
    }
    try {
      return Optional.of(session.hold(Hold.of(mount, "acquire", argument.put("wait_ms", 0))));
    } catch (FolkmootException e) {
      // The second code is that of a lock in the delay after its loss.
      if (e.is(Codes.HELD) || e.is(Codes.DEADLINE_EXCEEDED)) {
        return Optional.empty();
      }
      throw e;
    }
  }
}
