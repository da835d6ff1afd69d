//! Expiry of sessions without heartbeats (rules R16, R43, R53).

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::ended::{EndCause, shortened};
use folkmoot_proto::session::Revocation;
use folkmoot_proto::{ServerId, SessionId, Tick};

use super::Leader;
use super::queue::KEYS_PER_STEP;
use crate::access;
use crate::execution::context::Context;
use crate::mutation::{self, Mutation};
use crate::state::View;
use crate::transaction::revocations;
use crate::transaction::sessions::expire_session;
use crate::turn::{Turn, Work};

/// Maximum number of sessions on which one step decides. Heartbeats are handled between steps.
const DUE_PER_STEP: usize = 1024;

/// The earliest time at which each session can expire, on the leader's active clock.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    by_time: BTreeSet<(Tick, SessionId)>,
    by_session: BTreeMap<SessionId, Tick>,
    /// The sessions whose last expiry was the immediate repetition of a discarded one.
    repeated: BTreeSet<SessionId>,
}

impl Deadlines {
    /// Gives a session a timeout from `from` on.
    pub(super) fn arm(&mut self, session: SessionId, from: Tick, timeout_ms: u32) {
        self.extend(session, from.plus_millis(u64::from(timeout_ms)));
    }

    /// Extends the deadline of a session. A deadline never moves backwards.
    fn extend(&mut self, session: SessionId, until: Tick) {
        let deadline = self.by_session.entry(session).or_insert(until);
        self.by_time.remove(&(*deadline, session));
        *deadline = until.max(*deadline);
        self.by_time.insert((*deadline, session));
    }

    /// Stops the deadline of a session whose end was executed. The session stays known, in case the
    /// overlay is discarded.
    fn end(&mut self, session: SessionId) {
        if let Some(deadline) = self.by_session.get(&session) {
            self.by_time.remove(&(*deadline, session));
        }
    }

    /// Sets the deadline of a session whose expiry was discarded. A large transaction may fit into
    /// the log's queues only now, while they are empty, so the next attempt is due at once. If that
    /// is discarded too, consensus refuses everything, and the session gets a full timeout.
    fn repeat(&mut self, session: SessionId, active: Tick, timeout_ms: u32) {
        if self.repeated.remove(&session) {
            self.arm(session, active, timeout_ms);
        } else {
            self.repeated.insert(session);
            self.extend(session, Tick::ZERO);
        }
    }

    /// Forgets sessions that only a discarded overlay contained: their ids can be used again.
    pub(super) fn retain(&mut self, exists: impl Fn(SessionId) -> bool) {
        self.by_session.retain(|session, _| exists(*session));
        self.repeated.retain(|session| exists(*session));
        self.by_time.retain(|(_, session)| exists(*session));
    }

    pub(super) fn remove(&mut self, session: SessionId) {
        self.end(session);
        self.by_session.remove(&session);
        self.repeated.remove(&session);
    }

    /// Returns the sessions whose deadline is at or before `active`, earliest deadline first.
    fn due(&self, active: Tick) -> impl Iterator<Item = SessionId> {
        let due = self.by_time.range(..=(active, SessionId(u64::MAX)));
        due.map(|(_, session)| *session)
    }

    fn is_known(&self, session: SessionId) -> bool {
        self.by_session.contains_key(&session)
    }

    fn is_armed(&self, session: SessionId) -> bool {
        let deadline = self.by_session.get(&session);
        deadline.is_some_and(|deadline| self.by_time.contains(&(*deadline, session)))
    }

    /// Returns the earliest deadline.
    pub(super) fn next(&self) -> Option<Tick> {
        self.by_time.first().map(|(deadline, _)| *deadline)
    }
}

impl Leader {
    /// Starts the timeout of a session that was opened or attached at a server.
    pub(super) fn arm_deadline(&mut self, session: SessionId, server: ServerId, timeout_ms: u32) {
        let active = self.executor.active();
        self.deadlines.arm(session, active, timeout_ms);
        self.detection
            .attached(session, (server, active), timeout_ms);
    }

    /// Returns whether an operator's demand or the access document keeps a session from being extended
    /// (rules R49, R54).
    pub(super) fn is_cut_off(&self, cx: &Context, session: SessionId) -> bool {
        revocations::is_cut_off(cx.overlay(), session, self.executor.next_log_time(cx))
            || access::cut(cx.overlay(), session).is_some()
    }

