//! The pieces into which the leader's work is divided, so that a bug costs only one (rule R63).

use core::fmt;

use folkmoot_proto::group::group_path;
use folkmoot_proto::zookeeper::Life;
use folkmoot_proto::{MapId, MountId, RequestId, SessionId, Ticket};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::state::View;

/// A piece of the leader's work. Its JSON is the value of a node below `/folkmoot/suspended`.
///
/// A variant without fields is a whole part of the leader, apart from the pieces that it names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "work", rename_all = "kebab-case")]
pub enum Work {
    Request {
        session: SessionId,
        id: RequestId,
    },
    /// The opening or attachment of a session, the announcement of a control request, or the read of
    /// a recording. It has no reply in the log, and is never suspended.
    Connection,
    /// The expiry of a session, or a step of its end.
    SessionEnd {
        session: SessionId,
    },
    /// The delivery of a mount's events.
    Events {
        mount: MountId,
    },
    /// The end of a wait, by its deadline, an examination or a policy.
    Wait {
        ticket: Ticket,
    },
    Timer {
        mount: MountId,
        name: String,
    },
    Deadlines,
    PolicyRequests,
    /// The deletion of a container, or of a node with a time to live.
    Node {
        path: String,
    },
    Nodes,
    /// The controller of a partition map.
    Map {
        map: MapId,
    },
    Maps,
    /// The steps that create and delete large maps.
    HiddenMaps,
    /// The removal of a group's members that are gone.
    Members {
        group: String,
    },
    Retention,
    Uploads,
    Servers,
    FailureDetection,
    /// The comparisons of plugins.
    Inspection,
    Suspensions,
    /// The events about changes outside mounts.
    OutsideChanges,
}

impl Work {
    /// Returns the name of its node, such as `timer-5c1f2a90e3b7d644`.
    #[must_use]
    pub fn name(&self) -> String {
        let json = serde_json::to_value(self).unwrap_or_default();
        let kind = json.get("work").and_then(|kind| kind.as_str());
        let hash = xxh3_64(self.to_string().as_bytes());
        format!("{}-{hash:016x}", kind.unwrap_or_default())
    }

    /// Returns whether the thing on which it works still exists.
    pub(crate) fn has_subject(&self, view: &impl View) -> bool {
        match self {
            Self::Request { session, id } => {
                (view.session(*session)).is_some_and(|session| session.last_id < *id)
            }
            Self::SessionEnd { session } => view.session(*session).is_some(),
            Self::Events { mount } => view.mount(*mount).is_some(),
            Self::Wait { ticket } => view.wait(*ticket).is_some(),
            Self::Timer { mount, name } => view.timer(*mount, name).is_some(),
            Self::Node { path } => {
                (view.attributes(path)).is_some_and(|of| of.life != Life::Unlimited)
            }
            Self::Map { map } => view.map(*map).is_some(),
            Self::Members { group } => view.node(&group_path(group)).is_some(),
            _ => true,
        }
    }
}

/// Writes the JSON.
impl fmt::Display for Work {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}
