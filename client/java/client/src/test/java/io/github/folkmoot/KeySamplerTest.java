package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.Test;

class KeySamplerTest {
  private static final Partition ALL = new Partition(0, null, 0, -1);
  private static final long HOT = 0xAAAAAAAAAAAAAAAAL;

  @Test
  void samplesFollowTheQuantilesAndShowALateHeavyKey() {
    KeySampler sampler = new KeySampler();
    long[] hashes = new long[50_000];
    for (int i = 0; i < hashes.length; i++) {
      boolean isHot = i % 10 == 0 && i >= hashes.length / 2;
      // Half of the other keys crowd into the lowest 256th of all hashes.
      hashes[i] = isHot ? HOT : KeyHash.of("key " + i) >>> i % 2 * 8;
      sampler.record(hashes[i], 3);
    }
    List<KeySampler.Sample> samples = sampler.samples(ALL);
    assertEquals(KeySampler.SAMPLES_PER_RANGE, samples.size());
    double share = 0;
    for (KeySampler.Sample sample : samples) {
      share += (sample.before() + sample.weight()) / 1e9;
      long hash = Long.parseUnsignedLong(sample.hash(), 16);
      long upTo = Arrays.stream(hashes).filter(other -> Long.compareUnsigned(other, hash) <= 0).count();
      assertEquals((double) upTo / hashes.length, share, 0.015, sample.hash());
    }
    assertTrue(samples.stream().anyMatch(it -> it.hash().equals(Long.toHexString(HOT)) && it.weight() > 0.04e9));
  }

  @Test
  void oldWorkIsForgotten() {
    KeySampler sampler = new KeySampler();
    sampler.record(HOT, 1);
    assertEquals(1, sampler.samples(ALL).size());
    for (int report = 0; report < 4; report++) {
      sampler.age();
    }
    assertEquals(List.of(), sampler.samples(ALL));
  }
}
