package io.github.folkmoot;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.time.Duration;
import org.junit.jupiter.api.Test;

class MessagesTest {
  /** Returns the error of a request to a server that sends this, and nothing more. */
  private static FolkmootException errorAfter(String response) throws IOException {
    try (ServerSocket server = new ServerSocket(0, 1, InetAddress.ofLiteral("127.0.0.1"));
        Client client = Client.connect(
            Config.builder().endpoints("http://127.0.0.1:" + server.getLocalPort()).build())) {
      var pending = client.transport.send(0, new Request("POST", "/v1/sessions", null, null), Duration.ofMinutes(1));
      try (Socket socket = server.accept()) {
        socket.getOutputStream().write(response.getBytes(ISO_8859_1));
        socket.shutdownOutput();
        return pending.join().error();
      }
    }
  }

  @Test
  void anotherProtocolIsAMistake() throws IOException {
    for (String alertOfTls : new String[] {"\25\3\3\0\2\2\62", "\25\3\3\0\2\2\n"}) {
      FolkmootException error = errorAfter(alertOfTls);
      assertTrue(error.getMessage().contains("needs https://: use the port of [http]"), error.getMessage());
      assertFalse(error.retryable());
    }
  }

  @Test
  void aResponseThatIsCutOffIsAnOutage() throws IOException {
    assertTrue(errorAfter("HTTP/1.").retryable());
    assertTrue(errorAfter("").retryable());
  }

  @Test
  void aMessageHasItsCodeOnce() {
    assertEquals("bad-name: too long", new FolkmootException(Codes.BAD_NAME, "bad-name: too long").getMessage());
    assertEquals("too long (bad-name)", new FolkmootException(Codes.BAD_NAME, "too long").getMessage());
  }
}
