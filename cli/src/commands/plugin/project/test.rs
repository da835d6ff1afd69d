//! `folkmoot plugin test`: runs the tests of a project, and reports its limits and its grants.

use std::path::Path;

use clap::Args;

use super::scenarios::{self, Findings, Handler, Peak, Report, Share};
use super::{Directory, Language, component, node, packed, python, unit_tests};
use crate::args::Format;
use crate::failure::{Code, Failure};
use crate::ui::{Output, note};

/// The directory of a project's scenarios.
const SCENARIOS: &str = "scenarios";
/// The measure of CPU time.
const TIME: &str = "microseconds";
/// The shares in percent beyond which an operation's callers can be throttled (rule R7).
const THROTTLED_FROM: [(&str, u64); 2] = [("fuel", 50), (TIME, 30)];

#[derive(Debug, Args)]
pub(crate) struct Test {
    #[command(flatten)]
    project: Directory,
    /// Fail if the recipe's grants do not behave as the client libraries expect. This is the
    /// default, except in projects from releases up to 0.1.2.
    #[arg(long)]
    strict: bool,
}

/// Runs the tests of the language, and then the scenarios.
pub(super) fn run(options: &Test, out: Output) -> Result<(), Failure> {
    let directory = &options.project.directory;
    let language = Language::detect(directory)?;
    match language {
        Language::Rust => {
            packed::unpack_crates(directory)?;
            unit_tests::run(directory)?;
        }
        Language::Python => python::test(directory)?,
        Language::Javascript | Language::Typescript => node::test(directory)?,
    }
    let is_strict = options.strict || is_strict(directory, language)?;
    let scenarios = directory.join(SCENARIOS);
    let tested = component::build(directory)
        .and_then(component::Component::examine)
        .and_then(|examined| scenarios::run(&scenarios, examined));
    let report = match tested {
        // Releases up to 0.1.2 built no component for such a project, and its tests passed.
        Err(failure) if !is_strict && !scenarios.is_dir() => {
            note(format!("warning: the component was not tested: {failure}"));
            Report::default()
        }
        tested => tested?,
    };
    print_limits(&report.limits, out)?;
    judge_grants(&report.grants, is_strict)?;
    out.print("all tests passed", &report)
}

/// Returns whether a project is newer than the check of grants, so that a breach can fail its tests.
fn is_strict(project: &Path, language: Language) -> Result<bool, Failure> {
    match language {
        Language::Rust => {
            let manifest = folkmoot_io::text::read(&project.join("Cargo.toml"));
            let manifest = manifest.unwrap_or_default().parse::<toml::Table>();
            let manifest = toml::Value::Table(manifest.unwrap_or_default());
            let mut keys = ["package", "metadata", "folkmoot", "strict"].into_iter();
            let strict = keys.try_fold(&manifest, |table, key| table.get(key));
            Ok(strict.and_then(toml::Value::as_bool) == Some(true))
        }
        Language::Python => python::is_sdk_project(project),
        Language::Javascript | Language::Typescript => node::is_sdk_project(project),
    }
}

fn print_limits(peaks: &[Peak], out: Output) -> Result<(), Failure> {
    for warning in peaks.iter().flat_map(warnings) {
        note(warning);
    }
    if peaks.is_empty() || out.format != Format::Text {
        return Ok(());
    }
    let measures = peaks.iter().map(|peak| &peak.budget);
    let measures = measures.max_by_key(|budget| budget.len());
    let measures = measures.into_iter().flatten().map(|share| {
        let measure = share.highest.measure.as_str();
        if measure == TIME { "time" } else { measure }.to_uppercase()
    });
    let measures = Vec::from_iter(measures);
    let mut headings = vec!["OPERATION", "CALLS"];
    headings.extend(measures.iter().map(String::as_str));
    let rows = Vec::from_iter(peaks.iter().map(|peak| {
        let mut row = vec![peak.handler.to_string(), peak.calls.to_string()];
        row.extend(peak.budget.iter().map(|it| format!("{} %", it.percent)));
        row.resize(headings.len(), "-".to_owned());
        row
    }));
    out.text(["the highest share of each limit:"])?;
    out.text_table(&headings, &rows)?;
    if cfg!(debug_assertions) {
        note("this is a debug build of folkmoot, so the times are too high");
    }
    Ok(())
}

