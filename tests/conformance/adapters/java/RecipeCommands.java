import com.fasterxml.jackson.databind.JsonNode;
import io.github.folkmoot.Barrier;
import io.github.folkmoot.Codes;
import io.github.folkmoot.Delivery;
import io.github.folkmoot.Election;
import io.github.folkmoot.FolkmootException;
import io.github.folkmoot.Grant;
import io.github.folkmoot.Hold;
import io.github.folkmoot.Lock;
import io.github.folkmoot.Queue;
import io.github.folkmoot.Semaphore;
import io.github.folkmoot.Session;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;

/** The commands for calls, grants and the standard recipes. */
final class RecipeCommands {
  private RecipeCommands() {}

  static Map<String, Object> run(Command c) throws InterruptedException {
    Session session = c.session();
    String mount = c.text("mount");
    String name = c.text("name");
    return switch (c.op) {
      case "call" -> Command.fields("reply", call(c));
      case "acquire" -> acquire(c);
      case "safe" -> Command.fields("safe", c.stored("of", Grant.class).isSafe());
      case "add" -> Command.fields("total", session.counter(mount).add(c.number("amount")));
      case "take" -> take(c, session.queue(mount, name));
      case "length" -> {
        Queue.Length it = session.queue(mount, name).length();
        yield Command.fields("ready", it.ready(), "delayed", it.delayed(), "taken", it.taken(), "dead", it.dead());
      }
      case "latch_close" -> Command.fields("count", session.latch(mount, name).close(c.count("count")));
      case "latch_count_down" -> Command.fields("count", session.latch(mount, name).countDown());
      case "barrier_enter" -> c.keep(session.barrier(mount, name).enter(c.count("participants")));
      case "rate_try" -> Command.fields("granted", session.rateLimit(mount, name).tryTake(c.count("permits")));
      default -> {
        runWithoutResult(c, mount, name);
        yield Command.fields();
      }
    };
  }

  private static void runWithoutResult(Command c, String mount, String name) throws InterruptedException {
    switch (c.op) {
      case "release" -> c.stored("of", Grant.class).release(c.json.get("outcome"));
      case "put" -> c.session().queue(mount, name).put(c.text("item"));
      case "ack" -> c.stored("of", Delivery.class).ack();
      case "latch_wait" -> c.session().latch(mount, name).await();
      case "barrier_leave" -> c.stored("of", Barrier.Participant.class).leave();
      case "observe" -> {
        Election.Observer observer = c.session().election(mount, name).observe();
        new Thread(() -> report(c, observer)).start();
      }
      default -> throw new IllegalArgumentException(c.op);
    }
  }

  private static JsonNode call(Command c) throws InterruptedException {
    JsonNode argument = c.json.get("argument");
    if (c.has("wait_ms")) {
      return c.session().call(c.text("mount"), c.text("operation"), argument, c.millis("wait_ms"));
    }
    return c.session().call(c.text("mount"), c.text("operation"), argument);
  }

  private static Map<String, Object> acquire(Command c) throws InterruptedException {
    Optional<Grant> granted;
    try {
      granted = request(c, c.text("mount"), c.text("name"), c.millis("wait_ms"));
    } catch (FolkmootException e) {
      // Only `strict` tells a timeout in an outage from one behind another holder.
      if (!e.is(Codes.NO_ANSWER) || !c.has("wait_ms") || c.flag("strict")) {
        throw e;
      }
      granted = Optional.empty();
    }
    if (granted.isEmpty()) {
      return Command.fields("token", null);
    }
    Grant grant = granted.get();
    c.keep(grant);
    grant.onStop(() -> c.emit("stop"));
    return Command.fields("token", grant.token(), "reply", grant.reply());
  }

  private static Optional<Grant> request(Command c, String mount, String name, Duration limit)
      throws InterruptedException {
    if (c.flag("by_client")) {
      return limit == null ? Optional.of(c.client().lock(mount, name)) : c.client().tryLock(mount, name, limit);
    }
    Session session = c.sessionOrOwn();
    return switch (c.text("recipe")) {
      case "lock" -> {
        Lock lock = c.flag("shared") ? session.lock(mount, name).shared() : session.lock(mount, name);
        yield limit == null ? Optional.of(lock.acquire()) : lock.tryAcquire(limit);
      }
      case "semaphore" -> {
        Semaphore semaphore = session.semaphore(mount, name);
        int permits = c.has("permits") ? c.count("permits") : 1;
        yield limit == null ? Optional.of(semaphore.acquire(permits)) : semaphore.tryAcquire(permits, limit);
      }
      case "grant" -> {
        Hold hold = Hold.of(mount, "acquire", Map.of("name", name));
        yield limit == null ? Optional.of(session.hold(hold)) : session.tryHold(hold, limit);
      }
      default -> Optional.of(session.election(mount, name).campaign(c.text("candidate"), ""));
    };
  }

  private static Map<String, Object> take(Command c, Queue queue) throws InterruptedException {
    Optional<Delivery> taken = c.has("wait_ms") ? queue.tryTake(c.millis("wait_ms")) : Optional.of(queue.take());
    taken.ifPresent(c::keep);
    return taken.map(it -> Command.fields("item", it.item(), "attempt", it.attempt()))
        .orElse(Command.fields("item", null));
  }

  private static void report(Command c, Election.Observer observer) {
    try {
      while (true) {
        observer.next().ifPresentOrElse(
            it -> c.emit("leader", "leader", it.id(), "data", it.data(), "token", it.token()),
            () -> c.emit("leader", "leader", null));
      }
    } catch (FolkmootException e) {
      c.emit("ended", "code", e.code());
    } catch (InterruptedException e) {
      throw new IllegalStateException(e);
    }
  }
}
