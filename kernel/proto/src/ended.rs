//! Sessions that have ended, and why. Each server remembers the last ones that it has applied. They
//! are no part of the replicated state.

use serde::Serialize;

use crate::session::ClientProcess;
use crate::{ServerId, SessionId, WallTime, Zxid};

/// The number of ended sessions that a server remembers.
pub const ENDED_SESSIONS_MAX: usize = 10_000;
/// The number of paths in an [`EndedSession`].
pub const ENDED_PATHS_MAX: usize = 8;
/// The size at which a path or a reason of an [`EndedSession`] is cut, and gets `…` at its end.
pub const ENDED_TEXT_BYTES_MAX: usize = 256;

/// A session that has ended, as it was just before.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[non_exhaustive]
pub struct EndedSession {
    pub id: SessionId,
    /// The identity of its client. `None` below feature level 2.
    pub identity: Option<String>,
    /// The server to which it was last attached.
    pub server: ServerId,
    pub timeout_ms: u32,
    /// The time at which it was opened. `None` if an earlier release has opened it, which also
    /// leaves `process` empty.
    pub opened: Option<WallTime>,
    #[serde(flatten)]
    pub process: ClientProcess,
    /// The time at which it ended.
    pub ended: WallTime,
    /// The transaction that ended it.
    pub zxid: Zxid,
    #[serde(flatten)]
    pub cause: EndCause,
    /// The cause, in sentences for people.
    pub explanation: String,
    /// The number of ephemeral nodes that it lost, which include its grants and memberships.
    pub ephemerals: u32,
    /// The number of its requests that still waited.
    pub waits: u32,
    /// The paths of the first [`ENDED_PATHS_MAX`] of these nodes.
    pub paths: Vec<String>,
}

/// The reason why a session has ended.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(tag = "cause", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum EndCause {
    /// Its client closed it.
    #[default]
    Closed,
    /// A successor joined a group as its member, with its secret.
    Replaced,
    /// The leader received no heartbeat for longer than its timeout.
    Silent {
        /// The time since its last heartbeat, or since the leader's election if that was later.
        silent_ms: u64,
        connection: LastConnection,
        /// Whether an outage of the cluster delayed the expiry.
        delayed_by_outage: bool,
        /// The group whose failure detector delayed the expiry; empty for the default detector.
        delayed_by_detector: Option<String>,
    },
    /// An operator demanded its end.
    Operator {
        /// Whether it ended while its client could still have a lease.
        now: bool,
    },
    /// It did not release a revoked grant in time.
    Revoked { grant: String },
    /// The access document cut it off.
    CutOff { reason: String },
    /// It expired, and the cause is not given: the cluster was below feature level 2, or the session
    /// belongs to another identity.
    Expired,
}

/// The state of the connection to a silent client.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum LastConnection {
    /// The client has not reached this leader.
    Unknown,
    /// No server has reported its end.
    Open,
    /// It was lost, or the server closed it.
    Lost,
    /// The client closed it.
    Closed,
}

impl EndCause {
    /// Returns the value of `cause` in JSON.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Replaced => "replaced",
            Self::Silent { .. } => "silent",
            Self::Operator { .. } => "operator",
            Self::Revoked { .. } => "revoked",
            Self::CutOff { .. } => "cut-off",
            Self::Expired => "expired",
        }
    }

    /// Returns whether the session expired. Otherwise, a client closed it.
    #[must_use]
    pub const fn is_expiry(&self) -> bool {
        !matches!(self, Self::Closed | Self::Replaced)
    }

    /// Returns sentences for people.
    #[must_use]
    pub fn explain(&self) -> String {
        match self {
            Self::Closed => "Its client closed it.".to_owned(),
            Self::Replaced => "A successor took its place in a group, and closed it.".to_owned(),
            Self::Silent {
                silent_ms,
                connection,
                delayed_by_outage,
                delayed_by_detector,
            } => {
                let (seconds, tenths) = (silent_ms / 1000, silent_ms % 1000 / 100);
                let mut text = format!(
                    "It expired after {seconds}.{tenths} s without a heartbeat. {}",
                    connection.explain()
                );
                if *delayed_by_outage {
                    text.push_str(" An outage of the cluster delayed the expiry.");
                }
                match delayed_by_detector.as_deref() {
                    None => text,
                    Some("") => format!("{text} The default failure detector delayed the expiry."),
                    Some(group) => {
                        format!("{text} The failure detector of {group} delayed the expiry.")
                    }
                }
            }
            Self::Operator { now: false } => {
                "An operator let it expire, and it ended after its lease.".to_owned()
            }
            Self::Operator { now: true } => {
                "An operator ended it at once, while its client could still have a lease."
                    .to_owned()
            }
            Self::Revoked { grant } => {
                format!("It expired because it did not release the revoked grant {grant} in time.")
            }
            Self::CutOff { reason } => {
                format!("It expired because the access document cut it off: {reason}.")
            }
            Self::Expired => "It expired.".to_owned(),
        }
    }
}

impl LastConnection {
    const fn explain(self) -> &'static str {
        match self {
            Self::Unknown => "Its client had not reached the new leader.",
            Self::Open => {
                "Its connection seemed open, as after a crash, a long pause or a network fault."
            }
            Self::Lost => "Its connection was lost, and its client did not connect again.",
            Self::Closed => {
                "Its client closed the connection but not the session, as when a process exits."
            }
        }
    }
}

/// Cuts a text to [`ENDED_TEXT_BYTES_MAX`].
#[must_use]
pub fn shortened(text: &str) -> String {
    match text.split_at(text.floor_char_boundary(ENDED_TEXT_BYTES_MAX)) {
        (whole, "") => whole.to_owned(),
        (first, _) => format!("{first}…"),
    }
}

crate::compact_enum!(EndCause {
    1 = Closed,
    2 = Replaced,
    3 = Silent { silent_ms, connection, delayed_by_outage, delayed_by_detector },
    4 = Operator { now },
    5 = Revoked { grant },
    6 = CutOff { reason },
    7 = Expired,
});

crate::compact_enum!(LastConnection {
    1 = Unknown,
    2 = Open,
    3 = Lost,
    4 = Closed,
});
