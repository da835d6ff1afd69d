//! Rebalancers that are called with tables, as components are.

use folkmoot_core::policy::{PolicyAnswer, PolicyFailure, Table};
use folkmoot_sdk::rebalancer::{Input, MemberRow, MoveState, PartitionRow, Plan, Row};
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
    trace("zone-loss")
}

fn trace(wanted: &str) -> Trace {
    let options = Options {
        members: 6,
        partitions: 24,
        seed: 1,
    };
    let churn = TRACES.into_iter().find(|(name, _)| *name == wanted);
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
fn a_policy_that_fails_leaves_only_the_recoveries_of_the_kernel() {
    let measures = judge(|_| Err(PolicyFailure::NotReady));
    assert!(measures.plans > 0);
    assert_eq!(measures.refused, measures.plans);
    assert!(measures.planned < 1.0);
    // The lost zone had a third of the partitions.
    assert_eq!(measures.moves, 8);
    let reason = "the policy is loading".to_owned();
    assert_eq!(measures.refusal, Some((0, reason)));
}

/// Returns the inputs of `sticky-balanced`, whose plans get this `again`.
fn inputs(churn: &str, again_ms: Option<u64>) -> Vec<Input> {
    let mut inputs = Vec::new();
    let measures = run(&trace(churn), "mine", &mut |input| {
        inputs.push(input.clone());
        let mut plan = policy("sticky-balanced")(input)?;
        plan.again_ms = again_ms;
        Ok(plan)
    });
    assert_eq!(measures.refusal, None);
    inputs
}

#[test]
fn a_policy_gets_names_metadata_times_loads_and_failures() {
    let (inputs, sick) = (inputs("sick-member", None), MemberRow(6));
    let joined = Vec::from_iter(inputs.iter().filter(|input| input.members().len() == 7));
    let first = joined[0];
    let partition = first.partition_details(PartitionRow(3));
    assert_eq!(partition.name, "partition-3");
    assert!((1..first.members()[sick].since_ms).contains(&partition.since_ms));
    assert_eq!(first.meta(sick, "version"), Some("1"));
    let load = |member| first.member_details(member).load.map(|load| load.value);
    assert_eq!([MemberRow(0), sick].map(load), [Some(4.0), Some(0.0)]);

    let mut moves = joined.iter().flat_map(|input| input.moves());
    assert!(moves.any(|it| it.state == MoveState::Failed && it.to == sick));
    let failures = joined.iter().map(|it| it.member_details(sick).failures);
    assert!(failures.max() >= Some(2), "the kernel tries it again");
}

#[test]
fn a_policy_is_called_again_after_minutes() {
    let inputs = inputs("slow-growth", Some(120_000));
    let pauses = inputs
        .windows(2)
        .map(|pair| pair[1].request.now_ms - pair[0].request.now_ms);
    let longest = pauses.max().expect("several plans");
    assert!((120_000..125_000).contains(&longest), "{longest}");
}

#[test]
fn a_member_returns_with_more_partitions_than_one_report_holds() {
    let options = Options {
        members: 2,
        partitions: 2 * (folkmoot_proto::limits::MAP_NAMED_MAX + 1),
        seed: 1,
    };
    let churn = TRACES.into_iter().find(|it| it.0 == "rolling-restart");
    let trace = Trace::new(churn.expect("a known trace"), &options);
    assert_eq!(run(&trace, "mine", &mut policy("sticky-balanced")).moves, 0);
}
