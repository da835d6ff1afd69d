//! Decides whether a lack of time for handshakes has lasted long enough to be reported.
//!
//! An *overload* is a series of handshakes that a listener refuses because it has no time for them. A
//! short one is normal after each start, and after the failure of another server. Only a lasting one is a
//! *problem*, which the server logs and shows in its status.

use std::time::Duration;

use tokio::time::Instant;

/// The length from which an overload is a problem.
pub(super) const OVERLOAD_LASTS: Duration = Duration::from_secs(5);
/// The time without a refusal that ends an overload before it has become a problem.
const OVERLOAD_GAP: Duration = Duration::from_secs(2);
/// The time without a refusal after which a problem ends.
pub(super) const PROBLEM_LASTS: Duration = Duration::from_secs(10);

/// The latest overload of a listener.
#[derive(Debug, Default)]
pub(super) struct Overload(pub(super) Option<Refusals>);

/// The times of the first and the last refusal of an overload.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refusals {
    pub(super) first: Instant,
    pub(super) last: Instant,
}

impl Overload {
    /// Records a refusal for lack of time. Returns whether the overload is a problem.
    pub(super) fn refused(&mut self, now: Instant) -> bool {
        let first = match self.0 {
            Some(refusals) if refusals.continue_at(now) => refusals.first,
            _ => now,
        };
        self.0 = Some(Refusals { first, last: now });
        now >= first + OVERLOAD_LASTS
    }
}

impl Refusals {
    /// Returns whether a refusal at `now` belongs to this overload, instead of beginning another.
    fn continue_at(self, now: Instant) -> bool {
        // Clients can arrive in bursts. If each gap between these began the count again, the problem
        // would end while the server still refuses most handshakes.
        let is_problem = self.last >= self.first + OVERLOAD_LASTS;
        let gap_max = match is_problem {
            true => PROBLEM_LASTS,
            false => OVERLOAD_GAP,
        };
        now < self.last + gap_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_ends_an_overload_sooner_than_a_problem() {
        let began = Instant::now();
        let mut overload = Overload::default();
        let has_lasted = |second: &u64| overload.refused(began + Duration::from_secs(*second));
        let seconds = [0, 1, 2, 3, 4, 6, 7, 8, 9, 10, 11, 12, 21, 31].into_iter();
        assert_eq!(Vec::from_iter(seconds.filter(has_lasted)), [11, 12, 21]);
    }
}
