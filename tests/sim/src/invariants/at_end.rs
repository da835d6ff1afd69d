//! The checks at the end of a world. Each server's derived data equals a recount (rule R62), and its checkpoint
//! holds the state of its hash (rule R26), although it was copied in steps. The leader has finished
//! the work that was due when the clients became quiet.

use std::collections::BTreeSet;

use folkmoot_proto::{SessionId, Zxid};

use super::{Checks, endings};
use crate::server::Server;
use crate::violation::{Checked, violation};

/// The leader's work that was due when the clients became quiet.
#[derive(Debug, Default)]
pub(crate) struct Due {
    nodes: BTreeSet<(String, Zxid)>,
    sessions: Vec<SessionId>,
}

impl Due {
    pub(crate) fn of(checks: &Checks) -> Self {
        Self {
            nodes: checks.lives.overdue(&checks.oracle),
            sessions: endings::unfinished(&checks.oracle),
        }
    }

    pub(crate) fn check(&self, checks: &Checks) -> Checked {
        let now = Self::of(checks);
        if let Some(node) = self.nodes.intersection(&now.nodes).next() {
            return Err(violation!("lives", "{node:?} outlasts its life"));
        }
        match self.sessions.iter().find(|id| now.sessions.contains(id)) {
            Some(id) => Err(violation!("endings", "the end of session {id} has stalled")),
            None => Ok(()),
        }
    }
}

pub(crate) fn check_server(server: &mut Server) -> Checked {
    let id = server.id;
    let loaded = server.load_checkpoint();
    loaded.map_err(|reason| violation!("recovery", "the checkpoint of server {id}: {reason}"))?;
    let miscounts = server
        .real_engine()
        .map(|real| real.execution.state().miscounts());
    match miscounts.iter().flatten().next() {
        Some(miscount) => Err(violation!("recount", "on server {id}, {miscount}")),
        None => Ok(()),
    }
}
