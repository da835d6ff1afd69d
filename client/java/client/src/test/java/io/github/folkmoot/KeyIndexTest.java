package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import org.junit.jupiter.api.Test;

class KeyIndexTest {
  private static final Partition LOW = new Partition(1, null, 0, 99);
  /** It crosses the hash at which a signed comparison goes wrong. */
  private static final Partition MIDDLE = new Partition(2, null, 100, -100);
  private static final Partition HIGH = new Partition(3, null, -99, -1);
  private static final Partition ALL = new Partition(4, null, 0, -1);

  @Test
  void hashesAreUnsignedAndGapsHaveNoPartition() {
    KeyIndex index = new KeyIndex();
    List.of(HIGH, LOW, MIDDLE).forEach(index::add);
    assertEquals(MIDDLE, index.find("", Long.MIN_VALUE));
    assertEquals(HIGH, index.find("", -1));
    assertEquals(List.of(MIDDLE, HIGH), index.sharingKeysWith(new Partition(5, null, 200, -99)));
    index.remove(MIDDLE);
    assertNull(index.find("", 100));
    assertEquals(List.of(), index.sharingKeysWith(MIDDLE));
  }

  @Test
  void theRemovalOfAFormerPartitionKeepsItsSuccessor() {
    KeyIndex index = new KeyIndex();
    Partition named = new Partition(6, "eu", 0, 0);
    List.of(LOW, named).forEach(index::add);
    List.of(ALL, new Partition(5, "eu", 0, 0)).forEach(index::remove);
    assertEquals(LOW, index.find("", 0));
    assertEquals(named, index.find("eu", 100));
  }

  @Test
  void partsWithAGapDoNotCoverARange() {
    assertTrue(ALL.isCoveredBy(List.of(LOW, MIDDLE, HIGH)));
    assertTrue(MIDDLE.isCoveredBy(List.of(ALL)));
    assertFalse(ALL.isCoveredBy(List.of(LOW, HIGH)));
    assertFalse(ALL.isCoveredBy(List.of(LOW, MIDDLE)));
    assertFalse(ALL.isCoveredBy(List.of(MIDDLE, HIGH)));
    assertFalse(ALL.isCoveredBy(List.of()));
  }
}
