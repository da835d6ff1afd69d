//! Keys of the state: one enum for all tables.
//!
//! [`Ord`] and the byte order of [`Key::encode`] agree; checkpoints and snapshots hold their
//! records in this order. Tags are on disk: never reuse one.
//!
//! | tag | key | bytes after the tag |
//! |---|---|---|
//! | 1 | node | the path, each `/` as a zero byte; empty for the root |
//! | 2 | session | session |
//! | 3 | reply | session, request |
//! | 4 | completion | session, ticket |
//! | 5 | wait | ticket |
//! | 6 | timer | mount, name |
//! | 7 | mount | mount |
//! | 8 | event queue | mount |
//! | 9 | event | mount, number |
//! | 10 | follow | session, mount |
//! | 11 | upload | digest |
//! | 12 | component | digest |
//! | 13 | chunk | digest, offset (u32) |
//! | 14 | map | map |
//! | 15 | ledger | map |
//! | 16 | partition | map, partition (u32) |
//! | 17 | attributes | the path of the node, as for a node |
//! | 18 | opener | session |
//! | 19 | ending | session |
//! | 20 | credential | session |
//! | 21 | access | none |
//! | 22 | hidden map | map |
//!
//! Numbers are big-endian, so that their bytes sort in numeric order. Index keys are derived from
//! other records: they have no tag, and checkpoints do not contain them.

use core::cmp::Ordering;
use core::fmt;
use std::sync::Arc;

use folkmoot_proto::access::Team;
use folkmoot_proto::partition::{MemberIndex, PartitionId};
use folkmoot_proto::{
    Digest, LogTime, MapId, MountId, RequestId, SecretHash, SessionId, Ticket, Zxid, split_last,
};

/// The tag of nodes, which come before all other records.
pub(super) const NODE_TAG: u8 = 1;

/// A path as a key. A node comes before its children, and these are ordered by name, so that a
/// subtree is one range.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct PathKey(Arc<str>);

impl PathKey {
    /// Creates the key of a valid path.
    #[must_use]
    pub fn new(path: &str) -> Self {
        Self(path.into())
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the parent's path and the last component, or `None` for the root.
    #[must_use]
    pub fn split_last(&self) -> Option<(&str, &str)> {
        split_last(&self.0)
    }

    /// Returns the last component; empty for the root.
    #[must_use]
    pub fn name(&self) -> &str {
        self.split_last().map_or("", |(_, name)| name)
    }

    /// Returns whether this is `path` or below it.
    #[must_use]
    pub fn is_within(&self, path: &str) -> bool {
        is_within(&self.0, path)
    }

    /// Returns the key of a child.
    #[must_use]
    pub fn child(parent: &str, name: &str) -> Self {
        let parent = if parent == "/" { "" } else { parent };
        Self(format!("{parent}/{name}").into())
    }

    /// Returns a key after everything at and below this path, and before all that follows. It is
    /// not a valid path.
    pub(crate) fn after_subtree(&self) -> Self {
        // Names have no control characters, so that this one comes after '/' and before all others.
        Self(format!("{}\u{1}", trim_root(&self.0)).into())
    }

    /// Returns the child of `ancestor` that is at or above this path. The path must be below
    /// `ancestor`.
    pub(crate) fn child_of(&self, ancestor: &str) -> Self {
        let from = trim_root(ancestor).len() + 1;
        let rest = self.0.get(from..).unwrap_or_default();
        let name = rest.split('/').next().unwrap_or_default();
        Self::child(ancestor, name)
    }
}

impl Ord for PathKey {
    fn cmp(&self, other: &Self) -> Ordering {
        compare_paths(&self.0, &other.0)
    }
}

impl PartialOrd for PathKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for PathKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Compares paths in the order of [`PathKey`]: bytewise, with `/` before every other byte. Valid
/// paths have no control characters. The root comes first.
#[must_use]
pub fn compare_paths(a: &str, b: &str) -> Ordering {
    let below_slash = |byte: u8| if byte == b'/' { 0 } else { byte };
    let (a, b) = (trim_root(a).as_bytes(), trim_root(b).as_bytes());
    let same = common_prefix(a, b);
    match (a.get(same), b.get(same)) {
        (Some(&x), Some(&y)) => below_slash(x).cmp(&below_slash(y)),
        (x, y) => x.is_some().cmp(&y.is_some()),
    }
}

/// Returns the length of the common prefix. It compares words first, because paths share most of
/// their bytes.
pub(crate) fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    const WORD: usize = 8;
    let words = std::iter::zip(a.as_chunks::<WORD>().0, b.as_chunks::<WORD>().0);
    let from = words.take_while(|(x, y)| x == y).count() * WORD;
    let (a, b) = (a.iter().skip(from), b.iter().skip(from));
    from + a.zip(b).take_while(|(x, y)| x == y).count()
}

