package io.github.folkmoot;

import java.net.URI;
import java.net.URISyntaxException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import javax.net.ssl.SSLContext;

/** The settings of a {@link Client}. They cannot change: derive others with {@link #toBuilder()}. */
public final class Config {
  private final Builder settings;

  private Config(Builder settings) {
    this.settings = settings;
  }

  /** Returns a builder with the defaults. Only the endpoints are required. */
  public static Builder builder() {
    return new Builder();
  }

  /**
   * Reads {@code FOLKMOOT_ENDPOINTS}, a list with commas, and {@code FOLKMOOT_CA}, {@code FOLKMOOT_CERTIFICATE},
   * {@code FOLKMOOT_KEY} and {@code FOLKMOOT_TOKEN}. The key's file can hold a token.
   *
   * <p>Without endpoints, it takes all missing settings from the context file that {@code FOLKMOOT_CONTEXT} names, or
   * else from the user's. With endpoints, it reads only a named file, and only if they use TLS and no variable has a
   * credential.
   */
  public static Config fromEnvironment() {
    return Environment.read(System.getenv());
  }

  /** Reads a context file, such as the one of {@code folkmoot certificate client}. Its endpoints must serve HTTPS. */
  public static Config fromContext(Path file) {
    return Environment.read(Map.of("FOLKMOOT_CONTEXT", file.toString()));
  }

  /** Returns a builder that begins with these settings. */
  public Builder toBuilder() {
    return settings.copy();
  }

  /** Returns the URLs of the servers. */
  public List<String> endpoints() {
    return settings.endpoints;
  }

  /** Returns the silence after which the cluster ends a session. */
  public Duration sessionTimeout() {
    return settings.sessionTimeout;
  }

  /** Returns the limit for the opening of a session. */
  public Duration connectTimeout() {
    return settings.connectTimeout;
  }

  /** Returns the limit for a request with its repetitions. */
  public Duration requestTimeout() {
    return settings.requestTimeout;
  }

  /** Returns the time for which a shutdown waits for the cluster. */
  public Duration shutdownTimeout() {
    return settings.shutdownTimeout;
  }

  /** Returns whether work that outlasts its lease ends the process. */
  public boolean exitOnOverrun() {
    return settings.exitOnOverrun;
  }

  /** Returns whether the client adds the other servers of the cluster to its endpoints. */
  public boolean learnServers() {
    return settings.learnServers;
  }

  Path authority() {
    return settings.authority;
  }

  Path certificate() {
    return settings.certificate;
  }

  Path key() {
    return settings.key;
  }

  String token() {
    return settings.token;
  }

  Path tokenFile() {
    return settings.tokenFile;
  }

  SSLContext sslContext() {
    return settings.sslContext;
  }

  static FolkmootException invalid(String message) {
    return new FolkmootException(Codes.CONFIGURATION, message);
  }

  /** Collects the settings. The client reads its files again each second, so it uses renewed ones. */
  public static final class Builder {
    private List<String> endpoints = List.of();
    private Path authority;
    private Path certificate;
    private Path key;
    private String token;
    private Path tokenFile;
    private SSLContext sslContext;
    private Duration sessionTimeout = Duration.ofSeconds(10);
    private Duration connectTimeout = Duration.ofSeconds(10);
    private Duration requestTimeout = Duration.ofSeconds(30);
    private Duration shutdownTimeout = Duration.ofSeconds(5);
    private boolean exitOnOverrun;
    private boolean learnServers;

    private Builder() {}

    /**
     * Sets the HTTP listeners of the servers, such as {@code https://db-1:7201} or {@code http://127.0.0.1:7201}. An
     * endpoint without a scheme uses TLS. One address of a load balancer is enough.
     */
    public Builder endpoints(String... urls) {
      return endpoints(List.of(urls));
    }

    /** Does the same as {@link #endpoints(String...)}. */
    public Builder endpoints(List<String> urls) {
      endpoints = urls.stream().map(Builder::normalise).toList();
      return this;
    }

    /**
     * Trusts only the cluster's own authority, in a file such as {@code ca.pem}. The servers must then show their own
     * certificates. By default, they need ones for their host names that the system trusts.
     */
    public Builder authority(Path file) {
      authority = file;
      return this;
    }

