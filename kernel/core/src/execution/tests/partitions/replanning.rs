//! When a policy or the kernel's own plan is asked again: nothing that could be done waits forever,
//! and no breaker opens without a fault.

use std::collections::BTreeSet;

use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::partition::{Layout, MapConfig, MapOperation, PartitionId};
use folkmoot_proto::reply::Outcome;

use super::super::cluster::server;
use super::plans::{
    assign, everything_to_the_first, following, keeps_all, plans_for, u32s, with_policy,
};
use super::{Shards, move_to, other_than};
use crate::policy::{Cells, PolicyAnswer, PolicyCall, Table};

const FIRST: PartitionId = PartitionId(0);

fn two_replicas() -> MapConfig {
    MapConfig {
        replicas: 2,
        offline_delay_ms: 2_000,
        ..MapConfig::default()
    }
}

fn one_replica() -> MapConfig {
    MapConfig {
        approval_percent: 100,
        ..MapConfig::default()
    }
}

fn live(call: &PolicyCall) -> &[u32] {
    u32s(call, "members", "live")
}

/// Returns the last live member.
fn newest(call: &PolicyCall) -> u32 {
    let newest = live(call).iter().rposition(|live| *live == 1);
    u32::try_from(newest.expect("a live member")).expect("few")
}

/// Keeps the members that are alive or may return, and fills up to two replicas.
fn keeps_two(call: &PolicyCall) -> PolicyAnswer {
    let (live, intent) = (live(call), u32s(call, "members", "intent"));
    let had = u32s(call, "replicas", "member");
    let may = |row: &u32| {
        let row_live = live.get(*row as usize).copied();
        let stays = intent.get(*row as usize) == Some(&0);
        stays && (row_live == Some(1) || (row_live == Some(2) && had.contains(row)))
    };
    let mut to: Vec<u32> = (0..4).filter(may).collect();
    to.sort_by_key(|row| !had.contains(row));
    to.truncate(2);
    to.sort_by_key(|row| live.get(*row as usize) != Some(&1));
    Ok(assign(&[(0, &to)]))
}

/// The second worker joins while the first one catches up.
#[test]
fn a_member_that_joins_during_a_move_gets_a_replica_afterwards() {
    let mut shards = Shards::without_map(1);
    shards.obedient = false;
    shards.create(two_replicas(), 4);
    shards.pass(500);
    shards.join("b");
    shards.pass(500);
    shards.obedient = true;
    shards.pass(10_000);
    assert_eq!(shards.replicas(), [0, 1]);
}

/// `c` takes over from `a`, which drains, while `b` is offline. The offline delay of `b` ends
/// during the move.
#[test]
fn an_offline_member_is_replaced_after_a_move_that_outlasts_its_delay() {
    let mut shards = Shards::new(two_replicas(), 1, 2);
    shards.pass(2_000);
    shards.join("c");
    shards.join("d");
    shards.pass(500);
    let owner = shards.owner_name(0).expect("an owner");
    shards.obedient = false;
    shards.close(other_than(&owner));
    shards.pass(200);
    let drain = GroupOperation::Drain { drain: true };
    assert!(shards.ask_group(&owner, drain).is_ok());
    shards.pass(4_500);
    assert!(shards.assignment(FIRST).movement.is_some());
    shards.obedient = true;
    shards.pass(10_000);
    assert_eq!(shards.replicas(), [2, 3]);
}

/// The same with a policy, which is not at fault.
#[test]
fn a_policy_can_replace_an_offline_member_after_its_delay() {
    let mut shards = following(keeps_two, two_replicas(), 1, 4);
    assert_eq!(shards.replicas(), [0, 1]);
    shards.obedient = false;
    shards.close("b");
    let drain = GroupOperation::Drain { drain: true };
    assert!(shards.ask_group("a", drain).is_ok());
    for _ in 0..2 {
        shards.pass(200);
        shards.answer_waiting(keeps_two);
    }
    shards.pass(4_000);
    shards.answer_waiting(keeps_two);
    shards.obedient = true;
    shards.answer_all(keeps_two);
    assert_eq!(shards.map().1.breaker, None);
    assert_eq!(shards.replicas(), [2, 3]);
}

