//! Repeated pauses of the network stage, alone or with the whole process. One pause says nothing about a
//! server, but a series does.

use folkmoot_proto::Tick;

use super::FAULT_MS;
use crate::clock::{ActiveClock, PULSE_MS};
use crate::mutation::{self, Mutation};

/// A shorter pause belongs to no series.
const PAUSE_MS: u64 = 400;
/// The length from which a series of pauses is a fault.
const SERIES_MAX: u32 = 3;
/// The longest time for which a series outlasts its last pause.
const OUTLASTS_MS_MAX: u64 = 5000;

/// The latest series of pauses. It ends once the server has run for as long as it was paused.
#[derive(Debug, Default)]
pub(super) struct Pauses {
    /// Since when the series is a fault.
    pub(super) fault_since: Option<Tick>,
    count: u32,
    ends_at: Tick,
}

impl Pauses {
    /// Compares the clock at two reviews, and returns whether there was a long pause between them.
    pub(super) fn observe(&mut self, before: &ActiveClock, clock: &ActiveClock) -> bool {
        if before.now() >= self.ends_at {
            self.count = 0;
            self.fault_since = None;
        }
        // The clock counts the beginning of each pause as active time.
        let length_ms = clock.paused_ms_since(before) + PULSE_MS;
        if length_ms <= PAUSE_MS {
            return false;
        }
        self.count = self.count.saturating_add(1);
        let mut left_ms = self.ends_at.millis_since(before.now()) + length_ms;
        if self.count >= SERIES_MAX && !mutation::is_on(Mutation::ExcuseAllPauses) {
            self.fault_since.get_or_insert(clock.now());
            left_ms = left_ms.max(FAULT_MS);
        }
        self.ends_at = clock.now().plus_millis(left_ms.min(OUTLASTS_MS_MAX));
        true
    }
}
