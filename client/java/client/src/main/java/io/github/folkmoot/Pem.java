package io.github.folkmoot;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.security.GeneralSecurityException;
import java.security.KeyException;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.Signature;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Reads certificates and private keys in the format PEM (RFC 7468). */
final class Pem {
  private static final String CONTENT = "-----([A-Za-z0-9+/=\\s]+)-----END";
  private static final Pattern CERTIFICATE = Pattern.compile("-----BEGIN CERTIFICATE" + CONTENT);
  private static final Pattern KEY = Pattern.compile("-----BEGIN (EC |RSA )?PRIVATE KEY" + CONTENT);
  private static final byte[] VERSION_ZERO = {2, 1, 0};
  private static final int OCTET_STRING = 0x04;
  private static final int SEQUENCE = 0x30;

  private Pem() {}

  static X509Certificate[] certificates(String text) throws CertificateException {
    List<X509Certificate> all = new ArrayList<>();
    CertificateFactory factory = CertificateFactory.getInstance("X.509");
    for (Matcher block = CERTIFICATE.matcher(text); block.find();) {
      byte[] encoded = Base64.getMimeDecoder().decode(block.group(1));
      all.add((X509Certificate) factory.generateCertificate(new ByteArrayInputStream(encoded)));
    }
    if (all.isEmpty()) {
      throw new CertificateException("a file has no certificate in the format PEM");
    }
    return all.toArray(new X509Certificate[0]);
  }

  /** Returns the private key that belongs to a public one. It can be in PKCS #8, PKCS #1 or SEC 1. */
  static PrivateKey key(String text, PublicKey counterpart) throws GeneralSecurityException {
    Matcher block = KEY.matcher(text);
    if (!block.find()) {
      throw new KeyException("the key's file has no unencrypted private key in the format PEM");
    }
    byte[] encoded = Base64.getMimeDecoder().decode(block.group(2));
    if (block.group(1) != null) {
      // Java reads only PKCS #8, which wraps the older formats.
      encoded = element(SEQUENCE, VERSION_ZERO, algorithmIdentifier(counterpart), element(OCTET_STRING, encoded));
    }
    KeyFactory factory = KeyFactory.getInstance(counterpart.getAlgorithm());
    PrivateKey key = factory.generatePrivate(new PKCS8EncodedKeySpec(encoded));
    if (!arePair(key, counterpart)) {
      throw new KeyException("the key belongs to another certificate");
    }
    return key;
  }

  private static boolean arePair(PrivateKey key, PublicKey counterpart) throws GeneralSecurityException {
    Signature signature = Signature.getInstance(switch (key.getAlgorithm()) {
      case "EC" -> "SHA256withECDSA";
      case "RSA" -> "SHA256withRSA";
      default -> key.getAlgorithm();
    });
    signature.initSign(key);
    signature.update(VERSION_ZERO);
    byte[] signed = signature.sign();
    signature.initVerify(counterpart);
    signature.update(VERSION_ZERO);
    return signature.verify(signed);
  }

  /** Returns the first element within the DER of a public key. That of EC and RSA has less than 128 bytes. */
  private static byte[] algorithmIdentifier(PublicKey key) {
    byte[] encoded = key.getEncoded();
    int start = encoded[1] < 0 ? 2 + (encoded[1] & 0x7f) : 2;
    return Arrays.copyOfRange(encoded, start, start + 2 + encoded[start + 1]);
  }

  /** Returns an element of DER, whose length must have the shortest form. */
  private static byte[] element(int tag, byte[]... parts) {
    int length = Arrays.stream(parts).mapToInt(part -> part.length).sum();
    ByteArrayOutputStream out = new ByteArrayOutputStream();
    out.write(tag);
    int lengthBytes = length < 0x100 ? 1 : 2;
    if (length >= 0x80) {
      out.write(0x80 | lengthBytes);
    }
    out.write(ByteBuffer.allocate(Integer.BYTES).putInt(length).array(), Integer.BYTES - lengthBytes, lengthBytes);
    Arrays.stream(parts).forEach(out::writeBytes);
    return out.toByteArray();
  }
}
