//! Tests of partition maps, with workers that do what the leader asks, or do not.

pub(super) mod bad_values;
pub(super) mod costs;
mod differences;
mod golden;
mod large;
mod loads;
mod loss_records;
pub(super) mod merges;
pub(super) mod moves;
pub(super) mod names;
pub(super) mod plans;
mod previews;
pub(super) mod proposals;
mod replanning;
pub(super) mod retention;
mod settings;
mod shadow;
pub(super) mod updates;

use std::collections::BTreeMap;

use folkmoot_proto::client::Operation;
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::partition::{
    Assignment, Layout, MapConfig, MapOperation, MapRecord, Move, Owner, PartitionId,
    PartitionRecord, PartitionReport,
};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::{MapId, Zxid};

use super::clients::{Client, map_write, member_write};
use super::cluster::{Cluster, server};
use crate::execution::testbed::members::{Members, Process, due_reports};
use crate::policy::{PolicyAnswer, PolicyCall};
use crate::state::{State, View};

const GROUP: &str = "shards";

/// A cluster of three servers, and a group with a map and workers.
struct Shards {
    cluster: Cluster,
    admin: Client,
    workers: Members<Client>,
    beats: u64,
    /// Whether workers report that they are ready, and release partitions, as soon as they are
    /// asked.
    obedient: bool,
}

impl Process for Client {
    type Kernel = Cluster;
    type Reply = Reply;

    fn state(cluster: &Cluster) -> &State {
        cluster.state(cluster.leader.expect("a leader"))
    }

    fn call(&mut self, cluster: &mut Cluster, operation: Operation) -> Reply {
        cluster.call_again(self, operation)
    }
}

fn config() -> MapConfig {
    MapConfig {
        readiness: false,
        ..MapConfig::default()
    }
}

fn map_operation(operation: MapOperation) -> Operation {
    map_write(GROUP, operation)
}

fn move_to(partition: u32, names: &[&str]) -> MapOperation {
    MapOperation::Move {
        partition: PartitionId(partition),
        members: names.iter().map(|&name| name.to_owned()).collect(),
    }
}

/// Returns the other one of the workers `a` and `b`.
fn other_than(name: &str) -> &'static str {
    if name == "a" { "b" } else { "a" }
}

impl Shards {
    /// Creates a map with this many ranges, and obedient workers `a`, `b`, …
    fn new(config: MapConfig, partitions: u32, workers: usize) -> Self {
        let mut shards = Self::without_map(workers);
        shards.create(config, partitions);
        shards
    }

    /// Same as [`Shards::new`], half a second later.
    fn running(config: MapConfig, partitions: u32, workers: usize) -> Self {
        let mut shards = Self::new(config, partitions, workers);
        shards.pass(500);
        shards
    }

    /// Returns a map of names at feature level 2, once its partitions have owners.
    fn named(config: MapConfig, names: &[&str], workers: usize) -> Self {
        let mut shards = Self::without_map(workers);
        shards.cluster.raise_feature_level();
        let layout = Layout::Names(names.iter().map(|&name| name.to_owned()).collect());
        let created = shards.ask(MapOperation::Create { config, layout });
        assert_eq!(created, Ok(Outcome::MapChanged));
        shards.pass(500);
        shards
    }

    #[track_caller]
    fn configure(&mut self, change: impl FnOnce(&mut MapConfig)) {
        let mut config = self.map().1.config;
        change(&mut config);
        let configured = self.ask(MapOperation::Configure { config });
        assert_eq!(configured, Ok(Outcome::MapChanged));
    }

    fn create(&mut self, config: MapConfig, partitions: u32) {
        let layout = Layout::Ranges(partitions);
        let created = self.ask(MapOperation::Create { config, layout });
        assert_eq!(created, Ok(Outcome::MapChanged));
    }

    fn without_map(workers: usize) -> Self {
        Self::with_limits(Limits::default(), workers)
    }

    fn with_limits(limits: Limits, workers: usize) -> Self {
        let mut cluster = Cluster::with_limits(3, limits);
        let admin = cluster.open(server(1));
        let mut shards = Self {
            cluster,
            admin,
            workers: Members::new(GROUP),
            beats: 0,
            obedient: true,
        };
        for name in ["a", "b", "c", "d", "e"].into_iter().take(workers) {
            shards.join(name);
        }
        shards
    }

    fn ask(&mut self, operation: MapOperation) -> Reply {
        self.cluster.call(&mut self.admin, map_operation(operation))
    }

    /// Sends an operator's request.
    fn call(&mut self, operation: Operation) -> Reply {
        self.cluster.call(&mut self.admin, operation)
    }

    #[track_caller]
    fn assert_refused(&mut self, operation: MapOperation, code: &str) {
        let reply = self.ask(operation);
        assert!(refused_as(&reply, code), "{reply:?}");
    }

    #[track_caller]
    fn assert_breaker(&self, reason: &str) {
        let breaker = self.map().1.breaker.expect("an open breaker").reason;
        assert!(breaker.contains(reason), "{breaker}");
    }

    fn label(&mut self, partitions: &[u32], label: &str) -> Reply {
        self.ask(MapOperation::Label {
            partitions: partitions.iter().copied().map(PartitionId).collect(),
            label: label.to_owned(),
        })
    }

    fn group(&mut self, name: &str, operation: GroupOperation) -> Reply {
        let reply = self.workers.act(&mut self.cluster, name, operation.clone());
        reply.unwrap_or_else(|| self.ask_group(name, operation))
    }

    /// Sends an operator's request about a member.
    fn ask_group(&mut self, name: &str, operation: GroupOperation) -> Reply {
        let group = member_write(GROUP, name, operation);
        self.cluster.call(&mut self.admin, group)
    }

