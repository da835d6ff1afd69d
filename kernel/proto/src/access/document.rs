//! The document with the roles, quotas, tokens and revocations of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::target::check_pattern;
use super::{
    ClusterPart, Patterns, Revocations, Right, Rights, Target, Team, check_identity, is_built_in,
};
use crate::codec::{Compact, DecodeError, Input};
use crate::group::check_name;
use crate::session::KERNEL;
use crate::{Digest, WallTime};

/// The size of a document, as JSON.
pub const DOCUMENT_BYTES_MAX: usize = 1024 * 1024;
/// An *administrator* manages this target, and can thus lift any limit.
const DOCUMENT: Target<'static> = Target::Cluster(ClusterPart::Access);

/// The rights and quotas of a cluster. Grants only add up: there are no denials and no precedence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Document {
    /// The hashes of revoked keys and tokens. They accumulate, so that an older checkout cannot undo
    /// a revocation.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub revoked: BTreeSet<Digest>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub role: BTreeMap<String, Role>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub quota: BTreeMap<String, Quota>,
    /// The bearer tokens, by the SHA-256 of their text.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub token: BTreeMap<Digest, Token>,
}

/// Identities with their rights, and the limits that they share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Role {
    /// Identities, which can end in `*`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub read: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub call: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub write: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub manage: Vec<String>,
    /// The open sessions of all members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions: Option<u64>,
    /// The watches of all members on one server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watches: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writes_per_second: Option<u64>,
}

impl Role {
    /// Returns its rights, each with a target.
    pub fn grants(&self) -> impl Iterator<Item = (Right, &str)> {
        let lists = [&self.read, &self.call, &self.write, &self.manage];
        let lists = Right::ALL.into_iter().zip(lists);
        lists.flat_map(|(right, list)| list.iter().map(move |target| (right, target.as_str())))
    }

    fn check(&self) -> Result<(), String> {
        for member in &self.members {
            match member.strip_suffix('*') {
                Some(stem) if check_identity(&format!("{stem}x")).is_ok() => {}
                _ => check_identity(member).map_err(|error| error.to_string())?,
            }
        }
        if self.writes_per_second == Some(0) {
            return Err("writes_per_second is 0: remove the rights to write instead".to_owned());
        }
        let checked = self.grants().try_for_each(|(_, on)| check_pattern(on));
        checked.map_err(|error| error.to_string())
    }
}

/// The limits of everything that some targets contain together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Quota {
    pub on: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mounts: Option<u64>,
}

impl Quota {
    fn check(&self) -> Result<(), String> {
        if self.on.is_empty() {
            return Err("it has no targets: list them in `on`".to_owned());
        }
        if let Some(part) = self.on.iter().find(|on| on.starts_with("cluster:")) {
            return Err(format!(
                "{part:?} takes no space: use paths, groups and plugins"
            ));
        }
        let is_of_kernel = |on: &&String| on.split('/').nth(1) == KERNEL.strip_prefix('/');
        if let Some(path) = self
            .on
            .iter()
            .find(|on| on.starts_with('/') && is_of_kernel(on))
        {
            return Err(format!(
                "{path:?} belongs to the kernel: use group:NAME or plugin:NAME"
            ));
        }
        let checked = self.on.iter().try_for_each(|on| check_pattern(on));
        checked.map_err(|error| error.to_string())
    }
}

/// A bearer token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Token {
    pub identity: String,
    #[serde(rename = "expires_ms")]
    pub expires: WallTime,
}

impl Token {
    fn check(&self) -> Result<(), String> {
        check_identity(&self.identity).map_err(|error| error.to_string())?;
        match is_built_in(&self.identity) {
            true => Err(format!(
                "{} is built in: choose another identity",
                self.identity
            )),
            false => Ok(()),
        }
    }
}

/// The reason why a document is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadDocument {
    #[error("{table} {name}: {reason}")]
    Entry {
        /// `role`, `quota` or `token`.
        table: &'static str,
        name: String,
        reason: String,
    },
    #[error(
        "the document has {bytes} bytes as JSON, and at most {DOCUMENT_BYTES_MAX} are allowed: \
         replace lists of names by patterns"
    )]
    TooLarge { bytes: usize },
    #[error("{name:?} cannot be revoked: {reason}")]
    Irrevocable { name: String, reason: String },
}

impl Document {
    /// Checks all names and targets.
    fn check(&self) -> Result<(), BadDocument> {
        let entry = |table, name: &str, checked: Result<(), String>| {
            let named = check_name(table, name).map_err(|error| error.to_string());
            named.and(checked).map_err(|reason| BadDocument::Entry {
                table,
                name: super::shortened(name),
                reason,
            })
        };
        for (name, role) in &self.role {
            entry("role", name, role.check())?;
        }
        for (name, quota) in &self.quota {
            entry("quota", name, quota.check())?;
        }
        for (hash, token) in &self.token {
            entry("token", &hash.to_string(), token.check())?;
        }
        Ok(())
    }
}

