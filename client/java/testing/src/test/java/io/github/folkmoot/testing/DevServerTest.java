package io.github.folkmoot.testing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.ConnectException;
import java.net.Socket;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class DevServerTest {
  @TempDir
  private Path directory;

  /** A user's tests that never close their server. */
  static final class Careless {
    public static void main(String[] arguments) throws IOException {
      System.out.println(DevServer.start().url());
      System.in.read();
    }
  }

  private ProcessBuilder carelessJvm() {
    String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
    return new ProcessBuilder(java, "-XX:TieredStopAtLevel=1", "-Djava.io.tmpdir=" + directory,
        "-classpath", System.getProperty("java.class.path"), Careless.class.getName()).redirectErrorStream(true);
  }

  private List<Path> files() throws IOException {
    try (Stream<Path> files = Files.list(directory)) {
      return files.toList();
    }
  }

  private static void connect(String url) throws IOException {
    URI address = URI.create(url);
    new Socket(address.getHost(), address.getPort()).close();
  }

  @Test
  void aServerRunsCommandsUntilItsClose() throws IOException {
    DevServer server = DevServer.start();
    try (server) {
      connect(server.url());
      server.run("put", "/colour", "red");
      assertEquals("red", server.run("get", "/colour").strip());
      String failure = assertThrows(IllegalStateException.class, () -> server.run("get", "/missing")).getMessage();
      assertTrue(failure.contains("no node at /missing"), failure);
    }
    assertThrows(ConnectException.class, () -> connect(server.url()));
  }

  @Test
  void aFailedStartShowsTheServersError() {
    String failure = assertThrows(IllegalStateException.class, () -> DevServer.start("--nonsense")).getMessage();
    assertTrue(failure.contains("--nonsense"), failure);
  }

  @Test
  void aMissingProgramIsExplained() throws Exception {
    ProcessBuilder builder = carelessJvm();
    builder.environment().put("FOLKMOOT_PROGRAM", directory.resolve("missing").toString());
    Process jvm = builder.start();
    assertTrue(jvm.inputReader().lines().anyMatch(line -> line.contains("set FOLKMOOT_PROGRAM")));
    assertEquals(1, jvm.waitFor());
  }

  @Test
  void aKilledJvmLeavesNoServerAndNoFiles() throws Exception {
    Process jvm = carelessJvm().start();
    String url;
    try {
      url = jvm.inputReader().lines().filter(line -> line.startsWith("http://")).findFirst().orElseThrow();
      connect(url);
      assertFalse(files().isEmpty());
    } finally {
      jvm.destroyForcibly();
    }
    // JUnit's timeout limits the wait.
    while (!files().isEmpty()) {
      Thread.sleep(10);
    }
    assertThrows(ConnectException.class, () -> connect(url));
  }
}
