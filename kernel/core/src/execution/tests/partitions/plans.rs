//! Plans: the questions to a policy, and what happens to its answers.

use std::cell::Cell;

use folkmoot_proto::Digest;
use folkmoot_proto::client::Operation;
use folkmoot_proto::group::GroupOperation;
use folkmoot_proto::partition::{Layout, MapConfig, MapOperation, PartitionId};
use folkmoot_proto::reply::Outcome;

use super::super::clients::map_write;
use super::super::cluster::server;
use super::super::policies::{self, policy_config, trapped};
use super::{Shards, config, refused_as};
use crate::policy::{Cells, PolicyAnswer, PolicyCall, Table};

/// Returns a group whose map has a policy. The test answers in place of the policy.
pub(super) fn with_policy(config: MapConfig, partitions: u32, workers: usize) -> Shards {
    plans_for(Shards::without_map(workers), config, partitions)
}

/// Same as [`with_policy`], once the policy has answered all questions.
pub(super) fn following(
    policy: impl FnMut(&PolicyCall) -> PolicyAnswer,
    config: MapConfig,
    partitions: u32,
    workers: usize,
) -> Shards {
    let mut shards = with_policy(config, partitions, workers);
    shards.pass(200);
    shards.answer_all(policy);
    shards
}

pub(super) fn plans_for(shards: Shards, config: MapConfig, partitions: u32) -> Shards {
    planned_by("rebalancer-by-load", shards, config, partitions)
}

pub(super) fn planned_by(
    component: &str,
    mut shards: Shards,
    config: MapConfig,
    partitions: u32,
) -> Shards {
    let digest = shards.cluster.install(&mut shards.admin, component);
    let policy = Some(policy_config(digest, ""));
    shards.create(MapConfig { policy, ..config }, partitions);
    shards
}

pub(super) fn strings<'a>(call: &'a PolicyCall, table: &str, column: &str) -> &'a [String] {
    policies::strings(policies::table(call, table), column)
}

pub(super) fn u32s<'a>(call: &'a PolicyCall, table: &str, column: &str) -> &'a [u32] {
    policies::u32s(policies::table(call, table), column)
}

/// Returns a plan that assigns partitions to members, both by their rows.
pub(in crate::execution::tests) fn assign(rows: &[(u32, &[u32])]) -> Vec<Table> {
    let mut offsets = vec![0];
    let mut members = Vec::new();
    for (_, targets) in rows {
        members.extend_from_slice(targets);
        offsets.push(u32::try_from(members.len()).expect("few"));
    }
    let table = Table::new("assign", rows.len())
        .with(
            "partition",
            Cells::U32s(rows.iter().map(|(row, _)| *row).collect()),
        )
        .with("members", Cells::U32s(members))
        .with("members.offsets", Cells::U32s(offsets));
    vec![table]
}

/// Assigns all partitions to the first live member.
pub(super) fn everything_to_the_first(call: &PolicyCall) -> PolicyAnswer {
    let live = u32s(call, "members", "live");
    let first = live
        .iter()
        .position(|live| *live == 1)
        .expect("a live member");
    everything_to(u32::try_from(first).expect("few"), call)
}

/// Assigns all partitions to the member in this row.
fn everything_to(member: u32, call: &PolicyCall) -> PolicyAnswer {
    let to = [member];
    let partitions = u32s(call, "partitions", "replicas").len();
    let rows = (0..).take(partitions).map(|row| (row, to.as_slice()));
    Ok(assign(&rows.collect::<Vec<_>>()))
}

pub(super) fn keeps_all(_: &PolicyCall) -> PolicyAnswer {
    Ok(Vec::new())
}

