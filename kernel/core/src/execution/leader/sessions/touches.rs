//! The heartbeats of clients, which wait until a quorum has confirmed the leader (rule R16).
//!
//! An acknowledged heartbeat extends the client's *lease*: the time for which it relies on its session. If
//! a leader without a majority acknowledged heartbeats, a new leader could expire the session within that
//! lease. So each heartbeat takes this path:
//!
//! 1. The client's server forwards it in a *touch*, a message with the heartbeats of one connection.
//! 2. The touch waits for the next *round*, in which consensus asks a majority whether this server still
//!    leads. A round is one of consensus's *read barriers*, and a [`ReadContext`] identifies it. Reads
//!    use such barriers too. A round confirms all touches that arrived before it. On a slow network, rounds
//!    overlap: waiting for the end of the previous one would add a round trip to each heartbeat.
//! 3. When the round is complete, the leader *accepts* the touch: it extends the deadlines of the
//!    sessions, and sends the acknowledgement.
//!
//! The leader checks sessions on its *overlay*: the applied state with its own uncommitted transactions.
//! Deadlines are on its *active clock*, which leaves out the stalls of its process. The *epoch* of a
//! session is the number of its attachment to a server.
//!
//! A session with too many nodes for one transaction *ends in steps*. It is still in the state after the first one.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::client::MOVING;
use folkmoot_proto::peer::{FrontendMessage, ReadContext};
use folkmoot_proto::{ConnEpoch, SessionId, Tick, Zxid};

use crate::detection::Arrival;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::mutation::{self, Mutation};
use crate::state::View;

/// Maximum number of touches that wait for a round. After an election, each connection of the cluster can
/// have one.
const WAITING_MAX: usize = 256 * 1024;
/// Maximum number of rounds in progress. They share consensus's barriers with the reads.
const ROUNDS_MAX: usize = 64;

/// Heartbeats of clients that one server forwards together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Touch {
    /// The server that has forwarded it, and what that server has measured for failure detection.
    pub(super) arrival: Arrival,
    /// The server's number for the touch, which the acknowledgement repeats.
    pub(super) sequence: u64,
    /// The sessions, and the epochs of their attachments.
    pub(super) sessions: Vec<(SessionId, ConnEpoch)>,
    /// The leader's active time when it received the touch: session deadlines count from it.
    pub(super) at: Tick,
}

/// A round in progress.
#[derive(Clone, Copy, Debug)]
struct Round {
    /// The read barrier that completes it.
    context: ReadContext,
    /// The leader's active time when it began.
    began: Tick,
    /// The last applied transaction that had asked an owner to release a partition by then. An acknowledgement
    /// extends a client's leases of partitions only if the client has seen that transaction. An owner that has
    /// missed it would otherwise keep its lease (rule R35).
    revoked: Zxid,
}

/// The touches that the leader has received and not yet accepted.
#[derive(Debug)]
pub(super) struct Touches {
    /// The touches, the oldest first.
    touches: VecDeque<Touch>,
    /// The rounds in progress, the oldest first. Each has the number of the first touches that arrived before it.
    rounds: VecDeque<(Round, usize)>,
    /// The earliest time for the next round, on the monotonic clock. The pause lets many touches share
    /// a round.
    next_round: Tick,
    /// The leader's active time when the last completed round began.
    confirmed: Tick,
    /// For each session, the number of its heartbeats in `touches`. It is never 0.
    pending: BTreeMap<SessionId, u32>,
}

impl Touches {
    /// Creates an empty set for a new leader. The first round can begin at `now`.
    pub(super) fn starting(now: Tick) -> Self {
        Self {
            touches: VecDeque::new(),
            rounds: VecDeque::new(),
            next_round: now,
            confirmed: Tick::ZERO,
            pending: BTreeMap::new(),
        }
    }

