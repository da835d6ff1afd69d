//! `folkmoot-sim mutants`: switches off each rule in a process of its own, searches for a scenario
//! or a world that notices, and writes the page with the results. A check counts only if it passes
//! with the rule in place.

use std::fmt::Write as _;
use std::panic::catch_unwind;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use folkmoot_core::mutation::{Mutation, switch_off, switch_on};
use folkmoot_sim::scenarios::{self, Scenario};
use folkmoot_sim::{Layers, Options, Violation, run_seed};

/// Returns the worlds to try for a rule, in this order: their layers, and the number of seeds.
fn plan(rule: u32) -> &'static [(Layers, u64)] {
    match rule {
        17..=21 => &[(Layers::Consensus, 60), (Layers::Whole, 60)],
        22..=25 => &[(Layers::Log, 100), (Layers::Whole, 30)],
        _ => &[(Layers::Whole, 80), (Layers::Consensus, 20)],
    }
}

/// The longest search for one mutation.
const TIME_MAX: Duration = Duration::from_secs(900);

/// The check that noticed a mutation, and the number of worlds until then.
#[derive(Clone, Debug)]
struct Found {
    check: String,
    effort: String,
}

/// Searches for every mutation, and writes the page if all are found.
pub(crate) fn all(only: &[String], writes_page: bool) -> ExitCode {
    for scenario in scenarios::ALL {
        if let Err(facts) = (scenario.run)() {
            eprintln!(
                "scenario {} fails without a mutation: {facts}",
                scenario.name
            );
            return ExitCode::FAILURE;
        }
    }
    let is_wanted =
        |mutation: &Mutation| only.is_empty() || only.iter().any(|name| name == mutation.name());
    let mut mutations: Vec<Mutation> = Mutation::ALL.to_vec();
    mutations.retain(is_wanted);
    let rows = look_for(&mutations);
    let missed: Vec<_> = rows
        .iter()
        .filter(|(_, found)| found.is_none())
        .map(|(mutation, _)| mutation.name())
        .collect();
    if !missed.is_empty() || rows.is_empty() {
        eprintln!("{} mutations tried, not found: {missed:?}", rows.len());
        return ExitCode::FAILURE;
    }
    println!("{} mutations, all found", rows.len());
    if writes_page {
        let path =
            PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../docs/internals/mutants.md");
        if let Err(error) = std::fs::write(&path, page(&rows)) {
            eprintln!("cannot write {}: {error}", path.display());
            return ExitCode::FAILURE;
        }
        println!("written to docs/internals/mutants.md");
    }
    ExitCode::SUCCESS
}

/// Searches for each mutation in a process of its own, a few at a time. Returns the results in the
/// order of the rules.
fn look_for(mutations: &[Mutation]) -> Vec<(Mutation, Option<Found>)> {
    let next = AtomicUsize::new(0);
    let rows: Mutex<Vec<(Mutation, Option<Found>)>> = Mutex::new(Vec::new());
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some(mutation) = mutations.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let found = in_its_own_process(*mutation);
                    eprintln!("{:<4} {:<28} {found:?}", mutation.rule(), mutation.name());
                    if let Ok(mut rows) = rows.lock() {
                        rows.push((*mutation, found));
                    }
                }
            });
        }
    });
    let mut rows = rows.into_inner().unwrap_or_default();
    rows.sort_by_key(|(mutation, _)| (rule_number(*mutation), mutation.name()));
    rows
}

pub(crate) fn parse(name: &str) -> Result<Mutation, String> {
    let found = Mutation::ALL
        .iter()
        .find(|mutation| mutation.name() == name)
        .copied();
    found.ok_or_else(|| "docs/internals/mutants.md lists the names of the mutations".to_owned())
}

