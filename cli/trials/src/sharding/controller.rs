//! Plays a trace of loads to the kernel. The members serve the requests, report them, and do their part
//! of each move.

use core::cmp::Reverse;
use std::collections::BTreeMap;

use folkmoot_client_core::KeySampler;
use folkmoot_core::execution::testbed::members::{Due, Members, due_readiness, due_release};
use folkmoot_core::state::View;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::{ClientFrame, KernelOperation, Operation};
use folkmoot_proto::group::MemberSpec;
use folkmoot_proto::group_call::LimitRanges;
use folkmoot_proto::limits::{Limits, MAP_NAMED_MAX, MAP_PARTITIONS_MAX, MOVES_IN_FLIGHT_MAX};
use folkmoot_proto::partition::{
    Layout, MapConfig, MapOperation, MemberIndex, Owner, PartitionId, PartitionKey, PartitionLoad,
    PartitionRecord, RangeLimits, RangeSamples, SAMPLED_RANGES_MAX,
};
use folkmoot_sdk::rebalancer::HashRange;
use folkmoot_sdk::rebalancer::prelude::*;
use folkmoot_test_kernel::Server;

use super::report::Measures;
use super::slicer::SLICES_MAX;
use super::trace::{END_S, STEADY_S, Trace};
use crate::detection::dice::Dice;
use crate::rebalancing::Planner;
use crate::{Worker, execute};

const GROUP: &str = "trial";
/// The time in seconds between two reports of a member, as in the client.
pub(super) const REPORT_S: u64 = 5;
/// The time in seconds in which a new replica catches up.
const MOVE_S: u64 = 10;
/// The time in seconds in which even the largest map is placed.
const PLACEMENT_S: u64 = 120;

/// Runs a policy on a trace. All policies begin with equal ranges, dealt to the members in turn. No
/// budget holds them back.
///
/// # Panics
///
/// If the trace has more members or partitions than a map can have.
pub fn run(trace: &Trace, name: &str, policy: &mut Planner<'_>) -> Measures {
    let mut cluster = Cluster::start(trace);
    for now_s in 0..END_S {
        cluster.now_s = now_s;
        cluster.join();
        // The leader counts a longer step as a stall, in which loads do not age.
        for _ in 0..10 {
            cluster.server.advance_millis(100);
        }
        if now_s.is_multiple_of(REPORT_S) {
            cluster.serve();
        }
        while cluster.answer_question(policy) || cluster.report_moves() {}
    }
    let map = cluster.server.state().map_of(GROUP);
    let stopped = map.and_then(|(_, record)| Some(record.breaker.as_ref()?.reason.clone()));
    Measures {
        trace: trace.name,
        policy: name.to_owned(),
        ranges: map.map_or(0, |(_, record)| record.partitions as usize),
        first_refusal: cluster.measures.first_refusal.or(stopped),
        ..cluster.measures
    }
}

struct Cluster<'a> {
    trace: &'a Trace,
    server: Server,
    workers: Members<Worker>,
    samplers: BTreeMap<MemberIndex, KeySampler>,
    now_s: u64,
    /// The present requests per second for each key of the trace.
    rates: Vec<f64>,
    dice: Dice,
    /// The time at which the new replica of each move has caught up.
    ready_s: BTreeMap<(PartitionId, Zxid), u64>,
    measures: Measures,
}

impl<'a> Cluster<'a> {
    fn start(trace: &'a Trace) -> Self {
        let mut server = Server::for_policies(Limits::default());
        let (mut operator, group) = (server.open(), || GROUP.to_owned());
        let description = PolicyDescription::new("caller", "0.0.0", "")
            .needs_ranges()
            .wants_earlier_loads();
        let config = MapConfig {
            policy: Some(server.install_rebalancer(&mut operator, &description)),
            moves_in_flight_max: MOVES_IN_FLIGHT_MAX,
            member_moves_in_flight_max: MOVES_IN_FLIGHT_MAX,
            balance_per_minute: MapConfig::default().recovery_per_minute,
            approval_percent: 100,
            replicas: trace.replicas(),
            ..MapConfig::default()
        };
        let mut cluster = Self {
            trace,
            server,
            workers: Members::new(GROUP),
            samplers: BTreeMap::new(),
            now_s: 0,
            rates: trace.rates(0),
            dice: Dice::new(trace.seed, 0),
            ready_s: BTreeMap::new(),
            measures: Measures::default(),
        };
        cluster.join();
        let operation = MapOperation::Create {
            config,
            layout: Layout::Ranges(trace.partitions as u32),
        };
        execute(
            &mut cluster.server,
            &mut operator,
            Operation::Map {
                group: group(),
                operation,
            },
        );
        for _ in 0..PLACEMENT_S {
            cluster.server.advance_millis(1000);
            while cluster.answer_question(&mut |input| Ok(deal(input))) || cluster.report_moves() {}
        }
        let max = (SLICES_MAX * trace.members)
            .max(2 * trace.partitions)
            .min(MAP_PARTITIONS_MAX) as u32;
        let limit = LimitRanges {
            group: group(),
            limits: Some(RangeLimits { min: 1, max }),
        };
        execute(
            &mut cluster.server,
            &mut operator,
            KernelOperation::LimitRanges(limit).into(),
        );
        cluster
    }

