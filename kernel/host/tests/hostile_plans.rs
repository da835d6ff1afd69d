//! Runs rebalancers in WebAssembly with a real execution machine. Most of them misbehave: invalid
//! plans are refused with the reason, the kernel assigns missing owners itself, and the invariants
//! of the map always hold.

use std::collections::{BTreeMap, BTreeSet};

use crate::support::component;
use crate::support::host::server;
use folkmoot_core::state::View as _;
use folkmoot_proto::client::Operation;
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::partition::{
    Assignment, Layout, MapConfig, MapOperation, MapRecord, MemberIndex, MovePhase, MoveReason,
    PartitionId, PartitionReport, PolicyConfig,
};
use folkmoot_proto::released::Reply;
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::{Digest, MapId};
use folkmoot_test_kernel::{Client, Server};

const GROUP: &str = "shards";
const PARTITIONS: u32 = 8;
/// The moves for balance that can begin in a minute.
const BALANCE_PER_MINUTE: u32 = 40;
/// The interval between two checks, in milliseconds.
const STEP_MS: u64 = 200;
/// The time after which a condition is considered to never hold, in milliseconds.
const PATIENCE_MS: u64 = 300_000;

/// A group with a partition map, its workers, and the assignments at the last check.
struct Shards {
    /// The server, a cluster of one.
    server: Server,
    admin: Client,
    workers: BTreeMap<String, Client>,
    seen: BTreeMap<PartitionId, Assignment>,
    /// The number of promotions for balance.
    balanced: u32,
    passed_ms: u64,
}

impl Shards {
    /// Creates workers `a`, `b` and `c`, and a map that is planned by the hostile policy,
    /// configured to do `what`.
    fn planned_by(what: &str) -> Self {
        let mut shards = Self::without_map();
        shards.create_map("hostile-policy", what);
        shards
    }

    fn create_map(&mut self, policy: &str, configuration: &str) {
        let config = self.config(policy, configuration);
        let layout = Layout::Ranges(PARTITIONS);
        let created = self.ask(MapOperation::Create { config, layout });
        assert_eq!(created, Ok(Outcome::MapChanged));
    }

    fn without_map() -> Self {
        let mut server = server();
        let admin = server.open();
        let mut shards = Self {
            server,
            admin,
            workers: BTreeMap::new(),
            seen: BTreeMap::new(),
            balanced: 0,
            passed_ms: 0,
        };
        for name in ["a", "b", "c"] {
            shards.join(name);
        }
        shards
    }

    fn join(&mut self, name: &str) {
        let mut worker = self.server.open();
        let join = Operation::Group {
            group: GROUP.to_owned(),
            member: name.to_owned(),
            operation: GroupOperation::Join {
                spec: MemberSpec::at(name),
                predecessor: None,
            },
        };
        let joined = self.server.request(&mut worker, Vec::new(), join);
        assert_eq!(joined, Ok(Outcome::GroupChanged));
        self.workers.insert(name.to_owned(), worker);
    }

    /// Closes a worker's session.
    fn close(&mut self, name: &str) {
        let mut worker = self.workers.remove(name).expect("a worker");
        let close = Operation::CloseSession;
        let closed = self.server.request(&mut worker, Vec::new(), close);
        assert_eq!(closed, Ok(Outcome::SessionClosed));
        self.look();
    }

    /// Installs a policy, and returns a configuration that uses it.
    fn config(&mut self, policy: &str, configuration: &str) -> MapConfig {
        let bytes = component(policy);
        let installed = self.server.install(&mut self.admin, &bytes);
        assert_eq!(installed, Ok(Outcome::Installed));
        MapConfig {
            readiness: false,
            offline_delay_ms: 0,
            balance_per_minute: BALANCE_PER_MINUTE,
            policy: Some(PolicyConfig {
                digest: Digest::sha256(&bytes),
                configuration: configuration.to_owned(),
            }),
            ..MapConfig::default()
        }
    }

    fn ask(&mut self, operation: MapOperation) -> Reply {
        let operation = Operation::Map {
            group: GROUP.to_owned(),
            operation,
        };
        let reply = self.server.request(&mut self.admin, Vec::new(), operation);
        self.look();
        reply
    }

    fn map(&self) -> (MapId, &MapRecord) {
        let map = self.server.state().map_of(GROUP);
        map.expect("a map")
    }

    fn breaker(&self) -> Option<&str> {
        Some(&self.map().1.breaker.as_ref()?.reason)
    }

    /// Returns the live owners by name.
    fn owners(&self) -> BTreeMap<PartitionId, &str> {
        let state = self.server.state();
        let (map, record) = self.map();
        let owner = |partition| {
            let owner = state.partition(map, partition)?.assignment.owner?;
            let name = name_of(record, owner.member);
            let lives = state.incarnation(GROUP, name) == Some(owner.incarnation);
            lives.then_some((partition, name))
        };
        state
            .partitions(map)
            .into_iter()
            .filter_map(owner)
            .collect()
    }

