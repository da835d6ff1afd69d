import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.github.folkmoot.Cache;
import io.github.folkmoot.Client;
import io.github.folkmoot.Config;
import io.github.folkmoot.FolkmootException;
import io.github.folkmoot.Session;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.logging.Handler;
import java.util.logging.Level;
import java.util.logging.LogRecord;
import java.util.logging.Logger;

/** The adapter of the Java client. The README of the suite describes its protocol. */
public final class Adapter {
  /** The suite starts many JVMs together, and the first handshake of each takes much processor time. */
  private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(30);
  private static final ObjectMapper JSON = new ObjectMapper();
  private static final Map<Long, Thread> THREADS = new ConcurrentHashMap<>();

  private Adapter() {}

  /** Runs the commands of stdin, each in a thread of its own. */
  public static void main(String[] arguments) throws IOException {
    Thread.setDefaultUncaughtExceptionHandler((_, error) -> crash(error));
    Logger.getLogger("").addHandler(new LogEvents());
    BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line = input.readLine(); line != null; line = input.readLine()) {
      Command command = new Command(JSON.readTree(line));
      Thread thread = new Thread(() -> answer(command));
      THREADS.put(command.id, thread);
      thread.start();
    }
    Runtime.getRuntime().halt(0);
  }

  static synchronized void write(Map<String, Object> line) {
    try {
      System.out.writeBytes(JSON.writeValueAsBytes(line));
      System.out.println();
      System.out.flush();
    } catch (JsonProcessingException e) {
      throw new UncheckedIOException(e);
    }
  }

  private static void answer(Command c) {
    try {
      write(Command.fields("id", c.id, "ok", run(c)));
    } catch (FolkmootException e) {
      fail(c, e.code(), e.retryable(), e.outcomeUnknown(), e);
    } catch (InterruptedException e) {
      fail(c, "cancelled", false, false, e);
    } catch (ServiceCommands.OwnError e) {
      fail(c, "service-ended", false, false, e);
    } catch (Exception e) {
      crash(e);
    }
  }

  private static void fail(Command c, String code, boolean retryable, boolean isUnknown, Exception error) {
    write(Command.fields("id", c.id, "error", Command.fields(
        "code", code, "retryable", retryable, "outcome_unknown", isUnknown, "message", error.toString())));
  }

  private static void crash(Throwable error) {
    error.printStackTrace();
    Runtime.getRuntime().halt(1);
  }

  private static Map<String, Object> run(Command c) throws Exception {
    switch (c.op) {
      case "open" -> {
        return open(c);
      }
      case "cancel", "shutdown" -> THREADS.get(c.number("of")).interrupt();
      case "close" -> c.session().close();
      case "close_client" -> c.client().close();
      case "until_signal" -> untilSignal(c);
      default -> {
        return request(c);
      }
    }
    return Command.fields();
  }

  private static Map<String, Object> request(Command c) throws Exception {
    return switch (c.op) {
      case "session" -> {
        Session session = c.client().session();
        c.keep(session);
        yield Command.fields("session", session.id());
      }
      case "cluster_id" -> Command.fields("cluster", c.client().clusterId());
      case "cache" -> c.keep(c.client().cache(c.text("path")));
      case "cached" -> {
        Cache cache = c.stored("of", Cache.class);
        String data = cache.get(c.text("path")).map(Cache.Entry::text).orElse(null);
        yield Command.fields("data", data, "age_ms", cache.age().toMillis());
      }
      case "create", "get", "set", "delete", "children", "multi", "read", "put_node", "txn", "watch", "age" ->
        NodeCommands.run(c);
      case "call", "acquire", "safe", "release", "observe", "add", "put", "take", "ack", "length", "latch_close",
          "latch_count_down", "latch_wait", "barrier_enter", "barrier_leave", "rate_try" -> RecipeCommands.run(c);
      case "run", "lead", "consume", "finish", "serve", "end" -> ServiceCommands.run(c);
      default -> GroupCommands.run(c);
    };
  }

  private static Map<String, Object> open(Command c) throws InterruptedException {
    Config.Builder config = Config.fromEnvironment().toBuilder().connectTimeout(CONNECT_TIMEOUT)
        .sessionTimeout(c.millis("timeout_ms")).exitOnOverrun(c.flag("exit_on_overrun"));
    Optional.ofNullable(c.millis("request_timeout_ms")).ifPresent(config::requestTimeout);
    Optional.ofNullable(c.millis("shutdown_timeout_ms")).ifPresent(config::shutdownTimeout);
    Client client = Client.connect(config.build());
    Session session = client.openSession();
    Command.OBJECTS.put("client", client);
    Command.OBJECTS.put("session", session);
    return Command.fields("session", session.id(), "thread_per_command", true);
  }

  private static void untilSignal(Command c) throws InterruptedException {
    CountDownLatch signalled = new CountDownLatch(1);
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
      signalled.countDown();
      // The suite has further commands, so the process lives until the end of stdin.
      new CompletableFuture<Void>().join();
    }));
    c.emit("waiting");
    signalled.await();
    c.session().close();
  }

  /** Writes the library's warnings and errors as events. */
  private static final class LogEvents extends Handler {
    @Override
    public void publish(LogRecord entry) {
      if (entry.getLevel().intValue() >= Level.WARNING.intValue()) {
        String level = entry.getLevel() == Level.WARNING ? "warning" : "error";
        write(Command.fields("event", "log", "level", level, "message", entry.getMessage()));
      }
    }

    @Override
    public void flush() {
      // Each line is flushed when it is written.
    }

    @Override
    public void close() {
      // Stdout stays open.
    }
  }
}
