package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.folkmoot.MockServer.Reply;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import javax.net.ssl.SSLHandshakeException;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class RenewalTest {
  private static final Reply REFUSED = new Reply(401, MockServer.REFUSAL);

  private final List<String> seen = new CopyOnWriteArrayList<>();
  private Path file;

  @AutoClose
  private final MockServer server = new MockServer();

  @AutoClose
  private final MockServer other = new MockServer();

  @AutoClose
  private Client client;

  @BeforeEach
  void connect(@TempDir Path directory) throws IOException {
    file = Files.writeString(directory.resolve("token"), "old");
    client = Client.connect(Config.builder().endpoints(server.endpoint(), other.endpoint()).tokenFile(file).build());
  }

  private Response write(MockServer.Handler handler) {
    server.on("/write", request -> {
      seen.add(request.getRequestHeaders().getFirst("Authorization"));
      return handler.handle(request);
    });
    return client.transport.send(0, new Request("POST", "/write", Json.object(), null), MockServer.DAY).join();
  }

  @Test
  void aRefusedRequestIsRepeatedWithTheRenewedToken() {
    Response response = write(_ -> {
      Files.writeString(file, "new");
      return seen.size() == 1 ? REFUSED : new Reply(200, "{\"zxid\": 7}");
    });
    assertEquals(List.of("Bearer old", "Bearer new"), seen);
    assertEquals(7, response.body().path("zxid").asLong());
  }

  @Test
  void itIsRepeatedOnlyOnce() {
    Response response = write(_ -> {
      Files.writeString(file, "new-" + seen.size());
      return REFUSED;
    });
    assertEquals(List.of("Bearer old", "Bearer new-1"), seen);
    assertEquals(Codes.UNAUTHENTICATED, response.error().code());
  }

  @Test
  void itIsNotRepeatedWithTheSameToken() {
    assertEquals(Codes.UNAUTHENTICATED, write(_ -> REFUSED).error().code());
    assertEquals(List.of("Bearer old"), seen);
  }

  @Test
  void aStreamThatEndsWithItsCredentialIsOpenedAtTheSameServer() {
    // The client then waits for this server however slow the machine is.
    client.transport.roundTrip.set(MockServer.DAY);
    String events = "event: changed\ndata: {}\n\nevent: end\ndata: " + MockServer.REFUSAL + "\n\n";
    server.on("/events", _ -> {
      seen.add("first");
      return seen.size() == 1 ? new Reply(200, events) : REFUSED;
    });
    other.on("/events", _ -> {
      seen.add("other");
      return REFUSED;
    });
    Session session = MockServer.idleSession(client);
    assertThrows(FolkmootException.class,
        () -> EventStream.follow(session, "/events", new Freshness(), (_, _, _) -> {}));
    assertEquals(List.of("first", "first"), seen);
  }

  @Test
  void aRefusedCertificateCountsButNotALostConnection() {
    assertTrue(causesRenewal(new SSLHandshakeException("Received fatal alert: bad_certificate")));
    assertFalse(causesRenewal(new IOException("Connection reset")));
  }

  private boolean causesRenewal(IOException failure) {
    Exchange exchange = new Exchange(client, 0, server.endpoint(), MockServer.DAY);
    exchange.fail(failure);
    return exchange.response.join().mayNeedOtherCredentials();
  }
}
