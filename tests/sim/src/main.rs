//! `folkmoot-sim`: runs the simulator from the command line.

mod mutants;
mod slowness;
mod soak;

use std::io::Write as _;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Args, Parser, Subcommand};
use folkmoot_sim::{
    Layers, Options, Reached, Report, Seen, has_followers, run_seed, run_seeds, scenarios,
};

/// Worlds make many small allocations, for which the system's allocator is slower.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Deterministic simulation of whole Folkmoot clusters.
#[derive(Parser)]
#[command(name = "folkmoot-sim", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run many seeds and count what happened.
    Run {
        /// Range of seeds, `A..B`, without B.
        #[arg(long, default_value = "0..100", value_parser = parse_range)]
        seeds: std::ops::Range<u64>,
        /// Number of threads; 0 means one per core.
        #[arg(long, default_value_t = 0)]
        threads: usize,
        /// Continue after a failure.
        #[arg(long)]
        keep_going: bool,
        /// Run only the worlds whose map has followers.
        #[arg(long)]
        followers: bool,
        /// Switch on this mutation of `docs/internals/mutants.md`, to see which seeds find it.
        #[arg(long, value_parser = mutants::parse)]
        mutation: Option<folkmoot_core::mutation::Mutation>,
        #[command(flatten)]
        world: WorldArguments,
    },
    /// Run one seed and print its trace hash.
    Seed {
        /// The seed to run.
        seed: u64,
        /// Print every event.
        #[arg(long)]
        verbose: bool,
        #[command(flatten)]
        world: WorldArguments,
    },
    /// Run worlds with slow disks, and check their progress during the faults.
    SlowDisks(SlowArguments),
    /// Do the same with thin, distant and lossy links, large values and shared pauses.
    SlowLinks(SlowArguments),
    /// Run the scenarios whose name or rule contains a text.
    Scenarios {
        text: String,
        /// Switch on this mutation, to see how they fail.
        #[arg(long, value_parser = mutants::parse)]
        mutation: Option<folkmoot_core::mutation::Mutation>,
    },
    /// Run each seed twice and compare the trace hashes, which must be equal.
    Meta {
        /// Range of seeds, `A..B`, without B.
        #[arg(long, default_value = "0..10", value_parser = parse_range)]
        seeds: std::ops::Range<u64>,
        #[command(flatten)]
        world: WorldArguments,
    },
    /// Run seeds that no earlier run has tried, and print the result.
    Soak {
        /// Longest time to run, in hours.
        #[arg(long, default_value_t = 1.0, value_parser = parse_hours)]
        hours: f64,
        /// Largest number of worlds to run.
        #[arg(long, default_value_t = u64::MAX, hide_default_value = true)]
        worlds: u64,
    },
    /// Switch off each rule in turn, search for a check that fails, and write `docs/internals/mutants.md`.
    Mutants {
        /// Do not write the page, and assume that all scenarios pass without a mutation.
        #[arg(long)]
        check: bool,
        /// Search for these mutations only, and do not write the page.
        names: Vec<String>,
    },
}

#[derive(Args)]
struct SlowArguments {
    /// Range of seeds, `A..B`, without B.
    #[arg(long, default_value = "0..100", value_parser = parse_range)]
    seeds: std::ops::Range<u64>,
    /// Run them again without each remedy, and fail if one gains nothing.
    #[arg(long)]
    remedies: bool,
    /// Print every event.
    #[arg(long)]
    verbose: bool,
}

