//! Feeds arbitrary messages, snapshots and logs to the servers of a working cluster. Such input can
//! break the guarantees of Raft, but no assertion: a server may stop only for a loss of safety.

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use bytes::Bytes;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::peer::{AppendConflict, ConsensusMessage};
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::servers::{ServerChange, ServerRecord, ServerRole, Servers};
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term, Tick};
use folkmoot_replication::consensus::{
    Action, Consensus, ConsensusEvent, ConsensusStatus, LogRead, RecoveredLog, Role,
};
use folkmoot_replication::driver::{ConsensusInput, consensus_turn};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg64Mcg;

use crate::consensus::disk::Disk;
use crate::consensus::fixtures::{batch, bootstrap, config, context, entry, meta, server};
use crate::consensus::random::seeds;

const STEPS: u64 = 1500;
const VOTERS: u64 = 3;

struct Dice(Pcg64Mcg);

impl Dice {
    fn roll(&mut self, sides: u64) -> u64 {
        self.0.next_u64() % sides
    }

    fn flip(&mut self) -> bool {
        self.roll(2) == 0
    }

    fn maybe<T>(&mut self, value: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.flip().then(|| value(self))
    }

    /// Returns a number that is usually close to the right one, and sometimes extreme.
    fn near(&mut self, right: u64) -> u64 {
        match self.roll(24) {
            0 => self.roll(3),
            1 => u64::MAX - self.roll(2),
            2 if self.roll(8) == 0 => u64::MAX / 2 - self.roll(2),
            2..=5 => right.saturating_sub(self.roll(4)),
            6..=8 => right.saturating_add(self.roll(3)),
            _ => right,
        }
    }

    fn index(&mut self, status: &ConsensusStatus) -> LogIndex {
        let right = [status.last_index, status.commit_index][self.roll(2) as usize];
        LogIndex(self.near(right.0))
    }

    fn servers(&mut self) -> Bytes {
        use ServerRole::{Demoted, Joining, Learner, Leaving, Observer, Voter};
        let roles = [Voter, Learner, Observer, Joining, Leaving, Demoted];
        let record = |id| ServerRecord {
            id: server(id),
            peer_address: format!("m{id}:1"),
            client_address: format!("m{id}:2"),
            role: roles[self.roll(18).saturating_sub(12) as usize],
            incarnation: self.maybe(|dice| Incarnation(dice.near(1))),
            replaces: self.maybe(|dice| server(dice.roll(5))),
        };
        let mut servers: Vec<_> = (1..=4).map(record).collect();
        servers.retain(|_| self.roll(6) > 0);
        let servers = Servers {
            last_id: server(self.near(4)),
            servers,
            feature_level: self.maybe(|dice| dice.near(1) as u32),
        };
        servers.to_bytes().into()
    }

    fn entries(&mut self, mut at: u64, term: u64) -> Vec<Entry> {
        let count = self.roll(4);
        let next = |_| {
            at = at.wrapping_add(1);
            let (kind, payload) = match self.roll(12) {
                _ if at == 1 => (EntryKind::Bootstrap, bootstrap(1 + self.roll(3))),
                0 => (EntryKind::Bootstrap, bootstrap(VOTERS)),
                1 => (EntryKind::Servers, Bytes::from_static(b"{")),
                2 | 3 => (EntryKind::Servers, self.servers()),
                _ => (EntryKind::Batch, Bytes::new()),
            };
            let term = if at == 1 { 0 } else { term };
            Entry {
                kind,
                payload,
                ..entry(self.near(at), self.near(term))
            }
        };
        (0..count).map(next).collect()
    }

    fn snapshot(&mut self, status: &ConsensusStatus) -> StateMeta {
        let (at, term) = (self.index(status).0, self.near(status.term.0));
        let voters = [1, 2, 3, 3, 3][self.roll(5) as usize];
        StateMeta {
            members: self.maybe(Self::servers).unwrap_or_default(),
            ..meta(voters, at, term, self.near(at))
        }
    }