#[test]
fn a_follower_remembers_the_steps_of_a_move_with_the_reason_of_its_policy() {
    use crate::state::chronicle::Step;
    let explains = |call: &PolicyCall| {
        let mut tables = everything_to_the_first(call)?;
        let assign = tables.remove(0).with("reason", Cells::U32s(vec![1, 0]));
        let texts = Cells::Strings(["cold", "hot"].map(str::to_owned).into_iter().collect());
        Ok(vec![assign, Table::new("reasons", 2).with("text", texts)])
    };
    let mut shards = with_policy(config(), 2, 2);
    shards.cluster.raise_feature_level();
    shards.pass(200);
    shards.answer_all(explains);
    shards.pass(200);
    let map = shards.map().0;
    let chronicle = shards.cluster.server(server(2)).execution.chronicle();
    for (partition, says) in [(0, "hot"), (1, "cold")] {
        let steps = chronicle.moves(map, PartitionId(partition));
        let (first, last) = (steps.last().unwrap(), steps.first().unwrap());
        assert_eq!(first.says.as_deref(), Some(says), "{steps:?}");
        let reason = chronicle.policy_reason(map, PartitionId(partition));
        assert_eq!(reason.as_deref(), Some(says));
        assert_eq!(
            (last.step, &last.to[..]),
            (Step::Promoted, &["a".to_owned()][..])
        );
    }
}

#[test]
fn the_lines_and_faults_of_a_policy_are_in_the_log_of_its_group() {
    let mut shards = with_policy(config(), 4, 2);
    shards.pass(200);
    let (at, id, _) = shards.cluster.questions().pop().expect("a question");
    policies::assert_logs_at(&mut shards.cluster, at, id, "group:shards");
}

#[test]
fn a_policy_sees_members_and_partitions_and_gives_targets() {
    let mut shards = with_policy(config(), 4, 2);
    shards.pass(200);
    let asked = shards.answer_all(|call| {
        assert_eq!(strings(call, "members", "name"), ["a", "b"]);
        assert_eq!(u32s(call, "partitions", "replicas"), [1; 4]);
        everything_to_the_first(call)
    });
    assert!(asked >= 1);
    assert_eq!(shards.counts(), [("a".to_owned(), 4)].into());
    assert_eq!(shards.map().1.breaker, None);
}

#[test]
fn a_policy_sees_labels_and_plans_again_when_they_change() {
    let mut shards = following(everything_to_the_first, config(), 3, 2);
    let changed = Ok(Outcome::MapChanged);
    assert_eq!(shards.label(&[0, 2], "acme/eu"), changed);
    let mut labels = Vec::new();
    shards.answer_all(|call| {
        labels = strings(call, "partitions", "label").to_vec();
        Ok(Vec::new())
    });
    assert_eq!(labels, ["acme/eu", "", "acme/eu"]);

    assert_eq!(shards.label(&[1], &"x".repeat(128)), changed);
    for label in ["x".repeat(129), "a\nb".to_owned()] {
        assert!(refused_as(&shards.label(&[1], &label), "bad-map"));
    }
    assert!(refused_as(&shards.label(&[1, 9], ""), "unknown-partition"));
    assert_eq!(shards.partition(PartitionId(1)).spec.label.len(), 128);
}

#[test]
pub(in crate::execution::tests) fn r37_a_plan_for_a_state_that_has_changed_moves_nothing() {
    let mut shards = following(everything_to_the_first, config(), 2, 3);
    let drain = GroupOperation::Drain { drain: true };
    assert!(shards.group("a", drain).is_ok());
    shards.pass(200);
    let (at, id, call) = shards.cluster.questions().pop().expect("a question");
    assert_eq!(u32s(&call, "members", "intent"), [2, 0, 0]);
    // While the policy plans, its target fails and returns in another incarnation.
    shards.close("b");
    shards.join("b");
    let token = shards.token(0);
    let plan = Ok(assign(&[(0, &[1]), (1, &[2])]));
    shards.cluster.answer(at, id, plan);
    shards.pass(100);
    assert_eq!(shards.token(0), token, "the planned incarnation has ended");
    assert_eq!(
        shards.owner_name(1).as_deref(),
        Some("c"),
        "this target has not changed"
    );
}

