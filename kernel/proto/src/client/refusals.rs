//! The reasons why a server refuses or ends something other than a write.

use crate::access::Denial;
use crate::handshake::Version;
use crate::released::{DENIED, NOT_CAUGHT_UP, OTHER_CLUSTER};
use crate::{ClusterId, ErrorKind, Zxid};

/// The reason why a session was not opened or attached.
#[derive(
    Clone, Debug, PartialEq, Eq, thiserror::Error, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub enum AttachRefused {
    /// The session expired, was closed, or never existed. A server reports this only from committed
    /// entries (rule R15).
    #[error("the session has ended or never existed")]
    UnknownSession,
    #[error("wrong secret for this session")]
    WrongSecret,
    #[error("the session timeout must be between {min_ms} and {max_ms} ms")]
    BadTimeout { min_ms: u32, max_ms: u32 },
    /// The cluster, or a role of the identity, has reached its limit on sessions. Retry later.
    #[error(
        "the cluster or a role of this identity has reached its limit on sessions: close one, or \
         try again later"
    )]
    TooManySessions,
    /// Retry, or try another server.
    #[error("no leader is available: try again later")]
    NoLeader,
}

/// The reason why a request was not admitted. The client resends from its id on.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    thiserror::Error,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub enum NotAdmitted {
    /// The leader's queue is full, it still compiles the request's plugin, or it does not accept new
    /// writes at the moment.
    #[error("the server is overloaded: try again later")]
    Overloaded,
    #[error("no leader is available: try again later")]
    NoLeader,
    /// The session has reached its limit on unacknowledged replies (rule R10).
    #[error("the session has reached its limit on unacknowledged replies")]
    SessionFull,
}

/// The reason why a read was refused. Programs get a [`crate::released::ReadRefusal`] instead.
///
/// Servers of all versions exchange this type, so add variants at the end, and none larger than these.
/// Convert them for earlier versions in [`crate::released`].
#[derive(
    Clone, Debug, PartialEq, Eq, thiserror::Error, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub enum ReadRefusal {
    #[error("no node at {path}")]
    NoNode { path: String },
    #[error("invalid path {path:?}: {error}")]
    BadPath {
        path: String,
        error: crate::PathError,
    },
    /// The server has reached its limit on views, which long listings and the snapshots of watches
    /// keep open. Retry, or try another server.
    #[error(
        "too many listings and watch snapshots are open on this server, or the team has its share \
         of them: try again later"
    )]
    TooManyViews,
    /// The session or the server has reached its limit on waiting reads. Retry.
    #[error(
        "too many reads are waiting on this server, or the team has its share of them: try again later"
    )]
    TooManyReads,
    /// No leader confirmed the read with a quorum round. Retry, or try another server.
    #[error("no leader is available: try again later")]
    NoLeader,
    #[error("{reason}")]
    NotRecorded { reason: RecordingEnd },
    #[error("the access control list of {path} does not permit this")]
    Forbidden { path: String },
    /// The identity lacks a right (rule R54). Since version 4, like those below.
    #[error("{DENIED}{0}")]
    AccessDenied(Denial),
    /// The read has met a bug (rule R63).
    #[error("the server met a bug: report this, with its log")]
    InternalError,
    /// The next part of the reply would overtake the events of a watch (rule R28). Repeat the read.
    #[error("a watch of the session is catching up: try again")]
    BehindWatch,
}

impl ReadRefusal {
    #[must_use]
    pub const fn is_access_denied(&self) -> bool {
        matches!(self, Self::AccessDenied(_))
    }

    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::NoNode { .. } => ErrorKind::NoNode,
            Self::BadPath { .. } => ErrorKind::BadPath,
            Self::TooManyViews => ErrorKind::TooManyViews,
            Self::TooManyReads => ErrorKind::TooManyReads,
            Self::NoLeader => ErrorKind::NoLeader,
            Self::NotRecorded { reason } => match reason {
                RecordingEnd::UnknownMount { .. } => ErrorKind::UnknownMount,
                RecordingEnd::Busy => ErrorKind::RecordingInProgress,
                RecordingEnd::LeaderChanged => ErrorKind::LeaderChanged,
                RecordingEnd::TooSlow { .. } => ErrorKind::TooSlow,
            },
            Self::Forbidden { .. } => ErrorKind::Forbidden,
            Self::AccessDenied(_) => ErrorKind::AccessDenied,
            Self::InternalError => ErrorKind::InternalError,
            Self::BehindWatch => ErrorKind::NoAnswer,
        }
    }
}

