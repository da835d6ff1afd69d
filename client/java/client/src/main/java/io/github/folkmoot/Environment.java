package io.github.folkmoot;

import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.dataformat.toml.TomlMapper;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Reads a configuration from variables and a context file, by the rules of {@link Config#fromEnvironment()}. */
final class Environment {
  private static final String ENDPOINTS = "FOLKMOOT_ENDPOINTS";
  private static final String CONTEXT = "FOLKMOOT_CONTEXT";
  private static final String CA = "FOLKMOOT_CA";
  private static final String CERTIFICATE = "FOLKMOOT_CERTIFICATE";
  private static final String KEY = "FOLKMOOT_KEY";
  private static final String TOKEN = "FOLKMOOT_TOKEN";

  private final Map<String, String> values;

  private Environment(Map<String, String> variables) {
    values = new HashMap<>(variables);
    values.values().removeIf(String::isBlank);
  }

  static Config read(Map<String, String> variables) {
    Environment environment = new Environment(variables);
    if (environment.needsContext()) {
      environment.completeFrom(environment.contextFile());
    }
    return environment.config();
  }

  private boolean needsContext() {
    if (!values.containsKey(ENDPOINTS)) {
      return true;
    }
    // The file's token must not reach an endpoint without TLS.
    boolean hasCredential = values.containsKey(KEY) || values.containsKey(TOKEN);
    return values.containsKey(CONTEXT) && !hasCredential && !values.get(ENDPOINTS).contains("http://");
  }

  private Path contextFile() {
    if (values.containsKey(CONTEXT)) {
      return path(CONTEXT);
    }
    String home = values.getOrDefault("HOME", System.getProperty("user.home"));
    Path file = Path.of(values.getOrDefault("XDG_CONFIG_HOME", home + "/.config"), "folkmoot", "context.toml");
    if (!Files.exists(file)) {
      throw Config.invalid("neither " + ENDPOINTS + " nor " + CONTEXT
          + " is set: for `folkmoot dev --http`, set the first to http://127.0.0.1:7201");
    }
    return file;
  }

  private void completeFrom(Path file) {
    JsonNode context = parse(file);
    JsonNode endpoints = context.get("endpoints");
    String listed = endpoints.isArray() ? String.join(",", Json.list(endpoints, JsonNode::asText)) : endpoints.asText();
    values.putIfAbsent(ENDPOINTS, listed);
    Map<String, String> files = values.containsKey(TOKEN)
        ? Map.of("ca", CA)
        : Map.of("ca", CA, "certificate", CERTIFICATE, "key", KEY);
    files.forEach((key, variable) -> {
      if (context.has(key)) {
        values.putIfAbsent(variable, file.resolveSibling(context.get(key).asText()).toString());
      }
    });
  }

  private static JsonNode parse(Path file) {
    try {
      JsonNode context = new TomlMapper().readTree(Credentials.readText(file));
      for (String key : List.of("endpoints", "ca", "key")) {
        if (!context.has(key)) {
          throw Config.invalid(file + " lacks `" + key + "`: add it");
        }
      }
      return context;
    } catch (JsonProcessingException e) {
      throw Config.invalid(file + " is not valid TOML: " + e.getOriginalMessage());
    }
  }

  private Config config() {
    List<String> endpoints = Arrays.stream(values.get(ENDPOINTS).split("[,\\s]")).filter(it -> !it.isEmpty()).toList();
    Config.Builder builder = Config.builder().endpoints(endpoints).authority(path(CA));
    if (values.containsKey(KEY) && Credentials.readText(path(KEY)).strip().startsWith("folkmoot_")) {
      return builder.tokenFile(path(KEY)).build();
    }
    String token = values.containsKey(TOKEN) ? values.get(TOKEN).strip() : null;
    return builder.certificate(path(CERTIFICATE), path(KEY)).token(token).build();
  }

  private Path path(String variable) {
    return values.containsKey(variable) ? Path.of(values.get(variable)) : null;
  }
}
