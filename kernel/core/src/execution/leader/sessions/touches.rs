//! Touches: heartbeats of clients that wait for a quorum to confirm the leader (rule R16).

use std::collections::BTreeMap;

use folkmoot_proto::client::MOVING;
use folkmoot_proto::peer::{FrontendMessage, ReadContext};
use folkmoot_proto::{ConnEpoch, SessionId, Tick, Zxid};

use crate::detection::Arrival;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::mutation::{self, Mutation};
use crate::state::View;

/// Maximum number of touches that wait for a round. Further ones are dropped: clients send
/// heartbeats regularly. After an election, each connection of the cluster can have one.
const WAITING_MAX: usize = 256 * 1024;

/// Heartbeats of clients that one server forwards together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Touch {
    pub(super) arrival: Arrival,
    /// The server's number for the touch.
    pub(super) sequence: u64,
    /// The sessions, and the epochs of their attachments.
    pub(super) sessions: Vec<(SessionId, ConnEpoch)>,
    /// The leader's active time when it received the touch: session deadlines count from it.
    pub(super) at: Tick,
}

/// The leader's touches. A touch is accepted only by a quorum round that began after the leader
/// received it, so that a leader that is cut off acknowledges nothing.
#[derive(Debug)]
pub(super) struct Touches {
    waiting: Vec<Touch>,
    in_round: Vec<Touch>,
    /// The current round, and the leader's active time when it began.
    round: Option<(ReadContext, Tick)>,
    next_round: Tick,
    /// The last applied revoke of a partition when the latest round began (rule R35).
    revoked: Zxid,
    /// The leader's active time when the last completed round began.
    confirmed: Tick,
    pending: BTreeMap<SessionId, u32>,
}

impl Touches {
    /// Creates an empty set; the first round can begin at `now`.
    pub(super) fn starting(now: Tick) -> Self {
        Self {
            waiting: Vec::new(),
            in_round: Vec::new(),
            round: None,
            next_round: now,
            revoked: Zxid::ZERO,
            confirmed: Tick::ZERO,
            pending: BTreeMap::new(),
        }
    }

    /// Adds a touch, unless too many are waiting.
    pub(super) fn receive(&mut self, touch: Touch) {
        if self.waiting.len() >= WAITING_MAX {
            return;
        }
        for (session, _) in &touch.sessions {
            *self.pending.entry(*session).or_default() += 1;
        }
        self.waiting.push(touch);
    }

    /// Returns whether a round should begin, because touches are waiting or a session's deadline
    /// `is_due`.
    pub(super) fn wants_round(&self, now: Tick, is_due: bool) -> bool {
        let is_wanted = is_due || !self.waiting.is_empty();
        self.round.is_none() && is_wanted && now >= self.next_round
    }

    /// Moves all waiting touches into the round of `context`. `revoked` is the last applied revoke
    /// of a partition.
    pub(super) fn begin_round(
        &mut self,
        context: ReadContext,
        (now, active): (Tick, Tick),
        interval_ms: u64,
        revoked: Zxid,
    ) {
        self.revoked = revoked;
        self.in_round.append(&mut self.waiting);
        self.round = Some((context, active));
        self.next_round = now.plus_millis(interval_ms);
    }

    /// Completes the round and returns its touches, which are now accepted. Returns none if
    /// `context` is another barrier.
    pub(super) fn finish_round(&mut self, context: ReadContext) -> Option<Vec<Touch>> {
        let (_, began) = self.round.take_if(|(round, _)| *round == context)?;
        self.confirmed = began;
        let touches = core::mem::take(&mut self.in_round);
        for (session, _) in touches.iter().flat_map(|touch| &touch.sessions) {
            if let Some(count) = self.pending.get_mut(session) {
                *count -= 1;
                if *count == 0 {
                    self.pending.remove(session);
                }
            }
        }
        Some(touches)
    }

    /// Moves the touches of a lost round into the next one. Returns false if `context` is another
    /// barrier.
    pub(super) fn lose_round(&mut self, context: ReadContext) -> bool {
        let round = self.round.take_if(|(round, _)| *round == context);
        if round.is_none() {
            return false;
        }
        self.in_round.append(&mut self.waiting);
        core::mem::swap(&mut self.in_round, &mut self.waiting);
        true
    }

    /// Returns the leader's active time when the last completed round began. All messages of peers that
    /// arrived before then were handled before the round completed.
    pub(super) fn confirmed(&self) -> Tick {
        self.confirmed
    }

    /// Returns whether a touch of this session is waiting. It arrived before any expiry that is
    /// decided now.
    pub(super) fn is_pending(&self, session: SessionId) -> bool {
        self.pending.contains_key(&session)
    }

    /// Returns when the next round is due.
    pub(super) fn timeout(&self) -> Option<Tick> {
        (self.round.is_none() && !self.waiting.is_empty()).then_some(self.next_round)
    }
}

impl Leader {
    /// Receives the heartbeats of a server's clients. They wait for a quorum round that begins
    /// after this (rule R16).
    pub(in crate::execution::leader) fn touched(
        &mut self,
        cx: &mut Context,
        sequence: u64,
        arrival: Arrival,
        sessions: Vec<(SessionId, ConnEpoch)>,
    ) {
        let touch = Touch {
            arrival,
            sequence,
            sessions,
            at: self.executor.active(),
        };
        if mutation::is_on(Mutation::TouchWithoutQuorum)
            || (mutation::is_on(Mutation::MovingWithoutQuorum)
                && touch.sessions.iter().any(|it| it.1 == MOVING))
        {
            return self.accept_touch(cx, touch);
        }
        self.sessions.touches.receive(touch);
    }

