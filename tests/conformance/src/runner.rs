//! Runs cases on shared clusters.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use folkmoot_e2e::proxy::Transport;

use crate::cases::{Case, Mark, Servers};
use crate::clients::{Api, Program};
use crate::matrix::Cell;
use crate::stage::{Stage, World};
use crate::verdict::Fault;

/// The cases that run at the same time on one cluster. They mostly wait.
const PARALLEL: usize = 16;
const PROGRESS_EVERY: Duration = Duration::from_secs(30);

/// A case, and the adapter that it tests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trial<'a> {
    pub(crate) case: &'a Case,
    pub(crate) adapter: &'a Program,
    pub(crate) transport: Transport,
}

impl Trial<'_> {
    fn servers(&self) -> Servers {
        match self.transport {
            Transport::Balanced => Servers::Three,
            _ => self.case.servers,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    pub(crate) fault: Option<Fault>,
    pub(crate) took: Duration,
    /// The commands, replies and events.
    pub(crate) transcript: String,
}

/// Runs the cases, prints the results, and returns whether all passed. `adapter` builds the program for a client.
#[must_use]
pub fn check(cells: &[Cell], adapter: impl Fn(Api) -> Program, verbose: bool) -> bool {
    let adapters = Api::ALL.map(|_| OnceLock::<Program>::new());
    let trials = cells.iter().map(|cell| Trial {
        case: cell.case,
        adapter: adapters[cell.api as usize].get_or_init(|| adapter(cell.api)),
        transport: cell.transport,
    });
    let outcomes = run(&trials.collect::<Vec<_>>());
    for (cell, outcome) in cells.iter().zip(&outcomes) {
        let name = format!("{}: {:?}, {:?}", cell.case.name, cell.api, cell.transport);
        match &outcome.fault {
            None => println!("ok      {name} ({:.1} s)", outcome.took.as_secs_f64()),
            Some(fault) => println!("FAILED  {name} {fault}"),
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
        let (_running, has_ended) = mpsc::channel::<()>();
        let outcomes = &outcomes;
        scope.spawn(move || {
            while has_ended.recv_timeout(PROGRESS_EVERY) == Err(RecvTimeoutError::Timeout) {
                print_progress(outcomes);
            }
        });
        run_all(trials, outcomes);
    });
    let outcomes = outcomes.into_iter().map(OnceLock::into_inner);
    outcomes.collect::<Option<_>>().expect("all cases have run")
}

fn print_progress(outcomes: &[OnceLock<Outcome>]) {
    let ended = Vec::from_iter(outcomes.iter().filter_map(OnceLock::get));
    let faults = ended.iter().filter(|it| it.fault.is_some()).count();
    println!(
        "{} of {} trials have ended, {faults} with a fault",
        ended.len(),
        outcomes.len()
    );
}

fn run_all(trials: &[Trial], outcomes: &[OnceLock<Outcome>]) {
    let waiting = |servers: Servers, is_large: bool| {
        let all = trials.iter().zip(outcomes);
        Vec::from_iter(
            all.filter(|(it, _)| it.servers() == servers && it.case.has(Mark::Large) == is_large),
        )
    };
    std::thread::scope(|scope| {
        for servers in [Servers::One, Servers::Three] {
            let (guarded, open): (Vec<_>, Vec<_>) = waiting(servers, false)
                .into_iter()
                .partition(|(trial, _)| trial.case.has(Mark::Access));
            scope.spawn(move || run_on(servers, guarded));
            scope.spawn(move || run_on(servers, open));
        }
    });
    for servers in [Servers::One, Servers::Three] {
        run_on(servers, waiting(servers, true));
    }
}

fn run_on(servers: Servers, waiting: Vec<(&Trial, &OnceLock<Outcome>)>) {
    if waiting.is_empty() {
        return;
    }
    let world = &World::start(servers as u64);
    let (alone, together): (Vec<_>, Vec<_>) = waiting
        .into_iter()
        .partition(|(trial, _)| trial.case.has(Mark::Alone));
    let waiting = Mutex::new(together.into_iter());
    let next = || waiting.lock().expect("no earlier panic").next();
    std::thread::scope(|scope| {
        for _ in 0..PARALLEL {
            scope.spawn(|| {
                while let Some((trial, outcome)) = next() {
                    outcome.get_or_init(|| run_one(world, trial));
                }
            });
        }
    });
    for (trial, outcome) in alone {
        outcome.get_or_init(|| run_one(world, trial));
    }
}

fn run_one(world: &World, trial: &Trial) -> Outcome {
    let stage = Stage::begin(world, trial.adapter, trial.transport);
    let begun = Instant::now();
    Outcome {
        fault: (trial.case.run)(&stage).err(),
        took: begun.elapsed(),
        transcript: stage.transcript.text(),
    }
}
