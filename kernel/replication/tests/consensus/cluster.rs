//! A cluster in memory: consensus machines, disks and messages. Raft's safety properties are
//! checked at every action (Raft, Figure 3).

mod checks;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::peer::{ConsensusMessage, ReadContext};
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::servers::{ChangeRefused, ServerChange, Servers};
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term, Tick, Zxid};
use folkmoot_replication::consensus::{
    Action, Consensus, ConsensusConfig, ConsensusEvent, LogRead, LogReadRequest, ProposeRefused,
    ProposedBatch, RecoveredLog, Role,
};

use crate::consensus::disk::Disk;
use crate::consensus::fixtures::{bootstrap, config, meta, server};

pub(crate) struct Cluster {
    pub(crate) voters: u64,
    pub(crate) nodes: BTreeMap<ServerId, Node>,
    /// Messages and snapshots in transit, oldest first.
    pub(crate) flights: VecDeque<Flight>,
    /// If set, snapshots wait here until a test delivers them.
    pub(crate) slow_snapshots: Option<Vec<Flight>>,
    /// Connections that lose everything, as sender and receiver.
    pub(crate) cut: BTreeSet<(ServerId, ServerId)>,
    /// Servers whose disks do not sync.
    pub(crate) stalled: BTreeSet<ServerId>,
    pub(crate) now: Tick,
    /// All entries that any server has passed to execution.
    pub(crate) committed: BTreeMap<LogIndex, Entry>,
    /// The last entry that was committed by a leader.
    counted: LogIndex,
    /// The leader of each term.
    pub(crate) elected: BTreeMap<Term, ServerId>,
    /// The last committed entry when each read barrier was requested.
    reads: BTreeMap<ReadContext, LogIndex>,
    /// The results of the read barriers.
    pub(crate) answered: BTreeMap<ReadContext, Option<LogIndex>>,
    /// All entries ever written, each with the term of the entry before it.
    written: BTreeMap<(LogIndex, Term), (Bytes, Term)>,
    pub(crate) conflicts_repaired: u64,
    pub(crate) snapshots_installed: u64,
    /// Losses that leaders have reported: the server, the last entry that it had acknowledged, and
    /// the last one that it still has.
    pub(crate) losses_seen: Vec<(ServerId, LogIndex, LogIndex)>,
    configure: fn(&mut ConsensusConfig),
    seed: u64,
    sequence: u64,
    a_disk_is_lost: bool,
    /// Messages of a stream overtake each other. An old answer can then look like a loss.
    pub(crate) reorders: bool,
}

pub(crate) struct Node {
    pub(crate) machine: Option<Consensus>,
    pub(crate) disk: Disk,
    pub(crate) applied: LogIndex,
    pub(crate) log_reads: VecDeque<LogReadRequest>,
    kept_after: Option<LogIndex>,
    runs: u64,
    /// The number of data directories that the server has had.
    lives: u64,
    /// The speed of the server's clock. No safety property may depend on clocks.
    pub(crate) clock_percent: u64,
}

