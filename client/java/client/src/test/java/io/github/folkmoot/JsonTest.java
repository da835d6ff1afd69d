package io.github.folkmoot;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.math.BigDecimal;
import java.util.List;
import org.junit.jupiter.api.Test;

class JsonTest {
  @Test
  void noItemMakesAResponseUnreadable() {
    List<String> items = List.of("9".repeat(2000), "{\"" + "k".repeat(60_000) + "\": 1}",
        "[".repeat(30_000) + "]".repeat(30_000), "1e99999999999");
    for (String item : items) {
      assertEquals(7, Json.parse(("{\"item\": " + item + ", \"seen\": 7}").getBytes(UTF_8)).path("seen").asInt());
    }
  }

  @Test
  void aDecimalKeepsAllItsDigits() {
    for (String text : List.of("12345678901234567.89", "100.00", "1E+400")) {
      BigDecimal number = new BigDecimal(text);
      assertEquals(number, Json.MAPPER.convertValue(Json.parse(Json.bytes(Json.tree(number))), BigDecimal.class));
    }
  }

  @Test
  void otherBytesAreAMissingNode() {
    assertTrue(Json.parse(new byte[0]).isMissingNode());
    assertTrue(Json.parse("<html>".getBytes(UTF_8)).isMissingNode());
  }
}
