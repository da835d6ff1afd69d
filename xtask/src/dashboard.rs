//! `cargo xtask dashboard`: the checks of the dashboard, which need Node.js and chromium.

use std::process::Command;

use xtask::{Result, cargo, root, run, target_directory};

use crate::{HELP, LOCAL_CLUSTER, PROGRAM, build, given_program, local_cluster};

const TESTS: &str = "tests/dashboard";

pub(crate) fn check(arguments: &[String]) -> Result<()> {
    let (mut build, profile, scripts) = match arguments {
        [] => (build(&["folkmoot"]), "debug", &["lint", "test"][..]),
        [only] if only == "--scale" => {
            let build = cargo(&["build", "--release", "--package", "folkmoot"]);
            (build, "release", &["scale"][..])
        }
        _ => return Err(format!("`dashboard` takes only --scale\n\n{HELP}").into()),
    };
    let program = match given_program()? {
        Some(program) => program,
        None => {
            run(&mut build)?;
            target_directory().join(profile).join("folkmoot")
        }
    };
    let runner = local_cluster()?;
    let npm = |arguments: &[&str]| {
        let mut npm = Command::new("npm");
        npm.args(arguments).current_dir(root().join(TESTS));
        run(npm.env(PROGRAM, &program).env(LOCAL_CLUSTER, &runner))
    };
    npm(&["ci", "--prefer-offline", "--no-audit", "--no-fund"])?;
    scripts.iter().try_for_each(|script| npm(&["run", script]))
}
