//! The working tree runs the programs that were written against release 52391498.

use std::fs;
use std::process::Command;

use folkmoot_conformance::{Program, start_cluster};
use folkmoot_e2e::{Address, PATIENCE, Process};
use folkmoot_released::Release;
use folkmoot_test_needs::{Need, available};
use serde_json::json;

pub(crate) fn run(mut program: Command, name: &str) {
    let ran = Process::start(&mut program).end_within(3 * PATIENCE);
    assert_eq!(
        ran.succeeded().stdout,
        format!("the {name} program works\n")
    );
}

/// Builds the Go program of a release as a user does after an upgrade of the client: `go mod tidy`
/// first raises the module's version of Go to the client's. It changes only a copy of `go.mod`.
pub(crate) fn go_program(commit: &str) -> Program {
    let module = Release::named(commit).file("go");
    let folder = tempfile::tempdir().unwrap();
    let [copy, overlay] = ["go.mod", "overlay.json"].map(|name| folder.path().join(name));
    fs::copy(module.join("go.mod"), &copy).unwrap();
    let mut tidy = Command::new("go");
    tidy.args(["mod", "tidy", "-modfile"]).arg(&copy);
    tidy.envs([("GOPROXY", "off"), ("GOTOOLCHAIN", "local")]);
    let _ = Process::start(tidy.current_dir(&module)).end().succeeded();
    fs::write(&overlay, json!({"Replace": {"go.mod": copy}}).to_string()).unwrap();
    Program::go(module.to_str().unwrap(), Some(&overlay))
}

#[test]
fn the_rust_program_runs() {
    let cluster = start_cluster(1);
    run(cluster.cli().command_of("client-52391498", &[]), "Rust");
}

#[test]
fn the_admin_program_runs() {
    let cluster = start_cluster(1);
    let cli = cluster.cli();
    cli.run_ok(&["mount", "add", "/locks", "lock"]);
    let mut program = cli.command_of("admin-52391498", &[]);
    program
        .arg(cluster.folder())
        .arg(Address::free().to_string());
    run(program, "admin");
}

#[test]
fn the_python_program_runs() {
    if !available(Need::Python) {
        return;
    }
    let program = Program::python("tests/released/52391498/python/program_52391498.py");
    let cluster = start_cluster(1);
    let cli = cluster.cli();
    cli.run_ok(&["mount", "add", "/queues", "queue"]);
    cli.run_ok(&["partition", "create", "python", "--ranges", "1"]);
    run(
        program.command(&cluster.folder(), &cluster.endpoint(1)),
        "Python",
    );
}

#[test]
fn the_go_program_runs() {
    if !available(Need::Go) {
        return;
    }
    let program = go_program("52391498");
    let cluster = start_cluster(1);
    let cli = cluster.cli();
    cli.run_ok(&["partition", "create", "go", "--ranges", "1"]);
    run(
        program.command(&cluster.folder(), &cluster.endpoint(1)),
        "Go",
    );
}