#[test]
fn r37_a_plan_can_name_a_member_that_was_removed_meanwhile() {
    let mut shards = following(everything_to_the_first, config(), 2, 3);
    shards.close("b");
    assert!(
        shards
            .group("a", GroupOperation::Drain { drain: true })
            .is_ok()
    );
    shards.pass(200);
    let (at, id, _) = shards.cluster.questions().pop().expect("a question");
    assert!(shards.ask_group("b", GroupOperation::Forget).is_ok());
    assert_eq!(shards.map().1.members, ["a", "", "c"]);
    let plan = Ok(assign(&[(0, &[1]), (1, &[2])]));
    shards.cluster.answer(at, id, plan);
    shards.pass(100);
    let owners = [0, 1].map(|partition| shards.owner_name(partition));
    assert_eq!(owners, ["a", "c"].map(|name| Some(name.to_owned())));
}

/// The partitions of an offline member wait for it. Neither a policy that ignores this nor an
/// earlier plan can move them.
#[test]
fn r38_no_plan_moves_the_partitions_of_an_offline_member() {
    let resident = MapConfig {
        min_residence_ms: 5_000,
        ..config()
    };
    let mut shards = following(everything_to_the_first, resident, 2, 2);
    shards.join("c");
    shards.pass(200);
    let (at, id, _) = shards.cluster.questions().pop().expect("a question");
    // The plan was made while `a` was alive. It is offline when the plan could be carried out.
    let plan = Ok(assign(&[(0, &[1]), (1, &[2])]));
    shards.cluster.answer(at, id, plan);
    shards.pass(500);
    assert_eq!(
        shards.owner_name(0).as_deref(),
        Some("a"),
        "it has only just become the owner"
    );
    shards.close("a");
    shards.pass(6_000);
    shards.answer_all(everything_to_the_first);
    assert_eq!(shards.owned(), 0, "the partitions wait");
    shards.join("a");
    shards.answer_all(keeps_all);
    assert_eq!(shards.counts(), [("a".to_owned(), 2)].into());
}

/// Rule R69: a question about a large map is gathered over several turns, and includes the changes
/// in the meantime.
#[test]
fn r19_a_question_is_gathered_over_turns_and_restarts_after_a_change() {
    let partitions = 10_000;
    let mut shards = plans_for(Shards::without_map(1), config(), partitions);
    shards.answer_all(keeps_all);
    shards.join("b");
    assert_eq!(shards.answer_waiting(keeps_all), 1);
    shards.join("c");
    shards.cluster.turn_after(150, server(1));
    let asked = shards.cluster.questions().len();
    assert_eq!(asked, 0, "it takes more than one turn");
    assert_eq!(
        shards.ask_group("b", GroupOperation::Drain { drain: true }),
        Ok(Outcome::GroupChanged)
    );
    let questions = shards.cluster.questions();
    let [(.., question)] = questions.as_slice() else {
        panic!("{} questions", questions.len());
    };
    assert_eq!(strings(question, "members", "name"), ["a", "b", "c"]);
    assert_eq!(u32s(question, "members", "intent"), [0, 2, 0]);
    let ids = Cells::U64s((0..u64::from(partitions)).collect());
    let partitions = policies::table(question, "partitions");
    assert!(partitions.column("id") == Some(&ids), "each once");
}

#[test]
fn r37_an_answer_to_a_former_leader_does_nothing() {
    let mut shards = with_policy(config(), 2, 2);
    shards.pass(200);
    let (at, id, call) = shards.cluster.questions().pop().expect("a question");
    shards.cluster.change_leader(server(2));
    let plan = everything_to_the_first(&call);
    shards.cluster.answer(at, id, plan);
    shards.pass(100);
    assert_eq!(shards.owned(), 0);
}

