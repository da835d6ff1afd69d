//! Plays a trace to the kernel's controller of partition maps. The members do their part of each
//! move, and the policy's plans are measured.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_core::execution::testbed::members::{Due, Members, due_readiness, due_release};
use folkmoot_core::policy::PolicyWorld;
use folkmoot_core::state::View;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::{ClientFrame, Operation};
use folkmoot_proto::group::{GroupConfig, GroupOperation, MemberSpec};
use folkmoot_proto::group_call::ConfigureGroup;
use folkmoot_proto::limits::{Limits, MAP_NAMED_MAX, MOVES_IN_FLIGHT_MAX};
use folkmoot_proto::partition::{
    Assignment, Layout, MapConfig, MapOperation, MemberIndex, MoveReason, PartitionChange,
    PartitionId, PartitionLoad,
};
use folkmoot_sdk::rebalancer::prelude::*;
use folkmoot_sdk::table::{Column, Data, Table};
use folkmoot_test_kernel::{Client, Server};

use super::bound::{judge, target, zone_violations};
use super::report::Measures;
use super::trace::{Event, Trace};
use crate::{Worker, execute};

/// The time for which the partitions of an absent member wait for its return, in seconds.
pub(super) const DELAY_S: u64 = 60;
/// The maximum number of moves that are in progress at the same time.
const BUDGET: u32 = 16;
/// The time in seconds in which a new replica catches up.
const MOVE_S: u64 = 10;
/// The same for a partition without an owner, whose replica has nothing to copy.
const RECOVERY_S: u64 = 1;
/// The time in seconds in which even the largest map is placed, without a budget.
const PLACEMENT_S: u64 = 600;
/// The number of labels, which the partitions get in turn.
const TENANTS: usize = 8;

/// A policy to compare.
pub type Planner<'a> = dyn FnMut(&Input) -> Result<Plan, Rejection> + 'a;

/// Runs a policy on a trace. First, the policy places all partitions, which does not count. After a
/// rejection, everything stays where it is until the next change. If the kernel stops asking the
/// policy, an operator approves it at the next change.
///
/// # Panics
///
/// If the trace has more members or partitions than a map can have.
pub fn run(trace: &Trace, name: &str, policy: &mut Planner<'_>) -> Measures {
    let mut cluster = Cluster::start(trace, policy);
    cluster.place();
    for events in trace.events.chunk_by(|(one, _), (other, _)| one == other) {
        for (at_s, event) in events {
            cluster.run_until(*at_s);
            cluster.apply(event);
        }
        cluster.replan();
    }
    cluster.run_until(trace.end_s);
    let loads = cluster.final_loads();
    if let Some(largest) = loads.first().filter(|_| !cluster.sick.is_empty()) {
        // The last plan can count on a member that never gets ready.
        cluster.measures.imbalance_at_end = *largest;
    }
    Measures {
        trace: trace.name,
        policy: name.to_owned(),
        loads,
        ..cluster.measures
    }
}

/// A member. Its place among them is also its number in the map, and its row for the policy.
struct TracedMember {
    zone: String,
    is_up: bool,
    drains: bool,
}

struct Cluster<'a, 'p> {
    trace: &'a Trace,
    policy: &'a mut Planner<'p>,
    server: Server,
    operator: Client,
    /// The name of the group. It contains the seed, because the keys of partitions depend on it.
    group: String,
    members: Vec<TracedMember>,
    workers: Members<Worker>,
    /// The load of each partition: its weight, unless the trace contains loads.
    loads: &'a [u64],
    now_s: u64,
    /// No timer ends after this time, except those for `again` and for sick members.
    busy_until_s: u64,
    /// Whether the last plan has returned `again`.
    asks_again: bool,
    /// The members that never get a replica ready.
    sick: BTreeSet<usize>,
    /// The time at which the new replicas of each move have caught up.
    ready_s: BTreeMap<(PartitionId, Zxid), u64>,
    /// The partitions that members have given up.
    left: BTreeSet<(PartitionId, MemberIndex)>,
    /// The partitions without an owner, and the state in which they were counted.
    unowned: (u64, Zxid),
    /// Whether the kernel has stopped asking the policy.
    is_stopped: bool,
    measures: Measures,
}

