//! The times at which the leader's sessions can expire (rules R16, R53). This file only keeps them:
//! `expiry` decides whether a session expires.
//!
//! - All times are on the leader's *active clock*, which leaves out the stalls of its process.
//! - A *contact* is the opening of a session, its attachment to a server, or an accepted heartbeat.
//! - The *deadline* is the earliest time at which a session can expire: one timeout after its last
//!   contact, or later. The client relies on its session for up to that timeout, which is its *lease*.
//! - The *ceiling* is three timeouts after the last contact. An outage or a failure detector can delay
//!   an expiry until then.
//! - A session is *inherited* if it has had no contact with this leader. Its times then count from the
//!   moment at which the leader has found it in the state.
//!
//! The leader executes an expiry on its *overlay*, the state with the uncommitted transactions, and
//! discards that if consensus refuses a batch. So a session has three states here:
//!
//! ```text
//!  unknown ── arm ──► armed ──── disarm: its expiry is executed ────► disarmed ── remove ──► unknown
//!                       ▲                                                │
//!                       └──── retry_expiry: the overlay is discarded ────┘
//! ```
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::{SessionId, Tick};

use crate::detection::CEILING_TIMEOUTS;
use crate::mutation::{self, Mutation};

/// The deadline and the ceiling of each session.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    /// The deadlines of the armed sessions, the earliest first.
    by_time: BTreeSet<(Tick, SessionId)>,
    /// The deadlines of all known sessions, armed or not.
    by_session: BTreeMap<SessionId, Tick>,
    /// The sessions whose last expiry was the immediate retry of a discarded one.
    retried: BTreeSet<SessionId>,
    /// The ceilings of all known sessions.
    ceilings: BTreeMap<SessionId, Ceiling>,
}

/// The time beyond which no outage or failure detector delays the expiry of a session.
#[derive(Clone, Copy, Debug)]
struct Ceiling {
    at: Tick,
    /// Whether the session has had no contact with this leader.
    is_inherited: bool,
}

impl Deadlines {
    /// Gives a session a full timeout from `from` on, usually for a contact at that time. The session
    /// is no longer inherited.
    pub(super) fn arm(&mut self, session: SessionId, from: Tick, timeout_ms: u32) {
        self.start_timeout(session, from, timeout_ms, false);
    }

    /// Gives a full timeout to a session that the leader has found in the state. A former leader may
    /// have extended its lease until just now.
    pub(super) fn arm_inherited(&mut self, session: SessionId, active: Tick, timeout_ms: u32) {
        // Otherwise, `adopt_ceiling` could shorten a lease that this leader has granted.
        assert!(
            !self.is_known(session),
            "session {session} has a deadline of this leader, and cannot be inherited"
        );
        self.start_timeout(session, active, timeout_ms, true);
    }

    /// Arms a session, and counts its deadline and its ceiling from `from`.
    ///
    /// A heartbeat counts from its arrival, but is accepted later, so a newer contact can be recorded
    /// before it. Neither time moves back for such a heartbeat.
    fn start_timeout(
        &mut self,
        session: SessionId,
        from: Tick,
        timeout_ms: u32,
        is_inherited: bool,
    ) {
        let timeout_ms = u64::from(timeout_ms);
        let mut at = from.plus_millis(CEILING_TIMEOUTS * timeout_ms);
        if let Some(former) = self.ceilings.get(&session) {
            at = at.max(former.at);
        }
        self.ceilings.insert(session, Ceiling { at, is_inherited });
        self.extend(session, from.plus_millis(timeout_ms));
    }

    /// Lowers the ceiling and the deadline of a session to `at`, the ceiling that the previous leader
    /// has reported. Every lease that former leaders have granted ends before it.
    pub(super) fn adopt_ceiling(&mut self, session: SessionId, at: Tick) {
        // If the session's end is executed or applied, a new deadline would expire it again.
        if !self.is_armed(session) {
            return;
        }
        let ceiling = self.ceilings.get_mut(&session);
        let Some((ceiling, deadline)) = ceiling.zip(self.by_session.get_mut(&session)) else {
            panic!("session {session} is armed, but has no ceiling");
        };
        // If the session has had contact with this leader, its client can have a lease that ends after
        // `at`. The session would expire while the client relies on its locks.
        if !ceiling.is_inherited && !mutation::is_on(Mutation::SilenceOutlastsContact) {
            return;
        }
        ceiling.at = at.min(ceiling.at);
        self.by_time.remove(&(*deadline, session));
        *deadline = at.min(*deadline);
        self.by_time.insert((*deadline, session));
        self.assert_consistent();
    }