    /// Adds a touch for the next round. It cannot join one in progress, because the majority may
    /// have answered that before the touch arrived.
    fn receive(&mut self, touch: Touch) {
        // While no round completes, touches would fill the memory. Dropping one is safe: it extends no
        // lease, and its client sends another heartbeat.
        if self.touches.len() >= WAITING_MAX {
            return;
        }
        for (session, _) in &touch.sessions {
            *self.pending.entry(*session).or_default() += 1;
        }
        self.touches.push_back(touch);
    }

    /// Returns whether a round should begin at `now`. A passed deadline needs a round even without
    /// touches, because a session expires only after one: see [`Touches::confirmed`].
    fn wants_round(&self, now: Tick, is_deadline_due: bool) -> bool {
        let is_needed = self.has_touches_for_round() || (is_deadline_due && self.rounds.is_empty());
        is_needed && now >= self.next_round
    }

    /// Returns whether touches have arrived since the last round in progress, and another one may begin.
    fn has_touches_for_round(&self) -> bool {
        let in_rounds = self.rounds.back().map_or(0, |(_, count)| *count);
        self.touches.len() > in_rounds && self.rounds.len() < ROUNDS_MAX
    }

    /// Begins a round for all touches so far. The one after it can begin `interval_ms` after `now`.
    fn begin_round(&mut self, round: Round, now: Tick, interval_ms: u64) {
        self.rounds.push_back((round, self.touches.len()));
        self.next_round = now.plus_millis(interval_ms);
    }

    fn place_of(&self, context: ReadContext) -> Option<usize> {
        self.rounds
            .iter()
            .position(|(round, _)| round.context == context)
    }

    /// Completes the round that a majority has answered, and any earlier one. Returns it with the touches for the
    /// caller to accept. Returns none, and changes nothing, if `context` is no round in progress.
    fn finish_round(&mut self, context: ReadContext) -> Option<(Round, Vec<Touch>)> {
        let (round, count) = self.rounds.drain(..=self.place_of(context)?).next_back()?;
        assert!(
            round.began >= self.confirmed,
            "{round:?} began before the previous one, at {:?}",
            self.confirmed
        );
        self.confirmed = round.began;
        let touches = Vec::from_iter(self.touches.drain(..count));
        for (_, later_count) in &mut self.rounds {
            *later_count -= count;
        }
        for touch in &touches {
            assert!(
                touch.at <= round.began,
                "{round:?} cannot confirm a touch that arrived at {:?}",
                touch.at
            );
            for &(session, _) in &touch.sessions {
                self.remove_pending(session);
            }
        }
        // A heartbeat that stayed pending would keep its session from expiring for the whole term.
        assert!(
            !self.touches.is_empty() || self.pending.is_empty(),
            "no touch waits, but {} sessions have pending heartbeats",
            self.pending.len()
        );
        Some((round, touches))
    }

    /// Subtracts a heartbeat whose round is complete from the count of its session.
    fn remove_pending(&mut self, session: SessionId) {
        let Some(count) = self.pending.get_mut(&session) else {
            panic!("a heartbeat of session {session} was in a round, but not counted");
        };
        *count -= 1;
        if *count == 0 {
            self.pending.remove(&session);
        }
    }

    /// Ends a round without accepting its touches. They wait for the next one, so that their clients
    /// lose no heartbeat. Returns false, and changes nothing, if `context` is no round in progress.
    fn lose_round(&mut self, context: ReadContext) -> bool {
        let lost = self
            .place_of(context)
            .and_then(|place| self.rounds.remove(place));
        lost.is_some()
    }

    /// Returns the leader's active time when the last completed round began. All messages of peers that
    /// arrived before then were handled before the round completed. So a session whose deadline is
    /// earlier can expire: no heartbeat that arrived in time is still held up in this process.
    pub(super) fn confirmed(&self) -> Tick {
        self.confirmed
    }

    /// Returns whether a heartbeat of this session has arrived, and waits for a round or is in one.
    pub(super) fn is_pending(&self, session: SessionId) -> bool {
        self.pending.contains_key(&session)
    }

