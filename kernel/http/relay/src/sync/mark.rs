//! The progress of wishes and watches. The client carries it, so that any server can continue.
//!
//! During an upgrade, a mark passes between releases. So never rename a key, and give a new one a default.

use folkmoot_proto::{RequestId, Ticket, Zxid};
use serde::{Deserialize, Serialize};

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The progress of a wish. A false one can only make its own session send other writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mark {
    pub(super) phase: Phase,
    /// The grants that are not released yet. A hold that waits or asks again has the one that it has met.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) grants: Vec<Receipt>,
    /// The wait that the last step has begun.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) wait: Option<Wait>,
    /// The results of ended waits, which the cluster keeps until they are acknowledged (rule R11).
    #[serde(skip_serializing_if = "is_default")]
    pub(super) results: Vec<Ticket>,
    /// The replies that have given the first grant to other holds too. A reentrant lock needs a release for each.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) repeats: u32,
    /// The pause before the next step.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) pause: Option<Timer>,
    /// The time limit of a hold that waits for another one.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) patience: Option<Timer>,
    /// The temporary refusals in a row.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) failures: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) omits_outcome: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) is_revoked: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) is_lost: bool,
    /// The transaction of a member's join.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) joined: Zxid,
    /// It is earlier than the join if the session had the member before.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) incarnation: Option<Zxid>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) listed: Option<Listed>,
    /// Whether the last heartbeat could not list the partitions, for lack of a right or a lease.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) is_refused: bool,
}

impl Mark {
    /// Returns whether the wish's first step has no reply yet.
    #[must_use]
    pub fn is_unbegun(&self) -> bool {
        self.phase == Phase::New && self.wait.is_none()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Phase {
    /// The write, the call or the join has no result yet.
    #[default]
    New,
    Held,
    /// Another hold has the grant or is ahead in line for it, and must end first.
    Repeated,
    /// The hold has ended, but its [`Mark::repeats`] are not released yet.
    Surplus,
    Over,
}

/// A grant as recipes describe it. Its guard is relative to the mount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Receipt {
    pub(super) token: Zxid,
    pub(super) guard: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Wait {
    pub(super) request: RequestId,
    pub(super) ticket: Ticket,
    pub(super) is_cancelled: bool,
}

/// A duration on the servers' wall clocks, in milliseconds. No lease depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Timer {
    pub(super) began: u64,
    pub(super) lasts: u64,
}

impl Timer {
    /// Returns the remaining time. A clock that is far behind ends the timer early, and not hours late.
    pub(super) fn left(self, clock_ms: u64) -> u64 {
        self.lasts.saturating_sub(self.began.abs_diff(clock_ms))
    }
}

/// Identifies a list of a member's partitions. It is the same at all servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Listed {
    pub(crate) layout: Zxid,
    /// The sum of the hashes of the entries.
    pub(crate) sum: u64,
    /// Present if the list has followers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) min_replicas: Option<u32>,
}

/// The progress of a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WatchMark {
    #[default]
    New,
    /// The watch has missed changes, and needs another snapshot.
    Reset,
    /// The client has the nodes up to a path, from pages with the zxids `first` to `latest`.
    Paging {
        after: String,
        first: Zxid,
        latest: Zxid,
    },
    /// The client has all pages, and the changes up to `at`. Its copy is consistent at `latest`.
    Mending { at: Zxid, latest: Zxid },
    /// The client has all changes up to `at`.
    Following { at: Zxid, is_behind: bool },
}

impl WatchMark {
    /// Returns the transaction as of which the client's copy is complete.
    #[must_use]
    pub fn position(&self) -> Option<Zxid> {
        match *self {
            Self::Following { at, .. } => Some(at),
            _ => None,
        }
    }

    /// Returns whether the server may already have further changes.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        !matches!(
            self,
            Self::Following {
                is_behind: false,
                ..
            }
        )
    }
}
