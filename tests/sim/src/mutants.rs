//! `folkmoot-sim mutants`: switches off each rule in turn, searches for a scenario or a world that
//! notices, and writes the page with the results. A check counts only if it passes with the rule in
//! place.

use std::fmt::Write as _;
use std::panic::catch_unwind;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use folkmoot_core::mutation::{Mutation, switch_off, switch_on};
use folkmoot_sim::scenarios::{self, Scenario};
use folkmoot_sim::{
    Layers, Options, Violation, has_followers, has_http_clients, has_sync_clients, run_seed,
};

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/internals/mutants.md"
);

/// The number of the relay's rule. Its mutations affect only worlds that have HTTP clients.
const RELAY: u32 = 58;
/// The same for the rule of wishes, and the worlds whose clients send them.
const WISHES: u32 = 87;
/// The same for the rules of catch-ups and withdrawals, and the worlds whose map has followers.
const CATCH_UPS: u32 = 88;
const WITHDRAWALS: u32 = 89;

/// Returns the worlds to try for a rule, in this order: their layers, and the number of seeds.
fn plan(rule: u32) -> &'static [(Layers, usize)] {
    match rule {
        17..=21 => &[(Layers::Consensus, 60), (Layers::Whole, 60)],
        22..=25 => &[(Layers::Log, 100), (Layers::Whole, 30)],
        _ => &[(Layers::Whole, 80), (Layers::Consensus, 20)],
    }
}

/// The check that noticed a mutation, and where it ran.
#[derive(Clone, Debug)]
struct Found {
    check: &'static str,
    place: String,
}

/// Searches for every mutation, and writes the page if all are found.
pub(crate) fn all(only: &[String], writes_page: bool) -> ExitCode {
    // The tests check all mutations without the page, and run the scenarios themselves.
    let is_alone = writes_page || !only.is_empty();
    for scenario in scenarios::all().filter(|_| is_alone) {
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
    // Failed assertions are findings.
    std::panic::set_hook(Box::new(|_| {}));
    let rows = look_for(
        &mutations,
        &std::fs::read_to_string(PAGE).unwrap_or_default(),
    );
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
        if let Err(error) = std::fs::write(PAGE, page(&rows)) {
            eprintln!("cannot write {PAGE}: {error}");
            return ExitCode::FAILURE;
        }
        println!("written to docs/internals/mutants.md");
    }
    ExitCode::SUCCESS
}

/// Searches for each mutation on all cores. Returns the results in the
/// order of the rules.
fn look_for(mutations: &[Mutation], page: &str) -> Vec<(Mutation, Option<Found>)> {
    let next = AtomicUsize::new(0);
    let rows: Mutex<Vec<(Mutation, Option<Found>)>> = Mutex::new(Vec::new());
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some(mutation) = mutations.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let found = search(*mutation, page);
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

/// Switches a mutation on for this thread, and returns the first check that fails. The search begins
/// with the check that the page records, and so is long only if that one no longer fails.
fn search(mutation: Mutation, page: &str) -> Option<Found> {
    switch_on(mutation);
    let name = format!("| `{}` |", mutation.name());
    let row = page.lines().find(|row| row.contains(&name));
    let mut trials = trials(mutation);
    trials.sort_by_key(|trial| !row.is_some_and(|row| trial.is_in(row)));
    trials.into_iter().find_map(|trial| trial.run(mutation))
}

/// Returns the scenarios of the mutation's rule, then its worlds, and then the other scenarios.
fn trials(mutation: Mutation) -> Vec<Trial> {
    let (own, others): (Vec<_>, Vec<_>) =
        scenarios::all().partition(|scenario| scenario.rule == mutation.rule());
    let mut trials = Vec::from_iter(own.into_iter().map(Trial::Scenario));
    let rule = rule_number(mutation);
    for (layers, count) in plan(rule) {
        let seeds = (0..).filter(|seed| match rule {
            RELAY => has_http_clients(*seed),
            WISHES => has_sync_clients(*seed),
            CATCH_UPS | WITHDRAWALS => has_followers(*seed),
            _ => true,
        });
        trials.extend(seeds.take(*count).map(|seed| Trial::World(*layers, seed)));
    }
    trials.extend(others.into_iter().map(Trial::Scenario));
    trials
}

/// A scenario or a world to run against a mutant.
#[derive(Clone, Copy)]
enum Trial {
    Scenario(&'static Scenario),
    /// The world of a seed.
    World(Layers, u64),
}

impl Trial {
    fn run(self, mutation: Mutation) -> Option<Found> {
        let check = match self {
            Self::Scenario(scenario) => {
                let passes = matches!(catch_unwind(scenario.run), Ok(Ok(())));
                (!passes).then_some(scenario.name)?
            }
            Self::World(layers, seed) => violation(mutation, layers, seed)?.invariant,
        };
        let place = self.place();
        Some(Found { check, place })
    }

    /// Returns the text for the last column of the page.
    fn place(self) -> String {
        match self {
            Self::Scenario(_) => "scenario".to_owned(),
            Self::World(Layers::Consensus, seed) => format!("seed {seed}, consensus alone"),
            Self::World(Layers::Log, seed) => format!("seed {seed}, consensus and log"),
            Self::World(Layers::Whole, seed) => format!("seed {seed}"),
        }
    }

    fn is_in(self, row: &str) -> bool {
        row.contains(&match self {
            Self::Scenario(scenario) => format!("| `{}` |", scenario.name),
            Self::World(..) => format!("| {} |", self.place()),
        })
    }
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
    // The same few worlds find most mutations.
    static SOUND: Mutex<Vec<(Layers, u64)>> = Mutex::new(Vec::new());
    if !SOUND.lock().ok()?.contains(&(layers, seed)) {
        switch_off();
        let without = run_seed(seed, &options).violation;
        switch_on(mutation);
        if without.is_some() {
            return None;
        }
        SOUND.lock().ok()?.push((layers, seed));
    }
    Some(violation)
}

fn rule_number(mutation: Mutation) -> u32 {
    mutation.rule().trim_start_matches('R').parse().unwrap_or(0)
}

fn page(rows: &[(Mutation, Option<Found>)]) -> String {
    let mut page = String::from(
        "# Mutants\n\n\
         `cargo xtask mutants` writes this page; do not edit it. A mutation switches off a \
         [rule](rules.md), or a part of one, in a test build. [Its \
         comment](../../kernel/mutation/src/lib.rs) describes the wrong behaviour. The check \
         fails with the mutation, and passes without it.\n\n\
         A *scenario* is a short script of one state machine. A seed names a simulated \
         world. The search for a mutation begins with the check in its row. A row shows that some \
         check guards the rule, not that it notices every violation. If no check finds a \
         mutation, the command fails and leaves this page unchanged.\n\n\
         | rule | mutation | check | scenario or world |\n|---|---|---|---|\n",
    );
    for (mutation, found) in rows {
        if let Some(Found { check, place }) = found {
            let (rule, name) = (mutation.rule(), mutation.name());
            let _ = writeln!(page, "| {rule} | `{name}` | `{check}` | {place} |");
        }
    }
    page
}
