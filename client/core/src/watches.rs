//! Watches. They deliver complete transactions in order, across reconnects (rules R28–R30).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use folkmoot_proto::client::{Change, SnapshotNode, Watch, WatchEnd};
use folkmoot_proto::{ErrorKind, ServerId, WatchId, Zxid, released};

use super::{Servers, Violation};

/// The reason a watch ended. All events before it were delivered completely and in order.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    /// No server that could be reached still has the events after the watch's position, or the
    /// cluster has not reached that position. Read the current state and watch from there, as
    /// `Session::watch_and_read` does.
    #[error(
        "events before zxid {floor} are no longer available on any server, or the cluster has not reached the watch's zxid: read the current state and watch from there"
    )]
    Compacted {
        /// The oldest zxid from which a watch could resume. If it is below the watch's position, it is
        /// the cluster's latest zxid instead.
        floor: Zxid,
    },
    /// The server ended the watch. [`WatchError::kind`] tells a denial from a slow client.
    #[error(transparent)]
    Ended(released::WatchEnd),
    /// The program did not read the events fast enough. Retry from the last position; read faster,
    /// or watch fewer nodes.
    #[error(
        "the watch ended because {limit} bytes of events were waiting to be read: read them faster, or watch fewer nodes"
    )]
    ConsumerTooSlow {
        /// The limit, in bytes.
        limit: usize,
    },
    /// No server started the watch within the client's `request_timeout`. For a watch with a
    /// snapshot, that includes the transfer of the snapshot. Retry, or increase the timeout for a
    /// large snapshot.
    #[error("no server started the watch within {} ms", .after.as_millis())]
    TimedOut {
        /// How long the client waited.
        after: Duration,
    },
    /// The session ended. Open a new session.
    #[error("the session {}", if *.expired { "expired" } else { "was closed" })]
    SessionEnded {
        /// True if the session expired, false if it was closed.
        expired: bool,
    },
    /// The session's background task was stopped, because its Tokio runtime was shut down.
    #[error("the session's runtime was shut down")]
    RuntimeStopped,
}

impl WatchError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Compacted { .. } => ErrorKind::Compacted,
            Self::Ended(end) => end.kind(),
            Self::ConsumerTooSlow { .. } => ErrorKind::WatchEnded,
            Self::TimedOut { .. } => ErrorKind::NoAnswer,
            Self::SessionEnded { .. } | Self::RuntimeStopped => ErrorKind::SessionEnded,
        }
    }

    /// Returns whether a new watch from the last `Watch::position` can succeed.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::ConsumerTooSlow { .. } | Self::TimedOut { .. } => true,
            Self::Ended(end) => matches!(WatchEnd::from(end.clone()), WatchEnd::TooSlow { .. }),
            Self::Compacted { .. } | Self::SessionEnded { .. } | Self::RuntimeStopped => false,
        }
    }
}

/// An event of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchEvent {
    /// The watch is in place: every change after this zxid will be delivered.
    Began(Zxid),
    /// All watched nodes, as of one zxid.
    Snapshot {
        zxid: Zxid,
        nodes: Vec<SnapshotNode>,
    },
    /// All changes of one transaction.
    Events { zxid: Zxid, changes: Vec<Change> },
    /// Everything up to this zxid was delivered.
    Progress(Zxid),
    /// The watch ended.
    Ended(WatchError),
}

/// The results of a frame.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct WatchOutput {
    pub(crate) events: Vec<(WatchId, WatchEvent)>,
    /// Another server may still have the events that this one lacks.
    pub(crate) try_elsewhere: bool,
    /// The last transaction that was received completely.
    pub(crate) seen: Option<Zxid>,
}

#[derive(Debug)]
struct State {
    watch: Watch,
    /// The last transaction that was delivered completely. `None` until the start of the watch is
    /// known.
    position: Option<Zxid>,
    /// The last transaction that the session had seen when the watch was first sent. The watch
    /// starts there if the stream is lost before a server has reported the start.
    fallback: Option<Zxid>,
    began: bool,
    /// Whether the snapshot has arrived completely, or none was requested.
    snapshot_done: bool,
    nodes: Vec<SnapshotNode>,
    /// The zxid and the received changes of an incomplete transaction.
    partial: Option<(Zxid, Vec<Change>)>,
    /// The servers that no longer have the events after `position`.
    compacted_at: BTreeSet<ServerId>,
    /// The number of streams without these events, including repeated ones to the same server.
    compacted_answers: usize,
    /// Whether that number includes the current stream.
    is_compacted_here: bool,
    sent: bool,
}

