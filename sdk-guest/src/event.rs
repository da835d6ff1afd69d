//! Events, which the kernel delivers to a recipe without a client's call.

use crate::ids::{LogTime, SessionId, Ticket};

/// An event. It is delivered until the handler succeeds, so the tree can have changed since it
/// occurred.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Event {
    /// A session that the mount follows has ended. The kernel has already deleted its ephemeral
    /// nodes.
    SessionClosed {
        /// The session that has ended.
        session: SessionId,
        /// The paths of its ephemeral nodes below the mount, relative to the mount.
        removed: Vec<String>,
    },
    /// The kernel has ended a wait, and its client has received the reason.
    WaitEnded {
        /// The ticket of the wait.
        ticket: Ticket,
        /// The session that was waiting.
        session: SessionId,
        /// The reason.
        cause: WaitEndCause,
        /// The memo from [`Outcome::Wait`](crate::operation::Outcome::Wait).
        memo: Vec<u8>,
    },
    /// A timer has fired.
    Timer {
        /// The name of the timer.
        name: String,
        /// The time for which it was set.
        due: LogTime,
        /// The payload with which it was set.
        payload: Vec<u8>,
    },
    /// Some events were lost, or a client has written to the mount's nodes: derive the current
    /// situation from the tree.
    Resync,
    /// The mount has another configuration or component. The instance already has the
    /// configuration. Grant what waits for it;
    /// [`FairQueue::settle_after`](crate::fair_queue::FairQueue::settle_after) does.
    ConfigurationChanged,
    /// A write of a client, for [`Event::changed_nodes`], a change for [`Event::is_outside_change`],
    /// or an event that this version of the SDK does not support. Ignore those that you do not know.
    Other {
        /// The kind of event, in kebab-case.
        kind: String,
        /// Details, as JSON.
        payload: Vec<u8>,
    },
}

/// The kind of the event about the writes of a client.
pub(crate) const NODES_CHANGED: &str = "nodes-changed";
/// The kind of the event about changes outside the mount.
const OUTSIDE_CHANGED: &str = "outside-changed";

impl Event {
    /// Returns whether this event reports changes of the paths or groups that the mount
    /// [reads outside](crate::capabilities::Outside), or of its permissions. [`Event::Resync`] can
    /// replace such an event.
    #[must_use]
    pub fn is_outside_change(&self) -> bool {
        matches!(self, Self::Other { kind, .. } if kind == OUTSIDE_CHANGED)
    }

    /// Returns the paths of the nodes that a client has created, set or deleted, relative to the
    /// mount. The list is empty for all other events. See
    /// [`Description::handles_changed_nodes`](crate::description::Description::handles_changed_nodes).
    #[must_use]
    pub fn changed_nodes(&self) -> Vec<String> {
        #[derive(serde::Deserialize)]
        struct Changed {
            paths: Vec<String>,
        }
        match self {
            Self::Other { kind, payload } if kind == NODES_CHANGED => {
                serde_json::from_slice(payload)
                    .map_or_else(|_| Vec::new(), |Changed { paths }| paths)
            }
            _ => Vec::new(),
        }
    }
}

/// The reason for which the kernel ended a wait.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum WaitEndCause {
    /// Its deadline has passed.
    Deadline,
    /// Its session has ended.
    SessionEnded,
    /// Its client has cancelled it.
    Cancelled,
    /// A reason that this version of the SDK does not support, in kebab-case.
    Other(String),
}
