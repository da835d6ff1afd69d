//! `cargo xtask test`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

use xtask::targets::{self, Kind, Target};
use xtask::{GUESTS_BUILT, Result, build_guests, cargo, run, target_directory};

use crate::build;

/// The programs that no test starts, except those of their own package.
const TOOLS: [&str; 5] = [
    "chaos",
    "compare",
    "folkmoot-sim",
    "upgrade",
    "write-fixtures",
];

/// The part of a test's name that puts it into the second tier.
const LONG: &str = "long::";
/// The variable that names the file in which `tests/needs` records the skipped tests.
const SKIPS: &str = "FOLKMOOT_SKIPS";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tiers {
    Default,
    Long,
    All,
}

/// The tests that the command line selects.
struct Selection<'a> {
    tiers: Tiers,
    names: Vec<&'a str>,
    /// The options of `cargo test`, and after `--` those of the test programs.
    options: Vec<&'a str>,
}

impl<'a> Selection<'a> {
    fn parse(arguments: impl Iterator<Item = &'a str>) -> Result<Self> {
        let (flags, mut names): (Vec<_>, Vec<_>) =
            arguments.partition(|word| ["--all", "--long"].contains(word));
        let first_option = names.iter().position(|word| word.starts_with('-'));
        let options = names.split_off(first_option.unwrap_or(names.len()));
        let tiers = match (flags.as_slice(), names.is_empty()) {
            ([], true) => Tiers::Default,
            ([] | ["--all"], _) => Tiers::All,
            (["--long"], true) => Tiers::Long,
            _ => return Err("pass only one of --all, --long, or names of tests".into()),
        };
        Ok(Self {
            tiers,
            names,
            options,
        })
    }

    /// Returns the last arguments for the runner.
    fn arguments(&self, is_nextest: bool) -> Vec<&str> {
        let mut arguments = self.options.clone();
        if !is_nextest && !arguments.contains(&"--") {
            arguments.push("--");
        }
        match self.tiers {
            Tiers::Default if is_nextest => arguments.extend(["-E", "not test(long::)"]),
            Tiers::Default => arguments.extend(["--skip", LONG]),
            Tiers::Long => arguments.push(LONG),
            Tiers::All => arguments.extend(&self.names),
        }
        arguments
    }
}

/// Builds and runs the tests, even if some fail. Then lists what was skipped.
pub(crate) fn execute(arguments: &[String]) -> Result<()> {
    let selection = Selection::parse(arguments.iter().map(String::as_str))?;
    let mut commands = prepare(&selection)?;
    let file = target_directory().join(format!("skips-{}.txt", std::process::id()));
    fs::create_dir_all(target_directory())?;
    fs::write(&file, "")?;
    let mut passed = true;
    for command in &mut commands {
        passed &= command.env(SKIPS, &file).status()?.success();
    }
    print!(
        "\n{}",
        skipped(&fs::read_to_string(&file)?, selection.tiers)
    );
    fs::remove_file(file)?;
    match passed {
        true => Ok(()),
        false => Err("the tests failed: see the output above".into()),
    }
}

/// Returns the last lines of the output. Each record is a line with a test, a tab and a reason.
fn skipped(records: &str, tiers: Tiers) -> String {
    let mut reasons: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (test, reason) in records.lines().filter_map(|line| line.split_once('\t')) {
        reasons.entry(reason).or_default().insert(test);
    }
    let mut text = String::new();
    for (reason, tests) in reasons {
        text += &format!("Skipped wholly or in part: {reason}\n");
        text.extend(tests.iter().map(|test| format!("    {test}\n")));
    }
    if text.is_empty() {
        text += "No test lacked a tool or a permission.\n";
    }
    if tiers == Tiers::Default {
        text += "Skipped the long tests: `cargo xtask test --all` adds many worlds, the mutants and \
                 plugin projects.\n";
    }
    text
}