    /// Gives every session without a deadline one: this term has begun, or its expiry was discarded.
    pub(super) fn arm_all(&mut self, cx: &Context) {
        let active = self.executor.active();
        for id in cx.state().sessions() {
            if let Some(session) = cx.state().session(id)
                && !self.deadlines.is_armed(id)
            {
                if self.deadlines.is_known(id) {
                    self.deadlines.repeat(id, active, session.timeout_ms);
                } else {
                    let at = (session.server, active);
                    self.detection.inherited(id, at, session.timeout_ms);
                    self.deadlines.arm(id, active, session.timeout_ms);
                }
            }
        }
    }

    /// Expires sessions without heartbeats, as fast as batches have room for them. Returns whether
    /// more may be due.
    pub(super) fn expire_sessions(&mut self, cx: &mut Context) -> bool {
        let (silent, began) = (self.silent_sessions(cx), cx.overlay().touched());
        for &session in &silent {
            if cx.overlay().touched() - began >= KEYS_PER_STEP || !self.executor.may_execute(cx) {
                break;
            }
            let Some(timeout_ms) = cx.overlay().session(session).map(|open| open.timeout_ms) else {
                self.deadlines.remove(session);
                continue;
            };
            let active = self.executor.active();
            let is_rationed =
                mutation::is_on(Mutation::ExpireSlowly) && silent.first() != Some(&session);
            let hold = self.detection.hold(session, cx.tick(), active);
            if let Some(until) = hold.or(is_rationed.then(|| active.plus_millis(1))) {
                self.deadlines.extend(session, until);
                continue;
            }
            self.expire(cx, session, timeout_ms);
        }
        !silent.is_empty()
    }

    pub(super) fn expire(&mut self, cx: &mut Context, session: SessionId, timeout_ms: u32) {
        let work = Work::SessionEnd { session };
        let ended = self.contain(cx, work.clone(), |leader, cx| {
            let cause = leader.cause_of_expiry(cx, session, timeout_ms);
            let mut turn = leader.turn(cx);
            let ended = turn.transact(|draft| expire_session(draft, session, cause));
            if ended.is_some() {
                leader.deadlines.end(session);
                leader.detection.expired(session, leader.executor.active());
            }
            ended.is_some()
        });
        // The transaction always fits (rule R32). If it ever did not, or while it is suspended, the
        // next timeout tries again.
        if ended == Some(false) || self.executor.suspensions.contains(&work) {
            self.deadlines
                .arm(session, self.executor.active(), timeout_ms);
        }
    }

    fn cause_of_expiry(&self, cx: &Context, session: SessionId, timeout_ms: u32) -> EndCause {
        let demands = revocations::demands_on(cx.overlay(), session);
        if demands.expiring {
            return EndCause::Operator { now: false };
        }
        if let Some(denial) = access::cut(cx.overlay(), session) {
            let reason = shortened(&denial.to_string());
            return EndCause::CutOff { reason };
        }
        let silence = self.detection.silence(session, self.executor.active());
        let EndCause::Silent { silent_ms, .. } = silence else {
            return silence;
        };
        // A client that was overdue before the leader refused its heartbeats has failed by itself.
        let overdue_for_ms = silent_ms.saturating_sub(u64::from(timeout_ms) / 2);
        let now = self.executor.next_log_time(cx);
        let is_cause = |grant: &&Revocation| grant.due.plus_millis(overdue_for_ms) <= now;
        match demands.grants.iter().find(is_cause) {
            Some(grant) => EndCause::Revoked {
                grant: shortened(&grant.path),
            },
            None => silence,
        }
    }

    /// Returns the sessions whose deadline has passed, earliest deadline first. A waiting touch or
    /// a queued attachment delays the expiry, because it arrived earlier.
    /// The heartbeats of other servers may still be held up in a stalled thread of this process. A
    /// session therefore expires only after a quorum round that began after its deadline: that round
    /// has passed through the same threads. The listeners have others: see rule R53.
    fn silent_sessions(&self, cx: &Context) -> Vec<SessionId> {
        if !self.executor.may_execute(cx) {
            return Vec::new();
        }
        let confirmed = match mutation::is_on(Mutation::ExpireUnconfirmed) {
            true => self.executor.active(),
            false => self.touches.confirmed(),
        };
        let attaches =
            |session| self.queue.attaches(session) && !mutation::is_on(Mutation::ExpireAttaching);
        // The client of a session that is cut off could otherwise keep a touch waiting at all times.
        let is_touched = |session| {
            self.touches.is_pending(session)
                && (!self.is_cut_off(cx, session) || mutation::is_on(Mutation::RevokedTouchDelays))
        };
        let due = self.deadlines.due(confirmed).take(DUE_PER_STEP);
        due.filter(|session| !is_touched(*session) && !attaches(*session))
            .collect()
    }
}
