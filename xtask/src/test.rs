//! `cargo xtask test`.

use std::process::Command;

use xtask::targets::{self, Kind, Target};
use xtask::{GUESTS_BUILT, Result, build_guests, cargo, run};

use crate::build;

/// The programs that no test starts, except those of their own package.
const TOOLS: [&str; 5] = [
    "chaos",
    "compare",
    "folkmoot-sim",
    "upgrade",
    "write-fixtures",
];

/// Builds what the tests need, and returns the command that runs them, even if some fail.
pub(crate) fn prepare(arguments: &[String]) -> Result<Command> {
    let nextest = cargo(&["nextest", "--version"]).output();
    let has_nextest = nextest.is_ok_and(|output| output.status.success());
    // Options are those of `cargo test`, and nextest does not have all of them.
    let has_options = arguments.iter().any(|argument| argument.starts_with('-'));
    let runner: &[&str] = match has_nextest && !has_options {
        true => &["nextest", "run", "--no-fail-fast"],
        false => &["test", "--no-fail-fast"],
    };
    let all = targets::all()?;
    let names = arguments.iter().take_while(|word| !word.starts_with('-'));
    let has_test = |target: &&Target| names.clone().any(|name| target.has_test(name));
    let selected: Vec<&Target> = all.iter().filter(has_test).collect();
    if selected.is_empty() {
        if names.count() > 0 {
            eprintln!("no source file names such a test, so all packages are built");
        }
        return prepare_all(runner, arguments);
    }
    if selected.iter().any(|target| target.starts_programs()) {
        build_programs(&all, &selected)?;
    }
    let mut commands: Vec<Command> = selected.iter().map(|of| select(runner, of)).collect();
    let (mut last, mut results) = (commands.pop().ok_or("no tests")?, Vec::new());
    for command in &mut commands {
        results.push(run(command.args(arguments)));
    }
    if let Some(error) = results.into_iter().find_map(Result::err) {
        let _ = run(last.args(arguments));
        return Err(error);
    }
    Ok(last)
}

fn prepare_all(runner: &[&str], arguments: &[String]) -> Result<Command> {
    build_guests(|_| true)?;
    // The programs that tests start get the same features as the tests.
    run(&mut cargo(&[
        "build",
        "--workspace",
        "--lib",
        "--bins",
        "--tests",
    ]))?;
    if runner.contains(&"nextest") {
        // Nextest does not run the examples in comments.
        run(cargo(&["test", "--workspace", "--doc", "--quiet"]).args(arguments))?;
    }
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