/// Builds what the tests need, and returns the commands that run them.
fn prepare(selection: &Selection) -> Result<Vec<Command>> {
    let nextest = cargo(&["nextest", "--version"]).output();
    // Nextest does not have all options of `cargo test`.
    let has_options = matches!(selection.options[..], [] | ["--", "--skip", _]);
    let is_nextest = has_options && nextest.is_ok_and(|output| output.status.success());
    let runner: &[&str] = match is_nextest {
        true => &["nextest", "run", "--no-fail-fast"],
        false => &["test", "--no-fail-fast"],
    };
    let all = targets::all()?;
    let has_test = |target: &&Target| selection.names.iter().any(|name| target.has_test(name));
    let selected: Vec<&Target> = all.iter().filter(has_test).collect();
    if selected.iter().any(|target| target.starts_programs()) {
        build_programs(&all, &selected)?;
    }
    let mut commands: Vec<Command> = selected.iter().map(|of| select(runner, of)).collect();
    if selected.is_empty() {
        if !selection.names.is_empty() {
            eprintln!("no source file names such a test, so all packages are built");
        }
        commands.push(build_all(runner)?);
    }
    for command in &mut commands {
        command.args(selection.arguments(is_nextest));
    }
    if selected.is_empty() && is_nextest && selection.tiers != Tiers::Long {
        // Nextest does not run the examples in comments.
        let mut examples = cargo(&["test", "--workspace", "--doc", "--quiet", "--"]);
        examples.args(&selection.names);
        commands.insert(0, examples);
    }
    Ok(commands)
}

/// Builds the whole workspace, and returns the command that runs its tests.
fn build_all(runner: &[&str]) -> Result<Command> {
    build_guests(|_| true)?;
    // The programs that tests start get the same features as the tests.
    run(cargo(&["build", "--workspace"]).args(["--lib", "--bins", "--tests"]))?;
    let mut tests = cargo(runner);
    tests.arg("--workspace").env(GUESTS_BUILT, "1");
    Ok(tests)
}

/// Builds the guests and the programs for tests with real processes.
fn build_programs(all: &[Target], selected: &[&Target]) -> Result<()> {
    build_guests(|_| true)?;
    let programs = all.iter().filter(|target| target.kind == Kind::Program);
    let programs = programs.map(|program| program.name.as_str());
    let mut build = build(&Vec::from_iter(
        programs.filter(|name| !TOOLS.contains(name)),
    ));
    // The libraries include the native module of the Python client.
    let uses_python =
        |target: &&Target| target.mentions("_native") || target.mentions("folkmoot_conformance");
    if selected.iter().any(uses_python) {
        build.arg("--lib");
    }
    run(&mut build)
}

/// Creates a command that builds and runs the tests of one target. With `--workspace`, its
/// dependencies have the same features as everywhere else, but `--lib` would select all libraries.
fn select(runner: &[&str], target: &Target) -> Command {
    let mut command = cargo(runner);
    match target.kind {
        Kind::Library => command.args(["--package", &target.package, "--lib"]),
        Kind::Program => command.args(["--workspace", "--bin", &target.name]),
        Kind::Tests => command.args(["--workspace", "--test", &target.name]),
    };
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_run_without_flags_and_names_leaves_out_the_second_tier() {
        for (line, is_nextest, expected) in [
            ("", true, Some("-E not test(long::)")),
            ("", false, Some("-- --skip long::")),
            (
                "-- --nocapture",
                false,
                Some("-- --nocapture --skip long::"),
            ),
            ("--all", true, Some("")),
            ("--long", true, Some("long::")),
            ("--quiet --long", false, Some("--quiet -- long::")),
            ("a b", true, Some("a b")),
            ("--all a b --quiet", false, Some("--quiet -- a b")),
            ("--long a", true, None),
            ("--long --all", true, None),
        ] {
            let selection = Selection::parse(line.split_whitespace()).ok();
            let arguments = selection.map(|it| it.arguments(is_nextest).join(" "));
            assert_eq!(arguments.as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn the_last_lines_list_each_skipped_test_once_under_its_reason() {
        assert_eq!(
            skipped("b\tno Go\nc\tno Helm\na\tno Go\nb\tno Go\n", Tiers::All),
            "Skipped wholly or in part: no Go\n    a\n    b\n\
             Skipped wholly or in part: no Helm\n    c\n"
        );
        assert!(skipped("", Tiers::Default).contains("--all"));
    }
}
