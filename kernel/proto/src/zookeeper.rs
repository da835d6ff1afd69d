//! Nodes as ZooKeeper's clients see them. The gateway sends these requests for them.
//!
//! They work on ordinary nodes. The kernel keeps a record of [`Attributes`] beside each node that
//! has something which other nodes lack: an access control list, a null value or a limited life.

use core::fmt;
use core::ops::Deref;
use std::net::IpAddr;
use std::sync::Arc;

use rkyv::rancor::Fallible;

use crate::Zxid;
use crate::client::{Guard, Stat};
use crate::codec::{Compact, DecodeError, Input};
use crate::reply::Refusal;

/// The node that ZooKeeper's clients see as `/`.
pub const ROOT: &str = "/zk";
/// The parent of the nodes with the results of calls. Everybody may read it, whatever its access
/// control list says, but finds only the children that they may read.
pub const CALL_RESULTS: &str = "/zk/zookeeper/calls";
/// The node with the addresses of the servers.
pub const CONFIG: &str = "/zk/zookeeper/config";
/// The nodes that the gateway creates for itself, each after its parent.
pub const GATEWAY_NODES: [&str; 5] = [
    ROOT,
    "/zk/zookeeper",
    CONFIG,
    "/zk/zookeeper/quota",
    CALL_RESULTS,
];

/// The beginning of the name of a node whose creation calls a recipe.
pub const CALL_PREFIX: &str = "call:";
/// The path for which [`ReadKind::Ephemerals`] returns the ids of the session's requests that wait.
/// Only the gateway reads it, from its own server.
pub const WAITING_REQUESTS: &str = "//waits";
/// The beginning of a path that names a guard. ZooKeeper's clients cannot create nodes there, so
/// that a server without guards refuses the check.
pub const GUARDS: &str = "/zk/zookeeper/calls/guard";

/// Returns the guard of a [`WriteOperation::Check`] of `GUARDS/TOKEN/PATH`, or `None` for an ordinary
/// node. The token is decimal, and the path of the grant is relative to [`ROOT`].
pub fn parse_guard(path: &str) -> Result<Option<Guard>, Refusal> {
    let Some(rest) = path.strip_prefix(GUARDS) else {
        return Ok(None);
    };
    let parse = || {
        let (token, below) = rest.strip_prefix('/')?.split_once('/')?;
        let token = Zxid(token.parse().ok().filter(|_| !token.starts_with('+'))?);
        let path = format!("{ROOT}/{below}");
        crate::NodePath::check(&path).ok()?;
        Some(Guard { path, token })
    };
    parse().map(Some).ok_or_else(|| Refusal::BadArguments {
        reason: "the guard is malformed: check /zookeeper/calls/guard/TOKEN/PATH".to_owned(),
    })
}

/// Checks a path for the characters that ZooKeeper refuses, although the kernel accepts them. Java
/// stores those beyond U+FFFF as surrogates, which it refuses too.
pub fn check_characters(path: &str) -> Result<(), Refusal> {
    let is_refused = |c: &char| matches!(c, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    match path.chars().find(is_refused).map(u32::from) {
        None => Ok(()),
        Some(code) => Err(Refusal::BadArguments {
            reason: format!("ZooKeeper does not accept U+{code:04X} in a path"),
        }),
    }
}

/// Permissions, as the bits of [`AclEntry::permissions`].
pub mod permission {
    pub const READ: u32 = 1;
    pub const WRITE: u32 = 2;
    pub const CREATE: u32 = 4;
    pub const DELETE: u32 = 8;
    pub const ADMIN: u32 = 16;
    pub const ALL: u32 = 31;
}

/// The scheme of an identity that may do everything.
pub const SUPER: &str = "super";
/// The scheme of an identity that is a session. Only the gateway uses it in access control lists.
pub const SESSION: &str = "session";
/// The scheme of a user who has authenticated with SASL.
pub const SASL: &str = "sasl";
/// The scheme that marks a [`Write::probe`]. No client can have an identity with it.
const PROBE: &str = "probe";

/// An identity of a client, or of an entry in an access control list.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub struct Identity {
    /// `world`, `digest`, `ip`, `x509`, [`SASL`], [`SESSION`] or [`SUPER`].
    pub scheme: String,
    /// For example a name with the hash of its password, or an address.
    pub id: String,
}

