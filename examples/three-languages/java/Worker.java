import io.github.folkmoot.Cache;
import io.github.folkmoot.Client;
import io.github.folkmoot.Config;
import io.github.folkmoot.FolkmootException;
import io.github.folkmoot.Member;
import io.github.folkmoot.MemberSpec;
import io.github.folkmoot.Op;
import io.github.folkmoot.OwnedPartition;
import io.github.folkmoot.PartitionHandler;
import io.github.folkmoot.Session;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/** A worker in Java. It shares a partition map with the workers in the other languages. */
public final class Worker implements PartitionHandler {
  private final String id;
  private final Session session;
  private final Cache settings;

  private Worker(String id, Session session, Cache settings) {
    this.id = id;
    this.session = session;
    this.settings = settings;
  }

  /** Runs the worker until SIGTERM or SIGINT. */
  public static void main(String[] arguments) {
    boolean hasTimeout = arguments.length == 2 && arguments[1].matches("\\d{1,6}(\\.\\d+)?");
    if (arguments.length != 1 && !hasTimeout) {
      System.err.println("usage: Worker ID [SESSION_TIMEOUT_SECONDS]");
      System.exit(1);
    }
    String id = arguments[0];
    Duration timeout = Duration.ofMillis(hasTimeout ? Math.round(Double.parseDouble(arguments[1]) * 1000) : 10_000);

    Thread main = Thread.currentThread();
    CompletableFuture<Integer> status = new CompletableFuture<>();
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
      if (!status.isDone()) {
        say(id, "stopping");
        main.interrupt();
      }
      // Without this, the JVM would exit with the signal's status, even after an orderly stop.
      Runtime.getRuntime().halt(status.join());
    }));
    try {
      run(id, timeout);
      status.complete(0);
    } catch (InterruptedException _) {
      status.complete(0);
    } catch (FolkmootException error) {
      System.err.println("error: " + error.getMessage());
    } finally {
      status.complete(1);
    }
  }

  private static void run(String id, Duration timeout) throws InterruptedException {
    Config config = Config.fromEnvironment().toBuilder().sessionTimeout(timeout).build();
    try (Client client = Client.connect(config); Cache settings = client.cache("/settings")) {
      // The work runs again in each new session. At its interruption, `revoked` runs, and the member leaves.
      client.run(session -> {
        try (Member me = session.group("workers").join(id, MemberSpec.at(id + ".example:9000"))) {
          me.own(new Worker(id, session, settings)).await();
        }
      });
    }
  }

  @Override
  public void assigned(OwnedPartition partition) {
    String facts = partition.id() + " " + partition.token();
    say(id, "assigned " + facts);
    String prefix = settings.get("/settings/prefix").map(Cache.Entry::text).orElse("entry-");
    try {
      // The guard refuses the write if another worker has become the owner in the meantime.
      session.write(Op.create("/handovers/" + prefix, id + " " + facts).sequential(), partition.guard());
    } catch (FolkmootException | InterruptedException error) {
      System.err.println(id + ": cannot record partition " + partition.id() + ": " + error);
    }
  }

  @Override
  public void revoked(OwnedPartition partition) {
    say(id, "revoked " + partition.id());
  }

  @Override
  public void lost(OwnedPartition partition) {
    say(id, "lost " + partition.id());
  }

  /** Prints a line in one write, because the workers can share a file. */
  private static void say(String id, String text) {
    System.out.print(id + " " + text + "\n");
  }
}
