//! Backups of a running cluster, and clusters that are restored from them.

#![cfg(test)]

use std::fs;
use std::path::{Path, PathBuf};

use chrono::DateTime;
use folkmoot_e2e::{Cli, Cluster, wait_until};

/// Creates a node, and returns its zxid.
fn next_zxid(cli: &Cli) -> u64 {
    cli.run_ok(&["create", "/next", "x"]);
    let stat = cli.run(&["stat", "/next"]).succeeded().json();
    stat["czxid"].as_u64().expect("a zxid")
}

/// The new cluster has the data, and no zxid of the former one is used again. Sessions of the
/// former cluster expire.
#[test]
fn a_backup_is_restored_to_a_new_cluster() {
    let former = Cluster::start(3);
    let cli = former.cli();
    for number in 0..50 {
        cli.run_ok(&["create", &format!("/kept-{number}"), "value"]);
    }
    let folder = tempfile::tempdir().expect("a temporary directory");
    let file = folder.path().join("today.backup");
    let path = file.to_string_lossy().into_owned();
    // The command finds the other servers, even if it knows only a follower.
    let of_follower = former.cli_of(former.leader() % 3 + 1);
    let created = of_follower.run(&["backup", "create", &path]);
    let created = created.succeeded().json();
    cli.run_ok(&["create", "/after", "the backup"]);
    let verified = cli.run(&["backup", "verify", &path]).succeeded().json();
    assert_eq!(verified["state_hash"], created["state_hash"]);

    let mut damaged = fs::read(&file).expect("the backup");
    let middle = damaged.len() / 2;
    damaged[middle] ^= 1;
    let other = folder.path().join("damaged.backup");
    fs::write(&other, damaged).expect("a file");
    let refused = cli.run(&["backup", "verify", &other.to_string_lossy()]);
    refused.failed(1, "backup-failed", "is damaged");

    let last = next_zxid(&cli);
    drop(former);
    let restored = Cluster::restore_in(folder, 3, &path).start_all();
    let cli = restored.cli();
    assert_eq!(cli.value("/kept-49"), "value");
    let missing = cli.run(&["get", "/after"]);
    assert_ne!(missing.code, Some(0), "{missing}");
    assert!(next_zxid(&cli) > last);
    let resumed = cli.run(&["watch", "/", "--from", &last.to_string()]);
    resumed.failed(1, "compacted", "");
    restored.wait_for_agreement();
    let servers = cli.run(&["ls", "/folkmoot/servers"]).succeeded();
    assert_eq!(
        servers.json()["children"],
        serde_json::json!(["1", "2", "3"])
    );
}

fn only_entry(directory: &Path) -> PathBuf {
    let entries = fs::read_dir(directory).expect("a directory");
    let mut entries: Vec<_> = entries
        .map(|entry| entry.expect("an entry").path())
        .collect();
    assert_eq!(entries.len(), 1, "{entries:?}");
    entries.remove(0)
}

/// Makes a server write regular backups to `backups` in its folder. Returns that folder.
fn keep_backups(cluster: &Cluster, server: u64) -> String {
    cluster.configure(server, |config| {
        let backups = toml::toml! { directory = "backups" };
        config.insert("backups".to_owned(), backups.into());
    });
    let folder = cluster.server_folder(server).join("backups");
    folder.to_string_lossy().into_owned()
}

/// Restores a cluster of one server, and returns how many numbered nodes it has.
fn restored_nodes(backups: &str, options: &[&str]) -> usize {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let restored = Cluster::restore_with(folder, 1, backups, options).start_all();
    let nodes = restored.cli().children("/");
    nodes.iter().filter(|name| name.starts_with("n-")).count()
}

/// Between two backups, the archived log contains every transaction.
#[test]
fn any_moment_can_be_restored() {
    let cluster = Cluster::init(3);
    let backups = keep_backups(&cluster, 2);
    let mut cluster = cluster.start_all();
    let cli = cluster.cli();
    let archived = || {
        let verified = cli.run(&["backup", "verify", &backups]);
        let verified: serde_json::Value = serde_json::from_str(&verified.stdout).ok()?;
        verified["zxid"].as_u64()
    };
    // Only the log contains what follows.
    wait_until("the first backup", archived, String::new);
    let mut created = Vec::new();
    for number in 0..30 {
        let path = format!("/n-{number}");
        cli.run_ok(&["create", &path, "value"]);
        created.push(cli.ask(&["stat", &path]));
        if number == 10 {
            // The server continues the same log after a restart.
            cluster.kill(2);
            cluster.start_server(2);
        }
    }
    let number = |node: usize, field: &str| created[node][field].as_u64().expect("a number");
    let last = number(29, "czxid");
    let complete = || archived().filter(|zxid| *zxid >= last);
    wait_until("the last entry", complete, || format!("{:?}", archived()));
    for id in 1..=3 {
        cluster.kill(id);
    }

    assert_eq!(restored_nodes(&backups, &[]), 30);
    let zxid = number(19, "czxid").to_string();
    assert_eq!(restored_nodes(&backups, &["--to-zxid", &zxid]), 20);
    let millis = i64::try_from(number(14, "ctime_ms")).expect("a time");
    let time = DateTime::from_timestamp_millis(millis).expect("a time");
    let time = time.to_rfc3339();
    assert_eq!(restored_nodes(&backups, &["--to-time", &time]), 15);

    let restore = |option: &str, value: &str| {
        let servers = "1=127.0.0.1:1/2";
        let command = [
            "restore",
            &backups,
            "--servers",
            servers,
            "--out",
            "refused",
        ];
        cli.run(&[&command[..], &[option, value]].concat())
    };
    restore("--to-zxid", "999999999").failed(1, "backup-failed", "ends with zxid");
    // Everything before the damage to a part of the log is left.
    let server = only_entry(Path::new(&backups)).join("server-2");
    let files = fs::read_dir(server).expect("a directory");
    let logs = files.map(|file| file.expect("a file").path());
    let mut logs: Vec<_> = logs
        .filter(|file| file.extension().is_some_and(|of| of == "log"))
        .collect();
    logs.sort();
    let newest = logs.last().expect("a log");
    let mut damaged = fs::read(newest).expect("a log");
    *damaged.last_mut().expect("entries") ^= 1;
    fs::write(newest, damaged).expect("a file");
    let verified = cli.run(&["backup", "verify", &backups]).succeeded().json();
    let zxids = number(0, "czxid")..last;
    assert!(zxids.contains(&verified["zxid"].as_u64().expect("a zxid")));

    // Without the first part, only the backup before it is left.
    fs::remove_file(&logs[0]).expect("a file");
    restore("--to-zxid", &zxid).failed(1, "backup-failed", "lacks some of the transactions");
    let verified = cli.run(&["backup", "verify", &backups]).succeeded().json();
    assert!(verified["zxid"].as_u64() < Some(number(0, "czxid")));
    restore("--to-time", "2020-01-01T00:00:00Z").failed(
        1,
        "backup-failed",
        "no regular backup as old as 2020",
    );
}

