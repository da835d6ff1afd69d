//! Worlds of servers with `[auto]` (rule R61): their decisions and the order of their writes are the real
//! ones. A cluster is a model, which serves while a majority of its voters runs and is connected.

mod operator;
mod server;

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_auto::{Founding, Instructions, LATER_CLUSTERS, Record, Source, Survived, Traces};
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::servers::{ServerRole, Servers};
use folkmoot_proto::{ClusterId, Incarnation, LogIndex, Term, Zxid};

use self::server::{Disk, Process};
use crate::dice::Dice;

const MACHINES: usize = 5;
/// The length of a turn and of a lease, in milliseconds.
const TURN_MS: u64 = 10;
const LEASE_MS: u64 = 60_000;

fn address(machine: usize) -> String {
    format!("server-{machine}:7101")
}

/// What has really happened to a cluster.
#[derive(Debug)]
struct Cluster {
    servers: Servers,
    /// The number of the cluster in its world.
    number: usize,
    created_ms: u64,
    served_ms: Option<u64>,
    /// The operator's word with which it began.
    word: Option<String>,
    /// Whether a successor has begun without some of its servers, which nobody could ask.
    may_linger: bool,
}

struct Platform {
    dice: Dice,
    now_ms: u64,
    /// The error of all clocks, and whether there has ever been one.
    clock_ms: (i64, bool),
    instructions: Instructions,
    disks: [Disk; MACHINES],
    /// Earlier copies of disks, and the machine of each.
    snapshots: Vec<(usize, Disk)>,
    processes: [Option<Process>; MACHINES],
    /// Only machines on the same side reach each other.
    sides: [bool; MACHINES],
    /// The traces and the archives that outlast the volumes, if there is a place for them.
    store: Option<(Traces, BTreeMap<ClusterId, Survived>)>,
    /// How often in 1,000 turns the archives get the last write. A ConfigMap has only the traces.
    archiving: u64,
    clusters: BTreeMap<ClusterId, Cluster>,
    /// Those that a disk has had. A crash of the founder ends the others.
    stored: BTreeSet<ClusterId>,
    /// The newest cluster that has served, and its last fencing token.
    last: Option<(ClusterId, Zxid)>,
    /// The clusters that have served in this turn.
    serving: Vec<ClusterId>,
    /// Whether operators and platforms still disturb the servers.
    is_stormy: bool,
    events: Vec<String>,
}

/// Operators and platforms do all that they can, and the manual's steps then lead to one cluster.
pub(super) fn recoveries_lose_no_write_token_or_lease() -> Result<(), String> {
    run_worlds(0..50)
}

pub(super) fn many_recoveries_lose_nothing() -> Result<(), String> {
    run_worlds(50..1500)
}

fn run_worlds(seeds: std::ops::Range<u64>) -> Result<(), String> {
    for seed in seeds {
        let mut world = Platform::new(seed);
        let ran = world.run();
        ran.map_err(|broken| format!("world {seed}: {broken}, after {:#?}", world.events))?;
    }
    Ok(())
}

impl Platform {
    fn new(seed: u64) -> Self {
        let mut dice = Dice::new(seed, "auto");
        Self {
            store: dice.chance(600).then(Default::default),
            archiving: dice.one_of(&[0, 300, 300]),
            dice,
            now_ms: 1_800_000_000_000,
            clock_ms: (0, false),
            instructions: Instructions {
                servers: (0..3).map(address).collect(),
                ..Instructions::default()
            },
            disks: Default::default(),
            snapshots: Vec::new(),
            processes: Default::default(),
            sides: [false; MACHINES],
            clusters: BTreeMap::new(),
            stored: BTreeSet::new(),
            last: None,
            serving: Vec::new(),
            is_stormy: true,
            events: Vec::new(),
        }
    }

    fn run(&mut self) -> Result<(), String> {
        for _ in 0..12 {
            // A short time ends in the middle of a step.
            let most = if self.dice.chance(600) { 250 } else { 40 };
            let turns = self.dice.below(most);
            self.pass(turns)?;
            self.disturb();
        }
        self.recover()?;
        self.roll_out()
    }

    fn listed(&self) -> std::ops::Range<usize> {
        0..self.instructions.servers.len()
    }

