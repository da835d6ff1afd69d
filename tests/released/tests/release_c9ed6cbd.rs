//! The working tree opens the files of release c9ed6cbd, and runs its programs, command lines,
//! requests and values.

use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

use folkmoot_conformance::{Language, Program, start_cluster};
use folkmoot_e2e::{Address, PATIENCE, Process, wait_until};
use folkmoot_proto::reply::STANDARD_MOUNTS;
use folkmoot_released::auto::Volumes;
use folkmoot_released::{AUDITED, Release, UNUSED, await_verified, chart, script};

use crate::contents::{check_opened, check_restored};

/// The teams keep their certificates in a restored cluster.
const SAME_AUTHORITY: &[&str] = &["--authority", "old"];

fn release() -> Release {
    Release::named("c9ed6cbd")
}

#[test]
fn the_files_of_a_cluster_open_whole_and_its_audit_log_continues() {
    let (opened, last) = check_opened(&release());
    script::check(&release().file("resumed.txt"), &opened.cli()).unwrap();
    let verify = ["audit", "verify", "audit"];
    await_verified(&opened.cli(), &verify, AUDITED, last);
}

#[test]
fn a_backup_is_restored_whole() {
    check_restored(&release(), "today.backup", SAME_AUTHORITY);
}

#[test]
fn an_archive_is_restored_whole() {
    check_restored(&release(), "archive", SAME_AUTHORITY);
}

#[test]
fn a_volume_of_auto_keeps_its_cluster_and_a_waiting_one_joins_it() {
    let home = release().unpack().unwrap();
    let volumes = Volumes::in_home(home.path());
    let [one, two] = [Address::free(), Address::free()];
    let serves = |server: &Process| server.note("its start", |of| of.contains("serves clients"));
    let cli = volumes.cli(one);
    let first = volumes.start(1, one, UNUSED, &[UNUSED]);
    serves(&first);
    assert_eq!(cli.value("/kept"), "value");

    cli.run_ok(&["cluster", "move", "1", &one.to_string()]);
    first.kill();
    let all = [one, two, Address::free()];
    let servers = [(1, one), (2, two)].map(|(volume, at)| volumes.start(volume, at, at, &all));
    assert!(serves(&servers[1]).contains("server 2"));
    let read = || volumes.cli(two).run(&["get", "/kept"]);
    let copied = || read().stdout.contains("value").then_some(());
    wait_until("the node on the second server", copied, || {
        read().to_string()
    });
}

fn check_script(name: &str) {
    let cluster = release().new_cluster(1).unwrap();
    script::check(&release().file(name), &release().operator(&cluster)).unwrap();
}

#[test]
fn command_lines_keep_their_output() {
    check_script("commands.txt");
}

#[test]
fn http_requests_keep_their_responses() {
    check_script("http.txt");
}

/// The programs share a cluster, so that it compiles the recipes only once.
#[test]
fn the_programs_in_rust_python_and_go_run() {
    let cluster = start_cluster(1);
    let cli = cluster.cli();
    for (recipe, path) in STANDARD_MOUNTS {
        cli.run_ok(&["mount", "add", path, recipe, "--timeout", "50"]);
    }
    for group in ["python", "python-aio", "go"] {
        cli.run_ok(&["partition", "create", group, "--ranges", "1"]);
    }
    let run = |mut program: Command, language: &str| {
        let ran = Process::start(&mut program).end_within(3 * PATIENCE);
        let expected = format!("the {language} program works\n");
        assert_eq!(ran.succeeded().stdout, expected);
    };
    let (folder, endpoint) = (cluster.folder(), cluster.endpoint(1));
    if Language::Python.is_installed() {
        let program = Program::python("tests/released/c9ed6cbd/python/program.py");
        run(program.command(&folder, &endpoint), "Python");
    }
    if Language::Go.is_installed() {
        let program = Program::go("tests/released/c9ed6cbd/go", None);
        run(program.command(&folder, &endpoint), "Go");
    }
    // The last one, because it applies an access document.
    run(cli.command_of("client-c9ed6cbd", &[]), "Rust");
}

#[test]
fn values_of_the_chart_keep_their_objects() {
    match Command::new("helm").arg("version").output() {
        Err(error) if error.kind() == ErrorKind::NotFound && std::env::var_os("CI").is_none() => {
            return eprintln!("the chart is not tested: install `helm`");
        }
        output => assert!(output.expect("helm").status.success()),
    }
    let present = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/chart");
    chart::check(&release().file("chart"), &present).unwrap();
}