    fn message(&mut self, machine: &Consensus) -> ConsensusMessage {
        let (status, last_term) = (machine.status(), machine.log_end().0);
        let (term, other_term) = (Term(self.near(status.term.0)), Term(self.near(last_term.0)));
        let (index, other_index) = (self.index(&status), self.index(&status));
        let (round, is_voting) = (self.near(1), self.roll(4) > 0);
        let (context, incarnation) = (context(self.roll(4), 1), Incarnation(self.near(1)));
        match self.roll(18) {
            0 => ConsensusMessage::VoteRequest {
                term,
                pre: self.flip(),
                last_index: index,
                last_term: other_term,
                transfer: self.flip(),
            },
            1 | 2 => ConsensusMessage::VoteReply {
                term,
                pre: self.flip(),
                granted: is_voting,
            },
            3..=5 => ConsensusMessage::Append {
                term,
                prev_index: index,
                prev_term: other_term,
                commit: other_index,
                round,
                entries: self.entries(index.0, term.0),
            },
            6..=8 => ConsensusMessage::AppendReply {
                term,
                round,
                result: match self.flip() {
                    true => Ok(index),
                    false => Err(AppendConflict {
                        prev_index: index,
                        term: self.maybe(|_| other_term),
                        first_index: other_index,
                    }),
                },
                is_voting,
                is_committed: self.maybe(Self::flip),
            },
            9 => ConsensusMessage::Heartbeat {
                term,
                commit: index,
                round,
                durable: self.maybe(|_| other_index),
            },
            10 => ConsensusMessage::HeartbeatReply {
                term,
                round: self.roll(40),
                verified: index,
                is_voting,
                applied: self.maybe(|_| other_index),
            },
            11 => ConsensusMessage::TimeoutNow { term },
            12 => ConsensusMessage::ReadRequest {
                term,
                context,
                is_voting: self.maybe(Self::flip),
            },
            13 => ConsensusMessage::ReadReply {
                term,
                context,
                index: self.maybe(|_| index),
            },
            14 => ConsensusMessage::IdentityRequest { incarnation },
            15 => ConsensusMessage::IdentityReply { known: incarnation },
            16 => ConsensusMessage::NoRoom { term },
            _ => ConsensusMessage::Join { term, incarnation },
        }
    }

    /// Changes one fact of a recovered log.
    fn spoil(&mut self, log: &mut RecoveredLog) {
        let near = LogIndex(self.near(log.last_index.0));
        match (self.roll(8), log.recent.first_mut(), &mut log.base) {
            (0, ..) => log.term = Term(self.near(log.term.0)),
            (1, ..) => log.last_index = near,
            (2, ..) => log.applied = near,
            (3, ..) => log.is_new = true,
            (4, ..) => log.term_runs.push((near, Term(self.near(log.term.0)))),
            (5, Some(entry), _) => entry.index = near,
            (6, _, Some(base)) => (base.index, log.applied, log.last_index) = (near, near, near),
            _ => log.vote = Some(ServerId(self.near(1))),
        }
    }
}

#[derive(Default)]
struct Node {
    machine: Option<Consensus>,
    disk: Disk,
    /// An earlier state of the disk, to which an operator can set it back.
    copy: Disk,
    /// The position of the applied state.
    state: Option<StateMeta>,
    /// The results of this server's other threads, in order.
    inputs: VecDeque<ConsensusInput>,
}

struct World {
    dice: Dice,
    now: Tick,
    nodes: BTreeMap<ServerId, Node>,
    flights: VecDeque<(ServerId, ConsensusInput)>,
    seen: BTreeMap<&'static str, u64>,
}

impl World {
    fn see(&mut self, event: &'static str) {
        *self.seen.entry(event).or_default() += 1;
    }

