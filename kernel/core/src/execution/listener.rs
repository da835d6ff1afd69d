//! Listeners: the parts of a server that serve clients, each with a protocol of its own.
//!
//! Execution treats them alike. Each listener has its own range of ids for streams and connections,
//! so that an id shows where an action goes.

use std::sync::Arc;

use folkmoot_proto::Zxid;
use folkmoot_proto::access::Access;

use super::context::Context;
use super::{ExecutionAction, StreamId};
use crate::state::{NodeChange, State, View, is_within};

/// The number of bits of an id that a listener chooses. The others name the listener.
const OWN_BITS: u32 = u64::BITS - u8::BITS;

/// The number of a listener within its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ListenerId(pub u8);

impl ListenerId {
    /// Returns the first of the listener's 2⁵⁶ ids for streams and connections.
    #[must_use]
    pub const fn first_id(self) -> u64 {
        (self.0 as u64) << OWN_BITS
    }

    const fn owning(id: u64) -> Self {
        Self((id >> OWN_BITS) as u8)
    }
}

/// The part of a server that carries out an action of execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipient {
    Listener(ListenerId),
    AllListeners,
    /// The action does not concern clients.
    Server,
}

impl ExecutionAction {
    #[must_use]
    pub const fn recipient(&self) -> Recipient {
        match self {
            Self::ToStream { stream, .. }
            | Self::CloseStream { stream }
            | Self::Resuming { stream, .. } => Recipient::Listener(ListenerId::owning(stream.0)),
            Self::ToControl { connection, .. } => {
                Recipient::Listener(ListenerId::owning(connection.0))
            }
            Self::NodesChanged { listener, .. } | Self::AccessChanged { listener, .. } => {
                Recipient::Listener(*listener)
            }
            Self::ToAllControls { .. } => Recipient::AllListeners,
            _ => Recipient::Server,
        }
    }
}

/// The listeners that get the changes of nodes, each with the path of its subtree.
#[derive(Debug)]
pub(super) struct Subscriptions {
    subtrees: Vec<(ListenerId, String)>,
    /// The document of the last applied entry.
    access: Option<Arc<Access>>,
}

impl Subscriptions {
    pub(super) fn new(state: &State) -> Self {
        Self {
            subtrees: Vec::new(),
            access: state.access().cloned(),
        }
    }

    /// Takes over the subscriptions to a state that a snapshot has replaced.
    pub(super) fn continue_after(&mut self, former: &Self) {
        self.subtrees.clone_from(&former.subtrees);
    }

    pub(super) fn add(&mut self, listener: ListenerId, subtree: &str) {
        self.subtrees.push((listener, subtree.to_owned()));
    }

    pub(super) fn report_resuming(&self, cx: &mut Context, stream: StreamId, timeout_ms: u32) {
        if self
            .subtrees
            .iter()
            .any(|(listener, _)| *listener == ListenerId::owning(stream.0))
        {
            cx.act(ExecutionAction::Resuming { stream, timeout_ms });
        }
    }

    /// Reports the document of an entry that has changed it.
    pub(super) fn report_access(&mut self, cx: &mut Context) {
        let former = core::mem::replace(&mut self.access, cx.state().access().cloned());
        for &(listener, _) in &self.subtrees {
            cx.act(ExecutionAction::AccessChanged {
                listener,
                former: former.clone(),
                access: self.access.clone(),
            });
        }
    }

    /// Reports the changes of a transaction.
    pub(super) fn report(&self, cx: &mut Context, zxid: Zxid, mut all: Vec<NodeChange>) {
        for (number, &(listener, ref subtree)) in (1..).zip(&self.subtrees) {
            // The last listener, which is usually the only one, needs no copy.
            let mut changes = match number == self.subtrees.len() {
                true => core::mem::take(&mut all),
                false => all.clone(),
            };
            changes.retain(|change| is_within(&change.path, subtree));
            if !changes.is_empty() {
                let access = cx.state().access().cloned();
                cx.act(ExecutionAction::NodesChanged {
                    listener,
                    zxid,
                    changes,
                    access,
                });
            }
        }
    }
}
