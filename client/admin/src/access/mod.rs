//! Changes of the access document: roles and quotas from files, tokens and revocations.

mod breadth;
mod capacity;
mod credentials;
pub mod files;
mod review;
mod revoke;
mod secrets;
mod uncovered;

use std::collections::BTreeSet;
use std::sync::OnceLock;

use folkmoot_client::Session;
use folkmoot_client::access::AccessControl;
use folkmoot_proto::access::{
    Access, CLIENT, CutSession, Difference, Document, Exported, Revocations, Role, Versioned,
    ZOOKEEPER,
};
pub use folkmoot_proto::access::{Change, items_of_role};
use folkmoot_proto::{Digest, WallTime};
use serde::{Deserialize, Serialize};

pub use self::credentials::{InUse, NewToken, in_use};
pub use self::revoke::SHORT_KEY_DIGITS;
pub use self::secrets::Revocable;
use crate::pki::since_epoch;
pub use crate::renamed::access::Secret;
use crate::retry::retry_transient;
use crate::status::{Answer, ClusterStatus};
use crate::{Admin, Code, Failure};

/// A change of the document, and its consequences.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Report {
    /// The version that the cluster has now.
    pub version: u64,
    /// False after a dry run, and if nothing changes.
    pub applied: bool,
    pub changes: Vec<Change>,
    /// The number of open sessions that the change cuts off.
    pub cut: u64,
    /// The first of these.
    pub sessions: Vec<CutSession>,
    pub warnings: Vec<String>,
    /// The refusal that a dry run predicts.
    #[serde(skip)]
    pub refused: Option<Failure>,
}

/// Returns a document with which programs can do the same as without one.
#[must_use]
pub fn first_document() -> Document {
    let shared = Role {
        members: vec![CLIENT.to_owned()],
        manage: vec!["*".to_owned()],
        ..Role::default()
    };
    let zookeeper = Role {
        members: vec![ZOOKEEPER.to_owned(), format!("{ZOOKEEPER}:*")],
        write: vec!["/zk".to_owned()],
        ..Role::default()
    };
    Document {
        role: [("admin".into(), shared), (ZOOKEEPER.into(), zookeeper)].into(),
        ..Document::default()
    }
}

impl Admin<'_> {
    /// Replaces the roles and quotas by those of `wanted`. The tokens and revocations of the cluster
    /// remain, and those of `wanted` are added.
    pub async fn apply_revoking(
        &self,
        session: &Session,
        wanted: &Access,
        is_dry_run: bool,
    ) -> Result<Report, Failure> {
        let edit = |former: &Exported| {
            let next = merged(
                former.versioned.document.as_ref(),
                wanted.document().clone(),
                now(),
            );
            Ok((next, wanted.revocations().clone()))
        };
        let (mut report, former, next) = self.change_access(session, is_dry_run, edit).await?;
        report
            .warnings
            .extend(review::warnings(former.as_ref(), &next));
        report
            .warnings
            .extend(self.excess_of_quotas(next.document()).await);
        let for_clients = &next.document().revoked - &next.revocations().server_keys;
        report
            .warnings
            .extend(self.ineffective_revocations(&for_clients).await);
        Ok(report)
    }

    /// Edits the present document, and again if somebody else changes it in the meantime.
    async fn change_access(
        &self,
        session: &Session,
        is_dry_run: bool,
        edit: impl Fn(&Exported) -> Result<(Document, Revocations), Failure>,
    ) -> Result<Replaced, Failure> {
        let control = AccessControl::new(session);
        let prepared = Prepared::new();
        let attempt = async || {
            let present = control.export().await?;
            let next = edit(&present)?;
            replace(self, &control, present, next, &prepared, is_dry_run).await
        };
        let is_conflict = |failure: &Failure| failure.code == Code::DocumentChanged;
        let timeout = self.config.connect_timeout;
        let mut result = retry_transient(timeout, is_conflict, attempt).await;
        if prepared.get().is_some() && result.as_ref().is_err_and(is_conflict) {
            // The wait for a server that is down can have taken all the time.
            result = retry_transient(timeout, is_conflict, attempt).await;
        }
        match result {
Err(failure) if is_conflict(&failure) => Err(Code::DocumentChanged.because(
"nothing was revoked or applied, because others keep changing the access document: try again",
)),
            Err(failure) if failure.code == Code::UpgradeNeeded => {
                let status = self.status().await.unwrap_or_default();
                Err(failure.and_all(missing_servers(&status)))
            }
            result => result,
        }
    }
}

/// The report of a change, with the former and the next document.
type Replaced = (Report, Option<Access>, Access);

