//! The wait for a partition's newest data, as an operator sees it (rule R38).

use folkmoot_e2e::monitor::{get, value};
use folkmoot_e2e::{Cli, Cluster, Process, Signal, wait_until};
use serde_json::json;

use super::{assert_refused, map, owner_of, wait_for_counts};
use crate::support::{idle_member, start_script, words};

/// Reports every replica as ready, whatever data it has.
pub(super) const WORKER: &str = r#"
while read -r event partition token rest <&3; do
    case $event in
    prepare) echo "ready $partition $token" >&4 ;;
    revoked | lost) echo "released $partition $token" >&4 ;;
    esac
done"#;

pub(super) fn start(cli: &Cli, id: &str) -> Process {
    join(cli, id, "--restart-delay 3600")
}

pub(super) fn join(cli: &Cli, id: &str, options: &str) -> Process {
    let join = format!("member join workers --id {id} --partitions {options}");
    start_script(cli, join.trim_end(), WORKER)
}

pub(super) fn stop(mut member: Process) {
    member.signal(Signal::TERM);
    let _ = member.end();
}

/// Waits until a command prints a text, and returns all its output.
pub(super) fn shows(cli: &Cli, command: &str, part: &str) -> String {
    let arguments = [vec!["--output", "text"], words(command)].concat();
    let text = || {
        let ran = Process::start(&mut cli.command(&arguments)).end();
        // The status prints problems to standard error.
        ran.stdout + &ran.stderr
    };
    wait_until(part, || Some(text()).filter(|it| it.contains(part)), text)
}

#[test]
fn r38_the_newest_data_is_awaited_until_an_operator_gives_it_up() {
    let mut cluster = Cluster::init(1);
    let monitor = cluster.serve_monitor().remove(0);
    let mut cluster = cluster.start_all();
    let cli = cluster.cli();
    let wait_for_metric = |name: &str, labels: &[(&str, &str)], expected: f64| {
        let text = || get(&monitor, "/metrics").unwrap().1;
        let found = || (value(&text(), name, labels) == Some(expected)).then_some(());
        wait_until(name, found, text);
    };
    let (losses, busy) = ("folkmoot_partition_losses_total", (1, "partition-busy"));

    cli.run_ok(&words(
        "partition create workers --ranges 2 --replicas 2 --on-loss wait",
    ));
    let a = start(&cli, "a");
    wait_for_counts(&cli, &[("a", 2)]);
    let b = start(&cli, "b");
    shows(&cli, "partition explain workers 0", "b ready");
    shows(&cli, "partition explain workers 1", "b ready");
    assert_refused(&cli, "accept-loss workers", busy, "nothing was given up");
    stop(a);
    wait_for_counts(&cli, &[("b", 2)]);
    stop(b);
    let _a = start(&cli, "a");

    let wait = "for b to return with the newest data, without a time limit: only `folkmoot \
                partition accept-loss workers --member b`";
    let text = shows(
        &cli,
        "partition explain workers 0",
        "a catching up (outdated)",
    );
    assert!(text.contains("b gone (newest data)"), "{text}");
    assert!(text.contains(wait) && !text.contains("moving"), "{text}");
    let text = shows(&cli, "partition map workers", &format!("0-1 wait {wait}"));
    assert!(
        !text.contains("move") && !text.contains("--readiness"),
        "{text}"
    );
    shows(&cli, "cluster status", &format!("2 wait {wait}"));
    let labels = [("group", "workers"), ("member", "b"), ("ends", "command")];
    wait_for_metric("folkmoot_awaiting_partitions", &labels, 2.0);

    assert_refused(&cli, "move workers 0 a", busy, "waits for its data");
    assert_refused(&cli, "accept-loss workers --member a", busy, "nothing");
    assert_refused(
        &cli,
        "accept-loss workers 0-2",
        (1, "unknown-partition"),
        "2",
    );
    assert_refused(
        &cli,
        "configure workers --readiness false",
        (2, "configuration"),
        "--on-loss",
    );
    assert_refused(
        &cli,
        "configure workers --on-loss continue --replicas 0",
        (1, "bad-map"),
        "replicas",
    );
    assert_eq!(map(&cli)["on_loss"], "wait");
    wait_for_counts(&cli, &[("nobody", 2)]);
    wait_for_metric(losses, &[], 0.0);

    let accepted = cli.ask(&words("partition accept-loss workers 0"));
    let lost = json!([{ "member": "b", "outdated": ["a"], "absent": [], "partitions": [0] }]);
    assert_eq!(accepted["losses"], lost);
    wait_for_counts(&cli, &[("a", 1), ("nobody", 1)]);
    let logged = "workers has given up the newest data of partitions 0, because an operator has \
                  ended the wait for member b";
    cluster
        .process(1)
        .note(logged, |line| line.contains(logged));

    // The other partition still waits for the announced restart, and loses nothing.
    cli.run_ok(&words("partition configure workers --on-loss continue"));
    let wait = "partitions 1 wait for b to return with the newest data, at most until 2";
    shows(&cli, "partition map workers", wait);
    let _b = start(&cli, "b");
    wait_for_counts(&cli, &[("a", 1), ("b", 1)]);
    assert_eq!(owner_of(&cli, 1), "b");
    assert_eq!(map(&cli)["awaited"], json!([]));
    wait_for_metric(losses, &[], 1.0);
    let (text, last) = (
        get(&monitor, "/metrics").unwrap().1,
        "folkmoot_partition_loss_timestamp_seconds",
    );
    let labels = [("group", "workers"), ("on_loss", "wait")];
    assert!(value(&text, last, &labels).is_some(), "{text}");
}

