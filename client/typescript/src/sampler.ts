import type { HashRange } from './keys.js';

/** The servers' limit. */
const SAMPLES_PER_RANGE = 64;
const POINTS_MAX = 2048;
/** The largest share of all weight in a joined point. A join frees about half of the points. */
const JOINED_SHARE = 1 / 512;
/** The sum of the weights in the samples of a range. */
const SCALE = 1e9;

interface Point {
  hash: bigint;
  /** The weight of this hash, and of the neighbours that the point stands for. */
  weight: number;
  /** The weight of this hash alone. */
  own: number;
}

const total = (points: Point[]) => points.reduce((sum, point) => sum + point.weight, 0);

/**
 * A summary of a member's load over all hashes. When it is full, it joins light neighbours: one gets
 * the weight of both, with a probability in proportion to its own. So the weight of every range
 * stays right on average, and a heavy key is never joined.
 */
export class Sampler {
  readonly #points = new Map<bigint, Point>();

  record(hash: bigint, cost: number): void {
    if (this.#points.size >= POINTS_MAX) this.#joinNeighbours();
    const { weight = 0, own = 0 } = this.#points.get(hash) ?? {};
    if (cost > 0) this.#points.set(hash, { hash, weight: weight + cost, own: own + cost });
  }

  /** Returns the quantiles of a range, or none if it has too few points to describe it. */
  samples({ first, last }: HashRange): { hash: string; weight: number; before: number }[] {
    const all = [...this.#points.values()];
    const inside = sorted(all.filter(({ hash }) => first <= hash && hash <= last));
    const weight = total(inside);
    if (weight < total(all) * 4 * JOINED_SHARE) return [];
    const scaled = (part: number) => Math.floor((part / weight) * SCALE);
    const samples = [];
    let sum = 0;
    for (const [i, point] of inside.entries()) {
      sum += point.weight;
      const hasRoomForAll = samples.length + inside.length - i <= SAMPLES_PER_RANGE;
      if (hasRoomForAll || sum >= weight / (SAMPLES_PER_RANGE - 1)) {
        const hash = point.hash.toString(16).padStart(16, '0');
        samples.push({ hash, weight: scaled(point.own), before: scaled(sum - point.own) });
        sum = 0;
      }
    }
    return samples;
  }

  /** Reduces the weight of all earlier work, after a report. */
  age(): void {
    for (const point of this.#points.values()) {
      point.weight /= 4;
      point.own /= 4;
      if (point.weight < 0.01) this.#points.delete(point.hash);
    }
  }

  #joinNeighbours(): void {
    const points = sorted([...this.#points.values()]);
    const limit = total(points) * JOINED_SHARE;
    points.reduce((left, right) => {
      const weight = left.weight + right.weight;
      if (weight > limit) return right;
      const [kept, joined] = Math.random() * weight < left.weight ? [left, right] : [right, left];
      this.#points.delete(joined.hash);
      kept.weight = weight;
      return kept;
    });
  }
}

function sorted(points: Point[]): Point[] {
  return points.sort((a, b) => (a.hash < b.hash ? -1 : 1));
}
