//! A leader that cannot run a plugin transfers its leadership: calls would otherwise fail for as
//! long as it leads.

use folkmoot_proto::{ServerId, Tick};

/// The pause after the first attempt, and the longest one. If no server can run the plugin, the
/// leadership would otherwise move around without end.
const PAUSE_MS: (u64, u64) = (1000, 300_000);

#[derive(Debug, Default)]
pub(super) struct Handover {
    attempts: u32,
    due: Tick,
}

impl Handover {
    /// Returns whether an attempt is due.
    pub(super) fn is_due(&mut self, lacks_plugin: bool, now: Tick) -> bool {
        if !lacks_plugin {
            *self = Self::default();
        }
        lacks_plugin && now >= self.due
    }

    /// Returns the next leader. The voters take turns, because another one may have the same fault.
    pub(super) fn next(&mut self, others: &[ServerId], now: Tick) -> Option<ServerId> {
        let turn = (self.attempts as usize).checked_rem(others.len())?;
        let pause_ms = PAUSE_MS.0 << self.attempts.min(16);
        self.due = now.plus_millis(pause_ms.min(PAUSE_MS.1));
        self.attempts += 1;
        others.get(turn).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_go_to_each_voter_and_become_rare() {
        let (mut handover, mut attempts) = (Handover::default(), Vec::new());
        for second in 0..20 {
            let now = Tick::ZERO.plus_millis(1000 * second);
            if handover.is_due(true, now) {
                let next = handover.next(&[ServerId(2), ServerId(3)], now);
                attempts.push((second, next.unwrap().0));
            }
        }
        assert_eq!(attempts, [(0, 2), (1, 3), (3, 2), (7, 3), (15, 2)]);
        assert_eq!(handover.next(&[], Tick::ZERO), None);
    }
}
