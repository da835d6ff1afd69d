//! Opening and resuming sessions on this server. An attachment is logged (rule R15): this server
//! serves the session once it has applied the attachment. Only applied state can end a session for
//! its client.

use folkmoot_proto::client::{AttachRefused, SEEN_ALL, SHARED, ServerFrame};
use folkmoot_proto::peer::{AttachAttempt, LeaderMessage, OpenSessionFor, ReadContext};
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::{ConnEpoch, LogIndex, SecretHash, SessionId, Zxid};

use super::Connections;
use super::shared::{self, Sharing};
use super::streams::{Attachment, Client, Phase, Served, Stream};
use crate::execution::StreamId;
use crate::execution::context::Context;
use crate::execution::frontend::StreamParts;
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_ACCESS, View};

impl Connections {
    /// Handles a first frame that opens a session.
    pub(in crate::execution::frontend) fn open_stream(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        client: Client,
        id: StreamId,
        (secret, timeout_ms): (SecretHash, u32),
        process: Option<Box<ClientProcess>>,
    ) {
        let limits = cx.state().limits();
        let (min_ms, max_ms) = (limits.session_timeout_min_ms, limits.session_timeout_max_ms);
        if timeout_ms < min_ms || timeout_ms > max_ms {
            return self.refuse_stream(cx, parts, id, AttachRefused::BadTimeout { min_ms, max_ms });
        }
        self.open_unchecked(cx, parts, client, id, (secret, timeout_ms), process);
    }

    /// Opens a session with any timeout. Leaders of all releases accept it.
    pub(in crate::execution::frontend) fn open_unchecked(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        client: Client,
        id: StreamId,
        (secret, timeout_ms): (SecretHash, u32),
        process: Option<Box<ClientProcess>>,
    ) {
        let phase = Phase::Opening {
            secret,
            timeout_ms,
            process,
        };
        self.streams.insert(id, Stream::new(client, phase));
        if !self.assign_team(cx, &mut parts.watching, id) {
            return self.refuse_stream(cx, parts, id, AttachRefused::TooManySessions);
        }
        self.ask_attachment(cx, parts, id);
    }

    /// Handles a first frame that resumes a session.
    pub(in crate::execution::frontend) fn resume_stream(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        client: Client,
        id: StreamId,
        (session, secret): (SessionId, SecretHash),
        last_seen: Zxid,
    ) {
        let phase = Phase::Resuming {
            session,
            secret,
            last_seen,
            epoch: None,
            barrier: None,
            read_index: None,
        };
        self.streams.insert(id, Stream::new(client, phase));
        if !self.assign_team(cx, &mut parts.watching, id) {
            let reason = "too many streams of this team wait for their sessions: try again later";
            return self.close_stream(cx, parts, id, reason);
        }
        if let Some(reason) = self.attach_refusal(cx, id) {
            return self.refuse_stream(cx, parts, id, reason);
        }
        self.ask_attachment(cx, parts, id);
    }

    /// Asks the leader to log the attachment of a stream.
    fn ask_attachment(&mut self, cx: &mut Context, parts: &mut StreamParts, id: StreamId) {
        if !self.admit(cx, parts, id) {
            return;
        }
        let Some(leader) = self.leader else {
            return self.refuse_stream(cx, parts, id, AttachRefused::NoLeader);
        };
        let Some(stream) = self.streams.stream(id) else {
            return;
        };
        match shared::state(cx.state(), stream) {
            Sharing::Waits => {
                self.streams.asked(id, cx.tick());
                return self.ask_whether_open(cx, id);
            }
            Sharing::Shares(session, epoch) => return self.serve(cx, parts, id, session, epoch),
            Sharing::No | Sharing::NeedsAttachment => {}
        }
        let attempt = AttachAttempt {
            run: cx.config.run,
            stream: id.0,
        };
        // Below this level, the leader can have an earlier release.
        let is_named = cx.state().feature_level() >= LEVEL_OF_ACCESS;
        let credential = || (*stream.credential).clone();
        let message = match stream.phase {
            Phase::Attached(_) | Phase::Reading => return,
            Phase::Opening {
                secret,
                timeout_ms,
                ref process,
            } if is_named => LeaderMessage::OpenSessionFor(Box::new(OpenSessionFor {
                secret,
                timeout_ms,
                attempt,
                process: process.clone(),
                credential: credential(),
            })),
            Phase::Resuming {
                session, secret, ..
            } if is_named => {
                LeaderMessage::AttachSessionFor(Box::new((session, secret, attempt, credential())))
            }
            Phase::Opening {
                secret, timeout_ms, ..
            } => LeaderMessage::OpenSession {
                secret,
                timeout_ms,
                attempt,
            },
            Phase::Resuming {
                session, secret, ..
            } => LeaderMessage::AttachSession {
                session,
                secret,
                attempt,
            },
        };
        self.unnamed.has_asked |= !is_named;
        self.streams.asked(id, cx.tick());
        cx.send_to_leader(leader, message);
        self.ask_whether_open(cx, id);
    }