impl Identity {
    #[must_use]
    pub fn new(scheme: &str, id: impl Into<String>) -> Self {
        Self {
            scheme: scheme.to_owned(),
            id: id.into(),
        }
    }

    /// Returns whether an entry for this identity applies to a client with the identity `client`.
    fn includes(&self, client: &Self) -> bool {
        match self.scheme.as_str() {
            scheme if scheme != client.scheme => false,
            "ip" => network_includes(&self.id, &client.id).unwrap_or(false),
            // As in ZooKeeper, this user stands for all others.
            SASL if client.id == "super" => true,
            // Lists from 6c3d24b have names without any escapes, in which a value can contain `=`.
            "x509" if client.id.contains("\\=") && !self.id.contains('\\') => {
                self.id == client.id.replace("\\=", "=")
            }
            _ => self.id == client.id,
        }
    }
}

/// The identities of a client. All its requests contain them, so that clones share one list. It is
/// encoded like a `Vec`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Identities(Arc<Vec<Identity>>);

impl Identities {
    /// Returns the list to change it. Clones keep the former one.
    pub fn to_mut(&mut self) -> &mut Vec<Identity> {
        Arc::make_mut(&mut self.0)
    }

    /// Returns the size of the variable parts.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let bytes = |of: &Identity| 16 + of.scheme.len() + of.id.len();
        self.iter().map(bytes).sum()
    }
}

impl From<Vec<Identity>> for Identities {
    fn from(identities: Vec<Identity>) -> Self {
        Self(Arc::new(identities))
    }
}

impl Deref for Identities {
    type Target = [Identity];

    fn deref(&self) -> &[Identity] {
        &self.0
    }
}

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl rkyv::Archive for Identities {
    type Archived = rkyv::Archived<Vec<Identity>>;
    type Resolver = rkyv::Resolver<Vec<Identity>>;

    fn resolve(&self, resolver: Self::Resolver, out: rkyv::Place<Self::Archived>) {
        Vec::resolve(&self.0, resolver, out);
    }
}

impl<S: Fallible + ?Sized> rkyv::Serialize<S> for Identities
where
    Vec<Identity>: rkyv::Serialize<S, Resolver = rkyv::vec::VecResolver>,
{
    fn serialize(&self, serializer: &mut S) -> Result<Self::Resolver, S::Error> {
        Vec::serialize(&self.0, serializer)
    }
}

impl<D: Fallible + ?Sized> rkyv::Deserialize<Identities, D>
    for rkyv::vec::ArchivedVec<ArchivedIdentity>
where
    Self: rkyv::Deserialize<Vec<Identity>, D>,
{
    fn deserialize(&self, deserializer: &mut D) -> Result<Identities, D::Error> {
        rkyv::Deserialize::<Vec<Identity>, D>::deserialize(self, deserializer).map(Identities::from)
    }
}

/// Returns whether an address belongs to a network, such as `10.0.0.0/8`, or is the same one.
/// Returns `None` if one of them is invalid.
fn network_includes(network: &str, address: &str) -> Option<bool> {
    let (network, bits) = parse_network(network)?;
    let address: IpAddr = address.parse().ok()?;
    let (network, address, width) = match (network, address) {
        (IpAddr::V4(network), IpAddr::V4(address)) => (
            u128::from(u32::from(network)),
            u128::from(u32::from(address)),
            32,
        ),
        (IpAddr::V6(network), IpAddr::V6(address)) => {
            (u128::from(network), u128::from(address), 128)
        }
        _ => return Some(false),
    };
    Some((network ^ address).checked_shr(width - bits).unwrap_or(0) == 0)
}

