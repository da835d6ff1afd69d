//! The order of outdated copies after a loss, and an operator's choice among them (rule R38).

use folkmoot_e2e::{Cli, Cluster, Process};
use serde_json::{Value, json};

use super::loss::{join, shows, start, stop};
use super::{assert_refused, map, wait_for_counts};
use crate::support::words;

/// Stops `a`, then `b`, and at last the owner `c`. Only `a`, which has the worst copy, returns. `b` has no
/// delay, unless its options announce a restart.
fn lose_the_owner(cli: &Cli, options_of_b: &str) -> Process {
    cli.run_ok(&words(
        "partition create workers --ranges 1 --replicas 3 --holds-data true --offline-delay 0",
    ));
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

    let preview = cli.ask(&words("partition accept-loss workers --use a --dry-run"));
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
        "accept-loss workers --use c",
        refusal,
        "whether c has an outdated copy",
    );
    // The partition then waits for the announced restart of b.
    cli.run_ok(&words("partition accept-loss workers"));
    cli.run_ok(&words("partition accept-loss workers --use a"));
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

    let chosen = cli.text(&words("partition accept-loss workers --use b"));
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

    cli.run_ok(&words("partition accept-loss workers"));
    wait_for_counts(&cli, &[("a", 1)]);
}