/// Returns whether a valid path is `top` or below it.
#[must_use]
pub fn is_within(path: &str, top: &str) -> bool {
    top == "/"
        || path
            .strip_prefix(top)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns the path, but the root as an empty string, so that it is a prefix of all others.
fn trim_root(path: &str) -> &str {
    if path == "/" { "" } else { path }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
// With a plain tag, comparisons need not derive the variant from the niche of a `String`.
#[repr(u8)]
pub enum Key {
    Node(PathKey),
    Session(SessionId),
    /// A reply that the client has not acknowledged.
    Reply(SessionId, RequestId),
    /// A completion that the client has not acknowledged.
    Completion(SessionId, Ticket),
    Wait(Ticket),
    Timer(MountId, String),
    Mount(MountId),
    /// The range of event numbers in a mount's queue.
    EventQueue(MountId),
    /// An event in a mount's queue.
    Event(MountId, u64),
    /// A mount that gets an event when the session ends.
    Follow(SessionId, MountId),
    /// A component that is being uploaded or examined.
    Upload(Digest),
    /// An installed component.
    Component(Digest),
    /// A chunk of an upload or component, by its offset.
    Chunk(Digest, u32),
    Map(MapId),
    /// The part of a map that changes often.
    Ledger(MapId),
    Partition(MapId, PartitionId),
    /// The attributes of a node that is not like most others.
    Attributes(PathKey),
    /// The process that has opened a session.
    Opener(SessionId),
    /// A session whose end has begun (rule R32).
    Ending(SessionId),
    /// The credential with which a session was last attached.
    Credential(SessionId),
    /// The access document (rule R54).
    Access,
    /// A map that is created or deleted in steps (rule R68).
    HiddenMap(MapId),
    /// Index: sessions by secret.
    SessionBySecret(SecretHash),
    /// Index: the ephemeral nodes of a session.
    EphemeralOf(SessionId, PathKey),
    /// Index: the waits of a session.
    WaitOf(SessionId, Ticket),
    /// Index: the waits of a mount.
    WaitAt(MountId, Ticket),
    /// Index: waits by deadline, and timers by due time.
    Due(LogTime, Due),
    /// Index: mounts by path.
    MountAt(PathKey),
    /// Index: the sessions that a mount follows.
    FollowedBy(MountId, SessionId),
    /// Index: the uploads of a session.
    UploadOf(SessionId, Digest),
    /// Index: partition maps by group.
    MapOf(String),
    /// Index: moving partitions.
    Moving(MapId, PartitionId),
    /// Index: the same without those whose catch-ups count against no limit, which can be all.
    Handover(MapId, PartitionId),
    /// Index: partitions by name.
    Named(MapId, Box<str>, PartitionId),
    /// Index: the partitions that a member holds or is a move's target for.
    HeldBy(MapId, MemberIndex, PartitionId),
    /// Index: partitions by the zxid of their last change.
    ChangedAt(MapId, Zxid, PartitionId),
    /// Index: the space that the targets of a quota take (rule R55).
    SpaceOf(Arc<str>),
    /// Index: the number of sessions of a role that limits them, unless it is 0.
    SessionsOf(Arc<str>),
    /// Index: a sum over the sessions of a team, or of all teams, unless it is 0.
    TeamSum(super::team_sums::Measure, Option<Team>),
}

/// Something that the leader does at a certain time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Due {
    /// A wait ends.
    Wait(Ticket),
    /// A timer of a mount fires.
    Timer(MountId, String),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the bytes are not a key of a record: {key:02x?}")]
pub struct BadKey {
    pub key: Vec<u8>,
}

impl Key {
    /// Appends the bytes of a record's key. Appends nothing and returns false for an index key.
    pub fn encode(&self, out: &mut Vec<u8>) -> bool {
        match self {
            Self::Node(path) => encode_node_key(path.as_str(), out),
            Self::Attributes(path) => encode_path(17, path.as_str(), out),
            Self::Opener(session) => numbers(out, 18, &[session.0]),
            Self::Ending(session) => numbers(out, 19, &[session.0]),
            Self::Credential(session) => numbers(out, 20, &[session.0]),
            Self::Access => out.push(21),
            Self::HiddenMap(map) => numbers(out, 22, &[map.0]),
            Self::Session(session) => numbers(out, 2, &[session.0]),
            Self::Reply(session, request) => numbers(out, 3, &[session.0, request.0]),
            Self::Completion(session, ticket) => numbers(out, 4, &[session.0, ticket.0]),
            Self::Wait(ticket) => numbers(out, 5, &[ticket.0]),
            Self::Timer(mount, name) => {
                numbers(out, 6, &[mount.0]);
                out.extend_from_slice(name.as_bytes());
            }
            Self::Mount(mount) => numbers(out, 7, &[mount.0]),
            Self::EventQueue(mount) => numbers(out, 8, &[mount.0]),
            Self::Event(mount, number) => numbers(out, 9, &[mount.0, *number]),
            Self::Follow(session, mount) => numbers(out, 10, &[session.0, mount.0]),
            Self::Upload(digest) => tagged(out, 11, &digest.0),
            Self::Component(digest) => tagged(out, 12, &digest.0),
            Self::Chunk(digest, offset) => {
                tagged(out, 13, &digest.0);
                out.extend_from_slice(&offset.to_be_bytes());
            }
            Self::Map(map) => numbers(out, 14, &[map.0]),
            Self::Ledger(map) => numbers(out, 15, &[map.0]),
            Self::Partition(map, partition) => {
                numbers(out, 16, &[map.0]);
                out.extend_from_slice(&partition.0.to_be_bytes());
            }
            Self::SessionBySecret(_)
            | Self::EphemeralOf(..)
            | Self::WaitOf(..)
            | Self::WaitAt(..)
            | Self::Due(..)
            | Self::MountAt(_)
            | Self::FollowedBy(..)
            | Self::UploadOf(..)
            | Self::MapOf(_)
            | Self::Moving(..)
            | Self::Handover(..)
            | Self::Named(..)
            | Self::HeldBy(..)
            | Self::ChangedAt(..)
            | Self::SpaceOf(_)
            | Self::SessionsOf(_)
            | Self::TeamSum(..) => return false,
        }
        true
    }

    /// Decodes the key of a record.
    ///
    /// # Errors
    ///
    /// If no record has such a key.
    pub fn decode(bytes: &[u8]) -> Result<Self, BadKey> {
        decode(bytes).ok_or_else(|| BadKey {
            key: bytes.to_vec(),
        })
    }

    /// Returns whether this is the key of a record, not of an index.
    #[must_use]
    pub fn is_record(&self) -> bool {
        *self < Self::SessionBySecret(SecretHash([0; 32]))
    }
}

pub(crate) fn encode_node_key(path: &str, out: &mut Vec<u8>) {
    encode_path(NODE_TAG, path, out);
}

fn encode_path(tag: u8, path: &str, out: &mut Vec<u8>) {
    out.push(tag);
    let path = trim_root(path).bytes();
    out.extend(path.map(|byte| if byte == b'/' { 0 } else { byte }));
}

fn numbers(out: &mut Vec<u8>, tag: u8, numbers: &[u64]) {
    out.push(tag);
    for number in numbers {
        out.extend_from_slice(&number.to_be_bytes());
    }
}

fn tagged(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    out.push(tag);
    out.extend_from_slice(bytes);
}

fn decode(bytes: &[u8]) -> Option<Key> {
    let (&tag, rest) = bytes.split_first()?;
    Some(match tag {
        NODE_TAG => Key::Node(decode_path(rest)?),
        2 => Key::Session(SessionId(one(rest)?)),
        3 => pair(rest).map(|(a, b)| Key::Reply(SessionId(a), RequestId(b)))?,
        4 => pair(rest).map(|(a, b)| Key::Completion(SessionId(a), Ticket(b)))?,
        5 => Key::Wait(Ticket(one(rest)?)),
        6 => {
            let (mount, name) = rest.split_first_chunk::<8>()?;
            let name = core::str::from_utf8(name).ok()?.to_owned();
            Key::Timer(MountId(u64::from_be_bytes(*mount)), name)
        }
        7 => Key::Mount(MountId(one(rest)?)),
        8 => Key::EventQueue(MountId(one(rest)?)),
        9 => pair(rest).map(|(a, b)| Key::Event(MountId(a), b))?,
        10 => pair(rest).map(|(a, b)| Key::Follow(SessionId(a), MountId(b)))?,
        11 => Key::Upload(Digest(rest.try_into().ok()?)),
        12 => Key::Component(Digest(rest.try_into().ok()?)),
        13 => {
            let (digest, offset) = rest.split_first_chunk::<32>()?;
            Key::Chunk(Digest(*digest), u32::from_be_bytes(offset.try_into().ok()?))
        }
        14 => Key::Map(MapId(one(rest)?)),
        15 => Key::Ledger(MapId(one(rest)?)),
        16 => {
            let (map, partition) = rest.split_first_chunk::<8>()?;
            let partition = u32::from_be_bytes(partition.try_into().ok()?);
            Key::Partition(MapId(u64::from_be_bytes(*map)), PartitionId(partition))
        }
        17 => Key::Attributes(decode_path(rest)?),
        18 => Key::Opener(SessionId(one(rest)?)),
        19 => Key::Ending(SessionId(one(rest)?)),
        20 => Key::Credential(SessionId(one(rest)?)),
        21 if rest.is_empty() => Key::Access,
        22 => Key::HiddenMap(MapId(one(rest)?)),
        _ => return None,
    })
}

fn decode_path(bytes: &[u8]) -> Option<PathKey> {
    if bytes.is_empty() {
        return Some(PathKey::new("/"));
    }
    let path = bytes
        .iter()
        .map(|&byte| if byte == 0 { b'/' } else { byte });
    let path = String::from_utf8(path.collect()).ok()?;
    let valid = !bytes.contains(&b'/') && folkmoot_proto::NodePath::check(&path).is_ok();
    valid.then(|| PathKey(path.into()))
}

fn one(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(bytes.try_into().ok()?))
}

fn pair(bytes: &[u8]) -> Option<(u64, u64)> {
    let (first, second) = bytes.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*first), one(second)?))
}
