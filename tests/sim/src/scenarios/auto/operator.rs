//! What operators and platforms do to the servers of a world.

use folkmoot_auto::{Instructions, Record, Sighting, check_rollout};

use super::{Disk, MACHINES, Platform, address};

const DAY_MS: i64 = 86_400_000;
/// The turns in which each server takes a few steps.
const CALM_TURNS: u64 = 150;

impl Platform {
    fn restart(&mut self, all: bool) {
        for process in &mut self.processes {
            process.take_if(|_| all || self.dice.chance(500));
        }
    }

    fn set_disk(&mut self, machine: usize, disk: Disk) {
        (self.disks[machine], self.processes[machine]) = (disk, None);
    }

    fn list(&mut self, count: usize) {
        self.instructions.servers = (0..count).map(address).collect();
        self.processes[count..].fill_with(|| None);
    }

    fn remove_instructions(&mut self) {
        let servers = std::mem::take(&mut self.instructions.servers);
        self.instructions = Instructions::default();
        self.instructions.servers = servers;
    }

    /// Takes the instructions back just as a server creates a cluster, and cuts others off from it.
    pub(super) fn lose_patience(&mut self, founder: usize) {
        self.remove_instructions();
        for machine in (0..MACHINES).filter(|machine| *machine != founder) {
            let is_cut_off = self.disks[machine].state.is_some();
            self.sides[machine] = self.sides[founder] != is_cut_off;
            self.processes[machine].take_if(|_| is_cut_off);
        }
        self.events.push(format!(
            "the instructions are removed, with the sides {:?}",
            self.sides
        ));
    }

    pub(super) fn disturb(&mut self) {
        let machine = self.dice.below(self.listed().end as u64) as usize;
        let (word, all) = (self.now_ms.to_string(), self.dice.chance(800));
        let event = match self
            .dice
            .weighted(&[3, 3, 2, 1, 2, 2, 1, 3, 5, 3, 1, 1, 1, 3, 1])
        {
            0 => {
                self.restart(false);
                "some restart".to_owned()
            }
            1 => {
                self.set_disk(machine, Disk::default());
                format!("volume {machine} is lost")
            }
            2 => {
                let kept = self.dice.chance(500).then_some(machine);
                let lost = (0..MACHINES).filter(|other| Some(*other) != kept);
                lost.for_each(|other| self.set_disk(other, Disk::default()));
                format!("all volumes are lost, except {kept:?}")
            }
            3 => {
                self.disks[machine].is_damaged = self.disks[machine].state.is_some();
                self.processes[machine] = None;
                format!("volume {machine} is damaged")
            }
            4 => {
                let disk = self.disks[machine].clone();
                let has_run =
                    matches!(disk.record, Some(Record::Settled { .. })) && disk.state.is_some();
                self.snapshots.extend(has_run.then_some((machine, disk)));
                format!("a snapshot of volume {machine}")
            }
            5 => match self.dice.pick(&self.snapshots).cloned() {
                Some((from, mut disk)) => {
                    let to = if self.dice.chance(500) { from } else { machine };
                    // The kernel recognises an old copy (rule R52).
                    disk.votes = false;
                    self.set_disk(to, disk);
                    format!("volume {to} gets a snapshot of volume {from}")
                }
                None => return,
            },
            6 => {
                self.clock_ms = (self.dice.one_of(&[-3 * DAY_MS, 0, 3 * DAY_MS]), true);
                format!("the clocks are off by {} ms", self.clock_ms.0)
            }
            7 => {
                let count = self.dice.one_of(&[1, 1, 3, 3, 5]);
                self.list(count);
                self.restart(all);
                format!("{count} replicas")
            }
            8 => {
                self.instructions.replace = self.last.map(|(cluster, _)| cluster);
                self.instructions.accept_loss.clear();
                if self.dice.chance(300) {
                    let count = self.dice.one_of(&[1, 5]);
                    self.list(count);
                }
                self.restart(all);
                format!("{:?}", self.instructions)
            }
            9 => {
                self.remove_instructions();
                self.restart(all);
                "the instructions are removed".to_owned()
            }
            10 => {
                self.instructions.restore = Some(format!("restore {word}"));
                self.restart(all);
                "a restore".to_owned()
            }
            11 => {
                self.instructions.begin_empty = Some(format!("empty {word}"));
                self.restart(all);
                "begin empty".to_owned()
            }
            12 if self.instructions.replace.is_some() => {
                // One of the listed servers can be gone too, for a while.
                let first = self.listed().end - usize::from(machine > 0 && self.dice.chance(500));
                self.instructions.accept_loss = (first..MACHINES).map(address).collect();
                self.instructions.loss_of = self.instructions.replace;
                self.sides = std::array::from_fn(|other| other >= first);
                self.restart(all);
                format!(
                    "the loss of {:?} is accepted",
                    self.instructions.accept_loss
                )
            }
            13 => {
                self.sides = self.sides.map(|_| self.dice.chance(300));
                format!("the sides are {:?}", self.sides)
            }
            _ => {
                self.sides = [false; MACHINES];
                "the network heals".to_owned()
            }
        };
        self.events.push(event);
    }