#[derive(Args, Clone, Copy)]
struct WorldArguments {
    /// Simulated seconds of each world.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Parts of a server that run the kernel's real code.
    #[arg(long, value_enum, default_value_t = LayersArgument::Whole)]
    layers: LayersArgument,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum LayersArgument {
    /// Consensus alone.
    Consensus,
    /// Consensus, and the log on a simulated disk.
    Log,
    /// The whole server.
    Whole,
}

impl WorldArguments {
    fn options(self, verbose: bool) -> Options {
        Options {
            seconds: self.seconds,
            layers: match self.layers {
                LayersArgument::Consensus => Layers::Consensus,
                LayersArgument::Log => Layers::Log,
                LayersArgument::Whole => Layers::Whole,
            },
            verbose,
            guests: None,
        }
    }
}

fn main() -> ExitCode {
    match Cli::parse().command {
        Command::Run {
            seeds,
            threads,
            keep_going,
            followers,
            mutation,
            world,
        } => {
            let seeds = seeds.filter(|seed| !followers || has_followers(*seed));
            if let Some(mutation) = mutation {
                folkmoot_core::mutation::switch_on(mutation);
                // The switch applies to this thread only.
                return run(seeds, 1, keep_going, &world.options(false));
            }
            run(seeds, threads, keep_going, &world.options(false))
        }
        Command::SlowDisks(it) => {
            slowness::run(&slowness::DISKS, &it.seeds, it.remedies, it.verbose)
        }
        Command::SlowLinks(it) => {
            slowness::run(&slowness::LINKS, &it.seeds, it.remedies, it.verbose)
        }
        Command::Scenarios { text, mutation } => {
            if let Some(mutation) = mutation {
                folkmoot_core::mutation::switch_on(mutation);
            }
            run_scenarios(&text)
        }
        Command::Soak { hours, worlds } => soak::run(soak::Length {
            time: Duration::from_secs_f64(hours * 3600.0),
            worlds,
        }),
        Command::Seed {
            seed,
            verbose,
            world,
        } => one(seed, &world.options(verbose)),
        Command::Meta { seeds, world } => meta(seeds, &world.options(false)),
        Command::Mutants { check, names } => mutants::all(&names, !check && names.is_empty()),
    }
}

fn run(
    seeds: impl Iterator<Item = u64> + Clone + Send,
    threads: usize,
    keep_going: bool,
    options: &Options,
) -> ExitCode {
    let threads = match threads {
        0 => std::thread::available_parallelism().map_or(1, usize::from),
        some => some,
    };
    let started = Instant::now();
    let total = seeds.clone().count();
    let (mut seen, mut reached) = (Seen::default(), Reached::default());
    let (mut done, mut failures) = (0_u64, 0_u64);
    run_seeds(seeds, options, threads, |report| {
        done += 1;
        seen.add(&report.seen);
        reached.add(&report.reached);
        eprint!("\r{done} of {total} worlds, {failures} failed ");
        let _ = std::io::stderr().flush();
        if report.violation.is_some() {
            failures += 1;
            print_failure(&report, options);
        }
        keep_going || failures == 0
    });
    let elapsed = started.elapsed().as_secs_f64();
    eprintln!();
    print!("{seen}");
    if options.layers == Layers::Whole {
        print!("{reached}");
    }
    println!(
        "{done} worlds of {} s in {elapsed:.1} s ({:.1} a second), {failures} failed",
        options.seconds,
        done as f64 / elapsed
    );
    exit(failures == 0)
}

fn run_scenarios(text: &str) -> ExitCode {
    let chosen = scenarios::all().filter(|it| it.name.contains(text) || it.rule == text);
    let results = chosen.map(|scenario| {
        let result = (scenario.run)();
        println!(
            "{}: {}",
            scenario.name,
            result.as_ref().err().map_or("holds", String::as_str)
        );
        result.is_ok()
    });
    let results = Vec::from_iter(results);
    if results.is_empty() {
        eprintln!("no scenario has {text:?} in its name, or as its rule");
    }
    exit(!results.is_empty() && !results.contains(&false))
}

fn one(seed: u64, options: &Options) -> ExitCode {
    let report = run_seed(seed, options);
    print!("{}", report.seen);
    println!(
        "seed {seed}: {} events, trace hash {:016x}",
        report.events, report.trace_hash
    );
    if report.violation.is_some() {
        print_failure(&report, options);
    }
    exit(report.violation.is_none())
}

fn meta(seeds: std::ops::Range<u64>, options: &Options) -> ExitCode {
    let mut same = true;
    for seed in seeds {
        let (first, second) = (run_seed(seed, options), run_seed(seed, options));
        println!(
            "seed {seed}: {:016x} {:016x}",
            first.trace_hash, second.trace_hash
        );
        if first != second {
            same = false;
            eprintln!(
                "seed {seed} gave two different traces: something in its world does not depend on the seed"
            );
        }
    }
    exit(same)
}

fn print_failure(report: &Report, options: &Options) {
    if let Some(violation) = &report.violation {
        eprintln!("\nseed {}: {violation}", report.seed);
        eprintln!(
            "reproduce: cargo xtask sim --seed {}{}",
            report.seed,
            arguments(options)
        );
    }
}

/// Returns the options, besides the seed, that reproduce the same world.
fn arguments(options: &Options) -> String {
    let mut text = String::new();
    if options.seconds != 60 {
        text.push_str(&format!(" --seconds {}", options.seconds));
    }
    match options.layers {
        Layers::Consensus => text.push_str(" --layers consensus"),
        Layers::Log => text.push_str(" --layers log"),
        Layers::Whole => {}
    }
    text
}

fn exit(success: bool) -> ExitCode {
    match success {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    }
}

fn parse_hours(text: &str) -> Result<f64, String> {
    let hours = text.parse().ok();
    let hours = hours.filter(|hours| (0.0..=100_000.0).contains(hours));
    hours.ok_or_else(|| format!("{text:?} is not a number of hours"))
}

fn parse_range(text: &str) -> Result<std::ops::Range<u64>, String> {
    let malformed = || format!("{text:?} is not a range such as 0..100");
    let (from, to) = text.split_once("..").ok_or_else(malformed)?;
    let from = from.parse().map_err(|_| malformed())?;
    let to = to.parse().map_err(|_| malformed())?;
    Ok(from..to)
}
