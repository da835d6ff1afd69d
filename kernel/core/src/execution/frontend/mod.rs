//! The frontend serves the clients that are connected to this server. Every server has one.
//!
//! It uses only applied state, and only exchanges messages with the leader, also on the leader's own
//! server. Nothing here is replicated. If a message or the whole server is lost, the client resends
//! its requests and resumes its watches, here or at another server.
//!
//! # The parts
//!
//! | type | state |
//! |---|---|
//! | [`Connections`] | streams, their sessions, heartbeats, and the current leader |
//! | [`Writes`] | for each session, the next request to accept and the last one answered |
//! | [`Reads`] | waiting reads, listings with further pages, and reads at the leader |
//! | [`Watching`] | watches of nodes and of partition maps, large reads, and the frames that wait behind them |
//! | [`LoadReports`] | the rates at which clients report the loads of partitions |
//! | [`Announcements`] | requests that are not writes, on their way into the audit log |
//!
//! [`Frontend`] routes each input to these parts, and so determines the order of their output.
//! `frames` routes the frames of clients, `publish` the applied entries, and this file the rest.
//!
//! # The life of a stream
//!
//! A connection has one stream for each of its sessions. The first frame selects the stream's phase:
//!
//! ```text
//!      Open               Resume               Resume with NO_SESSION,
//!        |                   |                 while there is no leader
//!        v                   v                          |
//!   +---------+         +----------+                    v
//!   | Opening |         | Resuming |               +---------+
//!   +---------+         +----------+               | Reading |
//!     |     | (1)     (2) |      |                 +---------+
//!     |     v             v      |                      |
//!     |   +-----------------+    |                      |
//!     |   |    Attached     |    |                      |
//!     |   +-----------------+    |                      |
//!     | (3)        | (4)         | (3)                  |
//!     +------------+------+------+----------------------+
//!                         v
//!                       ended
//! ```
//!
//! 1. The leader has logged the new session, and this server has applied it.
//! 2. This server has applied the attachment, and all that the client has seen (rule R15). A stream
//!    that shares its session can use the present attachment instead (rule R64).
//! 3. The stream is refused, for example for a wrong secret, or because there is no leader.
//! 4. The session ends, or another stream attaches it, here or at another server.
//!
//! In any phase, a stream also ends with its connection, with an invalid frame, with the loss of its
//! permission, when too much waits for it, or when a snapshot replaces the state.
//! The end of a stream does not end its session.
//!
//! # A write
//!
//! The frontend accepts only the session's next request id, forwards the request to the leader, and
//! keeps no copy. The leader executes it, and logs the result. The frontend takes the reply from the
//! applied entry, so a client never sees an uncommitted result (rule R1).
//!
//! After a change of leader, a lost message or a timeout, the frontend *rewinds* the session: it
//! asks the client to resend from the first missing id (rule R2). A resent request that was already
//! executed gets its stored reply (rule R10).
//!
//! # A read
//!
//! A read names the request that it follows. It is due once that request is applied, and no watch
//! holds back its stream. A linearizable read also waits for a *barrier*: a quorum round that began
//! after its arrival names an entry, which this server must apply first (rule R20). Reads that
//! arrive together share a barrier. If many reads become due at once, teams take turns (rule R55).
//! Only reads of recordings and of loads go to the leader. The gateway orders the reads of ZooKeeper
//! clients itself, so these are answered at once.
//!
//! # A heartbeat
//!
//! A heartbeat belongs to a connection, and is not logged. The frontend forwards it for the sessions
//! that the connection has, or is resuming. The leader answers after a quorum has confirmed its
//! leadership (rule R16). The frontend adds the position that each session's maps must reach before
//! the leases of its partitions are extended (rule R35). It never repeats a lost heartbeat, because
//! the client sends a new one.
//!
//! # The order of output
//!
//! - A stream gets its replies in the order of their request ids, without gaps.
//! - Events and maps precede the replies, completions and reads that reflect them (rule R28). While
//!   watches are behind, replies and completions are held back, and reads wait.
//! - An entry with a new access document first ends all that has lost its permission (rule R54).
//! - An entry sends its maps, and then each transaction's events, reply and completions.
//! - Streams are attached, and reads are served, only after the whole entry is published. The state
//!   already reflects its last transaction while the events of the first one are sent.

mod connections;
mod frames;
mod maps;
mod publish;
mod reads;
mod watching;
mod writes;

use folkmoot_proto::access::{Credential, ROOT, Team, Usages};
use folkmoot_proto::intent::{Intent, Refused};
use folkmoot_proto::peer::{FrontendMessage, ReadContext};
use folkmoot_proto::{LogIndex, ServerId, SessionId, Term, Tick};