/// A version of the document, with indexes.
#[derive(Debug)]
pub struct Access {
    version: u64,
    /// The stored form, which the state's hash covers. Another release could write other JSON.
    /// It is the document, or an array of the document and the revocations if there are any.
    json: String,
    document: Document,
    revocations: Revocations,
    /// In the order of their names.
    pub(super) roles: Vec<IndexedRole>,
    /// Positions in `roles`.
    pub(super) members: Patterns<usize>,
    /// The names of quotas.
    quotas: Patterns<Arc<str>>,
    /// See [`Access::team_at`].
    teams: Patterns<Arc<str>>,
    /// The names of the roles with `write` or `manage`, except those of administrators.
    writers: Patterns<Arc<str>>,
}

#[derive(Debug)]
pub(super) struct IndexedRole {
    pub(super) name: String,
    /// The rights, each with its target as it was written.
    pub(super) grants: Patterns<(Right, Arc<str>)>,
}

impl Access {
    /// Checks and indexes a document.
    ///
    /// # Errors
    ///
    /// The document is invalid.
    pub fn new(version: u64, document: Document) -> Result<Self, BadDocument> {
        Self::with_revocations(version, document, Revocations::default())
    }

    /// Does the same as [`Access::new`], with revoked names and servers' keys.
    ///
    /// # Errors
    ///
    /// The document is invalid, or a name cannot be revoked.
    pub fn with_revocations(
        version: u64,
        document: Document,
        revocations: Revocations,
    ) -> Result<Self, BadDocument> {
        document.check()?;
        for name in &revocations.identities {
            Revocations::check_identity(name)?;
        }
        let json = match revocations.is_empty() {
            true => serde_json::to_string(&document),
            false => serde_json::to_string(&(&document, &revocations)),
        };
        // Maps with texts as keys can always be encoded.
        let json = json.unwrap_or_default();
        match json.len() {
            bytes if bytes > DOCUMENT_BYTES_MAX => Err(BadDocument::TooLarge { bytes }),
            _ => Ok(Self::indexed(version, json, document, revocations)),
        }
    }

    /// Decodes the result of [`Access::stored`].
    #[must_use]
    pub fn from_stored(version: u64, json: String) -> Option<Self> {
        let (document, revocations) = match json.starts_with('[') {
            true => serde_json::from_str(&json).ok()?,
            false => (serde_json::from_str(&json).ok()?, Revocations::default()),
        };
        Some(Self::indexed(version, json, document, revocations))
    }

    fn indexed(version: u64, json: String, document: Document, revocations: Revocations) -> Self {
        let (mut roles, mut members) = (Vec::new(), Patterns::default());
        let (mut quotas, mut teams) = (Patterns::default(), Patterns::default());
        let mut writers = Patterns::default();
        for (name, role) in &document.role {
            for target in &role.manage {
                teams.insert(target, format!("role {name}").into());
            }
            for member in &role.members {
                members.insert(member, roles.len());
            }
            let mut grants = Patterns::default();
            for (right, target) in role.grants() {
                grants.insert(target, (right, target.into()));
            }
            let administers =
                (grants.matching(&DOCUMENT.text())).any(|(right, _)| *right == Right::Manage);
            for target in role
                .write
                .iter()
                .chain(&role.manage)
                .filter(|_| !administers)
            {
                writers.insert(target, name.as_str().into());
            }
            let name = name.clone();
            roles.push(IndexedRole { name, grants });
        }
        for (name, quota) in &document.quota {
            for target in &quota.on {
                quotas.insert(target, name.as_str().into());
                teams.insert(target, format!("quota {name}").into());
            }
        }
        let names = teams.beginning_with("").map(|(_, name)| name);
        if names.collect::<BTreeSet<_>>().len() < 2 {
            teams = Patterns::default();
        }
        Self {
            version,
            json,
            document,
            roles,
            members,
            quotas,
            teams,
            writers,
            revocations,
        }
    }

    /// Returns the number of documents that the cluster has had, including this one.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    #[must_use]
    pub fn document(&self) -> &Document {
        &self.document
    }

