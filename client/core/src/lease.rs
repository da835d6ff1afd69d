//! The lease of a session: the time for which the cluster certainly keeps it (rule R16).

use folkmoot_proto::Tick;

use crate::heartbeats::HEARTBEATS_PER_TIMEOUT;

/// The clock drift that leases tolerate, in thousandths: a client's clock may run slower than the
/// leader's by this much. Quartz clocks drift by less than 0.1 thousandths, and the clocks of
/// virtual machines with NTP by less than 0.5.
pub const CLOCK_DRIFT_PERMILLE: u64 = 10;

/// The state of a session, by this client's clock. The states are ordered from best to worst: the
/// lease is valid while the state is less than `LeaseExpired`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SessionState {
    /// Heartbeats are acknowledged. The cluster keeps the session, its locks and its ephemeral
    /// nodes.
    Active,
    /// Two thirds of the session timeout have passed since the last acknowledged heartbeat was
    /// sent. Stop the work that relies on the session, or prepare to stop it.
    Jeopardy,
    /// The lease has expired, and the cluster may have ended the session. All work that relies on
    /// the session must have stopped. If the session still exists, it becomes `Active` again with
    /// the next acknowledgement.
    LeaseExpired,
    /// The cluster has ended the session. Open a new one.
    Ended {
        /// True if the session expired, false if it was closed.
        expired: bool,
    },
}

/// The lease of a session, as published to its handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseView {
    /// The state at the time of publication.
    pub state: SessionState,
    /// The time at which jeopardy begins.
    pub jeopardy_at: Tick,
    /// The time at which the lease expires.
    pub expires_at: Tick,
}

impl LeaseView {
    /// Returns the state at `now`. It is never better than the clock allows, even if the session's
    /// task had no chance to publish a change.
    pub fn state_at(&self, now: Tick) -> SessionState {
        let by_clock = if now >= self.expires_at {
            SessionState::LeaseExpired
        } else if now >= self.jeopardy_at {
            SessionState::Jeopardy
        } else {
            SessionState::Active
        };
        self.state.max(by_clock)
    }
}

/// A lease, which counts from the time at which the last acknowledged heartbeat was sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lease {
    timeout_ms: u64,
    renewed: Tick,
}

impl Lease {
    /// Creates the lease for a frame that was sent at `sent` and accepted by the cluster.
    pub(crate) fn begin(sent: Tick, timeout_ms: u32) -> Self {
        Self {
            timeout_ms: u64::from(timeout_ms),
            renewed: sent,
        }
    }

    /// Renews the lease, because the heartbeat that was sent at `sent` was acknowledged.
    pub(crate) fn renew(&mut self, sent: Tick) {
        self.renewed = self.renewed.max(sent);
    }

    pub(crate) fn renewed(&self) -> Tick {
        self.renewed
    }

    /// Returns the end of the lease: the time of sending + timeout × (1 − drift).
    pub(crate) fn expires_at(&self) -> Tick {
        let micros = self.timeout_ms * (1000 - CLOCK_DRIFT_PERMILLE);
        Tick(self.renewed.0.saturating_add(micros))
    }

    /// Returns the time at which two thirds of the timeout have passed. The last third is left for
    /// stopping the work that relies on the session.
    pub(crate) fn jeopardy_at(&self) -> Tick {
        self.renewed.plus_millis(self.timeout_ms * 2 / 3)
    }

    /// Returns the time at which to try another server. By then, a heartbeat has had no acknowledgement
    /// until the next is due, and this server may be cut off from the majority.
    pub(crate) fn move_at(&self) -> Tick {
        self.renewed
            .plus_millis(self.timeout_ms * 2 / HEARTBEATS_PER_TIMEOUT)
    }

    pub(crate) fn view(&self, now: Tick) -> LeaseView {
        let mut view = LeaseView {
            state: SessionState::Active,
            jeopardy_at: self.jeopardy_at(),
            expires_at: self.expires_at(),
        };
        view.state = view.state_at(now);
        view
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jeopardy_comes_before_the_lease_ends_and_that_before_the_timeout() {
        let lease = Lease::begin(Tick(0), 9000);
        let at = |millis: u64| lease.view(Tick(millis * 1000)).state;
        assert_eq!(at(5999), SessionState::Active);
        assert_eq!(at(6000), SessionState::Jeopardy);
        assert_eq!(at(8909), SessionState::Jeopardy);
        assert_eq!(at(8910), SessionState::LeaseExpired);
    }

    #[test]
    fn a_late_acknowledgement_counts_from_its_sending() {
        let mut lease = Lease::begin(Tick(0), 9000);
        lease.renew(Tick(2_000_000));
        lease.renew(Tick(1_000_000));
        assert_eq!(lease.expires_at(), Tick(2_000_000 + 8_910_000));
    }
}
