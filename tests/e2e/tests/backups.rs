//! Backups of a running cluster, and clusters that are restored from them.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use chrono::DateTime;
use folkmoot_e2e::{Cli, Cluster, Ran, wait_until};

use crate::support::wait_for_archive;

/// Creates a node, and returns its zxid.
fn next_zxid(cli: &Cli) -> u64 {
    cli.run_ok(&["create", "/next", "x"]);
    let stat = cli.run(&["stat", "/next"]).succeeded().json();
    stat["czxid"].as_u64().expect("a zxid")
}

/// Returns the time in the output of `backup verify`.
fn verified_ms(verified: &serde_json::Value) -> u64 {
    let time = DateTime::parse_from_rfc3339(verified["time"].as_str().expect("a time"));
    time.expect("RFC 3339").timestamp_millis().unsigned_abs()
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
    assert_eq!(
        verified_ms(&verified),
        cli.ask(&["stat", "/kept-49"])["ctime_ms"]
    );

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

/// Returns everything below a directory, with its inode, its time of change and its mode.
fn files_in(directory: &Path) -> BTreeMap<PathBuf, (u64, i64, u32)> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        // A running server renames its files.
        let Ok(file) = fs::metadata(&path) else {
            continue;
        };
        if file.is_dir() {
            files.append(&mut files_in(&path));
        }
        files.insert(path, (file.ino(), file.ctime_nsec(), file.mode() & 0o777));
    }
    files
}

