package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;

/**
 * The entry of a wish in a response.
 *
 * @param lease that of the response, or null
 */
record News(JsonNode json, Lease lease) {
  String state() {
    return json.path("state").asText();
  }

  /** Returns the status that an ordinary request would have got, or 0 unless a step has a result. */
  int status() {
    return json.path("status").asInt();
  }

  JsonNode body() {
    return json.path("body");
  }

  /** Returns the refusal of a step, or null. */
  FolkmootException error() {
    return status() >= 300 ? FolkmootException.parse(body().path("error")) : null;
  }
}
