package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.security.SecureRandom;
import java.time.Duration;
import javax.net.ssl.KeyManager;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLContextSpi;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLServerSocketFactory;
import javax.net.ssl.SSLSessionContext;
import javax.net.ssl.SSLSocketFactory;
import javax.net.ssl.TrustManager;
import org.junit.jupiter.api.Test;

class TransportTest {
  @Test
  void aLackOfFileDescriptorsFailsOnlyTheAttempt() {
    Exhaustible tls = new Exhaustible();
    SSLContext context = new SSLContext(tls, null, "TLS") {};
    try (Client client = Client.connect(Config.builder().endpoints("unused.invalid").sslContext(context).build())) {
      client.transport.close();
      tls.isExhausted = true;
      Request request = new Request("GET", "/v1/whoami", null, null);
      FolkmootException error = client.transport.send(0, request, Duration.ofDays(1)).join().error();
      assertEquals(Codes.NO_SERVER_REACHABLE, error.code());
      assertTrue(error.retryable() && error.getMessage().contains("Too many open files"), error.getMessage());
    }
  }

  /** Lets the creation of an HttpClient fail as it does without file descriptors. It supports no connection. */
  private static final class Exhaustible extends SSLContextSpi {
    boolean isExhausted;

    @Override
    protected SSLParameters engineGetDefaultSSLParameters() {
      if (isExhausted) {
        throw new UncheckedIOException(new IOException("Too many open files"));
      }
      return new SSLParameters();
    }

    @Override
    protected SSLParameters engineGetSupportedSSLParameters() {
      return engineGetDefaultSSLParameters();
    }

    @Override
    protected void engineInit(KeyManager[] keys, TrustManager[] trust, SecureRandom random) {}

    @Override
    protected SSLSocketFactory engineGetSocketFactory() {
      return null;
    }

    @Override
    protected SSLServerSocketFactory engineGetServerSocketFactory() {
      return null;
    }

    @Override
    protected SSLEngine engineCreateSSLEngine() {
      return null;
    }

    @Override
    protected SSLEngine engineCreateSSLEngine(String host, int port) {
      return null;
    }

    @Override
    protected SSLSessionContext engineGetServerSessionContext() {
      return null;
    }

    @Override
    protected SSLSessionContext engineGetClientSessionContext() {
      return null;
    }
  }
}