/// The policy assigns only two of three replicas, and one of their members never returns.
#[test]
fn the_end_of_an_offline_delay_counts_even_if_replicas_are_missing() {
    let config = MapConfig {
        replicas: 3,
        ..two_replicas()
    };
    let mut shards = following(keeps_two, config, 1, 3);
    shards.close("b");
    shards.answer_all(keeps_two);
    shards.pass(4_000);
    shards.answer_all(keeps_two);
    // The outdated copy stays, because the partition has room for a third.
    assert_eq!(shards.replicas(), [0, 1, 2]);
}

/// A planned move to a single target is cancelled. An operator's later move to the same target is
/// not part of the plan.
#[test]
fn a_cancelled_move_does_not_prevent_later_questions() {
    let config = MapConfig {
        replicas: 3,
        prepare_timeout_ms: 2_000,
        ..two_replicas()
    };
    let mut shards = with_policy(config, 1, 2);
    let gives = |to: &'static [u32]| move |_: &PolicyCall| Ok(assign(&[(0, to)]));
    shards.pass(200);
    shards.answer_all(gives(&[0]));
    shards.obedient = false;
    shards.join("c");
    shards.pass(200);
    shards.answer_waiting(gives(&[2]));
    shards.pass(3_100);
    assert!(shards.assignment(FIRST).movement.is_none());
    shards.answer_all(keeps_all);
    let to_c = move_to(0, &["c"]);
    shards.obedient = true;
    assert_eq!(shards.ask(to_c), Ok(Outcome::MapChanged));
    // One question follows the operator's move, and one is about the missing replica.
    let asked = shards.answer_all(keeps_all);
    assert_eq!(shards.replicas(), [0, 2]);
    assert!(asked > 1, "the policy is not asked for the other replica");
}

/// `c` joins while the first partition moves to `b`. The policy's next plan for that partition
/// cannot be carried out then, but its plan for the second one can. After that, the policy is asked
/// for the rest, and is not at fault.
fn moves_to_the_newest(second_too: bool, answers_late: bool) {
    let policy = |call: &PolicyCall| -> PolicyAnswer {
        let newest = newest(call);
        let second = if second_too && newest == 2 { 2 } else { 0 };
        Ok(assign(&[(0, &[newest]), (1, &[second]), (2, &[0])]))
    };
    let mut shards = following(policy, one_replica(), 3, 1);
    shards.obedient = false;
    shards.join("b");
    shards.answer_all(policy);
    assert!(shards.assignment(FIRST).movement.is_some());
    shards.join("c");
    if answers_late {
        shards.pass(200);
        let questions = shards.cluster.questions();
        shards.obedient = true;
        shards.pass(100);
        assert!(shards.assignment(FIRST).movement.is_none());
        for (at, id, call) in questions {
            shards.cluster.answer(at, id, policy(&call));
        }
    }
    shards.answer_all(policy);
    shards.obedient = true;
    shards.pass(1_000);
    shards.answer_all(policy);
    assert_eq!(shards.map().1.breaker, None);
    assert_eq!(shards.owner_name(0).as_deref(), Some("c"));
}

#[test]
fn a_policy_can_plan_for_a_partition_that_was_moving() {
    moves_to_the_newest(true, false);
}

#[test]
fn a_policy_can_plan_for_a_partition_that_has_moved_since_the_question() {
    moves_to_the_newest(true, true);
}

#[test]
fn a_policy_is_asked_again_if_only_a_moving_partition_was_left_out() {
    moves_to_the_newest(false, false);
}

/// `b` begins to drain while the only partition moves to it. Its load can be reported before the
/// move ends.
fn drains_while_it_is_moved_to(reports: bool) {
    let mut shards = Shards::new(MapConfig::default(), 1, 1);
    shards.pass(1_000);
    assert_eq!(shards.owner_name(0).as_deref(), Some("a"));
    shards.join("b");
    shards.pass(1_000);
    shards.obedient = false;
    let to_b = move_to(0, &["b"]);
    assert_eq!(shards.ask(to_b), Ok(Outcome::MapChanged));
    let drain = GroupOperation::Drain { drain: true };
    assert!(shards.ask_group("b", drain).is_ok());
    shards.pass(500);
    assert!(shards.assignment(FIRST).movement.is_some());
    if reports {
        shards.send_load("a", 0, shards.token(0), 7);
    }
    shards.obedient = true;
    shards.pass(5_000);
    assert_eq!(shards.owner_name(0).as_deref(), Some("a"));
}

