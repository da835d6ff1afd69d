//! The frontend serves the clients that are connected to this server, using only applied state.
//! Every server has one.
//!
//! - `attach`: opening and resuming sessions. `shared`: at several servers. `streams`: their streams.
//! - `admission`: their identities. `rights`: questions about these. `activity`: their use of quotas.
//! - `forward`: requests on their way to the leader. `heartbeats` and `loads`: the same for these.
//! - `reads` and `listings`: reads of applied state. `recordings`: reads that only the leader can
//!   answer. `zookeeper`: reads of ZooKeeper's clients.
//! - `sessions` and `ended`: the open sessions of the cluster, and those that have ended.
//! - `announcements`: requests that are logged before they begin. `refusals`: those that do not begin.
//! - `publish`: replies, completions and events of applied transactions. `watching` and `maps`:
//!   watches of nodes and of partition maps.

mod connections;
mod maps;
mod publish;
mod reads;
mod watching;
mod writes;

use std::collections::BTreeMap;

use folkmoot_proto::access::{Credential, ROOT, Team, Usages};
use folkmoot_proto::client::{
    ClientFrame, Closure, ControlReply, NO_SESSION, SHARED, ServerFrame, request_bytes,
};
use folkmoot_proto::intent::{Intent, Refused};
use folkmoot_proto::limits::REQUEST_BYTES_MAX;
use folkmoot_proto::peer::{FrontendMessage, LeaderMessage, ReadContext};
use folkmoot_proto::{LogIndex, ServerId, SessionId, Term, Tick, Zxid};

use self::connections::admission::Unnamed;
use self::connections::heartbeats::Heartbeats;
use self::connections::streams::{Client, Phase, Streams};
use self::maps::loads::LoadsReported;
use self::maps::{MapWatches, Watcher};
use self::reads::Reads;
use self::reads::activity::Activity;
use self::reads::ended::Ended;
use self::reads::listings::Listings;
use self::reads::recordings::Recordings;
use self::writes::announcements::Announcements;
use super::context::Context;
use super::listener::Subscriptions;
use super::watch::BufferFull;
use super::{ClientEvent, ConnectionId, ExecutionAction, StreamId, Watches};
use crate::access::{self, Asker, Permitted};
use crate::detection::REPORT_MS;
use crate::mutation::{self, Mutation};
use crate::state::chronicle::Chronicle;
use crate::state::{State, View};

/// The interval of periodic work, in milliseconds.
const ROUND_MS: u64 = 1000;

/// The clients of this server: their streams, reads and watches.
#[derive(Debug)]
pub(super) struct Frontend {
    /// The current leader, which can be this server.
    known_leader: Option<ServerId>,
    /// The term of the first leader that this run has known.
    pub(super) first_term: Option<Term>,
    streams: Streams,
    unnamed: Unnamed,
    heartbeats: Heartbeats,
    loads: BTreeMap<Team, LoadsReported>,
    /// The size of the requests in the last message to the leader.
    joined_bytes: usize,
    reads: Reads,
    recordings: Recordings,
    pub(super) announcements: Announcements,
    listings: Listings,
    watches: Watches,
    maps: MapWatches,
    activity: Activity,
    ended: Ended,
    pub(super) chronicle: Chronicle,
    /// Whether the server ends the streams of its clients, because it cannot serve.
    pub(super) sends_away: bool,
    pub(super) subscriptions: Subscriptions,
    /// The next run of the periodic work.
    next_round: Tick,
    /// The next report to the leader; none without a leader, or without sessions in the cluster.
    next_report: Option<Tick>,
}

