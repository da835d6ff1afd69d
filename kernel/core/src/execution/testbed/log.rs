//! The consensus of a testbed: it elects, appends, refuses and confirms as the test requires.

use bytes::Bytes;
use folkmoot_proto::batch::{Batch, Txn};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::servers::Servers;
use folkmoot_proto::{LogIndex, ServerId, Term, Zxid, split_last};
use folkmoot_replication::consensus::{ConsensusEvent, ProposeRefused, ProposedBatch};

use super::{Plugins, Testbed};
use crate::mutation::{self, Mutation};
use crate::state::{FEATURE_LEVEL, View};

/// The treatment of proposals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proposals {
    /// Each is appended and committed immediately.
    Commit,
    /// They wait until the test commits or refuses them.
    Hold,
}

impl<P: Plugins> Testbed<P> {
    /// Ends the leader's term. Afterwards, there is no leader.
    pub fn depose(&mut self) {
        self.proposed.clear();
        for (owner, context) in std::mem::take(&mut self.barriers) {
            self.consensus(owner, ConsensusEvent::ReadLost { context });
        }
        if let Some(leader) = self.leader.take() {
            let term = self.term;
            self.consensus(leader, ConsensusEvent::Deposed { term });
        }
        self.announce_leader();
    }

    /// Begins a new term of `leader`, with a no-op entry.
    pub fn elect(&mut self, leader: ServerId) {
        if self.leader.is_some() {
            self.depose();
        }
        self.begin_term(leader);
    }

    /// Does the same as [`Testbed::elect`], after the test has deposed the former leader itself.
    pub fn begin_term(&mut self, leader: ServerId) {
        self.term = self.term.next();
        self.leader = Some(leader);
        let first_index = self.last_index().next();
        let term = self.term;
        self.append(EntryKind::NoOp, self.last_zxid(), Bytes::new());
        self.consensus(leader, ConsensusEvent::Elected { term, first_index });
        self.announce_leader();
    }

    /// Elects a leader, and runs the cluster.
    pub fn change_leader(&mut self, leader: ServerId) {
        self.elect(leader);
        self.run();
    }

    /// Ends the lag of a server, and runs the cluster.
    pub fn catch_up(&mut self, id: ServerId) {
        self.server(id).lags = false;
        self.run();
    }

    fn announce_leader(&mut self) {
        let (term, leader) = (self.term, self.leader);
        for id in self.ids() {
            self.consensus(id, ConsensusEvent::LeaderChanged { term, leader });
        }
    }

    #[must_use]
    pub fn term(&self) -> Term {
        self.term
    }

    fn last_index(&self) -> LogIndex {
        LogIndex(self.trimmed + self.log.len() as u64)
    }

    #[must_use]
    pub fn last_zxid(&self) -> Zxid {
        self.log.last().map_or(Zxid::ZERO, |entry| entry.last_zxid)
    }

    pub(super) fn append(&mut self, kind: EntryKind, last_zxid: Zxid, payload: Bytes) {
        self.log.push(Entry {
            index: self.last_index().next(),
            term: self.term,
            last_zxid,
            kind,
            payload,
        });
    }

    /// Commits an entry with other roles for the servers.
    pub fn change_servers(&mut self, servers: &Servers) {
        let payload = servers.to_bytes().into();
        self.append(EntryKind::Servers, self.last_zxid(), payload);
        self.run();
    }

    /// Commits the entry with which all servers begin to use the features of this version.
    pub fn raise_feature_level(&mut self) {
        self.change_servers(&Servers {
            feature_level: Some(FEATURE_LEVEL),
            ..self.state(ServerId(1)).servers().clone()
        });
    }

