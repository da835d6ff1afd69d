//! Fewer appends to voters without sessions (decision 35). Such a server has no client to answer, so
//! it can receive and sync the entries of several milliseconds together.

use folkmoot_proto::{LogIndex, ServerId};

use super::log_view::before;
use super::progress::{Progress, ProgressState};
use super::{Consensus, RoleState};

/// The time within which the other voters must acknowledge entries, in milliseconds. A voter that is
/// far away or has a slow disk would otherwise delay every commit.
const PROMPT_MS: u64 = 2;

impl Consensus {
    /// Decides which of the `idle` servers receive the new entry at `index` later. All other peers
    /// receive it immediately, together with the entries that were deferred before.
    pub(super) fn defer_appends(&mut self, index: LogIndex, idle: &[ServerId]) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        let is_prompt =
            |peer: &Progress| peer.counted_index == before(index) && peer.latency_ms < PROMPT_MS;
        let latest = self.configurations.latest();
        let has_quorum = latest.has_quorum(|server| {
            server == self.config.server
                || (!idle.contains(&server) && leader.peers.get(&server).is_some_and(is_prompt))
        });
        let until = self.now.plus_millis(self.config.deferral_ms);
        for (server, peer) in &mut leader.peers {
            if !(has_quorum && idle.contains(server) && latest.is_voter(*server)) {
                peer.deferred_until = None;
            } else if peer.state == ProgressState::Replicate && peer.next_index == index {
                // This excludes a peer that is catching up, and one whose deferral has begun.
                peer.deferred_until = Some(until);
            }
        }
    }

    /// Sends the deferred entries if they are due.
    pub(super) fn end_due_deferrals(&mut self) {
        if let RoleState::Leader(leader) = &self.role
            && leader.deferred_until().is_some_and(|due| due <= self.now)
        {
            self.end_deferrals();
        }
    }

    /// Sends all peers the entries that they lack, including the deferred ones.
    pub(super) fn end_deferrals(&mut self) {
        if let RoleState::Leader(leader) = &mut self.role {
            for peer in leader.peers.values_mut() {
                peer.deferred_until = None;
            }
        }
        self.send_appends_to_all();
    }
}
