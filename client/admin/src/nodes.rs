//! The JSON of nodes, of writes and of the changes that watches report.

#[cfg(feature = "_schemas")]
use folkmoot_client::schemas;
use folkmoot_client::{ChangeKind, Digest, FoundNode, Nodes, SnapshotNode, Stat, Zxid};
use folkmoot_proto::client::TreeOperation;
use folkmoot_proto::reply::TreeOutcome;
use serde::Serialize;

/// A document with the zxid of its write, or of the state that it describes.
#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct At<T> {
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Large"))]
    pub zxid: Zxid,
    #[serde(flatten)]
    pub facts: T,
}

/// The subject of a write.
#[derive(Serialize)]
#[serde(untagged)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Changed<'a> {
    Node { path: &'a str },
    Value { path: &'a str, version: u64 },
    Mount { path: &'a str, digest: Digest },
    Plugin { digest: Digest },
    Group { group: &'a str },
    Member { group: &'a str, member: &'a str },
    Map { group: &'a str, partitions: usize },
    Detector { group: &'a str, digest: Digest },
}

impl<'a> Changed<'a> {
    /// Describes an operation on the node at [`written_path`].
    pub fn new(path: &'a str, outcome: &TreeOutcome) -> Self {
        match *outcome {
            TreeOutcome::Set { version } => Self::Value { path, version },
            _ => Self::Node { path },
        }
    }
}

/// Returns the path of an operation's node, with the number of a sequential one.
pub fn written_path(operation: &TreeOperation, outcome: &TreeOutcome) -> String {
    match outcome {
        TreeOutcome::Created {
            sequence: Some(sequence),
        } => format!("{}{sequence:020}", operation.path()),
        _ => operation.path().to_owned(),
    }
}

/// A value as text if it is UTF-8, or else in hexadecimal digits.
#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Data {
    #[serde(rename = "data")]
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Text"))]
    Text(String),
    #[serde(rename = "data_hex")]
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Hex"))]
    Hex(String),
}

impl Data {
    pub fn new(data: &[u8]) -> Self {
        Self::beginning(data, data.len())
    }

    /// Returns at most the first `bytes` of a value. A text ends with a whole character.
    pub fn beginning(data: &[u8], bytes: usize) -> Self {
        let Ok(text) = std::str::from_utf8(data) else {
            let halves = data.iter().take(bytes);
            let halves = halves.flat_map(|byte| [byte >> 4, byte & 15]);
            let digits = halves.filter_map(|half| char::from_digit(half.into(), 16));
            return Self::Hex(digits.collect());
        };
        let (kept, _) = text.split_at(text.floor_char_boundary(bytes));
        Self::Text(kept.to_owned())
    }
}

#[derive(Serialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Metadata<'a> {
    pub path: &'a str,
    #[serde(flatten)]
    pub stat: Stat,
}

#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
pub struct Content<'a> {
    path: &'a str,
    #[serde(flatten)]
    data: Data,
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::NodeStat"))]
    stat: Metadata<'a>,
}

impl<'a> Content<'a> {
    pub fn new(path: &'a str, data: &[u8], stat: Stat) -> Self {
        let (data, stat) = (Data::new(data), Metadata { path, stat });
        Self { path, data, stat }
    }
}

/// A node that a read has found.
#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "_schemas", schemars(title = "FoundNode"))]
pub struct Found<'a> {
    path: &'a str,
    #[serde(flatten)]
    data: Option<Data>,
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::NodeStat"))]
    stat: Metadata<'a>,
    #[serde(flatten)]
    life: Option<Life>,
}

impl<'a> Found<'a> {
    pub fn new(node: &'a FoundNode, with_data: bool) -> Self {
        Self {
            path: &node.path,
            data: with_data.then(|| Data::new(&node.data)),
            stat: Metadata {
                path: &node.path,
                stat: node.stat,
            },
            life: Life::new(node),
        }
    }
}

/// A time to live, and its end on the leader's wall clock.
#[derive(Clone, Copy, Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Life {
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::TimeToLive"))]
    pub ttl_ms: u64,
    /// The end of the time to live on the leader's clock, since 1970. A node with children stays
    /// longer.
    pub expires_ms: u64,
}

impl Life {
    /// Returns `None` for a node without a time to live.
    pub fn new(node: &FoundNode) -> Option<Self> {
        node.ttl_ms.map(|ttl_ms| Self {
            ttl_ms,
            expires_ms: node.stat.mtime.0.saturating_add(ttl_ms),
        })
    }
}

/// Several nodes, as of one zxid.
#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
pub struct FoundNodes<'a> {
    /// Each node comes before its children, and siblings are sorted by their names. Missing nodes are
    /// left out.
    nodes: Vec<Found<'a>>,
    /// Whether `limit` has left out further nodes.
    truncated: bool,
}

impl<'a> FoundNodes<'a> {
    pub fn new(read: &'a Nodes, with_data: bool) -> At<Self> {
        let nodes = read.nodes.iter().map(|node| Found::new(node, with_data));
        let facts = Self {
            nodes: nodes.collect(),
            truncated: read.is_truncated,
        };
        At {
            zxid: read.zxid,
            facts,
        }
    }
}

#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Children<'a> {
    pub path: &'a str,
    /// The names, sorted by their bytes.
    pub children: &'a [String],
}

/// A change that a watch reports, or a node of its snapshot.
#[derive(Serialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Change<'a> {
    pub path: &'a str,
    pub change: &'static str,
    pub version: u64,
    #[serde(flatten)]
    pub data: Option<Data>,
}

impl<'a> Change<'a> {
    pub fn new(change: &'a folkmoot_client::Change, with_data: bool) -> Self {
        Self {
            path: &change.path,
            change: match change.kind {
                ChangeKind::Created => "created",
                ChangeKind::Set => "set",
                ChangeKind::Deleted => "deleted",
            },
            version: change.version,
            data: with_data.then(|| Data::new(&change.data)),
        }
    }

    pub fn from_snapshot(node: &'a SnapshotNode, with_data: bool) -> Self {
        Self {
            path: &node.path,
            change: "is",
            version: node.stat.version,
            data: with_data.then(|| Data::new(&node.data)),
        }
    }
}

#[derive(Serialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Changes<'a> {
    pub changes: &'a [Change<'a>],
}
