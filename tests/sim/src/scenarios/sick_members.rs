//! Worlds of one partition map whose members are sick in different ways, with each standard policy and
//! without one (rules R37, R38, R41).

pub(super) mod catch_ups;
pub(super) mod copies;
pub(super) mod placement;
pub(super) mod ranges;
pub(super) mod replicas;
pub(super) mod stores;
pub(super) mod waits;

use folkmoot_bounded_load::BoundedLoad;
use folkmoot_core::execution::testbed::members::{Members, Process, due_reports};
use folkmoot_core::state::{State, View as _};
use folkmoot_load_aware::LoadAware;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::group::{GroupOperation, MemberRecord, MemberSpec, members_path};
use folkmoot_proto::group_call::{Decline, DeclineKind, DeclinePartitions};
use folkmoot_proto::partition::{
    Assignment, Layout, MapConfig, MapOperation, MapRecord, MemberIndex, PartitionChange,
    PartitionId, PartitionReport, PolicyConfig,
};
use folkmoot_rendezvous::Rendezvous;
use folkmoot_sdk::rebalancer::prelude::{Input, Rebalancer as _};
use folkmoot_sticky_balanced::StickyBalanced;
use folkmoot_test_kernel::tables::{from_sdk, to_sdk};

use super::leader::{Client, Leader};
use crate::dice::Dice;
use crate::policies::Planner;

const GROUP: &str = "shards";
const WORLDS: u64 = 60;
const STEP_MS: u64 = 100;
/// The prepare timeout, and the offline delay.
const TIMEOUT_MS: u64 = 1_000;
/// The session timeout of a member that flaps, with which it has many lives in one world.
const SHORT_SESSION_MS: u32 = 1_000;

type Outcome<T = ()> = Result<T, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    Well,
    NeverReady,
    NeverReleases,
    /// Reports a failure for each partition that it is assigned.
    FailsAsOwner,
    /// Cannot begin the work on any partition that it is assigned, and keeps its data.
    NeverServes,
    /// Restarts before it is ready.
    Crashes,
    /// Gets ready, is killed soon after, and restarts when its session has expired.
    Flaps,
    /// Is cordoned now and then, as a suspect is.
    Wavers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Policy {
    Kernel,
    Sticky,
    Rendezvous,
    BoundedLoad,
    LoadAware,
    Splitting,
    Merging,
    /// Places nothing.
    Idle,
    /// Reports each partition as unplaced.
    Refusing,
    /// Places nothing, and asks to be called again.
    Postponing,
    /// Places one partition at a time, and then moves all to the first member.
    Gathering,
}

struct Member {
    client: Client,
    health: Health,
}

impl Process for Member {
    type Kernel = Leader;
    type Reply = Outcome;

    fn state(leader: &Leader) -> &State {
        leader.state()
    }

    fn call(&mut self, leader: &mut Leader, operation: Operation) -> Outcome {
        leader.call_ok(&mut self.client, operation)
    }
}

struct Shards {
    leader: Leader,
    operator: Client,
    policy: Policy,
    members: Members<Member>,
    sessions: u32,
    /// The last input of the policy.
    input: Option<Input>,
    steps: u64,
}

impl Shards {
    fn new(policy: Policy, partitions: u32, config: MapConfig) -> Outcome<Self> {
        Self::with_layout(policy, Layout::Ranges(partitions), config)
    }

    fn with_layout(policy: Policy, layout: Layout, mut config: MapConfig) -> Outcome<Self> {
        let mut leader = Leader::new()?;
        leader.raise_feature_level()?;
        let mut operator = leader.open(0)?;
        // Any component with its needs stands for the policy, because the world answers the calls.
        let planner = match policy {
            Policy::Splitting | Policy::Merging => Planner::Restless,
            _ => Planner::Sticky,
        };
        leader.install(&mut operator, planner.bytes())?;
        config.policy = (policy != Policy::Kernel).then(|| PolicyConfig {
            digest: planner.digest(),
            configuration: String::new(),
        });
        let mut shards = Self {
            leader,
            operator,
            policy,
            members: Members::new(GROUP),
            sessions: 0,
            input: None,
            steps: 0,
        };
        shards.operate(MapOperation::Create { config, layout })?;
        Ok(shards)
    }

    fn operate(&mut self, operation: MapOperation) -> Outcome {
        let group = GROUP.to_owned();
        self.leader
            .call_ok(&mut self.operator, Operation::Map { group, operation })
    }

    fn call(&mut self, name: &str, operation: Operation) -> Outcome {
        let reply = self.members.call(&mut self.leader, name, operation);
        reply.ok_or("no such member")?
    }