    /// Advances the time until `done`, while the workers release the partitions that are revoked.
    #[track_caller]
    fn until(&mut self, what: &str, done: impl Fn(&Self) -> bool) {
        while !done(self) {
            self.pass();
            assert!(
                self.passed_ms < PATIENCE_MS,
                "never {what}: {:?}, owners {:?}",
                self.map().1,
                self.owners()
            );
        }
    }

    fn pass(&mut self) {
        self.server.advance_millis(STEP_MS);
        self.passed_ms += STEP_MS;
        self.look();
        self.release_revoked();
    }

    /// Releases the partitions that are revoked.
    fn release_revoked(&mut self) {
        let (map, record) = self.map();
        let state = self.server.state();
        let mut reports: BTreeMap<String, Vec<PartitionReport>> = BTreeMap::new();
        for partition in state.moving(map) {
            let assignment = &state
                .partition(map, partition)
                .expect("it moves")
                .assignment;
            let movement = assignment.movement.as_ref().expect("it moves");
            if let Some(owner) = assignment.owner
                && movement.phase == MovePhase::Revoking
            {
                let name = name_of(record, owner.member).to_owned();
                let report = PartitionReport::Released {
                    partition,
                    movement: movement.id,
                    token: owner.token,
                };
                reports.entry(name).or_default().push(report);
            }
        }
        for (name, reports) in reports {
            let Some(worker) = self.workers.get_mut(&name) else {
                continue;
            };
            let report = Operation::Map {
                group: GROUP.to_owned(),
                operation: MapOperation::Report {
                    member: name,
                    reports,
                },
            };
            let reported = self.server.request(worker, Vec::new(), report);
            assert!(
                matches!(reported, Ok(Outcome::Reported { .. })),
                "{reported:?}"
            );
            self.look();
        }
    }

    /// Checks that the invariants of the map hold.
    fn look(&mut self) {
        let state = self.server.state();
        let Some((map, record)) = state.map_of(GROUP) else {
            return;
        };
        for partition in state.partitions(map) {
            let now = &state.partition(map, partition).expect("it is").assignment;
            let members = now.replicas.iter().map(|replica| replica.member);
            let members: BTreeSet<MemberIndex> = members.collect();
            assert_eq!(members.len(), now.replicas.len(), "on distinct members");
            let before = self.seen.insert(partition, now.clone());
            let owner_before = before.and_then(|before| before.owner);
            let Some(owner) = now.owner.filter(|owner| Some(*owner) != owner_before) else {
                continue;
            };
            let name = name_of(record, owner.member);
            assert_eq!(
                state.incarnation(GROUP, name),
                Some(owner.incarnation),
                "only live members are promoted"
            );
            let token = owner_before.map(|owner| owner.token);
            assert!(Some(owner.token) > token, "tokens rise (rule R33)");
            self.balanced += u32::from(now.why == MoveReason::Balance);
        }
        let minutes = u32::try_from(self.passed_ms / 60_000).expect("few") + 1;
        assert!(
            self.balanced <= minutes * BALANCE_PER_MINUTE,
            "{} moves for balance are more than the budget",
            self.balanced
        );
    }

    /// Chooses a sound policy, approves it, and waits until the partitions are balanced.
    fn replace_policy(&mut self) {
        let config = self.config("sticky-balanced", "");
        let swapped = self.ask(MapOperation::Configure { config });
        assert_eq!(swapped, Ok(Outcome::MapChanged));
        self.until("planned, and approved or waiting for approval", |shards| {
            let record = shards.map().1;
            record.approved || record.breaker.is_some()
        });
        if self.breaker().is_some() {
            assert_eq!(self.ask(MapOperation::Approve), Ok(Outcome::MapChanged));
        }
        let workers = self.workers.len();
        self.until("balanced", |shards| {
            let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
            for name in shards.owners().into_values() {
                *counts.entry(name).or_default() += 1;
            }
            let counts: BTreeSet<u32> = counts.into_values().collect();
            let share = PARTITIONS / u32::try_from(workers).expect("few");
            shards.owners().len() == PARTITIONS as usize
                && counts
                    .iter()
                    .all(|count| (share..=share + 1).contains(count))
        });
        assert_eq!(self.breaker(), None);
    }
}

fn name_of(record: &MapRecord, member: MemberIndex) -> &str {
    let place = usize::try_from(member.0).expect("small");
    &record.members[place]
}