#[test]
fn a_plan_that_breaks_an_invariant_is_refused_and_the_kernel_finds_owners() {
    let bad: [(&str, Vec<Table>); 9] = [
        ("twice", assign(&[(0, &[0]), (0, &[1])])),
        ("no such partition", assign(&[(9, &[0])])),
        ("no such member", assign(&[(0, &[9])])),
        ("no member", assign(&[(0, &[])])),
        ("too many replicas", assign(&[(0, &[0, 1])])),
        ("one member twice", assign(&[(0, &[0, 0])])),
        ("no columns", vec![Table::new("assign", 1)]),
        (
            "another type",
            vec![Table::new("assign", 1).with("partition", Cells::F64s(vec![f64::NAN]))],
        ),
        (
            "too few cells",
            vec![
                Table::new("assign", 2)
                    .with("partition", Cells::U32s(vec![0]))
                    .with("members", Cells::U32s(vec![0]))
                    .with("members.offsets", Cells::U32s(vec![0, 1, 7])),
            ],
        ),
    ];
    for (what, answer) in bad {
        let mut shards = with_policy(config(), 4, 2);
        shards.pass(200);
        shards.answer_all(|_| Ok(answer.clone()));
        shards.pass(1_000);
        assert_eq!(shards.owned(), 4, "{what}");
        let (_, record) = shards.map();
        assert!(
            record.breaker.is_some(),
            "{what}: the policy is no longer asked"
        );
    }
}

#[test]
fn a_map_accepts_only_installed_rebalancers() {
    let mut shards = with_policy(config(), 4, 2);
    let recipe = shards.cluster.install(&mut shards.admin, "hostile-1");
    let before = shards.map().1;
    let choice = |digest| Some(policy_config(digest, ""));
    for (digest, code) in [
        (recipe, "wrong-world"),
        (Digest([7; 32]), "unknown-component"),
    ] {
        let config = MapConfig {
            policy: choice(digest),
            ..config()
        };
        let configure = MapOperation::Configure {
            config: config.clone(),
        };
        let preview = MapOperation::Plan {
            policy: choice(digest),
        };
        for operation in [configure, preview] {
            shards.assert_refused(operation, code);
        }
        let create = MapOperation::Create {
            config,
            layout: Layout::Ranges(4),
        };
        let elsewhere = map_write("others", create);
        let refused = shards.call(elsewhere);
        assert!(refused_as(&refused, code), "{refused:?}");
    }
    assert_eq!(shards.map().1, before);
}

#[test]
fn r31_a_component_stays_while_a_map_uses_it() {
    let mut shards = with_policy(config(), 4, 2);
    let digest = shards.map().1.config.policy.expect("a policy").digest;
    let remove = || Operation::RemoveComponent { digest };
    let used = shards.call(remove());
    assert!(refused_as(&used, "component-in-use"), "{used:?}");
    let text = used.expect_err("a refusal").to_string();
    assert!(text.contains("the partition map of shards"), "{text}");
    let without = MapOperation::Configure { config: config() };
    assert_eq!(shards.ask(without), Ok(Outcome::MapChanged));
    let removed = shards.call(remove());
    assert_eq!(removed, Ok(Outcome::ComponentRemoved));
}

#[test]
fn a_policy_that_keeps_faulting_is_no_longer_asked() {
    let mut shards = with_policy(config(), 4, 2);
    shards.pass(200);
    let asked = shards.answer_all(|_| Err(trapped()));
    assert_eq!((asked, shards.owned()), (3, 4));
    shards.assert_breaker("it trapped");
    // An operator approves the policy again.
    assert!(shards.ask(MapOperation::Approve).is_ok());
    shards.pass(500);
    assert!(shards.answer_all(keeps_all) > 0);
    assert_eq!(shards.map().1.breaker, None);
}

/// Each fault arrives after the pause between plans, so the same turn could ask again.
#[test]
fn a_policy_whose_faults_arrive_late_is_not_asked_after_the_third() {
    let mut shards = with_policy(config(), 4, 2);
    let mut asked = 0;
    for _ in 0..100 {
        shards.pass(200);
        for (at, id, _) in shards.cluster.questions() {
            asked += 1;
            shards.pass(200);
            shards.cluster.answer(at, id, Err(trapped()));
        }
    }
    assert_eq!(asked, 3);
    shards.assert_breaker("it trapped");
}