    fn pass(&mut self, turns: u64) -> Result<(), String> {
        for _ in 0..turns {
            self.now_ms += TURN_MS;
            let machine = self.dice.below(self.listed().end as u64) as usize;
            let clusters = self.clusters.len();
            self.advance(machine)?;
            if self.clusters.len() > clusters && self.is_stormy && self.dice.chance(200) {
                self.lose_patience(machine);
            }
            self.serving.clear();
            for cluster in Vec::from_iter(self.clusters.keys().copied()) {
                self.serve(cluster)?;
            }
        }
        Ok(())
    }

    /// Lets a cluster commit a write and grant a lock, if it can.
    fn serve(&mut self, id: ClusterId) -> Result<(), String> {
        let is_voter = |machine: &usize| {
            let mut servers = self.clusters[&id].servers.servers.iter();
            self.disks[*machine].votes
                && servers.any(|of| of.role.is_voter() && of.peer_address == address(*machine))
        };
        let running = |side: bool| {
            let runs = |machine: &usize| self.sides[*machine] == side && self.runs(*machine, id);
            Vec::from_iter((0..MACHINES).filter(runs))
        };
        let voters = self.clusters[&id].servers.voters().len();
        let has_majority =
            |all: &Vec<usize>| 2 * all.iter().copied().filter(is_voter).count() > voters;
        // The first voters confirm each other (rule R21).
        let first = if self.clusters[&id].served_ms.is_none() {
            voters / 2 + 1
        } else {
            0
        };
        let has_majority =
            |all: &Vec<usize>| has_majority(all) && (voters == 1 || all.len() > first);
        let Some(machines) = [false, true].map(running).into_iter().find(has_majority) else {
            return Ok(());
        };
        let own = &self.clusters[&id];
        let has_gone_on = |other: &Cluster| {
            other.number < own.number && !other.may_linger && other.served_ms > Some(own.created_ms)
        };
        if own.served_ms.is_none() && self.clusters.values().any(has_gone_on) {
            return Err(format!(
                "{id} begins without the last writes of its predecessor"
            ));
        }
        let states = machines
            .iter()
            .filter_map(|machine| self.disks[*machine].state.clone());
        let mut state = states
            .max_by_key(|state| state.end)
            .ok_or("a voter has no state")?;
        let cluster = self.clusters.get_mut(&id).ok_or("no such cluster")?;
        for record in &mut cluster.servers.servers {
            if machines
                .iter()
                .any(|machine| address(*machine) == record.peer_address)
            {
                (record.role, record.incarnation) =
                    (ServerRole::Voter, Some(Incarnation::default()));
            }
        }
        state.voters = Survived::voters_in(&cluster.servers);
        (state.end, state.zxid) = ((Term(1), LogIndex(state.end.1.0 + 1)), state.zxid.next());
        for machine in machines {
            let disk = &mut self.disks[machine];
            (disk.state, disk.votes) = (Some(state.clone()), true);
            disk.servers = Some(cluster.servers.clone());
        }
        cluster.served_ms = Some(self.now_ms);
        let (number, may_linger) = (cluster.number, cluster.may_linger);
        match self
            .last
            .filter(|(last, _)| self.clusters[last].number > number)
        {
            Some((last, _)) if !may_linger => return Err(format!("{id} serves after {last}")),
            Some(_) => {}
            None => self.last = Some((id, state.zxid)),
        }
        self.serving.push(id);
        if let Some((_, archives)) = &mut self.store
            && self.dice.chance(self.archiving)
        {
            archives.insert(id, state);
        }
        Ok(())
    }

    /// Returns whether the record of a listed disk shows that it has belonged to a cluster.
    fn remembers(&self, cluster: ClusterId, instructions: &Instructions) -> bool {
        let mut listed = (0..instructions.servers.len())
            .filter(|machine| !instructions.accept_loss.contains(&address(*machine)));
        listed.any(|machine| self.disks[machine].cluster() == Some(cluster))
    }

