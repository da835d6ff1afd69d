package io.github.folkmoot;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.security.NoSuchAlgorithmException;
import java.security.SecureRandom;
import java.util.function.BooleanSupplier;
import javax.net.ssl.KeyManager;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLContextSpi;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLServerSocketFactory;
import javax.net.ssl.SSLSessionContext;
import javax.net.ssl.SSLSocketFactory;
import javax.net.ssl.TrustManager;

/**
 * A context of TLS that marks the handshakes of a client with a live session. A busy server handles such handshakes
 * first, so that a flood of new clients cannot cost the session its lease.
 *
 * <p>The mark is an ALPN name. HttpClient drops the names from the parameters of its builder, and overwrites those of
 * a new engine. So only an engine that changes the parameters as it receives them can set names: {@link MarkedEngine}.
 */
final class MarkingContext extends SSLContextSpi {
  private final SSLContext context;
  private final BooleanSupplier hasLiveSession;

  private MarkingContext(SSLContext context, BooleanSupplier hasLiveSession) {
    this.context = context;
    this.hasLiveSession = hasLiveSession;
  }

  /** Wraps a context. If {@code tls} is null, this wraps the default context of the JVM. */
  static SSLContext around(SSLContext tls, BooleanSupplier hasLiveSession) {
    SSLContext context = tls == null ? defaultContext() : tls;
    return new SSLContext(new MarkingContext(context, hasLiveSession), context.getProvider(), context.getProtocol()) {};
  }

  /** Loads the default context. If HttpClient gets no context, it does the same, even for plain HTTP. */
  private static SSLContext defaultContext() {
    try {
      return SSLContext.getDefault();
    } catch (NoSuchAlgorithmException e) {
      // HttpClient throws this type too. Transport catches it, and fails only the attempt.
      throw new UncheckedIOException(new IOException(e));
    }
  }

  /** Decides on the mark for one connection, because a pool outlasts sessions. Tunnels of proxies use this too. */
  @Override
  protected SSLEngine engineCreateSSLEngine(String host, int port) {
    SSLEngine engine = context.createSSLEngine(host, port);
    return hasLiveSession.getAsBoolean() ? new MarkedEngine(engine) : engine;
  }

  /** Returns an engine without the mark. HttpClient does not call this, because it always names the host. */
  @Override
  protected SSLEngine engineCreateSSLEngine() {
    return context.createSSLEngine();
  }

  @Override
  protected void engineInit(KeyManager[] keys, TrustManager[] trust, SecureRandom random) {
    throw new UnsupportedOperationException("the wrapped context is initialised already");
  }

  @Override
  protected SSLSocketFactory engineGetSocketFactory() {
    return context.getSocketFactory();
  }

  @Override
  protected SSLServerSocketFactory engineGetServerSocketFactory() {
    return context.getServerSocketFactory();
  }

  @Override
  protected SSLSessionContext engineGetServerSessionContext() {
    return context.getServerSessionContext();
  }

  @Override
  protected SSLSessionContext engineGetClientSessionContext() {
    return context.getClientSessionContext();
  }

  /** Returns the parameters from which HttpClient takes the versions of TLS and the cipher suites. */
  @Override
  protected SSLParameters engineGetDefaultSSLParameters() {
    return context.getDefaultSSLParameters();
  }

  @Override
  protected SSLParameters engineGetSupportedSSLParameters() {
    return context.getSupportedSSLParameters();
  }
}
