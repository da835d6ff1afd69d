//! Runs cases on shared clusters.

use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use crate::cases::{Case, Servers};
use crate::clients::{Language, Program};
use crate::stage::{Stage, World};
use crate::verdict::{Fault, Kind};

/// The cases that run at the same time on one server. They mostly wait.
const PARALLEL: usize = 12;

/// The session timeouts of a case's attempts, in seconds. See [`Kind`].
const TIMEOUTS: [u64; 4] = [3, 3, 9, 27];

/// A case, and the adapter that it tests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trial<'a> {
    pub(crate) case: &'a Case,
    pub(crate) adapter: &'a Program,
}

#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    pub(crate) fault: Option<Fault>,
    pub(crate) took: Duration,
    /// The commands, replies and events of the last attempt.
    pub(crate) transcript: String,
}

/// Runs the cases, prints the results, and returns whether all passed.
/// The clients share their clusters, because compiling the plugins costs more than the cases.
#[must_use]
pub fn check(languages: &[Language], cases: &[&Case], verbose: bool) -> bool {
    let adapters: Vec<_> = languages
        .iter()
        .map(|language| language.adapter())
        .collect();
    let cases = cases.iter();
    let trials = cases.flat_map(|case| adapters.iter().map(move |adapter| Trial { case, adapter }));
    let trials: Vec<_> = trials.collect();
    let outcomes = run(&trials);
    for ((trial, language), outcome) in trials.iter().zip(languages.iter().cycle()).zip(&outcomes) {
        let (name, took) = (trial.case.name, outcome.took.as_secs_f64());
        match &outcome.fault {
            None => println!("ok      {name}: {language:?} ({took:.1} s)"),
            Some(fault) => println!("FAILED  {name}: {language:?} {fault}"),
        }
        if verbose || outcome.fault.is_some() {
            println!("{}", outcome.transcript);
        }
    }
    outcomes.iter().all(|outcome| outcome.fault.is_none())
}

/// Returns the outcome of each trial.
pub(crate) fn run(trials: &[Trial]) -> Vec<Outcome> {
    let outcomes: Vec<_> = trials.iter().map(|_| OnceLock::new()).collect();
    std::thread::scope(|scope| {
        // The cases on three servers kill one, so they take turns.
        for (servers, parallel) in [(Servers::One, PARALLEL), (Servers::Three, 1)] {
            let waiting = trials.iter().zip(&outcomes);
            let waiting: Vec<_> = waiting
                .filter(|(trial, _)| trial.case.servers == servers)
                .collect();
            if !waiting.is_empty() {
                scope.spawn(move || run_on(&World::start(servers as u64), parallel, waiting));
            }
        }
    });
    let outcomes = outcomes.into_iter().map(OnceLock::into_inner);
    outcomes.collect::<Option<_>>().expect("all cases have run")
}

fn run_on(world: &World, parallel: usize, waiting: Vec<(&Trial, &OnceLock<Outcome>)>) {
    let waiting = Mutex::new(waiting.into_iter());
    let next = || waiting.lock().expect("no earlier panic").next();
    std::thread::scope(|scope| {
        for _ in 0..parallel {
            scope.spawn(|| {
                while let Some((trial, outcome)) = next() {
                    outcome.get_or_init(|| attempt(world, trial, &TIMEOUTS));
                }
            });
        }
    });
}

fn attempt(world: &World, trial: &Trial, timeouts: &[u64]) -> Outcome {
    let begun = Instant::now();
    let stage = Stage::new(world, trial.adapter, Duration::from_secs(timeouts[0]));
    match (trial.case.run)(&stage).err() {
        Some(fault) if fault.kind != Kind::Certain && timeouts.len() > 1 => {
            println!(
                "again   {} with a timeout of {} s: it {fault}",
                trial.case.name, timeouts[1]
            );
            attempt(world, trial, &timeouts[1..])
        }
        fault => Outcome {
            fault,
            took: begun.elapsed(),
            transcript: stage.transcript.text(),
        },
    }
}
