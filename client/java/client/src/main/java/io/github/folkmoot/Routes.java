package io.github.folkmoot;

import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.util.StringJoiner;

/** The paths and queries of requests. */
final class Routes {
  private Routes() {}

  /** Encodes text for any part of a URL. It keeps slashes. */
  static String encode(String text) {
    return URLEncoder.encode(text, StandardCharsets.UTF_8).replace("+", "%20").replace("%2F", "/");
  }

  /** Refuses a path that would name another node after its way through a URL or JSON. The cluster checks the rest. */
  static String checkPath(String path) {
    boolean isAmbiguous = path.contains("//") || (path + "/").contains("/./") || (path + "/").contains("/../");
    if (!path.startsWith("/") || isAmbiguous || !StandardCharsets.UTF_8.newEncoder().canEncode(path)) {
      throw new FolkmootException(Codes.BAD_PATH, "invalid path \"" + path + "\": write one such as /app/config");
    }
    return path;
  }

  static String checkMount(String mount) {
    return checkPath(mount.endsWith("/") ? mount.substring(0, mount.length() - 1) : mount);
  }

  /** Returns the route of a node, with the parameters whose value is not null. */
  static String node(String prefix, String path, Object... namesAndValues) {
    StringJoiner query = new StringJoiner("&", "?", "").setEmptyValue("");
    for (int i = 0; i < namesAndValues.length; i += 2) {
      if (namesAndValues[i + 1] != null) {
        query.add(namesAndValues[i] + "=" + encode(namesAndValues[i + 1].toString()));
      }
    }
    return prefix + encode(checkPath(path)) + query;
  }
}