    fn act(&mut self, name: &str, operation: GroupOperation) -> Outcome {
        let reply = self.members.act(&mut self.leader, name, operation);
        reply.ok_or("no such member")?
    }

    fn report(&mut self, name: &str, healthy: bool, restart_delay_ms: Option<u64>) -> Outcome {
        self.act(
            name,
            GroupOperation::Report {
                healthy,
                restart_delay_ms,
            },
        )
    }

    fn decline(
        &mut self,
        name: &str,
        partition: u32,
        kind: DeclineKind,
        token: Option<Zxid>,
    ) -> Outcome {
        let (group, member, partition) =
            (GROUP.to_owned(), name.to_owned(), PartitionId(partition));
        let declines = vec![Decline {
            partition,
            kind,
            token,
        }];
        self.call(
            name,
            KernelOperation::DeclinePartitions(DeclinePartitions {
                group,
                member,
                declines,
            })
            .into(),
        )
    }

    fn join(&mut self, name: &str, health: Health) -> Outcome {
        self.join_as(name, health, MemberSpec::at(name))
    }

    fn join_as(&mut self, name: &str, health: Health, spec: MemberSpec) -> Outcome {
        self.sessions += 1;
        let client = match health {
            Health::Flaps => self
                .leader
                .open_with_timeout(self.sessions, SHORT_SESSION_MS)?,
            _ => self.leader.open(self.sessions)?,
        };
        let member = Member { client, health };
        self.members.join(&mut self.leader, name, member, spec)
    }

    /// Starts a new process of a member, which never gets ready. The former one keeps its lease.
    fn take_over(&mut self, name: &str, session: u32) -> Outcome {
        let (client, health) = (self.leader.open(session)?, Health::NeverReady);
        let member = Member { client, health };
        let former = self.members.insert(name.to_owned(), member);
        let (spec, predecessor) = (MemberSpec::at(name), former.map(|it| it.client.secret));
        self.act(name, GroupOperation::Join { spec, predecessor })
    }

    fn crash(&mut self, name: &str) -> Outcome {
        let reply = self.members.stop(&mut self.leader, name);
        reply.ok_or("no such member")?
    }

    fn leave(&mut self, name: &str) -> Outcome {
        self.act(name, GroupOperation::Leave)?;
        self.crash(name)
    }

    fn record(&self) -> Outcome<&MapRecord> {
        Ok(self
            .leader
            .state()
            .map_of(GROUP)
            .ok_or("there is no map")?
            .1)
    }

    fn member(&self, name: &str) -> Option<MemberRecord> {
        let node = self
            .leader
            .state()
            .node(&format!("{}/{name}", members_path(GROUP)))?;
        serde_json::from_slice(node.data).ok()
    }

    fn assignments(&self) -> Vec<(PartitionId, Assignment)> {
        let state = self.leader.state();
        let Some((map, _)) = state.map_of(GROUP) else {
            return Vec::new();
        };
        let assignment = |id| Some((id, state.partition(map, id)?.assignment.clone()));
        state
            .partitions(map)
            .into_iter()
            .filter_map(assignment)
            .collect()
    }

    fn name(&self, member: MemberIndex) -> Option<String> {
        self.members.name(&self.leader, member)
    }

    fn owner(&self, assignment: &Assignment) -> Option<String> {
        self.members.owner(&self.leader, assignment)
    }

    /// Returns the valid owner of each partition, or an empty name.
    fn owners(&self) -> Vec<String> {
        let all = self.assignments().into_iter();
        all.map(|(_, it)| self.owner(&it).unwrap_or_default())
            .collect()
    }

    /// Returns the number of replicas on a member.
    fn held(&self, name: &str) -> usize {
        let replicas = self
            .assignments()
            .into_iter()
            .flat_map(|(_, it)| it.replicas);
        replicas
            .filter(|it| self.name(it.member).as_deref() == Some(name))
            .count()
    }

    fn pass(&mut self, millis: u64) -> Outcome {
        for _ in 0..millis / STEP_MS {
            self.steps += 1;
            let clients = self.members.values().map(|member| &member.client);
            for client in clients.chain([&self.operator]) {
                self.leader.heartbeat(client, self.steps);
            }
            self.leader.pass(STEP_MS)?;
            self.plan()?;
            self.work()?;
            if let Some(breaker) = &self.record()?.breaker {
                let what = format!("the policy is stopped: {}", breaker.reason);
                return expect(false, self, &what);
            }
        }
        Ok(())
    }