use self::connections::Connections;
use self::maps::loads::LoadReports;
use self::reads::{ReadEnv, Reads};
use self::watching::Watching;
use self::writes::Writes;
use self::writes::announcements::Announcements;
use super::context::Context;
use super::listener::Subscriptions;
use super::{ClientEvent, ConnectionId, StreamId};
use crate::mutation::{self, Mutation};
use crate::state::State;
use crate::state::chronicle::Chronicle;

/// The interval of periodic work, in milliseconds.
const ROUND_MS: u64 = 1000;

/// The clients of this server: their streams, reads and watches.
#[derive(Debug)]
pub(super) struct Frontend {
    connections: Connections,
    parts: StreamParts,
    announcements: Announcements,
    pub(super) chronicle: Chronicle,
    pub(super) subscriptions: Subscriptions,
    /// The next run of the periodic work.
    next_round: Tick,
}

/// The parts that keep state for each stream. A method that can end a stream takes all of them, so
/// that none sends a frame after that end.
#[derive(Debug)]
struct StreamParts {
    writes: Writes,
    reads: Reads,
    watching: Watching,
    loads: LoadReports,
}

impl StreamParts {
    /// Removes the state of a stream that ended, and of the session that it served.
    fn forget(&mut self, cx: &mut Context, stream: StreamId, session: Option<SessionId>) {
        if let Some(session) = session {
            self.writes.forget(session);
            self.loads.forget(session);
        }
        self.reads.forget(cx, stream);
        self.watching.forget(cx, stream);
    }
}

impl Frontend {
    pub(super) fn new(state: &State, now: Tick, run: u64, watch_bytes_max: usize) -> Self {
        Self {
            connections: Connections::new(run),
            parts: StreamParts {
                writes: Writes::default(),
                reads: Reads::default(),
                watching: Watching::new(state, watch_bytes_max),
                loads: LoadReports::default(),
            },
            announcements: Announcements::default(),
            chronicle: Chronicle::default(),
            subscriptions: Subscriptions::new(state),
            next_round: now,
        }
    }

    /// Closes all streams, because a snapshot replaces the state that they have seen.
    pub(super) fn close_streams(&mut self, cx: &mut Context) {
        for stream in self.connections.streams().all() {
            self.connections.close_stream(
                cx,
                &mut self.parts,
                stream,
                "a snapshot replaces the server's state: attach again",
            );
        }
    }

    /// Replaces `former`, which has closed its streams.
    pub(super) fn continue_after(&mut self, former: &mut Self) {
        self.parts.reads.continue_after(&mut former.parts.reads);
        self.chronicle = core::mem::take(&mut former.chronicle);
        self.connections.continue_after(&former.connections);
        self.subscriptions.continue_after(&former.subscriptions);
        self.announcements = former.announcements.clone();
    }

    pub(super) fn has_leader(&self) -> bool {
        self.connections.leader().is_some()
    }

    pub(super) fn leader(&self) -> Option<ServerId> {
        self.connections.leader()
    }

    /// See [`ExecutionStatus::has_caught_up`](super::ExecutionStatus::has_caught_up).
    pub(super) fn has_caught_up(&self, cx: &Context) -> bool {
        self.has_replayed(cx) && self.connections.has_reached_leader(cx.state())
    }

    /// See [`ExecutionStatus::has_replayed`](super::ExecutionStatus::has_replayed).
    pub(super) fn has_replayed(&self, cx: &Context) -> bool {
        self.connections.has_replayed(cx)
    }

    /// See [`Execution::announce`](super::Execution::announce).
    pub(super) fn announce(
        &mut self,
        cx: &mut Context,
        credential: Credential,
        intent: Intent,
    ) -> Option<u64> {
        let (leader, client) = (self.connections.leader()?, (credential, None));
        Some(self.announcements.send(cx, leader, client, intent))
    }

    /// See [`Execution::announce_refusal`](super::Execution::announce_refusal).
    pub(super) fn announce_refusal(
        &mut self,
        cx: &mut Context,
        leader: Option<ServerId>,
        credential: Credential,
        refusal: (Intent, Refused),
    ) {
        (self.announcements).refuse(cx, leader, (credential, None), refusal);
    }

    /// Removes and returns the numbers of the announcements that were applied.
    pub(super) fn take_announced(&mut self) -> Vec<u64> {
        self.announcements.take_applied()
    }

