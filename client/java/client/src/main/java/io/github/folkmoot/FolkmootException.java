package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;

/** The failure of a request, or the reason why work must stop. Decide by its {@link #code()}, not by its message. */
public final class FolkmootException extends RuntimeException {
  private static final long serialVersionUID = 1L;

  private final String code;
  private final String reason;
  private final boolean retryable;
  private final boolean outcomeUnknown;
  private final TreeMap<String, String> details;

  /**
   * Creates an error that is not retryable, and whose outcome is known.
   *
   * @param code one of {@link Codes}, or that of a plugin
   * @param message what has happened, and what to do about it
   */
  public FolkmootException(String code, String message) {
    this(code, message, null);
  }

  FolkmootException(String code, String message, Throwable cause) {
    this(code, message, false, false, Map.of(), cause);
  }

  private FolkmootException(String code, String reason, boolean retryable, boolean outcomeUnknown,
      Map<String, String> details, Throwable cause) {
    // The message of a plugin's rejection begins with its code.
    super(String.valueOf(reason).startsWith(code + ": ") ? reason : reason + " (" + code + ")", cause);
    this.code = Objects.requireNonNull(code);
    this.reason = reason;
    this.retryable = retryable;
    this.outcomeUnknown = outcomeUnknown;
    this.details = new TreeMap<>(details);
  }

  /** Returns the error for a reply that does not have the expected form. Its call has taken effect. */
  public static FolkmootException badReply(String message) {
    return new FolkmootException(Codes.BAD_REPLY, message).asUnknown();
  }

  /** Returns an error for a static field. Its stack trace is empty, because it would show only the class's loading. */
  static FolkmootException constant(String code, String message) {
    FolkmootException error = new FolkmootException(code, message);
    error.setStackTrace(new StackTraceElement[0]);
    return error;
  }

  /** Reads the object {@code error} of a response. */
  static FolkmootException parse(JsonNode error) {
    Map<String, String> details = new TreeMap<>();
    error.path("details").properties().forEach(it -> details.put(it.getKey(), it.getValue().asText()));
    for (String key : new String[] {"index", "branch", "cause", "version"}) {
      if (error.hasNonNull(key)) {
        details.put(key, error.get(key).asText());
      }
    }
    return new FolkmootException(error.path("code").asText(Codes.BAD_REPLY), error.path("message").asText(),
        error.path("retryable").asBoolean(), error.path("outcome_unknown").asBoolean(), details, null);
  }

  /** Returns the error of a call that has stopped waiting. {@code last} is its latest failed attempt, or null. */
  static FolkmootException timeout(boolean mayHaveEffect, FolkmootException last) {
    String attempt = last == null ? "" : "; the last attempt: " + last.reason;
    if (mayHaveEffect) {
      String message = "the request has no answer in time, and may have taken effect" + attempt;
      return new FolkmootException(Codes.OUTCOME_UNKNOWN, message, last).asUnknown();
    }
    return new FolkmootException(Codes.NO_ANSWER, "the cluster has not answered in time" + attempt, last).asRetryable();
  }

  /** Returns the kind of the error: one of {@link Codes}, or a plugin's own code. */
  public String code() {
    return code;
  }

  /** Returns whether this is the error's code, or that of the operation that a transaction has failed at. */
  public boolean is(String otherCode) {
    return code.equals(otherCode) || code.equals(Codes.MULTI_REFUSED) && otherCode.equals(details.get("cause"));
  }

  /** Returns whether the same call can succeed later, and is safe to repeat. */
  public boolean retryable() {
    return retryable;
  }

  /** Returns whether the request may have taken effect, or may still do so. */
  public boolean outcomeUnknown() {
    return outcomeUnknown;
  }

  /**
   * Returns further facts, such as those of a plugin's rejection. {@code bad-version} has the node's {@code version}.
   * {@code multi-refused} has the {@code index} and the {@code cause} of the operation, and can have its
   * {@code branch}.
   */
  public Map<String, String> details() {
    return Map.copyOf(details);
  }

  /** Returns the message without the appended code. */
  String reason() {
    return reason;
  }

  FolkmootException asRetryable() {
    return new FolkmootException(code, reason, true, false, details, getCause());
  }

  FolkmootException asUnknown() {
    return new FolkmootException(code, reason, false, true, details, getCause());
  }

  /** Returns the same error with the caller's stack trace. */
  FolkmootException copy() {
    return new FolkmootException(code, reason, retryable, outcomeUnknown, details, getCause());
  }
}
