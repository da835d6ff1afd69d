//! Runs the scenarios, and the worlds of a few seeds.

#![cfg(test)]

mod long;

use std::collections::BTreeSet;
use std::path::Path;

use folkmoot_core::mutation::Mutation;
use folkmoot_sim::scenarios::{self, Scenario};
use folkmoot_sim::{Layers, Options, Report, run_seed};

const WORLD: Options = Options {
    seconds: 60,
    layers: Layers::Whole,
    verbose: false,
    guests: None,
};

#[test]
fn scenarios_hold() {
    run_scenarios(scenarios::SHORT);
}

fn run_scenarios(scenarios: &[Scenario]) {
    let all = scenarios.iter();
    let failures = all.filter_map(|it| Some(format!("{}: {}", it.name, (it.run)().err()?)));
    let failures = Vec::from_iter(failures);
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Only a rule that lives in code with I/O can name a test in place of a mutant.
#[test]
fn every_rule_has_a_mutant_or_names_a_test() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let read = |path: &str| std::fs::read_to_string(root.join(path)).expect(path);
    let page = read("docs/internals/rules.md");
    let mut unknown = BTreeSet::from_iter(Mutation::ALL.iter().map(|mutation| mutation.rule()));
    for section in page.split("\n### ").skip(1) {
        let (rule, text) = section.split_once(' ').expect("a rule and its title");
        if unknown.remove(rule) {
            continue;
        }
        let named = text.split_once("**In place of a mutant:** ");
        let (before, named) = named.unwrap_or_else(|| panic!("no mutation switches {rule} off"));
        let is_simulated =
            before.contains("`kernel/core/") || before.contains("`kernel/replication/");
        assert!(!is_simulated, "{rule} needs a mutant");
        let quoted = Vec::from_iter(named.split('`').skip(1).step_by(2));
        let [test, file] = quoted[..] else {
            panic!("{rule} must name a test and its file, but names {quoted:?}");
        };
        let exists = read(file).contains(&format!("#[test]\nfn {test}()"));
        assert!(exists, "{rule}: {file} has no test {test}");
    }
    assert!(unknown.is_empty(), "the page lacks the rules {unknown:?}");
}

/// Runs the world of a seed, which must have no violation.
fn sound_world(seed: u64, options: &Options) -> Report {
    let report = run_seed(seed, options);
    assert_eq!(report.violation, None, "seed {seed}, {:?}", options.layers);
    report
}

/// These seeds have HTTP clients, an access document with tenants, a planted bug, and clients with wishes.
#[test]
fn a_few_worlds_keep_every_promise() {
    for layers in [Layers::Consensus, Layers::Log, Layers::Whole] {
        for seed in [2, 3, 5, 8] {
            sound_world(seed, &Options { layers, ..WORLD });
        }
    }
}

fn repeat_world(seed: u64) {
    assert_eq!(
        sound_world(seed, &WORLD),
        sound_world(seed, &WORLD),
        "something in the world of seed {seed} does not depend on the seed"
    );
}

#[test]
fn one_seed_gives_one_world() {
    repeat_world(0);
}