/// The reason why calls are not recorded, or not any more.
#[derive(
    Clone, Debug, PartialEq, Eq, thiserror::Error, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub enum RecordingEnd {
    #[error("{}", crate::reply::nothing_mounted(mount))]
    UnknownMount { mount: String },
    /// The cluster makes one recording at a time, or one of each role if it has an access document.
    #[error("another recording is in progress: wait until it has ended")]
    Busy,
    /// The recording is only in the memory of one leader, which drops it after 10 s without a read.
    #[error(
        "the recording ended because the leader has changed, or because the client did not read \
         for 10 s: begin another one"
    )]
    LeaderChanged,
    /// The client read too slowly.
    #[error(
        "the recording ended because {limit} bytes of it were waiting to be read: use a faster \
         connection or disk"
    )]
    TooSlow {
        /// In bytes.
        limit: u32,
    },
}

/// The reason why a watch ended. Programs get a [`crate::released::WatchEnd`] instead.
#[derive(
    Clone, Debug, PartialEq, Eq, thiserror::Error, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub enum WatchEnd {
    #[error("ended by the client")]
    CancelledByClient,
    /// This server no longer has the events before `floor`; other servers may have them (rule R30).
    #[error("events before zxid {floor} are no longer available")]
    Compacted {
        /// The oldest zxid from which a watch can resume on this server.
        floor: Zxid,
    },
    #[error("the client read too slowly: more than {limit} bytes of events were waiting for it")]
    TooSlow {
        /// In bytes.
        limit: u32,
    },
    #[error("invalid path: {error}")]
    BadPath { error: crate::PathError },
    /// The session or one of its roles has reached its limit on watches, or the session has used
    /// the id of an open watch again.
    #[error(
        "the session or one of its roles has reached its limit on watches, the team has its share \
         of their memory, or a watch id is already in use: see `folkmoot quota list`"
    )]
    TooMany,
    #[error("the session ended before the watch had caught up")]
    SessionEnded,
    /// The identity may not read the watched nodes, or not any more.
    #[error(
        "{DENIED}this identity needs read on the watched path, as `folkmoot auth can-i read PATH` \
         explains"
    )]
    AccessDenied,
}

impl WatchEnd {
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Compacted { .. } => ErrorKind::Compacted,
            Self::BadPath { .. } => ErrorKind::BadPath,
            Self::AccessDenied => ErrorKind::AccessDenied,
            Self::CancelledByClient | Self::TooSlow { .. } | Self::TooMany | Self::SessionEnded => {
                ErrorKind::WatchEnded
            }
        }
    }
}

/// The reason why a subscription to a partition map was refused or ended.
#[derive(
    Clone, Debug, PartialEq, Eq, thiserror::Error, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub enum MapRefusal {
    /// The identity may not read the group, or not any more.
    #[error("{DENIED}{0}")]
    AccessDenied(Denial),
    /// The group's name is invalid.
    #[error("{reason}")]
    BadGroup { reason: String },
    /// The stream has reached [`crate::limits::STREAM_MAPS_MAX`], or a role its limit on watches.
    #[error("{reason}")]
    TooMany { reason: String },
}

/// The reason why a server closes a client's stream or connection.
#[derive(
    Clone, Debug, PartialEq, Eq, thiserror::Error, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub enum Closure {
    /// The identity has no role, its key is revoked, or it lacks the right for a control request.
    #[error("{DENIED}{0}")]
    AccessDenied(Denial),
    /// The same, by a document that can be outdated. The client tries again.
    #[error("{NOT_CAUGHT_UP}{0}")]
    NotCaughtUp(Denial),
    #[error("{}{actual}{}{expected}", OTHER_CLUSTER.0, OTHER_CLUSTER.1)]
    OtherCluster {
        actual: ClusterId,
        expected: ClusterId,
    },
    /// A message for the operator. The client connects again, whatever it says.
    #[error("{0}")]
    Other(String),
}

impl Closure {
    /// Encodes the reason of a connection's end, which transports carry as one short text. Since
    /// version 4, that is `VARIANT=FACTS`, which stays valid if a transport cuts its end off.
    #[must_use]
    pub fn encode(&self, version: Version) -> String {
        match self {
            _ if version < Version::V4 => self.to_string(),
            Self::AccessDenied(denial) => format!("access-denied={denial}"),
            Self::NotCaughtUp(denial) => format!("not-caught-up={denial}"),
            Self::OtherCluster { actual, expected } => format!("other-cluster={actual},{expected}"),
            Self::Other(message) => message.clone(),
        }
    }

    /// Decodes the reason of a connection's end in any version.
    #[must_use]
    pub fn decode(text: String) -> Self {
        let known = text
            .split_once('=')
            .and_then(|(variant, facts)| match variant {
                "access-denied" => Some(Self::AccessDenied(Denial::new(facts))),
                "not-caught-up" => Some(Self::NotCaughtUp(Denial::new(facts))),
                "other-cluster" => {
                    let (actual, expected) = facts.split_once(',')?;
                    let (actual, expected) = (actual.parse().ok()?, expected.parse().ok()?);
                    Some(Self::OtherCluster { actual, expected })
                }
                _ => None,
            });
        known.unwrap_or_else(|| text.into())
    }
}
