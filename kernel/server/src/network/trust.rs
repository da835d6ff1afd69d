//! Compares the authorities of this server's ports with those of its peers (rule R81).

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::handshake::Version;
use folkmoot_proto::peer::PeerMessage;
use folkmoot_proto::trust::{PortTrust, TrustedAuthority};
use folkmoot_proto::{Digest, ServerId, Tick};

use crate::peers::dial::Peers;
use crate::problems::ProblemKind;
use crate::services::Services;

const REVIEW_EVERY_MS: u64 = 250;
/// The time for which a difference must last. Each server looks at its files every two seconds, so even
/// a change of all files at once makes them differ for a moment.
const LASTS_MS: u64 = 3000;
/// The authorities that the problem names. A bundle can have many.
const NAMED_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// The last report that the peers were sent.
    own: Vec<PortTrust>,
    peers: BTreeMap<ServerId, Vec<PortTrust>>,
    reviewed_at: Option<Tick>,
    differs_since: Option<Tick>,
}

impl Comparison {
    pub(super) fn received(&mut self, from: ServerId, ports: Vec<PortTrust>) {
        self.peers.insert(from, ports);
    }

    /// Returns the last report of a peer, unless that has been rolled back to an earlier release.
    pub(super) fn reported_by(&self, peer: ServerId, peers: &Peers) -> Vec<PortTrust> {
        let ports = self.peers.get(&peer).filter(|_| reports(peer, peers));
        ports.cloned().unwrap_or_default()
    }

    /// Sends the report again, on a peer's new stream.
    pub(super) fn greet(&self, peer: ServerId, peers: &Peers) {
        if reports(peer, peers) {
            peers.send(peer, &PeerMessage::Trust(self.own.clone()));
        }
    }

    /// Sends this server's report if it has changed, and updates the problem.
    pub(super) fn review(&mut self, now: Tick, peers: &Peers, services: &Services) {
        if (self.reviewed_at).is_some_and(|at| now.millis_since(at) < REVIEW_EVERY_MS) {
            return;
        }
        self.reviewed_at = Some(now);
        let own = services.trust.report();
        if own != self.own {
            peers.broadcast(Version::V6, &PeerMessage::Trust(own.clone()));
            self.own = own;
        }
        let problem = self.lasting_difference(now, |peer| reports(peer, peers));
        services.problems.update(ProblemKind::Trust, problem);
        services.trust.set_only_here(self.only_here(peers));
    }

    /// Returns the authorities whose clients no other server would accept while this one is down, each
    /// with the name of its port.
    fn only_here(&self, peers: &Peers) -> BTreeSet<(String, Digest)> {
        let mut only_here = BTreeSet::new();
        // A server of an earlier release does not report, and may accept them.
        if peers.has_any_before(Version::V6) {
            return only_here;
        }
        let reported = self.peers.iter().filter(|(peer, _)| reports(**peer, peers));
        let reported = Vec::from_iter(reported.flat_map(|(_, ports)| ports));
        for own in &self.own {
            let others = Vec::from_iter(reported.iter().filter(|it| it.port == own.port));
            // The others reload the files of their prefixes. A new prefix needs their restarts, which
            // must stay possible.
            let is_known = |own: &&TrustedAuthority| {
                let mut theirs = others.iter().flat_map(|port| &port.authorities);
                theirs.any(|it| it.prefix == own.prefix)
            };
            let reloaded = own.authorities.iter().filter(is_known);
            for TrustedAuthority { key, .. } in reloaded {
                // A port without authorities asks for no certificate.
                let refuses = |port: &PortTrust| {
                    let is_trusted = port.authorities.iter().any(|it| it.key == *key);
                    !is_trusted && !port.authorities.is_empty()
                };
                if !others.is_empty() && others.iter().all(|port| refuses(port)) {
                    only_here.insert((own.port.clone(), *key));
                }
            }
        }
        only_here
    }

    /// A server that is down can have other files by now, so only those that are connected count.
    fn lasting_difference(
        &mut self,
        now: Tick,
        is_connected: impl Fn(ServerId) -> bool,
    ) -> Option<String> {
        let Some(difference) = self.difference(is_connected) else {
            self.differs_since = None;
            return None;
        };
        let since = *self.differs_since.get_or_insert(now);
        (now.millis_since(since) >= LASTS_MS).then_some(difference)
    }

