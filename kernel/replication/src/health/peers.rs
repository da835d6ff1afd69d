//! The last signs and reports of the other servers.

use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::peer::{Fitness, Latencies, PeerMessage};
use folkmoot_proto::{LogIndex, ServerId, Tick};

use super::{FAULT_MS, Links, Report, WELL_MS};

/// The time after which a report no longer counts, and a peer is silent.
const REPORT_LASTS_MS: u64 = 800;
/// A peer before protocol 6 reports no round trip. It counts as quick, or a late leader would never give way
/// during an upgrade.
const UNKNOWN_ROUND_TRIP_MS: Option<u64> = Some(0);
/// The time after a refused packet in which a peer is not silent. Dialling it causes further ones.
pub(super) const ENDED_LASTS_MS: u64 = 5000;
/// The positions of peers that are kept until this server reaches them.
const MARKS_MAX: usize = 16;

#[derive(Clone, Copy, Debug)]
enum Peer {
    /// Its last message, and its last report. Protocol 3 has no reports.
    Heard(Tick, Option<(Tick, Report)>),
    /// Its host has refused a packet then, so it had no process.
    Ended(Tick),
}

#[derive(Debug, Default)]
pub struct Peers {
    pub links: Links,
    peers: BTreeMap<ServerId, Peer>,
    /// The entries that peers had committed, and when, oldest first.
    marks: VecDeque<(LogIndex, Tick)>,
}

/// Returns the latencies of a peer that reports only an upper limit of its delay. They let it take over
/// from a leader that hangs, but not from one that is slow.
fn estimate(delay_ms: Option<u64>) -> Latencies {
    Latencies {
        delay_ms,
        latest_ms: delay_ms.unwrap_or(FAULT_MS),
        mean_ms: FAULT_MS,
        spike_ms: 0,
    }
}

impl Peers {
    /// Records any message of a peer.
    pub fn received(&mut self, peer: ServerId, message: &PeerMessage, now: Tick) {
        self.links.received(peer, now);
        let (fitness, latencies, round_trip_ms) = match (message, self.peers.get_mut(&peer)) {
            (PeerMessage::HealthReport(report), _) => {
                self.links.record(peer, report.links.clone(), now);
                (report.fitness, report.latencies, report.round_trip_ms)
            }
            (PeerMessage::Health(report), _) => {
                self.links.record(peer, report.2.clone(), now);
                (report.0, report.1, UNKNOWN_ROUND_TRIP_MS)
            }
            (&PeerMessage::Fitness(it), _) => {
                let delay_ms = if it.is_well { 0 } else { WELL_MS };
                (
                    it,
                    estimate(it.serves.then_some(delay_ms)),
                    UNKNOWN_ROUND_TRIP_MS,
                )
            }
            (_, Some(Peer::Heard(at, _))) => {
                *at = now;
                return;
            }
            _ => {
                self.peers.insert(peer, Peer::Heard(now, None));
                return;
            }
        };
        let report = Report {
            fitness,
            latencies,
            round_trip_ms,
        };
        self.peers
            .insert(peer, Peer::Heard(now, Some((now, report))));
        if self.marks.back().is_none_or(|last| last.0 < fitness.commit) {
            // The last one keeps its time, or a server that is far behind would seem close.
            let is_full = self.marks.len() == MARKS_MAX;
            let last = self.marks.pop_back_if(|_| is_full);
            self.marks
                .push_back((fitness.commit, last.map_or(now, |(_, at)| at)));
        }
    }

    /// Records that a peer has no process.
    pub fn ended(&mut self, peer: ServerId, now: Tick) {
        self.peers.insert(peer, Peer::Ended(now));
    }

    fn report(&self, peer: ServerId, now: Tick) -> Option<Report> {
        let Peer::Heard(_, Some((at, report))) = *self.peers.get(&peer)? else {
            return None;
        };
        (now.millis_since(at) < REPORT_LASTS_MS).then_some(report)
    }

    /// Returns the last report of a peer, unless it is too old.
    #[must_use]
    pub fn fitness(&self, peer: ServerId, now: Tick) -> Option<Fitness> {
        self.report(peer, now).map(|it| it.fitness)
    }

    pub(super) fn round_trip_ms(&self, peer: ServerId, now: Tick) -> Option<u64> {
        self.report(peer, now)?.round_trip_ms
    }

    pub(super) fn reports(&self, now: Tick) -> impl Iterator<Item = Report> {
        (self.peers.keys()).filter_map(move |peer| self.report(*peer, now))
    }

    #[must_use]
    pub fn any_serves(&self, now: Tick) -> bool {
        self.reports(now).any(|it| it.fitness.serves)
    }

    /// Returns whether one of the last reports since a time passes a test. They age only against each
    /// other, because a server that stalls reads few of them.
    pub(super) fn any_last(&self, since: Tick, test: impl Fn(Fitness) -> bool) -> bool {
        let all = self.peers.values().filter_map(|peer| match *peer {
            Peer::Heard(_, report) => report.filter(|(at, _)| *at >= since),
            Peer::Ended(_) => None,
        });
        let newest = all.clone().fold(since, |newest, (at, _)| newest.max(at));
        let mut last = all.filter(|(at, _)| newest.millis_since(*at) < REPORT_LASTS_MS);
        last.any(|(_, report)| test(report.fitness))
    }

    fn lacks_reports(&self, peer: ServerId, now: Tick) -> bool {
        let peer = self.peers.get(&peer);
        matches!(peer, Some(Peer::Heard(at, None)) if now.millis_since(*at) < REPORT_LASTS_MS)
    }

    pub(super) fn any_lacks_reports(&self, now: Tick) -> bool {
        self.peers.keys().any(|peer| self.lacks_reports(*peer, now))
    }

    /// Returns none for a silent peer.
    pub(super) fn latencies(&self, peer: ServerId, now: Tick) -> Option<Latencies> {
        let reported = self.report(peer, now).map(|it| it.latencies);
        reported.or_else(|| self.lacks_reports(peer, now).then(|| estimate(Some(0))))
    }

    /// Returns whether a peer may run, out of this server's reach.
    pub(super) fn is_silent(&self, peer: ServerId, now: Tick) -> bool {
        match self.peers.get(&peer) {
            Some(Peer::Heard(at, _)) => now.millis_since(*at) >= REPORT_LASTS_MS,
            Some(Peer::Ended(at)) => now.millis_since(*at) >= ENDED_LASTS_MS,
            None => true,
        }
    }

    /// Returns since when a peer has committed more than this server has applied.
    pub(super) fn ahead_since(&mut self, applied: LogIndex, now: Tick) -> Option<Tick> {
        let has_peer = self.reports(now).next().is_some();
        self.marks.retain(|(index, _)| has_peer && *index > applied);
        self.marks.front().map(|(_, at)| *at)
    }
}