impl Frontend {
    pub(super) fn new(state: &State, now: Tick, watch_bytes_max: usize) -> Self {
        Self {
            known_leader: None,
            first_term: None,
            streams: Streams::default(),
            unnamed: Unnamed::default(),
            heartbeats: Heartbeats::default(),
            loads: BTreeMap::new(),
            joined_bytes: 0,
            reads: Reads::default(),
            recordings: Recordings::default(),
            announcements: Announcements::default(),
            listings: Listings::default(),
            watches: Watches::new(state.limits(), state.zxid())
                .within(watch_bytes_max)
                .with_room_for_watchers(watch_bytes_max.saturating_mul(2)),
            maps: MapWatches::new(state),
            activity: Activity::new(state),
            ended: Ended::default(),
            chronicle: Chronicle::default(),
            sends_away: false,
            subscriptions: Subscriptions::new(state),
            next_round: now,
            next_report: None,
        }
    }

    /// Closes all streams, because a snapshot replaces the state that they have seen.
    pub(super) fn close_streams(&mut self, cx: &mut Context) {
        for stream in self.streams.all() {
            self.close_stream(
                cx,
                stream,
                "a snapshot replaces the server's state: attach again",
            );
        }
    }

    /// Replaces `former`, which has closed its streams.
    pub(super) fn continue_after(&mut self, former: &mut Self) {
        self.ended = core::mem::take(&mut former.ended);
        self.chronicle = core::mem::take(&mut former.chronicle);
        self.known_leader = former.known_leader;
        self.first_term = former.first_term;
        self.subscriptions.continue_after(&former.subscriptions);
        self.announcements = former.announcements.clone();
    }

    pub(super) fn has_leader(&self) -> bool {
        self.known_leader.is_some()
    }

    /// See [`ExecutionStatus::has_caught_up`](super::ExecutionStatus::has_caught_up).
    pub(super) fn has_caught_up(&self, state: &State) -> bool {
        self.first_term
            .is_some_and(|term| term <= state.position().term)
    }

    /// See [`Execution::announce`](super::Execution::announce).
    pub(super) fn announce(
        &mut self,
        cx: &mut Context,
        credential: Credential,
        intent: Intent,
    ) -> Option<u64> {
        let (leader, client) = (self.known_leader?, (credential, None));
        Some(self.announcements.send(cx, leader, client, intent))
    }

    /// See [`Execution::announce_refusal`](super::Execution::announce_refusal).
    pub(super) fn announce_refusal(
        &mut self,
        cx: &mut Context,
        credential: Credential,
        refusal: (Intent, Refused),
    ) {
        (self.announcements).refuse(cx, self.known_leader, (credential, None), refusal);
    }