/// The revoked keys for which the servers were prepared, and the warnings. A further attempt reuses
/// them, because the document would change again while it waits for a server that is down.
type Prepared = OnceLock<(BTreeSet<Digest>, Vec<String>)>;

async fn replace(
    admin: &Admin<'_>,
    control: &AccessControl,
    present: Exported,
    (next, mut revocations): (Document, Revocations),
    prepared: &Prepared,
    is_dry_run: bool,
) -> Result<Replaced, Failure> {
    let (Versioned { version, document }, revoked) = (present.versioned, present.revocations);
    revocations.add(&revoked);
    let former = document
        .and_then(|document| Access::with_revocations(version, document, revoked.clone()).ok());
    let next = Access::with_revocations(version + 1, next, revocations.clone());
    let next = next.map_err(|error| Code::InvalidDocument.because(error))?;
    let mut report = Report {
        version,
        applied: false,
        changes: Difference::between(former.as_ref(), &next).changes(),
        cut: 0,
        sessions: Vec::new(),
        warnings: Vec::new(),
        refused: None,
    };
    if report.changes.is_empty() {
        return Ok((report, former, next));
    }
    let run = control
        .dry_run_revoking(version, next.document(), &revocations)
        .await?;
    let mut refused = run
        .rejection()
        .map(|(code, message)| Failure::rejected(code, message));
    if let Some(conflict) = refused.take_if(|it| it.code == Code::DocumentChanged) {
        return Err(conflict);
    }
    (report.cut, report.sessions) = (run.preview.cut, run.preview.sessions);
    if refused.is_some() && revocations != revoked {
        // An earlier release only reports an unknown field.
        revoke::check_level(&admin.status().await?)?;
    }
    if revocations.server_keys != revoked.server_keys {
        let changes_nothing = is_dry_run || refused.is_some();
        let keys = &revocations.server_keys;
        report.warnings = match prepared.get() {
            Some((checked, warnings)) if checked == keys => warnings.clone(),
            _ => admin.prepare_servers(keys, changes_nothing).await?,
        };
        prepared.get_or_init(|| (keys.clone(), report.warnings.clone()));
    }
    if !is_dry_run {
        report.version = control
            .replace_revoking(version, next.document(), &revocations)
            .await?;
        report.applied = true;
    } else if let Some(refused) = refused {
        if refused.code == Code::UpgradeNeeded {
            return Err(refused);
        }
        report.refused = Some(refused);
    }
    Ok((report, former, next))
}

/// Adds the tokens and revocations of the cluster to a document from files.
fn merged(former: Option<&Document>, mut next: Document, now: WallTime) -> Document {
    // An old export must not bring back the tokens that were dropped since.
    next.token.retain(|_, token| token.expires > now);
    if let Some(former) = former {
        next.revoked.extend(&former.revoked);
        next.token.extend(former.token.clone());
    }
    next.token.retain(|hash, _| !next.revoked.contains(hash));
    next
}

/// Names the servers that keep the cluster below the feature level of access control.
fn missing_servers(status: &ClusterStatus) -> Vec<String> {
    let listed: Vec<_> = status.servers().flat_map(|own| &own.servers).collect();
    let lines = status.endpoints.iter().filter_map(|asked| {
        let endpoint = &asked.endpoint;
        let (server, problem) = match &asked.answer {
            Answer::Server(own) if own.health.is_some() => return None,
            Answer::Server(own) => (Some(own.server), "has an earlier release: upgrade it"),
            Answer::Unreachable { .. } => {
                let found = listed.iter().find(|own| own.client_address == *endpoint);
                let problem = "cannot be reached: start it with this release, or remove it";
                (found.map(|own| own.server), problem)
            }
        };
        let name = server.map_or("the server".to_owned(), |id| format!("server {id}"));
        Some(format!("  {name} at {endpoint} {problem}"))
    });
    lines.collect::<BTreeSet<_>>().into_iter().collect()
}

fn now() -> WallTime {
    WallTime(u64::try_from(since_epoch().as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::access::Token;

    use super::*;

    #[test]
    fn files_neither_remove_nor_revive_tokens_and_revocations() {
        let token = |name: &str, expires| {
            let (identity, expires) = (name.to_owned(), WallTime(expires));
            (Digest::sha256(name.as_bytes()), Token { identity, expires })
        };
        let cluster = Document {
            token: [token("new", 20), token("expired", 5)].into(),
            revoked: [Digest::sha256(b"lost")].into(),
            ..first_document()
        };
        let old_export = Document {
            token: [token("lost", 20), token("dropped", 5)].into(),
            ..first_document()
        };
        for files in [first_document(), old_export, cluster.clone()] {
            assert_eq!(merged(Some(&cluster), files, WallTime(10)), cluster);
        }
    }
}
