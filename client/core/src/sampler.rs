//! A summary of the keys that a member serves, in bounded memory.
//!
//! The sampler keeps weighted hashes. When it is full, it joins light neighbours: one of the two gets the
//! weight of both, with a probability in proportion to its own. So the weight of every range stays right
//! on average, and a heavy key is never joined. Hashes are sorted in batches, which keeps a call cheap.

use std::ops::RangeInclusive;

use folkmoot_proto::partition::{KeySample, SAMPLES_MAX};

/// The number of points at which neighbours are joined. They take 48 KiB.
const POINTS_MAX: usize = 2048;
/// A joined point has at most this share of all weight. That frees at least half of the points, less one.
const JOINED_SHARE: f64 = 1.0 / 512.0;
/// A range with a lower share has too few points to describe it.
const RANGE_SHARE_MIN: f64 = 4.0 * JOINED_SHARE;
/// The share of a weight that remains after a report.
const REMAINS: f64 = 0.25;
/// The weight below which a point is forgotten.
const WEIGHT_MIN: f64 = 0.01;
/// The sum of the weights in the samples of a range.
const SCALE: f64 = 1e9;

#[derive(Clone, Copy, Debug)]
struct Point {
    hash: u64,
    /// Includes the weights of the neighbours that the point stands for.
    weight: f64,
    /// The part that was recorded for this hash.
    own: f64,
}

/// The distribution of a member's load over the hashes of all its ranges. The same calls always give the
/// same samples.
#[derive(Clone, Debug, Default)]
pub struct KeySampler {
    points: Vec<Point>,
    /// The state of a linear congruential generator.
    dice: u64,
}

impl KeySampler {
    /// Adds work for a hash.
    pub fn record(&mut self, hash: u64, cost: u64) {
        if self.points.len() >= POINTS_MAX {
            self.join_neighbours();
        }
        if cost > 0 {
            let (weight, own) = (cost as f64, cost as f64);
            self.points.push(Point { hash, weight, own });
        }
    }

    /// Returns the quantiles of a range, which include each key with at least 2 % of its load. A range with
    /// less than 1/128 of the member's load has none.
    pub fn samples(&mut self, range: RangeInclusive<u64>) -> Vec<KeySample> {
        self.sort();
        let inside = Vec::from_iter(
            self.points
                .iter()
                .copied()
                .filter(|it| range.contains(&it.hash)),
        );
        let total = weight(&inside);
        if total < weight(&self.points) * RANGE_SHARE_MIN {
            return Vec::new();
        }
        let step = total / (SAMPLES_MAX - 1) as f64;
        let scaled = |weight: f64| (weight / total * SCALE) as u32;
        let (mut samples, mut sum) = (Vec::new(), 0.0);
        for (place, point) in inside.iter().enumerate() {
            sum += point.weight;
            if sum >= step || samples.len() + inside.len() - place <= SAMPLES_MAX {
                samples.push(KeySample {
                    hash: point.hash,
                    weight: scaled(point.own),
                    before: scaled(sum - point.own),
                });
                sum = 0.0;
            }
        }
        samples
    }

    /// Reduces the weight of all earlier work. Call it after each report.
    pub fn age(&mut self) {
        self.points.retain_mut(|point| {
            point.weight *= REMAINS;
            point.own *= REMAINS;
            point.weight >= WEIGHT_MIN
        });
    }

    /// Leaves one point for each hash, in ascending order.
    fn sort(&mut self) {
        self.points.sort_by_key(|it| it.hash);
        self.points.dedup_by(|next, kept| {
            if next.hash == kept.hash {
                kept.weight += next.weight;
                kept.own += next.own;
            }
            next.hash == kept.hash
        });
    }

    fn join_neighbours(&mut self) {
        self.sort();
        if self.points.len() <= POINTS_MAX / 2 {
            return;
        }
        let (limit, dice) = (weight(&self.points) * JOINED_SHARE, &mut self.dice);
        self.points.dedup_by(|next, kept| {
            let sum = kept.weight + next.weight;
            if sum > limit {
                return false;
            }
            *dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            if (*dice as f64 / u64::MAX as f64) * sum < next.weight {
                *kept = *next;
            }
            kept.weight = sum;
            true
        });
    }
}

fn weight(points: &[Point]) -> f64 {
    points.iter().map(|it| it.weight).sum()
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::partition::key_hash;

    use super::*;

    const ALL: RangeInclusive<u64> = 0..=u64::MAX;

    fn share(sampler: &mut KeySampler, hash: u64) -> f64 {
        let found = sampler.samples(ALL).into_iter().find(|it| it.hash == hash);
        found.map_or(0.0, |it| f64::from(it.weight) / SCALE)
    }

    #[test]
    fn quantiles_and_a_late_heavy_key_are_found_in_bounded_memory() {
        const HOT: u64 = u64::MAX / 3;
        let hash = |n: u64| match (key_hash(&n.to_le_bytes()), n % 10) {
            (_, 0) if n >= 100_000 => HOT,
            (hash, 1..=4) => u64::MAX / 2 + (hash >> 30),
            (hash, _) => hash,
        };
        let mixed = Vec::from_iter((0..200_000).map(hash));
        let mut sorted = mixed.clone();
        sorted.sort_unstable();
        for hashes in [&mixed, &sorted] {
            let mut sampler = KeySampler::default();
            for hash in hashes {
                sampler.record(*hash, 3);
                assert!(sampler.points.len() <= POINTS_MAX);
            }
            let hot = share(&mut sampler, HOT);
            assert!((0.04..=0.0501).contains(&hot), "{hot}");
            let (samples, mut sum) = (sampler.samples(ALL), 0.0);
            assert_eq!(samples.len(), SAMPLES_MAX);
            for sample in samples {
                sum += f64::from(sample.before + sample.weight) / SCALE;
                let exact = sorted.partition_point(|it| *it <= sample.hash) as f64 / 200_000.0;
                assert!((sum - exact).abs() < 0.015, "{sum} for {exact}");
            }
        }
    }

    #[test]
    fn old_load_fades_and_is_forgotten() {
        let mut sampler = KeySampler::default();
        sampler.record(1, 400);
        sampler.age();
        sampler.record(2, 300);
        assert_eq!([1, 2].map(|it| share(&mut sampler, it)), [0.25, 0.75]);
        (0..8).for_each(|_| sampler.age());
        assert_eq!(sampler.samples(ALL), []);
    }

    #[test]
    fn extreme_costs_are_scaled_and_a_cold_range_has_no_samples() {
        let mut sampler = KeySampler::default();
        sampler.record(0, 0);
        assert_eq!(sampler.samples(ALL), []);
        sampler.record(0, 1);
        (0..5000).for_each(|_| sampler.record(u64::MAX, u64::MAX));
        assert_eq!(share(&mut sampler, u64::MAX), 1.0);
        assert_eq!(sampler.samples(0..=9), []);
    }
}
