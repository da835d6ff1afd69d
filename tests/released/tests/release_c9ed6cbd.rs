//! The working tree opens the files of release c9ed6cbd, and runs its programs, command lines,
//! requests and values.

use std::process::Command;

use folkmoot_conformance::{Program, start_cluster};
use folkmoot_e2e::{PATIENCE, Process};
use folkmoot_proto::reply::STANDARD_MOUNTS;
use folkmoot_released::Release;
use folkmoot_test_needs::{Need, available};

use crate::contents::{SAME_AUTHORITY, check_restored, check_resumed};
use crate::interfaces::{check_chart, check_script};
use crate::programs_52391498::go_program;
use crate::volumes::check_volumes;

fn release() -> Release {
    Release::named("c9ed6cbd")
}

#[test]
fn the_files_of_a_cluster_open_whole_and_its_audit_log_continues() {
    check_resumed(&release());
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
    check_volumes(&release());
}

#[test]
fn command_lines_keep_their_output() {
    check_script(&release(), "commands.txt", 1);
}

#[test]
fn http_requests_keep_their_responses() {
    check_script(&release(), "http.txt", 1);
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
    if available(Need::Python) {
        let program = Program::python("tests/released/c9ed6cbd/python/program.py");
        run(program.command(&folder, &endpoint), "Python");
    }
    if available(Need::Go) {
        let program = go_program("c9ed6cbd");
        run(program.command(&folder, &endpoint), "Go");
    }
    // The last one, because it applies an access document.
    run(cli.command_of("client-c9ed6cbd", &[]), "Rust");
}

#[test]
fn values_of_the_chart_keep_their_objects() {
    check_chart(&release());
}
