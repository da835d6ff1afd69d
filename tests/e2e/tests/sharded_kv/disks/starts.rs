//! Workers start with a directory that does not match the map.

use folkmoot_e2e::{Cluster, Signal};
use tempfile::TempDir;

use super::{ORDERS, Store, list, replicate_to_hashes, watch};
use crate::support::words;

impl Store {
    /// Checks that the worker `a` exits with this error, and has not joined.
    fn refuses(&self, options: &str, error: &str) {
        let joins = || {
            let path = format!("/folkmoot/groups/{}/members/a", self.group);
            self.cli.run(&["stat", &path]).stdout
        };
        let before = joins();
        let ran = self.spawn(&format!("worker --id a {options}")).end();
        assert!(ran.code == Some(1) && ran.stderr.contains(error), "{ran}");
        assert_eq!(joins(), before);
    }

    fn backup_path(&self, name: &str) -> String {
        self.directories.path().join(name).display().to_string()
    }

    /// Returns the options with which `a` continues after a restore of this backup.
    fn back_up(&self, name: &str) -> String {
        let backup = self.cli.ask(&["backup", "create", &self.backup_path(name)]);
        format!("--data a --restored-zxid {}", backup["zxid"])
    }

    fn restore(&mut self, name: &str) -> Cluster {
        let directory = TempDir::new().expect("a directory");
        let cluster = Cluster::restore_in(directory, 1, &self.backup_path(name)).start_all();
        self.cli = cluster.cli();
        (self.map, self._connection) = watch(&cluster, &self.group);
        cluster
    }
}

#[test]
fn a_restored_map_must_be_as_new_as_the_data() {
    let cluster = Cluster::start(1);
    let mut store = Store::create(&cluster, &["b"], "--ranges 1");
    let too_old = store.back_up("old");
    store.start("a");
    store.place(0, "a");
    store.write();
    let unchanged = store.back_up("new");
    store.run("put after backup");
    store.stop("a", Signal::TERM);
    store.stop("b", Signal::TERM);

    let _cluster = store.restore("old");
    store.refuses("--data a", "needs the map of cluster");
    store.refuses(&too_old, "needs the map of cluster");

    let never_restored = Cluster::start(1);
    store.cli = never_restored.cli();
    store.refuses(&unchanged, "map was removed or lost");
    store.refuses("--data a", "needs the map of cluster");

    let _cluster = store.restore("new");
    store.start_with("a", &unchanged);
    assert_eq!(store.run("get after"), "backup");
    store.stop("a", Signal::TERM);
    store.start("a");
    assert_eq!(store.run("get key-0"), "0");
}

#[test]
fn a_restored_map_must_have_the_withdrawal_that_a_write_needed() {
    let cluster = Cluster::start(1);
    let mut store = Store::create_in(&cluster, "g", 300, &["a", "b"], "--ranges 1 --replicas 2");
    store.place(0, "a b");
    store.run("put k both");
    let follower = store.workers.get_mut("b").expect("a running worker");
    follower.signal(Signal::STOP);
    let too_old = store.back_up("old");
    store.run("put k alone");
    store.stop("a", Signal::KILL);
    store.stop("b", Signal::KILL);

    let _cluster = store.restore("old");
    store.refuses(&too_old, "needs the map of cluster");
}

#[test]
fn data_outlasts_the_removal_of_its_map() {
    let cluster = Cluster::start(1);
    let mut store = Store::create(&cluster, &["a"], "--ranges 1");
    store.run("put k kept");
    store.stop("a", Signal::TERM);
    let restored = store.back_up("backup");

    // The new map lists the same member for the same range.
    store.cli.run_ok(&words("partition remove g"));
    store.operate("create", "--ranges 1 --offline-delay 3600");
    store.start_with("a", "--data empty");
    store.run("put k other");
    store.stop("a", Signal::TERM);
    store.refuses("--data a", "map was removed");
    store.cli.run_ok(&words("partition remove g"));
    store.refuses("--data empty", "map was removed");

    let _cluster = store.restore("backup");
    store.start_with("a", &restored);
    assert_eq!(store.run("get k"), "kept");
}

