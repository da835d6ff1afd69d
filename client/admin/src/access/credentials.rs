//! Tokens, revocations, and the credentials that sessions use.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use folkmoot_client::{Session, SessionInfo};
use folkmoot_io::text;
use folkmoot_proto::access::{
    Access, BearerToken, CLIENT, Document, Proof, Rights, Token, is_built_in,
};
use folkmoot_proto::{Digest, WallTime};
use serde::{Deserialize, Serialize};

use super::{Report, now};
use crate::bearer::new_token;
use crate::certificates::key_hash;
use crate::{Admin, Code, Failure};

/// A key or token to revoke.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Secret {
    Key(Digest),
    Token(Digest),
    /// The hash of either.
    Hash(Digest),
}

impl Secret {
    /// Parses a hash or a token, or reads a file with a certificate, a key or a token.
    pub fn find(argument: &str) -> Result<Self, Failure> {
        let token = |text: &str| {
            let text = Some(text.trim()).filter(|text| text.starts_with(BearerToken::PREFIX));
            text.map(|text| Self::Token(Digest::sha256(text.as_bytes())))
        };
        let file = Path::new(argument);
        if file.is_dir() {
            let text = format!("{argument} is a directory: pass the certificate or key in it");
            return Err(Failure::configuration(text));
        }
        if file.exists() {
            let read = text::read(file).ok().and_then(|text| token(&text));
            return read.map_or_else(|| key_hash(file).map(Self::Key), Ok);
        }
        let hash = argument.trim().parse().ok().map(Self::Hash);
        hash.or_else(|| token(argument)).ok_or_else(|| {
            Failure::configuration(format!(
                "{argument} is not a file, a token or a hash of 64 digits: `folkmoot auth \
                 sessions` prints the hashes of an identity"
            ))
        })
    }

    #[must_use]
    pub fn hash(self) -> Digest {
        let (Self::Key(hash) | Self::Token(hash) | Self::Hash(hash)) = self;
        hash
    }
}

/// A new token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NewToken {
    /// Its text, which the cluster does not store.
    pub token: String,
    pub hash: Digest,
    pub identity: String,
    pub expires_ms: WallTime,
}

/// The open sessions of one identity with one key or token.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct InUse {
    pub identity: String,
    pub proof: Proof,
    pub sessions: u64,
    /// The number of those that are cut off.
    pub cut: u64,
    pub hosts: BTreeSet<String>,
}

/// Groups sessions by their credentials.
#[must_use]
pub fn in_use(sessions: Vec<SessionInfo>) -> Vec<InUse> {
    let mut all: BTreeMap<_, InUse> = BTreeMap::new();
    for info in sessions {
        let identity = info.identity.unwrap_or_else(|| CLIENT.to_owned());
        let used = all
            .entry((identity.clone(), info.proof.hash()))
            .or_default();
        (used.identity, used.proof) = (identity, info.proof);
        used.sessions += 1;
        used.cut += u64::from(info.cut.is_some());
        used.hosts
            .extend(info.process.host.or(info.process.address));
    }
    all.into_values().collect()
}

impl Admin<'_> {
    /// Revokes keys and tokens for ever.
    pub async fn revoke_secrets(
        &self,
        session: &Session,
        secrets: &[Secret],
        is_dry_run: bool,
    ) -> Result<Report, Failure> {
        let edit = |former: Option<&Document>| {
            let mut next = existing(former)?;
            for secret in secrets {
                let hash = secret.hash();
                let is_token = next.token.remove(&hash).is_some();
                // After a typing error, the real token would stay valid.
                if next.revoked.insert(hash) && !is_token && matches!(secret, Secret::Token(_)) {
                    return Err(Failure::configuration(
                        "the cluster has no such token, so nothing was revoked: it is mistyped, or \
                         has expired",
                    ));
                }
            }
            Ok(next)
        };
        let mut report = self.change_access(session, is_dry_run, edit).await?;
        // The other warnings are about the roles, which stay the same.
        report.warnings.clear();
        let has_hash = secrets.iter().any(|one| matches!(one, Secret::Hash(_)));
        if has_hash && report.cut == 0 && report.changes.iter().all(|change| change.added) {
            let text = "no open session has this hash: it must be that of a key or token, and not \
                        the fingerprint of a certificate";
            report
                .warnings
                .extend((!report.changes.is_empty()).then(|| text.to_owned()));
        }
        Ok(report)
    }

    /// Creates a token for an identity, and drops the tokens that have expired.
    pub async fn issue_token(
        &self,
        session: &Session,
        identity: &str,
        valid_for: Duration,
    ) -> Result<NewToken, Failure> {
        if is_built_in(identity) {
            let text = format!("{identity} is built in: choose another identity, such as ops/ann");
            return Err(Failure::configuration(text));
        }
        let (token, hash) = new_token()?;
        let millis = u64::try_from(valid_for.as_millis()).unwrap_or(u64::MAX);
        let (identity, now) = (identity.to_owned(), now());
        let expires = WallTime(now.0.saturating_add(millis));
        let edit = |former: Option<&Document>| {
            let mut next = existing(former)?;
            let access = Access::new(0, next.clone()).ok();
            if Rights::new(access.as_ref(), &identity).roles().count() == 0 {
                (self.note)(format!(
                    "warning: {identity} has no role, so its token opens no session yet"
                ));
            }
            next.token.retain(|_, token| token.expires > now);
            let identity = identity.clone();
            next.token.insert(hash, Token { identity, expires });
            Ok(next)
        };
        self.change_access(session, false, edit).await?;
        Ok(NewToken {
            token,
            hash,
            identity,
            expires_ms: expires,
        })
    }
}

fn existing(document: Option<&Document>) -> Result<Document, Failure> {
    let text = "the cluster has no access document: save the output of `folkmoot auth export`, and \
                apply it";
    document
        .cloned()
        .ok_or_else(|| Code::NoDocument.because(text))
}
