//! `consume MOUNT/NAME -- COMMAND`.

use folkmoot_e2e::{Cli, Cluster, Signal, wait_until};
use serde_json::{Value, json};

use super::{UNTIL_GO, pause_and_expire, touch};
use crate::support::{cluster_with, start_script, stat, words};

const CONSUME: &str = "consume /queues/mail";
/// A script that prints its attempt and its item.
const PRINT: &str = "echo $FOLKMOOT_ATTEMPT $(cat)";

fn with_items(items: Value) -> (Cluster, Cli) {
    let cluster = cluster_with(&[("queue", "/queues")]);
    let cli = cluster.cli();
    let put = json!({"name": "mail", "items": items}).to_string();
    cli.run_ok(&["call", "/queues", "put", &put]);
    (cluster, cli)
}

/// Returns the number of items that are not acknowledged.
fn left(cli: &Cli) -> u64 {
    let length = cli.text(&["call", "/queues", "length", r#"{"name": "mail"}"#]);
    let length: Value = serde_json::from_str(&length).unwrap();
    let counts = length.as_object().unwrap().values();
    counts.map(|count| count.as_u64().unwrap()).sum()
}

#[test]
fn an_item_is_acknowledged_after_success_and_returns_after_a_failure() {
    let (_cluster, cli) = with_items(json!([{"to": "ada"}]));
    let hold = [
        "hold",
        "/queues",
        "take",
        r#"{"name": "mail"}"#,
        "--",
        "true",
    ];
    let held = cli.run(&hold);
    held.failed(4, "bad-reply", "folkmoot consume /queues/NAME");

    let script = format!("{PRINT}; exit 7");
    let failed = start_script(&cli, &format!("{CONSUME} --count 1"), &script).end();
    assert_eq!(failed.code, Some(7), "{failed}");
    assert_eq!(failed.stdout, "1 {\"to\":\"ada\"}\n");
    assert!(failed.stderr.contains("exited with 7"), "{failed}");

    let script = format!("{PRINT}; [ $FOLKMOOT_ATTEMPT = 3 ]");
    let ran = start_script(&cli, &format!("{CONSUME} --count 2"), &script).end();
    let expected = "2 {\"to\":\"ada\"}\n3 {\"to\":\"ada\"}\n";
    assert_eq!(ran.succeeded().stdout, expected);
    assert_eq!(left(&cli), 0);
}

#[test]
fn a_worker_can_start_before_anything_has_used_the_queue() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let worker = start_script(&cli, &format!("{CONSUME} --count 1 --timeout 600"), PRINT);
    worker.note("the mount", |line| line.contains("mounting it at /queues"));
    cli.run_ok(&[
        "call",
        "/queues",
        "put",
        r#"{"name": "mail", "items": [7]}"#,
    ]);
    assert_eq!(worker.end().succeeded().stdout, "1 7\n");
}

#[test]
fn a_mistake_ends_the_worker_and_loses_no_item() {
    let (_cluster, cli) = with_items(json!([1, 2]));
    for (command, exit, code, message) in [
        ("mail -- true", 2, "configuration", "MOUNT/NAME"),
        ("/queues/ -- true", 2, "configuration", "MOUNT/NAME"),
        ("/none/mail -- true", 1, "unknown-mount", "/none"),
        ("/queues/.. -- true", 1, "bad-name", ""),
        (
            "/locks/mail -- true",
            1,
            "unknown-operation",
            "has no queues",
        ),
        ("/queues/mail true", 2, "configuration", "put `--` before"),
        ("/queues/mail -- ./missing", 127, "command", "./missing"),
    ] {
        let ran = cli.run(&words(&format!("consume {command}")));
        ran.failed(exit, code, message);
    }
    assert_eq!(left(&cli), 2);
}

#[test]
fn sigterm_lets_the_job_finish_and_a_second_one_returns_its_item() {
    let (_cluster, cli) = with_items(json!([1, 2]));
    let script = format!("trap 'exit 0' TERM; {PRINT}; {UNTIL_GO}; rm go; echo done");
    let stop = || {
        let mut worker = start_script(&cli, CONSUME, &script);
        worker.line("the job", |_| true);
        worker.signal(Signal::TERM);
        worker.note("the wait", |line| line.contains("waiting for the command"));
        worker
    };
    let worker = stop();
    touch(&cli, "go");
    assert_eq!(worker.end().succeeded().stdout, "1 1\ndone\n");
    assert_eq!(left(&cli), 1);

    let mut worker = stop();
    worker.signal(Signal::TERM);
    assert_eq!(worker.end().code, Some(130));
    assert_eq!(left(&cli), 1);

    let mut idle = start_script(&cli, CONSUME, PRINT);
    let is_empty = || (left(&cli) == 0).then_some(());
    wait_until("the acknowledgement", is_empty, || idle.stderr());
    idle.signal(Signal::TERM);
    assert_eq!(idle.end().succeeded().stdout, "2 2\n");
}

#[test]
fn a_slow_job_keeps_its_item() {
    let (_cluster, cli) = with_items(json!([1]));
    let consume = format!("{CONSUME} --count 1 --session-timeout 4 --ack-timeout 6");
    let worker = start_script(&cli, &consume, &format!("{PRINT}; {UNTIL_GO}"));
    worker.line("the job", |_| true);
    let take = r#"{"name": "mail", "wait_ms": 8000}"#;
    let rival = cli.run(&["call", "/queues", "take", take]);
    assert!(!rival.stdout.contains("attempt"), "{rival}");
    touch(&cli, "go");
    let _ = worker.end().succeeded();
    assert_eq!(left(&cli), 0);
}

#[test]
fn an_item_must_outlast_the_lease_of_its_job() {
    let (_cluster, cli) = with_items(json!([1]));
    let consume = format!("{CONSUME} --session-timeout 4 --ack-timeout 5");
    let refused = start_script(&cli, &consume, "true").end();
    refused.failed(2, "configuration", "below 6 s");
    assert_eq!(left(&cli), 1);
}

#[test]
fn a_job_ends_with_its_lease_and_the_worker_continues() {
    let (mut cluster, cli) = with_items(json!([1]));
    let script = "[ $FOLKMOOT_ATTEMPT = 1 ] || exit 0; trap '' TERM; echo $$; exec sleep 600";
    let consume = format!("{CONSUME} --count 2 --session-timeout 5 --grace 600");
    let mut worker = start_script(&cli, &consume, script);
    let job = worker.line("the job", |_| true).parse().unwrap();
    pause_and_expire(&cli, &mut worker);
    cluster.kill(1);
    let has_ended = || stat(job, 0).is_none().then_some(());
    wait_until("the end of the job", has_ended, || worker.stderr());

    worker.signal(Signal::CONT);
    worker.note("the loss", |line| line.contains("the item was lost"));
    cluster.start_server(1);
    let _ = worker.end().succeeded();
    assert_eq!(left(&cli), 0);
}
