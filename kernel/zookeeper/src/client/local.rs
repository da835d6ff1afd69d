//! Authentication, and the requests that need nothing from the kernel.

use std::sync::Arc;

use folkmoot_core::mutation::{self, Mutation};
use folkmoot_proto::Tick;
use folkmoot_proto::access::{Proof, SASL_PREFIX, ZOOKEEPER};
use folkmoot_proto::client::Operation;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::zookeeper::{self, Identity, SASL, SUPER};

use super::{Answer, Client};
use crate::identity::Login;
use crate::jute::Write as _;
use crate::records::{self, Auth, Local};
use crate::sasl::Failure;
use crate::{Action, DigestAlgorithm, Shared, errors};

/// The size of a client's identities, which each of its writes repeats: about a thousand users.
const IDENTITIES_BYTES_MAX: usize = 64 * 1024;
/// The size up to which they include the other hashes of passwords: about 80 users.
const ALL_HASHES_BYTES_MAX: usize = 32 * 1024;

impl Client {
    pub(super) fn authenticate(&mut self, now: Tick, xid: i32, auth: &Auth, cx: &mut Shared) {
        let is_accepted = match auth.scheme.as_str() {
            "digest" => {
                self.add_password(&auth.credentials, cx);
                let bytes = self.named.bytes();
                if bytes > IDENTITIES_BYTES_MAX {
                    let reason = format!(
                        "its identities have {bytes} bytes, and at most {IDENTITIES_BYTES_MAX} are \
                         allowed: use several connections"
                    );
                    self.report("identities", reason, cx);
                }
                bytes <= IDENTITIES_BYTES_MAX
            }
            // The address and the certificate are known.
            scheme @ ("ip" | "x509") => self.has_scheme(scheme),
            _ => false,
        };
        let error = if is_accepted { 0 } else { errors::AUTH_FAILED };
        self.answer_at_once(now, xid, error, &[], cx);
    }

    fn add_identity(&mut self, identity: Identity) {
        self.named.to_mut().insert(0, identity.clone());
        self.identities.to_mut().insert(0, identity);
    }

    fn add_password(&mut self, credentials: &[u8], cx: &Shared) {
        let named = cx.config.digest_algorithm.identity(credentials);
        if self.named.contains(&named) {
            return;
        }
        let hashes = DigestAlgorithm::ALL.map(|algorithm| algorithm.identity(credentials));
        let is_super = |hash: &Identity| cx.config.super_digest.as_ref() == Some(&hash.id);
        if hashes.iter().any(is_super) && !self.has_scheme(SUPER) {
            self.add_identity(Identity::new(SUPER, ""));
        }
        let others = Vec::from_iter(hashes.into_iter().filter(|hash| *hash != named));
        let others = zookeeper::Identities::from(others);
        self.add_identity(named);
        if self.identities.bytes() + others.bytes() <= ALL_HASHES_BYTES_MAX {
            self.identities.to_mut().extend_from_slice(&others);
        }
    }

    /// Handles a token of SASL. Like `addAuth`, it takes effect before the requests that wait.
    pub(super) fn negotiate(
        &mut self,
        now: Tick,
        xid: i32,
        token: &[u8],
        random: impl FnOnce() -> [u8; 16],
        cx: &mut Shared,
    ) {
        let sasl = cx.config.sasl.as_ref();
        let (mut error, mut body) = (0, Vec::new());
        let step = self.sasl.step(sasl.map(|sasl| &sasl.users), token, random);
        let step = step.and_then(|step| match &step.user {
            Some(user) if cx.naming.is_revoked(user) => Err(Failure::Revoked(user.clone())),
            _ => Ok(step),
        });
        match step {
            Ok(step) => {
                body.text(&step.token);
                if let Some(user) = step.user {
                    if sasl.is_some_and(|sasl| sasl.super_users.contains(&user))
                        && !self.has_scheme(SUPER)
                    {
                        self.add_identity(Identity::new(SUPER, ""));
                    }
                    self.add_identity(Identity::new(SASL, user.clone()));
                    if self.can_log_in(cx) {
                        return self.begin_login(now, user, Some((xid, body)), cx);
                    }
                }
            }
            Err(failure) => {
                if let Failure::Revoked(user) = &failure {
                    let mut credential = Box::new((*self.credential).clone());
                    credential.identity = format!("{SASL_PREFIX}{user}");
                    // The key of its certificate does not belong to the user.
                    credential.proof = Proof::None;
                    let reason = failure.to_string();
                    cx.act(Action::Denied { credential, reason });
                }
                error = match cx.config.sasl.as_ref() {
                    // As in ZooKeeper, the client decides whether it continues without SASL.
                    None => 0,
                    Some(sasl) if sasl.is_required => errors::SASL_REQUIRED,
                    Some(_) => errors::AUTH_FAILED,
                };
                // A connection that stays open must not fill the log.
                if error != 0 || failure != Failure::Repeated {
                    let address = self.address;
                    cx.act(Action::NotAuthenticated { address, failure });
                }
                body.buffer(None);
            }
        }
        self.answer_at_once(now, xid, error, &body, cx);
    }

    /// Follows a new feature level or document.
    pub(crate) fn review_identity(&mut self, now: Tick, cx: &mut Shared) {
        self.is_unused &= cx.naming.needs_login;
        let user = self.identities.iter().find(|own| own.scheme == SASL);
        let user = user.map(|user| user.id.clone());
        // The client resumes its session under its new name. Without a document, that can wait.
        let is_renamed = self.has_former_name
            && cx.naming.has_names()
            && cx.naming.has_document()
            && !mutation::is_on(Mutation::SubjectOutlastsUpgrade);
        if is_renamed || user.as_ref().is_some_and(|user| cx.naming.is_revoked(user)) {
            self.close(cx);
        } else if let Some(user) = user.filter(|_| self.can_log_in(cx)) {
            self.begin_login(now, user, None, cx);
        }
    }

