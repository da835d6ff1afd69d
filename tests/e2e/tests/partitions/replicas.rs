//! The settings for data, queued replicas, and the copies that moves and drains keep (rules R38, R88).

use folkmoot_e2e::monitor::{get, value};
use folkmoot_e2e::{Cli, Cluster, Process, wait_until};
use serde_json::{Value, json};

use super::loss::{WORKER, shows, start, stop};
use super::{assert_refused, map, wait_for_counts};
use crate::support::{idle_member, start_script, words};

fn wait_for_map(cli: &Cli, what: &str, is: impl Fn(&Value) -> bool) -> Value {
    wait_until(what, || Some(map(cli)).filter(&is), || map(cli).to_string())
}

/// Waits until no partition moves, and each has ready replicas on exactly these members.
fn wait_for_replicas(cli: &Cli, members: &[&str]) {
    let is_settled = |partition: &Value| {
        let replicas = partition["replicas"].as_array().unwrap();
        let has =
            |id: &&str| replicas.contains(&json!({"member": id, "ready": true, "lives": true}));
        partition["movement"].is_null()
            && replicas.len() == members.len()
            && members.iter().all(has)
    };
    wait_for_map(cli, "the replicas", |map| {
        map["partitions"].as_array().unwrap().iter().all(is_settled)
    });
}

/// Creates a map of four partitions, which `a` owns and `b` follows.
fn owner_and_follower(cli: &Cli, options: &str) -> (Process, Process) {
    cli.run_ok(&words(&format!(
        "partition create workers --ranges 4 --replicas 2 {options}"
    )));
    let a = start(cli, "a");
    wait_for_counts(cli, &[("a", 4)]);
    let b = start(cli, "b");
    wait_for_replicas(cli, &["a", "b"]);
    (a, b)
}

/// Waits until the leader's metrics have these values together.
fn wait_for_metrics(monitor: &str, expected: &[(&str, f64)]) -> String {
    let text = || get(monitor, "/metrics").unwrap().1;
    let has_all = |text: &String| {
        let labels = [("group", "workers")];
        expected
            .iter()
            .all(|(name, count)| value(text, name, &labels) == Some(*count))
    };
    wait_until("the metrics", || Some(text()).filter(has_all), text)
}

#[test]
fn the_setting_for_data_selects_the_settings_that_are_not_named() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let after = |command: &str| {
        cli.run_ok(&words(&format!("partition {command}")));
        let map = map(&cli);
        let keys = [
            "/holds_data",
            "/min_replicas",
            "/on_loss",
            "/config/offline_delay_ms",
            "/config/prepare_timeout_ms",
        ];
        Value::from_iter(keys.map(|key| map.pointer(key).cloned()))
    };
    let created = after("create workers --ranges 1 --replicas 3");
    assert_eq!(created, json!([null, 2, "continue", 30_000, 60_000]));
    let store = after("configure workers --holds-data true --min-replicas 3 --prepare-timeout 7");
    assert_eq!(store, json!([true, 3, "wait", 300_000, 7_000]));
    shows(
        &cli,
        "partition map workers",
        "holds data, writes need 3 ready",
    );
    assert_refused(
        &cli,
        "configure workers --min-replicas 4",
        (1, "bad-map"),
        "from 1 to",
    );
    let stateless = after("configure workers --holds-data false --readiness false");
    assert_eq!(stateless, json!([false, 3, "continue", 0, 7_000]));
}

#[test]
fn an_earlier_feature_level_refuses_only_the_settings_for_data() {
    let mut cluster = Cluster::init(1).created_by_earlier_release();
    cluster.set_environment(1, vec![("FOLKMOOT_FEATURE_LEVEL_MAX", "4".into())]);
    let cluster = cluster.start_all();
    let cli = cluster.cli();
    let (create, refusal) = ("create workers --ranges 1", (1, "upgrade-needed"));
    let store = format!("{create} --holds-data true");
    assert_refused(&cli, &store, refusal, "omit these options");
    // This would fail if the refused command had created the map without its setting.
    cli.run_ok(&words(&format!("partition {create}")));
    assert_refused(
        &cli,
        "configure workers --min-replicas 1",
        refusal,
        "--min-replicas",
    );
}

#[test]
fn a_queued_replica_waits_to_catch_up_and_is_not_gone() {
    let mut cluster = Cluster::init(1);
    let monitor = cluster.serve_monitor().remove(0);
    let cluster = cluster.start_all();
    let cli = cluster.cli();
    let options = "--holds-data true --max-moves-per-member 1 --prepare-timeout 3600";
    let (_a, b) = owner_and_follower(&cli, options);
    stop(b);
    // Its first copy never ends, so the other three replicas get no turn.
    let b = idle_member(&cli, "workers --id b --restart-delay 3600");

    let queue = json!([{"member": "b", "partitions": [1, 2, 3]}]);
    let shown = wait_for_map(&cli, "the queue", |map| map["queued_replicas"] == queue);
    assert_eq!(
        shown["partitions"][1]["replicas"][1],
        json!({"member": "b", "ready": false, "lives": false})
    );
    assert_eq!(shown["partitions_below_minimum"], json!([0, 1, 2, 3]));
    let text = shows(
        &cli,
        "partition map workers",
        "catch-ups that wait for a free place",
    );
    assert!(
        text.contains("░○○○") && text.contains("take no writes"),
        "{text}"
    );
    let text = shows(
        &cli,
        "partition explain workers 3",
        "b waits to catch up (outdated)",
    );
    assert!(text.contains("for the turn of b"), "{text}");
    let listed = &cli.ask(&words("partition list"))[0];
    assert_eq!([&listed["catching_up"], &listed["queued"]], [1, 3]);
    let (queued, below) = (
        "folkmoot_queued_replicas",
        "folkmoot_partitions_below_minimum",
    );
    wait_for_metrics(&monitor, &[(queued, 3.0), (below, 4.0)]);

    cli.run_ok(&words("partition configure workers --min-replicas 1"));
    wait_for_metrics(&monitor, &[(queued, 3.0), (below, 0.0)]);
    // The queue is within its time. A problem about it would be older than the one of this other map.
    cli.run_ok(&words("partition create short --ranges 1 --replicas 2"));
    let _only = start_script(&cli, "member join short --id a --partitions", WORKER);
    let status = shows(
        &cli,
        "cluster status",
        "group short has partitions with too few replicas",
    );
    assert!(!status.contains("group workers"), "{status}");

    stop(b);
    let _b = start(&cli, "b");
    wait_for_replicas(&cli, &["a", "b"]);
    wait_for_metrics(&monitor, &[(queued, 0.0)]);
}