    /// Adds the members whose time has come.
    fn join(&mut self) {
        let due = (0..)
            .map(MemberIndex)
            .take(self.trace.members_at(self.now_s));
        for index in due.skip(self.workers.len()) {
            let (worker, spec) = (Worker(self.server.open()), MemberSpec::at(""));
            self.workers
                .join(&mut self.server, &name(index), worker, spec);
        }
    }

    /// Lets each member serve the requests of one report, and measures the true loads.
    fn serve(&mut self) {
        self.rates = self.trace.rates(self.now_s);
        let state = self.server.state();
        let mut owned: BTreeMap<MemberIndex, Vec<_>> = BTreeMap::new();
        let mut data: BTreeMap<MemberIndex, f64> = BTreeMap::new();
        for partition in state
            .map_of(GROUP)
            .map(|(map, _)| state.partitions(map))
            .unwrap_or_default()
        {
            if let Some((range, record)) = self.range(partition)
                && let Some(Owner { member, token, .. }) = record.assignment.owner
            {
                for replica in &record.assignment.replicas {
                    *data.entry(replica.member).or_default() += range.width();
                }
                owned.entry(member).or_default().push((
                    range,
                    PartitionLoad {
                        partition,
                        token,
                        load: 0,
                    },
                ));
            }
        }
        let mean = self.rates.iter().sum::<f64>() / self.workers.len() as f64;
        let loads = owned
            .values()
            .map(|ranges| ranges.iter().map(|(range, _)| self.load(*range)).sum());
        let busiest = loads.fold(0.0, f64::max) / mean;
        let measures = &mut self.measures;
        measures.busiest += busiest * REPORT_S as f64 / END_S as f64;
        measures
            .history
            .push((self.now_s, [busiest, measures.keys_moved]));
        if self.now_s >= STEADY_S {
            measures.steady = measures.steady.max(busiest);
            let share = data.values().sum::<f64>() / self.workers.len() as f64;
            measures.fullest = data
                .values()
                .fold(measures.fullest, |most, it| most.max(it / share));
            measures.bound = self.rates.iter().copied().fold(mean, f64::max) / mean;
        }
        for (member, ranges) in owned {
            self.report_requests(member, ranges);
        }
    }

    /// Draws a member's requests from a Poisson process, and sends its loads and samples.
    fn report_requests(
        &mut self,
        member: MemberIndex,
        mut ranges: Vec<(HashRange, PartitionLoad)>,
    ) {
        let Some(Worker(client)) = self.workers.get(&name(member)) else {
            return;
        };
        let sampler = self.samplers.entry(member).or_default();
        let (mut requests, mut next) = (Vec::new(), self.dice.exponential(1.0));
        for (range, report) in &mut ranges {
            let before = requests.len();
            for (hash, rate) in keys(self.trace, &self.rates, *range) {
                next -= rate * REPORT_S as f64;
                while next < 0.0 {
                    requests.push(*hash);
                    next += self.dice.exponential(1.0);
                }
            }
            let count = (requests.len() - before) as u64;
            report.load = ((count + REPORT_S / 2) / REPORT_S).max(count.min(1));
        }
        while !requests.is_empty() {
            let any = self.dice.below(requests.len() as u64) as usize;
            sampler.record(requests.swap_remove(any), 1);
        }
        for chunk in ranges.chunks(MAP_NAMED_MAX) {
            let (group, loads) = (GROUP.to_owned(), chunk.iter().map(|it| it.1).collect());
            self.server
                .notify(client, ClientFrame::Loads { group, loads });
        }
        ranges.sort_by_key(|(_, it)| Reverse(it.load));
        let hottest = ranges
            .iter()
            .take(SAMPLED_RANGES_MAX)
            .map(|(range, it)| RangeSamples {
                partition: it.partition,
                token: it.token,
                samples: sampler.samples(range.first..=range.last),
            });
        let (group, ranges) = (GROUP.to_owned(), hottest.collect());
        self.server
            .notify(client, ClientFrame::Samples { group, ranges });
        sampler.age();
    }

