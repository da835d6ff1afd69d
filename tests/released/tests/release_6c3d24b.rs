//! The working tree opens the files of release 6c3d24b, and runs its programs and command lines.

use folkmoot_e2e::{PATIENCE, Process};
use folkmoot_released::{Opened, Release};

use crate::contents::{check_opened, check_restored};
use crate::interfaces::check_script;

fn release() -> Release {
    Release::named("6c3d24b")
}

#[test]
fn the_files_of_a_cluster_open_whole() {
    check_opened(&release());
}

#[test]
fn the_lock_of_the_release_accepts_slashes_after_the_upgrade_that_its_error_names() {
    let opened = Opened::start(&release()).unwrap();
    let cli = opened.cli();
    let lock = ["lock", "/locks/db/migrate", "--", "true"];
    let upgrade = ["mount", "upgrade", "/locks", "lock", "--standard"];
    cli.run(&lock).failed(1, "bad-name", &upgrade.join(" "));
    let holders = cli.children("/locks/holders");
    assert!(!holders.is_empty());
    cli.run_ok(&upgrade);
    cli.run_ok(&lock);
    assert_eq!(cli.children("/locks/holders"), holders);
}

#[test]
fn a_backup_is_restored_whole() {
    check_restored(&release(), "today.backup", &[]);
}

#[test]
fn an_archive_is_restored_whole() {
    check_restored(&release(), "archive", &[]);
}

#[test]
fn command_lines_keep_their_output() {
    check_script(&release(), "commands.txt", 3);
}

#[test]
fn the_client_program_runs() {
    let cluster = release().new_cluster(1).unwrap();
    let mut program = cluster.cli().command_of("client-6c3d24b", &["components"]);
    let ran = Process::start(&mut program).end_within(3 * PATIENCE);
    assert!(ran.succeeded().stdout.ends_with("operations work\n"));
}