/// Returns the warnings about a handler that was never called, or that uses too much.
fn warnings(peak: &Peak) -> Vec<String> {
    let handler = &peak.handler;
    if peak.calls == 0 {
        return vec![format!("{handler} was not measured: call it in a scenario")];
    }
    let warnings = peak.budget.iter().filter_map(|share| {
        let consequence = consequence(handler, share)?;
        let (used, measure) = (share.highest.used, &share.highest.measure);
        Some(format!(
            "warning: a call of {handler} used {used} {measure}: {consequence}"
        ))
    });
    warnings.collect()
}

/// Returns what a server does about such a call. A scenario has no time limit, so it can pass with a
/// call that a server would stop.
fn consequence(handler: &Handler, share: &Share) -> Option<&'static str> {
    if share.percent > 100 {
        return Some("on a server, such a call fails with a plugin fault");
    }
    let is_beyond =
        |(measure, most): (&str, u64)| share.highest.measure == measure && share.percent > most;
    let has_callers = matches!(handler, Handler::Operation(_));
    let is_throttled = has_callers && THROTTLED_FROM.into_iter().any(is_beyond);
    is_throttled.then_some("frequent such calls are throttled")
}

fn judge_grants(grants: &[Findings], is_strict: bool) -> Result<(), Failure> {
    let mut breaches = Vec::new();
    for findings in grants {
        let operation = &findings.operation;
        for warning in &findings.warnings {
            note(format!(
                "warning: {operation} declares `grants`, but {warning}"
            ));
        }
        if findings.breaches.is_empty() && findings.warnings.is_empty() {
            note(format!("{operation} keeps the contract of a grant"));
        }
        let own = findings.breaches.iter();
        breaches.extend(own.map(|it| format!("{operation} breaks the contract of a grant: {it}")));
    }
    if is_strict && !breaches.is_empty() {
        return Err(Code::ScenarioFailed.because(breaches.join("; ")));
    }
    for breach in breaches {
        note(format!("warning: {breach}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::replacement::BudgetUse;

    use super::*;

    #[test]
    fn a_handler_beyond_its_time_is_warned_of_a_fault() {
        let warned = |handler, percent: u64| {
            let highest = BudgetUse::new(TIME, percent * 100, 10_000);
            let peak = Peak {
                handler,
                calls: 1,
                budget: vec![Share { highest, percent }],
            };
            warnings(&peak).concat()
        };
        let operation = || Handler::Operation("release".to_owned());
        assert_eq!(warned(operation(), 30), "");
        assert!(warned(operation(), 31).ends_with("throttled"));
        assert!(warned(operation(), 101).ends_with("plugin fault"));
        assert_eq!(warned(Handler::Event("timer"), 100), "");
        assert!(warned(Handler::Event("timer"), 101).ends_with("plugin fault"));
    }

    /// `plugin test` would build the example a second time.
    #[test]
    fn the_scenarios_of_once_per_period_pass_and_are_measured() {
        let example = "examples/once-per-period";
        let guests = xtask::build_guests(|guest| guest == example).unwrap();
        let built = component::Component::read(&guests.join(format!("{example}.wasm")));
        let directory = xtask::root().join(example).join(SCENARIOS);
        let report = scenarios::run(&directory, built.unwrap().examine().unwrap()).unwrap();
        assert_eq!(report.scenarios, 2);
        assert_eq!(judge_grants(&report.grants, true), Ok(()));
        for handler in ["acquire", "release", "status", "(event timer)"] {
            let mut peaks = report.limits.iter();
            let peak = peaks.find(|it| it.handler.to_string() == handler).unwrap();
            let limits = Vec::from_iter(peak.budget.iter().map(|it| it.highest.limit));
            assert_eq!(limits[..3], [10_000_000, 10_000, 1_000], "{peak:?}");
            assert!(peak.budget[0].percent > 0, "{peak:?}");
        }
    }

    #[test]
    fn a_breach_fails_only_a_new_project() {
        let broken = [Findings {
            breaches: ["it waits".to_owned()].into(),
            ..Findings::default()
        }];
        let project = tempfile::tempdir().unwrap();
        let template = packed::template("rust").find(|(name, _)| *name == "Cargo.toml");
        for (manifest, passes) in [(template.unwrap().1, false), ("[package]", true)] {
            std::fs::write(project.path().join("Cargo.toml"), manifest).unwrap();
            let is_strict = is_strict(project.path(), Language::Rust).unwrap();
            assert_eq!(judge_grants(&broken, is_strict).is_ok(), passes);
        }
    }
}
