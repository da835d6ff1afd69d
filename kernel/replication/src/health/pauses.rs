//! The times in which the network stage has not run, alone or with the whole process.

use folkmoot_proto::Tick;

use super::FAULT_MS;
use crate::mutation::{self, Mutation};

/// A longer time between two reviews is a pause.
const PAUSE_MS: u64 = 400;
/// The length from which a series of pauses is a fault.
const SERIES_MAX: u32 = 3;
/// The longest time for which a series outlasts its last pause.
const OUTLASTS_MS_MAX: u64 = 5000;

/// The latest series of pauses. It ends once the server has run for as long as it was paused.
#[derive(Debug, Default)]
pub(super) struct Pauses {
    /// The end of the last pause.
    pub(super) resumed_at: Option<Tick>,
    /// Since when the series is a fault.
    pub(super) fault_since: Option<Tick>,
    count: u32,
    ends_at: Tick,
}

impl Pauses {
    /// Records the time between two reviews, and returns whether it was a pause.
    pub(super) fn observe(&mut self, before: Tick, now: Tick) -> bool {
        if before >= self.ends_at {
            (self.count, self.fault_since) = (0, None);
        }
        let length_ms = now.millis_since(before);
        if length_ms <= PAUSE_MS {
            return false;
        }
        (self.count, self.resumed_at) = (self.count.saturating_add(1), Some(now));
        let mut left_ms = self.ends_at.millis_since(before) + length_ms;
        if self.count >= SERIES_MAX && !mutation::is_on(Mutation::ExcuseAllPauses) {
            self.fault_since.get_or_insert(now);
            left_ms = left_ms.max(FAULT_MS);
        }
        self.ends_at = now.plus_millis(left_ms.min(OUTLASTS_MS_MAX));
        true
    }
}