    pub(super) fn handle_client(&mut self, cx: &mut Context, event: ClientEvent) {
        let (connections, parts) = (&mut self.connections, &mut self.parts);
        match event {
            ClientEvent::Frame {
                connection,
                stream,
                credential,
                frame,
            } => self.handle_frame(cx, (connection, credential), stream, frame),
            ClientEvent::Open {
                connection,
                stream,
                credential,
                secret,
                timeout_ms,
                process,
            } => {
                let client = (connection, credential);
                connections.open_unchecked(
                    cx,
                    parts,
                    client,
                    stream,
                    (secret, timeout_ms),
                    Some(process),
                );
            }
            ClientEvent::Reads(reads) => reads::zookeeper::answer(cx, reads),
            ClientEvent::StreamClosed { stream, by_client } => {
                connections.stream_closed(cx, parts, stream, by_client);
            }
            ClientEvent::Drained { stream, bytes } => {
                parts.watching.drained(cx, stream, bytes);
            }
            ClientEvent::Heartbeat {
                connection,
                sequence,
                arrived,
                rtt_micros,
                sessions,
            } => {
                connections.heartbeat(cx, connection, sequence, arrived, rtt_micros, &sessions);
            }
            ClientEvent::ConnectionClosed { connection } => {
                connections.connection_closed(cx, parts, connection);
            }
        }
    }

    /// Handles a message from the leader.
    pub(super) fn handle_message(&mut self, cx: &mut Context, message: FrontendMessage) {
        let (connections, parts) = (&mut self.connections, &mut self.parts);
        match message {
            FrontendMessage::OpenRefused { secret, reason } => {
                connections.open_refused(cx, parts, secret, &reason);
            }
            FrontendMessage::AttachRefused {
                session,
                secret,
                reason,
                ..
            } => connections.handle_attach_refused(cx, parts, session, secret, &reason),
            FrontendMessage::NotAdmitted {
                session,
                epoch,
                id,
                reason,
            } => {
                if connections.streams().epoch(session) == Some(epoch)
                    && let Some(frame) = parts.writes.not_admitted(session, id, reason)
                {
                    connections.send_to_session(cx, parts, session, frame);
                }
            }
            FrontendMessage::Rewind {
                session,
                epoch,
                next,
            } => {
                if connections.streams().epoch(session) == Some(epoch)
                    && let Some(frame) = parts.writes.rewound(cx, session, next)
                {
                    connections.send_to_session(cx, parts, session, frame);
                }
            }
            FrontendMessage::RewindAll => {
                parts.reads.repeat_unannounced(cx);
                self.rewind_all(cx);
            }
            FrontendMessage::TouchAck {
                sequence,
                sessions,
                revoked,
            } => {
                parts.writes.forwarded.acknowledged(sequence);
                parts.writes.leader_answered(sequence, revoked, cx.tick());
                connections.handle_touch_ack(cx, &mut parts.watching, sequence, sessions, revoked);
            }
            FrontendMessage::Recording(part) => {
                parts
                    .reads
                    .leader_answered(cx, &parts.watching, part.0, part.1);
            }
        }
    }

    pub(super) fn leader_changed(
        &mut self,
        cx: &mut Context,
        leader: Option<ServerId>,
        term: Term,
    ) {
        self.parts.reads.repeat_forwarded(cx);
        self.parts.writes.begin_stream();
        self.connections.leader_changed(cx, leader, term);
        if leader.is_some() {
            if !mutation::is_on(Mutation::RewindLate) {
                self.rewind_all(cx);
            }
            self.connections.ask_again(cx, &mut self.parts);
        }
    }

    /// Handles the loss of the stream to or from a peer. If that is the leader, messages to and
    /// from it may be lost.
    pub(super) fn peer_stream_lost(&mut self, cx: &mut Context, peer: ServerId) {
        if self.connections.leader() == Some(peer) && peer != cx.server() {
            self.parts.reads.repeat_forwarded(cx);
            self.parts.writes.begin_stream();
            self.connections.forget_heartbeats();
            self.rewind_all(cx);
            self.connections.ask_again(cx, &mut self.parts);
        }
    }

    pub(super) fn barrier_ready(
        &mut self,
        cx: &mut Context,
        context: ReadContext,
        index: LogIndex,
    ) {
        if !self
            .connections
            .attach_barrier(cx, &mut self.parts, context, index)
        {
            self.with_reads(|reads, env| reads.read_barrier_at(cx, env, context, index));
        }
    }

    pub(super) fn barrier_lost(&mut self, cx: &mut Context, context: ReadContext) {
        let leader = self.connections.leader();
        self.parts.reads.barrier_lost(cx, leader, context);
    }

