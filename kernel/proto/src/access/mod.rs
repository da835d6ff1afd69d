//! Identities, rights and quotas (rule R54).
//!
//! A listener turns a certificate or a token into a [`Credential`]. The cluster has one
//! [`Document`], in which roles give [`Right`]s on [`Target`]s to identities. [`Rights`] evaluates
//! it, for servers and for `folkmoot auth can-i` alike.

mod bearer;
mod difference;
mod document;
mod dry_run;
mod gateway;
mod mount_team;
mod patterns;
mod revocations;
mod rights;
mod target;
mod team;
mod usage;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::bearer::BearerToken;
pub use self::difference::{Change, Difference, exact_size, items_of_role};
pub use self::document::{Access, BadDocument, DOCUMENT_BYTES_MAX, Document, Quota, Role, Token};
pub use self::dry_run::DryRun;
pub use self::gateway::{Certified, SASL_PREFIX, shown_identity, subject_in};
pub use self::patterns::Patterns;
pub use self::revocations::{Exported, Revocations};
pub use self::rights::{Decision, Denial, Rights};
pub use self::target::{BadTarget, ClusterPart, Right, Target, UnknownRight};
pub use self::team::Team;
pub use self::usage::{Gauge, QuotaUsage, RoleUsage, Usages};
use crate::{Digest, SessionId};

/// The identity of all certificates with [`CLIENT_NAME`](crate::handshake::CLIENT_NAME), and of
/// sessions that an earlier release has opened.
pub const CLIENT: &str = "client";
/// The identity of the owner of the authority's key. It has all rights and no quotas.
pub const ROOT: &str = "root";
/// The identity of join tokens. A colon and the id of the new server follow, unless an earlier release
/// has issued the token.
pub const JOIN: &str = "join";
/// The identity of ZooKeeper's clients. A colon and the subject of a certificate can follow. See also
/// [`SASL_PREFIX`] and [`Certified`].
pub const ZOOKEEPER: &str = "zookeeper";

/// The size of an identity.
pub const IDENTITY_BYTES_MAX: usize = 1024;

/// The error for an invalid name of an identity.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid identity {name:?}: use a name such as pay/api, with at most {IDENTITY_BYTES_MAX} \
     bytes, without '*' and without a leading '/'"
)]
pub struct BadIdentity {
    /// The beginning of the name, without control characters.
    pub name: String,
}

/// Checks the name of an identity.
///
/// # Errors
///
/// The name is invalid.
pub fn check_identity(name: &str) -> Result<(), BadIdentity> {
    let is_allowed = |char: char| !char.is_control() && char != '*';
    let fits = (1..=IDENTITY_BYTES_MAX).contains(&name.len());
    if fits && name.chars().all(is_allowed) && !name.starts_with('/') && name.trim() == name {
        return Ok(());
    }
    let name = shortened(name);
    Err(BadIdentity { name })
}

/// Returns whether only the kernel gives out this identity: no token or named certificate has it.
#[must_use]
pub fn is_built_in(identity: &str) -> bool {
    [CLIENT, ROOT].contains(&identity)
        || is_join_identity(identity)
        || is_zookeeper_identity(identity)
}

/// Returns whether this is the identity of a join token.
#[must_use]
pub fn is_join_identity(identity: &str) -> bool {
    let rest = identity.strip_prefix(JOIN);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(':'))
}

/// Returns whether a credential with this `identity` comes from the gateway for ZooKeeper's clients.
#[must_use]
pub fn is_zookeeper_identity(identity: &str) -> bool {
    let rest = identity.strip_prefix(ZOOKEEPER);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(':'))
}

/// Returns the beginning of a text from a client, for a message.
fn shortened(text: &str) -> String {
    const BYTES_MAX: usize = 256;
    let kept = text.get(..text.floor_char_boundary(BYTES_MAX));
    let mut kept = kept.unwrap_or_default().replace(char::is_control, "?");
    if text.len() > BYTES_MAX {
        kept.push('…');
    }
    kept
}

/// The identity of a client, as a listener has verified it.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub struct Credential {
    pub identity: String,
    pub proof: Proof,
    /// The address from which the client has connected.
    pub address: Option<String>,
}

impl Credential {
    /// Creates a credential that cannot be revoked, without an address.
    #[must_use]
    pub fn named(identity: &str) -> Self {
        Self {
            identity: identity.to_owned(),
            proof: Proof::None,
            address: None,
        }
    }

    /// Creates the credential of the certificate that all clients can share.
    #[must_use]
    pub fn client() -> Arc<Self> {
        Arc::new(Self::named(CLIENT))
    }
}

/// The secret that a client has shown, as a SHA-256.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum Proof {
    #[default]
    None,
    /// The `SubjectPublicKeyInfo` of a certificate. A hash of the whole certificate would not do,
    /// because anybody can alter an ECDSA signature so that it stays valid.
    Key(Digest),
    /// The text of a bearer token.
    Token(Digest),
}

impl Proof {
    /// Returns the hash by which a document revokes it.
    #[must_use]
    pub fn hash(self) -> Option<Digest> {
        match self {
            Self::None => None,
            Self::Key(hash) | Self::Token(hash) => Some(hash),
        }
    }
}

/// Replaces the document. The revocations of the former one are added to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetAccess {
    /// The version that is replaced: 0 for a cluster without a document.
    pub expected: u64,
    pub document: Document,
    /// The names and servers' keys to add, from feature level 3 on.
    #[serde(default, skip_serializing_if = "Revocations::is_empty")]
    pub revocations: Revocations,
}

impl SetAccess {
    /// Creates a request that revokes no further name or server's key.
    #[must_use]
    pub fn new(expected: u64, document: Document) -> Self {
        Self {
            expected,
            document,
            revocations: Revocations::default(),
        }
    }
}

/// The reply to [`SetAccess`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    pub version: u64,
}

/// A read about rights. Its reply is JSON.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum AccessQuery {
    /// Replies with [`Whoami`].
    Whoami,
    /// Replies with [`Exported`].
    Document,
    /// Replies with a [`Decision`]. Without an identity, it is about the reader.
    Explain {
        identity: Option<String>,
        right: Right,
        /// As [`Target::parse`] accepts it.
        target: String,
    },
    /// Takes a [`SetAccess`] as JSON, changes nothing, and replies with a [`DryRun`].
    Preview(Vec<u8>),
    /// Replies with [`Usages`]: all with `read` on `cluster:access`, and otherwise the reader's own.
    Usage,
}

/// The identity of a session, with its rights.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Whoami {
    #[serde(flatten)]
    pub credential: Credential,
    /// The version of the document; 0 without one.
    pub version: u64,
    /// Its roles, without their members.
    pub roles: BTreeMap<String, Role>,
}

/// The document of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versioned {
    /// 0 without a document.
    pub version: u64,
    pub document: Option<Document>,
}

/// The consequences of a document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preview {
    /// The reason why the cluster would refuse it.
    pub refused: Option<String>,
    /// The number of open sessions that it would cut off.
    pub cut: u64,
    /// The first of these.
    pub sessions: Vec<CutSession>,
}

/// A session that a document cuts off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutSession {
    pub session: SessionId,
    pub identity: String,
    pub reason: String,
}

crate::compact_struct!(Credential {
    identity,
    proof,
    address
});
crate::compact_enum!(Proof {
    0 = None,
    1 = Key(hash),
    2 = Token(hash),
});
