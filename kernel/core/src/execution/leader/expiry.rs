//! Expiry of sessions without heartbeats (rules R16, R43), and of waits past their deadline (rule
//! R11).

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::{SessionId, Tick};

use super::Leader;
use crate::detection::{BRAKE_TIMEOUTS, CEILING_TIMEOUTS};
use crate::execution::context::Context;
use crate::mutation::{self, Mutation};
use crate::state::View;
use crate::transaction::revocations;
use crate::transaction::sessions::end_session;
use crate::turn::Turn;

/// Maximum number of sessions that one step expires, each in its own transaction.
const EXPIRIES_PER_STEP: usize = 64;
/// Maximum number of sessions that one step checks. It is higher, so that sessions whose expiry is
/// delayed do not hold up others.
const DUE_PER_STEP: usize = 4096;
/// Interval between two checks of a session whose expiry is delayed, in milliseconds.
const HELD_MS: u64 = 100;

/// The decision on a session whose deadline has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExpiryDecision {
    Expire,
    /// Check again at this time of the leader's active clock.
    Wait(Tick),
    /// The rate limit is reached: continue in a later step.
    Later,
}

/// The earliest time at which each session can expire, on the leader's active clock.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    by_time: BTreeSet<(Tick, SessionId)>,
    by_session: BTreeMap<SessionId, Armed>,
}

#[derive(Clone, Copy, Debug)]
struct Armed {
    seen_at: Tick,
    deadline: Tick,
}

impl Deadlines {
    /// Records contact with a session, and extends its deadline. A deadline never moves backwards.
    pub(super) fn arm(&mut self, session: SessionId, seen_at: Tick, timeout_ms: u32) {
        let deadline = seen_at.plus_millis(u64::from(timeout_ms));
        self.put(session, Armed { seen_at, deadline });
    }

    /// Delays the expiry of a session until `until`, without contact.
    fn hold(&mut self, session: SessionId, until: Tick) {
        let seen_at = self.by_session.get(&session).map(|armed| armed.seen_at);
        if let Some(seen_at) = seen_at {
            let deadline = until;
            self.put(session, Armed { seen_at, deadline });
        }
    }

    fn put(&mut self, session: SessionId, mut armed: Armed) {
        if let Some(before) = self.by_session.get(&session) {
            armed.seen_at = armed.seen_at.max(before.seen_at);
            armed.deadline = armed.deadline.max(before.deadline);
        }
        let deadline = armed.deadline;
        if let Some(before) = self.by_session.insert(session, armed) {
            self.by_time.remove(&(before.deadline, session));
        }
        self.by_time.insert((deadline, session));
    }

    /// Stops the deadline of a session whose end was executed. Keeps the time of the last contact,
    /// in case the overlay is discarded.
    fn end(&mut self, session: SessionId) {
        if let Some(armed) = self.by_session.get(&session) {
            self.by_time.remove(&(armed.deadline, session));
        }
    }

    /// Gives a session another timeout from `active` on, because the transaction that ended it was
    /// discarded. Returns false if the session is unknown.
    pub(super) fn resume(&mut self, session: SessionId, active: Tick, timeout_ms: u32) -> bool {
        let Some(armed) = self.by_session.get(&session).copied() else {
            return false;
        };
        let deadline = active.plus_millis(u64::from(timeout_ms));
        self.put(session, Armed { deadline, ..armed });
        true
    }

    /// Forgets sessions that only a discarded overlay contained: their ids can be used again.
    pub(super) fn retain(&mut self, exists: impl Fn(SessionId) -> bool) {
        self.by_session.retain(|session, _| exists(*session));
        self.by_time.retain(|(_, session)| exists(*session));
    }

    pub(super) fn remove(&mut self, session: SessionId) {
        if let Some(armed) = self.by_session.remove(&session) {
            self.by_time.remove(&(armed.deadline, session));
        }
    }

    /// Returns the sessions whose deadline is at or before `active`, and their last contact,
    /// earliest deadline first.
    fn due(&self, active: Tick) -> impl Iterator<Item = (SessionId, Tick)> {
        let due = self
            .by_time
            .iter()
            .take_while(move |(deadline, _)| *deadline <= active);
        due.filter_map(|(_, session)| Some((*session, self.by_session.get(session)?.seen_at)))
    }

    pub(super) fn is_armed(&self, session: SessionId) -> bool {
        let armed = self.by_session.get(&session);
        armed.is_some_and(|armed| self.by_time.contains(&(armed.deadline, session)))
    }

    /// Returns the earliest deadline.
    pub(super) fn next(&self) -> Option<Tick> {
        self.by_time.first().map(|(deadline, _)| *deadline)
    }
}

