//! The working tree opens the files of release 88c3e5c3, and runs its command lines, requests and
//! values.

use folkmoot_released::Release;

use crate::contents::{SAME_AUTHORITY, check_restored, check_resumed};
use crate::interfaces::{check_chart, check_script};
use crate::volumes::check_volumes;

fn release() -> Release {
    Release::named("88c3e5c3")
}

#[test]
fn the_files_of_a_cluster_open_whole_and_its_waits_for_data_and_audit_log_continue() {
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

#[test]
fn values_of_the_chart_keep_their_objects() {
    check_chart(&release());
}