#[test]
fn partitions_get_owners_if_a_policy_hangs_after_an_outdated_invalid_plan() {
    let mut shards = with_policy(config(), 4, 2);
    shards.pass(200);
    let (at, id, _) = shards.cluster.questions().pop().expect("a question");
    let configured = shards.label(&[0], "outdates the question");
    assert_eq!(configured, Ok(Outcome::MapChanged));
    shards.pass(200);
    let to_unknown_member = assign(&[(0, &[99])]);
    shards.cluster.answer(at, id, Ok(to_unknown_member));
    shards.pass(200);
    assert_eq!(shards.owned(), 0);
    shards.pass(4_000);
    assert_eq!(shards.owned(), 4);
}

#[test]
fn a_policy_that_does_not_answer_delays_nothing() {
    let mut shards = with_policy(config(), 4, 2);
    shards.pass(5_000);
    assert_eq!(shards.owned(), 4);
}

/// The policy moves everything back and forth, although nothing has changed: once with the
/// configured number of replicas, and once with fewer.
#[test]
fn a_policy_that_never_stops_moving_partitions_is_no_longer_asked() {
    moves_back_and_forth(config());
    moves_back_and_forth(MapConfig {
        replicas: 2,
        ..config()
    });
}

fn moves_back_and_forth(config: MapConfig) {
    let mut shards = with_policy(config, 4, 2);
    shards.pass(200);
    let turn = Cell::new(0_u32);
    let asked = shards.answer_all(|_| {
        turn.set(turn.get() + 1);
        let to = [turn.get() % 2];
        let rows: Vec<(u32, &[u32])> = (0..4).map(|row| (row, to.as_slice())).collect();
        Ok(assign(&rows))
    });
    assert!(asked <= 4, "asked {asked} times");
    shards.assert_breaker("keeps moving partitions");
    assert_eq!(shards.owned(), 4);
}

/// An operator cancels a move of the plan. The policy plans it again, which is not a fault.
#[test]
fn a_policy_can_repeat_a_move_that_an_operator_cancelled() {
    let mut shards = following(everything_to_the_first, MapConfig::default(), 1, 1);
    assert_eq!(shards.owner_name(0).as_deref(), Some("a"));
    shards.obedient = false;
    shards.join("b");
    let to_the_second = |_: &PolicyCall| Ok(assign(&[(0, &[1])]));
    shards.answer_all(to_the_second);
    let movement = shards.movement(0);
    let cancel = MapOperation::CancelMove {
        partition: PartitionId(0),
    };
    assert_eq!(shards.ask(cancel), Ok(Outcome::MapChanged));
    shards.answer_all(to_the_second);
    assert_eq!(shards.map().1.breaker, None);
    let again = shards.movement(0);
    assert!(again.id > movement.id);
}

#[test]
fn a_first_plan_that_moves_much_waits_for_approval() {
    let mut shards = Shards::new(config(), 10, 2);
    shards.pass(1_000);
    let before = shards.counts();
    let digest = shards.cluster.install(&mut shards.admin, "rebalancer-1");
    let policy = Some(policy_config(digest, ""));
    let swap = MapOperation::Configure {
        config: MapConfig { policy, ..config() },
    };
    assert!(shards.ask(swap).is_ok());
    shards.pass(200);
    shards.answer_all(everything_to_the_first);
    assert_eq!(shards.counts(), before);
    let breaker = shards.map().1.breaker.expect("it waits").reason;
    assert!(breaker.contains("5 of 10"), "{breaker}");
    assert!(shards.ask(MapOperation::Approve).is_ok());
    shards.pass(500);
    shards.answer_all(everything_to_the_first);
    shards.pass(1_000);
    assert_eq!(shards.counts().len(), 1);
}

