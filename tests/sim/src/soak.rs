//! `folkmoot-sim soak`: runs new seeds on all cores and adds the result to `docs/internals/testing.md`.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use folkmoot_sim::{Layers, Options, Report, run_seeds};

/// Smaller seeds belong to the tests.
const FIRST_SEED: u64 = 1_000_000;
/// The beginning of each row in the table of runs; its header begins differently.
const ROW: &str = "| `";

/// The end of a soak run: after a time or a number of worlds, whichever comes first.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Length {
    pub(crate) time: Duration,
    pub(crate) worlds: u64,
}

/// Runs new seeds and records the run. Fails if a world violated an invariant.
pub(crate) fn run(length: Length) -> ExitCode {
    match soak(length) {
        Ok(0) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn soak(length: Length) -> Result<usize, String> {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../docs/internals/testing.md");
    let read = std::fs::read_to_string(&path);
    let page = read.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let former = last_run(&page)?;
    let commit = commit()?;
    let options = Options {
        seconds: 60,
        layers: Layers::Whole,
        verbose: false,
        guests: None,
    };
    let first = former.next_seed;
    let last = first.saturating_add(length.worlds);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let (started, mut worlds, mut failed) = (Instant::now(), 0_u64, Vec::new());
    run_seeds(first..last, &options, threads, |report| {
        worlds += 1;
        if let Some(violation) = &report.violation {
            eprintln!("\nseed {}: {violation}", report.seed);
            failed.push(report);
        }
        let left = length.time.saturating_sub(started.elapsed());
        eprint!(
            "\r{worlds} worlds, {} simulated, {} failed, {} min left at most ",
            hours(worlds * options.seconds),
            failed.len(),
            left.as_secs().div_ceil(60)
        );
        let _ = std::io::stderr().flush();
        !left.is_zero()
    });
    eprintln!();
    failed.sort_by_key(|report| report.seed);
    let run = Run {
        next_seed: first + worlds,
        total_seconds: former.total_seconds + worlds * options.seconds,
    };
    let row = format!(
        "{ROW}{commit}` | {first}..{} | {} | {} | {} |\n",
        run.next_seed,
        hours(worlds * options.seconds),
        failed.len(),
        hours(run.total_seconds)
    );
    let page = with_run(&page, &commit, &row, &failed);
    let written = std::fs::write(&path, page);
    written.map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    print!("added to docs/internals/testing.md: {row}");
    Ok(failed.len())
}

/// The totals after a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Run {
    next_seed: u64,
    total_seconds: u64,
}

/// Returns the totals of the last run on the page.
fn last_run(page: &str) -> Result<Run, String> {
    let Some(row) = page.lines().rfind(|line| line.starts_with(ROW)) else {
        return Ok(Run {
            next_seed: FIRST_SEED,
            total_seconds: 0,
        });
    };
    let cells: Vec<_> = row.split('|').map(str::trim).collect();
    let next_seed = cells.get(2).and_then(|cell| cell.split("..").nth(1));
    let hours = cells.get(5).and_then(|cell| cell.strip_suffix(" h"));
    let read = next_seed.zip(hours).and_then(|(next_seed, hours)| {
        Some(Run {
            next_seed: next_seed.parse().ok()?,
            total_seconds: (hours.parse::<f64>().ok()? * 3600.0).round() as u64,
        })
    });
    read.ok_or_else(|| format!("docs/internals/testing.md has a malformed row: {row}"))
}

/// Returns the page with one more run. Its failures are added at the end, where their causes are to
/// be filled in.
fn with_run(page: &str, commit: &str, row: &str, failed: &[Report]) -> String {
    let mut page = page.trim_end().to_owned();
    for report in failed {
        if let Some(violation) = &report.violation {
            let facts = violation.to_string().replace(['\n', '|'], " ");
            let seed = report.seed;
            page.push_str(&format!("\n- seed {seed} at `{commit}`: {facts}. Open."));
        }
    }
    page.push('\n');
    let rows = page.rfind(&format!("\n{ROW}")).map(|at| at + 1);
    let place = match rows {
        Some(last) => last + page[last..].find('\n').map_or(0, |end| end + 1),
        None => page
            .find("|---|")
            .and_then(|head| Some(head + page[head..].find('\n')? + 1))
            .unwrap_or(page.len()),
    };
    page.insert_str(place, row);
    page
}

/// Returns the commit under test. Uncommitted changes are an error.
fn commit() -> Result<String, String> {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output();
        let output = output.map_err(|error| format!("cannot run git: {error}"))?;
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
            false => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
        }
    };
    let changed = git(&["status", "--porcelain", "--", "*.rs", "*.toml", "*.lock"])?;
    if !changed.is_empty() {
        return Err(format!(
            "commit or stash these changes first, so that the run can name what it tested:\n{changed}"
        ));
    }
    git(&["rev-parse", "--short=10", "HEAD"])
}

fn hours(seconds: u64) -> String {
    format!("{:.1} h", seconds as f64 / 3600.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "# Soak\n\n| commit | seeds |\n|---|---|\n\n## Bugs\n\n- seed 1\n";

    #[test]
    fn a_run_continues_after_the_last_one() {
        let next = last_run(PAGE).expect("a page without runs");
        assert_eq!((next.next_seed, next.total_seconds), (FIRST_SEED, 0));
        let row = "| `abc` | 1000000..1003000 | 50.0 h | 0 | 50.0 h |\n";
        let page = with_run(PAGE, "abc", row, &[]);
        assert!(page.contains(&format!("|---|---|\n{row}\n## Bugs")));
        let next = last_run(&page).expect("a page with a run");
        assert_eq!((next.next_seed, next.total_seconds), (1_003_000, 180_000));
        let second = "| `def` | 1003000..1003060 | 1.0 h | 0 | 51.0 h |\n";
        let page = with_run(&page, "def", second, &[]);
        assert!(page.contains(&format!("{row}{second}\n## Bugs")));
    }
}
