//! Expiry of sessions without heartbeats (rules R16, R43, R53).

use folkmoot_proto::ended::{EndCause, shortened};
use folkmoot_proto::session::Revocation;
use folkmoot_proto::{ServerId, SessionId};

use crate::access;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::execution::leader::jobs::Job;
use crate::execution::leader::requests::queue::KEYS_PER_STEP;
use crate::mutation::{self, Mutation};
use crate::plugin::PluginRuntime;
use crate::state::View;
use crate::transaction::revocations;
use crate::transaction::sessions::expire_session;
use crate::turn::{Turn, Work};

/// Maximum number of sessions on which one step decides. Heartbeats are handled between steps.
const DUE_PER_STEP: usize = 1024;

#[derive(Debug, Default)]
pub(in crate::execution::leader) struct SessionExpiry {
    may_have_more: bool,
}

impl Job for SessionExpiry {
    const WORK: Option<Work> = None;

    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        leader.jobs.session_expiry.may_have_more = leader.expire_sessions(cx);
    }

    fn is_ready(&self, _: &Leader, _: &Context, _: &dyn PluginRuntime) -> bool {
        self.may_have_more
    }
}

impl Leader {
    /// Starts the timeout of a session that was opened or attached at a server.
    pub(super) fn arm_deadline(&mut self, session: SessionId, server: ServerId, timeout_ms: u32) {
        let active = self.executor.active();
        self.sessions.deadlines.arm(session, active, timeout_ms);
        self.jobs
            .detection
            .attached(session, (server, active), timeout_ms);
    }

    /// Returns whether an operator's demand or the access document keeps a session from being extended
    /// (rules R49, R54).
    pub(super) fn is_cut_off(&self, cx: &Context, session: SessionId) -> bool {
        revocations::is_cut_off(cx.overlay(), session, self.executor.next_log_time(cx))
            || access::cut(cx.overlay(), session).is_some()
    }

    /// Gives every session without a deadline one: this term has begun, or its expiry was discarded.
    pub(in crate::execution::leader) fn arm_all(&mut self, cx: &Context) {
        let active = self.executor.active();
        for id in cx.state().sessions() {
            if let Some(session) = cx.state().session(id)
                && !self.sessions.deadlines.is_armed(id)
            {
                if self.sessions.deadlines.is_known(id) {
                    self.sessions
                        .deadlines
                        .repeat(id, active, session.timeout_ms);
                } else {
                    let at = (session.server, active);
                    self.jobs.detection.inherited(id, at, session.timeout_ms);
                    self.sessions
                        .deadlines
                        .start(id, active, session.timeout_ms, true);
                }
            }
        }
        self.adopt_ceilings();
    }

    /// Expires sessions without heartbeats, as fast as batches have room for them. Returns whether
    /// more may be due.
    fn expire_sessions(&mut self, cx: &mut Context) -> bool {
        let (silent, began) = (self.silent_sessions(cx), cx.overlay().touched());
        for &session in &silent {
            if cx.overlay().touched() - began >= KEYS_PER_STEP || !self.executor.may_execute(cx) {
                break;
            }
            let Some(timeout_ms) = cx.overlay().session(session).map(|open| open.timeout_ms) else {
                self.sessions.deadlines.remove(session);
                continue;
            };
            let active = self.executor.active();
            let is_rationed =
                mutation::is_on(Mutation::ExpireSlowly) && silent.first() != Some(&session);
            let hold = self.jobs.detection.hold(session, cx.tick(), active);
            let hold = match self.sessions.deadlines.inherited_ceiling(session) {
                Some(ceiling) => hold.filter(|_| active < ceiling).map(|it| it.min(ceiling)),
                None => hold,
            };
            if let Some(until) = hold.or(is_rationed.then(|| active.plus_millis(1))) {
                self.sessions.deadlines.extend(session, until);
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
            let ended = turn.transact(|builder| expire_session(builder, session, cause));
            if ended.is_some() {
                leader.sessions.deadlines.end(session);
                leader
                    .jobs
                    .detection
                    .expired(session, leader.executor.active());
            }
            ended.is_some()
        });
        // The transaction always fits (rule R32). If it ever did not, or while it is suspended, the
        // next timeout tries again.
        if ended == Some(false) || self.executor.suspensions.contains(&work) {
            self.sessions
                .deadlines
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
        let silence = self.jobs.detection.silence(session, self.executor.active());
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

    /// Returns the sessions whose deadline has passed, earliest deadline first.
    /// The heartbeats of other servers may still be held up in a stalled thread of this process. A
    /// session therefore expires only after a quorum round that began after its deadline: that round
    /// has passed through the same threads. The listeners have others: see rule R53.
    fn silent_sessions(&self, cx: &Context) -> Vec<SessionId> {
        if !self.executor.may_execute(cx) {
            return Vec::new();
        }
        let confirmed = match mutation::is_on(Mutation::ExpireUnconfirmed) {
            true => self.executor.active(),
            false => self.sessions.touches.confirmed(),
        };
        let due = self.sessions.deadlines.due(confirmed).take(DUE_PER_STEP);
        due.filter(|session| !self.is_awaiting(cx, *session))
            .collect()
    }

    /// Returns whether the client of a session waits for this leader: for the session to open, for a
    /// queued attachment, or for a touch.
    pub(super) fn is_awaiting(&self, cx: &Context, session: SessionId) -> bool {
        let attaches =
            self.requests.attaches(session) && !mutation::is_on(Mutation::ExpireAttaching);
        // The client of a session that is cut off could otherwise keep a touch waiting at all times.
        let is_touched = self.sessions.touches.is_pending(session)
            && (!self.is_cut_off(cx, session) || mutation::is_on(Mutation::RevokedTouchDelays));
        session.0 > cx.state().zxid().0 || attaches || is_touched
    }
}