    /// Returns the ceiling of a session that has had no contact with this leader.
    pub(super) fn inherited_ceiling(&self, session: SessionId) -> Option<Tick> {
        let ceiling = self.ceilings.get(&session)?;
        ceiling.is_inherited.then_some(ceiling.at)
    }

    /// Returns each known session with its ceiling.
    pub(super) fn ceilings(&self) -> impl Iterator<Item = (SessionId, Tick)> {
        let ceilings = self.ceilings.iter();
        ceilings.map(|(session, ceiling)| (*session, ceiling.at))
    }

    /// Arms a session with the deadline `until`, and leaves its ceiling. If its deadline is later
    /// already, that one stays, because the client's lease can last until then.
    pub(super) fn extend(&mut self, session: SessionId, until: Tick) {
        assert!(
            self.ceilings.contains_key(&session),
            "session {session} gets the deadline {until:?}, but has no ceiling"
        );
        let deadline = self.by_session.entry(session).or_insert(until);
        self.by_time.remove(&(*deadline, session));
        *deadline = until.max(*deadline);
        self.by_time.insert((*deadline, session));
        self.assert_consistent();
    }

    /// Stops the deadline of a session whose expiry was executed, so that it is not due again. The
    /// session stays known: if the overlay is discarded, it must not count as inherited and get a new
    /// ceiling.
    pub(super) fn disarm(&mut self, session: SessionId) {
        if let Some(deadline) = self.by_session.get(&session) {
            self.by_time.remove(&(*deadline, session));
        }
    }

    /// Arms a session again whose expiry was discarded with the overlay.
    pub(super) fn retry_expiry(&mut self, session: SessionId, active: Tick, timeout_ms: u32) {
        assert!(
            self.is_known(session) && !self.is_armed(session),
            "no expiry of session {session} was executed, so none can be retried"
        );
        if self.retried.remove(&session) {
            // The immediate retry was discarded too, so consensus refuses everything. Further ones
            // would only discard the overlay again and again.
            self.extend(session, active.plus_millis(u64::from(timeout_ms)));
        } else {
            // Consensus refuses a large batch while another one is in flight, and at this moment none
            // is. After a further timeout, a busy leader would have one in flight again, and the dead
            // session could stay for ever. So its former deadline, which has passed, applies again.
            self.retried.insert(session);
            self.extend(session, Tick::ZERO);
        }
    }

    /// Forgets the sessions that only a discarded overlay contained. The id of a session is the zxid of
    /// its opening, so another session can get the same id, and must not get these times with it.
    pub(super) fn retain(&mut self, exists: impl Fn(SessionId) -> bool) {
        self.by_session.retain(|session, _| exists(*session));
        self.ceilings.retain(|session, _| exists(*session));
        self.retried.retain(|session| exists(*session));
        self.by_time.retain(|(_, session)| exists(*session));
        self.assert_consistent();
    }

    /// Forgets a session that is closed. It need not be known.
    pub(super) fn remove(&mut self, session: SessionId) {
        self.disarm(session);
        self.by_session.remove(&session);
        self.ceilings.remove(&session);
        self.retried.remove(&session);
        self.assert_consistent();
    }

    /// Returns the armed sessions whose deadline is at or before `time`, the earliest first.
    pub(super) fn due(&self, time: Tick) -> impl Iterator<Item = SessionId> {
        let due = self.by_time.range(..=(time, SessionId(u64::MAX)));
        due.map(|(_, session)| *session)
    }

    /// Returns whether a session is armed or disarmed.
    pub(super) fn is_known(&self, session: SessionId) -> bool {
        self.by_session.contains_key(&session)
    }

    /// Returns whether a session has a deadline that can become due.
    pub(super) fn is_armed(&self, session: SessionId) -> bool {
        self.armed_deadline(session).is_some()
    }

    /// Returns the deadline of a session, or none if it is unknown or disarmed.
    pub(super) fn armed_deadline(&self, session: SessionId) -> Option<Tick> {
        let deadline = *self.by_session.get(&session)?;
        let is_armed = self.by_time.contains(&(deadline, session));
        is_armed.then_some(deadline)
    }

    /// Returns the earliest deadline of an armed session.
    pub(super) fn next(&self) -> Option<Tick> {
        self.by_time.first().map(|(deadline, _)| *deadline)
    }

    /// Asserts that the collections agree after a change. It compares only their sizes, because it runs
    /// for each heartbeat. An outdated entry in `by_time` would expire a session within its lease.
    fn assert_consistent(&self) {
        let known = self.by_session.len();
        assert_eq!(self.ceilings.len(), known, "each session has a ceiling");
        let armed = self.by_time.len();
        assert!(armed <= known, "{armed} of {known} sessions are armed");
        let retried = self.retried.len();
        assert!(
            retried <= known,
            "{retried} of {known} expiries are retried"
        );
    }
}
