//! Random schedules: lost, repeated and reordered messages, crashes that lose unsynced data,
//! stalled disks, and snapshots. Safety is checked at every step. In the end, all faults stop and
//! the cluster must make progress.

use folkmoot_proto::ServerId;
use folkmoot_proto::servers::{ServerChange, ServerRecord};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg64Mcg;

use crate::consensus::cluster::{Cargo, Cluster};
use crate::consensus::fixtures::server;
use crate::consensus::script::added;

const STEPS: u64 = 600;

pub(crate) struct Schedule {
    pub(crate) cluster: Cluster,
    dice: Pcg64Mcg,
    /// In half of the schedules, one disk loses some or all of its data; never more than one.
    disk_is_spared: bool,
    lost: Option<ServerId>,
    weights: [u64; 13],
}

/// The frequencies of events: messages, syncs, time, proposals, reads, log reads, crashes and
/// starts, compactions, transfers, cut connections, isolated leaders, changes of the servers,
/// healed connections.
const WEIGHTS: [u64; 13] = [90, 50, 12, 20, 10, 6, 4, 2, 2, 2, 1, 1, 3];

/// The highest id of a server in a schedule.
const SERVERS_MAX: u64 = 9;

impl Schedule {
    pub(crate) fn new(voters: u64, seed: u64) -> Self {
        let mut cluster = Cluster::new(voters, seed, |config| {
            config.append_bytes_max = 200;
            config.inflight_bytes_max = 600;
            config.cache_bytes_max = 400;
            config.unapplied_bytes_max = 150;
        });
        cluster.reorders = true;
        let mut dice = Pcg64Mcg::seed_from_u64(seed);
        // In each schedule, some events are much more frequent and others are rare.
        let weights = WEIGHTS.map(|weight| weight * [0, 1, 1, 4][dice.next_u64() as usize % 4]);
        let mut weights = weights.map(|weight| weight.max(1));
        for node in cluster.nodes.values_mut() {
            node.clock_percent = [100, 100, 80, 40][dice.next_u64() as usize % 4];
        }
        weights[0] = weights[0].max(WEIGHTS[0]);
        Self {
            cluster,
            dice,
            disk_is_spared: seed.is_multiple_of(2),
            lost: None,
            weights,
        }
    }

    fn roll(&mut self, sides: u64) -> u64 {
        self.dice.next_u64() % sides
    }

    fn anyone(&mut self) -> ServerId {
        let servers = self.cluster.nodes.len() as u64;
        server(1 + self.roll(servers))
    }

    /// Runs the schedule, and then checks for progress without faults.
    pub(crate) fn run(&mut self) {
        for _ in 0..STEPS {
            self.step();
        }
        self.heal();
    }

    fn step(&mut self) {
        let total = self.weights.iter().sum();
        let mut roll = self.roll(total);
        let mut what = 0;
        while roll >= self.weights[what] {
            roll -= self.weights[what];
            what += 1;
        }
        let id = self.anyone();
        match what {
            0 => self.network(),
            1 => self.cluster.sync(id),
            2 => self.time_passes(),
            3 => {
                let leader = self.cluster.leader().unwrap_or(id);
                let text = format!("{}", self.roll(1000));
                self.cluster.propose(leader, &text);
            }
            4 => drop(self.cluster.read(id)),
            5 => self.cluster.answer_log_read(id),
            6 => self.crash_or_start(),
            7 => self.cluster.compact(id),
            8 => {
                let target = self.anyone();
                self.cluster.input(id, |machine, now| {
                    machine.transfer_leadership(now, Some(target));
                });
            }
            9 => {
                let other = self.anyone();
                self.cluster.cut.insert((id, other));
            }
            10 => {
                let leader = self.cluster.leader().unwrap_or(id);
                for other in self.cluster.ids() {
                    self.cluster.cut.insert((leader, other));
                    self.cluster.cut.insert((other, leader));
                }
            }
            11 => self.change_servers(),
            _ => self.cluster.cut.clear(),
        }
    }

    fn change_servers(&mut self) {
        let id = self.anyone();
        let change = match self.roll(4) {
            _ if self.cluster.nodes.len() as u64 == SERVERS_MAX => return,
            // A removal that is not committed yet would need the server that has lost its disk.
            0 if self.lost.is_some() => return,
            0 => ServerChange::Remove {
                server: id,
                accept_fewer_failures: false,
            },
            1 => added(&self.cluster, true, Some(id)),
            2 => added(&self.cluster, false, None),
            _ => added(&self.cluster, true, None),
        };
        if self.cluster.leader().is_some() {
            // A change can be refused.
            let _ = self.cluster.change(&change);
        }
    }

    fn network(&mut self) {
        let count = self.cluster.flights.len() as u64;
        if count == 0 {
            return self.time_passes();
        }
        // Usually the oldest item, sometimes any other.
        let place = match self.roll(4) {
            0 => self.roll(count) as usize,
            _ => 0,
        };
        match self.roll(20) {
            0 => self.cluster.lose(place),
            1 => {
                let copy = self.cluster.flights[place].clone();
                if matches!(copy.cargo, Cargo::Message(_)) {
                    self.cluster.flights.push_back(copy);
                }
                self.cluster.deliver(place);
            }
            _ => self.cluster.deliver(place),
        }
    }

    fn time_passes(&mut self) {
        let ms = match self.roll(10) {
            0 => self.roll(800),
            _ => self.roll(40),
        };
        self.cluster.now = self.cluster.now.plus_millis(ms);
        let id = self.anyone();
        self.cluster.time_out(id);
    }

    fn crash_or_start(&mut self) {
        let id = self.anyone();
        if self.cluster.nodes[&id].machine.is_none() {
            return self.cluster.start(id);
        }
        let pending = self.cluster.nodes[&id].disk.pending_records() as u64;
        let kept = self.roll(pending + 1);
        self.cluster.crash(id, kept as usize);
        if !self.disk_is_spared && self.cluster.can_lose(id) {
            self.disk_is_spared = true;
            self.lost = Some(id);
            let lost = 1 + self.roll(4) as usize;
            match self.roll(3) {
                0 => self.cluster.wipe(id),
                1 => self.cluster.rebuild(id),
                _ => self.cluster.damage(id, lost),
            }
        }
    }

    /// Starts all servers and connects them: they must elect a leader, and all of them must apply
    /// its entries.
    fn heal(&mut self) {
        self.cluster.cut.clear();
        for id in self.cluster.ids() {
            if self.cluster.nodes[&id].machine.is_none() {
                self.cluster.start(id);
            }
        }
        for round in 0.. {
            assert!(
                round < 40,
                "no progress after {round} rounds of 2 s:\n{}",
                self.cluster.describe()
            );
            self.cluster.pass(2000);
            let Some(leader) = self.cluster.leader() else {
                continue;
            };
            let Some(Ok(index)) = self.cluster.propose(leader, "healed") else {
                continue;
            };
            self.cluster.pass(1000);
            let listed = self.cluster.servers();
            let is_complete = |server: &ServerRecord| {
                let node = &self.cluster.nodes[&server.id];
                let may_vote = node
                    .machine
                    .as_ref()
                    .is_some_and(|machine| machine.status().may_vote);
                node.applied >= index && may_vote
            };
            if !listed.is_joint() && listed.servers.iter().all(is_complete) {
                return;
            }
        }
    }
}