    /// Closes the session of a client that has left or was refused before its login (rule R55). One that
    /// the server has sent away continues elsewhere.
    pub(crate) fn close_unused_session(&mut self, cx: &mut Shared) {
        let has_given_up = self.login.is_none() && (self.is_refused || !self.is_closed());
        if self.is_unused && has_given_up && self.session.is_some() {
            self.write(Operation::CloseSession, cx);
        }
    }

    pub(super) fn can_log_in(&self, cx: &Shared) -> bool {
        cx.naming.has_names() && self.credential.identity == ZOOKEEPER && self.login.is_none()
    }

    fn begin_login(
        &mut self,
        now: Tick,
        user: String,
        reply: Option<(i32, Vec<u8>)>,
        cx: &mut Shared,
    ) {
        let login = Login {
            user,
            reply,
            write: None,
        };
        match self.is_read_only {
            // The cluster has no record of the session, and each read checks the credential.
            true => self.end_login(now, login, None, cx),
            false => self.login = Some(Box::new(login)),
        }
        self.proceed(now, cx);
    }

    /// Returns whether requests wait for a login, and sends it to the kernel once.
    pub(super) fn awaits_login(&mut self, cx: &mut Shared) -> bool {
        if let Some(login) = self.login.as_mut().filter(|login| login.write.is_none()) {
            login.write = Some(self.writes.last.next());
            let write = zookeeper::Write::login(&login.user);
            self.write(Operation::ZooKeeper(Box::new(write)), cx);
        }
        self.login.is_some()
    }

    pub(super) fn end_login(
        &mut self,
        now: Tick,
        login: Login,
        refusal: Option<Refusal>,
        cx: &mut Shared,
    ) {
        if core::mem::take(&mut self.is_unused) && refusal.is_some() {
            // It holds nothing, and would take the room in which all other users begin (rule R55).
            self.write(Operation::CloseSession, cx);
        }
        match (refusal, login.reply) {
            (None, reply) => {
                Arc::make_mut(&mut self.credential).identity =
                    format!("{SASL_PREFIX}{}", login.user);
                cx.watches.rename((self.id, &self.credential.identity));
                if let Some((xid, body)) = reply {
                    self.answer_at_once(now, xid, 0, &body, cx);
                }
            }
            (Some(Refusal::AccessDenied(_)), Some((xid, _))) => {
                let mut body = Vec::new();
                body.buffer(None);
                self.answer_at_once(now, xid, errors::AUTH_FAILED, &body, cx);
            }
            // Clients give up after `AUTH_FAILED`, but a full role can have room later.
            (Some(_), _) => self.close(cx),
        }
    }

    /// Sends the reply to an authentication, and closes the connection if it has failed.
    fn answer_at_once(&mut self, now: Tick, xid: i32, error: i32, body: &[u8], cx: &mut Shared) {
        let mut reply = records::reply(xid, 0, error, body);
        match self.is_greeted {
            true => self.send(now, reply, cx),
            false => self.early.append(&mut reply),
        }
        if error != 0 {
            cx.totals.failed_authentications += 1;
            self.is_refused = true;
            // Without the refusal, a client would connect again and again with the same credentials.
            if self.is_greeted {
                self.close_after_reply(now, cx);
            }
        }
    }

    /// Returns whether the client must authenticate with SASL before it sends a request.
    pub(super) fn lacks_sasl(&self, cx: &Shared) -> bool {
        let is_required = cx.config.sasl.as_ref().is_some_and(|sasl| sasl.is_required)
            || (cx.naming.needs_login && self.credential.identity == ZOOKEEPER);
        is_required && !self.has_scheme(SASL)
    }

    fn has_scheme(&self, scheme: &str) -> bool {
        self.identities.iter().any(|own| own.scheme == scheme)
    }

    pub(super) fn answer_local(&self, local: &Local, cx: &mut Shared) -> Answer {
        let mut body = Vec::new();
        let (mut zxid, mut error) = (cx.zxid, 0);
        match local {
            Local::Close => {}
            Local::Synced(path) => body.text(records::client_path(path)),
            Local::LacksSasl => {
                let (address, failure) = (self.address, Failure::Required);
                cx.act(Action::NotAuthenticated { address, failure });
                cx.totals.failed_authentications += 1;
                (zxid, error) = (0, errors::SASL_REQUIRED);
            }
            Local::WhoAmI => {
                body.count(self.named.len());
                for identity in self.named.iter() {
                    body.text(&identity.scheme);
                    let user = identity.id.split(':').next().unwrap_or_default();
                    let is_digest = identity.scheme == "digest";
                    body.text(if is_digest { user } else { &identity.id });
                }
            }
            Local::AddWatch(path, _) if !self.may_watch(path, cx) => error = errors::QUOTA_EXCEEDED,
            Local::AddWatch(path, kinds) => {
                cx.watches.add(self.id, path, *kinds);
                body.int(0);
            }
            Local::RemoveWatches {
                path,
                kinds,
                checks_only,
            } => {
                if !cx.watches.has(self.id, path, *kinds) {
                    error = errors::NO_WATCHER;
                } else if !checks_only {
                    cx.watches.remove(self.id, path, *kinds);
                }
            }
            Local::PendingCalls { with_stat } => self.list_pending(*with_stat, &mut body),
            Local::Fails(code) => error = *code,
            Local::Unknown => (zxid, error) = (u64::MAX, errors::UNIMPLEMENTED),
        }
        Answer { zxid, error, body }
    }
}
