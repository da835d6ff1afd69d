//! The session streams of the clients that are connected to this server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use folkmoot_proto::access::{Credential, Team};
use folkmoot_proto::client::MOVING;
use folkmoot_proto::peer::ReadContext;
use folkmoot_proto::{ConnEpoch, LogIndex, SecretHash, SessionId, Tick, Zxid};

use crate::access::Asker;
use crate::execution::{ConnectionId, StreamId};
use crate::fairness::Pool;
use crate::state::{State, View};

/// The time after which the leader is asked again to attach a stream, in milliseconds. It doubles
/// with each attempt.
const ASK_MS_MIN: u64 = 1_000;
/// The longest such time, in milliseconds.
const ASK_MS_MAX: u64 = 4_000;
/// The streams without a session that teams share on one server.
const PENDING_MAX: u64 = 32 * 1024;

/// All session streams, and the one that serves each session. When a server fails, all of its
/// clients connect to the others at the same time. Looking up one stream therefore never scans all
/// of them.
#[derive(Debug, Default)]
pub(in crate::execution::frontend) struct Streams {
    streams: BTreeMap<StreamId, Stream>,
    serving: BTreeMap<SessionId, StreamId>,
    of_connection: BTreeSet<(ConnectionId, StreamId)>,
    /// Streams that are not attached yet.
    pending: BTreeSet<StreamId>,
    /// The number of those that have a team.
    pending_of_teams: Pool,
    /// Streams that wait for a new session.
    opening: BTreeSet<(SecretHash, StreamId)>,
    /// Streams that wait for the attachment of an existing session.
    resuming: BTreeSet<(SessionId, StreamId)>,
    /// Streams that wait for a read barrier.
    by_barrier: BTreeMap<ReadContext, StreamId>,
    /// Streams to check again once this transaction is applied: the one that opened the session, or
    /// the last one that the client has seen.
    by_zxid: BTreeSet<(Zxid, StreamId)>,
    /// Streams to check again once this entry is applied, because their read barrier then holds.
    by_index: BTreeSet<(LogIndex, StreamId)>,
}

/// The connection of a stream, and the credential that its listener has verified.
pub(in crate::execution::frontend) type Client = (ConnectionId, Arc<Credential>);

#[derive(Clone, Debug)]
pub(in crate::execution::frontend) struct Stream {
    pub(in crate::execution::frontend) connection: ConnectionId,
    pub(in crate::execution::frontend) credential: Arc<Credential>,
    /// The team of the credential, according to the applied document.
    team: Option<Team>,
    pub(super) phase: Phase,
    /// How often the leader was asked to attach the stream.
    asked: u32,
    /// The time at which it is asked again.
    ask_at: Tick,
}

/// The progress of a stream towards its session.
#[derive(Clone, Debug)]
pub(super) enum Phase {
    /// The leader was asked to open a session. It is served here once its opening is applied.
    Opening {
        secret: SecretHash,
        /// The requested timeout.
        timeout_ms: u32,
        process: Option<Box<folkmoot_proto::session::ClientProcess>>,
    },
    /// The leader was asked to attach a session to this server. It is served here once its
    /// attachment is applied (rule R15).
    Resuming {
        session: SessionId,
        /// The hash of the secret that the client presented.
        secret: SecretHash,
        /// The session is served only after this server has applied this transaction.
        last_seen: Zxid,
        /// The epoch of the attachment, once it is applied.
        epoch: Option<ConnEpoch>,
        /// The barrier after which this server knows whether the session is open.
        barrier: Option<ReadContext>,
        /// The entry at which that barrier holds.
        read_index: Option<LogIndex>,
    },
    /// The session is served here.
    Attached(Attachment),
    /// The stream only reads and watches, and never gets a session.
    Reading,
}

/// A session that is served here.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attachment {
    pub(super) session: SessionId,
    /// The epoch of the attachment in the log.
    pub(super) epoch: ConnEpoch,
    /// The epoch that the client has received and repeats in its heartbeats. If the same stream is
    /// attached again, only `epoch` changes.
    pub(super) client_epoch: ConnEpoch,
}

/// How a session was attached to a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Served {
    /// The client opened the session on this stream, so that it has no watches.
    Opened,
    /// The client resumed the session on this stream, and may resume watches.
    Resumed,
}