    /// Does the periodic work, such as repeating requests whose answers may be lost, and sends more
    /// to watches that are behind. Returns whether there is more to send immediately.
    pub(super) fn step(&mut self, cx: &mut Context) -> bool {
        let is_round_due = cx.tick() >= self.next_round;
        let forwarded = &mut self.parts.writes.forwarded;
        if forwarded.wants_receipt(is_round_due) {
            forwarded.asked(self.connections.ask_for_receipt(cx));
        }
        if is_round_due {
            self.next_round = cx.tick().plus_millis(ROUND_MS);
            let writes = &mut self.parts.writes;
            let lost = writes.find_lost(cx, |cx| self.connections.probe(cx));
            for session in lost {
                self.connections.rewind(cx, &mut self.parts, session);
            }
            self.connections.ask_due(cx, &mut self.parts);
            self.parts.reads.repeat_stalled(cx);
            self.announcements
                .send_due_refusals(cx, self.connections.leader());
            self.end_slow_views(cx);
            self.parts.watching.offer_room();
            self.parts.watching.mark_urgent(cx);
        }
        self.connections.name_sessions(cx, &mut self.parts);
        self.connections.report(cx);
        self.parts.reads.ask_for_new_reads(cx);
        self.with_reads(|reads, env| reads.serve_overdue(cx, env));
        let has_more = self.parts.watching.pump(cx);
        self.serve_released(cx);
        has_more || self.parts.watching.has_more() || self.parts.reads.has_overdue()
    }

    /// Returns the team and the connection of a stream, as far as they are known.
    pub(super) fn source_of(&self, stream: StreamId) -> (Option<Team>, Option<ConnectionId>) {
        let connection = self
            .connections
            .streams()
            .stream(stream)
            .map(|known| known.connection);
        (self.connections.streams().team(stream).cloned(), connection)
    }

    /// Returns when `step` is due if no input arrives before.
    pub(super) fn timeout(&self) -> Option<Tick> {
        let has_work =
            !self.connections.streams().is_empty() || self.announcements.has_waiting_refusals();
        let round = has_work.then_some(self.next_round);
        round
            .into_iter()
            .chain(self.connections.next_report())
            .min()
    }

    /// Returns the number of reads that are checked after each entry.
    #[cfg(test)]
    pub(super) fn reads_looked_at(&self) -> usize {
        self.parts.reads.looked_at()
    }

    pub(super) fn set_sends_away(&mut self, sends_away: bool) {
        self.connections.set_sends_away(sends_away);
    }

    pub(super) fn set_allowance(&mut self, bytes: usize) {
        self.parts.watching.set_allowance(bytes);
    }

    /// Returns the number of watches.
    pub(super) fn watches(&self) -> u64 {
        u64::try_from(self.parts.watching.count()).unwrap_or(u64::MAX)
    }

    pub(super) fn usages(&self, cx: &Context) -> Usages {
        self.parts.watching.activity().usages(cx, ROOT)
    }

    /// Rewinds all sessions, because the leader changed or a stream to it broke.
    fn rewind_all(&mut self, cx: &mut Context) {
        for session in self.parts.writes.sessions() {
            self.connections.rewind(cx, &mut self.parts, session);
        }
    }

    /// Ends the listings and snapshots that their clients do not read, or that keep more old values
    /// than their team has room for.
    fn end_slow_views(&mut self, cx: &mut Context) {
        self.parts.reads.end_idle_listings(cx);
        for view in cx
            .state()
            .views_beyond_share(cx.config.watch_bytes_max as u64)
        {
            self.parts.reads.end_view(cx, view);
            self.parts.watching.end_view(cx, view);
        }
        self.parts.watching.end_idle_snapshots(cx);
        self.serve_released(cx);
    }

    /// Serves the reads that waited for watches. Reads are delayed instead of held back, so that
    /// their results are recent. Must not be called within an entry, whose events are sent one
    /// transaction at a time.
    fn serve_released(&mut self, cx: &mut Context) {
        if self.parts.watching.take_released() {
            self.serve_reads(cx);
        }
    }

    fn serve_reads(&mut self, cx: &mut Context) {
        self.with_reads(|reads, env| reads.serve_reads(cx, env));
    }

    fn with_reads(&mut self, with: impl FnOnce(&mut Reads, &mut ReadEnv<'_>)) {
        let mut env = ReadEnv {
            leader: self.connections.leader(),
            streams: self.connections.streams(),
            writes: &self.parts.writes,
            watching: &mut self.parts.watching,
            chronicle: &self.chronicle,
            announcements: &mut self.announcements,
        };
        with(&mut self.parts.reads, &mut env);
    }
}
