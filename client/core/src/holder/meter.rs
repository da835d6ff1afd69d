//! The loads that follow from the keys that an owner records.

use std::collections::BTreeMap;

use folkmoot_proto::partition::{PartitionId, PartitionKey, key_hash};
use folkmoot_proto::{Tick, Zxid};

use super::table::Held;
use crate::sampler::KeySampler;

/// The shortest time that gives a rate, in milliseconds. Until then, the leader keeps the load from the
/// former owner or the former ranges.
const WINDOW_MIN_MS: u64 = 2500;

/// The work for a partition since its last rate.
#[derive(Clone, Copy, Debug)]
struct Window {
    /// The token and the number of gains. A window never includes a time without a lease.
    tenure: (Zxid, u64),
    since: Tick,
    cost: u64,
    /// The cost per second in the previous window.
    rate: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Meter {
    windows: BTreeMap<PartitionId, Window>,
    pub(super) sampler: KeySampler,
}

impl Meter {
    pub(super) fn record(&mut self, held: &Held, key: &[u8], cost: u64, now: Tick) {
        let window = self.window(held, now);
        window.cost = window.cost.saturating_add(cost);
        if matches!(held.grant.key, PartitionKey::Range { .. }) {
            self.sampler.record(key_hash(key), cost);
        }
    }

    /// Computes the rates of the partitions that are served, and forgets all others.
    pub(super) fn measure<'a>(&mut self, served: impl Iterator<Item = &'a Held>, now: Tick) {
        let windows = served.map(|held| {
            let mut window = *self.window(held, now);
            let millis = now.millis_since(window.since);
            if millis >= WINDOW_MIN_MS {
                let rate = (window.cost as f64 * 1000.0 / millis as f64).round() as u64;
                // Only an idle partition reports 0.
                window.rate = Some(rate.max(u64::from(window.cost > 0)));
                (window.since, window.cost) = (now, 0);
            }
            (held.grant.partition, window)
        });
        self.windows = windows.collect();
    }

    pub(super) fn rate(&self, partition: PartitionId) -> Option<u64> {
        self.windows.get(&partition)?.rate
    }

    fn window(&mut self, held: &Held, now: Tick) -> &mut Window {
        let new = Window {
            tenure: (held.grant.token, held.gains),
            since: now,
            cost: 0,
            rate: None,
        };
        let window = self.windows.entry(held.grant.partition).or_insert(new);
        if window.tenure != new.tenure {
            *window = new;
        }
        window
    }
}