    /// Returns when the leader must wake up to begin a round for the waiting touches.
    pub(super) fn timeout(&self) -> Option<Tick> {
        self.has_touches_for_round().then_some(self.next_round)
    }
}

impl Leader {
    /// Handles a touch from a server. It waits for a round that begins after this (rule R16).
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
        // Only the mutants of tests accept a touch without a round.
        let has_moving = || touch.sessions.iter().any(|(_, epoch)| *epoch == MOVING);
        let skips_round = mutation::is_on(Mutation::TouchWithoutQuorum)
            || (mutation::is_on(Mutation::MovingWithoutQuorum) && has_moving());
        if skips_round {
            return self.accept_touch(cx, touch, cx.state().last_revoke());
        }
        self.sessions.touches.receive(touch);
    }

    /// Returns whether the overlay reflects the whole log, so that touches can be accepted. After an
    /// election or a discarded overlay, the log can have the end of a session that is still open in the
    /// overlay. Its client would get a lease on a session that has ended.
    pub(super) fn may_accept_touches(&self, cx: &Context) -> bool {
        self.executor.is_settled(cx) || mutation::is_on(Mutation::TouchUnsettled)
    }

    /// Begins a round if touches are waiting, or a session may have to expire. It runs in each step of
    /// the leader. Consensus answers with [`Leader::barrier_ready`] or [`Leader::barrier_lost`].
    pub(in crate::execution::leader) fn begin_touch_round(&mut self, cx: &mut Context) {
        if !self.may_accept_touches(cx) {
            return;
        }
        let active = self.executor.active();
        let next_deadline = self.sessions.deadlines.next();
        let is_deadline_due = next_deadline.is_some_and(|deadline| deadline <= active);
        let touches = &mut self.sessions.touches;
        if !touches.wants_round(cx.tick(), is_deadline_due) {
            return;
        }
        let round = Round {
            context: cx.confirm_leadership(),
            began: active,
            revoked: cx.state().last_revoke(),
        };
        touches.begin_round(round, cx.tick(), cx.config.touch_round_ms);
    }

    /// Handles a read barrier that a majority has confirmed. If it is a round in progress, the leader
    /// accepts the round's touches. Otherwise, it returns false, and the caller passes the barrier on to
    /// the reads.
    pub(in crate::execution) fn barrier_ready(
        &mut self,
        cx: &mut Context,
        context: ReadContext,
    ) -> bool {
        // If the overlay was discarded since the round began, it can lack the end of a session that the
        // log has. The touches then wait for the next round (rule R16).
        if !self.may_accept_touches(cx) {
            return self.barrier_lost(context);
        }
        let Some((round, touches)) = self.sessions.touches.finish_round(context) else {
            return false;
        };
        for touch in touches {
            self.accept_touch(cx, touch, round.revoked);
        }
        true
    }

    /// Handles a read barrier that consensus has given up. If it is a round in progress, its touches
    /// wait for the next one. Otherwise, it returns false, and the caller passes the barrier on to the
    /// reads.
    pub(in crate::execution) fn barrier_lost(&mut self, context: ReadContext) -> bool {
        self.sessions.touches.lose_round(context)
    }

    /// Extends the deadlines of a touch's sessions, after its round. The acknowledgement lists only the
    /// sessions that were extended, because it renews the lease of each one that it lists.
    ///
    /// It is sent even if it lists none. The server waits for it to answer the client's heartbeat. One before
    /// protocol 6 also uses it to find out whether earlier requests were lost (rule R2).
    fn accept_touch(&mut self, cx: &mut Context, touch: Touch, revoked: Zxid) {
        let mut accepted = Vec::new();
        for &(id, epoch) in &touch.sessions {
            // If the session has ended in the overlay, that end can be committed at any moment.
            let Some(session) = cx.overlay().session(id) else {
                continue;
            };
            // A client whose new attachment waits for its commit has no epoch yet, and its server sends
            // `MOVING`. That counts, or a slow commit would cost a healthy client its lease (rule R15).
            // It does not count for a session that ends in steps, whose end is final (rule R32).
            let is_moving = epoch == MOVING && cx.overlay().ending(id).is_none();
            // Any other epoch is that of a former attachment. The first step of an end raises the epoch
            // too, so this also drops the heartbeats of such a session.
            let is_current = epoch == session.epoch || is_moving;
            if !is_current && !mutation::is_on(Mutation::IgnoreEpoch) {
                continue;
            }
            let timeout_ms = session.timeout_ms;
            // If an operator or the access document has cut the session off, its lease must run out, so
            // that it can expire safely (rules R49, R54).
            if self.is_cut_off(cx, id) {
                // In the names of these two mutants, a revocation is such a cut. It is unrelated to the
                // parameter `revoked`, which concerns partitions.
                if mutation::is_on(Mutation::RevokedAcknowledged) {
                    accepted.push(id);
                }
                if mutation::is_on(Mutation::RevokeByDeadline) && self.executor.may_execute(cx) {
                    self.expire(cx, id, timeout_ms);
                }
                continue;
            }
            // The client counts its lease from the time at which it has sent the heartbeat. That was
            // before `touch.at`, so the lease ends before the deadline.
            self.sessions.deadlines.arm(id, touch.at, timeout_ms);
            self.jobs
                .detection
                .touched(id, touch.arrival, touch.at, timeout_ms);
            accepted.push(id);
        }
        let ack = FrontendMessage::TouchAck {
            sequence: touch.sequence,
            sessions: accepted,
            revoked,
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

    fn round(sequence: u64) -> Round {
        Round {
            context: context(sequence),
            began: Tick(7),
            revoked: Zxid(sequence),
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

    fn finish(touches: &mut Touches, sequence: u64) -> Option<Vec<Touch>> {
        let (finished, accepted) = touches.finish_round(context(sequence))?;
        assert_eq!(finished.revoked, round(sequence).revoked);
        Some(accepted)
    }

    #[test]
    fn r16_a_touch_is_accepted_only_by_a_round_that_began_after_it() {
        let mut touches = Touches::starting(Tick::ZERO);
        touches.receive(touch(1));
        assert!(touches.wants_round(Tick::ZERO, false));
        touches.begin_round(round(1), Tick::ZERO, 50);
        touches.receive(touch(2));
        assert_eq!(finish(&mut touches, 1), Some(vec![touch(1)]));
        assert_eq!(touches.confirmed(), Tick(7));
        assert!(!touches.is_pending(SessionId(1)));
        assert!(touches.is_pending(SessionId(2)));
        assert!(!touches.wants_round(Tick(49_999), false));
        assert!(touches.wants_round(Tick(50_000), false));
    }

    #[test]
    fn r16_overlapping_rounds_accept_only_their_own_touches() {
        let mut touches = Touches::starting(Tick::ZERO);
        for sequence in 1..=3 {
            touches.receive(touch(sequence));
            assert!(touches.wants_round(Tick::ZERO, false));
            touches.begin_round(round(sequence), Tick::ZERO, 0);
            assert!(!touches.wants_round(Tick::ZERO, true));
        }
        touches.receive(touch(4));
        assert_eq!(finish(&mut touches, 2), Some(vec![touch(1), touch(2)]));
        assert_eq!(finish(&mut touches, 1), None);
        assert_eq!(finish(&mut touches, 3), Some(vec![touch(3)]));
    }

    #[test]
    fn touches_of_a_lost_round_go_into_the_next() {
        let mut touches = Touches::starting(Tick::ZERO);
        touches.receive(touch(1));
        touches.begin_round(round(1), Tick::ZERO, 0);
        touches.receive(touch(2));
        assert!(!touches.lose_round(context(9)));
        assert!(touches.lose_round(context(1)));
        touches.begin_round(round(2), Tick::ZERO, 0);
        assert_eq!(finish(&mut touches, 1), None);
        assert_eq!(finish(&mut touches, 2), Some(vec![touch(1), touch(2)]));
    }
}
