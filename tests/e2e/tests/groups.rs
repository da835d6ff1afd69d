//! Members of a group, each of them a process, and their states as seen by other clients.

use std::time::Duration;

use folkmoot_e2e::{Cli, Cluster, Process, Signal};
use serde_json::Value;

use crate::support::{cli_without, idle_member, start_script, wait_for_member, words};

/// Joins a member that prints its environment and sleeps.
fn worker(cli: &Cli, id: &str, zone: &str, timeout: &str) -> Process {
    let script = "echo \"$FOLKMOOT_GROUP $FOLKMOOT_MEMBER $FOLKMOOT_GUARD\"; exec sleep 1000";
    let spec = format!("--id {id} --address 10.0.0.1:80 --zone {zone} --meta role=db");
    let join = format!("member join workers {spec} --session-timeout {timeout}");
    let process = start_script(cli, &join, script);
    let begins = format!("workers {id} /folkmoot/groups/workers/live/{id}=");
    process.line("the environment of the member", |line| {
        line.starts_with(&begins)
    });
    process
}

fn wait_until_gone(cli: &Cli, id: &str, why: &str) {
    let is_gone = |member: &Value| member["state"] == "gone" && member["why"] == why;
    wait_for_member(cli, id, is_gone);
}

/// Waits until a watch reports this state of a member.
fn sees(watcher: &Process, id: &str, state: &str) {
    watcher.document("a member's state", |document| {
        let member = &document["member"];
        (member["id"] == id && member["state"] == state).then_some(())
    });
}

#[test]
fn changes_of_members_are_visible_to_all_clients() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    assert_eq!(
        cli.ask(&["member", "list", "workers"]),
        Value::Array(Vec::new())
    );
    // The first session expires soon. The other survives an election on the slowest machine.
    let killed = worker(&cli, "w1", "a", "10");
    let mut stopped = worker(&cli, "w2", "b", "30");
    let watcher = cluster.cli_of(1).start(&["member", "watch", "workers"]);
    sees(&watcher, "w2", "alive");

    // A second process with the same id is refused, and the session of the first one continues.
    let again = cli.run(&words("member join workers --id w1 --wait 0 -- true"));
    again.failed(1, "member-in-use", "belongs to another session");

    cli.run_ok(&["member", "drain", "workers", "w2"]);
    sees(&watcher, "w2", "draining");

    let leader = cluster.leader();
    cluster.kill(leader);
    killed.kill();
    wait_until_gone(&cli_without(&cluster, leader), "w1", "session-expired");
    cluster.start_server(leader);
    cluster.leader_of(3);

    stopped.signal(Signal::TERM);
    let ended = stopped.end();
    assert_eq!(ended.code, Some(128 + 15), "{ended}");
    wait_until_gone(&cli, "w2", "session-closed");
    cli.run_ok(&["member", "remove", "workers", "w2"]);
    let members = cli.ask(&["member", "list", "workers"]);
    let is_kept = |member: &Value| member["id"] == "w2";
    assert!(!members.as_array().unwrap().iter().any(is_kept));
    cli.run(&["member", "undrain", "workers", "w2"]).failed(
        1,
        "unknown-member",
        "has no member w2",
    );

    // The watcher outlasts the group.
    let remove = words("group remove workers");
    cli.run_ok(&remove);
    cli.run(&remove).failed(1, "no-node", "workers");
    let _next = worker(&cli, "w3", "a", "30");
    sees(&watcher, "w3", "alive");
    cli.run(&remove).failed(1, "member-in-use", "w3");
    cluster.wait_for_agreement();
}

/// A new leader gives the session of a dead process a whole timeout again.
#[test]
fn the_wait_for_an_id_begins_again_under_a_new_leader() {
    let mut cluster = Cluster::start(1);
    let cli = cluster.cli();
    let first = idle_member(&cli, "workers --id w1 --session-timeout 3");
    let join = "member join workers --id w1 --session-timeout 60 --timeout 60 -- true";
    let second = cli.start(&words(join));
    second.note("the wait", |line| line.contains("waiting up to"));

    cluster.kill(1);
    first.kill();
    // The outage uses up the three timeouts.
    std::thread::sleep(Duration::from_secs(9));
    cluster.start_server(1);
    let ended = second.end();
    assert_eq!(ended.code, Some(0), "{ended}");
}

#[test]
fn a_live_member_keeps_its_id_beyond_the_default_wait() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let _first = idle_member(&cli, "workers --id w1 --session-timeout 3");
    let twin = cli.run(&words("member join workers --id w1 -- true"));
    twin.failed(1, "member-in-use", "stop its process");
}

#[test]
fn invalid_member_data_is_refused() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let join = |options: &[&str]| {
        let mut arguments = vec!["member", "join", "workers", "--id", "w1"];
        arguments.extend(options);
        arguments.extend(["--", "true"]);
        cli.run(&arguments)
    };
    join(&["--capacity", "0"]).failed(1, "bad-member", "at least 1");
    join(&["--capacity", "1,1,1,1,1"]).failed(1, "bad-member", "at most 4");
    join(&["--zone", "a//b"]).failed(1, "bad-member", "invalid zone");
    join(&["--meta", &format!("k={}", "v".repeat(100_000))]).failed(1, "bad-member", "16384");
    let twice = join(&["--meta", "a=1", "--meta", "a=2"]);
    twice.failed(2, "configuration", "given twice");
    cli.run(&["member", "join", "a/b", "--id", "w1", "--", "true"])
        .failed(1, "bad-member", "invalid group name");
    assert_eq!(cli.children("/folkmoot/groups"), Vec::<String>::new());
}

/// The restart is announced only when the command exits, so that the cluster does not wait longer
/// for a worker that fails.
#[test]
fn a_restart_is_announced_when_the_command_ends() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let mut worker = idle_member(&cli, "workers --id w1 --restart-delay 3600");
    let member = || cli.ask(&["member", "list", "workers"])[0].clone();
    assert_eq!(member()["restart_delay_ms"], Value::Null, "{}", member());
    worker.signal(Signal::TERM);
    assert_eq!(worker.end().code, Some(128 + 15));
    wait_until_gone(&cli, "w1", "session-closed");
    assert_eq!(member()["restart_delay_ms"], 3_600_000, "{}", member());
}
