//! The order of outdated copies after a loss, and an operator's choice among them (rule R38).

use folkmoot_e2e::{Cli, Cluster, Process};
use serde_json::{Value, json};

use super::loss::{join, shows, start, stop};
use super::{assert_refused, map, wait_for_counts};
use crate::support::{start_script, words};

/// Stops `a`, then `b`, and at last the owner `c`. Only `a`, which has the worst copy, returns. `b` has no
/// delay, unless its options announce a restart.
fn lose_the_owner(cli: &Cli, options_of_b: &str) -> Process {
    lose_the_owner_of(cli, "--holds-data true", options_of_b)
}

fn lose_the_owner_of(cli: &Cli, options_of_map: &str, options_of_b: &str) -> Process {
    cli.run_ok(&words(&format!(
        "partition create workers --ranges 1 --replicas 3 {options_of_map} --offline-delay 0"
    )));
    let c = start(cli, "c");
    wait_for_counts(cli, &[("c", 1)]);
    let (a, b) = (start(cli, "a"), join(cli, "b", options_of_b));
    shows(cli, "partition explain workers 0", "a ready");
    shows(cli, "partition explain workers 0", "b ready");
    for (id, member) in [("a", a), ("b", b)] {
        stop(member);
        shows(
            cli,
            "partition explain workers 0",
            &format!("{id} gone (outdated)"),
        );
    }
    stop(c);
    let a = start(cli, "a");
    shows(
        cli,
        "partition explain workers 0",
        "a catching up (outdated)",
    );
    a
}

fn order(document: &Value) -> Vec<&str> {
    let copies = document["outdated_copies"][0]["copies"].as_array().unwrap();
    copies
        .iter()
        .map(|it| it["member"].as_str().unwrap())
        .collect()
}

#[test]
fn the_least_outdated_copy_is_shown_first_and_takes_over() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let _a = lose_the_owner(&cli, "--restart-delay 3600");

    let shown = map(&cli);
    assert_eq!(order(&shown), ["b", "a"]);
    let succession = &shown["outdated_copies"][0];
    let behind = |rank: usize| succession["copies"][rank]["behind_ms"].as_u64().unwrap();
    assert!(behind(0) < behind(1), "{succession}");
    assert_eq!(succession["warning"], Value::Null);
    shows(
        &cli,
        "partition explain workers 0",
        "absent, within its delay), then a (fell behind",
    );

    let preview = cli.ask(&words("partition accept-loss workers 0 --use a --dry-run"));
    assert_eq!(
        (order(&preview), &preview["dry_run"]),
        (vec!["a", "b"], &json!(true))
    );
    assert_eq!(map(&cli)["awaited"][0]["ends"], "command");

    cli.run_ok(&words("partition accept-loss workers"));
    let _b = start(&cli, "b");
    wait_for_counts(&cli, &[("b", 1)]);
}

#[test]
fn an_operator_names_a_worse_copy() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let _a = lose_the_owner(&cli, "--restart-delay 3600");
    let refusal = (1, "partition-busy");
    assert_refused(
        &cli,
        "accept-loss workers 0 --use c",
        refusal,
        "whether c has an outdated copy",
    );
    assert_refused(
        &cli,
        "accept-loss workers --use a",
        (2, "configuration"),
        "--use needs the partitions",
    );
    let unnamed = "accept-loss workers --member c --use a";
    assert_refused(&cli, unnamed, refusal, "nothing was given up");
    shows(
        &cli,
        &format!("partition {unnamed}"),
        "skipped partitions 0: they have a better copy",
    );
    // The partition then waits for the announced restart of b.
    cli.run_ok(&words("partition accept-loss workers"));
    cli.run_ok(&words("partition accept-loss workers 0 --use a"));
    wait_for_counts(&cli, &[("a", 1)]);
}

#[test]
fn an_overdue_best_copy_is_a_warning_and_is_awaited_while_it_is_chosen() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let _a = lose_the_owner(&cli, "");
    let warning = "the best outdated copy is on b, which is absent and no longer awaited, so the worse copy on a";
    shows(&cli, "partition map workers", warning);
    shows(&cli, "partition explain workers 0", warning);
    shows(&cli, "partition accept-loss workers --dry-run", warning);
    let busy = (1, "partition-busy");
    assert_refused(
        &cli,
        "accept-loss workers",
        busy,
        "accept-loss workers 0 --use b`",
    );
    assert_eq!(map(&cli)["awaited"][0]["ends"], "command");

    let chosen = cli.text(&words("partition accept-loss workers --member c --use b"));
    assert!(
        chosen.contains("wait for the outdated copy on b"),
        "{chosen}"
    );
    let text = shows(
        &cli,
        "partition map workers",
        "for b to open its outdated copy",
    );
    assert!(!text.contains(warning), "{text}");
    shows(
        &cli,
        "cluster status",
        "has chosen the outdated copy on b for 1",
    );
    wait_for_counts(&cli, &[("nobody", 1)]);

    shows(
        &cli,
        "partition map workers",
        "accept-loss workers 0` ends that choice",
    );
    shows(
        &cli,
        "partition accept-loss workers --outdated-too",
        "skipped partitions 0: an operator has chosen",
    );
    assert_refused(&cli, "accept-loss workers 0", busy, "pass --outdated-too");
    assert_eq!(map(&cli)["awaited"][0]["chosen"], "b");

    let ended = cli.text(&words("partition accept-loss workers 0 --outdated-too"));
    assert!(
        ended.contains("ends the choice of the copy on b"),
        "{ended}"
    );
    wait_for_counts(&cli, &[("a", 1)]);
}

#[test]
fn a_longer_delay_revives_none_and_a_map_without_settings_only_warns() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let _a = lose_the_owner_of(&cli, "--on-loss wait", "");
    // After a clean stop, b has announced a delay of 0. After this end, it has that of the map.
    let b = start_script(&cli, "member join workers --id b", "exit 1");
    let _ = b.end();
    cli.run_ok(&words("partition configure workers --offline-delay 3600"));
    let best = &map(&cli)["outdated_copies"][0]["copies"][0];
    assert_eq!([&best["member"], &best["presence"]], ["b", "overdue"]);

    let mut accept = cli.command(&words("partition accept-loss workers"));
    let ran = Process::start(&mut accept).end().succeeded();
    assert!(ran.stderr.contains("the worse copy on a"), "{}", ran.stderr);
    wait_for_counts(&cli, &[("a", 1)]);
}