/// Searches for one mutation in this process, and prints the first check that fails.
pub(crate) fn one(mutation: Mutation) -> ExitCode {
    switch_on(mutation);
    let (of_rule, others): (Vec<_>, Vec<_>) = scenarios::ALL
        .iter()
        .partition(|scenario| scenario.rule == mutation.rule());
    if by_scenario(&of_rule) {
        return ExitCode::SUCCESS;
    }
    for (layers, seeds) in plan(rule_number(mutation)) {
        for seed in 0..*seeds {
            if let Some(Violation { invariant, facts }) = violation(mutation, *layers, seed) {
                let worlds = match layers {
                    Layers::Consensus => "consensus alone",
                    Layers::Log => "consensus and log",
                    Layers::Whole => "whole cluster",
                };
                report(invariant, &format!("{} of {worlds}", seed + 1), &facts);
                return ExitCode::SUCCESS;
            }
        }
    }
    by_scenario(&others);
    ExitCode::SUCCESS
}

/// Runs the scenarios until one fails. Prints that one, and returns whether there was any.
fn by_scenario(scenarios: &[&Scenario]) -> bool {
    for scenario in scenarios {
        let outcome = catch_unwind(scenario.run);
        let outcome = outcome.unwrap_or_else(|_| Err("an assertion failed".to_owned()));
        if let Err(facts) = outcome {
            report(scenario.name, "scenario", &facts);
            return true;
        }
    }
    false
}

/// Returns the violation in the world of a seed, unless the same world fails without the mutation,
/// too.
fn violation(mutation: Mutation, layers: Layers, seed: u64) -> Option<Violation> {
    let options = Options {
        seconds: 60,
        layers,
        verbose: false,
        guests: None,
    };
    let violation = run_seed(seed, &options).violation?;
    switch_off();
    let without = run_seed(seed, &options).violation;
    switch_on(mutation);
    without.is_none().then_some(violation)
}

fn report(check: &str, effort: &str, facts: &str) {
    println!(
        "found\t{check}\t{effort}\t{}",
        facts.replace(['\n', '\t'], " ")
    );
}

fn in_its_own_process(mutation: Mutation) -> Option<Found> {
    let started = Instant::now();
    let program = std::env::current_exe().ok()?;
    let mut child = Command::new(program)
        .args(["mutants", "--mutation", mutation.name()])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .ok()?;
    while child.try_wait().ok()?.is_none() {
        if started.elapsed() > TIME_MAX {
            child.kill().ok()?;
            child.wait().ok()?;
            return None;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    let output = child.wait_with_output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let line = text.lines().find(|line| line.starts_with("found\t"))?;
    let mut fields = line.split('\t').skip(1);
    Some(Found {
        check: fields.next()?.to_owned(),
        effort: fields.next()?.to_owned(),
    })
}

fn rule_number(mutation: Mutation) -> u32 {
    mutation.rule().trim_start_matches('R').parse().unwrap_or(0)
}

fn page(rows: &[(Mutation, Option<Found>)]) -> String {
    let mut page = String::from(
        "# Mutants\n\n\
         `cargo xtask mutants` writes this page; do not edit it. A mutation switches off a \
         [rule](rules.md), or a part of one, in a test build. [Its \
         comment](../../kernel/mutation/src/lib.rs) describes the wrong behaviour. The check is \
         the first one that fails with the mutation, and passes without it.\n\n\
         A *scenario* is a short script of one state machine. If none of the rule's scenarios \
         fails, the last column counts the simulated worlds until one does. A row shows that some \
         check guards the rule, not that it notices every violation. If no check finds a \
         mutation, the command fails and leaves this page unchanged.\n\n\
         | rule | mutation | check | scenario, or worlds |\n|---|---|---|---|\n",
    );
    for (mutation, found) in rows {
        if let Some(Found { check, effort }) = found {
            let (rule, name) = (mutation.rule(), mutation.name());
            let _ = writeln!(page, "| {rule} | `{name}` | `{check}` | {effort} |");
        }
    }
    page
}
