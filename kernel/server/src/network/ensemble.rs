//! The state of the other servers, which the network stage publishes for ZooKeeper's monitors, and the
//! last elections.

use folkmoot_proto::{LogIndex, ServerId, Tick};
use folkmoot_replication::consensus::Consensus;

use crate::views::{Elections, EnsembleView};

/// The time between two updates under one leader, in milliseconds.
const UPDATE_MS: u64 = 100;

/// The writer of an [`EnsembleView`].
#[derive(Debug)]
pub(super) struct Publisher {
    view: EnsembleView,
    elections: Elections,
    /// Since when this server has had no leader.
    lost_at: Option<Tick>,
    election_timeout_ms: u64,
    leader: Option<ServerId>,
    update_at: Tick,
    /// A server keeps up if it has the first of these committed entries. The second replaces it once
    /// it is an election timeout old, so that entries on their way do not count as a lag.
    committed: (LogIndex, LogIndex),
    replace_at: Tick,
}

impl Publisher {
    pub(super) fn new(view: EnsembleView, elections: Elections, election_timeout_ms: u64) -> Self {
        Self {
            view,
            elections,
            lost_at: None,
            election_timeout_ms,
            leader: None,
            update_at: Tick::default(),
            committed: Default::default(),
            replace_at: Tick::default(),
        }
    }

    pub(super) fn update(&mut self, consensus: &Consensus, now: Tick) {
        let leader = consensus.leader();
        let has_changed = std::mem::replace(&mut self.leader, leader) != leader;
        if !has_changed && now < self.update_at {
            return;
        }
        self.update_at = now.plus_millis(UPDATE_MS);
        let status = consensus.status();
        match leader {
            Some(leader) => {
                let leaderless_ms = self.lost_at.take().map_or(0, |at| now.millis_since(at));
                self.elections.observe(status.term, leader, leaderless_ms);
            }
            None => _ = self.lost_at.get_or_insert(now),
        }
        if now >= self.replace_at {
            self.replace_at = now.plus_millis(self.election_timeout_ms);
            self.committed = (self.committed.1, status.commit_index);
        }
        let connected = status.peers.iter().filter(|peer| peer.is_up);
        let synced = (connected.clone()).filter(|peer| peer.match_index >= self.committed.0);
        let mut ensemble = self.view.edit();
        ensemble.connected = connected.map(|peer| peer.server).collect();
        ensemble.synced = synced.map(|peer| peer.server).collect();
        ensemble.servers.clone_from(&consensus.servers().servers);
        if has_changed {
            ensemble.leader_changed = now;
        }
    }
}
