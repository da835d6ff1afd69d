//! `cargo xtask compare` and `bench`: builds the benchmark, and the programs that it measures.

use std::process::{Command, Stdio};

use xtask::{Result, build_guests, cargo, run, target_directory};

use crate::{is_recipe, release};

/// The options with which `compare` measures nothing for the page, unless it also has `--update`.
const NOT_FOR_THE_PAGE: [&str; 6] = [
    "--only",
    "--alone",
    "--trial",
    "--render",
    "--answers",
    "--zones",
];

/// Returns the command to which the caller adds `arguments`.
pub(crate) fn prepare(is_alone: bool, arguments: &[String]) -> Result<Command> {
    let alone = is_alone.then_some("--alone");
    let all = Vec::from_iter(
        alone
            .into_iter()
            .chain(arguments.iter().map(String::as_str)),
    );
    build_guests(|guest| {
        is_recipe(guest) || matches!(guest, "for-tests/hostile" | "policies/sticky-balanced")
    })?;
    run(&mut build(needs_plain_program(&all)))?;
    let file = target_directory().join("release/compare");
    let mut compare = Command::new(&file);
    compare.args(alone);
    if needs_packaged_program(&all) {
        // With `--help` last, it only reads the options. So a typing error fails before the long build.
        let mut help = Command::new(&file);
        run(help.args(&all).arg("--help").stdout(Stdio::null()))?;
        compare.arg("--folkmoot").arg(release::build_optimised()?);
    }
    Ok(compare)
}

/// Creates the command that builds the benchmark, with the profile of `cargo install`.
pub(crate) fn build(with_folkmoot: bool) -> Command {
    let mut build = cargo(&["build", "--release", "--package", "folkmoot-compare"]);
    if with_folkmoot {
        build.args(["--package", "folkmoot"]);
    }
    // Without this compiler, etcd's client cannot be built, and etcd is skipped.
    if Command::new("protoc").arg("--version").output().is_ok() {
        build.args(["--features", "folkmoot-compare/etcd"]);
    }
    build
}

/// Returns whether a run measures the program of `cargo install`. The page and its trial compare a given
/// program with that one.
fn needs_plain_program(arguments: &[&str]) -> bool {
    !has(arguments, "--folkmoot") || has(arguments, "--trial") || is_for_the_page(arguments)
}

fn needs_packaged_program(arguments: &[&str]) -> bool {
    !has(arguments, "--folkmoot") && is_for_the_page(arguments)
}

fn is_for_the_page(arguments: &[&str]) -> bool {
    let has_any = |options: &[&str]| options.iter().any(|option| has(arguments, option));
    !has_any(&["--help", "-h"]) && (has(arguments, "--update") || !has_any(&NOT_FOR_THE_PAGE))
}

fn has(arguments: &[&str], option: &str) -> bool {
    let mut names = arguments.iter().filter_map(|it| it.split('=').next());
    names.any(|name| name == option)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_runs_for_the_page_build_the_packaged_program() {
        for (line, expected) in [
            ("", true),
            ("--minutes 70 --save samples.json", true),
            ("--only write --update", true),
            ("--only write", false),
            ("--only=write", false),
            ("--alone", false),
            ("--trial", false),
            ("--render", false),
            ("--answers 10", false),
            ("--zones", false),
            ("--folkmoot=other", false),
            ("--only write --update --folkmoot other", false),
            ("--help", false),
            ("--update -h", false),
        ] {
            let arguments = Vec::from_iter(line.split_whitespace());
            assert_eq!(needs_packaged_program(&arguments), expected, "{line}");
        }
    }

    #[test]
    fn the_page_needs_the_plain_program_beside_a_given_one() {
        for (line, expected) in [
            ("--only write", true),
            ("--folkmoot other", true),
            ("--folkmoot other --save samples.json", true),
            ("--folkmoot other --trial", true),
            ("--folkmoot other --only write", false),
        ] {
            let arguments = Vec::from_iter(line.split_whitespace());
            assert_eq!(needs_plain_program(&arguments), expected, "{line}");
        }
    }
}
