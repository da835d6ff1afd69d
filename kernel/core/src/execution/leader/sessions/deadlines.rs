//! The deadlines of sessions (rules R16, R53).

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::{SessionId, Tick};

use crate::detection::CEILING_TIMEOUTS;
use crate::mutation::{self, Mutation};

/// The earliest time at which each session can expire, on the leader's active clock.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    by_time: BTreeSet<(Tick, SessionId)>,
    by_session: BTreeMap<SessionId, Tick>,
    /// The sessions whose last expiry was the immediate repetition of a discarded one.
    repeated: BTreeSet<SessionId>,
    pub(super) ceilings: BTreeMap<SessionId, Ceiling>,
}

/// The time at which a silent session expires, whatever delays it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ceiling {
    pub(super) at: Tick,
    /// Whether the session has had no contact with this leader.
    is_inherited: bool,
}

impl Deadlines {
    /// Gives a session a timeout from `from` on.
    pub(super) fn arm(&mut self, session: SessionId, from: Tick, timeout_ms: u32) {
        self.start(session, from, timeout_ms, false);
    }

    pub(super) fn start(
        &mut self,
        session: SessionId,
        from: Tick,
        timeout_ms: u32,
        is_inherited: bool,
    ) {
        self.extend(session, from.plus_millis(u64::from(timeout_ms)));
        let at = from.plus_millis(CEILING_TIMEOUTS * u64::from(timeout_ms));
        let ceiling = self
            .ceilings
            .entry(session)
            .or_insert(Ceiling { at, is_inherited });
        *ceiling = Ceiling {
            at: at.max(ceiling.at),
            is_inherited,
        };
    }

    /// Adopts the ceiling of the previous leader. It covers all leases, unless this leader has extended one.
    pub(super) fn lower(&mut self, session: SessionId, at: Tick) {
        if let Some(ceiling) = self.ceilings.get_mut(&session)
            && (ceiling.is_inherited || mutation::is_on(Mutation::SilenceOutlastsContact))
            && let Some(deadline) = self.by_session.get_mut(&session)
            && self.by_time.remove(&(*deadline, session))
        {
            (ceiling.at, *deadline) = (at.min(ceiling.at), at.min(*deadline));
            self.by_time.insert((*deadline, session));
        }
    }

    /// Returns the ceiling of a session that has had no contact with this leader.
    pub(super) fn inherited_ceiling(&self, session: SessionId) -> Option<Tick> {
        self.ceilings
            .get(&session)
            .filter(|it| it.is_inherited)
            .map(|it| it.at)
    }

    /// Extends the deadline of a session, unless it is later already.
    pub(super) fn extend(&mut self, session: SessionId, until: Tick) {
        let deadline = self.by_session.entry(session).or_insert(until);
        self.by_time.remove(&(*deadline, session));
        *deadline = until.max(*deadline);
        self.by_time.insert((*deadline, session));
    }

    /// Stops the deadline of a session whose end was executed. The session stays known, in case the
    /// overlay is discarded.
    pub(super) fn end(&mut self, session: SessionId) {
        if let Some(deadline) = self.by_session.get(&session) {
            self.by_time.remove(&(*deadline, session));
        }
    }

    /// Sets the deadline of a session whose expiry was discarded. A large transaction may fit into
    /// the log's queues only now, while they are empty, so the next attempt is due at once. If that
    /// is discarded too, consensus refuses everything, and the session gets a full timeout.
    pub(super) fn repeat(&mut self, session: SessionId, active: Tick, timeout_ms: u32) {
        if self.repeated.remove(&session) {
            self.extend(session, active.plus_millis(u64::from(timeout_ms)));
        } else {
            self.repeated.insert(session);
            self.extend(session, Tick::ZERO);
        }
    }

    /// Forgets sessions that only a discarded overlay contained: their ids can be used again.
    pub(super) fn retain(&mut self, exists: impl Fn(SessionId) -> bool) {
        self.by_session.retain(|session, _| exists(*session));
        self.ceilings.retain(|session, _| exists(*session));
        self.repeated.retain(|session| exists(*session));
        self.by_time.retain(|(_, session)| exists(*session));
    }

    pub(super) fn remove(&mut self, session: SessionId) {
        self.end(session);
        self.by_session.remove(&session);
        self.ceilings.remove(&session);
        self.repeated.remove(&session);
    }

    /// Returns the sessions whose deadline is at or before `active`, earliest deadline first.
    pub(super) fn due(&self, active: Tick) -> impl Iterator<Item = SessionId> {
        let due = self.by_time.range(..=(active, SessionId(u64::MAX)));
        due.map(|(_, session)| *session)
    }

    pub(super) fn is_known(&self, session: SessionId) -> bool {
        self.by_session.contains_key(&session)
    }

    pub(super) fn is_armed(&self, session: SessionId) -> bool {
        let deadline = self.by_session.get(&session);
        deadline.is_some_and(|deadline| self.by_time.contains(&(*deadline, session)))
    }

    /// Returns the earliest deadline.
    pub(super) fn next(&self) -> Option<Tick> {
        self.by_time.first().map(|(deadline, _)| *deadline)
    }
}