/// The watches of a session.
#[derive(Debug, Default)]
pub(crate) struct Watches {
    states: BTreeMap<WatchId, State>,
    last: WatchId,
    /// Watches that have ended here but not yet on the server.
    unwatch: Vec<WatchId>,
    /// Watches that were resumed on the present stream, and still fetch what they have missed.
    catching_up: BTreeSet<WatchId>,
}

/// The next frame for a watch.
pub(crate) enum WatchFrame {
    Watch(Watch),
    Unwatch(WatchId),
}

impl Watches {
    /// Adds a watch, and returns its id.
    pub(crate) fn submit(&mut self, mut watch: Watch) -> WatchId {
        self.last = self.last.next();
        watch.id = self.last;
        let state = State {
            position: watch.from,
            fallback: None,
            began: false,
            snapshot_done: !watch.with_snapshot,
            nodes: Vec::new(),
            partial: None,
            compacted_at: BTreeSet::new(),
            compacted_answers: 0,
            is_compacted_here: false,
            sent: false,
            watch,
        };
        self.states.insert(self.last, state);
        self.last
    }

    /// Ends a watch.
    pub(crate) fn end(&mut self, id: WatchId) {
        self.catching_up.remove(&id);
        if self.states.remove(&id).is_some_and(|state| state.sent) {
            self.unwatch.push(id);
        }
    }

    /// Resumes all watches on a new stream, after their last complete transaction. Incomplete ones
    /// are dropped (rule R29).
    pub(crate) fn attached(&mut self) {
        self.unwatch.clear();
        for state in self.states.values_mut() {
            state.partial = None;
            state.nodes.clear();
            (state.sent, state.is_compacted_here) = (false, false);
        }
        let begun = self.states.iter().filter(|(_, state)| state.began);
        self.catching_up = begun.map(|(id, _)| *id).collect();
    }

    pub(crate) fn have_caught_up(&self) -> bool {
        self.catching_up.is_empty()
    }

    pub(crate) fn poll(&mut self, last_seen: Zxid) -> Option<WatchFrame> {
        if let Some(id) = self.unwatch.pop() {
            return Some(WatchFrame::Unwatch(id));
        }
        let state = self.states.values_mut().find(|state| !state.sent)?;
        state.sent = true;
        let mut watch = state.watch.clone();
        watch.with_snapshot = !state.snapshot_done;
        if state.snapshot_done && state.position.is_none() {
            state.position = state.fallback;
        }
        watch.from = state.position.filter(|_| state.snapshot_done);
        state.fallback.get_or_insert(last_seen);
        Some(WatchFrame::Watch(watch))
    }

    pub(crate) fn handle_events(
        &mut self,
        id: WatchId,
        zxid: Zxid,
        changes: Vec<Change>,
        last: bool,
    ) -> Result<WatchOutput, Violation> {
        let Some(state) = self.states.get_mut(&id) else {
            // The event was sent before the server received the `Unwatch`.
            return Ok(WatchOutput::default());
        };
        if !state.snapshot_done || state.position.is_some_and(|position| zxid <= position) {
            return Err(Violation::EventOutOfOrder { watch: id, zxid });
        }
        match &mut state.partial {
            Some((current, held)) if *current == zxid => held.extend(changes),
            Some(_) => return Err(Violation::EventOutOfOrder { watch: id, zxid }),
            partial => *partial = Some((zxid, changes)),
        }
        let mut output = WatchOutput::default();
        if last && let Some((_, changes)) = state.partial.take() {
            state.begin(id, zxid, &mut output);
            state.advance(zxid, &mut output);
            output
                .events
                .push((id, WatchEvent::Events { zxid, changes }));
        }
        Ok(output)
    }

