//! Tokens, and the credentials that sessions use.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use folkmoot_client::{Session, SessionInfo};
use folkmoot_proto::access::{
    Access, CLIENT, Document, Exported, Proof, Revocations, Rights, Token, is_built_in,
};
use folkmoot_proto::{Digest, WallTime};
use serde::{Deserialize, Serialize};

use super::now;
use crate::bearer::new_token;
use crate::{Admin, Code, Failure};

/// A new token.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct NewToken {
    /// Its text, which the cluster does not store.
    pub token: String,
    pub hash: Digest,
    pub identity: String,
    pub expires_ms: WallTime,
}

/// The open sessions of one identity with one key or token.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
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
        let edit = |former: &Exported| {
            if former.revocations.identities.contains(&identity) {
                let text = format!("{identity} is revoked for ever: choose another identity");
                return Err(Failure::configuration(text));
            }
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
            Ok((next, Revocations::default()))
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

pub(super) fn existing(present: &Exported) -> Result<Document, Failure> {
    let text = "the cluster has no access document: save the output of `folkmoot auth export`, and \
                apply it";
    present
        .versioned
        .document
        .clone()
        .ok_or_else(|| Code::NoDocument.because(text))
}
