//! `folkmoot-sim soak`: runs new seeds on all cores, and prints the result.

use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use folkmoot_sim::{Layers, Options, Reached, run_seeds};

use crate::{exit, print_failure};

/// The end of a soak run: after a time or a number of worlds, whichever comes first.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Length {
    pub(crate) time: Duration,
    pub(crate) worlds: u64,
}

/// Runs new seeds. Fails as soon as a world violates an invariant.
pub(crate) fn run(length: Length) -> ExitCode {
    let options = Options {
        seconds: 60,
        layers: Layers::Whole,
        verbose: false,
        guests: None,
    };
    // A world takes longer than a millisecond, so a later run begins beyond the seeds of this one.
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let first = now.unwrap_or_default().as_secs() * 1000;
    let seeds = first..first.saturating_add(length.worlds);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let (started, mut worlds, mut failed) = (Instant::now(), 0_u64, 0_u64);
    let mut reached = Reached::default();
    run_seeds(seeds, &options, threads, |report| {
        worlds += 1;
        reached.add(&report.reached);
        failed += u64::from(report.violation.is_some());
        print_failure(&report, &options);
        let left = length.time.saturating_sub(started.elapsed());
        let minutes = left.as_secs().div_ceil(60);
        eprint!("\r{worlds} worlds, {failed} failed, {minutes} min left at most ");
        // An interruption of the remaining worlds would hide the failure.
        failed == 0 && !left.is_zero()
    });
    eprintln!();
    print!("{reached}");
    let end = first + worlds;
    let hours = (worlds * options.seconds) as f64 / 3600.0;
    println!("seeds {first}..{end}: {hours:.1} h simulated, {failed} failed");
    exit(failed == 0)
}