    /// Lets the policy answer the kernel's question. Returns false if there is none.
    fn answer_question(&mut self, policy: &mut Planner<'_>) -> bool {
        let Some((id, tables)) = self.server.take_question() else {
            return false;
        };
        let input = match Input::from_tables(&tables) {
            Ok(input) => input,
            Err(error) => panic!("the kernel's tables are invalid: {error}"),
        };
        let plan = policy(&input).unwrap_or_else(|rejection| {
            self.measures.first_refusal.get_or_insert(rejection.message);
            Plan::new()
        });
        let is_isolated = |hash| {
            input.specs().rows().any(|row| {
                input.range(row)
                    == Some(HashRange {
                        first: hash,
                        last: hash,
                    })
            })
        };
        self.measures.hot_keys = plan.hot_keys().filter(|it| is_isolated(it.hash)).count();
        if self.now_s >= STEADY_S {
            self.measures.late_changes += plan.splits().len() + plan.merges().len();
        }
        self.server.answer(id, plan.into_tables());
        true
    }

    /// Sends the reports that members have about their moves. Returns false if there are none.
    fn report_moves(&mut self) -> bool {
        let moving = self.workers.moving(&self.server).into_iter();
        let due = moving.filter_map(|it| self.next_report(it)).collect();
        !self.workers.report_all(&mut self.server, due).is_empty()
    }

    /// Returns the report that is due for a moving range, and counts the moves that end with it.
    fn next_report(&mut self, partition: PartitionId) -> Option<Due> {
        let (range, PartitionRecord { assignment, .. }) = self.range(partition)?;
        let moving = assignment.movement.as_ref()?;
        let movement = moving.id;
        if let Some(release) = due_release(partition, assignment) {
            self.measures.keys_moved += range.width();
            self.measures.load_moved += self.load(range) / self.rates.iter().sum::<f64>();
            self.count_move();
            return Some(release);
        }
        let (member, ready) = *due_readiness(partition, assignment).first()?;
        let follows = moving.target.first() != Some(&member);
        let takes_s = assignment.owner.map_or(0, |_| MOVE_S);
        let ready_s = *self
            .ready_s
            .entry((partition, movement))
            .or_insert(self.now_s + takes_s);
        if follows && ready_s <= self.now_s {
            self.count_move();
        }
        (ready_s <= self.now_s).then_some((member, ready))
    }

    fn count_move(&mut self) {
        self.measures.moves += 1;
        self.measures.late_changes += usize::from(self.now_s >= STEADY_S);
    }

    fn range(&self, partition: PartitionId) -> Option<(HashRange, &PartitionRecord)> {
        let state = self.server.state();
        let record = state.partition(state.map_of(GROUP)?.0, partition)?;
        let PartitionKey::Range { first, last } = record.key else {
            return None;
        };
        Some((HashRange { first, last }, record))
    }

    fn load(&self, range: HashRange) -> f64 {
        keys(self.trace, &self.rates, range)
            .map(|(_, rate)| rate)
            .sum()
    }
}

/// Returns the hashes and the rates of the keys in a range.
fn keys<'a>(
    trace: &'a Trace,
    rates: &'a [f64],
    range: HashRange,
) -> impl Iterator<Item = (&'a u64, &'a f64)> {
    let from = trace.hashes.partition_point(|hash| *hash < range.first);
    let keys = trace
        .hashes
        .split_at(from)
        .1
        .iter()
        .zip(rates.split_at(from).1);
    keys.take_while(move |(hash, _)| **hash <= range.last)
}

/// Returns the name of a member. Names sort like the numbers that their members get in the map.
fn name(member: MemberIndex) -> String {
    format!("m{:04}", member.0)
}

fn deal(input: &Input) -> Plan {
    let mut plan = Plan::new();
    for partition in input.partitions().filter(|it| it.replicas.is_empty()) {
        let member = MemberRow::at(partition.row.place() % input.members().len());
        plan.assign(partition.row, &[member], 0, "dealt");
    }
    plan
}