#[test]
fn a_map_without_data_awaits_none() {
    let mut cluster = Cluster::init(1);
    let monitor = cluster.serve_monitor().remove(0);
    let cluster = cluster.start_all();
    let cli = cluster.cli();
    cli.run_ok(&words(
        "partition create workers --ranges 2 --holds-data false",
    ));
    let a = start(&cli, "a");
    wait_for_counts(&cli, &[("a", 2)]);
    // Not even its announced restart makes the partitions wait.
    stop(a);
    wait_for_counts(&cli, &[("nobody", 2)]);
    let text = shows(&cli, "partition map workers", "holds no data");
    assert!(!text.contains("absent member"), "{text}");
    let text = shows(&cli, "partition explain workers 0", "waits");
    assert!(!text.contains("return"), "{text}");
    assert!(!text.contains("data"), "{text}");
    assert_eq!(map(&cli)["awaited"], json!([]));
    let metrics = wait_for_metrics(&monitor, &[("folkmoot_ownerless_partitions", 2.0)]);
    assert!(!metrics.contains("member=\"a\""), "{metrics}");
    assert_refused(&cli, "accept-loss workers", (1, "bad-map"), "holds no data");

    let _b = start(&cli, "b");
    wait_for_counts(&cli, &[("b", 2)]);
    let metrics = wait_for_metrics(&monitor, &[("folkmoot_ownerless_partitions", 0.0)]);
    assert_eq!(
        value(&metrics, "folkmoot_partition_losses_total", &[]),
        Some(0.0)
    );
}

#[test]
fn a_move_to_a_follower_keeps_the_other_replicas() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let _members = owner_and_follower(&cli, "--holds-data true");
    let text = cli.text(&words("partition move workers 0 b"));
    assert!(text.contains("to b; it keeps its replicas on a"), "{text}");
    wait_for_counts(&cli, &[("a", 3), ("b", 1)]);
    wait_for_replicas(&cli, &["a", "b"]);

    let _c = idle_member(&cli, "workers --id c");
    let text = cli.text(&words("partition move workers 1 c"));
    assert!(
        text.contains("keeps its replicas on b; the move replaces its replicas on a"),
        "{text}"
    );
}

#[test]
fn a_drain_says_that_no_member_can_take_its_replicas() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let _members = owner_and_follower(&cli, "--policy none");
    let text = shows(
        &cli,
        "member drain workers a",
        "no other member can take 4 of the 4 partitions on a",
    );
    assert!(text.contains("add a member, or lower --replicas"), "{text}");
    assert!(
        text.contains("if you stop a now, partitions have fewer than the 2 ready"),
        "{text}"
    );
    assert!(!text.contains("or stop a"), "{text}");
    shows(&cli, "partition map workers", "the drain of a waits");
    cli.run_ok(&words("partition configure workers --min-replicas 1"));
    shows(&cli, "partition map workers", "or stop a and do without");

    let _c = start(&cli, "c");
    wait_for_replicas(&cli, &["b", "c"]);
    assert_eq!(
        map(&cli)["drains"],
        json!([{"member": "a", "replicas": 0, "blocked": [], "advice": null}])
    );
}

#[test]
fn more_replicas_warn_that_they_raise_the_minimum() {
    let mut cluster = Cluster::init(1);
    let monitor = cluster.serve_monitor().remove(0);
    let cluster = cluster.start_all();
    let cli = cluster.cli();
    let warning = |arguments: &str| {
        let mut command = cli.command(&words(&format!("partition configure {arguments}")));
        Process::start(&mut command).end().succeeded().stderr
    };
    cli.run_ok(&words("partition create workers --ranges 2"));
    let _a = start(&cli, "a");
    wait_for_counts(&cli, &[("a", 2)]);
    // Nothing shows that these members use a minimum, until the map sets one.
    assert_eq!(warning("workers --replicas 2"), "");
    assert_eq!(map(&cli)["partitions_below_minimum"], json!([]));
    warning("workers --min-replicas 2");
    assert_eq!(map(&cli)["partitions_below_minimum"], json!([0, 1]));
    wait_for_metrics(&monitor, &[("folkmoot_partitions_below_minimum", 2.0)]);

    cli.run_ok(&words(
        "partition create store --ranges 2 --holds-data true",
    ));
    let _only = start_script(&cli, "member join store --id a --partitions", WORKER);
    let is_owned = |it: &Value| it["owner"]["lives"] == true;
    let shown = || cli.ask(&words("partition map store"));
    let has_owners = || {
        shown()["partitions"]
            .as_array()?
            .iter()
            .all(is_owned)
            .then_some(())
    };
    wait_until("the owners", has_owners, || shown().to_string());
    let text = warning("store --replicas 2");
    assert!(text.contains("2 of the partitions take none"), "{text}");
    assert!(text.contains("configure store --min-replicas 1`"), "{text}");
}