impl Node {
    /// Creates a server that does not run yet.
    fn on(disk: Disk) -> Self {
        Self {
            machine: None,
            disk,
            applied: LogIndex::ZERO,
            log_reads: VecDeque::new(),
            kept_after: None,
            runs: 0,
            lives: 1,
            clock_percent: 100,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Flight {
    pub(crate) from: ServerId,
    /// The data directory of the sender.
    life: u64,
    pub(crate) to: ServerId,
    pub(crate) cargo: Cargo,
}

#[derive(Clone, Debug)]
pub(crate) enum Cargo {
    Message(ConsensusMessage),
    Snapshot { term: Term, meta: StateMeta },
}

impl Cluster {
    /// Creates a new cluster with the servers 1 to `voters`.
    pub(crate) fn new(voters: u64, seed: u64, configure: fn(&mut ConsensusConfig)) -> Self {
        let disks = (1..=voters)
            .map(|id| (server(id), Disk::default()))
            .collect();
        let mut cluster = Self::with_disks(voters, disks, seed, configure);
        for id in 1..=voters {
            let mut config = config(id);
            configure(&mut config);
            let seed = seed.wrapping_add(id);
            let log = RecoveredLog::empty();
            let machine = Consensus::start(config, log, bootstrap(voters), seed, cluster.now);
            cluster.node(server(id)).machine = Some(machine.unwrap());
            cluster.carry_out(server(id));
        }
        cluster.meet();
        cluster
    }

    /// Lets the servers exchange their incarnations, so that they are admitted.
    pub(crate) fn meet(&mut self) {
        for id in self.ids() {
            self.time_out(id);
        }
        self.settle();
    }

    /// Creates servers with these disks. None of them runs yet.
    pub(crate) fn with_disks(
        voters: u64,
        disks: BTreeMap<ServerId, Disk>,
        seed: u64,
        configure: fn(&mut ConsensusConfig),
    ) -> Self {
        Self {
            voters,
            nodes: disks
                .into_iter()
                .map(|(id, disk)| (id, Node::on(disk)))
                .collect(),
            flights: VecDeque::new(),
            slow_snapshots: None,
            cut: BTreeSet::new(),
            stalled: BTreeSet::new(),
            now: Tick(0),
            committed: BTreeMap::new(),
            counted: LogIndex::ZERO,
            elected: BTreeMap::new(),
            reads: BTreeMap::new(),
            answered: BTreeMap::new(),
            written: BTreeMap::new(),
            conflicts_repaired: 0,
            snapshots_installed: 0,
            losses_seen: Vec::new(),
            configure,
            seed,
            sequence: 0,
            a_disk_is_lost: false,
            reorders: false,
        }
    }

    pub(crate) fn ids(&self) -> Vec<ServerId> {
        self.nodes.keys().copied().collect()
    }

    pub(crate) fn node(&mut self, id: ServerId) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    fn clock(&self, id: ServerId) -> Tick {
        Tick(self.now.0 * self.nodes[&id].clock_percent / 100)
    }

    /// Passes an input to a running server, and carries out its actions.
    pub(crate) fn input<T>(
        &mut self,
        id: ServerId,
        input: impl FnOnce(&mut Consensus, Tick) -> T,
    ) -> Option<T> {
        let now = self.clock(id);
        let answer = input(self.node(id).machine.as_mut()?, now);
        self.check_counted(id);
        self.carry_out(id);
        Some(answer)
    }

    /// Lets the leader change the servers. An added server starts with an empty disk.
    pub(crate) fn change(&mut self, change: &ServerChange) -> Result<Servers, ChangeRefused> {
        let leader = self.leader().unwrap_or(server(1));
        let changed = self.input(leader, |machine, now| machine.change_servers(now, change));
        let listed = changed.ok_or(ChangeRefused::NotLeading { leader: None })??;
        let is_new = !self.nodes.contains_key(&listed.last_id);
        if is_new {
            let node = Node::on(Disk::wiped());
            self.nodes.insert(listed.last_id, node);
            self.start(listed.last_id);
        }
        Ok(listed)
    }

    /// Returns the servers as the leader knows them.
    pub(crate) fn servers(&self) -> Servers {
        let leader = self
            .leader()
            .and_then(|id| self.nodes[&id].machine.as_ref());
        leader
            .map(|machine| machine.servers().clone())
            .unwrap_or_default()
    }

    /// Starts a server on its disk.
    pub(crate) fn start(&mut self, id: ServerId) {
        let (now, voters) = (self.clock(id), self.voters);
        let configure = self.configure;
        self.seed += 1;
        let seed = self.seed;
        let node = self.node(id);
        node.runs += 1;
        let mut config = config(id.0);
        config.run = node.runs + 1;
        config.incarnation = Incarnation(node.lives);
        configure(&mut config);
        let log = node.disk.recover();
        node.applied = log.applied;
        let machine = Consensus::start(config, log, bootstrap(voters), seed, now);
        node.machine = Some(machine.unwrap());
        self.carry_out(id);
    }

    /// Stops a server. Of its unsynced records, the `kept` oldest ones reach the disk.
    pub(crate) fn crash(&mut self, id: ServerId, kept: usize) {
        let node = self.node(id);
        node.machine = None;
        node.log_reads.clear();
        node.kept_after = None;
        node.disk.crash(kept);
    }

    /// Erases the disk of a stopped server, which will notice this (rule R21).
    pub(crate) fn wipe(&mut self, id: ServerId) {
        self.a_disk_is_lost = true;
        let node = self.node(id);
        node.disk = Disk::wiped();
        node.lives += 1;
    }

    /// Erases the disk of a stopped server, as if the machine had been reinstalled: nothing shows
    /// that there was a data directory (rule R21).
    pub(crate) fn rebuild(&mut self, id: ServerId) {
        if id.0 > self.voters {
            // Its configuration shows that it did not create the cluster.
            return self.wipe(id);
        }
        self.a_disk_is_lost = true;
        let node = self.node(id);
        node.disk = Disk::default();
        node.lives += 1;
    }

    /// Replaces the disk of a stopped server with an earlier copy.
    pub(crate) fn set_back(&mut self, id: ServerId, copy: Disk) {
        self.a_disk_is_lost = true;
        self.node(id).disk = copy;
    }

    /// Returns whether the other servers have a majority of the voters in every log.
    pub(crate) fn can_lose(&self, id: ServerId) -> bool {
        let remain = |voters: Vec<ServerId>| {
            let others = voters.iter().filter(|voter| **voter != id).count();
            others > voters.len() / 2
        };
        self.nodes.values().all(|node| {
            let listed = node.disk.servers(self.voters);
            remain(listed.voters()) && remain(listed.former_voters())
        })
    }

    /// Gives a stopped server an earlier data directory again.
    pub(crate) fn return_to(&mut self, id: ServerId, disk: Disk, life: u64) {
        let node = self.node(id);
        (node.disk, node.lives) = (disk, life);
    }

    /// Removes the last `lost` synced entries of a stopped server (rule R23).
    pub(crate) fn damage(&mut self, id: ServerId, lost: usize) {
        self.a_disk_is_lost = true;
        self.node(id).disk.damage(lost);
    }

    /// Proposes one transaction after everything that the server has appended.
    pub(crate) fn propose(
        &mut self,
        id: ServerId,
        text: &str,
    ) -> Option<Result<LogIndex, ProposeRefused>> {
        let term = self.nodes[&id].machine.as_ref()?.status().term;
        let log = self.nodes[&id].disk.written();
        let last = log
            .entries
            .last()
            .map_or(log.base.2, |entry| entry.last_zxid);
        let batch = ProposedBatch {
            term,
            base_zxid: last,
            last_zxid: Zxid(last.0 + 1),
            payload: Bytes::from(text.to_owned()),
        };
        self.input(id, |machine, now| machine.propose(now, batch))
    }

    /// Requests a read barrier, which must cover everything committed so far.
    pub(crate) fn read(&mut self, id: ServerId) -> Option<ReadContext> {
        self.sequence += 1;
        let context = ReadContext {
            server: id,
            run: self.nodes[&id].runs,
            sequence: self.sequence,
        };
        let floor = self
            .committed
            .keys()
            .next_back()
            .copied()
            .unwrap_or_default();
        self.reads.insert(context, floor);
        self.input(id, |machine, now| machine.read_barrier(now, context))?;
        Some(context)
    }

    /// Removes log entries up to the last applied one, except those that a peer still needs.
    pub(crate) fn compact(&mut self, id: ServerId) {
        let node = &self.nodes[&id];
        if node.machine.is_none() {
            return;
        }
        let up_to = node.kept_after.unwrap_or(node.applied).min(node.applied);
        if self.committed.contains_key(&up_to) {
            let meta = self.meta_at(up_to);
            self.node(id).disk.checkpoint = Some(meta);
            self.input(id, |machine, now| machine.log_removed(now, up_to));
        }
    }

    /// Returns the position of the state whose last entry is this one.
    fn meta_at(&self, at: LogIndex) -> StateMeta {
        let last = &self.committed[&at];
        let mut entries = self.committed.range(..=at).rev();
        let listed = entries.find(|(_, entry)| entry.kind == EntryKind::Servers);
        StateMeta {
            members: listed.map_or(Bytes::new(), |(_, entry)| entry.payload.clone()),
            ..meta(self.voters, at.0, last.term.0, last.last_zxid.0)
        }
    }

    /// Delivers the item at `place`, unless its connection is cut.
    pub(crate) fn deliver(&mut self, place: usize) {
        let Some(flight) = self.flights.remove(place) else {
            return;
        };
        let Flight {
            from,
            life,
            to,
            cargo,
        } = flight;
        if self.cut.contains(&(from, to)) {
            return self.lost(from, to, &cargo);
        }
        match cargo {
            Cargo::Message(message) => {
                let from = (from, Incarnation(life));
                self.input(to, |machine, now| {
                    machine.handle_message_of(now, from, message)
                });
            }
            Cargo::Snapshot { term, meta } => {
                self.input(to, |machine, now| {
                    machine.snapshot_installed(now, term, meta)
                });
                self.input(from, |machine, now| machine.snapshot_sent(now, to));
            }
        }
    }

    /// Loses the item at `place`.
    pub(crate) fn lose(&mut self, place: usize) {
        if let Some(Flight {
            from, to, cargo, ..
        }) = self.flights.remove(place)
        {
            self.lost(from, to, &cargo);
        }
    }

    /// Reports the broken stream to the sender of a snapshot.
    fn lost(&mut self, from: ServerId, to: ServerId, cargo: &Cargo) {
        if matches!(cargo, Cargo::Snapshot { .. }) {
            self.input(from, |machine, now| machine.snapshot_failed(now, to));
        }
    }

    /// Syncs the oldest write of a server.
    pub(crate) fn sync(&mut self, id: ServerId) {
        if self.stalled.contains(&id) || self.nodes[&id].machine.is_none() {
            return;
        }
        if let Some(write) = self.node(id).disk.sync_one() {
            self.input(id, |machine, now| machine.handle_durable(now, write));
        }
    }

    /// Answers the oldest log read of a server.
    pub(crate) fn answer_log_read(&mut self, id: ServerId) {
        if let Some(LogReadRequest {
            id: read, from, to, ..
        }) = self.node(id).log_reads.pop_front()
        {
            let log = self.nodes[&id].disk.written();
            let wanted = log
                .entries
                .iter()
                .filter(|e| e.index >= from && e.index <= to);
            let entries: Vec<Entry> = wanted.take(2).cloned().collect();
            let has_first = entries.first().is_some_and(|entry| entry.index == from);
            let entries = if has_first { entries } else { Vec::new() };
            let read = LogRead { id: read, entries };
            self.input(id, |machine, now| machine.handle_log_read(now, read));
        }
    }

    /// Delivers, syncs and reads until nothing is left to do without a timeout.
    pub(crate) fn settle(&mut self) {
        for _ in 0..100_000 {
            let busy: Vec<ServerId> = self
                .ids()
                .into_iter()
                .filter(|id| {
                    let node = &self.nodes[id];
                    let syncs = node.disk.pending_records() > 0 && !self.stalled.contains(id);
                    node.machine.is_some() && (syncs || !node.log_reads.is_empty())
                })
                .collect();
            if self.flights.is_empty() && busy.is_empty() {
                return;
            }
            self.deliver(0);
            for id in busy {
                self.sync(id);
                self.answer_log_read(id);
            }
        }
        panic!("the cluster does not settle");
    }

    /// Lets time pass, and completes everything else without delay.
    pub(crate) fn pass(&mut self, ms: u64) {
        let end = self.now.plus_millis(ms);
        self.settle();
        loop {
            let due = |node: &Node| {
                let due = node.machine.as_ref()?.poll_timeout()?;
                Some(Tick((due.0 * 100).div_ceil(node.clock_percent)))
            };
            let next = self.nodes.values().filter_map(due).min();
            let next = next.unwrap_or(end).max(self.now).min(end);
            self.now = next;
            for id in self.ids() {
                self.time_out(id);
            }
            self.settle();
            if self.now >= end {
                return;
            }
        }
    }

    /// Runs the server's timeout if it is due.
    pub(crate) fn time_out(&mut self, id: ServerId) {
        let now = self.now;
        let due = self.nodes[&id]
            .machine
            .as_ref()
            .and_then(Consensus::poll_timeout);
        if due.is_some_and(|due| due <= now) {
            self.input(id, |machine, now| machine.handle_timeout(now));
        }
    }

    /// Returns the leader with the highest term, if there is one.
    pub(crate) fn leader(&self) -> Option<ServerId> {
        let status = |id: &ServerId| Some((*id, self.nodes[id].machine.as_ref()?.status()));
        let leaders = self.nodes.keys().filter_map(status);
        let leaders = leaders.filter(|(_, status)| status.role == Role::Leader);
        leaders
            .max_by_key(|(_, status)| status.term)
            .map(|(id, _)| id)
    }

    /// Describes the servers, one in each line.
    pub(crate) fn describe(&self) -> String {
        let line = |(id, node): (&ServerId, &Node)| {
            let status = node.machine.as_ref().map(Consensus::status);
            format!("{id}: applied {}, {status:?}\n", node.applied)
        };
        self.nodes.iter().map(line).collect()
    }

    fn carry_out(&mut self, id: ServerId) {
        loop {
            let node = self.node(id);
            let Some(action) = node.machine.as_mut().and_then(Consensus::poll_action) else {
                return;
            };
            match action {
                Action::Send { to, message } => {
                    let flight = Flight {
                        from: id,
                        life: node.lives,
                        to,
                        cargo: Cargo::Message(message),
                    };
                    self.flights.push_back(flight);
                }
                Action::Persist { id: write, records } => {
                    node.disk.write(write, records.clone());
                    self.check_written(id, &records);
                }
                Action::ReadLog(read) => node.log_reads.push_back(read),
                Action::WriteMark { .. } => panic!("these servers keep no commit mark"),
                Action::KeepLogAfter(after) => node.kept_after = after,
                Action::CheckLeader { leader, term } => {
                    if self.nodes[&leader].machine.is_none() {
                        let now = self.clock(id);
                        let machine = self.node(id).machine.as_mut();
                        machine
                            .expect("it sent the action")
                            .handle_leader_ended(now, term);
                    }
                }
                Action::ToExecution(ConsensusEvent::Committed { entries }) => {
                    self.check_committed(id, entries);
                    let (now, applied) = (self.clock(id), self.nodes[&id].applied);
                    if let Some(machine) = &mut self.node(id).machine {
                        machine.handle_applied(now, applied);
                    }
                }
                Action::ToExecution(ConsensusEvent::SnapshotInstalled { meta }) => {
                    node.applied = meta.index;
                    node.disk.checkpoint = Some(meta);
                    self.snapshots_installed += 1;
                }
                Action::ToExecution(ConsensusEvent::Elected { term, first_index }) => {
                    self.check_elected(id, term, first_index)
                }
                Action::SnapshotNeeded { to, .. } => self.send_snapshot(id, to),
                Action::ToExecution(ConsensusEvent::ReadReady { context, index }) => {
                    self.check_read(context, Some(index))
                }
                Action::ToExecution(ConsensusEvent::ReadLost { context }) => {
                    self.check_read(context, None)
                }
                Action::AcknowledgedLost {
                    by,
                    acknowledged,
                    left,
                } => {
                    assert!(
                        self.a_disk_is_lost || self.reorders,
                        "{by} was reported to have lost entries, but no disk is damaged"
                    );
                    self.losses_seen.push((by, acknowledged, left));
                }
                Action::ToExecution(_)
                | Action::ServersChanged
                | Action::Replaced
                | Action::DiscardSnapshot { .. }
                | Action::NotAdmitted { .. } => {}
            }
        }
    }

    fn send_snapshot(&mut self, from: ServerId, to: ServerId) {
        let term = self.nodes[&from].machine.as_ref().unwrap().status().term;
        let applied = self.nodes[&from].applied;
        let meta = self.meta_at(applied);
        let now = self.clock(from);
        if let Some(machine) = &mut self.node(from).machine {
            machine.snapshot_begun(now, to, applied);
        }
        let flight = Flight {
            from,
            life: self.nodes[&from].lives,
            to,
            cargo: Cargo::Snapshot { term, meta },
        };
        match &mut self.slow_snapshots {
            Some(slow) => slow.push(flight),
            None => self.flights.push_back(flight),
        }
    }
}
