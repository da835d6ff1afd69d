//! The page on performance: measures its parts, and writes it from their samples.

mod builds;
mod chart;
mod noise;
mod plan;
mod record;
mod run;
mod sections;
mod summary;
mod update;

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};

pub(crate) use self::plan::part_names;
use self::record::{Outcome, Record};
use crate::arguments::Arguments;
use crate::counts;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// The committed samples.
pub(crate) const SAMPLES: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/reference/performance.json"
);
const PAGE: &str = "docs/reference/performance.md";
const README: &str = "README.md";

/// Measures all parts, those of `--parts` or the rows of `--update`, unless `--render` names their samples, and writes the files.
pub(crate) async fn update(arguments: &Arguments, disk: &Path) -> Result<()> {
    let this = std::env::current_exe()?;
    let target = this.ancestors().nth(2).context("a target directory")?;
    let scratch = target.join(if arguments.trial {
        "compare/trial"
    } else {
        "compare"
    });
    // Reports a missing marker before the long run.
    files(&Record::default())?;
    fs::create_dir_all(&scratch)?;
    let record = match &arguments.render {
        Some(file) => Record::read(file)?,
        None if arguments.update => {
            let (record, planned) = (
                Record::read(Path::new(SAMPLES))?,
                update::planned(arguments)?,
            );
            // A single part has the whole time limit, whatever its expected seconds are.
            let parts = [("update", 30, planned.as_str())];
            let later = run::measure(arguments, &parts, disk, &scratch.join("update.json")).await?;
            update::merge(record, later)?
        }
        None => {
            let mut parts = plan::PARTS.to_vec();
            if !builds::are_two(arguments, &builds::plain()?)? {
                eprintln!(
                    "there is no second build: leaving out the part {}",
                    builds::INSTALL
                );
                parts.retain(|part| part.0 != builds::INSTALL);
            }
            if arguments.parts.is_empty() || arguments.trial {
                run::measure(arguments, &parts, disk, &scratch.join("progress.json")).await?
            } else {
                let record = Record::read(Path::new(SAMPLES))?;
                parts.retain(|part| arguments.parts.iter().any(|name| name == part.0));
                let later =
                    run::measure(arguments, &parts, disk, &scratch.join("update.json")).await?;
                update::merge_parts(record, later)?
            }
        }
    };
    ensure!(
        record
            .parts
            .iter()
            .any(|part| !part.report.series.is_empty()),
        "there are no samples: the page stays as it is"
    );
    if let Some(file) = &arguments.save {
        return save(&record, file);
    }
    let root = if arguments.trial {
        scratch
    } else {
        Path::new(ROOT).canonicalize()?
    };
    for (name, text) in files(&record)? {
        let file = root.join(name);
        fs::create_dir_all(file.parent().unwrap_or(&root))?;
        fs::write(&file, text)?;
        eprintln!("wrote {}", file.display());
    }
    let failed: Vec<_> = record
        .parts
        .iter()
        .filter(|part| part.has_failed())
        .map(|part| part.name.as_str())
        .chain(
            record
                .updates
                .iter()
                .any(|one| !one.is_complete)
                .then_some("update"),
        )
        .collect();
    ensure!(
        failed.is_empty() || arguments.render.is_some(),
        "the page shows failures in these parts: {}",
        failed.join(", ")
    );
    Ok(())
}

/// Writes only the samples, and fails unless they are complete.
fn save(record: &Record, file: &Path) -> Result<()> {
    let partial = file.with_extension("new");
    fs::write(&partial, record.to_json()?)?;
    fs::rename(partial, file)?;
    require_complete(record)?;
    eprintln!("saved the samples of {} parts", record.parts.len());
    Ok(())
}

fn require_complete(record: &Record) -> Result<()> {
    for part in &record.parts {
        let name = &part.name;
        ensure!(!part.has_failed(), "the part {name} has failed");
        ensure!(
            part.outcome != Outcome::Skipped,
            "the part {name} was skipped: raise --minutes"
        );
        ensure!(
            !counts::tables(&part.report).contains(counts::UNAVAILABLE),
            "some counts are {}",
            counts::UNAVAILABLE
        );
    }
    Ok(())
}

/// Returns the paths and contents of all files that depend on the samples.
fn files(record: &Record) -> Result<[(&'static str, String); 5]> {
    let read = |name| fs::read_to_string(Path::new(ROOT).join(name));
    let mut page = read(PAGE)?;
    for (marker, text) in sections::all(record) {
        page = replace(&page, marker, &text).context(PAGE)?;
    }
    let readme = replace(&read(README)?, "speed", &summary::readme(record)).context(README)?;
    Ok([
        ("docs/reference/performance.json", record.to_json()?),
        ("docs/images/throughput.svg", chart::throughput(record)),
        ("docs/images/costs.svg", chart::costs(record)),
        (PAGE, page),
        (README, readme),
    ])
}

/// Replaces the text between two markers.
fn replace(page: &str, marker: &str, text: &str) -> Result<String> {
    let (begin, end) = (format!("<!-- {marker} -->"), format!("<!-- /{marker} -->"));
    let (before, rest) = page
        .split_once(&begin)
        .with_context(|| format!("{begin} is missing"))?;
    let (_, after) = rest
        .split_once(&end)
        .with_context(|| format!("{end} is missing"))?;
    Ok(format!(
        "{before}{begin}\n\n{}\n\n{end}{after}",
        text.trim()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_samples_must_be_complete() {
        let mut record = Record::default();
        record.parts.push(super::record::Part::default());
        for outcome in [Outcome::Skipped, Outcome::TimedOut, Outcome::Complete] {
            record.parts[0].outcome = outcome;
            assert_eq!(
                require_complete(&record).is_ok(),
                outcome == Outcome::Complete
            );
        }
        let report = &mut record.parts[0].report;
        report.add(counts::CASES[0].0, "Folkmoot", [(counts::CPU, 1.0)]);
        assert!(require_complete(&record).is_err());
    }

    #[test]
    fn only_the_text_between_the_markers_is_replaced() {
        let page = "a <!-- x -->old<!-- /x --> b";
        assert_eq!(
            replace(page, "x", "new").unwrap(),
            "a <!-- x -->\n\nnew\n\n<!-- /x --> b"
        );
        assert!(replace(page, "y", "new").is_err());
    }

    #[test]
    fn the_committed_figures_are_those_of_the_samples() {
        for (name, text) in files(&Record::read(Path::new(SAMPLES)).unwrap()).unwrap() {
            let committed = fs::read_to_string(Path::new(ROOT).join(name)).unwrap();
            assert!(
                committed == text,
                "{name} differs: run `cargo xtask compare --render`"
            );
        }
    }
}
