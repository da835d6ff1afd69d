//! The leader's part in the life of sessions.
//!
//! | Module | Its job |
//! |---|---|
//! | [`attachments`] | opens a session, and *attaches* it to the server of its client |
//! | [`rate_limiter`] | limits new sessions |
//! | [`reserve`] | lets a team at its limit open a few more, to find and end the others |
//! | [`touches`] | lets forwarded heartbeats, or *touches*, wait for a *quorum round* that confirms the leader |
//! | [`deadlines`] | keeps the *deadline* of each session, before which it cannot expire |
//! | [`expiry`] | ends the sessions whose deadline has passed |
//! | [`ceilings`] | sends the next leader each session's *ceiling*, the latest time of its expiry |
//!
//! None of this data is replicated. Deadlines are on the leader's *active clock*, which leaves out the
//! stalls of its process. A session is *armed* while it has a deadline that can become due.
//!
//! The leader executes on the *overlay*: the applied state with the uncommitted transactions. If consensus
//! refuses a batch, the overlay is discarded.

mod attachments;
pub(super) mod ceilings;
mod deadlines;
pub(super) mod expiry;
mod rate_limiter;
pub(super) mod reserve;
mod touches;

use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::effect::Effect;
use folkmoot_proto::{SessionId, Tick};
use folkmoot_replication::clock::PULSE_MS;

use self::attachments::{Attached, Attachments};
use self::deadlines::Deadlines;
use self::rate_limiter::SessionRateLimiter;
use self::reserve::Reserve;
use self::touches::Touches;
use super::requests::queue::QueuedCommand;
use super::{Attempt, Leader};
use crate::execution::context::Context;
use crate::mutation::{self, Mutation};
use crate::state::{Notice, Speculative, State, View};
use crate::transaction::TransactionBuilder;
use crate::turn::Turn;

/// The data that a leader keeps on sessions, beside the replicated state.
#[derive(Debug)]
pub(super) struct Sessions {
    rate_limiter: SessionRateLimiter,
    reserve: Reserve,
    /// The streams for which each session was recently attached in this term. Their servers can repeat
    /// the request, which must not attach the session again.
    attempts: BTreeMap<SessionId, VecDeque<Attempt>>,
    touches: Touches,
    deadlines: Deadlines,
    /// The ceilings of the previous leader, as the milliseconds that each session has left. They wait
    /// here until the sessions have deadlines.
    received_ceilings: Vec<(SessionId, u64)>,
}

impl Sessions {
    /// Creates the data of a leader that was elected at `now`. The existing sessions get their
    /// deadlines when the first entry of its term is applied.
    pub(super) fn starting(now: Tick) -> Self {
        Self {
            rate_limiter: SessionRateLimiter::default(),
            reserve: Reserve::default(),
            attempts: BTreeMap::new(),
            touches: Touches::starting(now),
            deadlines: Deadlines::default(),
            received_ceilings: Vec::new(),
        }
    }

    /// Returns whether a heartbeat of this session waits for a quorum round. A failure detector has not
    /// seen that heartbeat, so its verdict on the session is outdated.
    pub(super) fn is_touched(&self, session: SessionId) -> bool {
        self.touches.is_pending(session)
    }

    /// Handles a client's request to close its session. If the session was opened only just now, it
    /// counts against the rates of the client's roles (rule R55).
    pub(super) fn closing(&mut self, builder: &TransactionBuilder, now: Tick, session: SessionId) {
        self.rate_limiter.closing(builder, now, session);
    }

    /// Handles a notice of an applied transaction. `state` contains its whole entry, and `active` is the
    /// time on the active clock.
    pub(super) fn applied(&mut self, state: &State, active: Tick, notice: &Notice) {
        match *notice {
            // A client can send no heartbeat before its opening is applied. So the timeout starts again,
            // or a slow commit would use it up. If the session is not armed, a former leader or a
            // discarded overlay has opened it, and `Leader::arm_all` gives it a deadline.
            Notice::SessionOpened { session, .. } if self.deadlines.is_armed(session) => {
                // The same entry can have closed the session again.
                if let Some(open) = state.session(session) {
                    self.deadlines.arm(session, active, open.timeout_ms);
                }
            }
            // Only an applied end is final: an executed one can still be discarded.
            Notice::SessionClosed { session, .. } => {
                self.deadlines.remove(session);
                self.attempts.remove(&session);
            }
            _ => {}
        }
    }

