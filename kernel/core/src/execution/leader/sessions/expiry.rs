//! Expiry of sessions without heartbeats (rules R16, R43, R53).

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::ended::{EndCause, shortened};
use folkmoot_proto::peer::LeaderMessage;
use folkmoot_proto::session::Revocation;
use folkmoot_proto::{ServerId, SessionId, Term, Tick};

use crate::access;
use crate::detection::CEILING_TIMEOUTS;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::execution::leader::jobs::Job;
use crate::execution::leader::requests::queue::KEYS_PER_STEP;
use crate::mutation::{self, Mutation};
use crate::plugin::PluginRuntime;
use crate::state::{LEVEL_OF_CEILINGS, View};
use crate::transaction::revocations;
use crate::transaction::sessions::expire_session;
use crate::turn::{Turn, Work};

/// Maximum number of sessions on which one step decides. Heartbeats are handled between steps.
const DUE_PER_STEP: usize = 1024;
const CEILINGS_PER_MESSAGE: usize = 4096;

/// The earliest time at which each session can expire, on the leader's active clock.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    by_time: BTreeSet<(Tick, SessionId)>,
    by_session: BTreeMap<SessionId, Tick>,
    /// The sessions whose last expiry was the immediate repetition of a discarded one.
    repeated: BTreeSet<SessionId>,
    ceilings: BTreeMap<SessionId, Ceiling>,
}

/// The time at which a silent session expires, whatever delays it.
#[derive(Clone, Copy, Debug)]
struct Ceiling {
    at: Tick,
    /// Whether the session has had no contact with this leader.
    is_inherited: bool,
}

/// The ceilings of a deposed leader, on their way to its successor (rule R53).
#[derive(Debug)]
pub(in crate::execution) struct Bequest {
    term: Term,
    sessions: Vec<(SessionId, u64)>,
}

impl Bequest {
    pub(in crate::execution) fn send(self, cx: &mut Context, leader: ServerId) {
        for sessions in self.sessions.chunks(CEILINGS_PER_MESSAGE) {
            let (term, sessions) = (self.term, sessions.to_vec());
            cx.send_to_leader(leader, LeaderMessage::Ceilings { term, sessions });
        }
    }
}

impl Deadlines {
    /// Gives a session a timeout from `from` on.
    pub(super) fn arm(&mut self, session: SessionId, from: Tick, timeout_ms: u32) {
        self.start(session, from, timeout_ms, false);
    }

    fn start(&mut self, session: SessionId, from: Tick, timeout_ms: u32, is_inherited: bool) {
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
    fn lower(&mut self, session: SessionId, at: Tick) {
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
    fn inherited_ceiling(&self, session: SessionId) -> Option<Tick> {
        self.ceilings
            .get(&session)
            .filter(|it| it.is_inherited)
            .map(|it| it.at)
    }

    /// Extends the deadline of a session, unless it is later already.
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
    fn due(&self, active: Tick) -> impl Iterator<Item = SessionId> {
        let due = self.by_time.range(..=(active, SessionId(u64::MAX)));
        due.map(|(_, session)| *session)
    }

    fn is_known(&self, session: SessionId) -> bool {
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

    /// Ends this leader. A session whose client waits for it is not silent.
    pub(in crate::execution) fn bequeath(self, cx: &Context) -> Option<Bequest> {
        let is_silent = |id| cx.state().session(id).is_some() && !self.is_awaiting(cx, id);
        let silent = self
            .sessions
            .deadlines
            .ceilings
            .iter()
            .filter(|(id, _)| is_silent(**id));
        let left = silent.map(|(id, it)| (*id, it.at.millis_since(self.executor.active())));
        (cx.state().feature_level() >= LEVEL_OF_CEILINGS).then(|| Bequest {
            term: self.term(),
            sessions: left.collect(),
        })
    }

    /// Handles the ceilings of the leader of `term`. Any leader between the two could have extended a lease.
    pub(in crate::execution::leader) fn inherit(
        &mut self,
        term: Term,
        sessions: Vec<(SessionId, u64)>,
    ) {
        let is_previous = term.0.checked_add(1) == Some(self.term().0)
            || mutation::is_on(Mutation::SilenceOutlastsContact);
        if is_previous && !mutation::is_on(Mutation::SilenceForgotten) {
            self.sessions.inherited.extend(sessions);
            self.adopt_ceilings();
        }
    }

    fn adopt_ceilings(&mut self) {
        if self.executor.has_started() {
            for (session, left_ms) in core::mem::take(&mut self.sessions.inherited) {
                self.sessions
                    .deadlines
                    .lower(session, self.executor.active().plus_millis(left_ms));
            }
        }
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
    fn is_awaiting(&self, cx: &Context, session: SessionId) -> bool {
        let attaches =
            self.requests.attaches(session) && !mutation::is_on(Mutation::ExpireAttaching);
        // The client of a session that is cut off could otherwise keep a touch waiting at all times.
        let is_touched = self.sessions.touches.is_pending(session)
            && (!self.is_cut_off(cx, session) || mutation::is_on(Mutation::RevokedTouchDelays));
        session.0 > cx.state().zxid().0 || attaches || is_touched
    }
}
