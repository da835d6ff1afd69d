//! The result of reading audit logs.

use folkmoot_proto::{ClusterId, Zxid};
use serde::Serialize;

/// The ranges that are proved, and everything that is wrong.
#[derive(Clone, Debug, Default, Serialize)]
pub struct AuditVerdict {
    /// The log of each cluster. A restore begins another cluster.
    pub clusters: Vec<ProvedLog>,
    pub flaws: Vec<AuditFlaw>,
    /// Facts that are no flaws, such as the gaps of single servers.
    pub notes: Vec<String>,
}

/// The merged log of one cluster.
#[derive(Clone, Debug, Serialize)]
pub struct ProvedLog {
    pub cluster: ClusterId,
    /// The directories of its servers.
    pub directories: Vec<String>,
    pub lines: u64,
    /// The ranges in which every transaction has its line, and no file has a flaw.
    pub proved: Vec<ZxidRange>,
}

/// The zxids from `first` to `last`, with both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ZxidRange {
    pub first: Zxid,
    pub last: Zxid,
}

impl ZxidRange {
    /// Returns the zxids after `after`, up to `last`.
    pub(super) const fn after(after: Zxid, last: Zxid) -> Self {
        let first = Zxid(after.0.saturating_add(1));
        Self { first, last }
    }

    /// Returns the parts of this range outside the others.
    pub(super) fn without(mut self, mut others: Vec<Self>) -> Vec<Self> {
        others.retain(|other| other.first <= other.last);
        others.sort_unstable();
        let mut parts = Vec::new();
        for other in others {
            let last = self.last.min(Zxid(other.first.0.saturating_sub(1)));
            parts.push(Self { last, ..self });
            self.first = self.first.max(Zxid(other.last.0.saturating_add(1)));
        }
        parts.push(self);
        parts.retain(|part| part.first <= part.last);
        parts
    }
}

impl std::fmt::Display for ZxidRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.first == self.last {
            true => write!(f, "zxid {}", self.first),
            false => write!(f, "zxids {} to {}", self.first, self.last),
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct AuditFlaw {
    pub kind: FlawKind,
    pub message: String,
    /// The zxids that it can affect, if they are known.
    pub zxids: Option<ZxidRange>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FlawKind {
    /// No server has these lines.
    Missing,
    /// Servers have different lines for a zxid.
    Differing,
    Edited,
    Truncated,
    Removed,
    Unreadable,
}

impl AuditVerdict {
    pub(super) fn flaw(&mut self, kind: FlawKind, zxids: Option<ZxidRange>, message: String) {
        self.flaws.push(AuditFlaw {
            kind,
            message,
            zxids,
        });
    }
}