    /// Returns the names of the quotas that apply to a target, each once.
    #[must_use]
    pub fn quotas_on(&self, target: Target<'_>) -> Vec<Arc<str>> {
        let mut names: Vec<_> = self.quotas.matching(&target.text()).cloned().collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Returns the team whose share of time a mount uses: the quota, or else the role with
    /// `manage`, of the smallest subtree around the path. A single team has nobody to share with,
    /// and counts as none.
    #[must_use]
    pub fn team_at(&self, path: &str) -> Option<&Arc<str>> {
        self.teams.matching(path).last()
    }

    /// Returns the team whose shares an identity uses: its roles. An administrator has none.
    #[must_use]
    pub fn identity_team(&self, identity: &str) -> Option<Team> {
        let rights = Rights::new(Some(self), identity);
        if rights.must_log_in() {
            return Some(Team::before_login());
        }
        if rights.has(Right::Manage, DOCUMENT) {
            return None;
        }
        Team::with_roles(rights.roles().map(|(name, _)| name.into()))
    }

    /// Returns the team whose shares a group, a plugin or a mount uses: the roles that may write it,
    /// except those of administrators.
    #[must_use]
    pub fn target_team(&self, target: Target<'_>) -> Option<Team> {
        Team::with_roles(self.writers.matching(&target.text()).cloned())
    }

    /// Returns those roles of [`Access::target_team`] that manage the target.
    #[must_use]
    pub fn target_managers(&self, target: Target<'_>) -> Option<Team> {
        let text = target.text();
        let managers = self.writers.matching(&text).filter_map(|name| {
            let at = self
                .roles
                .binary_search_by(|role| role.name.as_str().cmp(name));
            let mut grants = self.roles.get(at.ok()?)?.grants.matching(&text);
            let manages = grants.any(|(right, _)| *right == Right::Manage);
            manages.then(|| Arc::clone(name))
        });
        Team::with_roles(managers)
    }

    /// Returns the name of [`Access::identity_team`], for programs that use `folkmoot-admin`.
    #[must_use]
    pub fn team_of(&self, identity: &str) -> Option<Arc<str>> {
        Some(self.identity_team(identity)?.to_string().into())
    }

    /// Returns the name of [`Access::target_team`], for the same programs.
    #[must_use]
    pub fn team_on(&self, target: Target<'_>) -> Option<Arc<str>> {
        Some(self.target_team(target)?.to_string().into())
    }

    #[must_use]
    pub fn revocations(&self) -> &Revocations {
        &self.revocations
    }

    /// Returns the stored form, which is the same on all servers.
    #[must_use]
    pub fn stored(&self) -> &str {
        &self.json
    }

    /// Returns the size of the stored form.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.json.len()
    }
}

impl PartialEq for Access {
    fn eq(&self, other: &Self) -> bool {
        core::ptr::eq(self, other) || (self.version, &self.json) == (other.version, &other.json)
    }
}

impl Eq for Access {}

impl Compact for Arc<Access> {
    fn encode(&self, out: &mut Vec<u8>) {
        self.version.encode(out);
        self.json.encode(out);
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let (version, json) = (u64::decode(input)?, String::decode(input)?);
        let what = "the access document";
        let access = Access::from_stored(version, json).map(Self::new);
        access.ok_or(DecodeError::Contradiction { what })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(json: &str) -> String {
        let document = serde_json::from_str(json).expect(json);
        Access::new(1, document).expect_err(json).to_string()
    }

    #[test]
    fn mistakes_are_named_with_their_place() {
        let cases = [
            (r#"{"role":{"a b":{}}}"#, "invalid role name"),
            (r#"{"role":{"a":{"members":["p*y"]}}}"#, "invalid identity"),
            (r#"{"role":{"a":{"members":["/pay"]}}}"#, "invalid identity"),
            (r#"{"role":{"a":{"read":["/pay/*"]}}}"#, "whole subtree"),
            (r#"{"role":{"a":{"read":["/pay/"]}}}"#, "invalid path"),
            (r#"{"role":{"a":{"call":["pay"]}}}"#, "unknown target"),
            (r#"{"role":{"a":{"call":["gro*"]}}}"#, "unknown target"),
            (r#"{"role":{"a":{"write":["group:*.a"]}}}"#, "can only end"),
            (
                r#"{"role":{"a":{"manage":["cluster:x"]}}}"#,
                "unknown target",
            ),
            (r#"{"role":{"a":{"writes_per_second":0}}}"#, "remove the"),
            (
                r#"{"quota":{"a":{"nodes":1}}}"#,
                "quota a: it has no targets",
            ),
            (r#"{"quota":{"a":{"on":["cluster:*"]}}}"#, "takes no space"),
            (r#"{"quota":{"a":{"on":["/folkmoot/x"]}}}"#, "to the kernel"),
        ];
        for (json, expected) in cases {
            let refusal = refusal(json);
            assert!(refusal.contains(expected), "{json}: {refusal}");
        }
        let hash = Digest::sha256(b"token");
        for identity in ["root", "client", "join", "zookeeper:CN=a"] {
            let token = format!(r#"{{"identity":"{identity}","expires_ms":1}}"#);
            assert!(refusal(&format!(r#"{{"token":{{"{hash}":{token}}}}}"#)).contains("built in"));
        }
    }

    #[test]
    fn a_document_can_have_a_mebibyte() {
        let of_length = |length: usize| {
            let mut document = Document::default();
            let role = document.role.entry("a".to_owned()).or_default();
            role.read = vec![format!("plugin:{}", "x".repeat(length))];
            Access::new(1, document).map(|access| access.bytes())
        };
        let room = DOCUMENT_BYTES_MAX + 1 - of_length(1).unwrap();
        assert_eq!(of_length(room), Ok(DOCUMENT_BYTES_MAX));
        assert!(matches!(
            of_length(room + 1),
            Err(BadDocument::TooLarge { .. })
        ));
    }
}
