package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;

/**
 * The result of one attempt at a request.
 *
 * @param server the place of its endpoint in {@link Servers}, or -1 if it has none
 * @param sent a moment before the request was sent
 * @param status the HTTP status, or 0 if no whole response has arrived
 * @param error null after a success
 * @param isStale whether the server has no leader, so that its data can have any age
 */
record Response(int server, Moment sent, int status, JsonNode body, FolkmootException error, boolean isStale) {
  Response(int server, Moment sent, int status, JsonNode body, FolkmootException error) {
    this(server, sent, status, body, error, false);
  }

  /** Returns whether the request had no effect, and would be refused again. */
  boolean isRefusal() {
    return status >= 300 && status < 500 && !error.retryable();
  }

  /** Returns whether the authentication or the handshake has failed, so that the request was not executed. */
  boolean mayNeedOtherCredentials() {
    return status == 401 || status == 0 && !error.retryable();
  }

  /** Returns whether the refusal concerns the credential. */
  boolean isDenial() {
    return (status == 401 || status == 403) && !error.is(Codes.BAD_REPLY);
  }
}
