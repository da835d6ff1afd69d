//! Keeps streams, watches and listings only as long as the access document permits (rule R54).

use std::collections::BTreeSet;

use folkmoot_proto::access::CLIENT;
use folkmoot_proto::client::{AttachRefused, Closure, ServerFrame};
use folkmoot_proto::peer::LeaderMessage;
use folkmoot_proto::{ConnEpoch, RequestId, SessionId, Tick, Zxid};

use super::Connections;
use super::streams::{Client, Phase, Stream};
use crate::access::{self, NoSession};
use crate::execution::StreamId;
use crate::execution::context::Context;
use crate::execution::frontend::watching::Watching;
use crate::execution::frontend::{ROUND_MS, StreamParts};
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_ACCESS, State, View};

/// The sessions that were attached here without a credential, below feature level 2.
#[derive(Debug, Default)]
pub(super) struct Unnamed {
    pub(super) sessions: BTreeSet<SessionId>,
    /// Whether the leader was asked for such an attachment.
    pub(super) has_asked: bool,
    ask_at: Tick,
}

impl Connections {
    /// Closes a stream whose client may not have its session. Returns whether the stream is open.
    pub(super) fn admit(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        id: StreamId,
    ) -> bool {
        let Some(stream) = self.streams.stream(id) else {
            return false;
        };
        match check(cx.state(), stream) {
            Ok(()) if has_logged_credential(cx.state(), stream) => return true,
            Ok(()) => self.close_stream(cx, parts, id, "the session was attached with another key"),
            Err(NoSession::Foreign) if stream.session().is_none() => {
                self.refuse_stream(cx, parts, id, AttachRefused::WrongSecret);
            }
            Err(NoSession::Foreign) => {
                self.close_stream(cx, parts, id, "another identity has attached the session")
            }
            Err(NoSession::Denied(denial)) => {
                self.close_stream_for(cx, parts, id, Closure::AccessDenied(denial));
            }
        }
        false
    }

    /// Handles a first frame with [`NO_SESSION`](folkmoot_proto::client::NO_SESSION).
    pub(in crate::execution::frontend) fn admit_reader(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
        client: Client,
        id: StreamId,
        last_seen: Zxid,
    ) {
        // A new session reflects all earlier writes, and counts towards quotas.
        if self.leader.is_some() {
            return self.refuse_stream(cx, parts, id, AttachRefused::UnknownSession);
        }
        // A checkpoint can lack nodes and revocations that this server had applied before its restart.
        let is_usable = self.has_replayed(cx) || mutation::is_on(Mutation::ReadFromCheckpoint);
        let zxid = cx.state().zxid();
        if !is_usable || zxid < last_seen {
            return self.refuse_stream(cx, parts, id, AttachRefused::NoLeader);
        }
        self.streams.insert(id, Stream::new(client, Phase::Reading));
        self.assign_team(cx, &mut parts.watching, id);
        if self.admit(cx, parts, id) {
            let attached = ServerFrame::Attached {
                session: SessionId::ZERO,
                epoch: ConnEpoch::ZERO,
                timeout_ms: 0,
                last_id: RequestId::ZERO,
                zxid,
            };
            cx.send_frame(id, attached);
        }
    }

    /// Charges a stream to the team that the applied document gives it (rule R55). Returns false if
    /// too many streams of that team wait for their sessions.
    pub(in crate::execution::frontend) fn assign_team(
        &mut self,
        cx: &Context,
        watching: &mut Watching,
        id: StreamId,
    ) -> bool {
        let known = cx.state().access().zip(self.streams.stream(id));
        let team = known.and_then(|(access, stream)| {
            // Only the log has the SASL user of a session.
            let logged = stream
                .session()
                .and_then(|session| cx.state().credential(session));
            access.identity_team(&logged.unwrap_or(&stream.credential).identity)
        });
        watching.set_team(id, team.as_ref());
        self.streams.set_team(id, team.as_ref())
    }

    /// Ends what has lost its right. This precedes everything that the entry with the new document
    /// sends, because the state is that after the whole entry.
    pub(in crate::execution::frontend) fn check_again(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
    ) {
        for id in self.streams.all() {
            match self.streams.stream(id) {
                Some(stream) if has_lost_name(cx.state(), stream) => {
                    self.close_stream(cx, parts, id, "the session has ended");
                }
                _ => _ = self.admit(cx, parts, id),
            }
        }
        if !mutation::is_on(Mutation::RightsCheckedOnce) {
            parts.reads.end_denied(cx, &self.streams);
            parts.watching.end_denied(cx, &self.streams);
        }
    }

    /// Tells the leader the identities of unnamed sessions, until the log has them.
    pub(in crate::execution::frontend) fn name_sessions(
        &mut self,
        cx: &mut Context,
        parts: &mut StreamParts,
    ) {
        if cx.state().feature_level() < LEVEL_OF_ACCESS {
            return;
        }
        // The leader ignores a stream without a name if its session has one.
        if core::mem::take(&mut self.unnamed.has_asked) {
            self.ask_again(cx, parts);
        }
        let Unnamed {
            sessions, ask_at, ..
        } = &mut self.unnamed;
        if sessions.is_empty() || cx.tick() < *ask_at {
            return;
        }
        *ask_at = cx.tick().plus_millis(ROUND_MS);
        sessions.retain(|session| cx.state().credential(*session).is_none());
        for &session in &self.unnamed.sessions {
            let stream = self
                .streams
                .serving(session)
                .and_then(|id| self.streams.stream(id));
            if let Some((stream, attachment)) = stream.zip(self.streams.attachment(session)) {
                let named = Box::new((session, attachment.epoch, (*stream.credential).clone()));
                self.send_to_leader(cx, LeaderMessage::IdentifySession(named));
            }
        }
    }
}

/// Returns whether the entry has ended the session of a stream. It would then count as `client`, and
/// be denied what only that identity lacks.
fn has_lost_name(state: &State, stream: &Stream) -> bool {
    stream.credential.identity != CLIENT
        && stream
            .session()
            .is_some_and(|id| state.session(id).is_none())
        && !mutation::is_on(Mutation::EndedCountsAsClient)
}

/// The leader checks the credential in the log. A stream with another one could write after its
/// revocation, until this server has applied that.
fn has_logged_credential(state: &State, stream: &Stream) -> bool {
    let logged = stream.session().and_then(|id| state.credential(id));
    let shown = (&stream.credential.identity, stream.credential.proof);
    logged.is_none_or(|logged| (&logged.identity, logged.proof) == shown)
        || logged.is_some_and(|logged| access::continues_user(logged, &stream.credential))
        || mutation::is_on(Mutation::ShareAttachment)
}

fn check(state: &State, stream: &Stream) -> Result<(), NoSession> {
    let session = match stream.phase {
        Phase::Opening { secret, .. } | Phase::Resuming { secret, .. } => {
            state.session_by_secret(secret)
        }
        Phase::Attached(_) | Phase::Reading => stream.session(),
    };
    access::joins::admit(state, &stream.credential.identity).map_err(NoSession::Denied)?;
    access::admit(state, session, &stream.credential)?;
    // A session without a name has the rights of `client`, whatever its stream has shown.
    let cut = stream
        .session()
        .and_then(|session| access::cut(state, session));
    cut.map(NoSession::Denied).map_or(Ok(()), Err)
}
