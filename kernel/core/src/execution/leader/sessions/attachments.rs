//! The transactions that open a session, attach it to a server, or name its client (rules R15, R54).
//!
//! - An *attachment* links a session to the server of its client. Each one raises the session's *epoch*,
//!   and the leader drops requests and heartbeats of older epochs. So a needless attachment interrupts a
//!   client that was being served.
//! - An *attempt* is one stream of a client that asks its server for a session. The server repeats its
//!   request to the leader until it has applied the result, so an attempt can arrive often, and late.
//! - The *secret* is chosen by the client, and proves that a session is its own. The *credential* is its
//!   proven identity. A session with a logged credential is *named*. Servers send credentials from
//!   feature level 2 on.
//! - The *feature level* is logged, and rises after an upgrade. It limits the formats that servers may use.
//!
//! The leader decides on the *overlay*: the applied state with the uncommitted transactions. That can be
//! discarded, so the leader ignores most requests that it cannot grant, and sends no refusal. The client's
//! server refuses them, once it has applied the reason.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::access::Credential;
use folkmoot_proto::client::AttachRefused;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::peer::FrontendMessage;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::{ConnEpoch, SecretHash, ServerId, SessionId};

use super::rate_limiter::{self, SessionRateLimiter};
use super::reserve::Reserve;
use crate::access;
use crate::execution::context::Context;
use crate::execution::leader::Attempt;
use crate::execution::leader::executor::{Executor, LeaderTurn};
use crate::mutation::{self, Mutation};
use crate::state::View;
use crate::transaction::TransactionBuilder;
use crate::turn::Turn;

/// Maximum number of attempts that the leader remembers for a session. A client can leave several
/// streams behind, at servers that have not noticed it yet.
const ATTEMPTS_MAX: usize = 8;

/// A session that a transaction has opened or attached. The caller must start its timeout.
#[derive(Clone, Copy)]
pub(super) struct Attached {
    pub(super) session: SessionId,
    pub(super) server: ServerId,
    pub(super) timeout_ms: u32,
}

/// The parts of the leader that attach sessions, borrowed for one queued command of a server.
pub(super) struct Attachments<'a> {
    pub(super) executor: &'a mut Executor,
    pub(super) rate_limiter: &'a SessionRateLimiter,
    pub(super) reserve: &'a mut Reserve,
    /// The latest attempts for which each session was attached, the oldest first.
    pub(super) attempts: &'a mut BTreeMap<SessionId, VecDeque<Attempt>>,
}

