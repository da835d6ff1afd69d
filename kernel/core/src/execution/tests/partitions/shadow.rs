//! A candidate that runs beside the policy of a map.

use folkmoot_proto::Digest;
use folkmoot_proto::reply::Outcome;
use serde_json::{Value, json};

use super::super::shadow::{report, shadow};
use super::plans::{assign, everything_to_the_first, following, keeps_all};
use super::{GROUP, Shards, config};
use crate::policy::{PolicyAnswer, PolicyCall, PolicyFailure};

const CANDIDATE: &str = "rebalancer-1";

/// Begins to compare the candidate for a second.
fn begin(shards: &mut Shards) {
    shards.cluster.install(&mut shards.admin, CANDIDATE);
    shards.cluster.questions();
    let begun = shards.call(shadow(GROUP, CANDIDATE));
    assert_matches!(begun, Ok(Outcome::Waiting(_)));
}

fn is_candidate(call: &PolicyCall) -> bool {
    call.digest == Digest::sha256(CANDIDATE.as_bytes())
}

fn end(shards: &mut Shards) -> Value {
    shards.pass(1_000);
    report(&mut shards.cluster, &shards.admin)
}

/// Answers for the candidate with a plan that moves partition 0 to the member in this row.
fn moves_the_first(to: u32) -> impl Fn(&PolicyCall) -> PolicyAnswer {
    move |call| match is_candidate(call) {
        true => Ok(assign(&[(0, &[to])])),
        false => Ok(Vec::new()),
    }
}

#[test]
fn a_quiet_map_is_compared_once() {
    let mut shards = following(everything_to_the_first, config(), 4, 2);
    let before = shards.counts();
    begin(&mut shards);
    shards.answer_all(moves_the_first(1));
    let report = end(&mut shards);
    assert_eq!(report["kind"], "rebalancer");
    assert_eq!([&report["compared"], &report["different"]], [1, 1]);
    let difference = &report["differences"][0];
    assert_eq!(difference["elsewhere"], 1);
    let partition = json!({
        "partition": 0,
        "now": ["a"],
        "active": { "members": ["a"], "says": "" },
        "candidate": { "members": ["b"], "says": "" },
    });
    assert_eq!(difference["partitions"], json!([partition]));
    assert_eq!(shards.counts(), before);
}

/// Both plans are for the map as it was, although the live one is carried out before the candidate
/// answers.
#[test]
fn a_plan_is_compared_after_its_moves() {
    let mut shards = following(everything_to_the_first, config(), 4, 2);
    begin(&mut shards);
    // The first comparison takes no time, so that no pause follows.
    while shards.answer_waiting(keeps_all) > 0 {
        shards.pass(0);
    }
    shards.join("c");
    for _ in 0..5 {
        shards.pass(100);
        shards.answer_waiting(|call| {
            let to: u32 = if is_candidate(call) { 2 } else { 1 };
            Ok(assign(&[(0, &[to])]))
        });
    }
    assert_eq!(shards.owner_name(0).as_deref(), Some("b"));
    let report = end(&mut shards);
    let difference = &report["differences"][0];
    assert_eq!(difference["call"]["plan"], "member", "{report}");
    let partition = &difference["partitions"][0];
    assert_eq!(partition["now"], json!(["a"]));
    assert_eq!(partition["active"]["members"], json!(["b"]));
    assert_eq!(partition["candidate"]["members"], json!(["c"]));
}

#[test]
fn a_map_without_a_policy_is_compared_with_the_kernels_plan() {
    let mut shards = Shards::running(config(), 4, 2);
    begin(&mut shards);
    let asked = shards.answer_all(moves_the_first(1));
    assert_eq!(asked, 1, "only the candidate");
    let report = end(&mut shards);
    assert_eq!([&report["compared"], &report["different"]], [1, 1]);
    assert_eq!(report["differences"][0]["active"]["moves"], 0);
}

#[test]
fn a_plan_that_would_be_refused_is_reported() {
    let mut shards = Shards::running(config(), 4, 2);
    begin(&mut shards);
    shards.answer_all(|_| Ok(assign(&[(0, &[1, 1])])));
    let report = end(&mut shards);
    let problem = report["differences"][0]["candidate"]["problem"].to_string();
    assert!(
        problem.contains("two replicas are on one member"),
        "{report}"
    );
}

#[test]
fn r7_comparisons_use_a_tenth_of_the_time() {
    let mut shards = Shards::running(config(), 4, 2);
    begin(&mut shards);
    for label in ["a", "b", "c", "d", "e"] {
        assert_eq!(shards.label(&[0], label), Ok(Outcome::MapChanged));
        // Each answer takes 150 ms, so that the next question follows after the end.
        shards.pass(150);
        shards.answer_waiting(keeps_all);
    }
    assert_eq!(end(&mut shards)["calls"], 1);
}

#[test]
fn r7_a_policy_that_is_not_ready_uses_a_tenth_of_the_time() {
    let mut shards = Shards::running(config(), 4, 2);
    begin(&mut shards);
    let mut asked = 0;
    for _ in 0..5 {
        shards.pass(150);
        asked += shards.answer_waiting(|_| Err(PolicyFailure::NotReady));
    }
    assert_eq!(asked, 1);
    assert_eq!(end(&mut shards)["calls"], 0, "nothing was compared");
}