    fn plan(&mut self) -> Outcome {
        while let Some((id, call)) = self.leader.questions.pop_front() {
            let tables = Vec::from_iter(call.tables.into_iter().flatten().map(to_sdk));
            let input = Input::from_tables(&tables).map_err(|error| error.to_string())?;
            let plan = match self.policy {
                Policy::Kernel => return Err("a map without a policy calls one".to_owned()),
                Policy::Sticky => StickyBalanced::default().plan(&input),
                Policy::Rendezvous => Rendezvous.plan(&input),
                Policy::BoundedLoad => BoundedLoad::default().plan(&input),
                Policy::LoadAware => LoadAware::default().plan(&input),
                Policy::Splitting | Policy::Merging => ranges::plan(self.policy, &input),
                Policy::Idle | Policy::Refusing | Policy::Postponing | Policy::Gathering => {
                    Ok(placement::plan(self.policy, &input))
                }
            };
            self.input = Some(input);
            let tables = plan.map_err(|rejection| rejection.message)?.into_tables();
            self.leader
                .answer(id, Ok(tables.into_iter().map(from_sdk).collect()))?;
        }
        Ok(())
    }

    /// Sends the reports that each member's health permits.
    fn work(&mut self) -> Outcome {
        for (partition, assignment) in self.assignments() {
            for (member, report) in due_reports(partition, &assignment) {
                let member = self.name(member).unwrap_or_default();
                match (self.members.get(&member).map(|it| it.health), report) {
                    (None | Some(Health::Crashes), _)
                    | (Some(Health::NeverReady), PartitionReport::Ready { .. })
                    | (Some(Health::NeverReleases), PartitionReport::Released { .. }) => continue,
                    _ => {}
                }
                let reply = self.members.report(&mut self.leader, &member, vec![report]);
                reply.transpose()?;
            }
        }
        for (partition, assignment) in self.assignments() {
            let name = self.owner(&assignment).unwrap_or_default();
            let kind = match self.members.get(&name).map(|it| it.health) {
                Some(Health::FailsAsOwner) => DeclineKind::Failed,
                Some(Health::NeverServes) => DeclineKind::Unserved,
                _ => continue,
            };
            let token = assignment.owner.map(|owner| owner.token);
            self.decline(&name, partition.0, kind, token)?;
        }
        Ok(())
    }
}

fn config(replicas: u32) -> MapConfig {
    MapConfig {
        replicas,
        offline_delay_ms: TIMEOUT_MS,
        prepare_timeout_ms: TIMEOUT_MS,
        revoke_timeout_ms: TIMEOUT_MS,
        ..MapConfig::default()
    }
}

fn expect(holds: bool, shards: &Shards, what: &str) -> Outcome {
    let state = || {
        format!(
            "{what} with {:?}: {:?}",
            shards.policy,
            shards.assignments()
        )
    };
    holds.then_some(()).ok_or_else(state)
}

/// No partition is without an owner for longer than the manual says, and no policy is stopped.
pub(super) fn a_healthy_member_soon_owns_each_partition() -> Outcome {
    let mut has_flapped = false;
    for seed in 0..WORLDS {
        has_flapped |= world(seed).map_err(|broken| format!("world {seed}: {broken}"))?;
    }
    has_flapped
        .then_some(())
        .ok_or_else(|| "no member is avoided for flapping".to_owned())
}