    pub(super) fn handle_client(&mut self, cx: &mut Context, event: ClientEvent) {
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
                self.open_unchecked(cx, client, stream, (secret, timeout_ms), Some(process));
            }
            ClientEvent::Reads(reads) => reads::zookeeper::answer(cx, reads),
            ClientEvent::StreamClosed { stream, by_client } => {
                self.stream_closed(cx, stream, by_client);
            }
            ClientEvent::Drained { stream, bytes } => {
                self.watches.drained(stream, bytes);
                self.maps.drained(cx, stream, bytes);
                self.hold_for_maps(cx);
            }
            ClientEvent::Heartbeat {
                connection,
                sequence,
                arrived,
                rtt_micros,
                sessions,
            } => {
                let sessions = self.streams.touched(cx.state(), connection, &sessions);
                let source = (connection, sessions.first().map(|(session, _)| *session));
                if let Some(leader) = self.known_leader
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
            ClientEvent::ConnectionClosed { connection } => {
                self.heartbeats.forget(connection);
                for stream in self.streams.all_on_connection(connection) {
                    self.stream_closed(cx, stream, false);
                }
            }
        }
    }

    fn handle_frame(
        &mut self,
        cx: &mut Context,
        client: Client,
        stream: StreamId,
        frame: ClientFrame,
    ) {
        let Some(known) = self.streams.stream(stream) else {
            return self.first_frame(cx, client, stream, frame);
        };
        let (session, asker) = match (known.session(), &known.phase) {
            (Some(session), _) => (session, Asker::Session(session)),
            (None, Phase::Reading) if reads::needs_no_session(&frame) => {
                (SessionId::ZERO, Asker::Stream(&known.credential))
            }
            (None, _) => return self.close_stream(cx, stream, "the session is not attached yet"),
        };
        let identity = &known.credential.identity;
        if let Err(denial) = access::joins::frame(cx.state(), session, identity, &frame) {
            return self.close_stream_for(cx, stream, Closure::AccessDenied(denial));
        }
        match access::frame(cx.state(), asker, frame) {
            Ok(frame) => self.session_frame(cx, (stream, session), frame),
            Err(Some(refusal)) => cx.send_frame(stream, *refusal),
            Err(None) => {}
        }
    }

    fn session_frame(
        &mut self,
        cx: &mut Context,
        (stream, session): (StreamId, SessionId),
        frame: Permitted<ClientFrame>,
    ) {
        match frame.into_inner() {
            ClientFrame::Resume {
                session: named,
                last_seen: SHARED,
                ..
            } if named == session => self.share(cx, session),
            ClientFrame::Open { .. } | ClientFrame::OpenFor { .. } | ClientFrame::Resume { .. } => {
                self.close_stream(cx, stream, "the stream already has a session");
            }
            ClientFrame::Request(request)
                if request_bytes(&request.operation, &request.guards) > REQUEST_BYTES_MAX =>
            {
                self.close_stream(cx, stream, "the request is too large");
            }
            ClientFrame::Request(request) => self.take_request(cx, session, request),
            ClientFrame::Read(read) => self.read(cx, stream, session, read),
            ClientFrame::Watch(watch) => self.watch(cx, stream, &watch),
            ClientFrame::Unwatch { watch } => self.unwatch(cx, stream, watch),
            ClientFrame::More { read } if self.watches.holds_back(stream) => {
                self.listings.repeat(cx, stream, read);
            }
            ClientFrame::More { read } => self.listings.send_more(cx, stream, read),
            ClientFrame::WatchMap {
                group,
                detail,
                since,
            } => self.watch_map(cx, stream, (group, detail), Watcher::within_layout(since)),
            ClientFrame::FollowMap {
                group,
                detail,
                since,
            } => self.watch_map(cx, stream, (group, detail), Watcher::across_layouts(since)),
            ClientFrame::UnwatchMap { group, detail } => {
                self.maps.unwatch(stream, &group, detail);
                self.count_watches(stream);
            }
            ClientFrame::WatchesResumed => self.watches_resumed(cx, stream),
            ClientFrame::Samples { group, ranges } => {
                self.report_samples(cx, (stream, session), group, ranges);
            }
            ClientFrame::Loads { group, loads } => {
                self.report_loads(cx, (stream, session), group, loads);
            }
        }
    }

    fn first_frame(
        &mut self,
        cx: &mut Context,
        client: Client,
        stream: StreamId,
        frame: ClientFrame,
    ) {
        match frame {
            ClientFrame::Open { secret, timeout_ms } => {
                self.open_stream(cx, client, stream, (secret.hash(), timeout_ms), None);
            }
            ClientFrame::OpenFor {
                secret,
                timeout_ms,
                process,
            } => {
                let session = (secret.hash(), timeout_ms);
                self.open_stream(cx, client, stream, session, Some(process));
            }
            ClientFrame::Resume {
                session,
                secret,
                last_seen,
            } if (session, secret) == NO_SESSION && last_seen < SHARED => {
                self.admit_reader(cx, client, stream, last_seen)
            }
            ClientFrame::Resume {
                session,
                secret,
                last_seen,
            } => {
                let session = (session, secret.hash());
                self.resume_stream(cx, client, stream, session, last_seen);
            }
            _ => self.close_stream(cx, stream, "the first frame must open or resume a session"),
        }
    }

    /// Handles a message from the leader.
    pub(super) fn handle_message(&mut self, cx: &mut Context, message: FrontendMessage) {
        match message {
            FrontendMessage::OpenRefused { secret, reason } => {
                self.open_refused(cx, secret, &reason);
            }
            FrontendMessage::AttachRefused {
                session,
                secret,
                reason,
                ..
            } => self.handle_attach_refused(cx, session, secret, &reason),
            FrontendMessage::NotAdmitted {
                session,
                epoch,
                id,
                reason,
            } => self.not_admitted(cx, session, epoch, id, reason),
            FrontendMessage::Rewind {
                session,
                epoch,
                next,
            } => self.rewound(cx, session, epoch, next),
            FrontendMessage::RewindAll => {
                self.recordings.repeat_unannounced(cx);
                self.rewind_all(cx);
            }
            FrontendMessage::TouchAck {
                sequence,
                sessions,
                revoked,
            } => self.handle_touch_ack(cx, sequence, sessions, revoked),
            FrontendMessage::Recording(part) => {
                let is_held = self.watches.holds_back(StreamId(part.0.stream));
                self.recordings.answered(cx, part.0, part.1, is_held);
            }
        }
    }

    /// Acknowledges a heartbeat. `revoked` is the last revoke that the leader had applied when the
    /// quorum round began.
    fn handle_touch_ack(
        &mut self,
        cx: &mut Context,
        number: u64,
        sessions: Vec<SessionId>,
        revoked: Zxid,
    ) {
        let Some((connection, sequence)) = self.heartbeats.acknowledged(number) else {
            return;
        };
        for &session in &sessions {
            self.mark_watches_with_heartbeat(cx, session);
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
                .and_then(|stream| {
                    let is_resuming = self.watches.holds_back(stream);
                    self.maps
                        .position(cx, stream, (session, is_resuming), revoked)
                });
            (session, position)
        };
        let sessions = sessions.into_iter().map(with_position).collect();
        cx.act(ExecutionAction::ToControl {
            connection,
            reply: ControlReply::HeartbeatAck { sequence, sessions },
        });
    }

    /// Sends a message to the leader. Without one, the message is lost.
    fn send_to_leader(&self, cx: &mut Context, message: LeaderMessage) {
        if let Some(leader) = self.known_leader {
            cx.send_to_leader(leader, message);
        }
    }

    pub(super) fn leader_changed(&mut self, cx: &mut Context, leader: Option<ServerId>) {
        self.known_leader = leader;
        self.recordings.repeat(cx);
        self.heartbeats.clear();
        cx.act(ExecutionAction::ToAllControls {
            reply: ControlReply::Leader { leader },
        });
        if leader.is_some() {
            if !mutation::is_on(Mutation::RewindLate) {
                self.rewind_all(cx);
            }
            self.ask_again(cx);
        }
    }

    /// Handles the loss of the stream to or from a peer. If that is the leader, messages to and
    /// from it may be lost.
    pub(super) fn peer_stream_lost(&mut self, cx: &mut Context, peer: ServerId) {
        if self.known_leader == Some(peer) && peer != cx.server() {
            self.recordings.repeat(cx);
            self.heartbeats.clear();
            self.rewind_all(cx);
            self.ask_again(cx);
        }
    }

    pub(super) fn barrier_ready(
        &mut self,
        cx: &mut Context,
        context: ReadContext,
        index: LogIndex,
    ) {
        if !self.attach_barrier(cx, context, index) {
            self.read_barrier_at(cx, context, index);
        }
    }

    /// Does the periodic work, such as repeating requests whose answers may be lost, and sends more
    /// to watches that are behind. Returns whether there is more to send immediately.
    pub(super) fn step(&mut self, cx: &mut Context) -> bool {
        if cx.tick() >= self.next_round {
            self.next_round = cx.tick().plus_millis(ROUND_MS);
            self.rewind_lost(cx);
            self.ask_due(cx);
            self.recordings.repeat_overdue(cx);
            self.announcements.refusals.send_due(cx, self.known_leader);
            self.end_slow_views(cx);
            self.watches.offer_room();
            self.mark_watches(cx);
        }
        self.name_sessions(cx);
        self.report(cx);
        self.ask_for_new_reads(cx);
        self.serve_overdue(cx);
        self.pump_watches(cx) || self.reads.has_overdue()
    }

    /// Returns the team and the connection of a stream, as far as they are known.
    pub(super) fn source_of(&self, stream: StreamId) -> (Option<Team>, Option<ConnectionId>) {
        let connection = self.streams.stream(stream).map(|known| known.connection);
        (self.streams.team(stream).cloned(), connection)
    }

    /// Lets the leader distinguish silent clients from a silent server (rule R53).
    fn report(&mut self, cx: &mut Context) {
        let is_needed = self.known_leader.is_some() && cx.state().counters().sessions > 0;
        if !is_needed || mutation::is_on(Mutation::NoReports) {
            self.next_report = None;
        } else if self.next_report.is_none_or(|due| due <= cx.tick()) {
            self.next_report = Some(cx.tick().plus_millis(REPORT_MS));
            self.send_to_leader(cx, LeaderMessage::REPORT);
        }
    }

    /// Returns when `step` is due if no input arrives before.
    pub(super) fn timeout(&self) -> Option<Tick> {
        let has_work = !self.streams.is_empty() || self.announcements.refusals.is_waiting();
        let round = has_work.then_some(self.next_round);
        round.into_iter().chain(self.next_report).min()
    }

    /// Returns the number of reads that are checked after each entry.
    #[cfg(test)]
    pub(super) fn reads_looked_at(&self) -> usize {
        self.reads.looked_at()
    }

    pub(super) fn set_allowance(&mut self, bytes: usize) {
        self.watches.set_allowance(bytes);
    }

    /// Returns the number of watches.
    pub(super) fn watches(&self) -> u64 {
        u64::try_from(self.watches.len()).unwrap_or(u64::MAX)
    }

    /// Handles the end of a client's stream. Notifies the leader if the stream served a session.
    fn stream_closed(&mut self, cx: &mut Context, stream: StreamId, by_client: bool) {
        // The leader would take the end for a sign that the client is dead (rule R53).
        let is_own_fault = self.sends_away && !mutation::is_on(Mutation::SentAwayIsLost);
        let attachment = self.streams.served_by(stream);
        if let Some(attachment) = attachment.filter(|it| !is_own_fault && !it.is_shared) {
            let (session, epoch) = (attachment.session, attachment.epoch);
            let ended = LeaderMessage::StreamEnded {
                session,
                epoch,
                by_client,
            };
            self.send_to_leader(cx, ended);
        }
        self.forget_stream(cx, stream);
    }

    /// Removes a stream. Its session stays open.
    fn forget_stream(&mut self, cx: &mut Context, stream: StreamId) {
        if let Some(session) = self
            .streams
            .remove(stream)
            .and_then(|ended| ended.session())
        {
            self.unnamed.sessions.remove(&session);
        }
        self.reads.forget(stream);
        self.recordings.forget(stream);
        self.listings.forget(cx, stream);
        self.forget_watches(cx, stream);
        self.maps.forget(stream);
        self.activity.watches.forget(stream);
    }

    pub(super) fn usages(&self, cx: &Context) -> Usages {
        self.activity.usages(cx, ROOT)
    }

    /// Sends a frame on a session's stream, after the events of watches that have not caught up
    /// (rule R28).
    fn send_to_session(&mut self, cx: &mut Context, session: SessionId, frame: ServerFrame) {
        let Some(stream) = self.streams.serving(session) else {
            return;
        };
        match self.watches.hold_back(stream, frame) {
            Ok(Some(frame)) => cx.send_frame(stream, frame),
            Ok(None) => {}
            Err(BufferFull) => self.close_stream(
                cx,
                stream,
                "too many replies are waiting for its watches to catch up",
            ),
        }
    }
}
