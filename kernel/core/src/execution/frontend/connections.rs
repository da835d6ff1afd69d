//! The streams of clients, and the sessions and identities that they have.
//!
//! `attach` and `shared` give a stream its session, and `admission` checks its identity. `streams`
//! and `heartbeats` are the tables.

mod admission;
mod attach;
mod heartbeats;
mod shared;
mod streams;

use folkmoot_proto::client::{AttachRefused, Closure, ControlReply, ServerFrame};
use folkmoot_proto::peer::LeaderMessage;
use folkmoot_proto::{ConnEpoch, RequestId, ServerId, SessionId, Term, Tick, Zxid};
use folkmoot_replication::log::EntryPlace;

use self::admission::Unnamed;
use self::heartbeats::Heartbeats;
pub(super) use self::streams::{Client, Streams};
use super::StreamParts;
use super::watching::Watching;
use crate::detection::REPORT_MS;
use crate::execution::context::Context;
use crate::execution::watch::BufferFull;
use crate::execution::{ConnectionId, ExecutionAction, StreamId};
use crate::mutation::{self, Mutation};
use crate::state::{State, View};

/// The connections to this server's clients and to the leader. Only this type adds, attaches and
/// ends streams.
#[derive(Debug, Default)]
pub(super) struct Connections {
    /// The current leader, which can be this server.
    leader: Option<ServerId>,
    /// The term of the first leader that this run has known.
    first_term: Option<Term>,
    /// The next report to the leader; none without a leader, or without sessions in the cluster.
    next_report: Option<Tick>,
    streams: Streams,
    unnamed: Unnamed,
    heartbeats: Heartbeats,
    /// Whether the server ends the streams of its clients, because it cannot serve.
    sends_away: bool,
}

impl Connections {
    pub(super) fn new(run: u64) -> Self {
        Self {
            heartbeats: Heartbeats::new(run),
            ..Self::default()
        }
    }

    pub(super) fn continue_after(&mut self, former: &Self) {
        self.leader = former.leader;
        self.first_term = former.first_term;
        self.heartbeats.continue_after(&former.heartbeats);
    }

    pub(super) fn streams(&self) -> &Streams {
        &self.streams
    }

    pub(super) fn leader(&self) -> Option<ServerId> {
        self.leader
    }

    pub(super) fn next_report(&self) -> Option<Tick> {
        self.next_report
    }

    /// Returns whether the state has reached the term of this run's first leader.
    pub(super) fn has_reached_leader(&self, state: &State) -> bool {
        self.first_term
            .is_some_and(|term| term <= state.position().term)
    }

    /// Returns whether the state has all that this server has applied before its start (rule R77).
    /// The term of a leader does not show that alone, because the checkpoint can be from that term.
    pub(super) fn has_replayed(&self, cx: &Context) -> bool {
        let replay = cx.config.replay;
        let position = cx.state().position();
        let applied = EntryPlace {
            term: position.term,
            index: position.index,
        };
        let has_entries = applied >= replay.up_to || mutation::is_on(Mutation::ReadDuringReplay);
        has_entries && (!replay.needs_leader || self.has_reached_leader(cx.state()))
    }

    pub(super) fn set_sends_away(&mut self, sends_away: bool) {
        self.sends_away = sends_away;
    }

    /// Records the leader, and sends it to all clients.
    pub(super) fn leader_changed(
        &mut self,
        cx: &mut Context,
        leader: Option<ServerId>,
        term: Term,
    ) {
        self.leader = leader;
        self.first_term = self.first_term.or(leader.map(|_| term));
        self.forget_heartbeats();
        cx.act(ExecutionAction::ToAllControls {
            reply: ControlReply::Leader { leader },
        });
    }

    /// Sends a message to the leader. Without one, the message is lost.
    pub(super) fn send_to_leader(&self, cx: &mut Context, message: LeaderMessage) {
        if let Some(leader) = self.leader {
            cx.send_to_leader(leader, message);
        }
    }

