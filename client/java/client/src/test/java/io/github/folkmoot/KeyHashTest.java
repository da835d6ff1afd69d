package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;

class KeyHashTest {
  /** All clients share this file. Maven runs a test in the directory of its module. */
  private static final Path HASHES = Path.of("../../go/testdata/key_hashes.txt");

  @Test
  void keysOfAllLengthsHaveTheHashesOfTheCluster() throws IOException {
    List<String> rows = Files.readAllLines(HASHES).stream().filter(line -> !line.startsWith("#")).toList();
    assertFalse(rows.isEmpty());
    for (String row : rows) {
      String[] words = row.split(" ");
      byte[] key = new byte[Integer.parseInt(words[0])];
      for (int i = 0; i < key.length; i++) {
        key[i] = (byte) (((long) i * i + 7 * i + 3) % 251);
      }
      assertEquals(Long.parseUnsignedLong(words[1], 16), KeyHash.of(key), row);
    }
  }
}
