//! Clusters that go back in time or exist twice, while their backups are elsewhere (rule R80).

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use folkmoot_e2e::{Address, Cli, Cluster, Process, server, wait_until};
use serde_json::Value;

use crate::support::{rebuild_files, wait_for_archive, words};

const OLD: &str = "server-1";
const NEW: &str = "history-2-server-1";

pub(crate) fn copy(from: &Path, to: &Path) {
    let mut command = Command::new("cp");
    let _ = Process::start(command.arg("-a").args([from, to]))
        .end()
        .succeeded();
}

fn files_in(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory)
        .unwrap()
        .map(|file| file.unwrap().path());
    paths
        .map(|path| (path.clone(), fs::read(path).unwrap()))
        .collect()
}

/// Creates a node, and returns its zxid.
fn create(cli: &Cli, path: &str) -> u64 {
    cli.ask(&["create", path, "x"])["zxid"].as_u64().unwrap()
}

/// A cluster whose server 1 writes backups.
struct Site {
    cluster: Cluster,
    servers: u64,
    backups: String,
}

impl Site {
    fn new(servers: u64) -> Self {
        let cluster = Cluster::init(servers.try_into().unwrap());
        let backups = cluster
            .folder()
            .with_file_name("backups")
            .display()
            .to_string();
        cluster.configure(1, |config| {
            let directory = backups.clone();
            config.insert(
                "backups".to_owned(),
                toml::toml! { directory = directory }.into(),
            );
        });
        Self {
            cluster,
            servers,
            backups,
        }
    }

    fn start(&mut self) {
        (1..=self.servers).for_each(|id| self.cluster.start_server(id));
        self.cluster.leader();
    }

    fn stop(&mut self) {
        (1..=self.servers).for_each(|id| _ = self.cluster.stop(id));
    }

    /// Creates a node, waits until it is archived, and returns its zxid.
    fn archive(&self, path: &str) -> u64 {
        let cli = self.cluster.cli();
        let zxid = create(&cli, path);
        wait_for_archive(&cli, &self.backups, zxid);
        zxid
    }

    fn directory(&self, name: &str) -> PathBuf {
        let cluster = fs::read_dir(&self.backups).unwrap().next().unwrap();
        cluster.unwrap().path().join(name)
    }

    /// Leaves only a full backup of the present state in the archive of the stopped cluster, and the
    /// log after it.
    fn begin_with_full_backup(&mut self) {
        fs::remove_dir_all(self.directory(OLD)).unwrap();
        self.start();
        self.archive("/after-backup");
        self.stop();
    }

    fn wait_for_history(&self, name: &str, zxid: u64) {
        let verify = || {
            self.cluster
                .cli()
                .run(&["backup", "verify", &self.backups, "--history", name])
        };
        let archived = || {
            let verified: Value = serde_json::from_str(&verify().stdout).ok()?;
            (verified["zxid"].as_u64()? >= zxid).then_some(())
        };
        wait_until("the archived write", archived, || verify().to_string());
    }

    /// Checks that a restore needs a choice, and that each history has only its own node.
    fn check_restores(&self, nodes: [&str; 2]) {
        let restore = [
            "restore",
            &self.backups,
            "--servers",
            "1=127.0.0.1:1/2",
            "--out",
            "new",
        ];
        self.cluster
            .cli()
            .run(&restore)
            .failed(1, "backup-failed", "several histories");
        for (history, own) in [OLD, NEW].into_iter().zip(nodes) {
            let folder = tempfile::tempdir().unwrap();
            let restored = Cluster::restore_with(folder, 1, &self.backups, &["--history", history]);
            let restored = restored.start_all();
            let mut found = restored.cli().children("/");
            found.retain(|name| nodes.contains(&name.as_str()));
            assert_eq!(found, [own], "{history}");
        }
    }
}

/// Takes all machines back to a snapshot: of a cluster that `has_run`, or of the files of `init`.
fn go_back(has_run: bool, has_later_backup: bool) {
    let mut site = Site::new(3);
    if has_run {
        site.start();
        site.archive("/before");
        site.stop();
    }
    let (folder, cli) = (site.cluster.folder(), site.cluster.cli());
    let snapshot = folder.with_file_name("snapshot");
    copy(&folder, &snapshot);
    site.start();
    site.archive("/undone");
    site.stop();
    if has_later_backup {
        site.begin_with_full_backup();
    }
    let archive = files_in(&site.directory(OLD));
    fs::remove_dir_all(&folder).unwrap();
    fs::rename(snapshot, folder).unwrap();

    // The problem needs no write, and outlasts a restart.
    for _ in 0..2 {
        site.start();
        site.cluster.wait_for_problem(1, "other-history", true);
        site.stop();
    }
    site.start();
    site.wait_for_history(NEW, create(&cli, "/later"));
    assert!(files_in(&site.directory(OLD)) == archive);
    let aside = site.cluster.folder().with_file_name("aside");
    fs::rename(site.directory(OLD), &aside).unwrap();
    site.cluster.wait_for_problem(1, "other-history", false);
    site.stop();
    fs::rename(aside, site.directory(OLD)).unwrap();
    site.check_restores(["undone", "later"]);
}

