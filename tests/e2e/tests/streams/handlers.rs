//! `watch PATH -- COMMAND`.

use folkmoot_e2e::{Cluster, Signal, wait_until};
use serde_json::{Value, json};

use super::{UNTIL_GO, documents, fill_history, pause_and_expire, touch, with_short_history};
use crate::support::{start_script, stat, words};

/// Returns the paths and values in the input of each run.
fn states(output: &str) -> Value {
    let of_run = |input: &Value| -> Value {
        let nodes = input["nodes"].as_array().unwrap().iter();
        let entry = |node: &Value| {
            (
                node["path"].as_str().unwrap().to_owned(),
                node["data"].clone(),
            )
        };
        nodes.map(entry).collect()
    };
    documents(output).iter().map(of_run).collect()
}

#[test]
fn changes_during_a_run_cause_one_further_run_after_it() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.run_ok(&words("put -p /app/a 1"));
    let script = format!("mkdir alone || exit 9; cat; {UNTIL_GO}; rmdir alone");
    let watcher = start_script(&cli, "watch /app -r --count 3", &script);
    watcher.line("the first run", |_| true);
    for change in ["put /app/a 2", "put /app/b 3", "delete /app/a"] {
        cli.run_ok(&words(change));
    }
    touch(&cli, "go");
    watcher.line("the second run", |line| line.contains("/app/b"));
    cli.run_ok(&words("put /app/b 4"));
    let expected = json!([
        {"/app": "", "/app/a": "1"},
        {"/app": "", "/app/b": "3"},
        {"/app": "", "/app/b": "4"},
    ]);
    assert_eq!(states(&watcher.end().succeeded().stdout), expected);
}

#[test]
fn constant_changes_do_not_starve_the_command() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let mut watcher = start_script(&cli, "watch /a --debounce 1 --count 2", "cat");
    watcher.line("the first run", |_| true);
    let write_until_end = || {
        cli.run_ok(&words("put /a busy"));
        watcher.has_ended().then_some(())
    };
    wait_until("the second run", write_until_end, String::new);
    let ran = watcher.end().succeeded();
    assert_eq!(states(&ran.stdout), json!([{}, {"/a": "busy"}]));
    assert_eq!(ran.stderr.matches("no node at /a").count(), 1, "{ran}");
}

#[test]
fn the_command_gets_the_present_state_after_a_gap() {
    let cluster = with_short_history();
    let cli = cluster.cli();
    let mut watcher = start_script(&cli, "watch /a --count 2", "cat");
    watcher.line("the first run", |_| true);
    pause_and_expire(&cli, &mut watcher);
    watcher.signal(Signal::CONT);
    let watches = || watcher.stderr().matches("watching").nth(1).map(drop);
    wait_until("the second watch", watches, || watcher.stderr());

    pause_and_expire(&cli, &mut watcher);
    cli.run_ok(&words("put /a missed"));
    fill_history(&cli);
    watcher.signal(Signal::CONT);
    let expected = json!([{}, {"/a": "missed"}]);
    assert_eq!(states(&watcher.end().succeeded().stdout), expected);
}

#[test]
fn a_failed_command_runs_again_and_an_interrupt_ends_it() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let failing = start_script(&cli, "watch /a --count 2", "cat; exit 7").end();
    assert_eq!(failing.code, Some(7), "{failing}");
    assert_eq!(states(&failing.stdout), json!([{}, {}]));
    assert!(failing.stderr.contains("again in 1 s"), "{failing}");
    let missing = cli.run(&words("watch /a -- ./missing"));
    missing.failed(127, "command", "./missing");
    assert_eq!(cli.run(&words("watch /a --from 1 -- true")).code, Some(2));

    let mut watcher = start_script(&cli, "watch /a", "echo $$; exec sleep 600");
    let command = watcher.line("the command", |_| true).parse().unwrap();
    watcher.signal(Signal::TERM);
    assert_eq!(watcher.end().code, Some(130));
    assert_eq!(stat(command, 0), None);
}
