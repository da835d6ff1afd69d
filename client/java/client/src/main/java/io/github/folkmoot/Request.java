package io.github.folkmoot;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.List;

/** A request of the HTTP API. The body and the session's header can be null. */
record Request(String method, String route, JsonNode body, String session) {
  static Request call(String mount, String operation, Object argument, Guard... guards) {
    ObjectNode body = Json.withArgument(Json.object("operation", operation), argument);
    Json.withGuards(body, List.of(guards));
    return new Request("POST", Routes.node("/v1/call", Routes.checkMount(mount)), body, null);
  }
}