    /// Joins a worker with a session of its own, at the second server.
    fn join(&mut self, name: &str) {
        self.join_in(name, "");
    }

    fn join_in(&mut self, name: &str, zone: &str) {
        let worker = self.cluster.open(server(2));
        let spec = MemberSpec {
            zone: zone.to_owned(),
            ..MemberSpec::at(name)
        };
        let joined = self.workers.join(&mut self.cluster, name, worker, spec);
        assert_eq!(joined, Ok(Outcome::GroupChanged));
    }

    /// Closes a worker's session.
    fn close(&mut self, name: &str) {
        let closed = self.workers.stop(&mut self.cluster, name);
        assert_eq!(closed, Some(Ok(Outcome::SessionClosed)));
    }

    /// Lets time pass. Workers send heartbeats, and do what they are asked if they are obedient.
    fn pass(&mut self, millis: u64) {
        let mut left = millis;
        loop {
            self.beat();
            if self.obedient {
                self.obey();
            }
            let step = left.min(500);
            if step == 0 {
                return;
            }
            self.cluster.pass_ms(step);
            left -= step;
        }
    }

    fn beat(&mut self) {
        self.beats += 1;
        let admin = self.admin.clone();
        for client in self.workers.values().chain([&admin]) {
            self.cluster.heartbeat(client, self.beats);
        }
        self.cluster.run();
    }

    /// Sends the workers' reports until none are due.
    fn obey(&mut self) {
        for _ in 0..100 {
            let mut reported = false;
            for name in self.workers.keys().cloned().collect::<Vec<_>>() {
                let reports = self.due_reports(&name);
                reported |= !reports.is_empty();
                if !reports.is_empty() {
                    self.report(&name, reports);
                }
            }
            if !reported {
                return;
            }
        }
        panic!("the workers are asked forever");
    }

    /// Returns the reports that a worker should send.
    fn due_reports(&self, name: &str) -> Vec<PartitionReport> {
        let number = self.map().1.members.iter().position(|it| it == name);
        let number = number.expect("a number");
        let moving = self.workers.moving(&self.cluster).into_iter();
        let due = moving.flat_map(|partition| {
            let assignment = self.assignment(partition);
            assert!(assignment.movement.is_some(), "{partition} does not move");
            due_reports(partition, &assignment)
        });
        let own = due.filter(|(member, _)| member.0 as usize == number);
        own.map(|(_, report)| report).collect()
    }

    /// Sends a worker's reports, and returns how many of them were current.
    fn report(&mut self, name: &str, reports: Vec<PartitionReport>) -> u32 {
        match self.workers.report(&mut self.cluster, name, reports) {
            Some(Ok(Outcome::Reported { current })) => current,
            other => panic!("{other:?}"),
        }
    }

    fn view(&self) -> &impl View {
        Client::state(&self.cluster)
    }

    fn map(&self) -> (MapId, MapRecord) {
        let map = self.view().map_of(GROUP);
        map.map(|(map, record)| (map, record.clone()))
            .expect("a map")
    }

    fn partition(&self, partition: PartitionId) -> PartitionRecord {
        let record = self.view().partition(self.map().0, partition);
        record.expect("a partition").clone()
    }

    fn assignment(&self, partition: PartitionId) -> Assignment {
        self.partition(partition).assignment
    }

    /// Returns the members that have a replica of the first partition, by their numbers.
    fn replicas(&self) -> Vec<u32> {
        let replicas = self.assignment(PartitionId(0)).replicas.into_iter();
        let mut members: Vec<u32> = replicas.map(|replica| replica.member.0).collect();
        members.sort_unstable();
        members
    }

    fn movement(&self, partition: u32) -> Move {
        let assignment = self.assignment(PartitionId(partition));
        assignment.movement.expect("a move")
    }

    /// Returns the owner of a partition and its name, if the owner is valid.
    fn owner(&self, partition: u32) -> Option<(String, Owner)> {
        let assignment = self.assignment(PartitionId(partition));
        let name = self.workers.owner(&self.cluster, &assignment);
        name.zip(assignment.owner)
    }

    fn owner_name(&self, partition: u32) -> Option<String> {
        self.owner(partition).map(|(name, _)| name)
    }

    fn token(&self, partition: u32) -> Zxid {
        self.owner(partition).expect("an owner").1.token
    }

    /// Returns the number of partitions that each worker owns.
    fn counts(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for partition in self.view().partitions(self.map().0) {
            if let Some(name) = self.owner_name(partition.0) {
                *counts.entry(name).or_default() += 1;
            }
        }
        counts
    }

    fn owned(&self) -> usize {
        self.counts().values().sum()
    }

    /// Answers the waiting questions, and returns their number.
    fn answer_waiting(&mut self, mut policy: impl FnMut(&PolicyCall) -> PolicyAnswer) -> usize {
        let questions = self.cluster.questions();
        for (at, id, call) in &questions {
            self.cluster.answer(*at, *id, policy(call));
        }
        questions.len()
    }

    /// Answers all questions until the policy is no longer asked, and returns their number.
    fn answer_all(&mut self, mut policy: impl FnMut(&PolicyCall) -> PolicyAnswer) -> usize {
        let (mut asked, mut quiet) = (0, 0);
        for _ in 0..100 {
            let answered = self.answer_waiting(&mut policy);
            asked += answered;
            quiet = if answered == 0 { quiet + 1 } else { 0 };
            if quiet == 10 {
                return asked;
            }
            self.pass(200);
        }
        panic!("the policy is asked forever");
    }
}

fn refused_as(reply: &Reply, code: &str) -> bool {
    reply
        .as_ref()
        .is_err_and(|refusal: &Refusal| refusal.code() == code)
}
