package io.github.folkmoot;

import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.NavigableMap;
import java.util.TreeMap;
import java.util.concurrent.ThreadLocalRandom;

/**
 * A summary of a member's load over the hashes of its ranges. Its user must synchronise.
 *
 * <p>When it is full, it joins light neighbours: one gets the weight of both, with a probability in proportion to its
 * own. So the weight of every range stays right on average, and a heavy key is never joined.
 */
final class KeySampler {
  /** The servers' limit. */
  static final int SAMPLES_PER_RANGE = 64;
  private static final int POINTS_MAX = 2048;
  /** A joined point has at most this share of all weight, which frees at least half of the points. */
  private static final double JOINED_SHARE = 1.0 / 512;
  /** The sum of the weights in the samples of a range. */
  private static final double SCALE = 1e9;

  /** A hash with its own weight, and the weight of the hashes since the previous sample. */
  record Sample(String hash, long weight, long before) {}

  /** The load at a hash. {@code weight} includes the neighbours that the point stands for, and {@code own} does not. */
  private record Point(long hash, double weight, double own) {
    Point plus(Point other) {
      return new Point(hash, weight + other.weight, own + other.own);
    }
  }

  private final NavigableMap<Long, Point> points = new TreeMap<>(Long::compareUnsigned);

  void record(long hash, long cost) {
    if (cost > 0) {
      points.merge(hash, new Point(hash, cost, cost), Point::plus);
    }
    if (points.size() > POINTS_MAX) {
      joinNeighbours();
    }
  }

  /** Returns the quantiles of a range, or none if it has too few points to describe it. */
  List<Sample> samples(Partition range) {
    var inside = points.subMap(range.first(), true, range.last(), true);
    double total = weightIn(inside);
    List<Sample> samples = new ArrayList<>();
    if (total < weightIn(points) * 4 * JOINED_SHARE) {
      return samples;
    }
    int pointsLeft = inside.size();
    double sum = 0;
    for (Point point : inside.values()) {
      sum += point.weight;
      boolean restFits = samples.size() + pointsLeft-- <= SAMPLES_PER_RANGE;
      if (restFits || sum >= total / (SAMPLES_PER_RANGE - 1)) {
        String hash = HexFormat.of().toHexDigits(point.hash);
        samples.add(new Sample(hash, (long) (point.own / total * SCALE), (long) ((sum - point.own) / total * SCALE)));
        sum = 0;
      }
    }
    return samples;
  }

  /** Reduces the weight of all earlier work, after a report. */
  void age() {
    points.replaceAll((hash, point) -> new Point(hash, point.weight / 4, point.own / 4));
    points.values().removeIf(point -> point.weight < 0.01);
  }

  private void joinNeighbours() {
    double limit = weightIn(points) * JOINED_SHARE;
    List<Point> ascending = new ArrayList<>(points.values());
    points.clear();
    Point previous = ascending.getFirst();
    for (Point next : ascending.subList(1, ascending.size())) {
      double both = previous.weight + next.weight;
      if (both <= limit) {
        Point kept = ThreadLocalRandom.current().nextDouble(both) < next.weight ? next : previous;
        previous = new Point(kept.hash, both, kept.own);
      } else {
        points.put(previous.hash, previous);
        previous = next;
      }
    }
    points.put(previous.hash, previous);
  }

  private static double weightIn(NavigableMap<Long, Point> points) {
    return points.values().stream().mapToDouble(Point::weight).sum();
  }
}
