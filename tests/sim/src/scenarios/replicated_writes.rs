//! Worlds of a store that follows the client library's state machines, against the real kernel (rule R89).
//!
//! Its members see the map late, hang, restart with their disks, and are drained. Each message takes its
//! time, those to the cluster too. The map waits for its data, so no acknowledged write may ever be missing.

mod shard;

use std::rc::Rc;

use folkmoot_client_core::FullMap;
use folkmoot_core::state::View as _;
use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::partition::{
    DeclareMap, EnsureMap, Layout, MapData, MapOperation, MemberIndex, PartitionId, ReplicaState,
    RoutedMember,
};
use folkmoot_proto::{Tick, Zxid};

use self::shard::{Shard, Tally};
use super::leader::{Client, Leader};
use crate::dice::Dice;

const GROUP: &str = "store";
const PARTITIONS: u32 = 4;
const MEMBERS: [&str; 4] = ["a", "b", "c", "d"];
const WORLDS: u64 = 12;
const STEP_MS: u64 = 50;
/// The time with faults, and the longest time in which the store must recover from them.
const FAULTS_MS: u64 = 20_000;
const RECOVERY_MS: u64 = 120_000;

type Outcome<T = ()> = Result<T, String>;

/// Each acknowledged write is on enough disks, and on each replica that can take over.
pub(super) fn no_acknowledged_write_is_missing_on_a_ready_replica() -> Outcome {
    let mut tally = Tally::default();
    for seed in 0..WORLDS {
        let world = World::new(seed).and_then(World::run);
        for shard in world.map_err(|broken| format!("world {seed}: {broken}"))? {
            tally.add(shard.tally);
        }
    }
    match tally.has_each_case() {
        true => Ok(()),
        false => Err(format!("the worlds lack a case: {tally:?}")),
    }
}

/// One incarnation of a member.
struct Process {
    name: &'static str,
    client: Client,
    incarnation: Zxid,
    map: Rc<FullMap>,
    /// Until then, its disk stores nothing.
    hangs_until: Tick,
    /// Until then, it gets no update of the map.
    lags_until: Tick,
}

struct World {
    leader: Leader,
    operator: Client,
    now: Tick,
    processes: Vec<Process>,
    shards: Vec<Shard>,
    dice: Dice,
    sessions: u32,
    replicas: u32,
}

impl World {
    fn new(seed: u64) -> Outcome<Self> {
        let (replicas, min_replicas) = [(3, 2), (2, 1), (2, 2)][seed as usize % 3];
        let mut leader = Leader::new()?;
        leader.raise_feature_level()?;
        let mut operator = leader.open(0)?;
        let mut map = EnsureMap::new(GROUP);
        map.layout = Some(Layout::Ranges(PARTITIONS));
        map.settings.replicas = Some(replicas);
        map.settings.member_moves_in_flight_max = Some([1, 2][seed as usize % 2]);
        map.settings.offline_delay_ms = Some(3_000);
        map.settings.prepare_timeout_ms = Some(3_000);
        // The members have no leases here, so no owner may lose its partition by force.
        map.settings.revoke_timeout_ms = Some(RECOVERY_MS);
        let mut data = MapData::default();
        (data.holds_data, data.min_replicas) = (Some(true), Some(min_replicas));
        let declare = KernelOperation::DeclareMap(Box::new(DeclareMap { map, data }));
        leader.call_ok(&mut operator, declare.into())?;
        let shard = |number| Shard::new(seed, PartitionId(number), min_replicas);
        Ok(Self {
            leader,
            operator,
            now: Tick(0),
            processes: Vec::new(),
            shards: (0..PARTITIONS).map(shard).collect(),
            dice: Dice::new(seed, "faults of a store"),
            sessions: 0,
            replicas,
        })
    }

    fn run(mut self) -> Outcome<Vec<Shard>> {
        MEMBERS.into_iter().try_for_each(|it| self.start(it))?;
        for _ in 0..FAULTS_MS / STEP_MS {
            self.inject_fault()?;
            self.step()?;
        }
        for name in MEMBERS {
            self.start(name)?;
            self.drain(name, false)?;
        }
        let written =
            |world: &Self| Vec::from_iter(world.shards.iter().map(|it| it.acknowledged.len()));
        for _ in 0..RECOVERY_MS / STEP_MS {
            let before = written(&self);
            let is_complete = self.step()?;
            if is_complete
                && written(&self)
                    .iter()
                    .zip(before)
                    .all(|(now, before)| *now > before)
            {
                return Ok(self.shards);
            }
        }
        Err(format!("the store does not recover: {:?}", self.map()?))
    }