impl<'a, 'p> Cluster<'a, 'p> {
    fn start(trace: &'a Trace, policy: &'a mut Planner<'p>) -> Self {
        let mut server = Server::for_policies(Limits::default());
        let group = format!("trial-{}", trace.seed);
        Self {
            trace,
            policy,
            operator: server.open(),
            server,
            workers: Members::new(&group),
            group,
            members: Vec::new(),
            loads: match trace.events.first() {
                Some((0, Event::Loads(loads))) => loads,
                _ => &trace.weights,
            },
            now_s: 0,
            busy_until_s: 0,
            asks_again: false,
            sick: BTreeSet::new(),
            ready_s: BTreeMap::new(),
            left: BTreeSet::new(),
            unowned: (0, Zxid::ZERO),
            is_stopped: false,
            measures: Measures::default(),
        }
    }

    /// Creates the map, and lets the policy place the partitions and settle.
    fn place(&mut self) {
        let world = PolicyWorld::Rebalancer;
        let config = MapConfig {
            replicas: self.trace.replicas,
            policy: Some(self.server.install_policy(&mut self.operator, world)),
            readiness: false,
            offline_delay_ms: DELAY_S * 1000,
            moves_in_flight_max: MOVES_IN_FLIGHT_MAX,
            member_moves_in_flight_max: MOVES_IN_FLIGHT_MAX,
            balance_per_minute: MapConfig::default().recovery_per_minute,
            ..MapConfig::default()
        };
        self.operate(MapOperation::Create {
            config: config.clone(),
            layout: Layout::Ranges(self.trace.weights.len() as u32),
        });
        self.keep_members();
        self.describe_partitions();
        for zone in &self.trace.zones {
            self.join(zone);
        }
        // The second plan has the loads, which only owners can report.
        for _ in 0..2 {
            self.replan();
            self.run_until(self.now_s + PLACEMENT_S);
        }
        let config = MapConfig {
            readiness: true,
            moves_in_flight_max: BUDGET,
            ..config
        };
        self.operate(MapOperation::Configure { config });
        self.replan();
        self.now_s = 0;
        self.busy_until_s = DELAY_S;
        self.left.clear();
        self.measures = Measures {
            plans: self.measures.plans,
            refused: self.measures.refused,
            refusal: self.measures.refusal.take().map(|(_, reason)| (0, reason)),
            ..Measures::default()
        };
    }

    fn describe_partitions(&mut self) {
        let mut alike: BTreeMap<(u64, usize), Vec<PartitionId>> = BTreeMap::new();
        for (place, weight) in self.trace.weights.iter().enumerate() {
            let partitions = alike.entry((*weight, place % TENANTS)).or_default();
            partitions.push(PartitionId(place as u32));
        }
        for ((weight, tenant), partitions) in alike {
            for chunk in partitions.chunks(MAP_NAMED_MAX) {
                self.operate(MapOperation::Change {
                    partitions: chunk.to_vec(),
                    change: PartitionChange {
                        weights: Some(vec![weight]),
                        ..PartitionChange::default()
                    },
                });
                self.operate(MapOperation::Label {
                    partitions: chunk.to_vec(),
                    label: format!("tenant-{tenant}"),
                });
            }
        }
    }

    fn apply(&mut self, event: &'a Event) {
        match event {
            Event::Join(zone) => self.join(zone),
            Event::Up(member) => self.bring_up(*member),
            Event::Down(member) => self.bring_down(*member),
            Event::Drain(member) => {
                self.act(*member, GroupOperation::Drain { drain: true });
                self.member(*member).drains = true;
            }
            Event::Leave(member) => {
                self.act(*member, GroupOperation::Leave);
                self.bring_down(*member);
            }
            Event::Loads(loads) => self.loads = loads,
            Event::Sick(member) => {
                self.sick.insert(*member);
            }
        }
    }

    /// Adds a member. The kernel does not get its zone, and only the policy does. Otherwise, the
    /// kernel would refuse the plans of the models that ignore zones.
    fn join(&mut self, zone: &str) {
        self.members.push(TracedMember {
            zone: zone.to_owned(),
            is_up: false,
            drains: false,
        });
        self.bring_up(self.members.len() - 1);
    }

    fn bring_up(&mut self, member: usize) {
        self.member(member).is_up = true;
        let (name, worker) = (self.name(member), Worker(self.server.open()));
        let mut spec = MemberSpec::at("");
        spec.meta
            .insert("version".to_owned(), self.trace.version(member).to_owned());
        self.workers.join(&mut self.server, &name, worker, spec);
    }

