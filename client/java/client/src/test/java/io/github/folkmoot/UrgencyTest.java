package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateException;
import java.util.Base64;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.CompletableFuture;
import javax.net.ssl.ExtendedSSLSession;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLServerSocket;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManagerFactory;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

/** The server requires a certificate of the client, and closes each connection after one request. */
class UrgencyTest {
  private static final String HOST = "localhost";
  private static final String UNMARKED = "[]";
  private static final String MARKED = "[http/1.1, folk/r]";
  private static final Request OFFER = new Request("GET", "/offer", null, null);

  /** The server and the client share one self-signed certificate. It names the host, but not its address. */
  private static KeyStore identity;
  private static Path certificate;
  private static Path key;

  private final CompletableFuture<String> offerOfOpening = new CompletableFuture<>();
  private final CompletableFuture<String> offerOfFailure = new CompletableFuture<>();
  private final CompletableFuture<Void> closing = new CompletableFuture<>();
  private final CompletableFuture<Void> finished = new CompletableFuture<>();
  private SSLContext formerDefault;
  private SSLServerSocket server;
  private Client client;

  private enum Source { OWN_CONTEXT, DEFAULT_CONTEXT, PEM_FILES }

  @BeforeAll
  static void createIdentity(@TempDir Path directory) throws Exception {
    // The JDK has no public class that creates a certificate.
    Path store = directory.resolve("identity.p12");
    Process keytool = new ProcessBuilder(Path.of(System.getProperty("java.home"), "bin", "keytool").toString(),
        "-genkeypair", "-keystore", store.toString(), "-storepass", "secret", "-alias", "own", "-keyalg", "EC",
        "-groupname", "secp256r1", "-dname", "CN=test", "-ext", "san=dns:" + HOST + ",dns:server.folkmoot.internal")
        .redirectErrorStream(true).start();
    String output = keytool.inputReader().readAllAsString();
    assertEquals(0, keytool.waitFor(), output);
    identity = KeyStore.getInstance(store.toFile(), "secret".toCharArray());
    certificate = writePem(directory.resolve("own.pem"), "CERTIFICATE", identity.getCertificate("own").getEncoded());
    byte[] encoded = identity.getKey("own", "secret".toCharArray()).getEncoded();
    key = writePem(directory.resolve("own.key"), "PRIVATE KEY", encoded);
  }

  @BeforeEach
  void listen() throws Exception {
    formerDefault = SSLContext.getDefault();
    server = (SSLServerSocket) context().getServerSocketFactory().createServerSocket(0, 0, InetAddress.getByName(HOST));
    server.setNeedClientAuth(true);
    Thread.startVirtualThread(this::accept);
  }

  @AfterEach
  void close() throws IOException {
    SSLContext.setDefault(formerDefault);
    finished.complete(null);
    if (client != null) {
      client.close();
    }
    server.close();
  }

  @ParameterizedTest
  @EnumSource
  void onlyAClientWithALiveSessionMarksItsHandshakes(Source source) throws Exception {
    // The pool is older than the session.
    connect(source);
    assertEquals(UNMARKED, nextOffer());
    Session session = client.openSession();
    assertEquals(UNMARKED, offerOfOpening.get());
    assertEquals(MARKED, nextOffer());
    // The client lists an ended session until the server has answered its close.
    session.beginClose();
    closing.get();
    assertEquals(UNMARKED, nextOffer());
  }

  @Test
  void oneLiveSessionIsEnough() throws Exception {
    connect(Source.OWN_CONTEXT);
    client.openSession();
    client.openSession().beginClose();
    closing.get();
    assertEquals(MARKED, nextOffer());
  }

  /** With PEM files, the client requires the name of the cluster's servers instead: see {@link TlsTest}. */
  @ParameterizedTest
  @EnumSource(names = {"OWN_CONTEXT", "DEFAULT_CONTEXT"})
  void aMarkedHandshakeRefusesTheCertificateOfAnotherHost(Source source) throws Exception {
    connect(source);
    client.openSession();
    String address = server.getInetAddress().getHostAddress();
    URI byAddress = new URI("https", null, address, server.getLocalPort(), null, null, null);
    FolkmootException error = client.transport.probe(byAddress.toString(), OFFER, MockServer.DAY).get().error();
    assertNotNull(error, "the client has accepted the certificate");
    CertificateException refusal = Cures.find(error, CertificateException.class);
    assertTrue(refusal != null && refusal.getMessage().contains("No subject alternative names"), error.getMessage());
    assertEquals(MARKED, offerOfFailure.get());
  }