    /// Returns whether heartbeats can be accepted: no entry that is still to be applied can have
    /// ended their sessions.
    pub(super) fn may_accept_touches(&self, cx: &Context) -> bool {
        self.executor.is_settled(cx) || mutation::is_on(Mutation::TouchUnsettled)
    }

    /// Begins a quorum round if touches are waiting, or a session may have to expire.
    pub(in crate::execution::leader) fn begin_touch_round(&mut self, cx: &mut Context) {
        let active = self.executor.active();
        let is_due = self
            .sessions
            .deadlines
            .next()
            .is_some_and(|next| next <= active);
        if !self.may_accept_touches(cx) || !self.sessions.touches.wants_round(cx.tick(), is_due) {
            return;
        }
        let times = (cx.tick(), active);
        let interval_ms = cx.config.touch_round_ms;
        let revoked = cx.state().last_revoke();
        let context = cx.confirm_leadership();
        self.sessions
            .touches
            .begin_round(context, times, interval_ms, revoked);
    }

    /// Accepts the touches of the round that this read barrier confirms. Returns false if the
    /// barrier belongs to another read. If the overlay was discarded since the round began, its
    /// touches wait for the next one (rule R16).
    pub(in crate::execution) fn barrier_ready(
        &mut self,
        cx: &mut Context,
        context: ReadContext,
    ) -> bool {
        if !self.may_accept_touches(cx) {
            return self.barrier_lost(context);
        }
        let touches = self.sessions.touches.finish_round(context);
        let is_round = touches.is_some();
        for touch in touches.into_iter().flatten() {
            self.accept_touch(cx, touch);
        }
        is_round
    }

    /// Moves the touches of a lost read barrier to the next round. Returns false if the barrier
    /// belongs to another read.
    pub(in crate::execution) fn barrier_lost(&mut self, context: ReadContext) -> bool {
        self.sessions.touches.lose_round(context)
    }

    /// Extends the deadlines of a touch's sessions: a quorum has confirmed this leader since the
    /// touch arrived. Sessions that have ended in the overlay or are attached elsewhere are skipped
    /// (rule R15), and so are those that an operator has cut off (rule R49).
    fn accept_touch(&mut self, cx: &mut Context, touch: Touch) {
        let mut accepted = Vec::new();
        for &(id, epoch) in &touch.sessions {
            let Some(session) = cx.overlay().session(id) else {
                continue;
            };
            let is_moving = epoch == MOVING && cx.overlay().ending(id).is_none();
            if session.epoch != epoch && !is_moving && !mutation::is_on(Mutation::IgnoreEpoch) {
                continue;
            }
            let timeout_ms = session.timeout_ms;
            if self.is_cut_off(cx, id) {
                if mutation::is_on(Mutation::RevokedAcknowledged) {
                    accepted.push(id);
                }
                if mutation::is_on(Mutation::RevokeByDeadline) && self.executor.may_execute(cx) {
                    self.expire(cx, id, timeout_ms);
                }
                continue;
            }
            self.sessions.deadlines.arm(id, touch.at, timeout_ms);
            self.jobs
                .detection
                .touched(id, touch.arrival, touch.at, timeout_ms);
            accepted.push(id);
        }
        let ack = FrontendMessage::TouchAck {
            sequence: touch.sequence,
            sessions: accepted,
            revoked: self.sessions.touches.revoked,
        };
        cx.send_to_frontend(touch.arrival.server, ack);
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::ServerId;

    use super::*;

    fn context(sequence: u64) -> ReadContext {
        ReadContext {
            server: ServerId(1),
            run: 1,
            sequence,
        }
    }

    fn touch(sequence: u64) -> Touch {
        Touch {
            arrival: Arrival {
                server: ServerId(2),
                at: Tick(sequence),
                rtt_micros: 0,
            },
            sequence,
            sessions: vec![(SessionId(sequence), ConnEpoch(1))],
            at: Tick(sequence),
        }
    }

    #[test]
    fn r16_a_touch_is_accepted_only_by_a_round_that_began_after_it() {
        let mut touches = Touches::starting(Tick::ZERO);
        touches.receive(touch(1));
        assert!(touches.wants_round(Tick::ZERO, false));
        touches.begin_round(context(1), (Tick::ZERO, Tick(7)), 50, Zxid::ZERO);
        touches.receive(touch(2));
        assert_eq!(touches.finish_round(context(1)), Some(vec![touch(1)]));
        assert_eq!(touches.confirmed(), Tick(7));
        assert!(!touches.is_pending(SessionId(1)));
        assert!(touches.is_pending(SessionId(2)));
        assert!(!touches.wants_round(Tick(49_999), false));
        assert!(touches.wants_round(Tick(50_000), false));
    }

    #[test]
    fn touches_of_a_lost_round_go_into_the_next() {
        let mut touches = Touches::starting(Tick::ZERO);
        touches.receive(touch(1));
        touches.begin_round(context(1), (Tick::ZERO, Tick(7)), 0, Zxid::ZERO);
        touches.receive(touch(2));
        assert!(!touches.lose_round(context(9)));
        assert!(touches.lose_round(context(1)));
        touches.begin_round(context(2), (Tick::ZERO, Tick(7)), 0, Zxid::ZERO);
        assert_eq!(touches.finish_round(context(1)), None);
        assert_eq!(
            touches.finish_round(context(2)),
            Some(vec![touch(1), touch(2)])
        );
    }
}