    fn bring_down(&mut self, member: usize) {
        let name = self.name(member);
        self.workers.stop(&mut self.server, &name);
        self.member(member).is_up = false;
    }

    /// Reports the loads, and has the kernel ask for one plan for all changes of this moment.
    fn replan(&mut self) {
        // A member without partitions reports its own load too.
        let members = (0..self.members.len()).map(|member| (member, Vec::new()));
        let mut loads: BTreeMap<usize, Vec<PartitionLoad>> = members.collect();
        for (partition, &load) in (0..).map(PartitionId).zip(self.loads) {
            if let Some(owner) = self.assignment(partition).owner {
                let token = owner.token;
                let owned = loads.entry(owner.member.0 as usize).or_default();
                owned.push(PartitionLoad {
                    partition,
                    token,
                    load,
                });
            }
        }
        for (member, mut loads) in loads {
            let incarnation = self
                .server
                .state()
                .incarnation(&self.group, &self.name(member));
            let sum = loads.iter().map(|it| it.load).sum();
            loads.extend(incarnation.map(|it| PartitionLoad::for_member(it, sum)));
            let client = self.workers.get(&self.name(member)).map(|it| &it.0);
            for (client, loads) in client.iter().cycle().zip(loads.chunks(MAP_NAMED_MAX)) {
                let (group, loads) = (self.group.clone(), loads.to_vec());
                self.server
                    .notify(client, ClientFrame::Loads { group, loads });
            }
        }
        // The kernel may have asked after the first change. It asks again because of the approval.
        if let Some((id, _)) = self.server.take_question() {
            self.server.answer(id, Vec::new());
        }
        self.operate(MapOperation::Approve);
        self.is_stopped = false;
        self.busy_until_s = self.now_s + DELAY_S;
    }

    /// Lets time pass: second by second while something can happen, and otherwise at once.
    fn run_until(&mut self, until_s: u64) {
        while self.now_s < until_s {
            let is_busy =
                self.now_s <= self.busy_until_s || self.asks_again || !self.sick.is_empty();
            let seconds = if is_busy { 1 } else { until_s - self.now_s };
            self.measures.unowned_s += self.count_unowned() * seconds;
            self.now_s += seconds;
            self.server.advance_millis(seconds * 1000);
            while self.answer_question() || self.report_moves() {
                self.busy_until_s = self.now_s + DELAY_S;
            }
            let map = self.server.state().map_of(&self.group);
            if let Some(reason) =
                map.and_then(|(_, record)| Some(record.breaker.as_ref()?.reason.clone()))
                && !core::mem::replace(&mut self.is_stopped, true)
            {
                self.refuse(reason);
            }
            self.measures.sample(self.now_s);
        }
    }

    /// Lets the policy answer the kernel's question. Returns false if there is none.
    fn answer_question(&mut self) -> bool {
        let Some((id, mut tables)) = self.server.take_question() else {
            return false;
        };
        name_partitions(&mut tables);
        let zones = self.members.iter().map(|member| member.zone.clone());
        let mut input = input_with(&mut tables, "topology", Data::Strings(zones.collect()));
        self.measures.plans += 1;
        let plan = (self.policy)(&input).unwrap_or_else(|rejection| {
            self.refuse(rejection.message);
            Plan::new()
        });
        self.asks_again = plan.again_ms.is_some();
        if self.trace.measured {
            input = input_with(&mut tables, "weight", Data::U64s(self.loads.to_vec()));
        }
        let target = target(&input, &plan);
        let (judged, measures) = (judge(&input, &target), &mut self.measures);
        measures.planned += judged.moved;
        measures.bound += judged.bound;
        measures.imbalance = measures.imbalance.max(judged.imbalance);
        measures.imbalance_at_end = judged.imbalance;
        measures.zone_violations = zone_violations(&input, &target).max(measures.zone_violations);
        self.server.answer(id, plan.into_tables());
        true
    }

    fn refuse(&mut self, reason: String) {
        self.measures.refused += 1;
        self.measures.refusal.get_or_insert((self.now_s, reason));
    }

    /// Sends the reports that members have about their moves. Returns false if there are none.
    fn report_moves(&mut self) -> bool {
        let moving = self.workers.moving(&self.server).into_iter();
        let due = moving.flat_map(|it| self.reports(it)).collect();
        !self.workers.report_all(&mut self.server, due).is_empty()
    }