    /// Forgets what a discarded overlay contained. `view` is the state without it.
    pub(super) fn reset(&mut self, view: &Speculative) {
        // The id of a session is the zxid of its opening, so a discarded id is used again. If the opening
        // is in an entry that is still to be applied, the session gets a new deadline afterwards.
        self.deadlines
            .retain(|session| view.session(session).is_some());
        // If an attachment was discarded, its server asks again. That must not count as a repetition, or
        // the stream would never be attached.
        self.attempts.clear();
        // If the end of a session was discarded, that session counts again.
        self.reserve = Reserve::default();
    }

    /// Returns the sessions with remembered streams, so that tests can check that none is left behind.
    #[cfg(test)]
    pub(super) fn kept(&self) -> impl Iterator<Item = &SessionId> {
        self.attempts.keys()
    }
}

impl Leader {
    /// Returns when the leader must run again for its sessions, if no input arrives before.
    pub(super) fn sessions_due(&self, cx: &Context) -> Option<Tick> {
        let Sessions {
            touches, deadlines, ..
        } = &self.sessions;
        // After an election or a discarded overlay, the leader accepts no touches until it has applied the
        // earlier entries. It begins no round meanwhile, so the round's time would stay in the past, and wake
        // the leader without a pause.
        let round = touches.timeout().filter(|_| self.may_accept_touches(cx));
        // The active clock takes a gap of more than `PULSE_MS` between two inputs for a stall. If an idle
        // leader slept until the next deadline, the clock would stand still, and no session would expire
        // in time. Half of that gap leaves room for a late timer. Each pulse also looks for deadlines that
        // have passed, so these need no timer of their own.
        let has_deadlines = deadlines.next().is_some();
        let pulse = has_deadlines.then(|| cx.tick().plus_millis(PULSE_MS / 2));
        round.into_iter().chain(pulse).min()
    }

    /// Executes a queued command that a server has sent for a client's connection. That is each command
    /// except writes, probes and the results of examinations, which the caller executes itself.
    pub(super) fn execute_connection_command(&mut self, cx: &mut Context, command: QueuedCommand) {
        assert!(
            self.executor.may_execute(cx),
            "a command has left the queue while the leader cannot execute"
        );
        let mut attachments = Attachments {
            executor: &mut self.executor,
            rate_limiter: &self.sessions.rate_limiter,
            reserve: &mut self.sessions.reserve,
            attempts: &mut self.sessions.attempts,
        };
        let attached = match command {
            QueuedCommand::Open {
                attempt,
                secret,
                timeout_ms,
                process,
                credential,
            } => attachments.open(cx, attempt, secret, timeout_ms, process, credential),
            QueuedCommand::Attach {
                attempt,
                session,
                secret,
                credential,
            } => attachments.attach(cx, attempt, session, secret, credential),
            // The server sends this by itself, so it does not show that the client is alive, and
            // extends no deadline.
            QueuedCommand::Identify(named) => {
                let (session, epoch, credential) = *named;
                attachments.identify(cx, session, epoch, credential);
                None
            }
            // The next two change no state. They put a request that is no write into the log, with its
            // refusal if it has one, so that the audit log has a line for it (rule R57).
            QueuedCommand::Refusal(refusal) => {
                let (announcement, refused) = *refusal;
                let announcement = Box::new(announcement);
                let refused = Box::new(refused);
                self.turn(cx).transact(|builder| {
                    builder.effect(Effect::Announce { announcement })?;
                    builder.effect(Effect::ExplainRefusal { refused })
                });
                None
            }
            QueuedCommand::Announce(announcement) => {
                let effect = Effect::Announce { announcement };
                self.turn(cx).transact(|builder| builder.effect(effect));
                None
            }
            QueuedCommand::Request { .. }
            | QueuedCommand::Probe { .. }
            | QueuedCommand::Examined { .. } => {
                panic!("the command does not come from a connection");
            }
        };
        if let Some(attached) = attached {
            self.arm_attached(cx, attached);
        }
    }

    /// Gives a full timeout to a session that a transaction has opened or attached: its client is alive.
    fn arm_attached(&mut self, cx: &Context, attached: Attached) {
        let Attached {
            session,
            server,
            timeout_ms,
        } = attached;
        // If a session is cut off, for example for keeping a revoked lock, its heartbeats are not
        // acknowledged, and its client tries server after server. If each attachment extended the
        // deadline, the session would never expire. Leaving the deadline is safe, because an attachment
        // extends no lease (rule R49).
        if self.is_cut_off(cx, session) && !mutation::is_on(Mutation::RevokedAttachExtends) {
            return;
        }
        self.arm_deadline(session, server, timeout_ms);
    }
}
