//! Replaces some rows or parts of the page with those of a later run, and keeps the conditions of each.

use anyhow::{Context as _, Result, ensure};

use super::record::{Outcome, Part, Record, Update};
use crate::arguments::{Arguments, COUNTS};
use crate::counts::is_case;
use crate::load::{LOADS, Load};
use crate::report::distinct;

/// The fewest samples of a later run by default. The main loads and the longest writes need this many.
const REPEATS_MIN: u32 = 5;

/// Returns the part that shows a task, if a later run can replace its rows. Other tasks are replaced
/// only with their whole part.
pub(super) fn home(task: &str) -> Option<&'static str> {
    match task {
        "watch" | "subtree" | "txn" | "beside-reads" | "failover" | COUNTS => Some("loads"),
        "idle" | "connections" => Some("clients"),
        "checkpoints" => Some("routers"),
        _ => (is_case(task) || Load::find(task).is_some()).then_some("loads"),
    }
}

/// Returns the options of the later run, without the sizes of the command line.
pub(super) fn planned(arguments: &Arguments) -> Result<String> {
    for name in &arguments.only {
        ensure!(
            home(name).is_some(),
            "--update cannot replace {name}: choose from watch, subtree, txn, beside-reads, failover, counts, idle, \
             connections, checkpoints, {}",
            LOADS.map(Load::id).join(", ")
        );
    }
    let alone = if arguments.alone { "--alone " } else { "" };
    let (only, repeats) = (arguments.only.join(","), arguments.repeats.max(REPEATS_MIN));
    Ok(format!("{alone}--only {only} --repeats {repeats}"))
}

/// Replaces all samples of the tasks in `later`, so that no row compares two runs.
pub(super) fn merge(mut record: Record, mut later: Record) -> Result<Record> {
    let run = later.parts.pop().context("nothing has run")?;
    let tasks = distinct(run.report.series.iter().map(|one| one.0.clone()));
    ensure!(
        !tasks.is_empty(),
        "there are no samples: the page stays as it is"
    );
    for task in &tasks {
        let mut parts = record.parts.iter_mut();
        let part = parts.find(|part| Some(part.name.as_str()) == home(task));
        let part = part.with_context(|| format!("the page has no part for {task}"))?;
        let series = &mut part.report.series;
        let at = series.iter().position(|one| one.0 == *task);
        let mut rest = series.split_off(at.unwrap_or(series.len()));
        rest.retain(|one| one.0 != *task);
        let new = run.report.series.iter().filter(|one| one.0 == *task);
        series.extend(new.cloned().chain(rest));
    }
    forget(&mut record.updates, |task| {
        tasks.iter().any(|one| one == task)
    });
    record.updates.push(Update {
        tasks,
        ..conditions(&later, &run)
    });
    Ok(record)
}

/// Replaces each part that has run in `later`.
pub(super) fn merge_parts(mut record: Record, mut later: Record) -> Result<Record> {
    let mut runs = std::mem::take(&mut later.parts);
    ensure!(
        runs.iter().any(|run| !run.report.series.is_empty()),
        "there are no samples: the page stays as it is"
    );
    runs.retain(|run| run.outcome != Outcome::Skipped);
    for mut run in runs {
        let part = Some(run.name.clone());
        forget(&mut record.updates, |task| home(task) == part.as_deref());
        record.updates.retain(|update| update.part != part);
        record.updates.push(Update {
            part,
            ..conditions(&later, &run)
        });
        // The versions in the parts remain those of the full run, like its build and its machine.
        run.report.versions = record.report(&run.name).versions.clone();
        match record.parts.iter().position(|old| old.name == run.name) {
            Some(at) => record.parts[at] = run,
            None => record.parts.push(run),
        }
    }
    Ok(record)
}

/// Removes the tasks that have newer samples from earlier updates.
fn forget(updates: &mut Vec<Update>, is_replaced: impl Fn(&str) -> bool) {
    for update in updates.iter_mut() {
        update.tasks.retain(|task| !is_replaced(task));
    }
    updates.retain(|update| !update.tasks.is_empty() || update.part.is_some());
}

fn conditions(later: &Record, run: &Part) -> Update {
    Update {
        tasks: Vec::new(),
        part: None,
        options: run.options.clone(),
        is_complete: run.outcome == Outcome::Complete,
        versions: run.report.versions.clone(),
        build: later.build.clone(),
        machine: later.machine.clone(),
        noise: run.others + run.stolen,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::page::{sections, summary};
    use crate::report::RATE;

    fn run(version: &str, samples: &[(&str, &str, f64)]) -> Record {
        let mut part = Part {
            name: "loads".to_owned(),
            ..Part::default()
        };
        part.report.versions.push(version.to_owned());
        for &(task, system, rate) in samples {
            part.report.add(task, system, [(RATE, rate)]);
        }
        Record {
            machine: "2 cores, a model".to_owned(),
            parts: vec![part],
            ..Record::default()
        }
    }

    #[test]
    fn a_later_part_replaces_all_its_rows_and_their_notes() {
        let first = [
            ("write-1x1", "Folkmoot", 1.0),
            ("write-64x1", "Folkmoot", 2.0),
        ];
        let mut record = merge(run("v1", &first), run("v2", &first[..1])).unwrap();
        for (version, rate) in [("v3", 3.0), ("v4", 4.0)] {
            let mut later = run(version, &[("write-1x1", "Folkmoot", rate)]);
            later.parts[0].outcome = Outcome::Complete;
            record = merge_parts(record, later).unwrap();
        }
        let readme = summary::readme(&record);
        assert!(readme.contains("|writes/s, 1 client (1)|4|–|–|\n|writes/s, 64 clients (1)|–|"));
        assert!(readme.contains("(1) A later run on 2 cores of a model: v4."));
        let page: String = sections::all(&record)
            .into_iter()
            .map(|one| one.1)
            .collect();
        let versions = ["v1", "v2", "v3", "v4"];
        assert_eq!(versions.map(|one| page.matches(one).count()), [1, 0, 0, 1]);
    }

    #[test]
    fn each_row_comes_from_one_run_and_has_its_version() {
        let first = [
            ("write-1x1", "Folkmoot", 1.0),
            ("write-1x1", "ZooKeeper", 2.0),
            ("write-64x1", "Folkmoot", 3.0),
        ];
        let mut record = run("v1", &first);
        for (version, rate) in [("v2", 4.0), ("v3", 5.0)] {
            record = merge(record, run(version, &[("write-1x1", "Folkmoot", rate)])).unwrap();
        }
        let readme = summary::readme(&record);
        assert!(readme.contains("|writes/s, 1 client (1)|5|–|–|\n|writes/s, 64 clients|3|"));
        assert!(readme.contains("servers on 2 cores of a model: v1."));
        assert!(readme.contains("(1) A later run on 2 cores of a model: v3."));
        let page: String = sections::all(&record)
            .into_iter()
            .map(|one| one.1)
            .collect();
        assert_eq!(["v2", "v3"].map(|one| page.matches(one).count()), [0, 1]);
    }

    #[test]
    fn a_later_longest_write_has_five_samples() {
        let arguments = Arguments::parse_from(["compare", "--update", "--only", "checkpoints"]);
        assert_eq!(
            planned(&arguments).unwrap(),
            "--only checkpoints --repeats 5"
        );
    }
}