#[test]
fn a_worker_does_not_join_an_unsuitable_map() {
    let cluster = Cluster::start(1);
    let mut store = Store::create(&cluster, &["b"], "--ranges 1");
    store.start("c");
    store.workers["c"].note("the warning", |line| line.ends_with("set --on-loss wait"));
    store.operate("configure", "--readiness false");
    store.refuses("--data a", "set --readiness true");

    store.group = "other".to_owned();
    store.operate("create", "--name k");
    // The first attempt has not bound the directory to its group.
    store.refuses("--data a", "has named partitions");
}

#[test]
fn an_intact_outdated_replica_takes_over_before_a_wiped_one() {
    let cluster = Cluster::start(1);
    let options = "--ranges 2 --replicas 3 --on-loss wait";
    let mut store = Store::create(&cluster, &ORDERS[0], options);
    store.run("put k old");
    store.place(0, "a b c");
    store.place(1, "a b c");
    // No member prepares the merged range itself.
    store.operate("merge", "0 1");
    store.map_with("one range", |map| list(&map["partitions"]).count() == 1);
    for id in ORDERS[0] {
        store.settled();
        store.stop(id, Signal::TERM);
    }
    store.map_with("the wait", |map| list(&map["awaited"]).count() > 0);
    store.operate("accept-loss", "2 --outdated-too");
    // By the map, `b` has the least outdated copy, so its turn comes first, for one prepare timeout.
    store.operate("configure", "--prepare-timeout 3");
    // The first start must not make the directory look intact.
    for is_first in [true, false] {
        store.start_with("b", "--data empty");
        store.workers["b"].note("the refusal", |line| line.contains("lacks partition 2"));
        if is_first {
            store.stop("b", Signal::TERM);
        }
    }
    store.start("a");
    assert_eq!(store.run("get k"), "old");
}

#[test]
fn a_replica_returns_while_a_starting_member_deletes_its_data() {
    // The pauses between the pages make the whole deletion last longer than any wait of a test.
    const KEYS: u64 = 64_000;
    let cluster = Cluster::start(1);
    let mut store = Store::create_in(&cluster, "g", 30, &["a", "b"], "--ranges 1 --replicas 2");
    store.run("put k kept");
    let map = store.place(0, "b a");
    assert!(replicate_to_hashes(&map, "a", 1000, 1..=KEYS));
    store.stop("a", Signal::TERM);
    store.start("c");
    store.place(0, "b c");

    store.start("a");
    store.place(0, "a b");
    let line = store.workers["a"].line("the deletion", |line| line.starts_with("freed"));
    let freed = line.trim_start_matches("freed keys: ").parse::<u64>();
    assert!(freed.expect("a number") < KEYS, "{line}");
    assert_eq!(store.run("get k"), "kept");
}

/// The group's retention removes the record in the same way.
#[test]
fn a_removed_member_joins_again_and_frees_its_replaced_data() {
    let cluster = Cluster::start(1);
    let mut store = Store::create(&cluster, &["a", "b"], "--ranges 1 --replicas 2");
    store.write();
    store.stop("a", Signal::TERM);
    store.start("c");
    store.place(0, "b c");
    store.cli.run_ok(&words("member remove g a"));
    store.start("a");
    store.workers["a"].line("the deletion", |line| line == "freed keys: 1");
    store.write();
}

#[test]
fn a_removed_member_returns_with_the_only_copy() {
    let cluster = Cluster::start(1);
    let mut store = Store::create(&cluster, &["a"], "--ranges 1 --on-loss wait");
    store.write();
    store.start("b");
    store.stop("a", Signal::TERM);
    store.cli.run_ok(&words("member remove g a"));
    store.start("a");
    store.write();
}
