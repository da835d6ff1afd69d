//! Publishes the state of consensus for the monitor.

use std::time::Duration;

use folkmoot_proto::servers::{ServerRecord, ServerRole};
use folkmoot_proto::{Term, Tick};
use folkmoot_replication::clock::ActiveClock;
use folkmoot_replication::consensus::{Consensus, PeerProgress};
use folkmoot_replication::health::Health;

use super::operator::role;
use crate::metrics::{Metrics, Peer, Replication};
use crate::peers::LocalServer;

/// The time between two updates, in milliseconds.
const UPDATE_MS: u64 = 100;

#[derive(Debug)]
pub(super) struct Publisher {
    metrics: Metrics,
    due: Tick,
    /// The last term with a leader, and the time since which that leader is known.
    led: Option<(Term, Tick)>,
}

impl Publisher {
    pub(super) fn new(metrics: Metrics) -> Self {
        Self {
            metrics,
            due: Tick::ZERO,
            led: None,
        }
    }

    pub(super) fn end_turn(
        &mut self,
        clock: &ActiveClock,
        consensus: &Consensus,
        health: &Health,
        own: &LocalServer,
    ) {
        let now = clock.real();
        if now < self.due {
            return;
        }
        self.due = now.plus_millis(UPDATE_MS);
        let (status, servers) = (consensus.status(), consensus.servers());
        let is_new = status.leader.is_some() && self.led.is_none_or(|led| led.0 != status.term);
        let has_changed = is_new && self.led.replace((status.term, now)).is_some();
        let led_ms = self.led.map_or(0, |(_, since)| now.millis_since(since));
        let peer = |peer: &PeerProgress| Peer {
            server: peer.server,
            silence: Duration::from_millis(peer.last_contact_ms.unwrap_or(led_ms)),
            lag_entries: status.commit_index.0.saturating_sub(peer.match_index.0),
        };
        let serves = |record: &ServerRecord| {
            // Until the servers name this data directory, the role is that of its predecessor.
            let is_own = (record.incarnation).is_none_or(|named| named == own.incarnation);
            let votes = record.role.is_voter() && status.may_vote;
            is_own && (votes || record.role == ServerRole::Observer)
        };
        let committed = consensus.committed_servers();
        let with_role = |role| servers.servers.iter().filter(|of| of.role == role).count();
        let [learners, observers] = [ServerRole::Learner, ServerRole::Observer].map(with_role);
        let replication = Replication {
            role: role(&status),
            has_leader: status.leader.is_some(),
            is_admitted: committed
                .and_then(|of| of.get(own.server))
                .is_some_and(serves),
            term: status.term,
            last_index: status.last_index,
            commit_index: status.commit_index,
            feature_level: servers.feature_level(),
            servers: [
                ("voter", servers.servers.len() - learners - observers),
                ("learner", learners),
                ("observer", observers),
            ],
            failures_survived: health.failures_survived(clock.now(), consensus),
            peers: status.peers.iter().map(peer).collect(),
        };
        let mut figures = self.metrics.figures();
        figures.network_turned = Some(now);
        figures.leader_changes += u64::from(has_changed);
        figures.replication = Some(replication);
    }
}
