//! A small model of execution, which only proposes numbered batches and hashes committed entries.
//! It makes clusters of consensus alone fast. Like the real execution, it follows rules R3 and R4.

use bytes::{Buf, Bytes};
use folkmoot_core::driver::ExecutionInput;
use folkmoot_core::execution::ExecutionAction;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::peer::ReadContext;
use folkmoot_proto::record::{RecordChange, StateMeta};
use folkmoot_proto::{ClusterId, LogIndex, LogTime, ServerId, Term, Tick, Zxid};
use folkmoot_replication::consensus::{ConsensusEvent, ProposedBatch};
use std::collections::{BTreeMap, VecDeque};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::dice::Dice;

/// The size of the base zxid, with which each batch begins.
const HEADER_BYTES: usize = 8;

#[derive(Debug)]
pub(crate) struct PlainEngine {
    dice: Dice,
    server: ServerId,
    run: u64,
    meta: StateMeta,
    /// The term in which this server leads, and the entry that it must apply before it proposes.
    leadership: Option<(Term, LogIndex)>,
    /// The last proposed zxid, or the last applied one if no batch is in flight.
    proposed: Zxid,
    next_proposal: Option<Tick>,
    reads: BTreeMap<u64, Tick>,
    sequence: u64,
    interval_micros: u64,
    actions: Vec<ExecutionAction>,
    /// A snapshot replaces the state. Further inputs follow on the new state.
    awaits_state: bool,
    /// Read barriers that were confirmed, with their indexes, for the checks.
    pub(crate) ready: Vec<(ReadContext, LogIndex)>,
    pub(crate) lost: u64,
    pub(crate) dropped: u64,
}

impl PlainEngine {
    pub(crate) fn new(seed: u64, server: ServerId, run: u64, meta: StateMeta) -> Self {
        let mut dice = Dice::new(seed, &format!("plain {server} {run}"));
        Self {
            interval_micros: dice
                .pick(&[2_000, 10_000, 40_000])
                .copied()
                .unwrap_or(10_000),
            dice,
            server,
            run,
            proposed: meta.zxid,
            meta,
            leadership: None,
            next_proposal: None,
            reads: BTreeMap::new(),
            sequence: 0,
            actions: Vec::new(),
            awaits_state: false,
            ready: Vec::new(),
            lost: 0,
            dropped: 0,
        }
    }

    /// Continues on the state of an installed snapshot.
    pub(crate) fn replace_state(&mut self, meta: Option<StateMeta>) {
        assert!(self.awaits_state, "consensus has not decided on a snapshot");
        self.awaits_state = false;
        self.meta = meta.expect("an installed snapshot");
        self.proposed = self.meta.zxid;
    }

    /// Returns the state before entry 1.
    pub(crate) fn empty_meta() -> StateMeta {
        StateMeta {
            cluster: ClusterId([0; 16]),
            index: LogIndex::ZERO,
            term: Term::ZERO,
            zxid: Zxid::ZERO,
            log_time: LogTime::ZERO,
            state_hash: 0,
            feature_level: 1,
            bootstrap: Bytes::new(),
            members: Bytes::new(),
        }
    }

    pub(crate) fn meta(&self) -> &StateMeta {
        &self.meta
    }

    /// Returns the whole state as records. One record is enough here.
    pub(crate) fn records(&self) -> Vec<RecordChange> {
        vec![RecordChange {
            key: Bytes::from_static(b"hash"),
            value: Some(Bytes::copy_from_slice(&self.meta.state_hash.to_le_bytes())),
        }]
    }

    /// Handles inputs, and makes one step. Returns the resulting actions.
    pub(crate) fn turn(
        &mut self,
        now: Tick,
        inbox: &mut VecDeque<ExecutionInput>,
    ) -> Result<Vec<ExecutionAction>, String> {
        while !self.awaits_state
            && let Some(input) = inbox.pop_front()
        {
            if let ExecutionInput::Consensus(event) = input {
                self.handle_consensus(now, event)?;
            }
        }
        if !self.awaits_state {
            self.step(now);
        }
        Ok(std::mem::take(&mut self.actions))
    }