impl Stream {
    /// Creates a stream that is not attached yet.
    pub(super) fn new((connection, credential): Client, phase: Phase) -> Self {
        Self {
            connection,
            credential,
            team: None,
            phase,
            asked: 0,
            ask_at: Tick::ZERO,
        }
    }

    /// Returns whether the stream only reads and watches, without a session.
    pub(in crate::execution::frontend) fn is_reading(&self) -> bool {
        matches!(self.phase, Phase::Reading)
    }

    /// Returns the session that the stream serves.
    pub(in crate::execution::frontend) fn session(&self) -> Option<SessionId> {
        match &self.phase {
            Phase::Attached(attachment) => Some(attachment.session),
            _ => None,
        }
    }
}

impl Streams {
    pub(in crate::execution::frontend) fn stream(&self, id: StreamId) -> Option<&Stream> {
        self.streams.get(&id)
    }

    /// Returns whose rights apply to the reads of a stream.
    pub(in crate::execution::frontend) fn asker(&self, id: StreamId) -> Asker<'_> {
        match self.streams.get(&id) {
            Some(Stream {
                phase: Phase::Reading,
                credential,
                ..
            }) => Asker::Stream(credential),
            other => Asker::Session(other.and_then(Stream::session).unwrap_or_default()),
        }
    }

    pub(in crate::execution::frontend) fn team(&self, id: StreamId) -> Option<&Team> {
        self.streams.get(&id)?.team.as_ref()
    }

    /// Returns false if the stream is not attached, and exceeds the team's share of such streams.
    pub(super) fn set_team(&mut self, id: StreamId, team: Option<&Team>) -> bool {
        let Some(stream) = self.streams.get_mut(&id) else {
            return true;
        };
        let former = core::mem::replace(&mut stream.team, team.cloned());
        if !self.pending.contains(&id) {
            return true;
        }
        let pool = &mut self.pending_of_teams;
        pool.remove(former.as_ref(), former.is_some().into());
        let fits = team.is_none() || pool.room(team, PENDING_MAX) > 0;
        pool.add(team, team.is_some().into());
        fits
    }

    /// Adds a stream that is not attached yet.
    pub(super) fn insert(&mut self, id: StreamId, stream: Stream) {
        self.of_connection.insert((stream.connection, id));
        self.pending.insert(id);
        match stream.phase {
            Phase::Opening { secret, .. } => {
                self.opening.insert((secret, id));
            }
            Phase::Resuming { session, .. } => {
                self.resuming.insert((session, id));
                // After this transaction, the state shows whether the session exists.
                self.by_zxid.insert((Zxid(session.0), id));
            }
            Phase::Reading => _ = self.pending.remove(&id),
            Phase::Attached(_) => panic!("stream {id:?} was already attached when it was added"),
        }
        self.streams.insert(id, stream);
    }

    /// Removes a stream from all waiting lists.
    fn end_waiting(&mut self, id: StreamId) {
        if self.pending.remove(&id)
            && let Some(team) = self.team(id).cloned()
        {
            self.pending_of_teams.remove(Some(&team), 1);
        }
        match self.streams.get(&id).map(|stream| &stream.phase) {
            Some(Phase::Opening { secret, .. }) => {
                self.opening.remove(&(*secret, id));
            }
            Some(Phase::Resuming {
                session,
                last_seen,
                barrier,
                read_index,
                ..
            }) => {
                self.resuming.remove(&(*session, id));
                self.by_zxid.remove(&(Zxid(session.0), id));
                self.by_zxid.remove(&(*last_seen, id));
                if let Some(barrier) = barrier {
                    self.by_barrier.remove(barrier);
                }
                if let Some(index) = read_index {
                    self.by_index.remove(&(*index, id));
                }
            }
            Some(Phase::Attached(_) | Phase::Reading) | None => {}
        }
    }

    /// Removes a stream. Its session is then no longer served here.
    pub(super) fn remove(&mut self, id: StreamId) -> Option<Stream> {
        self.end_waiting(id);
        let stream = self.streams.remove(&id)?;
        self.of_connection.remove(&(stream.connection, id));
        if let Phase::Attached(attachment) = &stream.phase {
            self.serving.remove(&attachment.session);
        }
        Some(stream)
    }

    /// Returns the stream that serves a session here.
    pub(in crate::execution::frontend) fn serving(&self, session: SessionId) -> Option<StreamId> {
        self.serving.get(&session).copied()
    }

    /// Returns the attachment of a session that is served here.
    pub(super) fn attachment(&self, session: SessionId) -> Option<&Attachment> {
        match &self.streams.get(self.serving.get(&session)?)?.phase {
            Phase::Attached(attachment) => Some(attachment),
            _ => None,
        }
    }

    /// Returns the attachment of the session that a stream serves.
    pub(super) fn served_by(&self, id: StreamId) -> Option<Attachment> {
        match self.streams.get(&id)?.phase {
            Phase::Attached(attachment) if self.serving(attachment.session) == Some(id) => {
                Some(attachment)
            }
            _ => None,
        }
    }

    pub(super) fn attachment_mut(&mut self, session: SessionId) -> Option<&mut Attachment> {
        match &mut self.streams.get_mut(self.serving.get(&session)?)?.phase {
            Phase::Attached(attachment) => Some(attachment),
            _ => None,
        }
    }

    /// Returns the sessions of a heartbeat that this connection serves with the epoch that the client
    /// named, and the epochs of their attachments in the log. A session that is moving here counts
    /// once its stream has shown the secret (rule R15).
    pub(super) fn touched(
        &self,
        state: &State,
        connection: ConnectionId,
        sessions: &[(SessionId, ConnEpoch)],
    ) -> Vec<(SessionId, ConnEpoch)> {
        let served = sessions.iter().filter_map(|&(session, epoch)| {
            if epoch == MOVING {
                let asking = self.all_asking_for(session, state.session(session)?.secret);
                let mut streams = asking.into_iter().chain(self.serving(session));
                return streams
                    .any(|id| self.is_on(connection, id))
                    .then_some((session, MOVING));
            }
            let stream = self.streams.get(self.serving.get(&session)?)?;
            let Phase::Attached(attachment) = &stream.phase else {
                return None;
            };
            let is_named = stream.connection == connection && attachment.client_epoch == epoch;
            is_named.then_some((session, attachment.epoch))
        });
        served.collect()
    }

    pub(super) fn is_on(&self, connection: ConnectionId, id: StreamId) -> bool {
        self.of_connection.contains(&(connection, id))
    }

    pub(in crate::execution::frontend) fn all(&self) -> Vec<StreamId> {
        self.streams.keys().copied().collect()
    }

    /// Returns the streams that are not attached yet, in the order of their ids.
    pub(super) fn pending(&self) -> Vec<StreamId> {
        self.pending.iter().copied().collect()
    }

    /// Returns the newest stream that waits for this session. `secret` is the secret of the
    /// session.
    pub(super) fn asking_for(&self, session: SessionId, secret: SecretHash) -> Option<StreamId> {
        self.all_asking_for(session, secret).pop()
    }

    /// Returns the streams that wait for this session, newest last. `secret` is the secret of the
    /// session.
    pub(super) fn all_asking_for(&self, session: SessionId, secret: SecretHash) -> Vec<StreamId> {
        let shows = |id: &StreamId| {
            let phase = self.streams.get(id).map(|stream| &stream.phase);
            matches!(phase, Some(Phase::Resuming { secret: shown, .. }) if *shown == secret)
        };
        let resuming = self.resuming(session).into_iter().filter(shows);
        let mut asking: Vec<_> = self.opening(secret).into_iter().chain(resuming).collect();
        asking.sort_unstable();
        asking
    }

    /// Returns the streams that wait for the attachment of this session, with any secret.
    pub(in crate::execution::frontend) fn resuming(&self, session: SessionId) -> Vec<StreamId> {
        under(&self.resuming, session).collect()
    }

    /// Returns the stream that waits for a read barrier.
    pub(super) fn asking_by(&self, context: ReadContext) -> Option<StreamId> {
        self.by_barrier.get(&context).copied()
    }

    /// Returns the streams that wait for a new session with this secret.
    pub(super) fn opening(&self, secret: SecretHash) -> Vec<StreamId> {
        under(&self.opening, secret).collect()
    }

    pub(super) fn all_on_connection(&self, connection: ConnectionId) -> Vec<StreamId> {
        under(&self.of_connection, connection).collect()
    }

    /// Records that the leader was asked to attach a stream.
    pub(super) fn asked(&mut self, id: StreamId, now: Tick) {
        if let Some(stream) = self.streams.get_mut(&id) {
            let doubled = 1_u64.checked_shl(stream.asked).unwrap_or(u64::MAX);
            let wait_ms = ASK_MS_MIN.saturating_mul(doubled).min(ASK_MS_MAX);
            stream.ask_at = now.plus_millis(wait_ms);
            stream.asked = stream.asked.saturating_add(1);
        }
    }

    /// Returns the streams for which the leader must be asked again.
    pub(super) fn to_ask(&self, now: Tick) -> Vec<StreamId> {
        let is_due = |id: &&StreamId| {
            self.streams
                .get(id)
                .is_some_and(|stream| stream.ask_at <= now)
        };
        self.pending.iter().filter(is_due).copied().collect()
    }

    /// Records the read barrier that a resuming stream waits for.
    pub(super) fn ask_by(&mut self, id: StreamId, context: ReadContext) {
        if let Some(Phase::Resuming { barrier, .. }) = phase_mut(&mut self.streams, id) {
            if let Some(before) = barrier.replace(context) {
                self.by_barrier.remove(&before);
            }
            self.by_barrier.insert(context, id);
        }
    }

    /// Records the entry at which the read barrier of a resuming stream holds.
    pub(super) fn read_at(&mut self, id: StreamId, index: LogIndex) {
        if let Some(Phase::Resuming { read_index, .. }) = phase_mut(&mut self.streams, id) {
            if let Some(before) = read_index.replace(index) {
                self.by_index.remove(&(before, id));
            }
            self.by_index.insert((index, id));
        }
    }

    /// Defers a resuming stream whose attachment was applied, until this server has also applied
    /// what the client has seen. Returns false if the stream can be served now.
    pub(super) fn answer_later(&mut self, id: StreamId, epoch: ConnEpoch, applied: Zxid) -> bool {
        let phase = phase_mut(&mut self.streams, id);
        let Some(Phase::Resuming {
            last_seen,
            epoch: known,
            ..
        }) = phase
        else {
            return false;
        };
        if *last_seen <= applied {
            return false;
        }
        *known = Some(epoch);
        self.by_zxid.insert((*last_seen, id));
        true
    }

    /// Returns whether the attachment of a waiting stream was applied.
    pub(super) fn is_answered(&self, id: StreamId) -> bool {
        let phase = self.streams.get(&id).map(|stream| &stream.phase);
        matches!(phase, Some(Phase::Resuming { epoch: Some(_), .. }))
    }

    /// Removes and returns the streams that were to be checked at this position.
    pub(super) fn take_due(&mut self, zxid: Zxid, index: LogIndex) -> Vec<StreamId> {
        let mut due = Vec::new();
        while self.by_zxid.first().is_some_and(|(at, _)| *at <= zxid) {
            due.extend(self.by_zxid.pop_first().map(|(_, id)| id));
        }
        while self.by_index.first().is_some_and(|(at, _)| *at <= index) {
            due.extend(self.by_index.pop_first().map(|(_, id)| id));
        }
        due
    }

    pub(in crate::execution::frontend) fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    /// Returns the epoch in the log of a session that is served here.
    pub(in crate::execution::frontend) fn epoch(&self, session: SessionId) -> Option<ConnEpoch> {
        self.attachment(session).map(|attachment| attachment.epoch)
    }

    /// Starts to serve a session on a stream. No other stream may be serving it.
    pub(super) fn serve(&mut self, id: StreamId, attachment: Attachment) -> Served {
        let before = self.serving.insert(attachment.session, id);
        assert!(
            before.is_none(),
            "stream {before:?} already serves session {}",
            attachment.session
        );
        self.end_waiting(id);
        let Some(stream) = self.streams.get_mut(&id) else {
            panic!(
                "the stream for session {} does not exist",
                attachment.session
            );
        };
        match core::mem::replace(&mut stream.phase, Phase::Attached(attachment)) {
            Phase::Resuming { .. } => Served::Resumed,
            Phase::Opening { .. } | Phase::Attached(_) | Phase::Reading => Served::Opened,
        }
    }
}

/// Returns the streams under one key of an index.
fn under<K: Copy + Ord>(
    index: &BTreeSet<(K, StreamId)>,
    key: K,
) -> impl Iterator<Item = StreamId> + use<'_, K> {
    let range = index.range((key, StreamId(0))..=(key, StreamId(u64::MAX)));
    range.map(|(_, id)| *id)
}

fn phase_mut(streams: &mut BTreeMap<StreamId, Stream>, id: StreamId) -> Option<&mut Phase> {
    streams.get_mut(&id).map(|stream| &mut stream.phase)
}
