package io.github.folkmoot;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import javax.net.ssl.SSLContext;
import org.slf4j.event.Level;

/** The certificates and the token of a client. Their files are read again, so that a renewal needs no restart. */
final class Credentials {
  private static final Duration READ_EVERY = Duration.ofSeconds(1);
  private static final int FAILURES_BEFORE_WARNING = 10;

  /** Each part is null if it is not configured. */
  record Current(SSLContext tls, String token) {}

  private final Config config;
  private List<String> pemTexts;
  private Current current;
  private Moment nextRead;
  private long failures;

  Credentials(Config config) {
    this.config = config;
    current = new Current(config.sslContext(), config.token());
    read();
  }

  static boolean fitsHeader(String token) {
    return token.matches("[!-~]+");
  }

  /** Returns the text of a file, or null for null. */
  static String readText(Path file) {
    try {
      return file == null ? null : new String(Files.readAllBytes(file), StandardCharsets.UTF_8).replace("\uFEFF", "");
    } catch (IOException e) {
      throw new FolkmootException(Codes.CONFIGURATION, "cannot read " + file + ": " + e, e);
    }
  }

  synchronized Current current() {
    return nextRead.hasPassed() ? readAgain() : current;
  }

  /** Returns the credentials that the files have now, or the former ones if the files are unusable. */
  synchronized Current readAgain() {
    try {
      read();
      failures = 0;
    } catch (FolkmootException e) {
      // During a renewal, a file can be missing, or the key can belong to another certificate.
      Client.LOG.atLevel(++failures == FAILURES_BEFORE_WARNING ? Level.WARN : Level.DEBUG)
          .log("keeping the former credentials: {}", e.getMessage());
    }
    return current;
  }

  private void read() {
    nextRead = Moment.after(READ_EVERY);
    String token = config.tokenFile() == null ? current.token() : readToken(config.tokenFile());
    List<String> texts =
        Arrays.asList(readText(config.authority()), readText(config.certificate()), readText(config.key()));
    boolean hasFiles = config.authority() != null || config.key() != null;
    boolean isRenewed = hasFiles && !texts.equals(pemTexts);
    current = new Current(isRenewed ? Tls.context(texts.get(0), texts.get(1), texts.get(2)) : current.tls(), token);
    pemTexts = texts;
  }

  private static String readToken(Path file) {
    String token = readText(file).strip();
    if (!fitsHeader(token)) {
      throw new FolkmootException(Codes.CONFIGURATION, file + " has no token: create one with `folkmoot auth token`");
    }
    return token;
  }
}
