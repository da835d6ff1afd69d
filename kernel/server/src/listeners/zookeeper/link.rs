//! The queue from execution to the gateway.

use std::sync::Arc;

use folkmoot_core::execution::ExecutionAction;
use folkmoot_proto::client::{ReadOutcome, ServerFrame};
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::zookeeper::{Found, ROOT};

use super::{ActionBatch, Shared};
use crate::listeners::{Listener, mailbox};

/// Counted for each action, change and entry of a list, in addition to its data.
const FIXED_BYTES: usize = 256;

pub(crate) struct GatewayLink {
    shared: Arc<Shared>,
    turns: mailbox::Sender<ActionBatch>,
    /// The actions of the present turn.
    turn: ActionBatch,
    /// The number of turns that were queued.
    sent: u64,
}

impl GatewayLink {
    pub(super) fn new(shared: Arc<Shared>, turns: mailbox::Sender<ActionBatch>) -> Self {
        Self {
            shared,
            turns,
            turn: ActionBatch::new(),
            sent: 0,
        }
    }
}

impl Listener for GatewayLink {
    fn subtree(&self) -> Option<&str> {
        Some(ROOT)
    }

    fn push(&mut self, action: ExecutionAction) {
        self.turn.push(action);
    }

    /// Most writes come from the clients of other servers, and no client of this one watches them.
    /// The caller handles these itself if the gateway is idle, which costs less than waking it.
    fn end_turn(&mut self) {
        if self.turn.is_empty() {
            return;
        }
        let turn = std::mem::take(&mut self.turn);
        if let Ok(mut state) = self.shared.state.try_lock()
            && state.turns == self.sent
            && turn.iter().all(|action| state.gateway.is_unwatched(action))
        {
            return state.handle(turn);
        }
        self.sent += 1;
        let bytes = turn.iter().map(|action| FIXED_BYTES + data_bytes(action));
        let bytes = bytes.sum();
        self.turns.send(turn, bytes);
    }
}

/// Returns the size of those parts of an action that can be large.
fn data_bytes(action: &ExecutionAction) -> usize {
    match action {
        ExecutionAction::NodesChanged { changes, .. } => changes
            .iter()
            .map(|change| FIXED_BYTES + change.path.len() + change.data.len())
            .sum(),
        ExecutionAction::ToStream { frame, .. } => match frame {
            ServerFrame::ReadReply {
                result: Ok(ReadOutcome::ZooKeeper(found)),
                ..
            } => match &**found {
                Found::Data(data, _) => data.as_ref().map_or(0, Vec::len),
                Found::Children(names, _) | Found::Paths(names) => names
                    .iter()
                    .map(|name| size_of_val(name) + name.len())
                    .sum(),
                Found::Acl { acl, .. } => FIXED_BYTES * acl.len(),
                Found::Stat(_) | Found::Count(_) => 0,
            },
            ServerFrame::Reply { reply, .. } | ServerFrame::Completion { reply, .. } => match reply
            {
                Ok(Outcome::Invoked(payload)) => payload.len(),
                _ => 0,
            },
            _ => 0,
        },
        _ => 0,
    }
}