#[test]
fn a_server_makes_regular_backups() {
    let cluster = Cluster::init(1);
    keep_backups(&cluster, 1);
    let cluster = cluster.start_all();
    let last_backup = || {
        let status = cluster.cli().run(&["cluster", "status"]).json();
        status[0]["last_backup_ms"].as_u64()
    };
    wait_until("a backup", last_backup, String::new);
    // Several clusters and servers can use the same directory.
    let cluster_folder = only_entry(&cluster.server_folder(1).join("backups"));
    let files = fs::read_dir(cluster_folder.join("server-1")).expect("a directory");
    let mut files = files.map(|file| file.expect("a file").path());
    let file = files.find(|file| file.extension().is_some_and(|of| of == "backup"));
    let file = file.expect("a backup");
    let verified = cluster
        .cli()
        .run(&["backup", "verify", &file.to_string_lossy()]);
    assert_ne!(verified.succeeded().json()["nodes"], 0);
}

/// A cluster that has lost its majority continues as a new one, with the data of one server.
#[test]
fn the_data_of_one_server_is_rescued() {
    let mut former = Cluster::start(3);
    former.cli().run_ok(&["create", "/kept", "value"]);
    former.wait_for_agreement();
    for id in 1..=3 {
        former.kill(id);
    }
    let folder = tempfile::tempdir().expect("a temporary directory");
    let path = folder.path().join("rescued.backup");
    let path = path.to_string_lossy().into_owned();
    let config = former.server_folder(2).join("server.toml");
    let config = config.to_string_lossy();
    let cli = former.cli();
    let rescued = cli.run(&["backup", "rescue", "--config", &config, &path]);
    let rescued = rescued.succeeded();
    assert!(rescued.stderr.contains("may never have been"), "{rescued}");
    let restored = Cluster::restore_in(folder, 1, &path).start_all();
    assert_eq!(restored.cli().value("/kept"), "value");
}

/// Object stores contain backups and the log between them, like directories.
#[test]
fn backups_are_stored_in_s3() {
    let store = tempfile::tempdir().expect("a temporary directory");
    let settings = folkmoot_test_s3::serve(store.path());
    let cluster = Cluster::init(1);
    cluster.configure(1, |config| {
        let backups = toml::toml! { directory = "s3://backups/regular" };
        config.insert("backups".to_owned(), backups.into());
    });
    let cli = settings
        .into_iter()
        .fold(cluster.cli(), |cli, (name, value)| cli.with(name, value));
    let config = cluster.server_folder(1).join("server.toml");
    let server = cli.start(&["server", "--config", &config.to_string_lossy()]);
    server.note("a server that serves clients", |line| {
        line.contains("serves clients")
    });

    let archived = || {
        let verified = cli.run(&["backup", "verify", "s3://backups/regular"]);
        let verified: serde_json::Value = serde_json::from_str(&verified.stdout).ok()?;
        verified["zxid"].as_u64()
    };
    // Only the log contains what follows.
    wait_until("the first backup", archived, String::new);
    let zxids: Vec<_> = (0..5)
        .map(|number| {
            let path = format!("/n-{number}");
            cli.run_ok(&["create", &path, "value"]);
            cli.ask(&["stat", &path])["czxid"].as_u64().expect("a zxid")
        })
        .collect();
    let complete = || archived().filter(|zxid| *zxid >= zxids[4]);
    wait_until("the last entry", complete, String::new);

    let file = "s3://backups/today.backup";
    let created = cli.run(&["backup", "create", file]).succeeded().json();
    let verified = cli.run(&["backup", "verify", file]).succeeded().json();
    assert_eq!(verified["state_hash"], created["state_hash"]);

    let target = zxids[2].to_string();
    let restore = ["restore", "s3://backups/regular", "--to-zxid", &target];
    let new = ["--servers", "1=127.0.0.1:1/2", "--out", "restored"];
    let restored = cli.run(&[restore, new].concat()).succeeded().json();
    assert_eq!(restored["restored_zxid"], zxids[2]);
}
