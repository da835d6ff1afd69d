//! `cargo xtask test`.

use std::process::Command;

use xtask::{GUESTS_BUILT, Result, build_guests, cargo, run};

/// Builds all that the tests need, and returns the command that runs them, even if some fail.
pub(crate) fn prepare(arguments: &[String]) -> Result<Command> {
    build_guests(|_| true)?;
    // The programs that tests start get the same features as the tests.
    run(&mut cargo(&["build", "--workspace", "--all-targets"]))?;
    let nextest = cargo(&["nextest", "--version"]).output();
    let has_nextest = nextest.is_ok_and(|output| output.status.success());
    // Options are those of `cargo test`, and nextest does not have all of them.
    let has_options = arguments.iter().any(|argument| argument.starts_with('-'));
    let mut tests = match has_nextest && !has_options {
        true => {
            // Nextest does not run the examples in comments.
            run(cargo(&["test", "--workspace", "--doc", "--quiet"]).args(arguments))?;
            cargo(&["nextest", "run", "--workspace", "--no-fail-fast"])
        }
        false => cargo(&["test", "--workspace", "--no-fail-fast"]),
    };
    tests.env(GUESTS_BUILT, "1");
    Ok(tests)
}
