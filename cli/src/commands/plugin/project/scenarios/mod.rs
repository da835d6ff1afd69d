//! Runs the scenarios of a plugin on its component and on the kernel, without a cluster.
//!
//! A scenario is a text file. A line changes something, or is `=>` with the expected result.
//! `docs/extend/plugins.md` describes the lines for each kind of plugin.

mod changes;
mod contract;
mod examples;
mod facts;
mod placement;
mod policy;
mod recipe;
mod replies;
mod uses;

use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use folkmoot_io::text;
use serde::Serialize;

use self::changes::{Changes, Plugin};
pub(super) use self::contract::Findings;
use self::examples::Collector;
pub(super) use self::uses::{Handler, Peak, Share};
use super::component::Examined;
use super::sources::is_left_by_tools;
use crate::failure::{Code, Failure};
use crate::ui::note;

/// The plugin of a scenario, and its surroundings.
trait Stage {
    /// Executes a line, in the session with the given name.
    fn act(&mut self, session: &str, line: &str) -> Result<(), String>;

    /// Compares the present result with the expected one.
    fn check(&mut self, session: &str, expected: &str) -> Result<(), String>;

    /// Fails if the previous line has an error that the scenario has not checked.
    fn require_success(&self) -> Result<(), String> {
        Ok(())
    }
}

/// The result of scenarios that have all passed.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    pub(super) scenarios: usize,
    /// Empty for a policy.
    pub(super) limits: Vec<Peak>,
    pub(super) grants: Vec<Findings>,
}

/// Runs all scenarios in a directory, which need not exist, and checks the operations that grant.
pub(super) fn run(directory: &Path, examined: Examined) -> Result<Report, Failure> {
    let plugin = Rc::new(Plugin::new(examined)?);
    let manifest = &plugin.examined.manifest;
    let start = || Changes::start(&plugin, directory);
    let granting = examples::granting(&manifest.json);
    let mut examples = Vec::new();
    let files = files_in(directory)?;
    for file in &files {
        let text = text::read(file).map_err(|error| Failure::file(file, &error))?;
        let played = play(
            &text,
            &mut Collector::new(start(), &granting, &mut examples),
        );
        played.map_err(|(line, reason)| {
            let text = format!("{}:{line}: {reason}", file.display());
            Code::ScenarioFailed.because(text)
        })?;
        note(format!("{}: ok", file.display()));
    }
    let mut grants = Vec::new();
    for operation in &granting {
        if examples.iter().all(|it| it.operation != operation.name) {
            Collector::new(start(), &granting, &mut examples).guess(operation);
        }
        grants.push(contract::check(&operation.name, &examples, start));
    }
    let declared = manifest.operations.iter().map(|it| it.name.as_str());
    Ok(Report {
        scenarios: files.len(),
        limits: plugin.uses.take().into_peaks(declared),
        grants,
    })
}

fn files_in(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    if !directory.is_dir() {
        return Ok(Vec::new());
    }
    let failed = |error: std::io::Error| Failure::file(directory, &error);
    let files = fs::read_dir(directory)
        .map_err(failed)?
        .map(|entry| Ok(entry?.path()));
    let mut files = files.collect::<Result<Vec<_>, _>>().map_err(failed)?;
    files.sort();
    // Components for `!upgrade` can be beside the scenarios.
    files.retain(|file| file.extension().is_none_or(|ending| ending != "wasm"));
    files.retain(|file| !is_left_by_tools(file));
    Ok(files)
}

/// Divides a line into its first word and the rest.
fn first_word(line: &str) -> (&str, &str) {
    let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    (word, rest.trim())
}

/// Plays a scenario. Returns the number of the line that failed, and the reason.
fn play(text: &str, stage: &mut dyn Stage) -> Result<(), (usize, String)> {
    let (mut checks, mut previous) = (0, 0);
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (word, rest) = first_word(line);
        let (session, line) = match word.strip_suffix(':') {
            Some(name) if is_name(name) && !rest.is_empty() => (name, rest),
            _ => ("", line),
        };
        let played = match line.strip_prefix("=>") {
            Some(expected) => {
                checks += 1;
                stage.check(session, expected.trim())
            }
            None => {
                stage
                    .require_success()
                    .map_err(|reason| (previous, reason))?;
                stage.act(session, line)
            }
        };
        played.map_err(|reason| (number, reason + &text::hint(line)))?;
        previous = number;
    }
    stage
        .require_success()
        .map_err(|reason| (previous, reason))?;
    if checks == 0 {
        let reason = "the scenario checks nothing: add a line with => and the expected result";
        return Err((text.lines().count(), reason.to_owned()));
    }
    Ok(())
}

/// Returns whether the text before a colon is the name of a session, and not a part of JSON.
fn is_name(text: &str) -> bool {
    !text.starts_with("=>") && !text.contains(['{', '"'])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records the checks, which all succeed.
    #[derive(Default)]
    struct Checks(Vec<(String, String)>);

    impl Stage for Checks {
        fn act(&mut self, _session: &str, _line: &str) -> Result<(), String> {
            Ok(())
        }

        fn check(&mut self, session: &str, expected: &str) -> Result<(), String> {
            self.0.push((session.to_owned(), expected.to_owned()));
            Ok(())
        }
    }

    #[test]
    fn sessions_can_have_any_name() {
        let mut checks = Checks::default();
        let text = "bob-2: take {\"amount\": 6}\nbob-2: => too-few\n=> {\"a\": 1}\n";
        assert_eq!(play(text, &mut checks), Ok(()));
        let expected = [("bob-2", "too-few"), ("", "{\"a\": 1}")];
        assert_eq!(
            checks.0,
            expected.map(|(name, text)| (name.into(), text.into()))
        );
    }

    #[test]
    fn tabs_separate_words_like_spaces() {
        let mut checks = Checks::default();
        assert_eq!(play("\tbob:\t=>\t5 \n", &mut checks), Ok(()));
        assert_eq!(checks.0, [("bob".into(), "5".into())]);
        assert_eq!(first_word("take\t{ }"), ("take", "{ }"));
    }

    #[test]
    fn a_scenario_without_checks_fails() {
        let played = play("add {}\n", &mut Checks::default());
        assert!(played.is_err_and(|(line, _)| line == 1));
    }
}