  private void connect(Source source) throws Exception {
    Config.Builder config = Config.builder().endpoints("https://" + HOST + ":" + server.getLocalPort())
        .connectTimeout(MockServer.DAY).learnServers(false);
    client = Client.connect(switch (source) {
      case OWN_CONTEXT -> config.sslContext(context()).build();
      case PEM_FILES -> config.authority(certificate).certificate(certificate, key).build();
      case DEFAULT_CONTEXT -> {
        SSLContext.setDefault(context());
        yield config.build();
      }
    });
    // The client then waits for the server however slow the machine is.
    client.transport.roundTrip.set(MockServer.DAY);
  }

  /** Returns the ALPN names of a new connection, and checks that it has the name for SNI. */
  private String nextOffer() throws Exception {
    Response response = client.transport.send(0, OFFER, MockServer.DAY).get();
    assertNull(response.error());
    assertTrue(response.body().path("has_sni").asBoolean());
    return response.body().path("offer").asText();
  }

  private void accept() {
    try {
      while (true) {
        SSLSocket socket = (SSLSocket) server.accept();
        Thread.startVirtualThread(() -> serve(socket));
      }
    } catch (IOException _) {
      // The test has closed the server.
    }
  }

  /** Serves HTTP by hand, because HttpsServer does not show the names that a client offers. */
  private void serve(SSLSocket socket) {
    // If the client offers no names, the socket does not call the selector.
    CompletableFuture<String> offer = new CompletableFuture<>();
    socket.setHandshakeApplicationProtocolSelector((_, names) -> {
      offer.complete(names.toString());
      return "http/1.1";
    });
    try (socket) {
      try {
        socket.startHandshake();
      } catch (IOException e) {
        offerOfFailure.complete(offer.getNow(UNMARKED));
        throw e;
      }
      String body = answer(readRoute(socket), offer.getNow(UNMARKED), (ExtendedSSLSession) socket.getSession());
      String response = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: " + body.length() + "\r\n\r\n" + body;
      socket.getOutputStream().write(response.getBytes(StandardCharsets.US_ASCII));
    } catch (IOException | UncheckedIOException _) {
      // The client has refused the certificate, or has abandoned its request.
    }
  }

  private String answer(String route, String offer, ExtendedSSLSession tls) {
    if (route.equals(OFFER.route())) {
      boolean hasSni = tls.getRequestedServerNames().equals(List.of(new SNIHostName(HOST)));
      return Json.object("offer", offer, "has_sni", hasSni).toString();
    }
    if (route.equals(Opening.ROUTE)) {
      offerOfOpening.complete(offer);
    } else {
      if (route.equals("/v1/session")) {
        closing.complete(null);
      }
      finished.join();
    }
    return MockServer.TERMS;
  }

  /** Reads the whole request. If the server closed with unread bytes, the reset could discard its response. */
  private static String readRoute(SSLSocket socket) throws IOException {
    var request = new BufferedReader(new InputStreamReader(socket.getInputStream(), StandardCharsets.ISO_8859_1));
    List<String> head = request.lines().takeWhile(line -> !line.isEmpty()).toList();
    if (head.isEmpty()) {
      throw new IOException("the client has sent no request");
    }
    for (String line : head) {
      if (line.toLowerCase(Locale.ROOT).startsWith("content-length:")) {
        request.skip(Long.parseLong(line.split(":")[1].strip()));
      }
    }
    return head.getFirst().split(" ")[1];
  }

  private static SSLContext context() throws Exception {
    KeyManagerFactory keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
    keys.init(identity, "secret".toCharArray());
    TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    trust.init(identity);
    SSLContext context = SSLContext.getInstance("TLS");
    context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
    return context;
  }

  private static Path writePem(Path file, String label, byte[] content) throws IOException {
    String text = Base64.getMimeEncoder().encodeToString(content);
    return Files.writeString(file, "-----BEGIN " + label + "-----\n" + text + "\n-----END " + label + "-----\n");
  }
}