/// Checks that a policy that does `what` is called three times and then disabled, with a reason
/// that contains `words`. Meanwhile all partitions get owners, and another policy can replace it.
#[track_caller]
fn is_given_up(what: &str, words: &str) {
    let mut shards = Shards::planned_by(what);
    is_disabled(&mut shards, words);
    assert_eq!(shards.server.policy_calls(), 3, "{what}");
    all_are_owned(&mut shards);
    // The policy is not called after a change either.
    shards.close("a");
    all_are_owned(&mut shards);
    assert_eq!(shards.server.policy_calls(), 3, "{what}");
    shards.replace_policy();
}

/// Waits until the policy is disabled, with a reason that contains `words`.
#[track_caller]
fn is_disabled(shards: &mut Shards, words: &str) {
    shards.until("disabled", |shards| shards.breaker().is_some());
    let breaker = shards.breaker().expect("it is open");
    assert!(breaker.contains(words), "no {words:?} in {breaker}");
}

#[track_caller]
fn all_are_owned(shards: &mut Shards) {
    shards.until("all owned", |shards| {
        shards.owners().len() == PARTITIONS as usize
    });
}

#[test]
fn policies_that_fault_are_disabled() {
    is_given_up("panic", "policy fault (trap)");
    is_given_up("overflow-stack", "policy fault (trap)");
    is_given_up("spin", "policy fault (timeout)");
    is_given_up("configured-forever", "policy fault (timeout)");
    is_given_up("allocate", "policy fault (memory)");
    is_given_up("huge", "policy fault (too-large)");
    is_given_up("log-forever", "policy fault (host-calls)");
}

#[test]
fn policies_that_reject_are_disabled() {
    is_given_up("reject", "unfit: no suitable members");
    is_given_up("refused", "bad-configuration: rejected on request");
}

#[test]
fn malformed_tables_are_refused() {
    is_given_up("nan-scores", "scores.after has a number that is not finite");
    is_given_up("mistyped", "again.after has Text cells");
    is_given_up("short", "reasons.text has 1 cells, not 2");
    is_given_up("missing", "assign has no column members");
}

#[test]
fn plans_that_break_an_invariant_are_refused_whole() {
    is_given_up(
        "unknown-member",
        "assign refers to a missing row 3 of members",
    );
    is_given_up(
        "unknown-partition",
        "assign refers to a missing row 8 of partitions",
    );
    is_given_up("partition-twice", "assign has partition 0 twice");
    is_given_up("member-twice", "two replicas are on one member");
    is_given_up("too-many", "more replicas than it should");
    is_given_up("nobody", "it is assigned to no member");
}

#[test]
fn a_plan_for_a_closed_member_is_refused() {
    let mut shards = Shards::without_map();
    shards.close("b");
    shards.create_map("hostile-policy", "gone");
    is_disabled(&mut shards, "b does not accept partitions");
    all_are_owned(&mut shards);
}

/// Such a plan is unwise, but keeps the invariants. It is carried out, and nothing moves again.
#[test]
fn all_partitions_can_be_on_one_member() {
    for what in ["everything-on-one", "surplus"] {
        let mut shards = Shards::planned_by(what);
        all_are_owned(&mut shards);
        let (asked, owners) = (shards.server.policy_calls(), shards.owners());
        let owners: BTreeSet<&str> = owners.into_values().collect();
        assert_eq!(owners, ["a"].into(), "{what}");
        for _ in 0..50 {
            shards.pass();
        }
        assert!(
            shards.server.policy_calls() <= asked + 1,
            "it is called at most once more"
        );
        assert_eq!((shards.breaker(), shards.balanced), (None, 0));
        shards.replace_policy();
    }
}

/// Although nothing has changed, these policies want to move everything. The second plan shows it.
#[test]
fn policies_that_never_settle_are_disabled() {
    for what in ["flip-flop", "random"] {
        let mut shards = Shards::planned_by(what);
        is_disabled(&mut shards, "keeps moving partitions");
        assert!(
            shards.server.policy_calls() <= 3,
            "{what}: {}",
            shards.server.policy_calls()
        );
        all_are_owned(&mut shards);
        assert_eq!(shards.balanced, 0, "{what}");
        // If an operator approves such a policy, everything moves only once more, and within the
        // budget.
        assert_eq!(shards.ask(MapOperation::Approve), Ok(Outcome::MapChanged));
        shards.until("found out again", |shards| shards.breaker().is_some());
        assert!(shards.balanced <= PARTITIONS, "{what}: {}", shards.balanced);
        all_are_owned(&mut shards);
        shards.replace_policy();
    }
}

/// The example that users copy.
#[test]
fn a_custom_policy_works_like_a_standard_one() {
    let mut shards = Shards::without_map();
    shards.create_map("custom-rebalancer", r#"{"at_most": 5}"#);
    all_are_owned(&mut shards);
    let owners: Vec<&str> = shards.owners().into_values().collect();
    let count = |name: &str| owners.iter().filter(|owner| **owner == name).count();
    assert_eq!(["a", "b", "c"].map(count), [5, 3, 0]);
    assert_eq!(shards.breaker(), None);
}