    /// Tries a careless change of a healthy cluster. If the check lets it pass, the cluster must survive it.
    pub(super) fn roll_out(&mut self) -> Result<(), String> {
        let cluster = *self.serving.first().ok_or("no cluster serves")?;
        let next = Instructions {
            servers: (0..self.dice.one_of(&[1, 3, 5])).map(address).collect(),
            replace: self.dice.chance(300).then_some(cluster),
            ..Instructions::default()
        };
        // A firewall can hide the servers from the check. It then has to trust an instruction to replace.
        let is_hidden = next.replace.is_none() && self.dice.chance(300);
        let sees_leader = self.dice.chance(700);
        let running = (0..MACHINES).filter(|machine| !is_hidden && self.runs(*machine, cluster));
        let listed = &self.clusters[&cluster].servers.servers;
        let sightings = Vec::from_iter(running.enumerate().map(|(place, _)| Sighting {
            cluster,
            leads: place == 0 && sees_leader,
            follows: place > 0 || !sees_leader,
            counted: Vec::from_iter(listed.iter().map(|it| (it.id, it.peer_address.clone()))),
        }));
        let lineage = self.store.clone().unwrap_or_default().0.lineage;
        if check_rollout((&self.instructions.servers, &next), &lineage, &sightings).is_err() {
            return Ok(());
        }
        self.events.push(format!("a rollout of {next:?}"));
        self.instructions = next;
        self.restart(true);
        self.pass(2 * CALM_TURNS)?;
        match self.serving == [cluster] {
            true => Ok(()),
            false => Err(format!("the rollout has ended {cluster}")),
        }
    }

    /// Follows the manual, and checks that one cluster serves. Damaged volumes stay.
    pub(super) fn recover(&mut self) -> Result<(), String> {
        (self.sides, self.is_stormy) = ([false; MACHINES], false);
        self.instructions = Instructions::default();
        self.list(MACHINES);
        for attempt in 0..8 {
            self.events
                .push(format!("recovery with {:?}", self.instructions));
            // Two clusters that cannot serve are not both named in `replace`, so the older one is discarded.
            let newest = self.disks.iter().filter_map(Disk::cluster).max();
            for machine in (0..MACHINES).filter(|_| attempt == 3) {
                if self.disks[machine].cluster() < newest {
                    self.set_disk(machine, Disk::default());
                }
            }
            self.restart(true);
            self.serving.clear();
            for _ in 0..4 {
                let has_served = !self.serving.is_empty();
                self.pass(CALM_TURNS)?;
                if has_served && !self.serving.is_empty() {
                    break;
                }
            }
            match self.serving[..] {
                [] => {}
                [_] => return Ok(()),
                _ => return Err(format!("{:?} serve side by side", self.serving)),
            }
            // Each cluster that a server still belongs to is given up. Without a state, none is left.
            let is_settled = |disk: &&Disk| matches!(disk.record, Some(Record::Settled { .. }));
            let clusters = self
                .disks
                .iter()
                .filter(is_settled)
                .filter_map(Disk::cluster);
            let cluster = clusters.min().or(self.last.map(|(cluster, _)| cluster));
            let mut reasons = self
                .processes
                .iter()
                .flatten()
                .map(|process| &process.reason);
            let lacks_state =
                |reason: &String| reason.contains("begin_empty") || reason.contains("later");
            let is_hopeless = cluster == self.instructions.replace && reasons.any(lacks_state);
            self.instructions.begin_empty = is_hopeless.then(|| format!("empty {attempt}"));
            self.instructions.replace = cluster;
        }
        let reasons = self
            .processes
            .iter()
            .flatten()
            .map(|process| &process.reason);
        Err(format!("no cluster serves: {:#?}", Vec::from_iter(reasons)))
    }
}
