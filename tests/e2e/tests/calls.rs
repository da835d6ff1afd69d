//! Calls that wait in the cluster, and the configuration of mounts.

use folkmoot_e2e::{Cluster, Signal, guest};

use crate::support::start_script;

const ACQUIRE: [&str; 4] = ["call", "/locks", "acquire", r#"{"name": "one"}"#];

#[test]
fn a_call_that_waits_is_noted_and_can_be_limited() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.install_standard_plugins();
    let holder = start_script(&cli, "lock /locks/one", "echo held; sleep 60");
    holder.line("the lock", |line| line == "held");

    let limited = cli.run(&[&ACQUIRE[..], &["--wait", "0.2"]].concat());
    limited.failed(75, "wait-ended", "was cancelled");
    let waits = cli.start(&ACQUIRE);
    waits.note("that the call waits", |line| {
        line.contains("the call waits")
    });
    let _ = holder.kill();
    // The lock is free again once the holder's session has expired.
    let granted = waits.end().succeeded().json();
    assert!(granted["token"].as_u64().is_some(), "{granted}");
}

#[test]
fn a_mount_keeps_its_configuration_when_its_plugin_is_replaced() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.install("for-tests/hostile");
    let add = ["mount", "add", "/greeting", "hostile"];
    let greeting = || cli.ask(&["call", "/greeting", "greeting"]);
    cli.run_ok(&[&add[..], &["--config", "hello"]].concat());
    cli.run_ok(&add);
    assert_eq!(greeting(), "hello");
    assert_eq!(cli.ask(&["plugin", "list"])[0]["mounts"][0], "/greeting");

    cli.install("lock");
    let lock = cli.run(&["mount", "upgrade", "/greeting", "lock"]);
    assert_eq!(
        lock.code,
        Some(1),
        "the lock has no such configuration: {lock}"
    );
    let file = guest("for-tests/hostile");
    let upgraded = cli.ask(&["mount", "upgrade", "/greeting", &file.to_string_lossy()]);
    assert_eq!(upgraded["from"], upgraded["to"]);
    assert_eq!(greeting(), "hello");
    cli.run(&["mount", "upgrade", "/nowhere", "lock"]).failed(
        1,
        "unknown-mount",
        "nothing is mounted at /nowhere",
    );

    cli.run_ok(&[&add[..], &["--config", ""]].concat());
    assert_eq!(greeting(), "");
}

#[test]
fn a_command_runs_while_its_permits_are_held() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.install_standard_plugins();
    cli.install("semaphore");
    let add = ["mount", "add", "/semaphores", "semaphore"];
    cli.run_ok(&[&add[..], &["--config", r#"{"permits": 2}"#]].concat());
    cli.run_ok(&["create", "/guarded", "0"]);
    cli.run_ok(&["lock", "/semaphores/pool", "--", "true"]);
    let hold = |permits: u32, options: &[&str], script: &str| {
        let arguments = format!(r#"{{"name": "pool", "permits": {permits}}}"#);
        let hold = ["hold", "/semaphores", "acquire", &arguments];
        cli.start(&[&hold[..], options, &["--", "sh", "-c", script]].concat())
    };
    let mut holder = hold(2, &["--wait", "0"], "echo $FOLKMOOT_GUARD; sleep 60");
    let guard = holder.line("the guard", |line| {
        line.starts_with("/semaphores/holders/pool#2-")
    });
    cli.run_ok(&["set", "/guarded", "1", "--guard", &guard]);
    hold(1, &["--wait", "0"], "true")
        .end()
        .failed(75, "held", "nothing was granted");
    let next = hold(1, &[], "test $FOLKMOOT_FENCING_TOKEN -gt 0 && exit 7");
    next.note("that the call waits", |line| {
        line.contains("the call waits")
    });
    holder.signal(Signal::TERM);
    assert_eq!(holder.end().code, Some(143));
    assert_eq!(next.end().code, Some(7));
    cli.run(&["set", "/guarded", "2", "--guard", &guard])
        .failed(1, "guard-failed", "does not hold");
    // The counter grants nothing.
    let add = ["hold", "/counter", "add", r#"{"amount": 1}"#, "--", "true"];
    cli.run(&add).failed(4, "bad-reply", "grant nothing");
}

#[test]
fn readers_share_a_lock() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.install_standard_plugins();
    let lock = ["lock", "/locks/one", "--wait", "0"];
    let shared = [&lock[..], &["--shared", "--"]].concat();
    let reader = cli.start(&[&shared[..], &["sh", "-c", "echo held; sleep 60"]].concat());
    reader.line("the lock", |line| line == "held");
    cli.run_ok(&[&shared[..], &["true"]].concat());
    cli.run(&[&lock[..], &["--", "true"]].concat()).failed(
        75,
        "held",
        "/locks/one is held by another session",
    );
}
