package io.github.folkmoot;

import java.io.InterruptedIOException;
import java.net.SocketTimeoutException;
import java.nio.channels.ClosedByInterruptException;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CancellationException;
import java.util.stream.Stream;

/** Decides whether and when another attempt can cure an error. A program can wrap errors in its own. */
final class Cures {
  private static final int CAUSES_MAX = 32;

  private Cures() {}

  /** Returns the first error of a type among an error and its causes, or null. */
  static <T extends Throwable> T find(Throwable error, Class<T> type) {
    return chain(error).filter(type::isInstance).map(type::cast).findFirst().orElse(null);
  }

  /** Returns whether this is an error with which an interruption ends a wait. */
  static boolean isInterruption(Throwable error) {
    return chain(error).anyMatch(it -> switch (it) {
      case InterruptedException _, ClosedByInterruptException _, CancellationException _ -> true;
      case InterruptedIOException _ -> !(it instanceof SocketTimeoutException);
      default -> false;
    });
  }

  /** Returns whether time or a new session can cure the error. */
  static boolean passesByItself(Throwable error) {
    FolkmootException known = find(error, FolkmootException.class);
    if (known == null) {
      return isInterruption(error);
    }
    // An unreadable reply has an unknown outcome too, but would be unreadable again.
    boolean lacksReply = known.outcomeUnknown() && !known.is(Codes.BAD_REPLY);
    return known.retryable() || lacksReply || hasCure(known, Codes.Cure.BY_NEW_SESSION);
  }

  /** Returns whether another attempt can succeed without a change of the program. */
  static boolean isCurable(Throwable error) {
    FolkmootException known = find(error, FolkmootException.class);
    return passesByItself(error) || known != null && hasCure(known, Codes.Cure.BY_OPERATOR);
  }

  private static boolean hasCure(FolkmootException error, Codes.Cure cure) {
    List<String> codes = List.of(error.code(), error.details().getOrDefault("cause", ""));
    return codes.stream().anyMatch(code -> error.is(code) && Codes.CURES.get(code) == cure);
  }

  private static Stream<Throwable> chain(Throwable error) {
    return Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(CAUSES_MAX);
  }

  /** The pauses between the attempts of a service, a local copy or a client's lock. */
  static final class Pauses {
    /** An operator takes long, and the handshakes of a refused fleet would overload the servers meanwhile. */
    private static final Duration FOR_OPERATOR = Duration.ofSeconds(30);
    /** After an attempt that has lasted so long, the pauses are short again. */
    private static final Duration STEADY = Duration.ofSeconds(30);

    private final Backoff backoff = new Backoff(Duration.ofMillis(100), Duration.ofSeconds(4));

    /** Returns the moment for the next attempt. */
    Moment next(Moment attemptBegan, Throwable error) {
      if (attemptBegan.plus(STEADY).hasPassed()) {
        backoff.reset();
      }
      return Moment.after(passesByItself(error) ? backoff.next() : backoff.next(FOR_OPERATOR));
    }
  }
}
