//! Policies that misbehave cause the right fault and do not affect the next call.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::support::{component, components};
use folkmoot_core::policy::{Cells, PolicyAnswer, PolicyCall, PolicyFailure, PolicyWorld, Table};
use folkmoot_host::{Components, Policies, PolicyLimits};
use folkmoot_proto::Digest;

/// A policy that is called, with its runtime.
struct Asked {
    components: Arc<Components>,
    policies: Policies,
    digest: Digest,
    stop: Arc<AtomicBool>,
}

impl Asked {
    fn new(name: &str) -> Self {
        Self::with_limits(name, PolicyLimits::default())
    }

    fn with_limits(name: &str, limits: PolicyLimits) -> Self {
        let bytes = component(name);
        let digest = Digest::sha256(&bytes);
        let components = components();
        let prepared = components.prepare(digest, &bytes, &|| false);
        prepared.expect("a component that compiles");
        let stop = Arc::new(AtomicBool::new(false));
        Self {
            policies: Policies::new(Arc::clone(&components), limits, Arc::clone(&stop)),
            components,
            digest,
            stop,
        }
    }

    fn ask(&mut self, configuration: &str, tables: Vec<Table>) -> PolicyAnswer {
        self.ask_as(PolicyWorld::Rebalancer, configuration, Some(tables))
    }

    fn ask_as(
        &mut self,
        world: PolicyWorld,
        configuration: &str,
        tables: Option<Vec<Table>>,
    ) -> PolicyAnswer {
        self.policies.ask(PolicyCall {
            world,
            digest: self.digest,
            configuration: configuration.as_bytes().to_vec(),
            tables,
            for_operator: false,
            delays_others: false,
            team: None,
        })
    }

    /// Returns how often the instance has been called.
    fn calls(&mut self) -> u64 {
        number(&self.ask("calls", Vec::new()))
    }
}

fn number(answer: &PolicyAnswer) -> u64 {
    match answer.as_ref().expect("an answer")[0].column("after") {
        Some(Cells::U64s(cells)) => cells[0],
        other => panic!("unexpected output: {other:?}"),
    }
}

/// Lets the hostile policy misbehave. Expects a fault of `kind` whose message contains `words`, and
/// checks that the next call works.
#[track_caller]
fn faults(what: &str, kind: &str, words: &str) {
    let mut asked = Asked::new("hostile-policy");
    fails_with(asked.ask(what, Vec::new()), kind, words);
    assert_eq!(asked.calls(), 1);
}

#[track_caller]
fn fails_with(answer: PolicyAnswer, kind: &str, words: &str) {
    match answer {
        Err(PolicyFailure::Fault {
            kind: found,
            message,
        }) => {
            assert_eq!(found, kind, "{message}");
            assert!(message.contains(words), "{message}");
        }
        other => panic!("expected a fault, not {other:?}"),
    }
}

#[test]
fn an_endless_loop_runs_out_of_time() {
    faults("spin", "timeout", "time limit");
    faults("configured-forever", "timeout", "time limit");
}

#[test]
fn a_panic_is_reported_with_its_message_and_location() {
    faults("panic", "trap", "it was asked to panic");
}

#[test]
fn the_lines_of_a_call_outlast_its_fault_but_not_the_next_call() {
    let mut asked = Asked::new("hostile-policy");
    assert!(asked.ask("panic", Vec::new()).is_err());
    assert!(asked.ask("log-forever", Vec::new()).is_err());
    assert_eq!(asked.policies.take_lines().len(), 100);
}

#[test]
fn a_stack_overflow_is_a_trap() {
    faults("overflow-stack", "trap", "recurse");
}

#[test]
fn endless_allocation_runs_out_of_memory() {
    faults("allocate", "memory", "memory limit");
}

#[test]
fn endless_lines_are_ended() {
    faults("log-forever", "host-calls", "more than 100 host calls");
}

#[test]
fn huge_tables_do_not_reach_the_host() {
    faults("huge", "too-large", "too much data");
    faults("many-texts", "too-large", "too much data");
}

#[test]
fn tables_that_are_not_well_formed_are_faults() {
    faults("rows", "contract", "at most 1000000 are allowed");
    faults("short", "contract", "reasons.text has 1 cells, not 2");
    faults("nan", "contract", "not finite");
    faults("mistyped", "contract", "again.after has Text cells");
    faults("twice", "contract", "the table again occurs twice");
}

