package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

class ConfigTest {
  @TempDir
  Path home;

  @Test
  void endpointsBecomeUrls() {
    Config config = Config.builder().endpoints("db-1:7201", "http://127.0.0.1:7201/v1/", "[::1]:7201").build();
    assertEquals(List.of("https://db-1:7201", "http://127.0.0.1:7201", "https://[::1]:7201"), config.endpoints());
  }

  @Test
  void mistakesAreNamed() {
    for (String endpoint : List.of("", "ftp://db", "https://ann@db", "db:7201?x", "db:99999", "d b")) {
      refuses("invalid endpoint", () -> Config.builder().endpoints(endpoint));
    }
    refuses("no endpoints", () -> Config.builder().build());
    refuses("invalid timeout", () -> Config.builder().sessionTimeout(Duration.ZERO));
    refuses("line break", () -> Config.builder().token("folkmoot_a\n"));
    refuses("both a token", () -> Config.builder().endpoints("db:1").token("a").tokenFile(home).build());
    refuses("name both files", () -> Config.builder().endpoints("db:1").certificate(home, null).build());
    refuses("FOLKMOOT_ENDPOINTS", () -> Environment.read(Map.of("HOME", home.toString())));
    Config missing = Config.builder().endpoints("db:1").authority(home.resolve("missing.pem")).build();
    refuses("missing.pem", () -> new Credentials(missing));
  }

  @Test
  void aBuilderDoesNotChangeItsResults() {
    Config.Builder builder = Config.builder().endpoints("db:1").requestTimeout(Duration.ofSeconds(3));
    Config first = builder.build();
    builder.requestTimeout(Duration.ofSeconds(4));
    first.toBuilder().requestTimeout(Duration.ofSeconds(5));
    assertEquals(Duration.ofSeconds(3), first.toBuilder().build().requestTimeout());
  }

  @Test
  void theUsersContextHasPathsRelativeToItself() throws IOException {
    Path file = context("a key");
    Config config = Environment.read(Map.of("HOME", home.toString(), "FOLKMOOT_CA", "/own/ca.pem"));
    assertEquals(List.of("https://a:1", "https://b:2"), config.endpoints());
    assertEquals(Path.of("/own/ca.pem"), config.authority());
    assertEquals(file.resolveSibling("client.pem"), config.certificate());
    assertEquals(file.resolveSibling("client.key"), config.key());
  }

  @Test
  void theKeysFileCanHoldAToken() throws IOException {
    Config config = Config.fromContext(context("folkmoot_secret\n"));
    assertNull(config.certificate());
    assertEquals(home.resolve(".config/folkmoot/client.key"), config.tokenFile());
  }

  @Test
  void aContextsCredentialGoesOnlyToNamedEndpointsWithTls() throws IOException {
    Path file = context("folkmoot_secret");
    String named = file.toString();
    assertEquals(file.resolveSibling("client.key"),
        Environment.read(Map.of("FOLKMOOT_CONTEXT", named, "FOLKMOOT_ENDPOINTS", "c:3")).tokenFile());
    assertNull(Environment.read(Map.of("FOLKMOOT_CONTEXT", named, "FOLKMOOT_ENDPOINTS", "http://c:3")).tokenFile());
    assertNull(Environment.read(Map.of("HOME", home.toString(), "FOLKMOOT_ENDPOINTS", "c:3")).tokenFile());
    Config withToken = Environment.read(Map.of("FOLKMOOT_CONTEXT", named, "FOLKMOOT_TOKEN", " own\n"));
    assertEquals("own", withToken.token());
    assertNull(withToken.tokenFile());
  }

  @Test
  void aBadContextIsNamed() throws IOException {
    Path file = Files.writeString(home.resolve("context.toml"), "endpoints = ['a:1']\nca = 'ca.pem'\n");
    refuses("lacks `key`", () -> Config.fromContext(file));
    Files.writeString(file, "endpoints = [a:1");
    refuses("not valid TOML", () -> Config.fromContext(file));
  }

  private Path context(String key) throws IOException {
    Path directory = Files.createDirectories(home.resolve(".config/folkmoot"));
    Files.writeString(directory.resolve("client.key"), key);
    return Files.writeString(directory.resolve("context.toml"), """
        endpoints = ["a:1", "b:2"] # the servers
        ca = "ca.pem"
        certificate = "client.pem"
        key = 'client.key'
        """);
  }

  private static void refuses(String words, Executable mistake) {
    FolkmootException error = assertThrows(FolkmootException.class, mistake);
    assertEquals(Codes.CONFIGURATION, error.code());
    assertTrue(error.getMessage().contains(words), error.getMessage());
  }
}
