//! The clock on which a server judges others: it leaves out the server's own pauses (rule R78).
//!
//! While a process is stopped or a thread stalls, messages wait unread. If that time counted, the server
//! would blame its peers and its clients for their silence. Each stage has a clock of its own, because one
//! stage can stall alone.
//!
//! This clock runs slower than real time, so it can only delay a decision. Leases need real time, and never
//! use it.

use folkmoot_proto::Tick;

use crate::mutation::{self, Mutation};

/// The longest interval between two readings that counts in full, in milliseconds. A stage that waits for
/// anything reads its clock at least this often, so the rest of a longer interval is a pause.
pub const PULSE_MS: u64 = 100;

/// A stage's monotonic time without its pauses. This *active time* begins at zero.
#[derive(Clone, Copy, Debug)]
pub struct ActiveClock {
    active: Tick,
    /// The real time of the last reading.
    real: Tick,
    paused_micros: u64,
    /// The mutant with which this clock counts pauses.
    mutant: Mutation,
}

impl ActiveClock {
    /// Starts the clock of the network stage: for consensus, health and connections.
    #[must_use]
    pub const fn for_network(real: Tick) -> Self {
        Self::starting(real, Mutation::PauseAgesPeers)
    }

    /// Starts the clock of a leader's execution: for the deadlines of sessions.
    #[must_use]
    pub const fn for_execution(real: Tick) -> Self {
        Self::starting(real, Mutation::PauseAgesSessions)
    }

    const fn starting(real: Tick, mutant: Mutation) -> Self {
        Self {
            active: Tick::ZERO,
            real,
            paused_micros: 0,
            mutant,
        }
    }

    /// Advances the clock to a reading of the real one, and returns the active time.
    pub fn advance(&mut self, real: Tick) -> Tick {
        let gap = real.0.saturating_sub(self.real.0);
        let counted = match mutation::is_on(self.mutant) {
            true => gap,
            false => gap.min(PULSE_MS * 1000),
        };
        self.active = Tick(self.active.0.saturating_add(counted));
        self.paused_micros = self.paused_micros.saturating_add(gap - counted);
        self.real = self.real.max(real);
        self.active
    }

    /// Returns the active time of the last reading.
    #[must_use]
    pub const fn now(&self) -> Tick {
        self.active
    }

    /// Returns the real time of the last reading.
    #[must_use]
    pub const fn real(&self) -> Tick {
        self.real
    }

    /// Returns the milliseconds that were left out since the clock was in the state `earlier`.
    #[must_use]
    pub const fn paused_ms_since(&self, earlier: &Self) -> u64 {
        self.paused_micros.saturating_sub(earlier.paused_micros) / 1000
    }

    /// Returns the real time for the next reading: when the active time will be `due`, or earlier if the
    /// wait would otherwise count as a pause.
    #[must_use]
    pub fn next_reading(&self, due: Option<Tick>) -> Tick {
        let left = due.map_or(u64::MAX, |due| due.0.saturating_sub(self.active.0));
        Tick(self.real.0.saturating_add(left.min(PULSE_MS * 1000)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r78_a_pause_counts_as_one_pulse() {
        let mut clock = ActiveClock::for_network(Tick(1_000));
        assert_eq!(clock.advance(Tick(51_000)), Tick(50_000));
        let before = clock;
        assert_eq!(clock.advance(Tick(10_051_000)), Tick(150_000));
        assert_eq!(clock.paused_ms_since(&before), 9_900);
        assert_eq!(clock.advance(Tick(10_000_000)), Tick(150_000));
        assert_eq!(clock.real(), Tick(10_051_000));
    }

    #[test]
    fn a_stage_that_wakes_when_asked_has_no_pause() {
        let start = ActiveClock::for_network(Tick(7_000));
        let mut clock = start;
        let due = Tick(250_000);
        for expected in [100_000, 200_000, 250_000, 250_000] {
            assert_eq!(clock.advance(clock.next_reading(Some(due))), Tick(expected));
        }
        assert_eq!(clock.advance(clock.next_reading(None)), Tick(350_000));
        assert_eq!(clock.paused_ms_since(&start), 0);
    }
}