    /// Lets the leader distinguish silent clients from a silent server (rule R53).
    pub(super) fn report(&mut self, cx: &mut Context) {
        let is_needed = self.leader.is_some() && cx.state().counters().sessions > 0;
        if !is_needed || mutation::is_on(Mutation::NoReports) {
            self.next_report = None;
        } else if self.next_report.is_none_or(|due| due <= cx.tick()) {
            self.next_report = Some(cx.tick().plus_millis(REPORT_MS));
            self.send_to_leader(cx, LeaderMessage::REPORT);
        }
    }

    /// Sends a probe, and returns its number.
    pub(super) fn probe(&mut self, cx: &mut Context) -> Option<u64> {
        if self.leader.is_none() || mutation::is_on(Mutation::RewindUnasked) {
            return None;
        }
        let sequence = self.heartbeats.take_number();
        self.send_to_leader(cx, LeaderMessage::probe(sequence));
        Some(sequence)
    }

    /// Sends a touch of no session, which the leader acknowledges after a quorum round, and returns its number.
    pub(super) fn ask_for_receipt(&mut self, cx: &mut Context) -> u64 {
        let sequence = self.heartbeats.take_number();
        let touch = LeaderMessage::Touch {
            sequence,
            arrived: cx.tick(),
            rtt_micros: 0,
            sessions: Vec::new(),
        };
        self.send_to_leader(cx, touch);
        sequence
    }

    /// Forwards a heartbeat for those of its sessions that the connection has.
    pub(super) fn heartbeat(
        &mut self,
        cx: &mut Context,
        connection: ConnectionId,
        sequence: u64,
        arrived: Tick,
        rtt_micros: u32,
        sessions: &[(SessionId, ConnEpoch)],
    ) {
        let sessions = self.streams.touched(cx.state(), connection, sessions);
        let source = (connection, sessions.first().map(|(session, _)| *session));
        if let Some(leader) = self.leader
            && (cx.state().access().is_none() || self.heartbeats.admits(source, cx.tick()))
        {
            let touch = LeaderMessage::Touch {
                sequence: self.heartbeats.push(source, sequence, cx.tick()),
                arrived,
                rtt_micros,
                sessions,
            };
            cx.send_to_leader(leader, touch);
        }
    }

    /// Acknowledges a heartbeat. `revoked` is the last revoke that the leader had applied when the
    /// quorum round began.
    pub(super) fn handle_touch_ack(
        &mut self,
        cx: &mut Context,
        watching: &mut Watching,
        number: u64,
        sessions: Vec<SessionId>,
        revoked: Zxid,
    ) {
        let Some((connection, sequence)) = self.heartbeats.acknowledged(number) else {
            return;
        };
        for &session in &sessions {
            if let Some(stream) = self.streams.serving(session) {
                watching.mark_with_heartbeat(cx, stream);
            }
        }
        let with_position = |session| {
            let is_own = |id: &StreamId| self.streams.is_on(connection, *id);
            // A moving client gets no maps, but its copies may have all revokes already (rule R35).
            if self.streams.resuming(session).iter().any(is_own) {
                let is_ignored = mutation::is_on(Mutation::MovingWithoutPosition);
                return (session, Some(if is_ignored { Zxid::ZERO } else { revoked }));
            }
            let position = self
                .streams
                .serving(session)
                .filter(is_own)
                .and_then(|stream| watching.map_position(cx, stream, session, revoked));
            (session, position)
        };
        let sessions = sessions.into_iter().map(with_position).collect();
        cx.act(ExecutionAction::ToControl {
            connection,
            reply: ControlReply::HeartbeatAck { sequence, sessions },
        });
    }

    pub(super) fn forget_heartbeats(&mut self) {
        self.heartbeats.clear();
    }