    /// Commits any value for a node, as a leader with a bug would, and elects `leader` after it.
    /// That server must have applied the whole log.
    ///
    /// # Panics
    ///
    /// If the node's parent does not exist.
    pub fn overwrite(&mut self, leader: ServerId, path: &str, value: &[u8]) {
        self.depose();
        let state = self.state(leader);
        let parent = split_last(path).and_then(|(parent, _)| state.node(parent));
        let (node, path, data) = (state.node(path), path.to_owned(), value.to_vec());
        let effects = vec![match (node, parent) {
            (Some(node), _) => Effect::SetNode {
                path,
                data,
                version: node.stat.version + 1,
            },
            (None, Some(parent)) => Effect::CreateNode {
                path,
                data,
                owner: None,
                parent_cversion: parent.stat.cversion + 1,
                parent_sequence: None,
            },
            (None, None) => panic!("{path} has no parent"),
        }];
        let batch = Batch {
            term: self.term,
            base_zxid: state.zxid(),
            first_zxid: state.zxid().next(),
            log_time: state.log_time(),
            wall_time: self.now().wall,
            txns: vec![Txn {
                effects,
                ..Txn::default()
            }],
        };
        self.append(EntryKind::Batch, batch.last_zxid(), batch.encode().into());
        self.change_leader(leader);
    }

    pub(super) fn propose(&mut self, id: ServerId, batch: ProposedBatch) {
        if self.leader != Some(id) {
            let term = batch.term;
            let event = ConsensusEvent::ProposeRefused {
                reason: ProposeRefused::NotLeading { term },
                term,
                last_appended: self.last_index(),
            };
            return self.consensus(id, event);
        }
        self.proposed.push_back(batch);
        if self.proposals == Proposals::Commit {
            self.take_all();
        }
    }

    fn oldest_batch(&mut self) -> ProposedBatch {
        let batch = self.proposed.pop_front();
        batch.unwrap_or_else(|| panic!("no batch is proposed"))
    }

    /// Appends and commits the oldest held batch.
    pub fn commit_one(&mut self) {
        let batch = self.oldest_batch();
        self.take_batch(batch);
        self.run();
    }

    /// Refuses the oldest held batch, and thereby those behind it.
    pub fn refuse_one(&mut self) {
        self.oldest_batch();
        self.refuse(ProposeRefused::Full);
        self.run();
    }

    /// Appends the held batches in order. A batch that follows a refused one is refused as well.
    pub fn take_all(&mut self) {
        while let Some(batch) = self.proposed.pop_front() {
            self.take_batch(batch);
        }
    }

    /// Appends a batch, or refuses it if it does not follow the last one (rule R3).
    pub fn take_batch(&mut self, batch: ProposedBatch) {
        if batch.term != self.term || self.leader.is_none() {
            return;
        }
        if batch.base_zxid != self.last_zxid() && !mutation::is_on(Mutation::AppendUnchained) {
            let (base, last) = (batch.base_zxid, self.last_zxid());
            return self.refuse(ProposeRefused::Chain { base, last });
        }
        self.append(EntryKind::Batch, batch.last_zxid, batch.payload);
    }

    /// Tells the leader that a batch is refused.
    pub fn refuse(&mut self, reason: ProposeRefused) {
        let (term, last_appended) = (self.term, self.last_index());
        if let Some(leader) = self.leader {
            let event = ConsensusEvent::ProposeRefused {
                reason,
                term,
                last_appended,
            };
            self.consensus(leader, event);
        }
    }

    /// Answers the waiting read barriers, which hold at the end of the log.
    pub fn answer_barriers(&mut self) {
        let index = self.last_index();
        for (id, context) in std::mem::take(&mut self.barriers) {
            let is_cut_off = self.server(id).cut_off;
            let event = if self.leader.is_some() && !is_cut_off {
                ConsensusEvent::ReadReady { context, index }
            } else {
                ConsensusEvent::ReadLost { context }
            };
            self.consensus(id, event);
        }
    }

    pub(super) fn deliver_committed(&mut self, id: ServerId) -> bool {
        let server = self.server_ref(id);
        if server.lags || server.received == self.log.len() {
            return false;
        }
        let entries = Vec::from_iter(self.log.iter().skip(server.received).cloned());
        self.server(id).received += entries.len();
        self.consensus(id, ConsensusEvent::Committed { entries });
        true
    }

    /// Removes the entries that all servers have received, except the last one, so that a long run
    /// needs no more memory than a short one.
    pub fn trim_log(&mut self) {
        let received = self.servers.values().map(|server| server.received).min();
        let count = received.unwrap_or(0).saturating_sub(1);
        self.log.drain(..count);
        self.trimmed += count as u64;
        for server in self.servers.values_mut() {
            server.received -= count;
        }
    }
}
