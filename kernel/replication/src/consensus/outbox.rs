//! Outgoing actions, and the messages that must wait for the disk (rule R17).

use std::collections::VecDeque;

use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{LogIndex, ServerId, Term, Tick};

use super::{Action, PersistId};
use crate::log::LogRecord;
use crate::mutation::{self, Mutation};

/// Maximum number of messages that wait for the disk. Further ones are dropped, as a network may
/// drop them: a stalled disk must not fill the memory with answers to heartbeats.
const HELD_MESSAGES_MAX: usize = 1024;

/// Maximum number of finished writes whose times wait to be taken.
const WRITTEN_MAX: usize = 1024;

/// A term, and this server's vote in it.
type Vote = (Term, Option<ServerId>);

/// The actions, in order, and the writes that are not durable yet.
#[derive(Debug)]
pub(super) struct Outbox {
    actions: VecDeque<Action>,
    next_persist: PersistId,
    in_flight: VecDeque<Write>,
    /// The last entry on disk of the log *in its present form*: an entry that was replaced does not
    /// count.
    durable: LogIndex,
    hard_state: Option<PersistId>,
    /// The last hard state that was written, and the last one on disk. Only assertions use them.
    written_vote: Vote,
    durable_vote: Vote,
    /// Messages that depend on a hard state that is not durable yet.
    held: VecDeque<Held>,
    /// The end of the last write.
    written_at: Tick,
    /// See [`Vitals::written`](super::Vitals::written).
    written: Vec<(Tick, Tick)>,
}

/// A `Persist` action that is not durable yet.
#[derive(Debug)]
struct Write {
    id: PersistId,
    since: Tick,
    /// The last entry that this write makes durable; lowered if entries are truncated meanwhile.
    last: LogIndex,
    /// The hard state as of this write.
    vote: Vote,
    event: Option<DurableEvent>,
}

/// A record that takes effect when it becomes durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DurableEvent {
    /// The hard state, and the time at which its write began.
    HardState(Tick),
    SnapshotInstalled(StateMeta),
    Repaired,
    Admitted,
    /// The first incarnation of a peer was recorded (rule R21).
    PeerIncarnation(ServerId),
}

#[derive(Debug)]
struct Held {
    until: PersistId,
    to: ServerId,
    message: ConsensusMessage,
}

impl Outbox {
    pub(super) fn new(durable: LogIndex, vote: Vote) -> Self {
        Self {
            actions: VecDeque::new(),
            next_persist: PersistId(1),
            in_flight: VecDeque::new(),
            durable,
            hard_state: None,
            written_vote: vote,
            durable_vote: vote,
            held: VecDeque::new(),
            written_at: Tick::ZERO,
            written: Vec::new(),
        }
    }

    pub(super) fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    pub(super) fn push(&mut self, action: impl Into<Action>) {
        self.actions.push_back(action.into());
    }

    pub(super) fn durable(&self) -> LogIndex {
        self.durable
    }

    pub(super) fn written_vote(&self) -> Vote {
        self.written_vote
    }

    /// Returns when the oldest record that is not durable was passed to the log.
    pub(super) fn unwritten_since(&self) -> Option<Tick> {
        self.in_flight.front().map(|write| write.since)
    }

    /// Returns when the present write began. The log has one at a time, for all waiting records.
    pub(super) fn writing_since(&self) -> Option<Tick> {
        self.unwritten_since()
            .map(|since| since.max(self.written_at))
    }

    pub(super) fn take_written(&mut self) -> Vec<(Tick, Tick)> {
        core::mem::take(&mut self.written)
    }

    pub(super) fn hard_state_is_durable(&self) -> bool {
        self.hard_state.is_none()
    }

    /// Sends a message as soon as the hard state that it depends on is durable.
    pub(super) fn send(&mut self, to: ServerId, message: ConsensusMessage) {
        if let ConsensusMessage::AppendReply {
            result: Ok(index), ..
        } = message
        {
            let durable = self.durable;
            assert!(
                index <= durable,
                "entry {index} would be acknowledged, but the log is durable up to {durable}"
            );
        }
        let is_vote = matches!(message, ConsensusMessage::VoteReply { .. });
        match self.hard_state {
            Some(until) if !(is_vote && mutation::is_on(Mutation::VoteBeforeDurable)) => {
                if self.held.len() < HELD_MESSAGES_MAX {
                    self.held.push_back(Held { until, to, message });
                }
            }
            _ => self.release(to, message),
        }
    }

