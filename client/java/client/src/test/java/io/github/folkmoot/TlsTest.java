package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.security.KeyException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.cert.CertificateException;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import org.junit.jupiter.api.Test;

class TlsTest {
  @Test
  void readsKeysInPkcs8() throws Exception {
    for (String algorithm : List.of("EC", "RSA", "Ed25519")) {
      KeyPair pair = generate(algorithm);
      byte[] encoded = pair.getPrivate().getEncoded();
      assertArrayEquals(encoded, Pem.key(pem("PRIVATE KEY", encoded), pair.getPublic()).getEncoded(), algorithm);
    }
  }

  @Test
  void readsKeysInTheOlderFormats() throws Exception {
    for (String algorithm : List.of("EC", "RSA")) {
      KeyPair pair = generate(algorithm);
      byte[] encoded = pair.getPrivate().getEncoded();
      // PKCS #8 has a header of a fixed size before the key in its older format.
      byte[] older = Arrays.copyOfRange(encoded, algorithm.equals("EC") ? 28 : 26, encoded.length);
      String text = "a comment\r\n" + pem(algorithm + " PRIVATE KEY", older);
      assertArrayEquals(encoded, Pem.key(text, pair.getPublic()).getEncoded(), algorithm);
    }
  }

  @Test
  void refusesTheKeyOfAnotherCertificate() throws Exception {
    String key = pem("PRIVATE KEY", generate("EC").getPrivate().getEncoded());
    var error = assertThrows(FolkmootException.class, () -> Tls.context(null, resource("client"), key));
    assertTrue(error.getMessage().contains("belongs to another certificate"), error.getMessage());
  }

  @Test
  void refusesAnEncryptedKey() throws Exception {
    KeyPair pair = generate("EC");
    String text = pem("ENCRYPTED PRIVATE KEY", pair.getPrivate().getEncoded());
    assertThrows(KeyException.class, () -> Pem.key(text, pair.getPublic()));
  }

  @Test
  void trustsOnlyTheServersOfItsAuthorities() throws Exception {
    checkServer(resource("ca"), "server");
    checkServer(resource("other-ca") + resource("ca"), "server");
    assertThrows(CertificateException.class, () -> checkServer(resource("other-ca"), "server"));
    var error = assertThrows(CertificateException.class, () -> checkServer(resource("ca"), "client"));
    assertTrue(error.getMessage().contains("lacks the name"), error.getMessage());
  }

  private static void checkServer(String authorities, String shown) throws GeneralSecurityException, IOException {
    Tls.trust(authorities).checkServerTrusted(Pem.certificates(resource(shown)), "UNKNOWN");
  }

  private static KeyPair generate(String algorithm) throws GeneralSecurityException {
    KeyPairGenerator generator = KeyPairGenerator.getInstance(algorithm);
    if (!algorithm.equals("Ed25519")) {
      generator.initialize(algorithm.equals("EC") ? 256 : 1024);
    }
    return generator.generateKeyPair();
  }

  private static String pem(String label, byte[] content) {
    String text = Base64.getMimeEncoder().encodeToString(content);
    return "-----BEGIN " + label + "-----\n" + text + "\n-----END " + label + "-----\n";
  }

  private static String resource(String name) throws IOException {
    try (InputStream file = TlsTest.class.getResourceAsStream("/certificates/" + name + ".pem")) {
      return new String(file.readAllBytes(), StandardCharsets.US_ASCII);
    }
  }
}