    /// Requests a read barrier if the session is newer than the state of this server. Once it
    /// holds, the applied state shows whether the session exists. It also ends the wait for
    /// [`SEEN_ALL`].
    fn ask_whether_open(&mut self, cx: &mut Context, id: StreamId) {
        let applied = cx.state().zxid();
        let needs_barrier = |stream: &Stream| match stream.phase {
            Phase::Resuming {
                last_seen: SEEN_ALL | SHARED,
                read_index,
                ..
            } => read_index.is_none(),
            Phase::Resuming { session, .. } => session.0 > applied.0,
            _ => false,
        };
        if self.streams.stream(id).is_some_and(needs_barrier) {
            self.streams.ask_by(id, cx.request_barrier());
        }
    }

    /// Handles a read barrier that holds at `index`. Returns false if no stream waits for it.
    pub(in crate::execution::frontend) fn attach_barrier(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        context: ReadContext,
        index: LogIndex,
    ) -> bool {
        let Some(id) = self.streams.asking_by(context) else {
            return false;
        };
        self.streams.read_at(id, index);
        self.review_stream(cx, parts, id);
        true
    }

    /// Returns why a stream cannot have its session, according to the applied state.
    fn attach_refusal(&self, cx: &Context, id: StreamId) -> Option<AttachRefused> {
        let Phase::Resuming {
            session,
            secret,
            read_index,
            ..
        } = self.streams.stream(id)?.phase
        else {
            return None;
        };
        match cx.state().session(session) {
            Some(open) if open.secret == secret => None,
            // A session of the former cluster only waits to expire, so its client needs another (rule R47).
            Some(open) if open.secret == cx.state().renewed_secret(secret) => {
                Some(AttachRefused::UnknownSession)
            }
            Some(_) => Some(AttachRefused::WrongSecret),
            None => {
                let was_opened = session.0 <= cx.state().zxid().0;
                let applied = cx.state().position().index;
                let is_newest = read_index.is_some_and(|index| index <= applied);
                (was_opened || is_newest).then_some(AttachRefused::UnknownSession)
            }
        }
    }

    /// Checks the streams that waited for the entry or transaction applied last.
    pub(in crate::execution::frontend) fn review_streams(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
    ) {
        let position = cx.state().position();
        for id in self.streams.take_due(position.zxid, position.index) {
            self.review_stream(cx, parts, id);
        }
    }

    /// Refuses the streams that wait for a session that has ended.
    pub(in crate::execution::frontend) fn review_closed(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        session: SessionId,
    ) {
        for id in self.streams.resuming(session) {
            self.review_stream(cx, parts, id);
        }
    }

    /// Closes the streams of a session that was attached to another server, because its client has
    /// left them. Streams whose attachment is not applied yet are newer and stay open, unless
    /// `was_attached`: the same entry had attached the session here before.
    pub(in crate::execution::frontend) fn attached_elsewhere(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        session: SessionId,
        was_attached: bool,
    ) {
        let serving = self.streams.serving(session);
        let secret = cx.state().session(session).map(|open| open.secret);
        let opening = secret.map_or_else(Vec::new, |secret| self.streams.opening(secret));
        let waiting = self.streams.resuming(session).into_iter().chain(opening);
        let left = waiting.filter(|id| was_attached || self.streams.is_answered(*id));
        for stream in left.chain(serving).collect::<Vec<_>>() {
            self.close_stream(
                cx,
                parts,
                stream,
                "the session was attached to another server",
            );
        }
    }

    fn review_stream(&mut self, cx: &mut Context, parts: &mut StreamParts, id: StreamId) {
        if let Some(reason) = self.attach_refusal(cx, id) {
            return self.refuse_stream(cx, parts, id, reason);
        }
        let Some(stream) = self.streams.stream(id) else {
            return;
        };
        match shared::state(cx.state(), stream) {
            Sharing::No => {}
            Sharing::Waits => return,
            Sharing::Shares(session, epoch) => return self.serve(cx, parts, id, session, epoch),
            Sharing::NeedsAttachment => return self.ask_attachment(cx, parts, id),
        }
        if let Phase::Resuming {
            session,
            last_seen,
            epoch: Some(epoch),
            read_index,
            ..
        } = stream.phase
            && match last_seen {
                SEEN_ALL => read_index.is_some_and(|index| index <= cx.state().position().index),
                _ => last_seen <= cx.state().zxid(),
            }
        {
            self.serve(cx, parts, id, session, epoch);
        }
    }

