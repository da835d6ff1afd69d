//! The program that the page measures, and the part that compares it with that of `cargo install`.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use super::record::{Outcome, Part};
use crate::arguments::Arguments;
use crate::released::target_directory;
use crate::report::RATE;
use crate::servers::System;

/// The name of the part whose baseline is the program of `cargo install`.
pub(super) const INSTALL: &str = "install";
const LOADS: [(&str, &str); 3] = [
    ("write-1x1", "single-client writes"),
    ("write-64x1", "concurrent writes"),
    ("local-read-64x1", "local reads"),
];

/// Returns the build beside this program, which has the profile of `cargo install`.
pub(super) fn plain() -> Result<PathBuf> {
    Ok(std::env::current_exe()?.with_file_name("folkmoot"))
}

/// Returns whether both files exist, and have the same bytes.
fn is_same(one: &Path, other: &Path) -> bool {
    matches!([one, other].map(std::fs::read), [Ok(one), Ok(other)] if one == other)
}

/// Returns the words for the measured program.
pub(super) fn describe(arguments: &Arguments) -> Result<&'static str> {
    let (plain, packaged) = (
        plain()?,
        target_directory()?.join("profile-guided/folkmoot"),
    );
    Ok(match &arguments.folkmoot {
        Some(program) if is_same(program, &packaged) => {
            "the packaged program, with profile-guided optimisation (`cargo xtask release`)"
        }
        Some(program) if !is_same(program, &plain) => "a binary selected with `--folkmoot`",
        _ if cfg!(debug_assertions) => "cargo profile `dev`",
        _ => "cargo profile `release`, as for `cargo install`",
    })
}

/// Returns whether the [`plain`] build exists, and is another program than the measured one. Fails if
/// `--save` needs it, and it is missing.
pub(super) fn are_two(arguments: &Arguments, plain: &Path) -> Result<bool> {
    let measured = arguments.folkmoot.as_deref();
    let is_another = measured.is_some_and(|program| !is_same(program, plain));
    ensure!(
        !is_another || plain.is_file() || arguments.save.is_none(),
        "--save needs {} for the part {INSTALL}: run `cargo xtask compare`, which builds it",
        plain.display()
    );
    Ok(is_another && plain.is_file())
}

/// Returns the line on the speed of `cargo install`'s program.
pub(super) fn sentence(part: &Part) -> String {
    if part.has_failed() {
        return "**The comparison with the program of `cargo install` failed.**\n".to_owned();
    }
    if part.outcome == Outcome::Skipped {
        return String::new();
    }
    let systems = [System::Baseline, System::Folkmoot].map(System::name);
    let ratios = |task: &str| part.report.ratios(task, RATE, systems);
    let [single, concurrent, reads] = LOADS.map(|(task, topic)| {
        let percent = (100.0 * (ratios(task).median - 1.0)).round();
        let word = if percent > 0.0 { "higher" } else { "lower" };
        format!("{} % {word} for {topic}", percent.abs())
    });
    format!(
        "With the program of `cargo install`, the rate is {single}, {concurrent} and {reads} (medians of {} pairs).\n",
        ratios(LOADS[0].0).count
    )
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn the_sentence_has_the_median_ratio_of_each_load() {
        let mut part = Part::default();
        assert_eq!(sentence(&part), "");
        for ((task, _), rate) in LOADS.into_iter().zip([88.0, 80.0, 103.0]) {
            part.report.add(task, "Folkmoot", [(RATE, 100.0); 3]);
            let rates = [1.0, rate, 500.0].map(|rate| (RATE, rate));
            part.report.add(task, "baseline", rates);
        }
        part.outcome = Outcome::Complete;
        assert_eq!(
            sentence(&part),
            "With the program of `cargo install`, the rate is 12 % lower for single-client writes, 20 % lower for \
             concurrent writes and 3 % higher for local reads (medians of 3 pairs).\n"
        );
        part.outcome = Outcome::TimedOut;
        assert!(sentence(&part).contains("failed"));
    }

    #[test]
    fn saved_samples_lack_the_part_only_if_both_programs_are_the_same() {
        let directory = tempfile::tempdir().unwrap();
        let [given, plain] = ["given", "plain"].map(|name| directory.path().join(name));
        std::fs::write(&given, "packaged").unwrap();
        let mut arguments = Arguments::parse_from(["compare"]);
        arguments.folkmoot = Some(given);
        assert!(!are_two(&arguments, &plain).unwrap());
        arguments.save = Some("samples.json".into());
        assert!(are_two(&arguments, &plain).is_err());
        for (bytes, expected) in [("packaged", false), ("plain", true)] {
            std::fs::write(&plain, bytes).unwrap();
            assert_eq!(are_two(&arguments, &plain).unwrap(), expected);
        }
    }
}
