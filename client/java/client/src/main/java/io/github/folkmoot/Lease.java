package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;

/** The moment at which work must begin to stop, and the one at which it must have stopped. */
record Lease(Moment jeopardy, Moment expiry) {
  /** Returns the lease in a response, or null. Its durations count from before the request was sent (rule R58). */
  static Lease parse(Response response) {
    JsonNode body = response.body();
    if (body.path("lease_ms").asLong() == 0) {
      return null;
    }
    Moment sent = response.sent();
    return new Lease(sent.plus(Json.millis(body, "jeopardy_ms")), sent.plus(Json.millis(body, "lease_ms")));
  }

  Lease orLater(Lease other) {
    return new Lease(jeopardy.orLater(other.jeopardy), expiry.orLater(other.expiry));
  }
}
