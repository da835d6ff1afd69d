//! Randomness, all of it derived from the seed.

use rand_core::{Rng, SeedableRng};
use rand_pcg::Pcg64Mcg;

/// A stream of random numbers. Each part of a world has its own, so that an additional draw in one
/// does not shift all the others.
#[derive(Clone, Debug)]
pub struct Dice(Pcg64Mcg);

impl Dice {
    /// Returns the stream of one part, named `name`, in the world of `seed`.
    pub fn new(seed: u64, name: &str) -> Self {
        let salt = xxhash_rust::xxh3::xxh3_64(name.as_bytes());
        Self(Pcg64Mcg::seed_from_u64(seed ^ salt))
    }

    pub fn bits(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a uniformly distributed number in `0..end`, or 0 if `end` is 0.
    pub fn below(&mut self, end: u64) -> u64 {
        let wide = u128::from(self.bits()) * u128::from(end);
        (wide >> 64) as u64
    }

    /// Returns a uniformly distributed number in `from..=to`.
    pub fn between(&mut self, from: u64, to: u64) -> u64 {
        from + self.below(to.saturating_sub(from) + 1)
    }

    /// Returns true with a probability of `per_mille` in a thousand.
    pub fn chance(&mut self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }

    /// Returns one of `choices`, all equally likely.
    pub fn pick<'a, T>(&mut self, choices: &'a [T]) -> Option<&'a T> {
        choices.get(self.below(choices.len() as u64) as usize)
    }

    /// The same for choices that are not empty.
    pub(crate) fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        *self.pick(choices).expect("a choice")
    }

    /// Returns a delay from a long-tailed distribution, as on real machines: usually near
    /// `typical`, and in rare cases up to 90 times as long.
    pub fn delay(&mut self, typical: u64) -> u64 {
        let spread = self.between(typical / 2, typical + typical / 2);
        match self.below(1000) {
            0..950 => spread,
            950..995 => spread * self.between(2, 8),
            _ => spread * self.between(10, 60),
        }
    }

    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            items.swap(last, self.below(last as u64 + 1) as usize);
        }
    }

    /// Returns the index of one of `weights`, drawn in proportion to them, or 0 if all are 0.
    pub fn weighted(&mut self, weights: &[u64]) -> usize {
        let mut rest = self.below(weights.iter().sum());
        for (place, weight) in weights.iter().enumerate() {
            if rest < *weight {
                return place;
            }
            rest -= weight;
        }
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_each_part_its_own_stream() {
        let draw = |name| {
            let mut dice = Dice::new(7, name);
            [dice.bits(), dice.below(10), dice.between(3, 4)]
        };
        assert_eq!(draw("network"), draw("network"));
        assert_ne!(draw("network"), draw("clients"));
    }

    #[test]
    fn draws_stay_in_range() {
        let mut dice = Dice::new(1, "range");
        for _ in 0..1000 {
            assert!(dice.below(3) < 3);
            assert!((5..=7).contains(&dice.between(5, 7)));
            assert!(dice.weighted(&[0, 2, 0]) == 1);
        }
        assert_eq!(dice.below(0), 0);
    }
}