impl Leader {
    /// Starts a session's timeout now: it was opened or attached, or this term began.
    pub(super) fn arm_deadline(&mut self, session: SessionId, timeout_ms: u32) {
        let active = self.executor.active();
        self.deadlines.arm(session, active, timeout_ms);
        self.detection.attached(session, active, timeout_ms);
    }

    /// Returns whether an operator's demand keeps a session from being extended (rule R49).
    pub(super) fn is_cut_off(&self, cx: &Context, session: SessionId) -> bool {
        revocations::is_cut_off(cx.overlay(), session, self.executor.next_log_time(cx))
    }

    /// Starts a full timeout for every session that has no deadline.
    pub(super) fn arm_all(&mut self, cx: &Context) {
        let active = self.executor.active();
        for id in cx.state().sessions() {
            let session = cx.state().session(id);
            if let Some(timeout_ms) = session.map(|session| session.timeout_ms)
                && !self.deadlines.is_armed(id)
                && !self.deadlines.resume(id, active, timeout_ms)
            {
                self.arm_deadline(id, timeout_ms);
            }
        }
    }

    /// Expires sessions without heartbeats.
    pub(super) fn expire_sessions(&mut self, cx: &mut Context) {
        let mut expired = 0;
        for (session, seen_at) in self.silent_sessions(cx) {
            if expired == EXPIRIES_PER_STEP || !self.executor.may_execute(cx) {
                return;
            }
            let Some(timeout_ms) = cx.overlay().session(session).map(|open| open.timeout_ms) else {
                self.deadlines.remove(session);
                continue;
            };
            match self.decide_expiry(cx, session, seen_at, timeout_ms) {
                ExpiryDecision::Later => return,
                ExpiryDecision::Wait(until) => self.deadlines.hold(session, until),
                ExpiryDecision::Expire => {
                    self.deadlines.end(session);
                    expired += 1;
                    self.expire(cx, session, timeout_ms);
                }
            }
        }
    }

    pub(super) fn expire(&mut self, cx: &mut Context, session: SessionId, timeout_ms: u32) {
        let ended = self
            .turn(cx)
            .transact(|draft| end_session(draft, session, true));
        if ended.is_some() {
            self.detection.expired(session, self.executor.active());
        } else {
            // The transaction always fits (rule R32). If it ever did not, the next timeout would
            // try again.
            self.arm_deadline(session, timeout_ms);
        }
    }

    /// Decides on a session whose timeout has passed (rule R43). It expires, unless a failure
    /// detector objects before the ceiling is reached, or so many sessions expire at the same time
    /// that this server may be the cause.
    fn decide_expiry(
        &mut self,
        cx: &Context,
        session: SessionId,
        seen_at: Tick,
        timeout_ms: u32,
    ) -> ExpiryDecision {
        let active = self.executor.active();
        let after = |timeouts: u64| seen_at.plus_millis(timeouts * u64::from(timeout_ms));
        let may_be_held =
            active < after(CEILING_TIMEOUTS) || mutation::is_on(Mutation::HoldPastCeiling);
        if may_be_held && self.detection.is_held(session, cx.tick(), active) {
            return ExpiryDecision::Wait(active.plus_millis(HELD_MS));
        }
        let now_ms = active.0 / 1000;
        let population = cx.overlay().counters().sessions;
        let brake = self.detection.brake();
        let braked = active < after(BRAKE_TIMEOUTS)
            && brake.is_on(now_ms, population)
            && !mutation::is_on(Mutation::NoBrake);
        match braked {
            true => ExpiryDecision::Wait(active.plus_millis(HELD_MS)),
            false if brake.has_turn(now_ms) => ExpiryDecision::Expire,
            false => ExpiryDecision::Later,
        }
    }

    /// Returns the sessions whose deadline has passed, and their last contact, earliest deadline
    /// first. A waiting touch or a queued attachment delays the expiry, because it arrived earlier.
    /// Other heartbeats may still be held up in a stalled thread of this process. A session
    /// therefore expires only after a quorum round that began after its deadline: that round has
    /// passed through the same threads.
    fn silent_sessions(&self, cx: &Context) -> Vec<(SessionId, Tick)> {
        if !self.executor.may_execute(cx) {
            return Vec::new();
        }
        let confirmed = match mutation::is_on(Mutation::ExpireUnconfirmed) {
            true => self.executor.active(),
            false => self.touches.confirmed(),
        };
        let attaches =
            |session| self.queue.attaches(session) && !mutation::is_on(Mutation::ExpireAttaching);
        let due = self.deadlines.due(confirmed).take(DUE_PER_STEP);
        due.filter(|(session, _)| !self.touches.is_pending(*session) && !attaches(*session))
            .collect()
    }
}
