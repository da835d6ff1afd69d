package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Duration;
import org.junit.jupiter.api.Test;

/** JUnit's timeout limits the wait. */
class TryLockTest {
  @Test
  void theShortestLimitDoesNotWaitForTheConnectTimeout() throws IOException {
    try (ServerSocket silent = new ServerSocket(0, 1, InetAddress.ofLiteral("127.0.0.1"));
        Client client = Client.connect(Config.builder()
            .endpoints("http://127.0.0.1:" + silent.getLocalPort()).connectTimeout(Duration.ofDays(1)).build())) {
      var error = assertThrows(FolkmootException.class, () -> client.tryLock("/locks", "a", Duration.ofNanos(1)));
      assertEquals(Codes.NO_ANSWER, error.code());
    }
  }
}
