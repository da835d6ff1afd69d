package io.github.folkmoot.testing;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.folkmoot.Config;
import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.DatagramSocket;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/**
 * A real server for your tests, started with {@code folkmoot dev}.
 *
 * <p>It runs the program that {@code FOLKMOOT_PROGRAM} names, or else {@code folkmoot} on the {@code PATH}. The server
 * listens on free ports of the loopback interface, and changes none of your files. It ends with {@link #close}, or
 * with the JVM, even if that is killed.
 *
 * <p>No method throws a checked exception, so a server can be the value of a static field that all tests share.
 */
public final class DevServer implements AutoCloseable {
  /** The limit for the start and for each command. Compiling plugins takes long on a busy machine. */
  private static final long PATIENCE_SECONDS = 300;
  private static final int START_ATTEMPTS = 3;
  private static final Pattern READY = Pattern.compile("the HTTP API at (http://\\S+)/v1");
  private static final Pattern PORT_TAKEN = Pattern.compile("\"error\":\"port-taken\"");

  /**
   * Runs the server until the standard input closes, and then deletes its directory. The system closes that pipe when
   * the JVM ends, whereas a shutdown hook would not run after a crash. The script ignores the signals that end the JVM.
   */
  private static final String SUPERVISOR = """
      home=$1
      shift
      "$@" </dev/null >&2 &
      trap '' HUP INT TERM
      exec >/dev/null 2>&1
      read -r line
      kill -KILL $!
      wait
      rm -rf "$home"
      """;

  private final Path program;
  private final Path home;
  private final Process supervisor;
  private final CompletableFuture<String> url = new CompletableFuture<>();
  private final StringBuffer log = new StringBuffer();

  private DevServer(Path program, String... options) throws IOException {
    this.program = program;
    List<String> ports = freePorts();
    home = Files.createTempDirectory("folkmoot-");
    List<String> words = new ArrayList<>(List.of("sh", "-c", SUPERVISOR, "sh", home.toString(), program.toString()));
    words.addAll(List.of("--output=json", "dev", "--data", home.resolve("data").toString(), "--http=127.0.0.1:0"));
    words.addAll(List.of("--client-port", ports.get(0), "--peer-port", ports.get(1)));
    words.addAll(List.of(options));
    supervisor = command(words).redirectErrorStream(true).start();
  }

  /**
   * Starts a server, and waits until it is ready.
   *
   * @param options further options of {@code folkmoot dev}. With {@code --standard}, the server has all standard
   *     plugins. Each takes a moment to compile, so it is quicker to mount those that you need with {@link #run}.
   * @throws IllegalStateException if the program is missing, or the server does not become ready
   */
  public static DevServer start(String... options) {
    Path program = findProgram();
    for (int attempt = 1; ; attempt++) {
      DevServer server;
      try {
        server = new DevServer(program, options);
      } catch (IOException e) {
        throw new UncheckedIOException("cannot start " + program, e);
      }
      try {
        server.awaitReady();
        return server;
      } catch (IllegalStateException e) {
        server.close();
        // Another process can take a free port before the server does.
        if (attempt == START_ATTEMPTS || !PORT_TAKEN.matcher(server.log).find()) {
          throw e;
        }
      }
    }
  }

  /** Returns the endpoint of the HTTP API, such as {@code http://127.0.0.1:40123}. */
  public String url() {
    return url.join();
  }

  /** Returns the configuration for a client of this server. */
  public Config config() {
    return Config.builder().endpoints(url()).build();
  }

  /** Returns all that the server has logged so far. */
  public String log() {
    return log.toString();
  }

