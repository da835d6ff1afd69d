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
use folkmoot_proto::servers::Servers;
use folkmoot_proto::{Incarnation, ServerId, Term, Tick};

use super::outbox::Outbox;
use super::{Action, ConsensusConfig};
use crate::log::{LogRecord, RecoveredLog};
use crate::mutation::{self, Mutation};

/// Election timeouts between the requests of a server that is admitted already.
const ADMITTED_TIMEOUTS: u64 = 2;

/// The state of this server's own admission, and the incarnations of its peers. The caller writes
/// the records that the methods return, and reports when they are on disk.
#[derive(Debug)]
pub(super) struct Admission {
    config: ConsensusConfig,
    /// The voters of the bootstrap entry. Only these are admitted by the others' confirmations,
    /// however the cluster has changed since.
    founders: Vec<ServerId>,
    /// Set if the cluster existed before this data directory.
    wiped: bool,
    is_admitted: bool,
    /// Set once the record of the admission is being written.
    is_recorded: bool,
    /// The peers that have recorded this incarnation, and no earlier one. After the admission, all
    /// that have answered.
    confirmed_by: BTreeSet<ServerId>,
    /// The voters that have never started, as the operator has stated.
    never_started: BTreeSet<ServerId>,
    request_due: Tick,
    /// The first incarnation of each peer, and whether it is on disk.
    known_incarnations: BTreeMap<ServerId, (Incarnation, bool)>,
}

impl Admission {
    pub(super) fn new(
        config: &ConsensusConfig,
        log: &RecoveredLog,
        founders: Vec<ServerId>,
        now: Tick,
    ) -> Self {
        // No other server depends on the votes of a cluster's only server.
        let is_alone = !log.wiped && founders == [config.server];
        let known = log.known_incarnations.iter();
        let durable = known.map(|(server, incarnation)| (*server, (*incarnation, true)));
        Self {
            config: config.clone(),
            founders,
            wiped: log.wiped,
            is_admitted: log.admitted || is_alone,
            is_recorded: false,
            confirmed_by: BTreeSet::new(),
            never_started: BTreeSet::new(),
            request_due: now,
            known_incarnations: durable.collect(),
        }
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.is_admitted
    }

    /// Records the voters of the bootstrap entry, which a wiped server receives from the leader.
    pub(super) fn set_founders(&mut self, founders: Vec<ServerId>) {
        self.founders = founders;
    }

    /// Returns when to send this server's incarnation again; none if no further answer can matter.
    pub(super) fn request_due(&self, servers: &Servers) -> Option<Tick> {
        let asks = match self.is_admitted {
            true => !servers.has_changed() && self.unanswered().next().is_some(),
            false => !self.wiped,
        };
        asks.then_some(self.request_due)
    }

    /// Sends this server's incarnation to the peers that have not confirmed it.
    pub(super) fn request(&mut self, now: Tick, servers: &Servers, out: &mut Outbox) {
        if self.request_due(servers).is_none_or(|due| due > now) {
            return;
        }
        let interval_ms = match self.is_admitted {
            true => ADMITTED_TIMEOUTS * self.config.election_timeout_ms,
            false => self.config.heartbeat_ms,
        };
        self.request_due = now.plus_millis(interval_ms);
        let incarnation = self.config.incarnation;
        for to in self.unanswered() {
            out.send(to, ConsensusMessage::IdentityRequest { incarnation });
        }
    }

    /// Returns the other founders that have not answered since this process began.
    fn unanswered(&self) -> impl Iterator<Item = ServerId> {
        let others = self.other_founders();
        others.filter(|id| !self.confirmed_by.contains(id))
    }

    fn other_founders(&self) -> impl Iterator<Item = ServerId> {
        let founders = self.founders.iter().copied();
        founders.filter(|id| *id != self.config.server)
    }

