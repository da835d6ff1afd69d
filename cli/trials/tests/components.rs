//! Rebalancers that are called with tables, as components are.

use folkmoot_core::policy::{PolicyAnswer, PolicyFailure, Table};
use folkmoot_sdk::rebalancer::{Input, MemberRow, Plan, Row};
use folkmoot_test_kernel::tables::{from_sdk, to_sdk};
use folkmoot_trials::rebalancing::{
    Measures, Options, POLICIES, Policy, TRACES, Trace, component, run,
};

fn policy(name: &str) -> Policy {
    let known = POLICIES.into_iter().find(|(known, _)| *known == name);
    known.expect("a known policy").1
}

fn judge(ask: impl FnMut(Vec<Table>) -> PolicyAnswer) -> Measures {
    run(&zone_loss(), "mine", &mut component(ask))
}

fn zone_loss() -> Trace {
    let options = Options {
        members: 6,
        partitions: 24,
        seed: 1,
    };
    let churn = TRACES.into_iter().find(|(name, _)| *name == "zone-loss");
    Trace::new(churn.expect("a known trace"), &options)
}

/// Answers as a component with the same code would.
fn answer(plan: Policy, tables: Vec<Table>) -> PolicyAnswer {
    let tables: Vec<_> = tables.into_iter().map(to_sdk).collect();
    let input = Input::from_tables(&tables).expect("valid tables");
    let plan = plan(&input).expect("a plan");
    Ok(plan.into_tables().into_iter().map(from_sdk).collect())
}

#[test]
fn a_component_gets_the_same_verdict_as_native_code() {
    for name in ["sticky-balanced", "rendezvous", "load-aware"] {
        let mut native = policy(name);
        let measures = judge(|tables| answer(native, tables));
        assert!(measures.moves > 0);
        assert_eq!(measures, run(&zone_loss(), "mine", &mut native));
    }
}

#[test]
fn a_plan_that_the_kernel_would_refuse_is_explained() {
    let ignores_zones = policy("kafka-uniform");
    let measures = judge(|tables| answer(ignores_zones, tables));
    assert!(measures.refused > 0);
    let (_, reason) = measures.refusal.expect("a reason");
    assert!(reason.contains("replicas are in one zone"), "{reason}");
}

/// The kernel stops such a policy.
#[test]
fn a_policy_that_never_settles_is_reported() {
    let measures = judge(|tables| {
        let restless = |input: &Input| {
            let mut plan = Plan::new();
            let members = input.members().len();
            for partition in input.partitions() {
                let next = partition.owner().map_or(0, |row| row.place() + 1);
                plan.assign(
                    partition.row,
                    &[MemberRow::at(next % members)],
                    0,
                    "why not",
                );
            }
            Ok(plan)
        };
        answer(restless, tables)
    });
    let (at_s, reason) = measures.refusal.expect("a reason");
    assert_eq!(at_s, 0);
    assert!(reason.contains("keeps moving partitions"), "{reason}");
}

#[test]
fn a_policy_that_fails_moves_nothing() {
    let measures = judge(|_| Err(PolicyFailure::NotReady));
    assert!(measures.plans > 0);
    assert_eq!(measures.refused, measures.plans);
    assert_eq!(measures.moves, 0);
    let reason = "the policy is loading".to_owned();
    assert_eq!(measures.refusal, Some((0, reason)));
}
