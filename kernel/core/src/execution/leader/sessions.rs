//! The sessions of the cluster: their opening, attachments, heartbeats and expiry.

mod attachments;
pub(super) mod ceilings;
mod deadlines;
pub(super) mod expiry;
mod rate_limiter;
mod touches;

use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::effect::Effect;
use folkmoot_proto::{SessionId, Tick};

use self::attachments::{Attached, Attachments};
use self::deadlines::Deadlines;
use self::rate_limiter::SessionRateLimiter;
use self::touches::Touches;
use super::requests::queue::QueuedCommand;
use super::{Attempt, Leader};
use crate::execution::clock::PULSE_MS;
use crate::execution::context::Context;
use crate::mutation::{self, Mutation};
use crate::state::{Notice, Speculative, State, View};
use crate::transaction::TransactionBuilder;
use crate::turn::Turn;

#[derive(Debug)]
pub(super) struct Sessions {
    rate_limiter: SessionRateLimiter,
    /// The streams for which each session was recently attached in this term.
    attempts: BTreeMap<SessionId, VecDeque<Attempt>>,
    touches: Touches,
    deadlines: Deadlines,
    /// The ceilings of the previous leader, until the clocks start.
    inherited: Vec<(SessionId, u64)>,
}

impl Sessions {
    pub(super) fn starting(now: Tick) -> Self {
        Self {
            rate_limiter: SessionRateLimiter::default(),
            attempts: BTreeMap::new(),
            touches: Touches::starting(now),
            deadlines: Deadlines::default(),
            inherited: Vec::new(),
        }
    }

    /// Returns whether a heartbeat of this session waits for a quorum round.
    pub(super) fn is_touched(&self, session: SessionId) -> bool {
        self.touches.is_pending(session)
    }

    /// Charges the roles of a session that its client closes soon after opening it.
    pub(super) fn closing(&mut self, builder: &TransactionBuilder, now: Tick, session: SessionId) {
        self.rate_limiter.closing(builder, now, session);
    }

    pub(super) fn applied(&mut self, state: &State, active: Tick, notice: &Notice) {
        match *notice {
            // Its client can send no heartbeat before this, however long the commit has taken.
            Notice::SessionOpened { session, .. } if self.deadlines.is_armed(session) => {
                if let Some(open) = state.session(session) {
                    self.deadlines.arm(session, active, open.timeout_ms);
                }
            }
            Notice::SessionClosed { session, .. } => {
                self.deadlines.remove(session);
                self.attempts.remove(&session);
            }
            _ => {}
        }
    }

    /// Forgets the sessions of a discarded overlay. Those in entries that are still to be applied get new
    /// deadlines afterwards.
    pub(super) fn reset(&mut self, view: &Speculative) {
        self.deadlines
            .retain(|session| view.session(session).is_some());
        self.attempts.clear();
    }

    #[cfg(test)]
    pub(super) fn kept(&self) -> impl Iterator<Item = &SessionId> {
        self.attempts.keys()
    }
}

impl Leader {
    /// Returns the time of the next quorum round, or of the next look at the deadlines.
    pub(super) fn sessions_due(&self, cx: &Context) -> Option<Tick> {
        let Sessions {
            touches, deadlines, ..
        } = &self.sessions;
        let round = touches.timeout().filter(|_| self.may_accept_touches(cx));
        let pulse = deadlines
            .next()
            .map(|_| cx.tick().plus_millis(PULSE_MS / 2));
        round.into_iter().chain(pulse).min()
    }

    /// Executes a command that comes from a client's connection, and is no request.
    pub(super) fn connect(&mut self, cx: &mut Context, command: QueuedCommand) {
        let mut attachments = Attachments {
            executor: &mut self.executor,
            rate_limiter: &self.sessions.rate_limiter,
            attempts: &mut self.sessions.attempts,
        };
        let mut attached = None;
        match command {
            QueuedCommand::Open {
                attempt,
                secret,
                timeout_ms,
                process,
                credential,
            } => {
                attached = attachments.open(cx, attempt, (secret, timeout_ms), process, credential)
            }
            QueuedCommand::Attach {
                attempt,
                session,
                secret,
                credential,
            } => attached = attachments.attach(cx, attempt, (session, secret), credential),
            QueuedCommand::Identify(named) => attachments.identify(cx, *named),
            QueuedCommand::Refusal(refusal) => {
                let (announcement, refused) = (Box::new(refusal.0), Box::new(refusal.1));
                self.turn(cx).transact(|builder| {
                    builder.effect(Effect::Announce { announcement })?;
                    builder.effect(Effect::ExplainRefusal { refused })
                });
            }
            QueuedCommand::Announce(announcement) => {
                let effect = Effect::Announce { announcement };
                self.turn(cx).transact(|builder| builder.effect(effect));
            }
            QueuedCommand::Request { .. } | QueuedCommand::Examined { .. } => {
                panic!("the command does not come from a connection");
            }
        }
        if let Some(attached) = attached {
            self.attached(cx, attached);
        }
    }

    /// Sets the deadline of a session that a transaction has opened or attached.
    fn attached(&mut self, cx: &Context, attached: Attached) {
        let Attached {
            session,
            server,
            timeout_ms,
        } = attached;
        // An attachment extends no lease, and a client without acknowledgements tries server after
        // server (rule R49).
        if !self.is_cut_off(cx, session) || mutation::is_on(Mutation::RevokedAttachExtends) {
            self.arm_deadline(session, server, timeout_ms);
        }
    }
}
