package io.github.folkmoot;

import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.core.StreamReadConstraints;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import com.fasterxml.jackson.databind.cfg.JsonNodeFeature;
import com.fasterxml.jackson.databind.json.JsonMapper;
import com.fasterxml.jackson.databind.node.BinaryNode;
import com.fasterxml.jackson.databind.node.MissingNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Optional;
import java.util.function.Function;

/** The forms of values in the HTTP API. */
final class Json {
  /** Servers pass on any JSON of other programs. One value beyond a limit would make a whole response unreadable. */
  private static final StreamReadConstraints NO_LIMITS = StreamReadConstraints.builder()
      .maxNumberLength(Integer.MAX_VALUE).maxNameLength(Integer.MAX_VALUE).maxNestingDepth(Integer.MAX_VALUE).build();
  static final ObjectMapper MAPPER = JsonMapper.builder(JsonFactory.builder().streamReadConstraints(NO_LIMITS).build())
      .disable(JsonNodeFeature.STRIP_TRAILING_BIGDECIMAL_ZEROES).build();
  private static final ObjectReader EXACT = MAPPER.reader(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS);

  private Json() {}

  /** Returns an object with these keys, except those whose value is null. */
  static ObjectNode object(Object... keysAndValues) {
    ObjectNode object = MAPPER.createObjectNode();
    for (int i = 0; i < keysAndValues.length; i += 2) {
      if (keysAndValues[i + 1] != null) {
        object.set((String) keysAndValues[i], tree(keysAndValues[i + 1]));
      }
    }
    return object;
  }

  /** Converts a value. The result is a copy, because a request can outlast its call. */
  static JsonNode tree(Object value) {
    try {
      return switch (value) {
        case JsonNode node -> node.deepCopy();
        case String text -> MAPPER.getNodeFactory().textNode(text);
        case null, default -> MAPPER.valueToTree(value);
      };
    } catch (IllegalArgumentException e) {
      throw new FolkmootException(Codes.BAD_ARGUMENTS, "JSON cannot represent a value: " + e.getMessage(), e);
    }
  }

  /** Returns a missing node if the bytes are not JSON. */
  static JsonNode parse(byte[] bytes) {
    // Only the second reader accepts an exponent beyond the range of BigDecimal.
    return parse(EXACT, bytes).or(() -> parse(MAPPER.reader(), bytes)).orElse(MissingNode.getInstance());
  }

  private static Optional<JsonNode> parse(ObjectReader reader, byte[] bytes) {
    try {
      return Optional.of(reader.readTree(bytes));
    } catch (IOException | NumberFormatException _) {
      return Optional.empty();
    }
  }

  static byte[] bytes(JsonNode value) {
    try {
      return MAPPER.writeValueAsBytes(value);
    } catch (JsonProcessingException e) {
      throw new FolkmootException(Codes.BAD_ARGUMENTS, "JSON cannot represent a value: " + e.getMessage(), e);
    }
  }

  static <T> List<T> list(JsonNode array, Function<JsonNode, T> convert) {
    List<T> items = new ArrayList<>();
    array.forEach(item -> items.add(convert.apply(item)));
    return List.copyOf(items);
  }

  static Duration millis(JsonNode object, String key) {
    return Duration.ofMillis(object.path(key).asLong());
  }

  /** Returns the bytes in {@code data} or {@code data_hex}. */
  static byte[] data(JsonNode object) {
    if (object.hasNonNull("data_hex")) {
      return HexFormat.of().parseHex(object.get("data_hex").asText());
    }
    return object.path("data").asText("").getBytes(StandardCharsets.UTF_8);
  }

  static ObjectNode withData(ObjectNode object, byte[] data) {
    String text = plainText(data);
    return text == null ? object.put("data_hex", HexFormat.of().formatHex(data)) : object.put("data", text);
  }

  static ObjectNode withGuards(ObjectNode object, List<Guard> guards) {
    for (Guard guard : guards) {
      object.withArrayProperty("guards").addObject().put("path", guard.path()).put("token", guard.token());
    }
    return object;
  }

  /** Adds the argument of a call, which can be null. */
  static ObjectNode withArgument(ObjectNode call, Object argument) {
    if (argument instanceof byte[] data) {
      return withData(call, data);
    }
    return argument == null ? call : call.set("argument", tree(argument));
  }

  /** Returns a plugin's reply in the result of a call. */
  static JsonNode reply(JsonNode result) {
    return result.has("reply") ? result.get("reply") : new BinaryNode(data(result));
  }

  private static String plainText(byte[] data) {
    try {
      String text = StandardCharsets.UTF_8.newDecoder().decode(ByteBuffer.wrap(data)).toString();
      // JSON needs six bytes for a control character, so a large value could exceed the limit of a body.
      return text.chars().anyMatch(it -> it < ' ' && it != '\n' && it != '\t') ? null : text;
    } catch (CharacterCodingException _) {
      return null;
    }
  }
}
