//! The identity of a client in a world with access documents (rule R54).
//!
//! A client begins with the certificate that all share. Once the cluster has a document, it restarts
//! with a certificate of its own. It replaces a revoked key, and keeps its sessions if it is quick.

use std::sync::Arc;

use folkmoot_proto::access::{Credential, Proof, ROOT, SetAccess};
use folkmoot_proto::client::{NodeKind, Operation, TreeOperation};
use folkmoot_proto::session::KERNEL;
use folkmoot_proto::{Digest, ServerId, SessionId, SessionSecret};

use super::Client;
use super::session::{Purpose, Session};
use crate::ctx::Ctx;
use crate::seen::Event;
use crate::wires::ClientId;

/// The client that sets up the cluster, and changes its document.
pub(crate) const ADMINISTRATOR: ClientId = ClientId(0);

#[derive(Debug)]
pub(super) struct Identity {
    pub(super) credential: Arc<Credential>,
    /// The number of keys that the client has had.
    keys: u64,
    /// The client keeps its credential, whatever happens to that.
    is_stubborn: bool,
}

impl Default for Identity {
    fn default() -> Self {
        Self {
            credential: Credential::client(),
            keys: 0,
            is_stubborn: false,
        }
    }
}

/// Returns the identity in a client's own certificates.
pub(crate) fn name_of(client: ClientId) -> String {
    format!("team/{}", client.0)
}

/// A session as another client knows it, after its secret has leaked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leaked {
    pub(crate) secret: SessionSecret,
    pub(crate) session: Option<SessionId>,
    /// The server at which it is, or is being, attached.
    pub(crate) server: Option<ServerId>,
}

impl Client {
    pub(crate) fn credential(&self) -> &Arc<Credential> {
        &self.identity.credential
    }

    pub(crate) fn become_administrator(&mut self) {
        self.identity.credential = Arc::new(Credential::named(ROOT));
        self.identity.is_stubborn = true;
    }

    pub(crate) fn keep_credential(&mut self) {
        self.identity.is_stubborn = true;
    }

    pub(super) fn tend_identity(&mut self, ctx: &mut Ctx) {
        let rules = ctx.checks.oracle.documents.now();
        let is_named = self.identity.credential.proof != Proof::None;
        match (rules.0.is_some(), is_named) {
            // The cluster was restored from a backup that is older than its first document.
            (false, true) => {
                self.identity.credential = Credential::client();
                self.crash(ctx);
            }
            _ if self.identity.is_stubborn => {}
            (true, false) if !self.quiet && self.dice.chance(30) => {
                self.take_new_key();
                self.crash(ctx);
            }
            _ if rules.revokes(self.credential()) && (self.quiet || self.dice.chance(80)) => {
                ctx.seen.count(Event::KeyReplaced);
                self.take_new_key();
                self.move_away(ctx);
            }
            _ => {}
        }
    }

    fn take_new_key(&mut self) {
        self.identity.keys += 1;
        let name = name_of(self.id);
        let key = format!("key {} of {name}", self.identity.keys);
        self.identity.credential = Arc::new(Credential {
            proof: Proof::Key(Digest::sha256(key.as_bytes())),
            ..Credential::named(&name)
        });
    }

    /// Sends documents at once, each with a write behind it, so that they can share an entry.
    pub(crate) fn apply_documents(&mut self, ctx: &mut Ctx, changes: &[SetAccess]) {
        let is_ready = |session: &&mut Session| session.is_open() && session.in_flight() < 12;
        let Some(session) = self.sessions.iter_mut().find(is_ready) else {
            return;
        };
        for change in changes {
            let set = Operation::call(
                KERNEL.to_owned(),
                "set-access".to_owned(),
                serde_json::to_vec(change).expect("a document is JSON"),
            );
            let write = TreeOperation::create("/seq/n-", "", NodeKind::PERSISTENT_SEQUENTIAL);
            session.ask(set, Vec::new(), Purpose::Plain);
            session.ask(write.into(), Vec::new(), Purpose::Plain);
        }
        if !self.paused {
            self.send_all(ctx);
        }
    }

    /// Returns the secrets of all sessions.
    pub(crate) fn leak(&self) -> Vec<Leaked> {
        let leak = |session: &Session| Leaked {
            secret: session.secret,
            session: session.id,
            server: (session.attachment).and_then(|at| self.links.server(at.connection)),
        };
        self.sessions.iter().map(leak).collect()
    }
}
