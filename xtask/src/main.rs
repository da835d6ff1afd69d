//! The commands for developing this project, run as `cargo xtask COMMAND`.

mod api;
mod compare;
mod dashboard;
mod evidence;
mod package;
mod release;
mod test;

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};

use xtask::{Result, build_guests, cargo, is_standard, root, run, target_directory};

/// The variable that names a `folkmoot` to use in place of a build.
const PROGRAM: &str = "FOLKMOOT_PROGRAM";

/// The variable that names the `local-cluster` with which tests in other languages start servers.
const LOCAL_CLUSTER: &str = "LOCAL_CLUSTER";

const HELP: &str = "\
Build, test, demonstrate and measure Folkmoot.

Usage: cargo xtask COMMAND [ARGUMENTS]

  demo [--workers N]     Run three servers on loopback, workers that compete for a lock, and faults.
                         With FOLKMOOT_PROGRAM=folkmoot, use the installed binary, and build only the workers
  demo partitions        Show only partitions, in detail, while workers fail and policies change
  demo hot-keys          Show for two minutes how ranges split and merge under a skewed load
  test [--all | --long]  Run every kind of test with few seeds, with nextest if it is installed. --all adds
                         the long tests: many worlds, the mutants and plugin projects. --long runs only these
  test NAME...           Run the tests whose names contain NAME, also long ones, and build only their targets
  dev [ARGUMENTS]        Run `folkmoot dev` with the standard plugins
  dashboard [--scale]    Lint and type-check the dashboard, and test it in chromium. With --scale, time
                         its pages with a million nodes, 10,000 sessions and 100,000 partitions instead
  sim --seed N           Run the simulator with one seed, and print its trace hash
  sim run --seeds 0..50  Run the simulator with other arguments, such as these
  chaos [--runs N]       Run servers and clients on separate hosts under faults of processes, disks and
                         the network, and check the clients' histories; with --alerts, the alerts of a Prometheus
  conformance [CASE]     Run the same cases against the clients of all languages. With --wrong, check
                         that each case fails with a wrong client
  api                    Check that the public crates keep the API of the last release. Without
                         `cargo-semver-checks` in PATH, install it below `target` first
  upgrade [--old FILE]   Upgrade three servers from the last release to the working tree, under load
  compat [SUITES]        Install the test suites of ZooKeeper's clients, and run them against the
                         gateway: kazoo, zk-shell, tooz, tools. `trips [--seeds 0..2]` takes random
                         trees from a real ZooKeeper to Folkmoot and back
  schemathesis [OPTIONS] Install schemathesis, and test a server against its OpenAPI document
  soak [--hours H]       Run the simulator on new seeds, and print the result
  mutants                Remove each rule of the kernel once, find a check that fails, and write
                         `docs/internals/mutants.md`
  compare [ARGUMENTS]    Measure all figures of the page on performance, in about 90 minutes. For the page,
                         it first builds the program of `release`, unless you pass --folkmoot FILE
  bench [ARGUMENTS]      Measure Folkmoot alone, like `compare --alone`
  evidence [CHECK...]    Run the slow checks that have not yet ended on this commit, and print one table.
                         With --table, only print the table, which names all checks
  evidence --repaired CHECK REASON
                         Run a check again that a fault of the machine has failed. The table keeps the reason
  manual                 Build the manual as a site with search in `target/manual`, and check its links.
                         Without `mdbook` in PATH, install it in `target/mdbook` first
  release                Build the fastest `folkmoot`: profile servers under load, and optimise for that
  package [PARTS]        Build the program of `release`, or take --program FILE, and write the packages to
                         `target/package`: tarball, deb, wheel, image, chart, client, maven, npm.
                         With --image NAME, the chart installs that image
  package --check [PARTS]
                         Install each of these packages in a temporary place, and take a lock with it
  kubernetes             Install the image and the chart on a real node, and lose pods and volumes under load.
                         It needs root, and takes --program FILE like `package`
  guests                 Build the plugins as components in `target/guests`
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match execute(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Builds what a command needs. The last program gets the remaining arguments and replaces this
/// process, so that signals reach it directly.
fn execute(arguments: &[String]) -> Result<()> {
    let Some((command, mut arguments)) = arguments.split_first() else {
        print!("{HELP}");
        return Ok(());
    };
    let mut last = match command.as_str() {
        "demo" => {
            let (mut programs, mut demo) = (vec!["demo"], program("demo"));
            if let Some(given) = given_program()? {
                demo.env(PROGRAM, given);
            } else {
                demo.env_remove(PROGRAM);
                programs.push("folkmoot");
            }
            if arguments.iter().any(|argument| argument == "hot-keys") {
                programs.push("sharded-kv");
            }
            run(&mut build(&programs))?;
            demo
        }
        "test" | "evidence" if matches!(arguments, [only] if only == "--help" || only == "-h") => {
            return execute(arguments);
        }
        "test" => return test::execute(arguments),
        "evidence" => return evidence::execute(arguments),
        "dev" => {
            let guests = build_guests(is_standard)?;
            run(&mut build(&["folkmoot"]))?;
            let mut folkmoot = program("folkmoot");
            folkmoot.args(["dev", "--plugins"]).arg(guests);
            folkmoot
        }
        "dashboard" => return dashboard::check(arguments),
        "sim" => {
            run(&mut build(&["folkmoot-sim"]))?;
            let mut simulator = program("folkmoot-sim");
            if let Some((option, others)) = arguments.split_first()
                && option == "--seed"
            {
                simulator.arg("seed");
                arguments = others;
            }
            simulator
        }
        "chaos" => {
            build_guests(|name| ["lock", "counter"].contains(&name))?;
            // The processes of Rust and Python are adapters of the conformance suite.
            run(build(&["folkmoot", "chaos", "conformance"]).arg("--lib"))?;
            program("chaos")
        }
        "conformance" => {
            build_guests(is_recipe)?;
            // The libraries include the native module of the Python client.
            run(build(&["folkmoot", "conformance"]).arg("--lib"))?;
            program("conformance")
        }
        "upgrade" => {
            run(build(&["folkmoot", "upgrade"]).arg("--lib"))?;
            program("upgrade")
        }
        "compat" | "schemathesis" => {
            run(&mut build(&["folkmoot"]))?;
            let mut python = Command::new("python3");
            python.arg(root().join("tests").join(command).join("run.py"));
            python.env(PROGRAM, program("folkmoot").get_program());
            python.env(LOCAL_CLUSTER, local_cluster()?);
            python
        }
        "soak" => cargo(&[
            "run",
            "--release",
            "--package",
            "folkmoot-sim",
            "--",
            "soak",
        ]),
        "mutants" => {
            run(&mut build(&["folkmoot-sim"]))?;
            let mut simulator = program("folkmoot-sim");
            simulator.arg("mutants");
            simulator
        }
        "compare" | "bench" => compare::prepare(command == "bench", arguments)?,
        // Otherwise, `release --help` would start a long build.
        "api" | "release" | "manual" if !arguments.is_empty() => {
            return Err(format!("`{command}` takes no arguments\n\n{HELP}").into());
        }
        "release" => {
            println!("{}", release::build_optimised()?.display());
            return Ok(());
        }
        "api" => return api::check(),
        "manual" => return xtask::manual::build(),
        "package" => return package::execute(arguments),
        "kubernetes" => {
            package::execute(&[arguments, &["image".to_owned(), "chart".to_owned()]].concat())?;
            run(&mut build(&["chaos"]))?;
            arguments = &[];
            let mut chaos = program("chaos");
            chaos.arg("--kubernetes");
            chaos.arg(target_directory().join("package"));
            chaos
        }
        "guests" => {
            println!("{}", build_guests(|_| true)?.display());
            return Ok(());
        }
        "help" | "--help" | "-h" => {
            print!("{HELP}");
            return Ok(());
        }
        unknown => return Err(format!("there is no command {unknown}\n\n{HELP}").into()),
    };
    let error = last.args(arguments).exec();
    Err(format!("{last:?} did not start: {error}").into())
}

/// Returns the file that [`PROGRAM`] names, by its path or as a program in `PATH`.
fn given_program() -> Result<Option<PathBuf>> {
    let Some(name) = std::env::var_os(PROGRAM).filter(|name| !name.is_empty()) else {
        return Ok(None);
    };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let installed = std::env::split_paths(&path).map(|directory| directory.join(&name));
    let mut files = std::iter::once(PathBuf::from(&name)).chain(installed);
    let file = files.find(|file| file.is_file()).ok_or_else(|| {
        format!("{PROGRAM} is {name:?}, which is neither a file nor in PATH: correct or unset it")
    })?;
    Ok(Some(std::path::absolute(file)?))
}

/// Returns the file that [`LOCAL_CLUSTER`] names, or else builds that program.
fn local_cluster() -> Result<PathBuf> {
    if let Some(given) = std::env::var_os(LOCAL_CLUSTER).filter(|path| !path.is_empty()) {
        return Ok(std::path::absolute(given)?);
    }
    run(&mut build(&["local-cluster"]))?;
    Ok(program("local-cluster").get_program().into())
}

/// Returns whether a guest is one of the standard recipes.
fn is_recipe(guest: &str) -> bool {
    is_standard(guest) && !guest.starts_with("policies/")
}

/// Creates a command that builds some programs. With the whole workspace and one small test, their
/// dependencies get the same features as in the tests, and are built only once.
fn build(programs: &[&str]) -> Command {
    let mut build = cargo(&["build", "--workspace", "--test", "repository"]);
    build.args(programs.iter().flat_map(|name| ["--bin", name]));
    build
}

/// Runs a command that must succeed, and returns its standard output.
fn output(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("{command:?} did not start: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout)?),
        false => Err(format!("{command:?} failed ({})", output.status).into()),
    }
}

/// Creates a command for a program that [`build`] has built.
fn program(name: &str) -> Command {
    Command::new(target_directory().join("debug").join(name))
}
