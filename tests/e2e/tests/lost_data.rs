//! Servers that have lost data acknowledge nothing, and the operator learns where the data is.

use std::fs;
use std::process::Command;

use folkmoot_e2e::{Cluster, Process};

use crate::support::rebuild_files;

fn copy(from: &std::path::Path, to: &std::path::Path) {
    let _ = Process::start(Command::new("cp").arg("-a").args([from, to]))
        .end()
        .succeeded();
}

#[test]
fn r21_the_first_server_of_a_grown_cluster_is_set_up_again() {
    let mut cluster = Cluster::init(1);
    let (folder, pristine) = (cluster.server_folder(1), cluster.folder().join("pristine"));
    copy(&folder, &pristine);
    cluster = cluster.start_all();
    for _ in 0..2 {
        cluster.add_server(&["cluster", "add"]);
    }
    cluster.wait_for_voters(&[1, 2, 3]);
    cluster.kill(1);
    cluster.leader_of(2);
    fs::remove_dir_all(&folder).unwrap();
    fs::rename(pristine, &folder).unwrap();

    let again = cluster.run_server(1).end();
    again.failed(2, "data-lost", "its data was lost");
    assert!(!again.stderr.contains("is elected"), "{again}");
    // systemd or a reboot may start it again while the others cannot reach it.
    cluster.kill(2);
    cluster.kill(3);
    cluster
        .run_server(1)
        .end()
        .failed(2, "refused", "its data was lost");
}

#[test]
fn r21_the_files_of_init_start_no_second_cluster_after_an_addition() {
    let mut cluster = Cluster::init(1);
    let originals = cluster.folder().with_file_name("originals");
    copy(&cluster.folder(), &originals);
    cluster = cluster.start_all();
    for _ in 0..2 {
        cluster.add_server(&["cluster", "add", "--authority", originals.to_str().unwrap()]);
    }
    cluster.wait_for_voters(&[1, 2, 3]);
    cluster.cli().run_ok(&["create", "/kept", "1"]);
    cluster.wait_for_agreement();
    (1..=3).for_each(|id| _ = cluster.kill(id));
    fs::remove_dir_all(cluster.server_folder(1)).unwrap();
    fs::rename(originals.join("server-1"), cluster.server_folder(1)).unwrap();

    (1..=3).for_each(|id| cluster.start_server(id));
    cluster.leader();
    cluster.wait_for_agreement();
    assert_eq!(cluster.cli().value("/kept"), "1");
}

#[test]
fn r52_a_data_directory_that_was_rolled_back_does_not_vote() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    let leader = cluster.leader();
    let id = leader % 3 + 1;
    cli.run_ok(&["cluster", "upgrade-check"]);
    let _ = cluster.stop(id);
    let old = cluster.folder().join("old");
    copy(&cluster.data(id), &old);
    cluster.start_server(id);
    cli.run_ok(&["create", "/forgotten", "1"]);
    cli.run_ok(&["cluster", "upgrade-check"]);
    cluster.kill(id);
    fs::remove_dir_all(cluster.data(id)).unwrap();
    fs::rename(old, cluster.data(id)).unwrap();

    let ended = cluster.run_server(id).end();
    ended.failed(2, "copied-data", "folkmoot rebuild");
    cluster
        .run_server(id)
        .end()
        .failed(2, "refused", "an old copy");
    let status = || Process::start(&mut cli.command(&["cluster", "status"])).end();
    let notes = status().stderr;
    assert!(notes.contains("[copied-data"), "{notes}");

    rebuild_files(&cluster, id);
    cluster.start_server(id);
    let server = cluster.process(id);
    server.note("its vote", |line| line.contains("is now: voter"));
    assert_eq!(cluster.cli_of(id).value("/forgotten"), "1");
}

/// A server that has restarted has applied less than one that was left behind.
#[test]
fn the_survivor_with_the_most_is_named() {
    let mut cluster = Cluster::start(5);
    let cli = cluster.cli();
    let leader = cluster.leader();
    let (behind, ahead) = (leader % 5 + 1, (leader + 1) % 5 + 1);
    cluster.wait_for_agreement();
    let _ = cluster.stop(behind);
    cli.run_ok(&["create", "/late"]);
    let (zxid, _) = cluster.wait_for_agreement();
    for id in (1..=5).filter(|id| *id != behind) {
        cluster.kill(id);
    }
    cluster.start_server(behind);
    cluster.start_server(ahead);

    let status = cli.run(&["cluster", "status"]);
    let message = status.error()["message"].to_string();
    let expected = format!("server {ahead} has the most: its log ends at zxid {zxid} ");
    assert!(message.contains(&expected), "{status}");
}