#[test]
fn the_log_has_more_losses_than_it_has_other_warnings_of_a_kind() {
    let mut cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.run_ok(&words(
        "partition create workers --ranges 12 --on-loss wait",
    ));
    let a = start(&cli, "a");
    wait_for_counts(&cli, &[("a", 12)]);
    stop(a);
    let _b = start(&cli, "b");
    shows(&cli, "partition map workers", "0-11 wait for a");
    for partition in 0..12 {
        cli.run_ok(&words(&format!(
            "partition accept-loss workers {partition}"
        )));
        let logged = format!("newest data of partitions {partition},");
        cluster
            .process(1)
            .note(&logged, |line| line.contains(&logged));
    }
}

/// Starts `a` as the owner of the only partition, and `b` as its ready follower.
fn owner_and_follower(cli: &Cli) -> (Process, Process) {
    cli.run_ok(&words(
        "partition create workers --ranges 1 --replicas 2 --offline-delay 3600 --prepare-timeout 3600",
    ));
    let a = start(cli, "a");
    wait_for_counts(cli, &[("a", 1)]);
    let b = start(cli, "b");
    shows(cli, "partition explain workers 0", "b ready");
    (a, b)
}

#[test]
fn a_holder_that_opens_its_data_is_no_move_and_must_be_named() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let (a, b) = owner_and_follower(&cli);
    cli.run_ok(&words("partition configure workers --on-loss wait"));
    stop(b);
    stop(a);
    let _a = idle_member(&cli, "workers --id a");
    let listed = || cli.ask(&words("partition list"))[0].clone();
    let catches_up = || Some(listed()).filter(|it| it["catching_up"] == 1);
    assert_eq!(
        wait_until("a catch-up", catches_up, || listed().to_string())["moving"],
        1
    );
    let table = shows(&cli, "partition list", "MOVING");
    let row = table.lines().nth(1).unwrap().split_whitespace();
    assert_eq!(Vec::from_iter(row)[5..7], ["0", "1"], "{table}");

    assert_refused(
        &cli,
        "accept-loss workers",
        (1, "partition-busy"),
        "--member",
    );
    assert_refused(
        &cli,
        "accept-loss workers --member a",
        (1, "partition-busy"),
        "start b first",
    );
    let preview = cli.ask(&words("partition accept-loss workers --member a --dry-run"));
    assert_eq!(preview["losses"][0]["absent"], json!(["b"]));
    let accepted = cli.ask(&words(
        "partition accept-loss workers --member a --outdated-too",
    ));
    let lost = json!([{ "member": "a", "outdated": [], "absent": ["b"], "partitions": [0] }]);
    assert_eq!(accepted["losses"], lost);
}

#[test]
fn cancelling_a_move_after_a_promotion_names_its_new_id() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let (a, _b) = owner_and_follower(&cli);
    let _c = idle_member(&cli, "workers --id c");
    cli.run_ok(&words("partition move workers 0 c b"));
    let option = || format!("--move {}", map(&cli)["partitions"][0]["movement"]["id"]);
    let cancel = format!("cancel workers 0 {}", option());
    stop(a);
    wait_for_counts(&cli, &[("b", 1)]);
    let failed = (1, "guard-failed");
    assert_refused(&cli, &cancel, failed, &option());
    cli.run_ok(&words(&format!("partition cancel workers 0 {}", option())));
    assert_refused(&cli, &cancel, failed, "has ended");
}

#[test]
fn a_flapping_follower_is_a_missing_replica_despite_its_new_deadline() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let (_a, b) = owner_and_follower(&cli);
    stop(b);
    cli.run_ok(&words("member cordon workers b"));
    for _ in 0..3 {
        let _ = start_script(&cli, "member join workers --id b", "exit 1").end();
    }
    let _b = idle_member(&cli, "workers --id b");
    shows(&cli, "partition explain workers 0", "b catching up");
    shows(&cli, "cluster status", "too few replicas (1)");
}