#[test]
fn a_partition_that_moves_to_a_draining_member_moves_on() {
    drains_while_it_is_moved_to(false);
    drains_while_it_is_moved_to(true);
}

/// The policy asks to be called each second, while a move takes longer.
#[test]
fn a_policy_that_keeps_moving_partitions_is_caught_even_if_it_asks_for_calls() {
    let mut shards = with_policy(one_replica(), 1, 2);
    shards.pass(200);
    let policy = |call: &PolicyCall| {
        let has = u32s(call, "replicas", "member").first().copied();
        let moves = u32s(call, "moves", "to").first().copied();
        let to = [moves.unwrap_or_else(|| 1 - has.unwrap_or(1))];
        let mut tables = assign(&[(0, to.as_slice())]);
        tables.push(Table::new("again", 1).with("after", Cells::U64s(vec![1_000])));
        Ok(tables)
    };
    let mut moving_for = 0;
    for _ in 0..200 {
        let moving = shards.assignment(FIRST).movement.is_some();
        moving_for = if moving { moving_for + 1 } else { 0 };
        shards.obedient = moving_for > 15;
        shards.answer_waiting(policy);
        shards.pass(100);
    }
    shards.assert_breaker("keeps moving partitions");
}

/// An operator keeps moving the second partition, and the policy is asked after each move. It moves
/// the first partition every time.
#[test]
fn a_policy_that_keeps_moving_partitions_is_caught_before_its_plan_completes() {
    let mut shards = following(everything_to_the_first, one_replica(), 2, 3);
    let mut tokens = BTreeSet::from([shards.token(0)]);
    for turn in 1..10 {
        let to = [turn % 3];
        let name = ["a", "b", "c"][to[0] as usize];
        let by_hand = move_to(1, &[name]);
        assert_eq!(shards.ask(by_hand), Ok(Outcome::MapChanged));
        shards.pass(200);
        shards.answer_waiting(|_| Ok(assign(&[(0, &to)])));
        shards.pass(200);
        tokens.insert(shards.token(0));
    }
    shards.assert_breaker("partition 0");
    assert_eq!(tokens.len(), 3, "two moves are allowed");
}

#[test]
fn a_change_of_another_map_causes_no_question() {
    let mut shards = following(keeps_all, one_replica(), 2, 2);
    let create = MapOperation::Create {
        layout: Layout::Ranges(1),
        config: MapConfig::default(),
    };
    let created = shards.call(crate::execution::tests::clients::map_write("other", create));
    assert_eq!(created, Ok(Outcome::MapChanged));
    shards.pass(1_000);
    assert_eq!(shards.answer_all(keeps_all), 0);
}

/// A question shows a moving partition only at its target.
#[test]
fn r37_a_plan_can_count_on_the_room_that_a_move_in_progress_makes() {
    let mut shards = Shards::without_map(0);
    let worker = shards.cluster.open(server(2));
    let spec = MemberSpec {
        capacity: vec![1],
        ..MemberSpec::at("a")
    };
    let joined = shards.workers.join(&mut shards.cluster, "a", worker, spec);
    assert_eq!(joined, Ok(Outcome::GroupChanged));
    shards.join("b");
    let config = MapConfig {
        min_residence_ms: 0,
        ..one_replica()
    };
    let mut shards = plans_for(shards, config, 2);
    shards.answer_all(|_| Ok(assign(&[(0, &[0]), (1, &[1])])));
    shards.obedient = false;
    assert!(shards.ask(move_to(0, &["b"])).is_ok());
    shards.join("c");
    shards.pass(200);
    assert_eq!(shards.answer_waiting(|_| Ok(assign(&[(1, &[0])]))), 1);
    shards.pass(200);
    let waiting = shards.assignment(PartitionId(1));
    assert_eq!(waiting.movement, None, "the room is not free yet");
    shards.obedient = true;
    shards.pass(2_000);
    assert_eq!(shards.owner_name(0).as_deref(), Some("b"));
    assert_eq!(shards.owner_name(1).as_deref(), Some("a"));
}