    fn restart(&mut self, id: ServerId) {
        let (kept, seed, now) = (self.dice.roll(4), self.dice.roll(1000), self.now);
        let mut config = config(id.0);
        (config.append_bytes_max, config.cache_bytes_max) = (200, 400);
        let node = self.nodes.entry(id).or_default();
        node.disk.crash(kept as usize);
        node.inputs.clear();
        let log = node.disk.recover();
        node.state = log.base.clone();

        let mut spoilt = log.clone();
        self.dice.spoil(&mut spoilt);
        let started = Consensus::start(config.clone(), spoilt, bootstrap(VOTERS), seed, now);
        let is_refused = started.is_err();
        if let Ok(mut machine) = started {
            consensus_turn(&mut machine, now.plus_millis(2000), []);
        }

        node.machine = Consensus::start(config, log, bootstrap(VOTERS), seed, now).ok();
        self.turn(id, None);
        if is_refused {
            self.see("refused log");
        }
    }

    fn turn(&mut self, id: ServerId, input: Option<ConsensusInput>) {
        let now = self.now;
        let Some(machine) = self.nodes.get_mut(&id).and_then(|of| of.machine.as_mut()) else {
            return;
        };
        let is_of_peer = matches!(
            input,
            Some(ConsensusInput::Message(..) | ConsensusInput::SnapshotPrepared(..))
        );
        match catch_unwind(AssertUnwindSafe(|| consensus_turn(machine, now, input))) {
            Ok(actions) => actions.into_iter().for_each(|of| self.carry_out(id, of)),
            Err(panic) => {
                let text = panic.downcast_ref::<String>();
                let is_stop = |text: &String| text.starts_with("the cluster has lost its safety");
                if !is_of_peer || !text.is_some_and(is_stop) {
                    resume_unwind(panic);
                }
                self.see("stop");
                self.restart(id);
            }
        }
    }

    fn carry_out(&mut self, id: ServerId, action: Action) {
        let node = self.nodes.get_mut(&id).unwrap();
        match action {
            Action::Send { to, message } => {
                let message = ConsensusInput::Message(id, Incarnation(1), message);
                self.flights.push_back((to, message));
            }
            Action::Persist { id, records } => node.disk.write(id, records),
            Action::ReadLog(read) => {
                let mut entries = node.disk.written().entries;
                entries.retain(|entry| (read.from..=read.to).contains(&entry.index));
                if entries.first().is_none_or(|first| first.index != read.from) {
                    entries.clear();
                }
                let id = read.id;
                let read = ConsensusInput::LogRead(LogRead { id, entries });
                node.inputs.push_back(read);
            }
            Action::SnapshotNeeded { to, term } => match node.state.clone() {
                Some(meta) => {
                    let begun = ConsensusInput::SnapshotBegun(to, meta.index);
                    node.inputs
                        .extend([begun, ConsensusInput::SnapshotSent(to)]);
                    let snapshot = ConsensusInput::SnapshotPrepared(term, meta);
                    self.flights.push_back((to, snapshot));
                }
                None => node.inputs.push_back(ConsensusInput::SnapshotFailed(to)),
            },
            Action::ToExecution(ConsensusEvent::Committed { entries }) => {
                for entry in entries {
                    let state = node.state.get_or_insert_with(|| meta(VOTERS, 0, 0, 0));
                    (state.index, state.term) = (entry.index, entry.term);
                    if entry.kind == EntryKind::Servers {
                        state.members = entry.payload;
                    }
                    node.inputs.push_back(ConsensusInput::Applied(entry.index));
                }
                self.see("commit");
            }
            Action::ToExecution(ConsensusEvent::SnapshotInstalled { meta }) => {
                node.state = Some(meta);
                self.see("snapshot");
            }
            Action::ToExecution(ConsensusEvent::Elected { .. }) => self.see("election"),
            _ => {}
        }
    }