    /// Sends a frame on a session's stream, after the events of watches that have not caught up
    /// (rule R28).
    pub(super) fn send_to_session(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        session: SessionId,
        frame: ServerFrame,
    ) {
        let Some(stream) = self.streams.serving(session) else {
            return;
        };
        match parts.watching.hold_back(stream, frame) {
            Ok(Some(frame)) => cx.send_frame(stream, frame),
            Ok(None) => {}
            Err(BufferFull) => self.close_stream(
                cx,
                parts,
                stream,
                "too many replies are waiting for its watches to catch up",
            ),
        }
    }

    /// Asks a client to resend the requests that may have been lost.
    pub(super) fn rewind(&mut self, cx: &mut Context, parts: &mut StreamParts, session: SessionId) {
        if let Some(frame) = parts.writes.rewind(cx, session) {
            self.send_to_session(cx, parts, session, frame);
        }
    }

    /// Sends the stored reply to a request (rule R10).
    pub(super) fn answer_again(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        session: SessionId,
        id: RequestId,
    ) {
        let Some(kept) = cx.state().reply(session, id) else {
            return;
        };
        let frame = ServerFrame::Reply {
            id,
            zxid: kept.zxid,
            reply: kept.reply(),
        };
        self.send_to_session(cx, parts, session, frame);
    }

    /// Sends all completions that the client has not acknowledged.
    pub(super) fn send_completions(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        session: SessionId,
    ) {
        let completions = cx.state().completions(session).into_iter();
        let frames = completions.map(|(ticket, kept)| ServerFrame::Completion {
            ticket,
            id: kept.request,
            zxid: kept.zxid,
            reply: kept.reply.clone(),
        });
        for frame in frames.collect::<Vec<_>>() {
            self.send_to_session(cx, parts, session, frame);
        }
    }

    fn refuse_stream(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        id: StreamId,
        reason: AttachRefused,
    ) {
        cx.send_frame(id, ServerFrame::AttachRefused(reason));
        self.end_stream(cx, parts, id);
    }

    /// Closes a stream with a message for the operator. Its session stays open.
    pub(super) fn close_stream(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        id: StreamId,
        reason: &str,
    ) {
        self.close_stream_for(cx, parts, id, Closure::Other(reason.to_owned()));
    }

    pub(super) fn close_stream_for(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        id: StreamId,
        reason: Closure,
    ) {
        cx.send_frame(id, ServerFrame::Closing { reason });
        self.end_stream(cx, parts, id);
    }

    /// Closes a stream after the frames before have been sent.
    pub(super) fn end_stream(&mut self, cx: &mut Context, parts: &mut StreamParts, id: StreamId) {
        self.forget_stream(cx, parts, id);
        cx.act(ExecutionAction::CloseStream { stream: id });
    }

    pub(super) fn connection_closed(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        connection: ConnectionId,
    ) {
        self.heartbeats.forget(connection);
        for stream in self.streams.all_on_connection(connection) {
            self.stream_closed(cx, parts, stream, false);
        }
    }

    /// Handles the end of a client's stream. Notifies the leader if the stream served a session.
    pub(super) fn stream_closed(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        stream: StreamId,
        by_client: bool,
    ) {
        // The leader would take the end for a sign that the client is dead (rule R53).
        let is_own_fault = self.sends_away && !mutation::is_on(Mutation::SentAwayIsLost);
        let attachment = self.streams.served_by(stream);
        if let Some(attachment) =
            attachment.filter(|it| !is_own_fault && !parts.writes.is_shared(it.session))
        {
            let (session, epoch) = (attachment.session, attachment.epoch);
            let ended = LeaderMessage::StreamEnded {
                session,
                epoch,
                by_client,
            };
            self.send_to_leader(cx, ended);
        }
        self.forget_stream(cx, parts, stream);
    }

    /// Removes a stream. Its session stays open.
    fn forget_stream(&mut self, cx: &mut Context, parts: &mut StreamParts, stream: StreamId) {
        let session = self
            .streams
            .remove(stream)
            .and_then(|ended| ended.session());
        if let Some(session) = session {
            self.unnamed.sessions.remove(&session);
        }
        parts.forget(cx, stream, session);
    }
}