/// Parses an address with an optional number of leading bits.
#[must_use]
pub fn parse_network(text: &str) -> Option<(IpAddr, u32)> {
    let (address, bits) = match text.split_once('/') {
        Some((address, bits)) => (address, Some(bits.parse().ok()?)),
        None => (text, None),
    };
    let address: IpAddr = address.parse().ok()?;
    let width = if address.is_ipv4() { 32 } else { 128 };
    let bits = bits.unwrap_or(width);
    (bits <= width).then_some((address, bits))
}

/// An entry of an access control list.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct AclEntry {
    /// See [`permission`].
    pub permissions: u32,
    pub identity: Identity,
}

impl AclEntry {
    /// Returns the size in a request or a reply.
    #[must_use]
    pub fn bytes(&self) -> usize {
        size_of::<ArchivedAclEntry>() + self.identity.scheme.len() + self.identity.id.len()
    }
}

/// Returns whether a client with these identities has a permission. An empty list is open to
/// everybody.
#[must_use]
pub fn permits(acl: &[AclEntry], identities: &[Identity], permission: u32) -> bool {
    let is_super = |identity: &Identity| identity.scheme == SUPER;
    acl.is_empty()
        || identities.iter().any(is_super)
        || acl.iter().any(|entry| {
            let is_world = entry.identity.scheme == "world";
            let mut identities = identities.iter();
            entry.permissions & permission != 0
                && (is_world || identities.any(|client| entry.identity.includes(client)))
        })
}

/// When a node is deleted without a request.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub enum Life {
    #[default]
    Unlimited,
    /// Some time after its last child was deleted.
    Container,
    /// Once it has had no children and no new value for this time.
    TimeToLive { millis: u64 },
}

impl Life {
    /// Returns the time to live in milliseconds, if there is one.
    #[must_use]
    pub const fn ttl_ms(self) -> Option<u64> {
        match self {
            Self::TimeToLive { millis } => Some(millis),
            Self::Unlimited | Self::Container => None,
        }
    }
}

/// What a node has in addition to its value and its stat.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub struct Attributes {
    /// The access control list. An empty one is open to everybody.
    pub acl: Vec<AclEntry>,
    /// The number of times that the list was set.
    pub acl_version: u32,
    /// Whether the value is null, as long as it is empty.
    pub is_null: bool,
    pub life: Life,
    /// The number of children that a copied node has had before the copy. Sequence numbers count
    /// them.
    pub earlier_children: u32,
}

/// The stat of a node, with the field that only ZooKeeper's clients see.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub struct AclStat {
    pub stat: Stat,
    /// See [`Attributes::acl_version`].
    pub acl_version: u32,
}

/// A write, as a transaction with one operation or more. The kernel checks the access control lists.
/// A refusal is always [`Refusal::MultiRefused`].
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Write {
    pub identities: Identities,
    pub operations: Vec<WriteOperation>,
}

impl Write {
    /// Creates the write with which the gateway reports the SASL user of a session. It differs from a
    /// client's empty `multi`, which also has an address among its identities.
    #[must_use]
    pub fn login(user: &str) -> Self {
        Self {
            identities: vec![Identity::new(SASL, user)].into(),
            operations: Vec::new(),
        }
    }

    /// Returns the user of a [`Write::login`].
    #[must_use]
    pub fn login_user(&self) -> Option<&str> {
        match &self.identities[..] {
            [only] if self.operations.is_empty() && only.scheme == SASL => Some(&only.id),
            _ => None,
        }
    }

    /// Creates the gateway's first write in a resumed session, which changes nothing (rule R10).
    ///
    /// The leader replies with `text` in an [`Outcome::Invoked`](crate::reply::Outcome::Invoked). A leader
    /// of 0.1.2 or earlier refuses the write instead, with `text` in the reason.
    #[must_use]
    pub fn probe(text: &str) -> Self {
        let refusal = Refusal::BadArguments {
            reason: text.to_owned(),
        };
        Self {
            identities: vec![Identity::new(PROBE, text)].into(),
            operations: vec![WriteOperation::Refused(refusal.into())],
        }
    }

