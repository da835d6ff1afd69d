//! Admission of servers with an empty log (rule R21).
//!
//! An empty data directory may belong to a server of a new cluster, or to a server that lost its
//! disk and may have voted and acknowledged entries before. The server itself cannot distinguish
//! the two, but the others can. A server with a new log therefore sends them the incarnation of its
//! data directory. It votes only after a majority *of the others* has durably recorded this
//! incarnation, and no earlier one. Any two such majorities have a server in common, so a second
//! incarnation is never admitted as long as that server keeps its data.
//!
//! An admitted server continues to ask the others that have not answered, which may start much
//! later. With their records, a cluster of five survives the loss of two disks.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_proto::{Incarnation, ServerId, Tick};

use super::{Action, Consensus};
use crate::log::LogRecord;
use crate::mutation::{self, Mutation};

/// Election timeouts between the requests of a server that is admitted already.
const ADMITTED_TIMEOUTS: u64 = 2;

/// The state of this server's own admission, and the incarnations of its peers.
#[derive(Debug)]
pub(super) struct Admission {
    pub(super) is_admitted: bool,
    /// Set once the record of the admission is being written.
    pub(super) is_recorded: bool,
    /// The peers that have recorded this incarnation, and no earlier one. After the admission, all
    /// that have answered.
    confirmed_by: BTreeSet<ServerId>,
    /// The voters that have never started, as the operator has stated.
    never_started: BTreeSet<ServerId>,
    identity_request_due: Tick,
    /// The first incarnation of each peer, and whether it is on disk.
    known_incarnations: BTreeMap<ServerId, (Incarnation, bool)>,
}

impl Admission {
    pub(super) fn new(
        is_admitted: bool,
        known_incarnations: BTreeMap<ServerId, Incarnation>,
        now: Tick,
    ) -> Self {
        let durable = |(server, incarnation)| (server, (incarnation, true));
        Self {
            is_admitted,
            is_recorded: false,
            confirmed_by: BTreeSet::new(),
            never_started: BTreeSet::new(),
            identity_request_due: now,
            known_incarnations: known_incarnations.into_iter().map(durable).collect(),
        }
    }
}

impl Consensus {
    /// Returns when to send this server's incarnation again; none if no further answer can matter.
    pub(super) fn identity_request_due(&self) -> Option<Tick> {
        let asks = match self.admission.is_admitted {
            true => !self.members().has_changed() && self.unanswered().next().is_some(),
            false => !self.wiped,
        };
        asks.then_some(self.admission.identity_request_due)
    }

    /// Sends this server's incarnation to the peers that have not confirmed it.
    pub(super) fn request_identity(&mut self) {
        if self.identity_request_due().is_none_or(|due| due > self.now) {
            return;
        }
        let interval_ms = match self.admission.is_admitted {
            true => ADMITTED_TIMEOUTS * self.config.election_timeout_ms,
            false => self.config.heartbeat_ms,
        };
        self.admission.identity_request_due = self.now.plus_millis(interval_ms);
        let incarnation = self.config.incarnation;
        for to in self.unanswered().collect::<Vec<_>>() {
            self.out
                .send(to, ConsensusMessage::IdentityRequest { incarnation });
        }
    }

    /// Returns the other founders that have not answered since this process began.
    fn unanswered(&self) -> impl Iterator<Item = ServerId> {
        let founders = self.founders.iter().copied();
        founders.filter(|id| *id != self.config.server && !self.admission.confirmed_by.contains(id))
    }

    /// Returns the voters of the bootstrap entry except this server. Only these are admitted in
    /// this way, however the cluster has changed since.
    fn other_founders(&self) -> Vec<ServerId> {
        let founders = self.founders.iter().copied();
        founders.filter(|id| *id != self.config.server).collect()
    }

    /// Answers a new peer with the first incarnation recorded for it. The answer waits until the
    /// record is on disk: if a crash lost the record, another incarnation could be accepted. Once
    /// the servers have changed, a new peer joins the cluster instead (rule R46).
    pub(super) fn handle_identity_request(&mut self, from: ServerId, incarnation: Incarnation) {
        if !self.founders.contains(&from) {
            return;
        }
        match self.admission.known_incarnations.get(&from) {
            Some((_, true)) => self.send_identity_reply(from),
            Some((_, false)) => {}
            // This server may have lost such a record with its data, or joined after it was made.
            None if self.wiped || self.members().has_changed() => {}
            None => {
                self.admission
                    .known_incarnations
                    .insert(from, (incarnation, false));
                self.persist(vec![LogRecord::PeerIncarnation {
                    server: from,
                    incarnation,
                }]);
            }
        }
    }

    /// Answers the peer, whose incarnation is now on disk.
    pub(super) fn finish_peer_incarnation(&mut self, peer: ServerId) {
        if let Some((_, is_durable)) = self.admission.known_incarnations.get_mut(&peer) {
            *is_durable = true;
        }
        self.send_identity_reply(peer);
    }

    fn send_identity_reply(&mut self, peer: ServerId) {
        if let Some((known, true)) = self.admission.known_incarnations.get(&peer) {
            let known = *known;
            self.out
                .send(peer, ConsensusMessage::IdentityReply { known });
        }
    }

    pub(super) fn handle_identity_reply(&mut self, from: ServerId, known: Incarnation) {
        if self.identity_request_due().is_none() {
            return;
        }
        if self.admission.is_admitted {
            // An incarnation that differs from this one was never admitted.
            self.admission.confirmed_by.insert(from);
            return;
        }
        if known != self.config.incarnation {
            self.wiped = true;
            self.out.push(Action::NotAdmitted { by: from });
            return;
        }
        let others = self.other_founders();
        let is_new = others.contains(&from) && self.admission.confirmed_by.insert(from);
        let fewer = usize::from(mutation::is_on(Mutation::AdmittedByFewer));
        let majority = others.len() / 2 + 1;
        // An operator's statement leaves no record. Another incarnation must still meet a server
        // that has one, so enough others have to confirm this one themselves.
        let recorded = self.admission.confirmed_by.len();
        let never_started = self.admission.never_started.iter();
        let absent = never_started.filter(|id| !self.admission.confirmed_by.contains(id));
        let is_met =
            recorded > others.len() - majority || mutation::is_on(Mutation::NeverStartedSuffices);
        let is_enough = recorded + absent.count() >= majority - fewer && is_met;
        if is_new && is_enough && !self.admission.is_recorded {
            self.admission.is_recorded = true;
            self.persist(vec![LogRecord::Admitted]);
        }
    }

    /// Counts voters of a new cluster that have never started as if they had confirmed this server,
    /// so that the first start need not wait for them. The operator must be right: such a server
    /// has no record of an earlier incarnation.
    pub fn count_never_started(&mut self, servers: &[ServerId]) {
        let others = self.other_founders();
        let known = servers.iter().filter(|server| others.contains(server));
        self.admission.never_started.extend(known);
    }

    /// Makes this server's answers count. Entries that it has already acknowledged are acknowledged
    /// again, since the first time did not count.
    pub(super) fn finish_admission(&mut self) {
        if self.admission.is_admitted {
            return;
        }
        self.admission.is_admitted = true;
        self.postpone_election();
        self.following.acknowledged = folkmoot_proto::LogIndex::ZERO;
    }
}