    /// Checks a cluster that is about to begin against all that has happened, and records it.
    fn check_founding(
        &mut self,
        (founding, instructions): (&Founding, &Instructions),
        from: Option<&Survived>,
        (first, servers): (&Survived, Servers),
    ) -> Result<(), String> {
        let word = match founding.source {
            Source::Restore => instructions.restore.clone(),
            Source::Empty => instructions.begin_empty.clone(),
            Source::Survived => None,
        };
        let is_heard = |machine: usize| {
            machine < instructions.servers.len()
                && !instructions.accept_loss.contains(&address(machine))
        };
        if let Some((last, token)) = self.last {
            // Without a trace, nothing tells this from a first installation.
            let has_trace = self.store.is_some() || self.remembers(last, instructions);
            let used = |cluster: &Cluster| cluster.served_ms.is_some() && cluster.word == word;
            let is_used = match self.store {
                Some(_) => self.clusters.values().any(used),
                None => used(&self.clusters[&last]),
            };
            if has_trace && founding.source != Source::Survived && (word.is_none() || is_used) {
                return Err(format!("{:?} without the operator's word", founding.source));
            }
            if first.zxid <= token && (has_trace || !self.clock_ms.1) {
                return Err(format!("the token {} follows {token}", first.zxid));
            }
            let grants_ms = self.now_ms + u64::from(founding.awaits_leases()) * LEASE_MS;
            let lease_ms = self.clusters[&last].served_ms.map(|at| at + LEASE_MS);
            if has_trace && lease_ms > Some(grants_ms) {
                return Err("it grants while a former lease runs".to_owned());
            }
            let is_old = from.is_some_and(|from| from.cluster != last);
            let accepts = instructions
                .accept_loss
                .iter()
                .any(|loss| loss == LATER_CLUSTERS);
            let is_successor = |from: &Survived| self.succeeded(from.cluster);
            if is_old && self.store.is_some() && !accepts && from.is_some_and(is_successor) {
                return Err("it begins with the state of a replaced cluster".to_owned());
            }
        }
        if let Some(from) = from {
            let is_known = |machine: &usize| {
                let address = address(*machine);
                !instructions.accept_loss.contains(&address)
                    && (is_heard(*machine) || from.voters.contains(&address))
            };
            let disks = (0..MACHINES)
                .filter(is_known)
                .map(|machine| &self.disks[machine]);
            let states = disks
                .filter(|disk| !disk.is_damaged)
                .filter_map(|disk| disk.state.as_ref());
            let archived = self
                .store
                .iter()
                .flat_map(|(_, archives)| archives.values());
            let is_later =
                |other: &&Survived| other.cluster == from.cluster && other.end > from.end;
            if let Some(later) = states.chain(archived).find(is_later) {
                return Err(format!(
                    "it begins at {}, although {} exists",
                    from.zxid, later.zxid
                ));
            }
        }
        let unheard = (0..MACHINES).filter(|machine| !is_heard(*machine));
        let lingering =
            BTreeSet::from_iter(unheard.filter_map(|machine| self.disks[machine].cluster()));
        for (id, cluster) in &mut self.clusters {
            // Without notes, nothing tells of a cluster that has never served and is only in a snapshot.
            let has = |disk: &Disk| disk.cluster() == Some(*id);
            let is_unknown =
                self.store.is_none() && cluster.served_ms.is_none() && !self.disks.iter().any(has);
            cluster.may_linger |= lingering.contains(id) || is_unknown;
        }
        let cluster = Cluster {
            servers,
            number: self.clusters.len(),
            created_ms: self.now_ms,
            served_ms: None,
            word,
            may_linger: false,
        };
        self.clusters.insert(first.cluster, cluster);
        Ok(())
    }

    /// Returns whether a later cluster has served, and this one has not since.
    fn succeeded(&self, id: ClusterId) -> bool {
        let own = &self.clusters[&id];
        let is_later =
            |other: &Cluster| other.number > own.number && other.served_ms > own.served_ms;
        own.served_ms.is_some() && self.clusters.values().any(is_later)
    }
}

impl Disk {
    /// Returns the cluster that the disk belongs to, or has left.
    fn cluster(&self) -> Option<ClusterId> {
        match self.record.as_ref()? {
            Record::Empty(empty) => match &empty.founded {
                Some(founded) => Some(
                    Bootstrap::from_bytes(founded.1.bootstrap.as_bytes())
                        .ok()?
                        .cluster,
                ),
                None => empty.former.as_ref().map(|former| former.cluster),
            },
            Record::Settled { .. } => self.bootstrap.as_ref().map(|(cluster, _)| *cluster),
        }
    }
}