    /// Handles the attachment of a session to this server. The newest stream that waits for it gets
    /// it.
    pub(in crate::execution::frontend) fn attached_here(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        session: SessionId,
        epoch: ConnEpoch,
    ) {
        let Some(secret) = cx.state().session(session).map(|open| open.secret) else {
            return;
        };
        // The attachment can have been logged for another stream that knows the secret.
        for id in self.streams.all_asking_for(session, secret) {
            self.admit(cx, parts, id);
        }
        let Some(id) = self.streams.asking_for(session, secret) else {
            return self.adopt_epoch(cx, parts, session, epoch);
        };
        let applied = cx.state().zxid();
        match self.streams.answer_later(id, epoch, applied) {
            // Its read barrier can hold already.
            true => self.review_stream(cx, parts, id),
            false => self.serve(cx, parts, id, session, epoch),
        }
    }

    /// Handles a repeated attachment of a stream that already serves the session. Requests on their
    /// way to the leader carried the older epoch and may have been refused.
    fn adopt_epoch(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        session: SessionId,
        epoch: ConnEpoch,
    ) {
        if let Some(id) = self.streams.serving(session) {
            self.admit(cx, parts, id);
        }
        if let Some(attachment) = self.streams.attachment_mut(session) {
            attachment.epoch = epoch;
            self.rewind(cx, parts, session);
        }
    }

    /// Starts to serve a session on a stream. The client receives replies to the requests that it
    /// resends on this stream, and all unacknowledged completions without asking. Both follow the
    /// events of the watches that a resuming client registers first (rule R28).
    fn serve(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        id: StreamId,
        session: SessionId,
        epoch: ConnEpoch,
    ) {
        let Some(open) = cx.state().session(session).cloned() else {
            return;
        };
        let is_shared = self.streams.stream(id).is_some_and(shared::is_wanted);
        if open.epoch != epoch || (open.server != cx.server() && !is_shared) {
            // The session has been attached again since.
            return;
        }
        if let Some(older) = self.streams.serving(session) {
            self.close_stream(cx, parts, older, "a newer stream has attached the session");
        }
        for other in self.streams.all_asking_for(session, open.secret) {
            if other != id {
                self.close_stream(cx, parts, other, "a newer stream has attached the session");
            }
        }
        let attachment = Attachment {
            session,
            epoch,
            client_epoch: epoch,
        };
        parts.writes.attach(session, open.last_id, cx.tick());
        let owed = open.reply_bytes.saturating_add(open.completion_bytes);
        let owed = usize::try_from(owed).unwrap_or(usize::MAX);
        if self.streams.serve(id, attachment) == Served::Resumed {
            parts.watching.resumes(id, owed);
        }
        if !self.admit(cx, parts, id) {
            return;
        }
        if cx.state().credential(session).is_none() {
            self.unnamed.sessions.insert(session);
        }
        let zxid = cx.state().zxid();
        cx.send_frame(
            id,
            ServerFrame::Attached {
                session,
                epoch,
                timeout_ms: open.timeout_ms,
                last_id: open.last_id,
                zxid,
            },
        );
        match is_shared {
            true => self.share(cx, parts, session),
            false => self.send_completions(cx, parts, session),
        }
    }

    /// Lets the session's stream follow all its replies, from the last one on (rule R64).
    pub(in crate::execution::frontend) fn share(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        session: SessionId,
    ) {
        let last_id = cx.state().session(session).map(|open| open.last_id);
        if let Some(last_id) = last_id
            && parts.writes.share(session, last_id)
        {
            self.answer_again(cx, parts, session, last_id);
            self.send_completions(cx, parts, session);
        }
    }

    /// Asks the leader again for all streams that are not attached, because requests are lost with
    /// a leader or a stream. The leader attaches a stream only once, however often it is asked.
    pub(in crate::execution::frontend) fn ask_again(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
    ) {
        for id in self.streams.pending() {
            self.ask_attachment(cx, parts, id);
        }
    }

    /// Asks the leader again for streams that have waited for too long, in case a loss went
    /// unnoticed.
    pub(in crate::execution::frontend) fn ask_due(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
    ) {
        for id in self.streams.to_ask(cx.tick()) {
            self.ask_attachment(cx, parts, id);
        }
    }

    /// Handles the leader's notice that a session has ended. The client is notified only after this
    /// server has applied the end (rule R15).
    pub(in crate::execution::frontend) fn handle_attach_refused(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        session: SessionId,
        secret: SecretHash,
        reason: &AttachRefused,
    ) {
        if mutation::is_on(Mutation::ExpiredBeforeCommit)
            && let Some(id) = self.streams.asking_for(session, secret)
        {
            self.refuse_stream(cx, parts, id, reason.clone());
        }
    }

    /// Handles the leader's refusal to open a session.
    pub(in crate::execution::frontend) fn open_refused(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        secret: SecretHash,
        reason: &AttachRefused,
    ) {
        for id in self.streams.opening(secret) {
            self.refuse_stream(cx, parts, id, reason.clone());
        }
    }
}