  /**
   * Runs the command line against this server, as in {@code run("mount", "add", "/locks", "lock")}.
   *
   * @return the standard output
   * @throws IllegalStateException if the command fails
   */
  public String run(String... arguments) {
    String name = "`folkmoot " + String.join(" ", arguments) + "`";
    List<String> words = new ArrayList<>(List.of(program.toString()));
    // A new mount waits for its plugin to compile, which can take longer than the command's default limit.
    if (Stream.of(arguments).noneMatch(word -> word.startsWith("--timeout"))) {
      words.add("--timeout=" + PATIENCE_SECONDS);
    }
    words.addAll(List.of(arguments));
    try {
      Path output = Files.createTempFile(home, "output", null);
      Path errors = Files.createTempFile(home, "errors", null);
      Process process = command(words).redirectOutput(output.toFile()).redirectError(errors.toFile()).start();
      try {
        process.getOutputStream().close();
        await(process.onExit(), name + " has not ended");
      } finally {
        process.destroyForcibly();
      }
      if (process.exitValue() != 0) {
        throw new IllegalStateException(name + " has failed: " + Files.readString(errors).strip());
      }
      return new String(Files.readAllBytes(output), UTF_8);
    } catch (IOException e) {
      throw new UncheckedIOException("cannot run " + name, e);
    }
  }

  /** Kills the server, and deletes its data. Close your clients first, or they wait for their shutdown timeout. */
  @Override
  public void close() {
    try {
      supervisor.getOutputStream().close();
    } catch (IOException e) {
      throw new UncheckedIOException("cannot stop the server", e);
    }
    supervisor.onExit().join();
  }

  private void awaitReady() {
    Thread.ofPlatform().name("folkmoot-dev-server").daemon().start(this::readLog);
    await(url, "`folkmoot dev` has not become ready");
  }

  private void readLog() {
    try (BufferedReader lines = supervisor.inputReader(UTF_8)) {
      for (String line = lines.readLine(); line != null; line = lines.readLine()) {
        log.append(line).append('\n');
        Matcher ready = READY.matcher(line);
        if (ready.find()) {
          url.complete(ready.group(1));
        }
      }
      url.completeExceptionally(new IllegalStateException("the server has ended"));
    } catch (IOException e) {
      url.completeExceptionally(e);
    }
    // Otherwise, the supervisor could later kill another process that has got the id of the ended server.
    close();
  }

  private void await(Future<?> event, String failure) {
    try {
      event.get(PATIENCE_SECONDS, TimeUnit.SECONDS);
    } catch (ExecutionException | TimeoutException e) {
      throw new IllegalStateException(failure + ", and the server has logged:\n" + log, e);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      throw new IllegalStateException(failure, e);
    }
  }

  /** Hides the user's context, which {@code dev} would overwrite, and which could name a real cluster. */
  private ProcessBuilder command(List<String> words) {
    ProcessBuilder builder = new ProcessBuilder(words);
    builder.environment().keySet().removeIf(name -> name.startsWith("FOLKMOOT_"));
    builder.environment().put("XDG_CONFIG_HOME", home.resolve("config").toString());
    return builder;
  }

  private static Path findProgram() {
    String given = System.getenv().getOrDefault("FOLKMOOT_PROGRAM", "");
    String name = given.isEmpty() ? "folkmoot" : given;
    Stream<Path> candidates = name.contains(File.separator)
        ? Stream.of(Path.of(name))
        : Stream.of(System.getenv().getOrDefault("PATH", "").split(File.pathSeparator)).map(it -> Path.of(it, name));
    return candidates.filter(file -> Files.isRegularFile(file) && Files.isExecutable(file))
        .findFirst()
        .orElseThrow(() -> new IllegalStateException(
            "cannot find the program `" + name + "`: install folkmoot, or set FOLKMOOT_PROGRAM to its path"))
        .toAbsolutePath();
  }

  private static List<String> freePorts() throws IOException {
    InetSocketAddress any = new InetSocketAddress("127.0.0.1", 0);
    try (DatagramSocket client = new DatagramSocket(any); DatagramSocket peer = new DatagramSocket(any)) {
      return List.of(String.valueOf(client.getLocalPort()), String.valueOf(peer.getLocalPort()));
    }
  }
}