    /// Returns the reports that are due for a moving partition, and counts the move if it is new.
    fn reports(&mut self, partition: PartitionId) -> Vec<Due> {
        let assignment = self.assignment(partition).clone();
        let Some(moving) = &assignment.movement else {
            return Vec::new();
        };
        let movement = moving.id;
        if let Some(release) = due_release(partition, &assignment) {
            return vec![release];
        }
        let mut new = due_readiness(partition, &assignment);
        new.retain(|(member, _)| moving.target.contains(member));
        // A member that returns still has its data.
        let is_new = moving.reason != MoveReason::Rejoin;
        if is_new && !self.ready_s.contains_key(&(partition, movement)) {
            let takes_s = if self.is_owned(&assignment) {
                MOVE_S
            } else {
                RECOVERY_S
            };
            self.ready_s
                .insert((partition, movement), self.now_s + takes_s);
            let back = new
                .iter()
                .filter(|(member, _)| self.left.contains(&(partition, *member)));
            self.measures.taken_back += back.count() as u64;
            self.measures.moves += new.len() as u64;
            for member in assignment.replicas.iter().map(|replica| replica.member) {
                if self.is_up(member) && !moving.target.contains(&member) {
                    self.left.insert((partition, member));
                }
            }
        }
        let ready_s = self.ready_s.get(&(partition, movement));
        let is_ready = ready_s.is_none_or(|ready_s| *ready_s <= self.now_s);
        new.retain(|(member, _)| is_ready && !self.sick.contains(&(member.0 as usize)));
        new
    }

    fn count_unowned(&mut self) -> u64 {
        let zxid = self.server.state().zxid();
        if self.unowned.1 != zxid {
            let unowned = self.assignments().filter(|it| !self.is_owned(it));
            self.unowned = (unowned.count() as u64, zxid);
        }
        self.unowned.0
    }

    /// Returns the loads of the live members relative to their mean, in descending order.
    fn final_loads(&self) -> Vec<f64> {
        let members = (0..).map(MemberIndex).zip(&self.members);
        let members = members.filter(|(index, _)| !self.sick.contains(&(index.0 as usize)));
        let live = members.filter(|(_, member)| member.is_up && !member.drains);
        let mut sums: BTreeMap<MemberIndex, f64> = live.map(|(index, _)| (index, 0.0)).collect();
        for (assignment, load) in self.assignments().zip(self.loads) {
            for replica in &assignment.replicas {
                sums.entry(replica.member)
                    .and_modify(|sum| *sum += *load as f64);
            }
        }
        let mean = sums.values().sum::<f64>() / sums.len() as f64;
        let mut loads: Vec<f64> = sums.values().map(|sum| sum / mean.max(1e-9)).collect();
        loads.sort_by(|a, b| b.total_cmp(a));
        loads
    }

    fn assignments(&self) -> impl Iterator<Item = &Assignment> {
        (0..self.loads.len() as u32).map(|place| self.assignment(PartitionId(place)))
    }

    fn assignment(&self, partition: PartitionId) -> &Assignment {
        let state = self.server.state();
        let map = state.map_of(&self.group);
        match map.and_then(|(map, _)| state.partition(map, partition)) {
            Some(record) => &record.assignment,
            None => panic!("the map has no partition {partition}"),
        }
    }

    fn is_owned(&self, assignment: &Assignment) -> bool {
        assignment
            .owner
            .is_some_and(|owner| self.is_up(owner.member))
    }

    fn is_up(&self, member: MemberIndex) -> bool {
        let member = self.members.get(member.0 as usize);
        member.is_some_and(|member| member.is_up)
    }

    fn member(&mut self, member: usize) -> &mut TracedMember {
        match self.members.get_mut(member) {
            Some(traced) => traced,
            None => panic!("the trace names member {member}, which has not joined"),
        }
    }

    /// Returns the name of a member. It contains the seed, because the member's key depends on it.
    fn name(&self, member: usize) -> String {
        format!("m{member}.{}", self.trace.seed)
    }

