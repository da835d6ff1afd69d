//! The room for events and pages in a response.
//!
//! The client's next lease waits behind each response. So on a slow link, a response of the full size would cost
//! the client its locks, and each repetition would be as large.

use folkmoot_proto::Tick;

use super::PORTION_BYTES;

const LEAST_BYTES: usize = PORTION_BYTES / 16;

#[derive(Debug)]
pub(super) struct Pace {
    pub(super) bytes: usize,
    /// The time of the last response, and whether it has used its room.
    responded: Option<(Tick, bool)>,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            bytes: LEAST_BYTES,
            responded: None,
        }
    }
}

impl Pace {
    pub(super) fn responded(&mut self, now: Tick, is_full: bool) {
        self.responded = Some((now, is_full));
    }

    /// Handles a request. The time since the last response shows how long that was on its way.
    pub(super) fn arrived(&mut self, now: Tick, next_ms: u64) {
        self.bytes = match self.responded.take() {
            Some((at, _)) if now.millis_since(at) > next_ms / 4 => LEAST_BYTES,
            Some((_, true)) => PORTION_BYTES.min(2 * self.bytes),
            Some((_, false)) | None => self.bytes,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the sizes of 20 full responses on a link with this rate.
    fn sizes(bytes_per_ms: u64) -> Vec<usize> {
        let mut pace = Pace::default();
        let mut now = Tick::ZERO;
        let respond = |_| {
            let bytes = pace.bytes;
            pace.responded(now, true);
            now = now.plus_millis(bytes as u64 / bytes_per_ms);
            pace.arrived(now, 2000);
            bytes
        };
        (0..20).map(respond).collect()
    }

    #[test]
    fn responses_grow_until_one_takes_a_quarter_of_the_time_between_leases() {
        assert_eq!(sizes(10_000).last(), Some(&PORTION_BYTES));
        assert_eq!(sizes(60).into_iter().max(), Some(2 * LEAST_BYTES));
        assert_eq!(sizes(20), [LEAST_BYTES; 20]);
    }
}