#[test]
pub(in crate::execution::tests) fn r37_the_budget_limits_the_moves_of_a_plan() {
    let few = MapConfig {
        balance_per_minute: 4,
        ..config()
    };
    let mut shards = with_policy(few, 12, 2);
    shards.pass(200);
    let policy = |to: u32| move |call: &PolicyCall| everything_to(to, call);
    shards.answer_all(policy(0));
    assert_eq!(
        shards.counts().get("a"),
        Some(&12),
        "recovery has a budget of its own"
    );
    assert!(shards.ask(MapOperation::Approve).is_ok());
    shards.pass(200);
    let count = |shards: &mut Shards| shards.counts().get("b").copied().unwrap_or_default();
    shards.answer_waiting(policy(1));
    shards.pass(1_000);
    assert_eq!(count(&mut shards), 4);
    // A new leader has the same budget.
    shards.cluster.change_leader(server(2));
    shards.pass(200);
    shards.answer_waiting(policy(1));
    shards.pass(1_000);
    assert_eq!(
        count(&mut shards),
        4,
        "an election does not refill the budget"
    );
    shards.pass(30_000);
    let later = count(&mut shards);
    assert!((5..=6).contains(&later), "{later}");
}

#[test]
fn a_frozen_map_follows_its_plan_once_it_is_unfrozen() {
    let config = MapConfig {
        offline_delay_ms: 1_000,
        ..config()
    };
    let mut shards = with_policy(config, 4, 2);
    shards.pass(200);
    let half = |_: &PolicyCall| Ok(assign(&[(0, &[0]), (1, &[0]), (2, &[1]), (3, &[1])]));
    shards.answer_all(half);
    let before = shards.counts();
    assert!(shards.ask(MapOperation::Freeze { frozen: true }).is_ok());
    shards.join("c");
    shards.pass(200);
    let asked = shards.answer_all(everything_to_the_first);
    assert!((1..=3).contains(&asked), "asked {asked} times");
    assert_eq!(shards.counts(), before);
    assert_eq!(
        shards.map().1.breaker,
        None,
        "its plan was not carried out, which is not its fault"
    );
    // A partition that loses its owner still gets another.
    shards.close("b");
    shards.pass(1_500);
    shards.answer_all(everything_to_the_first);
    shards.pass(1_000);
    assert_eq!(shards.owned(), 4);
    shards.join("b");
    assert!(shards.ask(MapOperation::Freeze { frozen: false }).is_ok());
    shards.pass(200);
    shards.answer_all(half);
    shards.pass(1_000);
    assert_eq!(shards.counts(), before);
}

#[test]
fn nothing_moves_when_nothing_changed_and_when_the_leader_changes() {
    let mut shards = with_policy(config(), 8, 2);
    shards.pass(200);
    // Keeps partitions that have an owner, and assigns the others to the first member.
    let sticky = |call: &PolicyCall| {
        let owned = u32s(call, "replicas", "partition").to_vec();
        let rows: Vec<(u32, &[u32])> = (0..8)
            .filter(|row| !owned.contains(row))
            .map(|row| (row, [0_u32].as_slice()))
            .collect();
        Ok(assign(&rows))
    };
    shards.answer_all(sticky);
    let tokens: Vec<_> = (0..8).map(|it| shards.token(it)).collect();
    for leader in [2, 3, 1] {
        shards.cluster.change_leader(server(leader));
        shards.pass(1_000);
        shards.answer_all(sticky);
    }
    let after: Vec<_> = (0..8).map(|it| shards.token(it)).collect();
    assert_eq!(after, tokens);
}

#[test]
pub(in crate::execution::tests) fn r41_a_suspect_member_gets_no_new_partitions_and_keeps_its_own() {
    let mut shards = Shards::running(config(), 4, 2);
    let report = GroupOperation::Report {
        healthy: false,
        restart_delay_ms: None,
    };
    assert!(shards.group("a", report).is_ok());
    shards.close("b");
    shards.pass(31_000);
    assert_eq!(
        shards.counts().get("a"),
        Some(&2),
        "it keeps its own partitions (rule R41)"
    );
    assert_eq!(shards.owned(), 2);
}