    fn handle_consensus(&mut self, now: Tick, event: ConsensusEvent) -> Result<(), String> {
        match event {
            ConsensusEvent::Committed { entries } => {
                for entry in entries {
                    self.apply(&entry)?;
                }
                let index = self.meta.index;
                self.actions.push(ExecutionAction::Applied { index });
            }
            ConsensusEvent::Elected { term, first_index } => {
                self.leadership = Some((term, first_index));
                self.next_proposal = Some(now);
            }
            ConsensusEvent::Deposed { term } => {
                if self.leadership.is_some_and(|(held, _)| held == term) {
                    self.dropped += u64::from(self.proposed > self.meta.zxid);
                    self.leadership = None;
                    self.next_proposal = None;
                    self.proposed = self.meta.zxid;
                }
            }
            ConsensusEvent::ProposeRefused {
                term,
                last_appended,
                ..
            } => {
                if self.leadership.is_some_and(|(held, _)| held == term) {
                    self.dropped += 1;
                    self.proposed = Zxid::ZERO;
                    self.leadership = Some((term, last_appended));
                }
            }
            ConsensusEvent::ReadReady { context, index } => {
                if self.reads.remove(&context.sequence).is_some() {
                    self.ready.push((context, index));
                }
            }
            ConsensusEvent::ReadLost { context } => {
                self.lost += u64::from(self.reads.remove(&context.sequence).is_some());
            }
            ConsensusEvent::SnapshotInstalled { meta } => {
                self.actions.push(ExecutionAction::InstallSnapshot { meta });
                self.awaits_state = true;
            }
            ConsensusEvent::LeaderChanged { .. } | ConsensusEvent::WritesAllowed { .. } => {}
        }
        Ok(())
    }

    /// Proposes batches when they are due, and now and then requests a read barrier.
    fn step(&mut self, now: Tick) {
        if self.dice.chance(20) {
            self.sequence += 1;
            let context = ReadContext {
                server: self.server,
                run: self.run,
                sequence: self.sequence,
            };
            self.reads.insert(self.sequence, now);
            self.actions.push(ExecutionAction::ReadBarrier { context });
        }
        let Some((term, first)) = self.leadership else {
            return;
        };
        if self.meta.index < first || self.next_proposal.is_none_or(|due| due > now) {
            return;
        }
        self.proposed = self.proposed.max(self.meta.zxid);
        for _ in 0..self.dice.between(1, 3) {
            self.propose(term);
        }
        let wait = self.dice.between(0, 2 * self.interval_micros);
        self.next_proposal = Some(Tick(now.0 + wait));
    }

    pub(crate) fn poll_timeout(&self) -> Option<Tick> {
        let (_, first) = self.leadership?;
        self.next_proposal.filter(|_| self.meta.index >= first)
    }

    fn propose(&mut self, term: Term) {
        let base_zxid = self.proposed;
        let last_zxid = Zxid(base_zxid.0 + self.dice.between(1, 5));
        let mut payload = base_zxid.0.to_le_bytes().to_vec();
        let filling = self.dice.between(8, 600) as usize;
        payload.resize(HEADER_BYTES + filling, self.dice.bits() as u8);
        self.proposed = last_zxid;
        self.actions.push(ExecutionAction::Propose {
            batch: ProposedBatch {
                term,
                base_zxid,
                last_zxid,
                payload: payload.into(),
            },
        });
    }

    fn apply(&mut self, entry: &Entry) -> Result<(), String> {
        if entry.index != self.meta.index.next() {
            return Err(format!(
                "entry {} was committed after entry {}",
                entry.index, self.meta.index
            ));
        }
        if entry.kind == EntryKind::Batch {
            let base = entry.payload.clone().get_u64_le();
            if Zxid(base) != self.meta.zxid {
                return Err(format!(
                    "the batch of entry {} is based on zxid {base}, but the state is at {}",
                    entry.index, self.meta.zxid
                ));
            }
        }
        match entry.kind {
            EntryKind::Bootstrap => self.meta.bootstrap = entry.payload.clone(),
            EntryKind::Servers => self.meta.members = entry.payload.clone(),
            EntryKind::NoOp | EntryKind::Batch => {}
        }
        let payload = xxh3_64(&entry.payload);
        self.meta.state_hash = xxh3_64_with_seed(&payload.to_le_bytes(), self.meta.state_hash);
        self.meta.index = entry.index;
        self.meta.term = entry.term;
        self.meta.zxid = entry.last_zxid;
        self.meta.log_time = LogTime(self.meta.log_time.0 + 1);
        Ok(())
    }
}
