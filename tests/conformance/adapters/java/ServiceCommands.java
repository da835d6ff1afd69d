import io.github.folkmoot.Campaign;
import io.github.folkmoot.Codes;
import io.github.folkmoot.Consumption;
import io.github.folkmoot.Delivery;
import io.github.folkmoot.FolkmootException;
import io.github.folkmoot.Leadership;
import io.github.folkmoot.Session;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;

/** The commands for services. */
final class ServiceCommands {
  /** An error of the program. The library cannot cure it, unless its cause is another error. */
  static final class OwnError extends Exception {
    private static final long serialVersionUID = 1L;

    OwnError(String text, Exception cause) {
      super(text, cause);
    }
  }

  private final Command c;
  private final CompletableFuture<Void> finish = new CompletableFuture<>();
  /** The commands `end` that no work has obeyed yet. */
  private final BlockingQueue<Command> endings = new LinkedBlockingQueue<>();

  private ServiceCommands(Command command) {
    c = command;
  }

  static Map<String, Object> run(Command c) throws Exception {
    switch (c.op) {
      case "finish" -> c.stored("of", ServiceCommands.class).finish.complete(null);
      case "end" -> c.stored("of", ServiceCommands.class).endings.add(c);
      default -> {
        ServiceCommands service = new ServiceCommands(c);
        c.keep(service);
        service.serve();
      }
    }
    return Command.fields();
  }

  private void serve() throws Exception {
    switch (c.has("service") ? "serve " + c.text("service") : c.op) {
      case "lead" -> c.client().lead(campaign(c.text("candidate")), this::lead);
      case "consume" -> c.client().consume(consumption(), this::consume);
      case "run" -> c.client().run(this::takeAndAcknowledge);
      case "serve lead" -> c.client().lead(campaign(c.text("name")), it -> obey(
          "session", it.session().id(), "guard", it.guard().path(), "token", it.token()));
      case "serve consume" -> c.client().consume(consumption(), it -> obey(
          "session", it.session().id(), "guard", it.guard().path(), "token", it.token(), "item", it.item()));
      case "serve run" -> c.client().run(this::obeyInGroup);
      case "serve join" -> GroupCommands.serveJoin(c);
      default -> throw new IllegalArgumentException(c.json.toString());
    }
  }

  private Campaign campaign(String id) {
    return new Campaign(c.text("mount"), c.text("name"), id);
  }

  private Consumption consumption() {
    return new Consumption(c.text("mount"), c.text("name"), c.millis("timeout_ms"));
  }

  private void lead(Leadership leadership) throws InterruptedException {
    if (c.has("data")) {
      leadership.proclaim(c.text("data"));
    }
    c.emit("work", "token", leadership.token(), "session", leadership.session().id());
    try {
      new CountDownLatch(1).await();
    } catch (InterruptedException _) {
      c.emit("stop");
    }
    finish.join();
  }

  private void consume(Delivery delivery) throws OwnError {
    workOn(delivery);
    c.emit("returning", "stopped", Thread.currentThread().isInterrupted());
    if (delivery.attempt() <= c.count("failures")) {
      throw new OwnError("the case has asked for a failure", null);
    }
  }

  private void takeAndAcknowledge(Session session) throws InterruptedException {
    while (true) {
      Delivery delivery = session.queue(c.text("mount"), c.text("name")).withAckTimeout(c.millis("timeout_ms")).take();
      workOn(delivery);
      delivery.ack();
    }
  }

  private void workOn(Delivery delivery) {
    c.emit("work", "item", delivery.item(), "attempt", delivery.attempt());
    finish.join();
  }

  private void obeyInGroup(Session session) throws Exception {
    AutoCloseable member = c.has("group") ? GroupCommands.joinForRun(c, session) : null;
    obey("session", session.id());
    if (member != null) {
      member.close();
    }
  }

  /** Is the work of `serve`, which ends when and how the suite commands it. */
  private void obey(Object... facts) throws OwnError, InterruptedException {
    c.emit("work", facts);
    try {
      end(endings.take());
    } catch (InterruptedException _) {
      c.emit("stop");
      if (!c.flag("obeys")) {
        end(endings.take());
      }
    } finally {
      c.emit("returning");
    }
  }

  private static void end(Command ending) throws OwnError {
    Exception cause = switch (ending.text("with")) {
      case "curable_error" -> new FolkmootException(Codes.GRANT_LOST, "the case has asked for a lost grant");
      case "cancellation" -> new InterruptedException();
      default -> null;
    };
    if (!ending.text("with").equals("success")) {
      throw new OwnError(ending.text("text"), cause);
    }
  }
}