    /** Sets the PEM files of the client's certificate and of its private key. */
    public Builder certificate(Path certificateFile, Path keyFile) {
      certificate = certificateFile;
      key = keyFile;
      return this;
    }

    /** Sets a bearer token of {@code folkmoot auth token}, in place of a certificate. */
    public Builder token(String text) {
      if (text != null && !Credentials.fitsHeader(text)) {
        throw invalid("the token is empty, or contains a space or a line break: remove that");
      }
      token = text;
      return this;
    }

    /** Sets a file with a bearer token. */
    public Builder tokenFile(Path file) {
      tokenFile = file;
      return this;
    }

    /** Sets your own context of TLS, such as one from a key store, in place of PEM files. */
    public Builder sslContext(SSLContext context) {
      sslContext = context;
      return this;
    }

    /** Sets the silence after which the cluster ends a session. The default is 10 s. */
    public Builder sessionTimeout(Duration timeout) {
      sessionTimeout = check(timeout);
      return this;
    }

    /** Limits the opening of a session. The default is 10 s. */
    public Builder connectTimeout(Duration timeout) {
      connectTimeout = check(timeout);
      return this;
    }

    /**
     * Limits each request with its repetitions, but neither a wait in the cluster, such as that for a lock, nor a
     * response that is arriving. The default is 30 s.
     */
    public Builder requestTimeout(Duration timeout) {
      requestTimeout = check(timeout);
      return this;
    }

    /**
     * Limits how long a whole shutdown waits for the cluster, as for acknowledgements, releases and closes. The time of
     * your work does not count. The sessions are then left to expire. The default is 5 s.
     */
    public Builder shutdownTimeout(Duration timeout) {
      shutdownTimeout = check(timeout);
      return this;
    }

    /**
     * Halts the process with status 70, without its shutdown hooks, if the work of a service or on a partition outlasts
     * its lease. By default, the client only logs an error.
     */
    public Builder exitOnOverrun(boolean exits) {
      exitOnOverrun = exits;
      return this;
    }

    /**
     * Adds the other servers of the cluster to the endpoints, also those that join later. This suits clients that can
     * reach the addresses that the servers advertise, and is off by default. Without TLS, any listener at such an
     * address gets the client's token.
     */
    public Builder learnServers(boolean learns) {
      learnServers = learns;
      return this;
    }

    /** Checks the settings, and returns them. */
    public Config build() {
      if (endpoints.isEmpty()) {
        throw invalid("the configuration has no endpoints: name the servers, such as http://127.0.0.1:7201");
      }
      if (token != null && tokenFile != null) {
        throw invalid("the configuration has both a token and a token file: remove one");
      }
      if ((certificate == null) != (key == null)) {
        throw invalid("the configuration has only one of a certificate and its key: name both files");
      }
      if (sslContext != null && (authority != null || key != null)) {
        throw invalid("the configuration has both an SSLContext and PEM files: remove one");
      }
      return new Config(copy());
    }

    private Builder copy() {
      return new Builder().endpoints(endpoints).authority(authority).certificate(certificate, key).token(token)
          .tokenFile(tokenFile).sslContext(sslContext).sessionTimeout(sessionTimeout).connectTimeout(connectTimeout)
          .requestTimeout(requestTimeout).shutdownTimeout(shutdownTimeout).exitOnOverrun(exitOnOverrun)
          .learnServers(learnServers);
    }

    private static Duration check(Duration timeout) {
      if (timeout.compareTo(Duration.ofMillis(1)) < 0) {
        throw invalid("invalid timeout " + timeout + ": choose at least a millisecond");
      }
      return timeout;
    }

    private static String normalise(String endpoint) {
      String url = endpoint.contains("://") ? endpoint : "https://" + endpoint;
      if (!isPlainUrl(url)) {
        throw invalid("invalid endpoint \"" + endpoint + "\": write https://HOST:PORT or http://HOST:PORT");
      }
      // `folkmoot dev` prints the address with /v1.
      return url.replaceFirst("(/v1)?/*$", "");
    }

    static boolean isPlainUrl(String url) {
      try {
        URI parsed = new URI(url);
        return url.matches("https?://[^?#@]+") && parsed.getHost() != null && parsed.getPort() <= 0xffff;
      } catch (URISyntaxException _) {
        return false;
      }
    }
  }
}
