//! The transactions that open a session, attach it to a server, or name it (rules R15, R54).

use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::access::Credential;
use folkmoot_proto::client::AttachRefused;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::peer::FrontendMessage;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::{ConnEpoch, SecretHash, ServerId, SessionId};

use super::rate_limiter::SessionRateLimiter;
use crate::access;
use crate::execution::context::Context;
use crate::execution::leader::Attempt;
use crate::execution::leader::executor::{Executor, LeaderTurn};
use crate::mutation::{self, Mutation};
use crate::state::View;
use crate::transaction::TransactionBuilder;
use crate::turn::Turn;

/// Maximum number of attached streams that the leader remembers for a session. A client can leave
/// several behind, at servers that have not noticed it yet.
const ATTEMPTS_MAX: usize = 8;

/// A session that a transaction has opened or attached.
#[derive(Clone, Copy)]
pub(super) struct Attached {
    pub(super) session: SessionId,
    pub(super) server: ServerId,
    pub(super) timeout_ms: u32,
}

/// The parts of the leader that attach sessions.
pub(super) struct Attachments<'a> {
    pub(super) executor: &'a mut Executor,
    pub(super) rate_limiter: &'a SessionRateLimiter,
    pub(super) attempts: &'a mut BTreeMap<SessionId, VecDeque<Attempt>>,
}

impl Attachments<'_> {
    /// Opens a session, or attaches the one that has this secret (rule R10).
    pub(super) fn open(
        &mut self,
        cx: &mut Context,
        attempt: Attempt,
        (secret, timeout_ms): (SecretHash, u32),
        process: Option<Box<ClientProcess>>,
        credential: Option<Box<Credential>>,
    ) -> Option<Attached> {
        if let Some(session) = cx.overlay().session_by_secret(secret) {
            return self.attach(cx, attempt, (session, secret), credential);
        }
        if !is_admitted(cx.overlay(), None, credential.as_deref()) {
            return None;
        }
        let (server, _) = attempt;
        let identity = credential.as_ref().map(|named| named.identity.as_str());
        if !self.rate_limiter.admits(cx.overlay(), cx.tick(), identity) {
            let reason = AttachRefused::TooManySessions;
            cx.send_to_frontend(server, FrontendMessage::OpenRefused { secret, reason });
            return None;
        }
        let effect = Effect::OpenSession {
            secret,
            timeout_ms,
            server,
        };
        let opened = LeaderTurn::new(cx, self.executor).transact(|builder| {
            builder.effect(effect)?;
            // The sender has applied a feature level that permits this, and so the log contains it.
            if let Some(process) = process {
                builder.effect(Effect::NameOpener { process })?;
            }
            let session = SessionId(builder.stamp().zxid.0);
            identify(builder, session, credential)
        });
        opened.map(|stamp| self.attached(SessionId(stamp.zxid.0), attempt, timeout_ms))
    }

    /// Attaches a session that is open in the overlay, if the secret is right. In all other cases
    /// the client's server answers from its applied state: only a committed entry ends a session
    /// for its client (rule R15).
    pub(super) fn attach(
        &mut self,
        cx: &mut Context,
        attempt: Attempt,
        (id, secret): (SessionId, SecretHash),
        credential: Option<Box<Credential>>,
    ) -> Option<Attached> {
        let (server, _) = attempt;
        let Some(session) = cx.overlay().session(id) else {
            if mutation::is_on(Mutation::ExpiredBeforeCommit) {
                refuse_expired(cx, server, id, secret);
            }
            return None;
        };
        let is_ending =
            cx.overlay().ending(id).is_some() && !mutation::is_on(Mutation::AttachEnding);
        if session.secret != secret
            || is_ending
            || !is_admitted(cx.overlay(), Some(id), credential.as_deref())
        {
            return None;
        }
        let (epoch, timeout_ms) = (session.epoch, session.timeout_ms);
        let applied = cx.state().session(id).map(|session| session.epoch);
        let in_progress = session.server == server && applied.is_none_or(|applied| applied < epoch);
        if self.knows(id, attempt) || in_progress {
            // This attempt has been attached already, and the session may have moved on since. An
            // attachment that is not applied yet also serves a newer stream of the same server. If
            // it is applied there before that stream arrives, the server asks again.
            return None;
        }
        let effect = Effect::AttachSession {
            session: id,
            epoch: epoch.next(),
            server,
        };
        let attached = LeaderTurn::new(cx, self.executor).transact(|builder| {
            builder.effect(effect)?;
            identify(builder, id, credential)
        });
        attached.map(|_| self.attached(id, attempt, timeout_ms))
    }

    /// Names a session that was attached below feature level 2, unless it has moved on since.
    ///
    /// The name comes with a new attachment (rule R54). A server that replays its log gives the former
    /// one to any client with the secret, which must not write under this name.
    pub(super) fn identify(&mut self, cx: &mut Context, named: (SessionId, ConnEpoch, Credential)) {
        let (id, epoch, credential) = named;
        let Some(session) = cx.overlay().session(id) else {
            return;
        };
        if session.epoch != epoch || cx.overlay().credential(id).is_some() {
            return;
        }
        let attachment = Effect::AttachSession {
            session: id,
            epoch: epoch.next(),
            server: session.server,
        };
        LeaderTurn::new(cx, self.executor).transact(|builder| {
            identify(builder, id, Some(Box::new(credential)))?;
            if mutation::is_on(Mutation::NameWithoutAttachment) {
                return Ok(());
            }
            builder.effect(attachment)
        });
    }

    fn attached(&mut self, session: SessionId, attempt: Attempt, timeout_ms: u32) -> Attached {
        self.remember(session, attempt);
        let (server, _) = attempt;
        Attached {
            session,
            server,
            timeout_ms,
        }
    }

    /// Returns whether the session was attached for this stream in this term.
    fn knows(&self, session: SessionId, attempt: Attempt) -> bool {
        let attempts = self.attempts.get(&session);
        attempts.is_some_and(|attempts| attempts.contains(&attempt))
    }

    fn remember(&mut self, session: SessionId, attempt: Attempt) {
        if self.knows(session, attempt) {
            return;
        }
        let attempts = self.attempts.entry(session).or_default();
        if attempts.len() == ATTEMPTS_MAX {
            attempts.pop_front();
        }
        attempts.push_back(attempt);
    }
}

/// Returns whether a client may open a session, or attach this one (rule R54). Otherwise its server
/// refuses it, once that has applied the reason.
fn is_admitted(
    view: &impl View,
    session: Option<SessionId>,
    credential: Option<&Credential>,
) -> bool {
    match credential {
        Some(credential) => access::admit(view, session, credential).is_ok(),
        // The server lags behind feature level 2. It asks again, and then names its client.
        None => view.access().is_none() && session.is_none_or(|id| view.credential(id).is_none()),
    }
}

/// Records the credential with which a session is attached.
fn identify(
    builder: &mut TransactionBuilder,
    session: SessionId,
    credential: Option<Box<Credential>>,
) -> Result<(), Refusal> {
    credential.map_or(Ok(()), |credential| {
        let credential = access::to_log(builder.view(), session, credential);
        builder.effect(Effect::IdentifySession {
            session,
            credential,
        })
    })
}

/// Reports an end of a session that is not committed, for the mutation `ExpiredBeforeCommit`.
fn refuse_expired(cx: &mut Context, server: ServerId, session: SessionId, secret: SecretHash) {
    let refused = FrontendMessage::AttachRefused {
        session,
        secret,
        reason: AttachRefused::UnknownSession,
        applied: cx.applied(),
    };
    cx.send_to_frontend(server, refused);
}
