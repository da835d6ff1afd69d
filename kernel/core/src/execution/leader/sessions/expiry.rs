//! The expiry of sessions whose clients send no heartbeats (rules R16, R43, R53).
//!
//! A client relies on its session for one timeout after it has sent an acknowledged heartbeat: that is its
//! *lease*. An expiry within the lease would give its locks to a second client. A late expiry only makes
//! others wait. So a session expires only if all of this holds:
//!
//! 1. Its *deadline* has passed, which is at least one timeout after its last heartbeat or attachment.
//!    Deadlines are on the leader's *active clock*, which leaves out the stalls of its process.
//! 2. A majority has confirmed the leader in a *quorum round* that began after the deadline.
//! 3. Its client does not wait for this leader, for example with a *touch*: a forwarded heartbeat.
//! 4. Failure detection does not *hold* it, for an outage or a detector's objection. A hold ends at the
//!    session's *ceiling*, three timeouts after its last heartbeat.
//!
//! A session is *armed* while it has a deadline that can become due. Its expiry disarms it, but it stays *known*,
//! with its former deadline, until that end is applied. It is *inherited* if it has had no contact with this
//! leader. It is *cut off* if the leader must not extend it any more, so that it expires although its client is
//! alive.
//!
//! The leader executes an expiry on the *overlay*: the applied state with the uncommitted transactions. If
//! consensus refuses a batch, the overlay is discarded, and the session is open again.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use folkmoot_proto::ended::{EndCause, shortened};
use folkmoot_proto::session::Revocation;
use folkmoot_proto::{ServerId, SessionId, Tick};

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

/// The job that expires sessions, in each step of the leader.
#[derive(Debug, Default)]
pub(in crate::execution::leader) struct SessionExpiry {
    /// Whether the last step has found due sessions, and so may have left some.
    may_have_more: bool,
}

impl Job for SessionExpiry {
    /// A panic suspends the expiry of one session, and not the whole job: see [`Leader::expire`].
    const WORK: Option<Work> = None;

    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        leader.jobs.session_expiry.may_have_more = leader.expire_sessions(cx);
    }

    /// Asks for the next step immediately, so that a mass expiry does not wait for timers.
    fn is_ready(&self, _: &Leader, _: &Context, _: &dyn PluginRuntime) -> bool {
        self.may_have_more
    }
}

impl Leader {
    /// Starts the timeout of a session that was opened or attached at `server`, and reports this
    /// contact to failure detection.
    pub(super) fn arm_deadline(&mut self, session: SessionId, server: ServerId, timeout_ms: u32) {
        let active = self.executor.active();
        self.sessions.deadlines.arm(session, active, timeout_ms);
        self.jobs
            .detection
            .attached(session, (server, active), timeout_ms);
    }

    /// Returns whether heartbeats and attachments must not extend a session. Either an operator has
    /// demanded its expiry, or it has kept a revoked grant for too long (rule R49), or the access
    /// document no longer permits it (rule R54).
    ///
    /// Such a session is not closed immediately, because its client still relies on its lease.
    pub(super) fn is_cut_off(&self, cx: &Context, session: SessionId) -> bool {
        revocations::is_cut_off(cx.overlay(), session, self.executor.next_log_time(cx))
            || access::cut(cx.overlay(), session).is_some()
    }

    /// Arms every applied session that is not armed, which would otherwise never expire. It runs when
    /// the first entry of the term is applied, and when execution resumes after a discarded overlay.
    /// At both moments, the overlay is empty, so the applied state has all sessions.
    pub(in crate::execution::leader) fn arm_all(&mut self, cx: &Context) {
        let active = self.executor.active();
        let deadlines = &mut self.sessions.deadlines;
        for id in cx.state().sessions() {
            // The id comes from the same state, so the session exists.
            let Some(session) = cx.state().session(id) else {
                continue;
            };
            // A discarded overlay must not give a silent session more time.
            if deadlines.is_armed(id) {
                continue;
            }
            if deadlines.is_known(id) {
                // Only an executed expiry leaves a session known and not armed, so that expiry was discarded. The
                // session is due again immediately. If that retry is discarded too, it waits for another timeout.
                deadlines.retry_expiry(id, active, session.timeout_ms);
            } else {
                // A former leader may have extended the lease until just now, so the session gets a full timeout.
                let detection = &mut self.jobs.detection;
                detection.inherited(id, (session.server, active), session.timeout_ms);
                deadlines.arm_inherited(id, active, session.timeout_ms);
            }
            assert!(deadlines.is_armed(id), "session {id} has got no deadline");
        }
        // The previous leader's ceilings can have arrived before these deadlines existed. They shorten those of
        // inherited sessions, or frequent elections would keep a dead client's session open for ever.
        self.adopt_ceilings();
    }

    /// Expires the sessions that are due, as far as this step and the batches have room for them.
    /// Returns whether any was due, in which case more may be.
    fn expire_sessions(&mut self, cx: &mut Context) -> bool {
        let due = self.due_sessions(cx);
        let keys_before = cx.overlay().touched();
        for &session in &due {
            // The end of a session can delete thousands of nodes. Without this limit on the keys that
            // are read and written, a long step would delay the heartbeats of the live sessions.
            let is_step_full = cx.overlay().touched() - keys_before >= KEYS_PER_STEP;
            if is_step_full || !self.executor.may_execute(cx) {
                break;
            }
            // If the session is closed in the overlay, its deadline would be due in each step until
            // that is applied.
            let Some(timeout_ms) = cx.overlay().session(session).map(|open| open.timeout_ms) else {
                self.sessions.deadlines.remove(session);
                continue;
            };
            let active = self.executor.active();
            let is_rationed =
                mutation::is_on(Mutation::ExpireSlowly) && due.first() != Some(&session);
            let held_until = self.held_until(cx, session);
            if let Some(until) = held_until.or(is_rationed.then(|| active.plus_millis(1))) {
                self.sessions.deadlines.extend(session, until);
                continue;
            }
            let deadline = self.sessions.deadlines.armed_deadline(session);
            assert!(
                deadline.is_some_and(|deadline| deadline <= active),
                "session {session} would expire at {active:?}, but its deadline is {deadline:?}"
            );
            self.expire(cx, session, timeout_ms);
        }
        !due.is_empty()
    }