    /// Does something that a cluster without forgeries does too.
    fn work(&mut self, id: ServerId) {
        let (what, now) = (self.dice.roll(200), self.now);
        let other = server(self.dice.roll(5));
        let node = self.nodes.get_mut(&id).unwrap();
        let Some(machine) = &mut node.machine else {
            return;
        };
        let input = match what {
            0..100 => {
                let place = self.dice.roll(12).saturating_sub(8) as usize;
                let flight = self.flights.remove(place);
                if let Some((to, input)) = flight.or_else(|| self.flights.pop_front()) {
                    return self.turn(to, Some(input));
                }
                self.now = now.plus_millis(self.dice.roll(60));
                None
            }
            100..140 => node.disk.sync_one().map(ConsensusInput::Durable),
            140..165 => node.inputs.pop_front(),
            165..185 => {
                let (term, zxid) = (machine.status().term.0, machine.log_end().1.0);
                let batch = batch(term, zxid, zxid.wrapping_add(1));
                Some(ConsensusInput::Propose(batch))
            }
            185..189 => Some(ConsensusInput::ReadBarrier(context(id.0, 1))),
            189..192 => {
                node.disk.checkpoint = node.state.clone();
                let state = node.state.as_ref();
                state.map(|meta| ConsensusInput::LogRemoved(meta.index))
            }
            192 => Some(ConsensusInput::TransferLeadership),
            193 => Some(ConsensusInput::Room(other.0 > 0)),
            194 => Some(ConsensusInput::LeaderEnded(machine.status().term)),
            195 => {
                let change = match self.dice.flip() {
                    true => ServerChange::Remove {
                        server: other,
                        accept_fewer_failures: true,
                    },
                    false => ServerChange::Add {
                        peer_address: format!("n{now}:1"),
                        client_address: format!("n{now}:2"),
                        votes: true,
                        replaces: self.dice.maybe(|_| other),
                    },
                };
                // A change can be refused.
                let _ = machine.change_servers(now, &change);
                None
            }
            _ => {
                self.now = now.plus_millis(self.dice.roll(100));
                None
            }
        };
        self.turn(id, input);
    }

    /// Passes an input that no server has sent, or restarts a server on some disk.
    fn forge(&mut self, id: ServerId) {
        let node = self.nodes.get_mut(&id).unwrap();
        let Some(machine) = &node.machine else {
            return self.restart(id);
        };
        let status = machine.status();
        let input = match self.dice.roll(40) {
            0 => return node.copy = node.disk.clone(),
            1 | 2 => {
                match self.dice.roll(8) {
                    0 => node.disk = node.copy.clone(),
                    1 => node.disk = Disk::wiped(),
                    2 => node.disk = Disk::default(),
                    _ => {}
                }
                return self.restart(id);
            }
            3..=5 => {
                let term = Term(self.dice.near(status.term.0));
                ConsensusInput::SnapshotPrepared(term, self.dice.snapshot(&status))
            }
            _ => {
                let leader = status
                    .leader
                    .filter(|of| *of != id && self.dice.roll(8) > 0);
                let from = leader.unwrap_or(server(self.dice.roll(5)));
                let incarnation = Incarnation(self.dice.near(1));
                ConsensusInput::Message(from, incarnation, self.dice.message(machine))
            }
        };
        self.see(match status.role {
            Role::Leader => "forgery to a leader",
            Role::Follower => "forgery to a follower",
            Role::PreCandidate | Role::Candidate => "forgery to a candidate",
        });
        self.turn(id, Some(input));
    }

    fn run(&mut self) {
        for id in (1..=VOTERS).map(server) {
            self.restart(id);
        }
        let begin = self.dice.roll(STEPS / 2);
        let rarity = [3, 10, 30][self.dice.roll(3) as usize];
        for step in 0..STEPS {
            let id = server(1 + self.dice.roll(VOTERS));
            match step >= begin && self.dice.roll(rarity) == 0 {
                true => self.forge(id),
                false => self.work(id),
            }
        }
    }
}

#[test]
fn no_input_reaches_an_assertion() {
    let mut seen = BTreeMap::new();
    for seed in 0..seeds(300) {
        let mut world = World {
            dice: Dice(Pcg64Mcg::seed_from_u64(seed)),
            now: Tick::ZERO,
            nodes: BTreeMap::new(),
            flights: VecDeque::new(),
            seen,
        };
        let outcome = catch_unwind(AssertUnwindSafe(|| world.run()));
        assert!(outcome.is_ok(), "seed {seed}");
        seen = world.seen;
    }
    assert!(
        seen.len() == 8 && seen.values().all(|count| *count >= 100),
        "the runs covered too little: {seen:?}"
    );
}