    /// Returns the text of a [`Write::probe`].
    #[must_use]
    pub fn probe_text(&self) -> Option<&str> {
        /// The leader stores the text as a reply, even if it has no room for other writes.
        const TEXT_BYTES_MAX: usize = 64;
        let ([only], [WriteOperation::Refused(_)]) = (&self.identities[..], &self.operations[..])
        else {
            return None;
        };
        let is_probe = only.scheme == PROBE && only.id.len() <= TEXT_BYTES_MAX;
        is_probe.then_some(only.id.as_str())
    }
}

/// An operation of a [`Write`]. Versions are compared by their lower 32 bits; `None` stands for any.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum WriteOperation {
    Create(NewNode),
    Delete {
        path: String,
        version: Option<u32>,
    },
    Set {
        path: String,
        data: Option<Vec<u8>>,
        version: Option<u32>,
    },
    SetAcl {
        path: String,
        acl: Vec<AclEntry>,
        version: Option<u32>,
    },
    /// Checks a version, or [a guard](parse_guard).
    Check {
        path: String,
        version: Option<u32>,
    },
    /// An operation that the gateway refuses. It takes its place in the order of the others.
    Refused(crate::released::Refusal),
    /// Makes a node the same as one of another cluster, except for its stat. Changes only what
    /// differs. Only `folkmoot import` of 6c3d24b sends this and the next one: see [`crate::import`].
    Copy(NewNode),
    /// Sets the number of children that a copied node has ever had, which is the next sequence
    /// number.
    CountChildren {
        path: String,
        children: u32,
    },
}

impl WriteOperation {
    /// Returns the size of the variable parts.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let acl_bytes = |acl: &[AclEntry]| acl.iter().map(AclEntry::bytes).sum::<usize>();
        match self {
            Self::Create(new) | Self::Copy(new) => {
                new.path.len() + new.data.as_ref().map_or(0, Vec::len) + acl_bytes(&new.acl)
            }
            Self::Set { path, data, .. } => path.len() + data.as_ref().map_or(0, Vec::len),
            Self::SetAcl { path, acl, .. } => path.len() + acl_bytes(acl),
            Self::Delete { path, .. }
            | Self::Check { path, .. }
            | Self::CountChildren { path, .. } => path.len(),
            Self::Refused(refusal) => refusal.to_compact().len(),
        }
    }
}

/// A node to create.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct NewNode {
    pub path: String,
    pub data: Option<Vec<u8>>,
    pub acl: Vec<AclEntry>,
    /// Whether the node is deleted with the session.
    pub ephemeral: bool,
    /// Whether the number of children that the parent has ever had is appended to the name, in 10
    /// digits.
    pub sequential: bool,
    pub life: Life,
}

/// A call of a recipe, which needs the permission to create nodes at the mount. The kernel keeps the
/// result as that of a request that has waited, so that it is not lost with the gateway.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Call {
    pub identities: Identities,
    pub mount: String,
    pub operation: String,
    pub argument: Vec<u8>,
}

/// The result of a [`WriteOperation`].
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum Written {
    Created {
        /// The number that was appended to the name.
        sequence: Option<u32>,
        stat: AclStat,
    },
    Set(AclStat),
    Deleted,
    Checked,
}

/// A read. The kernel checks the access control list of the node.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Read {
    pub identities: Identities,
    pub path: String,
    pub kind: ReadKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum ReadKind {
    /// The stat, without a check of the access control list.
    Stat,
    /// The stat, if the client has permission to read the node.
    Exists,
    Data,
    /// The sorted names of all children, in one reply.
    Children,
    Acl,
    /// The number of nodes below the node.
    CountBelow,
    /// The paths of this session's ephemeral nodes that begin with `path`.
    Ephemerals,
}