impl Attachments<'_> {
    /// Opens a session for a client, attached to the server of its attempt. Returns none if no
    /// transaction was executed.
    pub(super) fn open(
        &mut self,
        cx: &mut Context,
        attempt: Attempt,
        secret: SecretHash,
        timeout_ms: u32,
        process: Option<Box<ClientProcess>>,
        credential: Option<Box<Credential>>,
    ) -> Option<Attached> {
        // If the answer to an opening is lost, the client asks again with the same secret. It gets the
        // same session, instead of leaving one behind (rule R10).
        if let Some(session) = cx.overlay().session_by_secret(secret) {
            return self.attach(cx, attempt, session, secret, credential);
        }
        if !is_admitted(cx.overlay(), None, credential.as_deref()) {
            return None;
        }
        let server = attempt.server;
        let identity = credential.as_ref().map(|named| named.identity.as_str());
        let uses_reserve = process.as_deref().is_some_and(Reserve::is_requested_by);
        let has_room = match uses_reserve {
            true => self.reserve.has_room(cx.overlay(), identity),
            false => rate_limiter::has_room(cx.overlay(), identity),
        };
        if !has_room
            || self
                .rate_limiter
                .is_in_debt(cx.overlay(), cx.tick(), identity)
        {
            // The rates exist only on the leader, so the server could not find this reason in its state.
            let reason = AttachRefused::TooManySessions;
            cx.send_to_frontend(server, FrontendMessage::OpenRefused { secret, reason });
            return None;
        }
        let effect = Effect::OpenSession {
            secret,
            timeout_ms,
            server,
        };
        // The id of the new session is the zxid of this transaction.
        let stamp = LeaderTurn::new(cx, self.executor).transact(|builder| {
            builder.effect(effect)?;
            // This effect needs feature level 2. A server sends a process only after it has applied
            // that level, so the leader need not check it.
            if let Some(process) = process {
                builder.effect(Effect::NameOpener { process })?;
            }
            let session = SessionId(builder.stamp().zxid.0);
            log_credential(builder, session, credential)
        })?;
        let session = SessionId(stamp.zxid.0);
        if uses_reserve {
            self.reserve.add(session);
        }
        Some(self.record_attachment(session, attempt, timeout_ms))
    }

    /// Attaches an open session to the server of an attempt, when its client has reconnected or has repeated its
    /// opening. Returns none if no transaction was executed: the client may not attach, or needs no new attachment.
    /// The server gets no answer in either case, and finds the outcome in its applied state.
    pub(super) fn attach(
        &mut self,
        cx: &mut Context,
        attempt: Attempt,
        id: SessionId,
        secret: SecretHash,
        credential: Option<Box<Credential>>,
    ) -> Option<Attached> {
        let server = attempt.server;
        let Some(session) = cx.overlay().session(id) else {
            // The session's end may be uncommitted. If the leader reported it, and the overlay were
            // discarded, the client would give up a session that is still open (rule R15).
            if mutation::is_on(Mutation::ExpiredBeforeCommit) {
                refuse_expired(cx, server, id, secret);
            }
            return None;
        };
        // A session with many nodes ends in steps. After the first one, a client that returned would
        // miss some of its nodes (rule R32).
        let is_ending =
            cx.overlay().ending(id).is_some() && !mutation::is_on(Mutation::AttachEnding);
        let is_own = session.secret == secret;
        if !is_own || is_ending {
            return None;
        }
        if !is_admitted(cx.overlay(), Some(id), credential.as_deref()) {
            return None;
        }
        // If this attempt was attached before, the client may have moved to another server since.
        // Attaching it again would take the session from the stream that the client uses.
        if self.was_attached(id, attempt) {
            return None;
        }
        // If an attachment to the same server waits for its commit, it serves this stream too. If the
        // server has applied it before the stream arrived, the server asks again.
        // Without an applied session, the opening itself is the attachment that waits.
        let applied_epoch = cx.state().session(id).map(|applied| applied.epoch);
        let is_uncommitted = applied_epoch.is_none_or(|applied| applied < session.epoch);
        if session.server == server && is_uncommitted {
            return None;
        }
        let timeout_ms = session.timeout_ms;
        let effect = Effect::AttachSession {
            session: id,
            epoch: session.epoch.next(),
            server,
        };
        LeaderTurn::new(cx, self.executor).transact(|builder| {
            builder.effect(effect)?;
            log_credential(builder, id, credential)
        })?;
        Some(self.record_attachment(id, attempt, timeout_ms))
    }

    /// Names a session that was attached below feature level 2. After an upgrade, its server reports
    /// the credential of the stream that has the attachment `epoch`, until the name is applied.
    pub(super) fn identify(
        &mut self,
        cx: &mut Context,
        id: SessionId,
        epoch: ConnEpoch,
        credential: Credential,
    ) {
        let Some(session) = cx.overlay().session(id) else {
            // The session has ended since the server sent its report.
            return;
        };
        // If the session was attached again since, the credential is that of a former stream.
        if session.epoch != epoch {
            return;
        }
        // If the session is named already, the report is outdated. It must not replace the name, because
        // nothing here checks that both are the same identity.
        if cx.overlay().credential(id).is_some() {
            return;
        }
        // The name comes with a new attachment (rule R54). A server that replays its log gives the
        // former attachment to any client with the secret, which must not write under this name.
        let attachment = Effect::AttachSession {
            session: id,
            epoch: epoch.next(),
            server: session.server,
        };
        LeaderTurn::new(cx, self.executor).transact(|builder| {
            log_credential(builder, id, Some(Box::new(credential)))?;
            if mutation::is_on(Mutation::NameWithoutAttachment) {
                return Ok(());
            }
            builder.effect(attachment)
        });
    }

    /// Remembers the attempt for which a transaction has opened or attached a session, so that its
    /// repetitions are ignored. Returns the result for the caller.
    fn record_attachment(
        &mut self,
        session: SessionId,
        attempt: Attempt,
        timeout_ms: u32,
    ) -> Attached {
        assert!(
            !self.was_attached(session, attempt),
            "session {session} was attached twice for {attempt:?}"
        );
        let attempts = self.attempts.entry(session).or_default();
        // A client that reconnects for ever must not fill the leader's memory.
        if attempts.len() == ATTEMPTS_MAX {
            attempts.pop_front();
        }
        attempts.push_back(attempt);
        assert!(
            attempts.len() <= ATTEMPTS_MAX,
            "session {session} has the attempts {attempts:?}"
        );
        Attached {
            session,
            server: attempt.server,
            timeout_ms,
        }
    }

    /// Returns whether this leader remembers that it has attached the session for this attempt.
    fn was_attached(&self, session: SessionId, attempt: Attempt) -> bool {
        let attempts = self.attempts.get(&session);
        attempts.is_some_and(|attempts| attempts.contains(&attempt))
    }
}

/// Returns whether a client with this credential may attach `session`, or open one if that is none
/// (rule R54).
///
/// The *access document* has the cluster's roles and revoked credentials. If there is one, it must admit the
/// credential. To attach, the client must also have the session's identity, and the permissions for the session's
/// waits and ephemeral nodes. Without a document, any built-in identity can attach. The caller checks the secret.
fn is_admitted(
    view: &impl View,
    session: Option<SessionId>,
    credential: Option<&Credential>,
) -> bool {
    match credential {
        Some(credential) => access::admit(view, session, credential).is_ok(),
        // The client's server has not applied feature level 2 yet. If the overlay has an access document, the
        // client would escape it. If the session is named, the client would use that name without a proof.
        // In both cases, the server asks again when it has caught up, and then sends the credential.
        None => view.access().is_none() && session.is_none_or(|id| view.credential(id).is_none()),
    }
}

/// Adds the effect that names a session to the transaction that opens or attaches it. Adds nothing if the
/// server has sent no credential.
fn log_credential(
    builder: &mut TransactionBuilder,
    session: SessionId,
    credential: Option<Box<Credential>>,
) -> Result<(), Refusal> {
    let Some(credential) = credential else {
        return Ok(());
    };
    // A session keeps the user of a SASL login between connections, which do not show it at first.
    let credential = access::to_log(builder.view(), session, credential);
    builder.effect(Effect::IdentifySession {
        session,
        credential,
    })
}

/// Reports the end of a session although it is not committed. This is the fault of the mutant
/// `ExpiredBeforeCommit`, and runs only in tests.
fn refuse_expired(cx: &mut Context, server: ServerId, session: SessionId, secret: SecretHash) {
    let refused = FrontendMessage::AttachRefused {
        session,
        secret,
        reason: AttachRefused::UnknownSession,
        applied: cx.applied(),
    };
    cx.send_to_frontend(server, refused);
}
