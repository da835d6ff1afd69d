//! The links between servers: whose messages arrive where (rule R72).

use std::collections::BTreeMap;

use folkmoot_proto::servers::{ServerRole, Servers};
use folkmoot_proto::{ServerId, Tick};

use crate::mutation::{self, Mutation};

/// The silence after which a link is missing. A peer sends eight reports in this time.
const LINK_LASTS_MS: u64 = 2000;
/// The further time after which that is a problem. A peer that has started connects sooner.
const PROBLEM_AFTER_MS: u64 = 5000;

#[derive(Debug, Default)]
pub struct Links {
    /// The time of each peer's last message.
    received: BTreeMap<ServerId, Tick>,
    /// The last links that each peer has reported.
    reported: BTreeMap<ServerId, (Tick, Vec<ServerId>)>,
    missing_since: BTreeMap<ServerId, Tick>,
    /// The last time at which the messages of a peer began to arrive.
    linked_at: Option<Tick>,
}

fn is_recent(at: Tick, now: Tick) -> bool {
    now.millis_since(at) < LINK_LASTS_MS || mutation::is_on(Mutation::LinksLastForever)
}

impl Links {
    /// Records a sign of life from a peer.
    pub fn received(&mut self, peer: ServerId, now: Tick) {
        let before = self.received.insert(peer, now);
        if before.is_none_or(|at| !is_recent(at, now)) {
            self.linked_at = Some(now);
        }
    }

    /// Returns whether a peer is so new that it can still be connecting to the others.
    pub(super) fn are_forming(&self, now: Tick) -> bool {
        self.linked_at
            .is_some_and(|at| now.millis_since(at) < PROBLEM_AFTER_MS)
    }

    pub(super) fn record(&mut self, peer: ServerId, links: Vec<ServerId>, now: Tick) {
        self.reported.insert(peer, (now, links));
    }

    /// Returns the peers whose messages arrive at this server.
    #[must_use]
    pub fn own(&self, now: Tick) -> Vec<ServerId> {
        let recent = self.received.iter().filter(|(_, at)| is_recent(**at, now));
        recent.map(|(peer, _)| *peer).collect()
    }

    /// Returns the same for a peer, if it has reported that recently.
    #[must_use]
    pub fn reported_by(&self, peer: ServerId, now: Tick) -> Option<Vec<ServerId>> {
        let (at, links) = self.reported.get(&peer)?;
        is_recent(*at, now).then(|| links.clone())
    }

    /// Returns the peers whose messages have long arrived only at other servers. A peer that reaches no
    /// server may be down, which the leader reports.
    pub fn review(&mut self, own: ServerId, servers: &Servers, now: Tick) -> Vec<ServerId> {
        let can_lead = |id: ServerId| {
            servers
                .get(id)
                .is_some_and(|it| it.role != ServerRole::Observer)
        };
        let is_needed = |id: ServerId| id != own && (can_lead(id) || can_lead(own));
        let runs = |id: ServerId| {
            let mut reports = self.reported.values();
            reports.any(|(at, links)| is_recent(*at, now) && links.contains(&id))
        };
        let (linked, all) = (self.own(now), servers.servers.iter().map(|it| it.id));
        let missing = all.filter(|id| is_needed(*id) && !linked.contains(id) && runs(*id));
        let since = |id: ServerId| (id, self.missing_since.get(&id).copied().unwrap_or(now));
        let missing = BTreeMap::from_iter(missing.map(since));
        self.missing_since = missing;
        let lasting = self.missing_since.iter();
        let lasting = lasting.filter(|(_, since)| now.millis_since(**since) >= PROBLEM_AFTER_MS);
        lasting.map(|(peer, _)| *peer).collect()
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::servers::ServerRecord;

    use super::*;

    #[test]
    fn r72_only_a_lasting_cut_from_a_running_peer_is_a_problem() {
        let record = |id| ServerRecord {
            id: ServerId(id),
            peer_address: String::new(),
            client_address: String::new(),
            role: ServerRole::Voter,
            incarnation: None,
            replaces: None,
        };
        let mut servers = Servers::default();
        servers.servers.extend((1..=4).map(record));
        let mut links = Links::default();
        // Server 3 reaches server 2, and server 4 is down.
        let mut review = |millis, sender| {
            let now = Tick::ZERO.plus_millis(millis);
            links.received(ServerId(sender), now);
            links.record(ServerId(2), vec![ServerId(1), ServerId(3)], now);
            links.review(ServerId(1), &servers, now)
        };
        assert!(review(0, 2).is_empty());
        assert!(review(PROBLEM_AFTER_MS - 1, 2).is_empty());
        assert_eq!(review(PROBLEM_AFTER_MS, 2), [ServerId(3)]);
        assert!(review(PROBLEM_AFTER_MS + 1, 3).is_empty());
        assert!(links.are_forming(Tick::ZERO.plus_millis(2 * PROBLEM_AFTER_MS)));
        assert!(!links.are_forming(Tick::ZERO.plus_millis(2 * PROBLEM_AFTER_MS + 1)));
    }
}