fn assert_private(directory: &Path) {
    for (path, (.., mode)) in files_in(directory) {
        assert_eq!(mode & 0o077, 0, "{}", path.display());
    }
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

/// Runs `folkmoot restore` for a cluster that is never started.
fn restore_files(cli: &Cli, backup: &str, out: &str, options: &[&str]) -> Ran {
    let new = ["--servers", "1=127.0.0.1:1/2", "--out", out];
    cli.run(&[&["restore", backup], &new[..], options].concat())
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
    // Only the log contains what follows.
    wait_for_archive(&cli, &backups, 0);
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
    wait_for_archive(&cli, &backups, last);
    assert!(verified_ms(&cli.ask(&["backup", "verify", &backups])) >= number(29, "ctime_ms"));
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

    let restore = |options: &[&str]| restore_files(&cli, &backups, "other", options);
    for beyond in [
        ["--to-zxid", "999999999"],
        ["--to-time", "2100-01-01T00:00:00Z"],
    ] {
        restore(&beyond).failed(1, "backup-failed", "ends with zxid");
    }
    let files = files_in(Path::new(&backups)).into_keys();
    let logs: Vec<_> = files
        .filter(|file| file.extension().is_some_and(|found| found == "log"))
        .collect();
    let newest = logs.last().expect("a log");
    let mut damaged = fs::read(newest).expect("a log");
    *damaged.last_mut().expect("entries") ^= 1;
    fs::write(newest, damaged).expect("a file");
    let verify = || cli.run(&["backup", "verify", &backups]);
    verify().failed(1, "backup-failed", &newest.to_string_lossy());
    restore(&[]).failed(1, "backup-failed", "--accept-loss");
    let notes = restore_files(&cli, &backups, "early", &["--to-zxid", &zxid]).stderr;
    assert!(notes.contains("timeouts are unknown"), "{notes}");

    // Without the log, only the backup before it is left.
    for log in &logs[..logs.len() - 1] {
        fs::remove_file(log).expect("a file");
    }
    verify().failed(1, "backup-failed", "lacks the entries");
    restore(&["--to-zxid", &zxid]).failed(1, "backup-failed", "lacks some of the transactions");
    restore(&["--to-time", "2020-01-01T00:00:00Z"]).failed(
        1,
        "backup-failed",
        "no regular backup as old as 2020",
    );
    let accepted = restore(&["--accept-loss"]).succeeded();
    assert!(accepted.stderr.contains("lacks some"), "{accepted}");
    assert!(accepted.json()["restored_zxid"].as_u64() < Some(last));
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
    let file = files.find(|file| file.extension().is_some_and(|found| found == "backup"));
    let file = file.expect("a backup");
    let verified = cluster
        .cli()
        .run(&["backup", "verify", &file.to_string_lossy()]);
    assert_ne!(verified.succeeded().json()["nodes"], 0);
    let backups = cluster.server_folder(1).join("backups");
    let url = format!("file://{}/today.backup", backups.display());
    cluster.cli().run_ok(&["backup", "create", &url]);
    assert!(backups.join("today.backup").exists());
    assert_private(&backups);

    // A place that has lost its files gets another backup.
    fs::rename(&backups, backups.with_extension("lost")).expect("a directory");
    let zxid = next_zxid(&cluster.cli());
    wait_for_archive(&cluster.cli(), &backups.to_string_lossy(), zxid);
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
    let before = files_in(&former.server_folder(2));
    let rescued = rescue(&former, 2, &path).succeeded();
    assert!(rescued.stderr.contains("may never have been"), "{rescued}");
    assert!(rescued.json()["last_term"].as_u64() > Some(0), "{rescued}");
    assert_eq!(files_in(&former.server_folder(2)), before);
    assert_eq!(only_entry(folder.path()), Path::new(&path));
    assert_private(folder.path());
    let restored = Cluster::restore_in(folder, 1, &path).start_all();
    assert_eq!(restored.cli().value("/kept"), "value");
}

fn rescue(cluster: &Cluster, server: u64, file: &str) -> Ran {
    let config = cluster.config(server).display().to_string();
    let rescue = ["backup", "rescue", "--config", &config, file];
    cluster.cli().run(&rescue)
}

#[test]
fn the_only_server_is_rescued_up_to_the_damage_in_its_log() {
    let mut cluster = Cluster::start(1);
    let create = |path, value| cluster.cli().ask(&["create", path, value])["zxid"].as_u64();
    let kept = create("/kept", "value");
    let lost = create("/lost", "the damaged value");
    create("/later", "value");
    rescue(&cluster, 1, "rescued.backup").failed(2, "configuration", "in use");
    cluster.kill(1);
    for segment in files_in(&cluster.data(1).join("log")).into_keys() {
        let mut content = fs::read(&segment).expect("a segment");
        let mut places = content.windows(17).take(1 << 20);
        if let Some(place) = places.position(|bytes| bytes == b"the damaged value") {
            content[place] ^= 1;
            fs::write(segment, content).expect("a segment");
        }
    }
    let rescued = rescue(&cluster, 1, "rescued.backup").succeeded();
    assert!(rescued.stderr.contains("the log is damaged"), "{rescued}");
    assert!((kept..lost).contains(&rescued.json()["zxid"].as_u64()));
}

/// Returns a directory with a backup that has the node `/kept`, and the path of that backup.
fn small_backup() -> (tempfile::TempDir, String) {
    let cluster = Cluster::start(1);
    cluster.cli().run_ok(&["create", "/kept", "value"]);
    let folder = tempfile::tempdir().expect("a temporary directory");
    let path = folder.path().join("small.backup");
    let path = path.to_string_lossy().into_owned();
    cluster.cli().run_ok(&["backup", "create", &path]);
    (folder, path)
}

/// Rule R21: each start from the files of a restore is a new incarnation.
#[test]
fn r21_the_files_of_a_restore_contain_no_incarnation() {
    let (folder, path) = small_backup();
    let cluster = Cluster::restore_in(folder, 3, &path);
    let own = cluster.server_folder(1);
    let handed_out = files_in(&own).into_keys().map(|path| {
        let content = path.is_file().then(|| fs::read(&path).expect("a file"));
        (path, content)
    });
    let handed_out: Vec<_> = handed_out.collect();
    let mut cluster = cluster.start_all();
    cluster.wait_for_agreement();
    cluster.kill(1);
    let incarnation = || {
        let identity = fs::read(own.join("data/identity.json")).ok()?;
        let identity: serde_json::Value = serde_json::from_slice(&identity).ok()?;
        identity.get("incarnation").cloned()
    };
    let first = incarnation().expect("an incarnation");
    fs::remove_dir_all(&own).expect("a directory");
    fs::create_dir(&own).expect("a directory");
    for (path, content) in handed_out {
        match content {
            Some(content) => fs::write(path, content).expect("a file"),
            None => fs::create_dir(path).expect("a directory"),
        }
    }
    let _server = cluster.run_server(1);
    assert_ne!(
        wait_until("an incarnation", incarnation, String::new),
        first
    );
}

#[test]
fn a_restored_server_never_begins_without_its_state() {
    let (folder, path) = small_backup();
    let cluster = Cluster::restore_with(folder, 1, &path, &["--segment-bytes", "8388608"]);
    let state = cluster.server_folder(1).join("restored.backup");
    let content = fs::read(&state).expect("the state");
    let rescued = rescue(&cluster, 1, "rescued.backup").succeeded();
    assert!(rescued.json()["zxid"].as_u64() > Some(1 << 36));
    let refused = |reason: &str| {
        let ended = cluster.run_server(1).end();
        let is_named = ended.stderr.contains("restored.backup") && ended.stderr.contains(reason);
        assert!(ended.code != Some(0) && is_named, "{ended}");
    };
    fs::remove_file(&state).expect("the state");
    refused("No such file");
    fs::copy(&path, &state).expect("a file");
    refused("another bootstrap file");
    fs::write(&state, &content[..content.len() / 2]).expect("a file");
    refused("is damaged");

    // A first start that was interrupted has left files.
    fs::write(&state, content).expect("a file");
    fs::create_dir_all(cluster.data(1).join("checkpoint")).expect("a directory");
    fs::write(cluster.data(1).join("checkpoint/current"), "torn").expect("a file");
    let mut cluster = cluster.start_all();
    cluster.cli().run_ok(&["set", "/kept", "changed"]);
    cluster.kill(1);
    fs::remove_file(&state).expect("the state");
    cluster.start_server(1);
    cluster.leader();
    assert_eq!(cluster.cli().value("/kept"), "changed");
}

/// Rule R47. A first zxid from the future has the effect of a clock that was ahead.
#[test]
fn r47_each_restore_begins_beyond_the_earlier_ones() {
    let (folder, path) = small_backup();
    let cli = Cli::at_home(folder.path());
    let restore = |file: &str, out: &str, options: &[&str]| {
        let restored = restore_files(&cli, file, out, options).succeeded().json();
        restored["zxid"].as_u64().expect("a zxid")
    };
    let future = 1_u64 << 52;
    let first = restore(&path, "first", &["--after-zxid", &future.to_string()]);
    assert!(first > future);
    let second = restore(&path, "second", &[]);
    assert!(second >= first + (1 << 36));
    let third = restore("second/server-1/restored.backup", "third", &[]);
    assert!(third >= second + (1 << 36));
    assert!(restore(&path, "fourth", &["--authority", "third"]) >= third + (1 << 36));
}

/// One machine is lost, and the operator overlooks that the other two still serve.
#[test]
fn a_restore_beside_the_running_cluster_is_refused_and_then_a_problem() {
    let mut former = Cluster::start(3);
    let cli = former.cli();
    cli.run_ok(&["backup", "create", "saved"]);
    former.kill(1);
    former.leader_of(2);
    let bootstrap = fs::read(former.folder().join("bootstrap.json")).expect("a file");
    let bootstrap: serde_json::Value = serde_json::from_slice(&bootstrap).expect("JSON");
    let address = |key: &str| bootstrap["servers"][0][key].as_str().expect("an address");
    let (_, port) = address("client_address").rsplit_once(':').expect("a port");
    let servers = format!("1={}/{port}", address("peer_address"));
    let restore = |options: &[&str]| {
        let command = ["restore", "saved", "--servers", &servers, "--out", "new"];
        cli.run(&[&command, options].concat())
    };
    let new = former.folder().with_file_name("new");
    for options in [&["--authority", "cluster"][..], &[]] {
        restore(options).failed(1, "backup-failed", "still has a leader");
        assert!(!new.exists());
    }
    let rehearsal = restore_files(&cli, "saved", "rehearsal", &[]).succeeded();
    assert!(rehearsal.stderr.contains("has a leader"), "{rehearsal}");

    let _ = restore(&["--authority", "cluster", "--beside-running-cluster"]).succeeded();
    fs::remove_dir_all(former.server_folder(1)).expect("a directory");
    fs::rename(new.join("server-1"), former.server_folder(1)).expect("a directory");
    former.start_server(1);
    let status = || cli.run(&["cluster", "status", "--context", "new/context.toml"]);
    let wait_for_problem = |is_present: bool| {
        let find = || {
            let servers: serde_json::Value = serde_json::from_str(&status().stdout).ok()?;
            let mut problems = servers[0]["problems"].as_array()?.iter();
            let found =
                problems.any(|it| it["code"] == "other-cluster" && it["present"] == is_present);
            found.then_some(())
        };
        wait_until("the problem", find, || status().to_string());
    };
    wait_for_problem(true);
    former.kill(2);
    former.kill(3);
    wait_for_problem(false);
}

#[test]
fn a_restore_without_an_authority_warns_of_the_cluster_of_an_earlier_restore() {
    let mut former = Cluster::start(1);
    let saved = former.folder().with_file_name("saved");
    let saved = saved.to_str().expect("a path");
    former.cli().run_ok(&["backup", "create", saved]);
    let _ = former.stop(1);
    let folder = tempfile::tempdir().expect("a temporary directory");
    let successor = Cluster::restore_in(folder, 1, saved).start_all();
    for (cli, warning) in [
        (successor.cli(), "another cluster answers at"),
        (former.cli(), "an earlier restore has created a cluster"),
    ] {
        let restored = restore_files(&cli, saved, "again", &[]).succeeded();
        assert!(restored.stderr.contains(warning), "{restored}");
    }
}
