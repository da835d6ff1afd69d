//! Token buckets whose tokens are nanoseconds: at 100 writes per second, a write costs 10 ms.
//!
//! A bucket can go into debt. So work can pay after its cost is known, and large work never starves.

use std::collections::BTreeMap;

use folkmoot_proto::Tick;

/// The time between two searches for full buckets, in milliseconds.
const PRUNE_MS: u64 = 1000;

/// A bucket that is full at first.
///
/// It gains `permille` thousandths of the time that passes, which must be more than 0. The caller passes
/// this rate, because a share of time changes with the number of its users. A thousandth of a tick is a
/// nanosecond, so nothing is rounded.
#[derive(Clone, Copy, Debug, Default)]
pub struct TokenBucket {
    /// The tokens that were missing at the time `at`.
    missing_nanos: u64,
    at: Tick,
}

impl TokenBucket {
    /// The rate of a bucket that gains all the time that passes.
    pub const REAL_TIME: u64 = 1000;

    /// Takes tokens, even if that leaves a debt.
    pub fn take(&mut self, now: Tick, nanos: u64, permille: u64) {
        let gained = now.0.saturating_sub(self.at.0).saturating_mul(permille);
        self.missing_nanos = self
            .missing_nanos
            .saturating_sub(gained)
            .saturating_add(nanos);
        self.at = self.at.max(now);
    }

    /// Takes tokens only if a bucket of the size `burst_nanos` has them, at [`Self::REAL_TIME`].
    pub fn try_take(&mut self, now: Tick, nanos: u64, burst_nanos: u64) -> bool {
        let mut after = *self;
        after.take(now, nanos, Self::REAL_TIME);
        let fits = after.is_within(burst_nanos);
        if fits {
            *self = after;
        }
        fits
    }

    /// Returns whether a bucket of the size `burst_nanos` has no debt, whatever its rate is.
    #[must_use]
    pub fn is_within(&self, burst_nanos: u64) -> bool {
        self.missing_nanos <= burst_nanos
    }

    /// Returns the time from which a bucket of the size `burst_nanos` has no debt. It can be past.
    #[must_use]
    pub fn due(&self, burst_nanos: u64, permille: u64) -> Tick {
        match self.missing_nanos.saturating_sub(burst_nanos) {
            0 => Tick::ZERO,
            debt => Tick(self.at.0.saturating_add(debt.div_ceil(permille))),
        }
    }

    /// Returns the time from which the bucket equals a new one, at [`Self::REAL_TIME`].
    #[must_use]
    pub fn full_at(&self) -> Tick {
        self.due(0, Self::REAL_TIME)
    }
}

/// A bucket of the size `BURST_NANOS` for each key, at [`TokenBucket::REAL_TIME`]. Full buckets are
/// dropped, so keys can come and go.
#[derive(Debug)]
pub struct TokenBuckets<K, const BURST_NANOS: u64> {
    buckets: BTreeMap<K, TokenBucket>,
    pruned_at: Tick,
}

impl<K, const BURST_NANOS: u64> Default for TokenBuckets<K, BURST_NANOS> {
    fn default() -> Self {
        Self {
            buckets: BTreeMap::new(),
            pruned_at: Tick::ZERO,
        }
    }
}

impl<K: Ord, const BURST_NANOS: u64> TokenBuckets<K, BURST_NANOS> {
    /// Takes tokens, even if that leaves a debt.
    pub fn take(&mut self, key: K, now: Tick, nanos: u64) {
        self.bucket(key, now)
            .take(now, nanos, TokenBucket::REAL_TIME);
    }

    /// Takes tokens only if the bucket has them.
    pub fn try_take(&mut self, key: K, now: Tick, nanos: u64) -> bool {
        self.bucket(key, now).try_take(now, nanos, BURST_NANOS)
    }

    /// Puts tokens back, as far as they fit.
    pub fn refund(&mut self, key: &K, nanos: u64) {
        if let Some(bucket) = self.buckets.get_mut(key) {
            bucket.missing_nanos = bucket.missing_nanos.saturating_sub(nanos);
        }
    }

    /// Returns the time from which a key has no debt. It can be past.
    #[must_use]
    pub fn due(&self, key: &K) -> Tick {
        let bucket = self.buckets.get(key);
        bucket.map_or(Tick::ZERO, |it| it.due(BURST_NANOS, TokenBucket::REAL_TIME))
    }

    fn bucket(&mut self, key: K, now: Tick) -> &mut TokenBucket {
        if now.millis_since(self.pruned_at) >= PRUNE_MS {
            self.pruned_at = now;
            self.buckets.retain(|_, bucket| bucket.full_at() > now);
        }
        self.buckets.entry(key).or_default()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const BURST: u64 = 2_000_000_000;

    proptest! {
        #[test]
        fn each_key_gets_exactly_its_burst_and_its_rate(
            steps in vec((0..3_usize, 0..300_000_u64, 0..BURST, 0..8_u8), 0..100),
        ) {
            let mut buckets = TokenBuckets::<usize, BURST>::default();
            let (mut tokens, mut now) = ([BURST; 3], Tick::ZERO);
            for (key, micros, cost, kind) in steps {
                now.0 += micros;
                tokens = tokens.map(|it| BURST.min(it + 1000 * micros));
                if kind == 0 {
                    buckets.refund(&key, cost);
                    tokens[key] = BURST.min(tokens[key] + cost);
                } else {
                    let left = tokens[key].checked_sub(cost);
                    prop_assert_eq!(buckets.try_take(key, now, cost), left.is_some());
                    tokens[key] = left.unwrap_or(tokens[key]);
                }
            }
            buckets.take(9, now.plus_millis(2000), 1);
            prop_assert_eq!(buckets.buckets.len(), 1);
        }

        #[test]
        fn a_debt_ends_when_it_is_due_however_the_clock_advances(
            debt in 1..100_000_u64,
            permille in 1..=1000_u64,
            step in 1..100_usize,
        ) {
            let mut bucket = TokenBucket::default();
            bucket.take(Tick(7), BURST + debt, permille);
            let due = bucket.due(BURST, permille);
            for now in (7..due.0).step_by(step).chain([due.0 - 1]) {
                bucket.take(Tick(now), 0, permille);
                prop_assert_eq!(bucket.due(BURST, permille), due);
            }
            bucket.take(due, 0, permille);
            prop_assert!(bucket.is_within(BURST));
        }
    }
}
