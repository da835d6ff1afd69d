//! The credentials of clients, and the time for which they are admitted (rule R54).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use folkmoot_core::access::control::Gate;
use folkmoot_io::certificate::key_hash;
use folkmoot_proto::WallTime;
use folkmoot_proto::access::{BearerToken, CLIENT, Credential, Denial, Proof, Team};
use folkmoot_proto::client::{ServerFrame, WatchEnd};
use rustls::pki_types::CertificateDer;
use tokio::sync::watch;

use crate::services::Expiring;
use crate::tls::clients::{Claim, ClaimError};
use crate::tls::expiry::Expiry;

/// The longest wait for an expiry without a look at the wall clock, which can jump.
const LOOK_EVERY: Duration = Duration::from_secs(60);

/// The reason a client is not admitted. The message is for that client.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("the client has neither a certificate nor a token")]
    NoProof,
    #[error(transparent)]
    Claim(#[from] ClaimError),
    #[error("the key of the certificate cannot be read")]
    UnreadableKey,
    #[error("its certificate has expired")]
    CertificateExpired,
    #[error(
        "the token is not in the access document: apply the file that lists it, or get a new one"
    )]
    UnknownToken,
    #[error(transparent)]
    Denied(#[from] Denial),
}

/// The result of a check. If it succeeds, it can name the time at which it must be repeated.
pub(crate) type Verdict = Result<Option<SystemTime>, Rejection>;

/// A client that has proved its identity. [`Authenticated::check`] decides whether it is admitted.
#[derive(Clone, Debug)]
pub(crate) struct Authenticated {
    pub(crate) credential: Arc<Credential>,
    /// The document has the expiry of a token instead.
    certificate_expires: Option<SystemTime>,
    /// Those of the token, or of each certificate in the chain.
    expiries: Vec<Expiry>,
}

impl Authenticated {
    /// Reads a chain that the handshake has verified.
    pub(crate) fn by_certificate(
        chain: &[CertificateDer<'_>],
        from: SocketAddr,
    ) -> Result<Self, Rejection> {
        let certificate = chain.first().ok_or(Rejection::NoProof)?;
        let claim = Claim::read(certificate, SystemTime::now())?;
        let key = key_hash(certificate).ok_or(Rejection::UnreadableKey)?;
        Ok(Self {
            expiries: Expiry::read_chain(chain),
            ..Self::new(claim.identity, Proof::Key(key), from, claim.expires)
        })
    }

    /// Looks up a token. Its hash is compared, so the time of the look-up reveals nothing of use.
    pub(crate) fn by_token(
        gate: &Gate,
        token: &BearerToken,
        from: SocketAddr,
    ) -> Result<Self, Rejection> {
        let (hash, access) = (token.hash(), gate.access());
        let known = access.and_then(|access| access.document().token.get(&hash));
        let known = known.ok_or(Rejection::UnknownToken)?;
        let identity = known.identity.clone();
        let begins = token.issued().and_then(system_time);
        let expiry = system_time(known.expires).map(|at| Expiry::new(begins, at));
        Ok(Self {
            expiries: Vec::from_iter(expiry),
            ..Self::new(identity, Proof::Token(hash), from, None)
        })
    }

    /// Returns the credential of clients that the configuration admits without a proof.
    pub(crate) fn anonymous(identity: &str, from: SocketAddr) -> Self {
        Self::new(identity.to_owned(), Proof::None, from, None)
    }

    fn new(identity: String, proof: Proof, from: SocketAddr, end: Option<SystemTime>) -> Self {
        let credential = Credential {
            identity,
            proof,
            address: Some(from.to_string()),
        };
        Self {
            credential: Arc::new(credential),
            certificate_expires: end,
            expiries: Vec::new(),
        }
    }

    pub(crate) fn team(&self, gate: &Gate) -> Option<Team> {
        gate.access()?.identity_team(&self.credential.identity)
    }

    /// Does the same as [`Authenticated::check`], and records that the credential is in use.
    pub(crate) fn check_use(&self, gate: &Gate, expiring: &Expiring) -> Verdict {
        let expires = self.check(gate)?;
        expiring.observe(
            gate.access(),
            &self.credential,
            &self.expiries,
            SystemTime::now(),
        );
        Ok(expires)
    }

    /// Checks that the document admits the credential, and that it has not expired.
    pub(crate) fn check(&self, gate: &Gate) -> Verdict {
        let rights = gate.admit(&self.credential)?;
        let (kind, expires) = match (self.credential.proof, gate.access()) {
            (Proof::Token(hash), Some(access)) => {
                let token = access.document().token.get(&hash);
                (
                    "token",
                    system_time(token.map_or(WallTime(0), |it| it.expires)),
                )
            }
            // Released clients cannot load a renewed certificate, and their connections outlast it.
            (_, None) if rights.identity() == CLIENT => return Ok(None),
            _ => ("certificate", self.certificate_expires),
        };
        if has_passed(expires) {
            let problem = format!("uses an expired {kind}: get a new one");
            return Err(rights.denial(&problem).into());
        }
        Ok(expires)
    }
}

fn system_time(time: WallTime) -> Option<SystemTime> {
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(time.0))
}

pub(crate) fn has_passed(time: Option<SystemTime>) -> bool {
    time.is_some_and(|time| time <= SystemTime::now())
}

/// Repeats a check with each new document, and at the time that it returns. Returns its first error.
pub(crate) async fn until_denied(
    mut gates: watch::Receiver<Gate>,
    check: impl Fn(&Gate) -> Verdict,
) -> Rejection {
    loop {
        let gate = gates.borrow_and_update().clone();
        let again = match check(&gate) {
            Ok(again) => again,
            Err(reason) => return reason,
        };
        let left = again.map(|at| at.duration_since(SystemTime::now()).unwrap_or_default());
        tokio::select! {
            Ok(()) = gates.changed() => {}
            () = tokio::time::sleep(left.unwrap_or(LOOK_EVERY).min(LOOK_EVERY)) => {}
        }
    }
}

/// Returns the reason if a frame denies a read or a watch. Listeners log these, because the cluster's
/// log has only refused writes.
pub(crate) fn denied_read(frame: &ServerFrame) -> Option<String> {
    match frame {
        ServerFrame::ReadReply {
            result: Err(refusal),
            ..
        } if refusal.is_access_denied() => Some(refusal.to_string()),
        ServerFrame::WatchEnded { reason, .. } if *reason == WatchEnd::AccessDenied => {
            Some(reason.to_string())
        }
        _ => None,
    }
}