    /// Describes the authorities that this server trusts, and a peer does not. In the opposite case, that
    /// peer reports the difference.
    fn difference(&self, is_connected: impl Fn(ServerId) -> bool) -> Option<String> {
        let mut missing: BTreeMap<&TrustedAuthority, Missing<'_>> = BTreeMap::new();
        for (peer, ports) in self.peers.iter().filter(|(peer, _)| is_connected(**peer)) {
            for own in &self.own {
                // Not every server needs a ZooKeeper port.
                let Some(theirs) = ports.iter().find(|it| it.port == own.port) else {
                    continue;
                };
                for authority in &own.authorities {
                    if !theirs.authorities.contains(authority) {
                        let missing = missing.entry(authority).or_default();
                        missing.servers.insert(*peer);
                        missing.ports.insert(&own.port);
                        missing.is_used |= own.issuers.contains(&authority.key);
                    }
                }
            }
        }
        let named = missing.iter().take(NAMED_MAX);
        let named = Vec::from_iter(named.map(|(authority, missing)| missing.describe(authority)));
        (!named.is_empty()).then(|| {
            let named = named.join("; ");
            format!("this server trusts {named}: give all servers the same CAs")
        })
    }
}

/// The places at which an authority is not trusted.
#[derive(Default)]
struct Missing<'a> {
    servers: BTreeSet<ServerId>,
    ports: BTreeSet<&'a str>,
    /// Whether it has issued the certificate of a client of this server.
    is_used: bool,
}

impl Missing<'_> {
    fn describe(&self, authority: &TrustedAuthority) -> String {
        let key = authority.key.to_string();
        let setting = match &authority.prefix {
            Some(prefix) => format!("tls.client_authority for {prefix}"),
            None if self.ports.iter().eq(&["zookeeper"]) => "zookeeper.tls.ca".to_owned(),
            None if self.ports.contains("zookeeper") => "tls.ca and zookeeper.tls.ca".to_owned(),
            None => "tls.ca".to_owned(),
        };
        let usage = match self.is_used {
            true => ", used by connected clients",
            false => "",
        };
        let servers = Vec::from_iter(self.servers.iter().map(ServerId::to_string));
        let others = match &servers[..] {
            [one] => format!("server {one} does not"),
            all => format!("servers {} do not", all.join(", ")),
        };
        format!("the CA {key:.12} ({setting}{usage}), but {others}")
    }
}

/// Returns whether a peer is connected, and of a release that reports its authorities.
fn reports(peer: ServerId, peers: &Peers) -> bool {
    peers.version(peer) >= Some(Version::V6)
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::Digest;

    use super::*;

    fn port(name: &str, keys: &[u8]) -> PortTrust {
        let authority = |key: &u8| TrustedAuthority::new(Digest([*key; 32]), None);
        let mut trust = PortTrust::default();
        trust.port = name.to_owned();
        trust.authorities = keys.iter().map(authority).collect();
        trust
    }

    fn compare(own: Vec<PortTrust>, theirs: Vec<PortTrust>) -> Comparison {
        Comparison {
            own,
            peers: BTreeMap::from([(ServerId(2), theirs)]),
            ..Comparison::default()
        }
    }

    #[test]
    fn r81_the_server_that_trusts_more_reports_the_difference() {
        let difference = |own, theirs| compare(own, theirs).difference(|_| true);
        let [one, both] = [&[1][..], &[1, 2]].map(|keys| vec![port("client", keys)]);
        assert_eq!(
            difference(both.clone(), one.clone()).unwrap(),
            "this server trusts the CA 020202020202 (tls.ca), but server 2 does not: give all \
             servers the same CAs"
        );
        assert_eq!(difference(one.clone(), both), None);
        let gateway = |keys| [one.clone(), vec![port("zookeeper", keys)]].concat();
        assert_eq!(difference(gateway(&[3]), one.clone()), None);
        let found = difference(gateway(&[1]), gateway(&[3])).unwrap();
        assert!(found.contains("(zookeeper.tls.ca)"), "{found}");
    }

    #[test]
    fn r81_a_difference_counts_once_it_has_lasted_with_a_connected_peer() {
        let mut comparison = compare(vec![port("peer", &[1, 2])], vec![port("peer", &[1])]);
        for (millis, is_connected, is_problem) in [
            (0, true, false),
            (LASTS_MS - 1, true, false),
            (LASTS_MS, true, true),
            (LASTS_MS + 1, false, false),
            (LASTS_MS + 2, true, false),
        ] {
            let now = Tick::ZERO.plus_millis(millis);
            let found = comparison.lasting_difference(now, |_| is_connected);
            assert_eq!(found.is_some(), is_problem, "{millis}");
        }
    }
}