    /// Keeps members that are gone, so that no other member gets their numbers.
    fn keep_members(&mut self) {
        let (group, mut config) = (self.group.clone(), GroupConfig::default());
        config.retention_ms = None;
        let call = folkmoot_proto::client::KernelOperation::ConfigureGroup(ConfigureGroup {
            group,
            config,
        });
        execute(&mut self.server, &mut self.operator, call.into());
    }

    fn operate(&mut self, operation: MapOperation) {
        let group = self.group.clone();
        execute(
            &mut self.server,
            &mut self.operator,
            Operation::Map { group, operation },
        );
    }

    fn act(&mut self, place: usize, operation: GroupOperation) {
        let name = self.name(place);
        self.workers.act(&mut self.server, &name, operation);
    }
}

/// Adds names for the policy. The map itself has ranges, which one request can create in any number.
fn name_partitions(tables: &mut [Table]) {
    if let Some(table) = tables.iter_mut().find(|table| table.name == "partitions") {
        let names = (0..table.rows).map(|row| format!("partition-{row}"));
        table.columns.push(Column {
            name: "name".to_owned(),
            data: Data::Strings(names.collect()),
        });
    }
}

/// Replaces the cells of a column, and returns the input that the tables then contain.
fn input_with(tables: &mut [Table], name: &str, data: Data) -> Input {
    let mut columns = tables.iter_mut().flat_map(|table| &mut table.columns);
    if let Some(column) = columns.find(|column| column.name == name) {
        column.data = data;
    }
    match Input::from_tables(tables) {
        Ok(input) => input,
        Err(error) => panic!("the kernel's tables are invalid: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::models::{POLICIES, Policy, policy};
    use super::super::trace::{Options, TRACES};
    use super::*;

    fn measured(name: &str, (policy, mut plan): (&str, Policy)) -> Measures {
        let options = Options {
            members: 12,
            partitions: 240,
            seed: 1,
        };
        let churn = TRACES.into_iter().find(|(known, _)| *known == name);
        let measures = run(&Trace::new(churn.unwrap(), &options), policy, &mut plan);
        // Models can move partitions again after their own plan, and the kernel then stops them.
        if !policy.starts_with("helix-") && !policy.starts_with("kafka-") {
            assert_eq!(measures.refusal, None);
        }
        measures
    }

    #[test]
    fn the_default_meets_its_targets() {
        let sticky = |name| measured(name, policy("sticky-balanced"));
        for name in [
            "surge-deploy",
            "autoscale-sawtooth",
            "slow-growth",
            "flapping",
        ] {
            let measures = sticky(name);
            assert_eq!(measures.planned, measures.bound, "{name}");
        }
        assert_eq!(sticky("rolling-restart").moves, 0);
        assert_eq!(sticky("hot-partitions").moves, 0);
        for (name, most) in [
            ("zone-loss", 1.05),
            ("uneven-zones", 1.05),
            ("weighted-sawtooth", 1.15),
        ] {
            let measures = sticky(name);
            assert!(measures.planned <= most * measures.bound, "{measures:?}");
        }
    }

    #[test]
    fn standard_policies_respect_zones() {
        for name in ["zone-loss", "uneven-zones"] {
            for model in [
                "sticky-balanced",
                "rendezvous",
                "bounded-load",
                "load-aware",
            ] {
                let violations = measured(name, policy(model)).zone_violations;
                assert_eq!(violations, 0, "{name} {model}");
            }
        }
    }

    #[test]
    fn load_aware_keeps_hot_partitions_in_its_band() {
        let measures = measured("hot-partitions", policy("load-aware"));
        assert!(measures.plans >= 150, "one for each minute: {measures:?}");
        assert!(measures.imbalance <= 1.2 + 1e-9, "{}", measures.imbalance);
    }

    /// A policy can move less than the bound only by violating the zone rules that the bound
    /// respects.
    #[test]
    fn no_valid_plan_is_below_the_bound() {
        for name in [
            "surge-deploy",
            "weighted-sawtooth",
            "uneven-zones",
            "hot-partitions",
        ] {
            for policy in POLICIES {
                let measures = measured(name, policy);
                let legal = measures.zone_violations == 0;
                assert!(
                    !legal || measures.planned >= measures.bound - 1e-6,
                    "{measures:?}"
                );
            }
        }
    }

    #[test]
    fn the_same_seed_gives_the_same_results() {
        let measured = || measured("uneven-zones", policy("sticky-balanced"));
        assert_eq!(measured(), measured());
    }
}
