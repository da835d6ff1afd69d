//! The servers that sessions are attached to. Consensus may delay the entries for all others
//! (decision 35).

use std::collections::BTreeMap;

use folkmoot_proto::{ServerId, SessionId};

use crate::state::{State, View};

/// A session counts from the execution of its attachment until its end is applied. Its server thus
/// receives both entries immediately.
#[derive(Debug, Default)]
pub(super) struct Attachments {
    servers: BTreeMap<SessionId, ServerId>,
    counts: BTreeMap<ServerId, usize>,
}

impl Attachments {
    pub(super) fn of(state: &State) -> Self {
        let mut attachments = Self::default();
        for id in state.sessions() {
            if let Some(session) = state.session(id) {
                attachments.attach(id, session.server);
            }
        }
        attachments
    }

    pub(super) fn attach(&mut self, session: SessionId, server: ServerId) {
        self.remove(session);
        self.servers.insert(session, server);
        *self.counts.entry(server).or_default() += 1;
    }

    pub(super) fn remove(&mut self, session: SessionId) {
        if let Some(server) = self.servers.remove(&session) {
            self.counts.entry(server).and_modify(|count| *count -= 1);
        }
    }

    /// Returns the servers of the cluster that have no session.
    pub(super) fn idle_servers(&self, state: &State) -> Vec<ServerId> {
        let servers = state.members().servers.iter().map(|member| member.id);
        let is_idle = |server: &ServerId| self.counts.get(server).is_none_or(|count| *count == 0);
        servers.filter(is_idle).collect()
    }
}