/// Returns whether a member with the health `Flaps` was avoided for that.
fn world(seed: u64) -> Outcome<bool> {
    use Health::{
        Crashes, FailsAsOwner, Flaps, NeverReady, NeverReleases, NeverServes, Wavers, Well,
    };
    use Policy::{BoundedLoad, Kernel, LoadAware, Rendezvous, Sticky};
    let mut dice = Dice::new(seed, "sick members");
    let policy = [Kernel, Sticky, Rendezvous, BoundedLoad, LoadAware][seed as usize % 5];
    let config = config(dice.one_of(&[1, 1, 2, 3]));
    let mut shards = Shards::new(policy, dice.one_of(&[1, 4, 12]), config)?;
    let kinds = [
        NeverReady,
        NeverReleases,
        FailsAsOwner,
        NeverServes,
        Crashes,
        Flaps,
        Wavers,
    ];
    let sick =
        (0..dice.between(1, 3)).map(|number| (format!("sick-{number}"), dice.one_of(&kinds)));
    let sick = Vec::from_iter(sick);
    let mut bound_ms = TIMEOUT_MS + 4_000;
    for (name, health) in &sick {
        shards.join(name, *health)?;
        bound_ms += match health {
            NeverReady => TIMEOUT_MS,
            Crashes | Flaps => 3 * (TIMEOUT_MS + TIMEOUT_MS),
            _ => 0,
        };
    }
    let mut well = "well".to_owned();
    shards.join(&well, Well)?;
    let mut unowned_ms = vec![0; shards.owners().len()];
    let mut has_flapped = false;
    for step in 0..400 {
        for (name, health) in &sick {
            has_flapped |= *health == Flaps && placement::flaps(&shards, name);
            let has_session = shards.leader.state().incarnation(GROUP, name).is_some();
            match (health, shards.members.contains_key(name)) {
                (Crashes, true) if dice.chance(250) => shards.crash(name)?,
                // To close the session after getting ready would be an orderly stop.
                (Flaps, true) if dice.chance(250) => {
                    shards.members.remove(name);
                }
                (Crashes | Flaps, false) if !has_session && dice.chance(400) => {
                    shards.join(name, *health)?
                }
                (Wavers, _) if dice.chance(50) => shards.report(name, dice.chance(500), None)?,
                _ => {}
            }
        }
        if dice.chance(8) {
            let former = std::mem::replace(&mut well, format!("well-{step}"));
            shards.join(&well, Well)?;
            shards.crash(&former)?;
            // The bound counts from the last failure of a healthy member.
            unowned_ms.fill(0);
        }
        shards.pass(STEP_MS)?;
        for (owner, millis) in shards.owners().iter().zip(&mut unowned_ms) {
            *millis = if owner.is_empty() || sick.contains(&(owner.clone(), NeverServes)) {
                *millis + STEP_MS
            } else {
                0
            };
            expect(
                *millis <= bound_ms,
                &shards,
                &format!("no owner beside {sick:?}"),
            )?;
        }
    }
    Ok(has_flapped)
}

/// The record shows each pause, the second is twice as long, and a new leader ends it.
pub(super) fn a_failed_member_is_tried_again_after_growing_pauses() -> Outcome {
    let mut shards = Shards::new(Policy::Sticky, 4, config(1))?;
    shards.join("well", Health::Well)?;
    shards.join("sick", Health::NeverReady)?;
    let is_avoided = |shards: &Shards| {
        shards
            .member("sick")
            .is_some_and(|it| it.why == "avoided-not-ready")
    };
    let mut pauses = Vec::new();
    let mut pause_ms = 0;
    for _ in 0..400 {
        shards.pass(STEP_MS)?;
        // A new leader's clock continues from the last entry, which here is the failure (rule R9).
        if pauses.len() == 1 && pause_ms == STEP_MS {
            shards.leader.elect()?;
        }
        match is_avoided(&shards) {
            true => pause_ms += STEP_MS,
            false => pauses.extend(Some(std::mem::take(&mut pause_ms)).filter(|it| *it > 0)),
        }
    }
    let seconds = Vec::from_iter(pauses.iter().map(|millis| (millis + 500) / 1_000));
    expect(
        seconds == [10, 20],
        &shards,
        &format!("pauses of {pauses:?} ms"),
    )
}

pub(super) fn a_failover_prefers_a_healthy_replica() -> Outcome {
    for (cordoned, healthy) in [("b", "c"), ("c", "b")] {
        let mut shards = Shards::new(Policy::Kernel, 1, config(3))?;
        for name in ["a", "b", "c"] {
            shards.join(name, Health::Well)?;
            shards.pass(500)?;
        }
        shards.report(cordoned, false, None)?;
        shards.crash("a")?;
        expect(
            shards.owners() == [healthy],
            &shards,
            "the healthy replica is not promoted",
        )?;
    }
    Ok(())
}

pub(super) fn no_empty_member_replaces_an_awaited_follower() -> Outcome {
    for policy in [Policy::Kernel, Policy::Sticky, Policy::Rendezvous] {
        let mut shards = Shards::new(policy, 1, config(2))?;
        shards.join("a", Health::Well)?;
        shards.join("b", Health::Well)?;
        shards.pass(1_000)?;
        let owner = shards.owners().concat();
        let follower = if owner == "a" { "b" } else { "a" };
        shards.report(follower, true, Some(300_000))?;
        shards.crash(follower)?;
        shards.leave(&owner)?;
        shards.join("empty", Health::Well)?;
        shards.pass(5_000)?;
        expect(shards.held("empty") == 0, &shards, "an empty member has it")?;
        shards.join(follower, Health::Well)?;
        shards.pass(1_000)?;
        expect(
            shards.owners() != [""],
            &shards,
            "it has no owner after the return",
        )?;
    }
    Ok(())
}