    /// Sends a message now. A crash must not undo the term or the vote that it states (rule R17).
    fn release(&mut self, to: ServerId, message: ConsensusMessage) {
        let durable = self.durable_vote;
        let is_durable = match message {
            ConsensusMessage::VoteReply {
                term,
                pre: false,
                granted: true,
            } => durable.0 > term || durable == (term, Some(to)),
            ConsensusMessage::VoteRequest {
                term, pre: false, ..
            }
            | ConsensusMessage::AppendReply { term, .. }
            | ConsensusMessage::HeartbeatReply { term, .. }
            | ConsensusMessage::ReadRequest { term, .. } => durable.0 >= term,
            _ => true,
        };
        assert!(
            is_durable,
            "server {to} would receive {message:?}, but the disk has {durable:?}"
        );
        self.push(Action::Send { to, message });
    }

    /// Writes records; `last` is the last entry of the log including them.
    pub(super) fn persist(&mut self, now: Tick, records: Vec<LogRecord>, last: LogIndex) {
        let id = self.next_persist;
        self.next_persist = PersistId(id.0 + 1);
        let mut event = None;
        for record in &records {
            match record {
                LogRecord::HardState { term, vote } => {
                    let new = (*term, *vote);
                    let old = core::mem::replace(&mut self.written_vote, new);
                    assert!(
                        new.0 > old.0 || old == (new.0, None),
                        "the term would go back, or get a second vote: from {old:?} to {new:?}"
                    );
                    self.hard_state = Some(id);
                    event = Some(DurableEvent::HardState(now));
                }
                LogRecord::SnapshotInstalled { meta } => {
                    event = Some(DurableEvent::SnapshotInstalled(meta.clone()));
                }
                LogRecord::Repaired { .. } => event = Some(DurableEvent::Repaired),
                LogRecord::Admitted => event = Some(DurableEvent::Admitted),
                LogRecord::PeerIncarnation { server, .. } => {
                    event = Some(DurableEvent::PeerIncarnation(*server))
                }
                LogRecord::Entry(_) | LogRecord::Truncate { .. } => {}
            }
        }
        self.in_flight.push_back(Write {
            id,
            since: now,
            last,
            vote: self.written_vote,
            event,
        });
        self.push(Action::Persist { id, records });
    }

    /// Records that the entries after `last` were truncated. An earlier write of them that becomes
    /// durable must not count for the entries that replace them.
    pub(super) fn truncated(&mut self, last: LogIndex) {
        if mutation::is_on(Mutation::DurableByIndexAlone) {
            return;
        }
        self.durable = self.durable.min(last);
        for write in &mut self.in_flight {
            write.last = write.last.min(last);
        }
    }

    /// Records that a snapshot has replaced the log. It counts as durable only once its record is.
    /// Entries of the old log up to `committed` stay valid, so they remain durable.
    pub(super) fn replaced(&mut self, committed: LogIndex) {
        self.durable = self.durable.min(committed);
        if mutation::is_on(Mutation::SnapshotKeepsDurability) {
            return;
        }
        for write in &mut self.in_flight {
            write.last = LogIndex::ZERO;
        }
    }

    /// Handles the completion of all writes up to `id`: sends the messages that waited for them,
    /// and returns the events that took effect.
    pub(super) fn made_durable(&mut self, now: Tick, id: PersistId) -> Vec<DurableEvent> {
        assert!(id < self.next_persist, "{id:?} was never written");
        // A second report in one turn is of the same write, or of one whose time is unknown.
        let began = self
            .writing_since()
            .filter(|_| now > self.written_at && self.written.len() < WRITTEN_MAX);
        self.written.extend(began.map(|began| (began, now)));
        self.written_at = now;
        let mut events = Vec::new();
        while self.in_flight.front().is_some_and(|write| write.id <= id) {
            if let Some(write) = self.in_flight.pop_front() {
                self.durable = self.durable.max(write.last);
                self.durable_vote = write.vote;
                events.extend(write.event);
            }
        }
        if self.hard_state.is_some_and(|waits_for| waits_for <= id) {
            self.hard_state = None;
        }
        while self.held.front().is_some_and(|held| held.until <= id) {
            if let Some(Held { to, message, .. }) = self.held.pop_front() {
                self.release(to, message);
            }
        }
        events
    }
}