    pub(crate) fn handle_snapshot(
        &mut self,
        id: WatchId,
        zxid: Zxid,
        nodes: Vec<SnapshotNode>,
        last: bool,
    ) -> Result<WatchOutput, Violation> {
        let mut output = WatchOutput::default();
        let Some(state) = self.states.get_mut(&id) else {
            return Ok(output);
        };
        if state.snapshot_done {
            return Err(Violation::EventOutOfOrder { watch: id, zxid });
        }
        state.nodes.extend(nodes);
        if last {
            state.snapshot_done = true;
            let nodes = std::mem::take(&mut state.nodes);
            state.begin(id, zxid, &mut output);
            // A watch with a snapshot starts there, even if the program has named a later zxid.
            state.position = None;
            state.advance(zxid, &mut output);
            output
                .events
                .push((id, WatchEvent::Snapshot { zxid, nodes }));
        }
        Ok(output)
    }

    pub(crate) fn handle_progress(
        &mut self,
        id: WatchId,
        zxid: Zxid,
    ) -> Result<WatchOutput, Violation> {
        let mut output = WatchOutput::default();
        let Some(state) = self.states.get_mut(&id) else {
            return Ok(output);
        };
        if state.partial.is_some() {
            return Err(Violation::EventOutOfOrder { watch: id, zxid });
        }
        // A server reports progress as soon as a watch has all earlier events, and never before.
        self.catching_up.remove(&id);
        // Until the snapshot is complete, progress does not apply to it.
        if state.snapshot_done {
            state.begin(id, zxid, &mut output);
            if state.position.is_none_or(|position| position < zxid) {
                state.advance(zxid, &mut output);
                output.events.push((id, WatchEvent::Progress(zxid)));
            }
        }
        Ok(output)
    }

    pub(crate) fn handle_ended(
        &mut self,
        id: WatchId,
        reason: WatchEnd,
        at: ServerId,
        servers: &Servers,
    ) -> WatchOutput {
        let mut output = WatchOutput::default();
        if let WatchEnd::Compacted { floor } = reason {
            self.count_compacted(id, at, floor);
        }
        let Some(state) = self.states.get(&id) else {
            return output;
        };
        let error = match reason {
            WatchEnd::Compacted { floor } => {
                // The client moves to another server if it can reach one. After as many answers as
                // there are servers, the servers that have not answered are unreachable.
                let all_compacted = servers.iter().all(|at| state.compacted_at.contains(at));
                if !all_compacted && state.compacted_answers < servers.len() {
                    output.try_elsewhere = true;
                    return output;
                }
                WatchError::Compacted { floor }
            }
            reason => WatchError::Ended(reason.into()),
        };
        self.states.remove(&id);
        self.catching_up.remove(&id);
        output.events.push((id, WatchEvent::Ended(error)));
        output
    }

    /// Counts a server's answer to the watch `id` for all watches before `floor`. Their own answers
    /// can be lost with the stream, and each of them would then make the session visit all servers.
    fn count_compacted(&mut self, id: WatchId, at: ServerId, floor: Zxid) {
        for (other, state) in &mut self.states {
            let is_before = *other == id || state.position.is_some_and(|position| position < floor);
            if !is_before {
                // This server can be reached, and has the events.
                state.compacted_answers = 0;
            } else if !std::mem::replace(&mut state.is_compacted_here, true) {
                state.compacted_at.insert(at);
                state.compacted_answers += 1;
            }
        }
    }

    /// Removes all watches, because the session has ended.
    pub(crate) fn drain(&mut self) -> Vec<WatchId> {
        let left = self.states.keys().copied().collect();
        self.states.clear();
        self.catching_up.clear();
        left
    }
}

impl State {
    fn begin(&mut self, id: WatchId, zxid: Zxid, output: &mut WatchOutput) {
        if !std::mem::replace(&mut self.began, true) {
            let from = self.position.unwrap_or(zxid);
            output.events.push((id, WatchEvent::Began(from)));
        }
    }

    fn advance(&mut self, zxid: Zxid, output: &mut WatchOutput) {
        assert!(
            self.position < Some(zxid) && self.snapshot_done && self.partial.is_none(),
            "watch {} would move from {:?} to zxid {zxid}: snapshot complete {}, inside {:?}",
            self.watch.id,
            self.position,
            self.snapshot_done,
            self.partial.as_ref().map(|(zxid, _)| zxid),
        );
        self.position = Some(zxid);
        self.compacted_at.clear();
        self.is_compacted_here = false;
        self.compacted_answers = 0;
        output.seen = Some(zxid);
    }
}