/// The reply to a [`Read`].
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum Found {
    Stat(AclStat),
    Data(Option<Vec<u8>>, AclStat),
    Children(Vec<String>, AclStat),
    Acl {
        acl: Vec<AclEntry>,
        stat: AclStat,
        /// Whether the client may see the hashes of passwords.
        is_admin: bool,
    },
    Count(u64),
    Paths(Vec<String>),
}

crate::compact_struct!(Identity { scheme, id });
crate::compact_struct!(AclEntry {
    permissions,
    identity
});
crate::compact_struct!(Attributes {
    acl,
    acl_version,
    is_null,
    life,
    earlier_children,
});
crate::compact_struct!(AclStat { stat, acl_version });
crate::compact_struct!(Stat {
    czxid,
    mzxid,
    pzxid,
    ctime,
    mtime,
    version,
    cversion,
    ephemeral_owner,
    num_children,
    data_length,
});

crate::compact_enum!(Written {
    1 = Created { sequence, stat },
    2 = Set(stat),
    3 = Deleted,
    4 = Checked,
});

/// Encodes the time to live in milliseconds, plus 2; 0 and 1 stand for the other kinds.
impl Compact for Life {
    fn encode(&self, out: &mut Vec<u8>) {
        let number: u64 = match self {
            Self::Unlimited => 0,
            Self::Container => 1,
            Self::TimeToLive { millis } => millis.saturating_add(2),
        };
        number.encode(out);
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        Ok(match input.number()? {
            0 => Self::Unlimited,
            1 => Self::Container,
            number => Self::TimeToLive { millis: number - 2 },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(permissions: u32, scheme: &str, id: &str) -> AclEntry {
        AclEntry {
            permissions,
            identity: Identity::new(scheme, id),
        }
    }

    #[test]
    fn an_entry_permits_only_its_identity_and_its_permissions() {
        let acl = [
            entry(permission::ALL, "digest", "ann:x"),
            entry(permission::READ, "ip", "10.1.0.0/16"),
        ];
        let ann = [Identity::new("digest", "ann:x")];
        let near = [Identity::new("ip", "10.1.7.7")];
        let far = [
            Identity::new("ip", "10.2.0.1"),
            Identity::new("digest", "bob:x"),
        ];
        assert!(permits(&acl, &ann, permission::ADMIN));
        assert!(permits(&acl, &near, permission::READ));
        assert!(!permits(&acl, &near, permission::WRITE));
        assert!(!permits(&acl, &far, permission::READ));
        assert!(permits(
            &acl,
            &[Identity::new(SUPER, "")],
            permission::WRITE
        ));
        assert!(permits(&[], &far, permission::ADMIN));
        assert!(permits(
            &[entry(1, "world", "anyone")],
            &far,
            permission::READ
        ));
    }

    #[test]
    fn a_certificate_matches_its_former_name_but_not_that_of_another_subject() {
        let reads = |listed, own| {
            let acl = [entry(permission::READ, "x509", listed)];
            permits(&acl, &[Identity::new("x509", own)], permission::READ)
        };
        assert!(reads(r"CN=a\=b", r"CN=a\=b"));
        assert!(reads("CN=a=b", r"CN=a\=b"));
        assert!(!reads("CN=a,O=b", r"CN=a\,O\=b"));
    }

    #[test]
    fn networks_have_a_valid_length() {
        assert_eq!(network_includes("0.0.0.0/0", "1.2.3.4"), Some(true));
        assert_eq!(network_includes("::/0", "::1"), Some(true));
        assert_eq!(network_includes("::1", "127.0.0.1"), Some(false));
        for bad in ["1.2.3.4/33", "1.2.3", "::1/129", "1.2.3.4/", ""] {
            assert_eq!(parse_network(bad), None, "{bad}");
        }
    }
}