/// Moves for balance hang in all places, or are held back. Owners and replicas are replaced all the same.
pub(super) fn repairs_do_not_wait_for_balance() -> Outcome {
    for (replicas, hangs) in [(1, true), (2, true), (1, false), (2, false)] {
        let config = MapConfig {
            moves_in_flight_max: 2,
            prepare_timeout_ms: 3_600_000,
            ..config(replicas)
        };
        let mut shards = Shards::new(Policy::Sticky, 12, config.clone())?;
        for name in ["a", "b", "c", "d"] {
            shards.join(name, Health::Well)?;
        }
        shards.pass(5_000)?;
        if hangs {
            shards.join("slow", Health::NeverReady)?;
            shards.pass(1_000)?;
            shards.report("slow", false, None)?;
        } else {
            let config = MapConfig {
                min_residence_ms: 3_600_000,
                balance_per_minute: 0,
                ..shards.record()?.config.clone()
            };
            shards.operate(MapOperation::Configure { config })?;
            shards.operate(MapOperation::Freeze { frozen: true })?;
        }
        shards.leave("c")?;
        shards.act("d", GroupOperation::Drain { drain: true })?;
        shards.pass(5_000)?;
        // The two partitions that move to the slow member wait for it.
        let missing = if hangs { 2 } else { 0 };
        let held = shards.held("a") + shards.held("b");
        expect(
            held >= (12 - missing) * replicas as usize,
            &shards,
            "replicas are missing",
        )?;
    }
    Ok(())
}

pub(super) fn the_kernels_plan_exceeds_no_capacity() -> Outcome {
    for weights in [vec![10], vec![1, 10]] {
        let mut shards = Shards::new(Policy::Kernel, 5, config(1))?;
        let change = |weights| PartitionChange {
            weights: Some(weights),
            ..PartitionChange::default()
        };
        let all = (0..5).map(PartitionId).collect();
        shards.operate(MapOperation::Change {
            partitions: all,
            change: change(vec![1, 1]),
        })?;
        shards.operate(MapOperation::Change {
            partitions: vec![PartitionId(0)],
            change: change(weights),
        })?;
        shards.join("b", Health::Well)?;
        shards.pass(1_000)?;
        let capacity = vec![12, 12];
        shards.join_as(
            "a",
            Health::Well,
            MemberSpec {
                capacity,
                ..MemberSpec::at("a")
            },
        )?;
        shards.act("b", GroupOperation::Drain { drain: true })?;
        shards.pass(1_000)?;
        expect(
            shards.owners() == ["a", "a", "a", "b", "b"],
            &shards,
            "it does not carry 12",
        )?;
    }
    Ok(())
}

/// A bad release crashes all members in turn. None of them is better than the one with the data.
pub(super) fn no_partition_leaves_a_flapping_member_for_another() -> Outcome {
    let mut shards = Shards::new(Policy::Kernel, 1, config(1))?;
    shards.join("a", Health::Well)?;
    shards.pass(500)?;
    shards.join("b", Health::Well)?;
    for _ in 0..5 {
        for name in ["a", "b"] {
            placement::kill(&mut shards, name)?;
            shards.pass(300)?;
            shards.join(name, Health::Well)?;
            shards.pass(300)?;
        }
    }
    expect(
        shards.owners() == ["a"],
        &shards,
        "the member with the data has lost it",
    )
}

pub(super) fn a_drained_member_that_stops_stops_no_policy() -> Outcome {
    let config = MapConfig {
        offline_delay_ms: 30_000,
        ..config(2)
    };
    let mut shards = Shards::new(Policy::Sticky, 2, config)?;
    shards.join("a", Health::Well)?;
    shards.join("b", Health::Well)?;
    shards.pass(1_000)?;
    shards.act("b", GroupOperation::Drain { drain: true })?;
    shards.pass(1_000)?;
    shards.crash("b")?;
    shards.pass(2_000)?;
    expect(
        shards.owners() == ["a", "a"],
        &shards,
        "a partition has no owner",
    )
}

pub(super) fn a_pin_follows_its_repair() -> Outcome {
    let mut shards = Shards::new(Policy::Kernel, 1, config(2))?;
    shards.join("a", Health::Well)?;
    shards.pass(500)?;
    let change = PartitionChange {
        pin: Some(Some("b".to_owned())),
        ..PartitionChange::default()
    };
    shards.operate(MapOperation::Change {
        partitions: vec![PartitionId(0)],
        change,
    })?;
    shards.join("b", Health::Well)?;
    shards.pass(2_000)?;
    expect(
        shards.owners() == ["b"],
        &shards,
        "the pinned member does not own it",
    )
}