    /// Answers a new peer with the first incarnation recorded for it. The answer waits until the
    /// record is on disk: if a crash lost the record, another incarnation could be accepted. Once
    /// the servers have changed, a new peer joins the cluster instead (rule R46).
    pub(super) fn handle_request(
        &mut self,
        (server, incarnation): (ServerId, Incarnation),
        servers: &Servers,
        out: &mut Outbox,
    ) -> Option<LogRecord> {
        if !self.founders.contains(&server) {
            return None;
        }
        match self.known_incarnations.get(&server) {
            Some(&(known, true)) => out.send(server, ConsensusMessage::IdentityReply { known }),
            Some((_, false)) => {}
            // This server may have lost such a record with its data, or joined after it was made.
            None if self.wiped || servers.has_changed() => {}
            None => {
                self.known_incarnations.insert(server, (incarnation, false));
                return Some(LogRecord::PeerIncarnation {
                    server,
                    incarnation,
                });
            }
        }
        None
    }

    /// Answers the peer, whose incarnation is now on disk.
    pub(super) fn finish_peer(&mut self, peer: ServerId, out: &mut Outbox) {
        if let Some((known, is_durable)) = self.known_incarnations.get_mut(&peer) {
            *is_durable = true;
            out.send(peer, ConsensusMessage::IdentityReply { known: *known });
        }
    }

    /// Counts the answer of a peer, with the first incarnation of this server that it has recorded.
    pub(super) fn handle_reply(
        &mut self,
        (from, known): (ServerId, Incarnation),
        servers: &Servers,
        out: &mut Outbox,
    ) -> Option<LogRecord> {
        self.request_due(servers)?;
        if self.is_admitted {
            // An incarnation that differs from this one was never admitted.
            self.confirmed_by.insert(from);
            return None;
        }
        if known != self.config.incarnation {
            self.wiped = true;
            out.push(Action::NotAdmitted { by: from });
            return None;
        }
        let others: Vec<_> = self.other_founders().collect();
        if !others.contains(&from) || !self.confirmed_by.insert(from) {
            return None;
        }
        let fewer = usize::from(mutation::is_on(Mutation::AdmittedByFewer));
        let majority = others.len() / 2 + 1;
        // An operator's statement leaves no record. Another incarnation must still meet a server
        // that has one, so enough others have to confirm this one themselves.
        let recorded = self.confirmed_by.len();
        let absent = self.never_started.difference(&self.confirmed_by).count();
        let is_met =
            recorded > others.len() - majority || mutation::is_on(Mutation::NeverStartedSuffices);
        self.admit_if(recorded + absent >= majority - fewer && is_met)
    }

    /// Counts voters that have never started as if they had confirmed this server.
    pub(super) fn count_never_started(&mut self, servers: &[ServerId]) {
        let others: Vec<_> = self.other_founders().collect();
        let known = servers.iter().filter(|server| others.contains(server));
        self.never_started.extend(known);
    }

    /// Asks the leader to make this server a part of the cluster, until its answers count.
    pub(super) fn ask_to_join(&self, leader: ServerId, term: Term, out: &mut Outbox) {
        if !self.is_admitted {
            let incarnation = self.config.incarnation;
            out.send(leader, ConsensusMessage::Join { term, incarnation });
        }
    }

    /// Admits this server once committed servers name its data directory (rule R46).
    pub(super) fn handle_committed(&mut self, committed: &Servers) -> Option<LogRecord> {
        if self.is_admitted {
            return None;
        }
        let own = committed.get(self.config.server)?;
        let is_named = own.incarnation == Some(self.config.incarnation);
        self.admit_if(is_named && (own.role.is_voter() || !own.role.was_voter()))
    }

    fn admit_if(&mut self, condition: bool) -> Option<LogRecord> {
        let is_first = condition && !core::mem::replace(&mut self.is_recorded, true);
        is_first.then_some(LogRecord::Admitted)
    }

    /// Completes the admission, whose record is now on disk. Returns whether it is new.
    pub(super) fn finish(&mut self) -> bool {
        !core::mem::replace(&mut self.is_admitted, true)
    }
}