    /// Asks failure detection whether it holds a session that is due. Returns the time at which to
    /// decide again, or none if the session expires now.
    fn held_until(&mut self, cx: &Context, session: SessionId) -> Option<Tick> {
        let active = self.executor.active();
        let until = self.jobs.detection.hold(session, cx.tick(), active)?;
        // Failure detection counts the silence of an inherited session from the start of this term. If
        // the previous leader has reported an earlier ceiling, that one applies. Otherwise, each change
        // of leader would let the hold begin again.
        match self.sessions.deadlines.inherited_ceiling(session) {
            Some(ceiling) if ceiling <= active => None,
            Some(ceiling) => Some(until.min(ceiling)),
            None => Some(until),
        }
    }

    /// Executes the transaction that expires a session. If the session has too many nodes for one
    /// transaction, this is the first step, and the job `session_cleanup` takes the others (rule R32).
    pub(super) fn expire(&mut self, cx: &mut Context, session: SessionId, timeout_ms: u32) {
        let work = Work::SessionEnd { session };
        // This is none if the work has panicked, or is suspended after two panics (rule R63).
        let is_executed = self.contain(cx, work.clone(), |leader, cx| {
            assert!(
                leader.executor.may_execute(cx),
                "session {session} would expire while the leader cannot execute"
            );
            let cause = leader.cause_of_expiry(cx, session, timeout_ms);
            let mut turn = leader.turn(cx);
            let stamp = turn.transact(|builder| expire_session(builder, session, cause));
            if stamp.is_some() {
                leader.sessions.deadlines.disarm(session);
                let active = leader.executor.active();
                leader.jobs.detection.expired(session, active);
            }
            stamp.is_some()
        });
        // The transaction always fits (rule R32), but it is empty if the session already ends in steps.
        // In that case, and while the work is suspended, the session would be due in every step, and
        // the leader would never be idle. So it gets another timeout. After a first panic, it stays
        // due, and the next step tries once more.
        let is_skipped = is_executed == Some(false);
        if is_skipped || self.executor.suspensions.contains(&work) {
            let active = self.executor.active();
            self.sessions.deadlines.arm(session, active, timeout_ms);
        }
    }

    /// Returns the cause that the expiry logs for operators. It decides nothing.
    ///
    /// A session that is cut off looks silent, because its heartbeats are not accepted. So the reasons
    /// for cutting it off come first.
    fn cause_of_expiry(&self, cx: &Context, session: SessionId, timeout_ms: u32) -> EndCause {
        let demands = revocations::demands_on(cx.overlay(), session);
        if demands.expiring {
            // The operator has let the lease run out, instead of closing the session immediately.
            return EndCause::Operator { now: false };
        }
        if let Some(denial) = access::cut(cx.overlay(), session) {
            let reason = shortened(&denial.to_string());
            return EndCause::CutOff { reason };
        }
        let silence = self.jobs.detection.silence(session, self.executor.active());
        let EndCause::Silent { silent_ms, .. } = silence else {
            // Failure detection has no record of the session, so the length of its silence is unknown.
            return silence;
        };
        // The leader refuses heartbeats from the time at which a revoked grant is `due`. A client is
        // overdue after half a timeout of silence. If it was overdue before that time, it has failed by
        // itself, and the log must not blame the revocation.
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

    /// Returns the sessions that can expire in this step, the earliest deadline first.
    fn due_sessions(&self, cx: &Context) -> Vec<SessionId> {
        // No expiry can be executed while the batches are full, or the overlay lacks entries of the log.
        if !self.executor.may_execute(cx) {
            return Vec::new();
        }
        // If another thread of this process is stalled, heartbeats from other servers can wait in it
        // while the deadlines pass. The answers of a quorum round pass through the same threads. So only
        // deadlines before the start of the last completed round count. The listeners have threads of
        // their own. If these stall, all clients of this server are silent, which is an outage (rule R53).
        let confirmed = match mutation::is_on(Mutation::ExpireUnconfirmed) {
            true => self.executor.active(),
            false => self.sessions.touches.confirmed(),
        };
        let due = self.sessions.deadlines.due(confirmed).take(DUE_PER_STEP);
        due.filter(|session| !self.is_client_waiting(cx, *session))
            .collect()
    }

    /// Returns whether the client of a session waits for this leader. The delay is then the cluster's,
    /// and an expiry would end the session of a live client.
    pub(super) fn is_client_waiting(&self, cx: &Context, session: SessionId) -> bool {
        // The id of a session is the zxid of its opening. Until that is applied, its client can send no
        // heartbeat.
        let is_opening = session.0 > cx.state().zxid().0;
        // An attachment extends the deadline only when it is executed, and it can wait behind requests.
        let is_attaching =
            self.requests.attaches(session) && !mutation::is_on(Mutation::ExpireAttaching);
        // A touch extends the deadline only after its quorum round. That of a session that is cut off
        // does not count: its client could keep one waiting at all times, and so keep its locks.
        let is_touched = self.sessions.touches.is_pending(session)
            && (!self.is_cut_off(cx, session) || mutation::is_on(Mutation::RevokedTouchDelays));
        is_opening || is_attaching || is_touched
    }
}