#[test]
fn r80_the_other_history_can_be_in_the_archive_of_another_server() {
    let mut site = Site::new(3);
    let folder = site.cluster.folder();
    let snapshot = folder.with_file_name("snapshot");
    copy(&folder, &snapshot);
    site.start();
    site.archive("/undone");
    site.stop();
    fs::remove_dir_all(&folder).unwrap();
    fs::rename(snapshot, folder).unwrap();
    fs::rename(site.directory(OLD), site.directory("server-2")).unwrap();

    site.start();
    create(&site.cluster.cli(), "/later");
    let message = site.cluster.wait_for_problem(1, "other-history", true);
    assert!(message.contains("history is in server-2"), "{message}");
}

#[test]
fn r80_machines_are_reset() {
    go_back(true, false);
}

#[test]
fn r80_machines_are_reset_to_before_a_full_backup() {
    go_back(true, true);
}

#[test]
fn r80_machines_are_installed_again() {
    go_back(false, false);
}

#[test]
fn r80_machines_are_installed_again_after_a_full_backup() {
    go_back(false, true);
}

/// Runs a clone beside the original.
fn run_clone(has_later_backup: bool) {
    let mut site = Site::new(1);
    site.start();
    site.archive("/before");
    site.stop();
    let (folder, address) = (
        site.cluster.folder().with_file_name("clone"),
        Address::free(),
    );
    copy(&site.cluster.server_folder(1), &folder);
    let file = folder.join("server.toml");
    let mut config: toml::Table = fs::read_to_string(&file).unwrap().parse().unwrap();
    for (listener, port) in [("peer", address.peer), ("client", address.client)] {
        for key in ["listen", "advertise"] {
            config[listener][key] = format!("127.0.0.1:{port}").into();
        }
    }
    let peer = format!("127.0.0.1:{}", address.peer);
    config.insert("moved".to_owned(), toml::toml! { "1" = peer }.into());
    fs::write(&file, config.to_string()).unwrap();
    if has_later_backup {
        site.begin_with_full_backup();
    }
    let clone = server(&file);
    let endpoint = format!("127.0.0.1:{}", address.client);
    let at_clone = site.cluster.cli().with("FOLKMOOT_ENDPOINTS", endpoint);
    clone.note("an election", |line| line.contains("is elected"));
    if has_later_backup {
        site.wait_for_history(NEW, create(&at_clone, "/cloned"));
        site.start();
        site.wait_for_history(OLD, create(&site.cluster.cli(), "/original"));
    } else {
        // The clone has written first, so the original must leave its directory.
        site.wait_for_history(OLD, create(&at_clone, "/cloned"));
        site.start();
        site.wait_for_history(NEW, create(&site.cluster.cli(), "/original"));
    }
    site.cluster.wait_for_problem(1, "other-history", true);
    clone.note("the problem", |line| line.contains("another history is in"));
    drop(clone);
    site.stop();
    site.check_restores(match has_later_backup {
        true => ["original", "cloned"],
        false => ["cloned", "original"],
    });
}

#[test]
fn r80_a_machine_is_cloned() {
    run_clone(false);
}

#[test]
fn r80_a_machine_is_cloned_before_a_full_backup() {
    run_clone(true);
}

#[test]
fn r80_a_rebuilt_server_continues_its_archive() {
    let mut site = Site::new(3);
    site.start();
    site.archive("/before");
    site.cluster.kill(1);
    site.cluster.leader_of(2);
    create(&site.cluster.cli(), "/missed");
    rebuild_files(&site.cluster, 1);
    site.cluster.start_server(1);
    site.archive("/after");
    assert!(!site.directory(NEW).exists());
}

#[test]
fn r73_a_restore_waits_for_the_longest_timeout_of_all_histories() {
    let mut site = Site::new(1);
    let (folder, cli) = (site.cluster.folder(), site.cluster.cli());
    let snapshot = folder.with_file_name("snapshot");
    copy(&folder, &snapshot);
    site.start();
    site.archive("/undone");
    site.stop();
    fs::remove_dir_all(&folder).unwrap();
    fs::rename(snapshot, folder).unwrap();
    site.start();
    cli.run_ok(&words("cluster raise-limit session_timeout_max_ms 600s"));
    site.wait_for_history(NEW, create(&cli, "/later"));
    site.stop();
    let options = words("--servers 1=127.0.0.1:1/2 --out new --history");
    let report = cli.ask(&[&["restore", &site.backups], &options[..], &[OLD]].concat());
    assert_eq!(report["former_leases_seconds"], 660);
}

/// The server has none of the entries that the archive has, as after a snapshot.
#[test]
fn r80_a_state_beyond_the_archive_is_compared_with_it() {
    let mut site = Site::new(1);
    let (folder, cli) = (site.cluster.folder(), site.cluster.cli());
    let snapshot = folder.with_file_name("snapshot");
    copy(&folder, &snapshot);
    // Each start raises the term.
    for path in ["/a", "/b", "/c", "/d"] {
        site.start();
        site.archive(path);
        site.stop();
    }
    fs::remove_dir_all(&folder).unwrap();
    fs::rename(snapshot, folder).unwrap();
    let config = fs::read(site.cluster.config(1)).unwrap();
    site.cluster
        .configure(1, |config| drop(config.remove("backups")));
    site.start();
    for number in 0..30 {
        create(&cli, &format!("/later-{number}"));
    }
    site.stop();
    fs::write(site.cluster.config(1), config).unwrap();
    site.start();
    site.cluster.wait_for_problem(1, "other-history", true);
}
