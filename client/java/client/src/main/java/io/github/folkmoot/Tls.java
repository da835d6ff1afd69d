package io.github.folkmoot;

import java.io.IOException;
import java.net.Socket;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.util.Collection;
import java.util.List;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509ExtendedTrustManager;
import javax.net.ssl.X509TrustManager;

/** Builds the context of TLS from PEM texts. */
final class Tls {
  /** The name in the certificates that the cluster's own authority issues to servers. */
  private static final String SERVER_NAME = "server.folkmoot.internal";
  /** The type of a DNS name among the alternative names of a certificate (RFC 5280). */
  private static final int DNS_NAME = 2;

  private Tls() {}

  /** Without an authority, the context trusts those of the system. Without a key, it shows no certificate. */
  static SSLContext context(String authority, String certificate, String key) {
    try {
      SSLContext context = SSLContext.getInstance("TLS");
      TrustManager[] trust = authority == null ? null : new TrustManager[] {trust(authority)};
      context.init(key == null ? null : identity(certificate, key), trust, null);
      return context;
    } catch (GeneralSecurityException | IOException | IllegalArgumentException e) {
      String message = "cannot use the authority, the certificate and the key: " + e.getMessage();
      throw new FolkmootException(Codes.CONFIGURATION, message, e);
    }
  }

  static X509TrustManager trust(String authority) throws GeneralSecurityException, IOException {
    KeyStore store = emptyStore();
    for (X509Certificate certificate : Pem.certificates(authority)) {
      store.setCertificateEntry("authority-" + store.size(), certificate);
    }
    TrustManagerFactory factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    factory.init(store);
    return new ClusterTrust((X509TrustManager) factory.getTrustManagers()[0]);
  }

  private static KeyManager[] identity(String certificate, String key) throws GeneralSecurityException, IOException {
    X509Certificate[] chain = Pem.certificates(certificate);
    char[] noPassword = {};
    KeyStore store = emptyStore();
    store.setKeyEntry("client", Pem.key(key, chain[0].getPublicKey()), noPassword, chain);
    KeyManagerFactory factory = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
    factory.init(store, noPassword);
    return factory.getKeyManagers();
  }

  private static KeyStore emptyStore() throws GeneralSecurityException, IOException {
    // The store stays in memory, so the slow encryption of PKCS #12 would protect nothing.
    KeyStore store = KeyStore.getInstance("JKS");
    store.load(null, null);
    return store;
  }

  /** Requires the name of the cluster's servers in place of the endpoint's host. Clients have the same authority. */
  private static final class ClusterTrust extends X509ExtendedTrustManager {
    private final X509TrustManager authorities;

    ClusterTrust(X509TrustManager authorities) {
      this.authorities = authorities;
    }

    @Override
    public void checkServerTrusted(X509Certificate[] chain, String type) throws CertificateException {
      authorities.checkServerTrusted(chain, type);
      Collection<List<?>> names = chain[0].getSubjectAlternativeNames();
      if (names == null || !names.contains(List.of(DNS_NAME, SERVER_NAME))) {
        throw new CertificateException("the certificate lacks the name " + SERVER_NAME);
      }
    }

    @Override
    public void checkServerTrusted(X509Certificate[] chain, String type, SSLEngine engine) throws CertificateException {
      checkServerTrusted(chain, type);
    }

    @Override
    public void checkServerTrusted(X509Certificate[] chain, String type, Socket socket) throws CertificateException {
      checkServerTrusted(chain, type);
    }

    @Override
    public void checkClientTrusted(X509Certificate[] chain, String type) throws CertificateException {
      throw new CertificateException("this context is only for clients");
    }

    @Override
    public void checkClientTrusted(X509Certificate[] chain, String type, SSLEngine engine) throws CertificateException {
      checkClientTrusted(chain, type);
    }

    @Override
    public void checkClientTrusted(X509Certificate[] chain, String type, Socket socket) throws CertificateException {
      checkClientTrusted(chain, type);
    }

    @Override
    public X509Certificate[] getAcceptedIssuers() {
      return authorities.getAcceptedIssuers();
    }
  }
}
