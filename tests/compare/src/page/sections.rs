//! The generated blocks of the page.

use super::builds::{self, INSTALL};
use super::noise::DISTURBING;
use super::plan::PARTS;
use super::record::{Outcome, Part, Record, Update};
use super::summary;
use super::update::home;
use crate::load::Load;
use crate::report::{CPU, FAILED, P99, RATE, THREADS, Values, distinct, table};
use crate::tables::{by_figure, compared, noise, situations};
use crate::{counts, skew, storm};

/// Returns each marker with its text.
pub(super) fn all(record: &Record) -> Vec<(&'static str, String)> {
    let summary = format!(
        "{}\n\n![Throughput of each system](../images/throughput.svg)\n\n\
         ![Latency and costs of each system](../images/costs.svg)",
        summary::page(record)
    );
    let mut conditions = conditions(record);
    conditions.extend(record.part(INSTALL).map(builds::sentence));
    conditions.extend(record.updates.iter().filter_map(|one| later(INSTALL, one)));
    let mut blocks = vec![("summary", summary), ("conditions", conditions)];
    for (name, _, planned) in PARTS.into_iter().filter(|part| part.0 != INSTALL) {
        let missing = Part {
            options: planned.to_owned(),
            ..Part::default()
        };
        let mut text = section(record.part(name).unwrap_or(&missing));
        text.extend(record.updates.iter().filter_map(|one| later(name, one)));
        blocks.push((name, text));
    }
    blocks
}

/// Returns the figures that the page shows for the loads of a part.
pub(super) fn load_figures(part: &str) -> &'static [&'static str] {
    match part {
        "loads" => &[RATE, P99, CPU],
        _ => &[RATE],
    }
}

fn section(part: &Part) -> String {
    let report = &part.shown();
    let tables = match part.name.as_str() {
        "skew" => by_figure(report, &skew::FIGURES),
        "storm" => {
            let [elections, lost, _, time, ..] = storm::FIGURES;
            by_figure(report, &[time, lost, elections])
        }
        name => {
            by_figure(report, load_figures(name))
                + &compared(None, &situations(report))
                + &by_figure(report, &[THREADS])
                + &counts::tables(report)
        }
    };
    let outcome = match part.outcome {
        Outcome::Complete => "",
        Outcome::Failed => "**This part failed**, so samples can be missing.\n",
        Outcome::TimedOut => "**This part failed to end in time**, so samples are missing.\n",
        Outcome::Skipped => {
            "This run has no figures for this part. Use the command to measure it.\n"
        }
    };
    let failed = part.report.series.iter().filter(|one| one.1 == FAILED);
    let failed: Vec<_> = failed
        .map(|one| format!("A measurement of `{}` failed for {}.\n", one.0, one.2))
        .collect();
    format!(
        "```console\n$ cargo xtask compare {}\n```\n\n{tables}{outcome}{}",
        part.options,
        failed.concat()
    )
}

/// Returns the note on a part, or on some of its rows, that a later run has measured.
fn later(part: &str, update: &Update) -> Option<String> {
    let versions = update.versions.join(", ");
    let conditions = format!(
        "Build: {}. Machine: {}. Other programs and machines took {} % of a core.",
        update.build, update.machine, update.noise
    );
    if update.part.as_deref() == Some(part) {
        // Simulations record no versions, and do not depend on the machine.
        if versions.is_empty() {
            return None;
        }
        let subject = match part {
            INSTALL => "This comparison of builds",
            _ => "This part",
        };
        return Some(format!(
            "{subject} was measured separately, with **{versions}**.\n{conditions}\n\n"
        ));
    }
    let tasks = update.tasks.iter().filter(|task| home(task) == Some(part));
    let titles = tasks.map(|task| Load::find(task).map_or_else(|| task.clone(), Load::title));
    let titles = titles.reduce(|all, title| all + "; " + &title)?;
    let outcome = match update.is_complete {
        true => "",
        false => " **That run failed**, so samples can be missing.",
    };
    Some(format!(
        "These rows were measured separately, with **{versions}**: {titles}.{outcome}\n{conditions}\n\n\
         ```console\n$ cargo xtask compare {}\n```\n\n",
        update.options
    ))
}

fn conditions(record: &Record) -> String {
    let parts = || {
        record
            .parts
            .iter()
            .filter(|part| part.outcome != Outcome::Skipped)
    };
    let versions = distinct(parts().flat_map(|part| part.report.versions.clone()));
    let minutes = parts().map(|part| part.seconds).sum::<u32>().div_ceil(60);
    let others = Values::of(parts().map(|part| part.others).collect());
    let disturbed = parts().filter(|part| part.others.max(part.stolen) >= DISTURBING);
    let disturbed = disturbed
        .map(|part| part.name.clone())
        .reduce(|all, name| all + ", " + &name);
    let threshold =
        format!("parts in which other programs or machines took {DISTURBING} % of a core or more");
    let lines = [
        ("versions", versions.join(", ")),
        ("build", record.build.clone()),
        ("machine", record.machine.clone()),
        ("duration", format!("{minutes} minutes")),
        (
            "raw samples",
            "[performance.json](performance.json)".to_owned(),
        ),
        (
            "CPU of other programs during a part, % of a core",
            others.to_string(),
        ),
        (&threshold, disturbed.unwrap_or_else(|| "none".to_owned())),
    ];
    let lines = lines
        .into_iter()
        .map(|(name, value)| vec![name.to_owned(), value]);
    table(
        &["condition", "value"],
        lines.chain(noise(record.report("loads"))).collect(),
    )
}