    /// Starts a process of a member, unless one runs.
    fn start(&mut self, name: &'static str) -> Outcome {
        if self.processes.iter().any(|it| it.name == name) {
            return Ok(());
        }
        self.sessions += 1;
        let mut client = self.leader.open(self.sessions)?;
        let (spec, predecessor) = (MemberSpec::at(name), None);
        let join = about(name, GroupOperation::Join { spec, predecessor });
        self.leader.call_ok(&mut client, join)?;
        let incarnation = self.leader.state().incarnation(GROUP, name);
        self.processes.push(Process {
            name,
            client,
            incarnation: incarnation.ok_or("the member has not joined")?,
            map: Rc::default(),
            hangs_until: Tick(0),
            lags_until: Tick(0),
        });
        Ok(())
    }

    fn drain(&mut self, name: &str, drain: bool) -> Outcome {
        let operation = about(name, GroupOperation::Drain { drain });
        self.leader.call_ok(&mut self.operator, operation)
    }

    fn inject_fault(&mut self) -> Outcome {
        let name = self.dice.one_of(&MEMBERS);
        let until = self.now.plus_millis(self.dice.between(200, 4_000));
        let Some(place) = self.processes.iter().position(|it| it.name == name) else {
            return match self.dice.chance(200) {
                true => self.start(name),
                false => Ok(()),
            };
        };
        match self.dice.below(1_000) {
            0..20 => self.processes[place].hangs_until = until,
            20..50 => self.processes[place].lags_until = until,
            50..60 => {
                let mut client = self.processes.remove(place).client;
                self.leader.call_ok(&mut client, Operation::CloseSession)?;
            }
            60..64 => self.drain(name, true)?,
            64..80 => self.drain(name, false)?,
            80..120 => {
                let partition = PartitionId(self.dice.below(PARTITIONS.into()) as u32);
                let (group, members) = (GROUP.to_owned(), vec![name.to_owned()]);
                let operation = MapOperation::Move { partition, members };
                let request = Operation::Map { group, operation };
                // The cluster refuses it if the partition is moving already, or waits for its data.
                let _reply = self.leader.call(&mut self.operator, request)?;
            }
            120..123 => self.leader.elect()?,
            _ => {}
        }
        Ok(())
    }

    /// Lets one step pass, and checks the disks. Returns whether each partition is at rest, and has exactly
    /// its ready replicas.
    fn step(&mut self) -> Outcome<bool> {
        self.now = self.now.plus_millis(STEP_MS);
        let clients = self.processes.iter().map(|it| &it.client);
        for client in clients.chain([&self.operator]) {
            self.leader.heartbeat(client, self.now.0);
        }
        self.leader.pass(STEP_MS)?;
        let map = Rc::new(self.map()?);
        for process in (self.processes.iter_mut()).filter(|it| it.lags_until <= self.now) {
            process.map = Rc::clone(&map);
        }
        for shard in &mut self.shards {
            shard.step(self.now, &mut self.leader, &mut self.processes)?;
        }

        let (map, mut is_complete) = (self.map()?, true);
        for shard in &self.shards {
            let assignment = &map.partitions[&shard.partition].assignment;
            is_complete &= assignment.movement.is_none()
                && assignment.replicas.len() == self.replicas as usize;
            for replica in &assignment.replicas {
                let member = &map.members[&replica.member];
                let state = assignment.state(replica, member.incarnation);
                is_complete &= state == ReplicaState::Ready;
                if state >= ReplicaState::Kept
                    && let Some(write) = shard.missing_write(&member.id)
                {
                    let name = &member.id;
                    return Err(format!("{name} lacks write {write}: {assignment:?}"));
                }
            }
        }
        Ok(is_complete)
    }

    /// Returns the map as a client would get it now.
    fn map(&self) -> Outcome<FullMap> {
        let state = self.leader.state();
        let (id, record) = state.map_of(GROUP).ok_or("there is no map")?;
        let mut map = FullMap::default();
        for partition in (0..PARTITIONS).map(PartitionId) {
            let record = state
                .partition(id, partition)
                .ok_or("a partition is missing")?;
            map.partitions.insert(partition, record.clone());
        }
        for (member, name) in (0..).map(MemberIndex).zip(&record.members) {
            let routed = RoutedMember {
                member,
                id: name.clone(),
                incarnation: state.incarnation(GROUP, name),
                address: String::new(),
                zone: String::new(),
            };
            map.members.insert(member, routed);
        }
        map.map = Some(record.clone());
        Ok(map)
    }
}

fn about(member: &str, operation: GroupOperation) -> Operation {
    Operation::Group {
        group: GROUP.to_owned(),
        member: member.to_owned(),
        operation,
    }
}