#[test]
fn rejections_are_returned() {
    let mut asked = Asked::new("hostile-policy");
    let rejected = |code: &str, message: &str| {
        Err(PolicyFailure::Rejected {
            code: code.to_owned(),
            message: message.to_owned(),
        })
    };
    let unfit = rejected("unfit", "no suitable members");
    assert_eq!(asked.ask("reject", Vec::new()), unfit);
    let refused = rejected("bad-configuration", "rejected on request");
    assert_eq!(asked.ask("refused", Vec::new()), refused);
    let cut = rejected(&"c".repeat(64), &"n".repeat(2048));
    assert_eq!(asked.ask("reject-at-length", Vec::new()), cut);
}

#[test]
fn an_instance_is_kept_for_one_configuration_until_it_faults() {
    let mut asked = Asked::new("hostile-policy");
    assert_eq!([asked.calls(), asked.calls()], [1, 2]);
    assert!(asked.ask("panic", Vec::new()).is_err());
    assert_eq!(asked.calls(), 3, "the fault was in another instance");
    asked.policies.discard_instances();
    assert!(!asked.policies.is_warm());
    assert_eq!(asked.calls(), 1);
}

#[test]
fn a_large_instance_is_not_kept() {
    let mut asked = Asked::new("hostile-policy");
    assert_eq!(number(&asked.ask("grow", Vec::new())), 1);
    assert_eq!(number(&asked.ask("grow", Vec::new())), 1);
    assert!(!asked.policies.is_warm());
}

#[test]
fn few_instances_are_kept() {
    let mut asked = Asked::new("hostile-policy");
    asked.calls();
    for other in ["a", "b", "c"] {
        asked.ask(other, Vec::new()).expect("an answer");
    }
    assert_eq!(asked.calls(), 2);
    for other in ["a", "b", "c", "d"] {
        asked.ask(other, Vec::new()).expect("an answer");
    }
    assert_eq!(
        asked.calls(),
        1,
        "the least recently used one was discarded"
    );
}

#[test]
fn tables_are_transferred_unchanged() {
    let mut asked = Asked::new("hostile-policy");
    let table = Table::new("of-all-kinds", 3)
        .with("counts", Cells::U32s(vec![0, 1, u32::MAX]))
        .with("times", Cells::U64s(vec![0, 1, u64::MAX]))
        .with("measures", Cells::F64s(vec![-0.5, 0.0, f64::MAX]))
        .with(
            "names",
            Cells::Strings(["", "a", "ö"].map(str::to_owned).to_vec()),
        )
        .with("others", Cells::Other(vec![0xff, 0]));
    let given = vec![table, Table::new("empty", 0)];
    assert_eq!(asked.ask("echo", given.clone()), Ok(given));
}

#[test]
fn a_component_that_is_not_compiled_is_not_ready() {
    let mut asked = Asked::new("hostile-policy");
    assert_eq!(asked.calls(), 1);
    asked.components.forget(asked.digest);
    let answer = asked.ask("calls", Vec::new());
    assert_eq!(answer, Err(PolicyFailure::NotReady));
    assert!(!asked.policies.is_warm(), "no instance remains");
}

#[test]
fn a_component_of_another_world_is_not_run() {
    let mut asked = Asked::new("hostile-policy");
    let answer = asked.ask_as(PolicyWorld::FailureDetector, "", Some(Vec::new()));
    fails_with(
        answer,
        "contract",
        "the component is a rebalancer, not a failure-detector",
    );
    let mut recipe = Asked::new("lock");
    fails_with(
        recipe.ask("", Vec::new()),
        "contract",
        "the component is a recipe",
    );
}

/// A server that stops does not wait for a policy.
#[test]
fn a_call_ends_when_stop_is_set() {
    let limits = PolicyLimits {
        millis: 600_000,
        ..PolicyLimits::default()
    };
    let mut asked = Asked::with_limits("hostile-policy", limits);
    asked.stop.store(true, Ordering::Relaxed);
    fails_with(asked.ask("spin", Vec::new()), "timeout", "");
}

#[test]
fn a_policy_can_be_configured_without_a_call() {
    let mut asked = Asked::new("hostile-policy");
    let mut configure = |text: &str| asked.ask_as(PolicyWorld::Rebalancer, text, None);
    // The policy would panic if its function `plan` were called.
    assert_eq!(configure("panic"), Ok(Vec::new()));
    fails_with(configure("configured-forever"), "timeout", "time limit");
}
