//! Reading a mount's log, recording its calls, and replaying them without the cluster.

use folkmoot_e2e::{Cluster, Process, Signal, guest, wait_until};

#[test]
fn recorded_calls_are_replayed_with_any_recipe() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.install_standard_plugins();
    cli.run(&["plugin", "record", "/nothing"])
        .failed(1, "unknown-mount", "/nothing");

    let empty = ["--file", "empty.recording", "--seconds", "0.1"];
    cli.run_ok(&[&["plugin", "record", "/locks"], &empty[..]].concat());
    cli.run(&[&["plugin", "record", "/locks"], &empty[..]].concat())
        .failed(2, "configuration", "exists already: remove it");

    let record = ["plugin", "record", "/locks", "--seconds", "600"];
    let mut recording = cli.start(&record);
    recording.note("the warning", |line| line.contains("locks.recording"));
    // Calls that wait, and sessions that end while they hold the lock.
    let lock = || cli.start(&["lock", "/locks/a", "--", "true"]);
    for process in [lock(), lock(), lock()] {
        let _ = process.end().succeeded();
    }
    cli.run_ok(&["create", "/locks/plain", "of another client"]);
    let _ = lock().end().succeeded();
    recording.signal(Signal::INT);
    let calls = recording.end().succeeded().json()["calls"].as_u64();
    assert!(calls > Some(4), "{calls:?}");
    for id in 1..=3 {
        let _ = cluster.kill(id);
    }

    let replay = |name: &str, recording: &str| {
        let component = guest(name);
        let component = component.to_string_lossy();
        cli.run(&["plugin", "replay", &component, recording])
    };
    replay("lock", "empty.recording").failed(1, "nothing-compared", "empty.recording");
    let same = replay("lock", "locks.recording").succeeded().json();
    assert_eq!(same["different"], 0, "{same}");
    assert_eq!(same["compared"].as_u64(), calls, "{same}");

    let other = replay("counter", "locks.recording");
    assert_eq!(other.code, Some(5), "{other}");
    let other = other.json();
    assert_eq!(other["differences"][0]["call"]["operation"], "acquire");
}

#[test]
fn a_log_shows_tracebacks_across_a_change_of_leader() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.install("for-tests/hostile");
    cli.run_ok(&["mount", "add", "/hostile", "hostile"]);
    let logs = || cli.run(&["plugin", "logs", "/hostile"]);
    wait_until(
        "feature level 4",
        || logs().code.filter(|code| *code == 0),
        || logs().stderr,
    );
    cli.run(&["plugin", "logs", "/nothing"])
        .failed(1, "unknown-mount", "/nothing");
    let follow = ["--output", "text", "plugin", "logs", "hostile", "--follow"];
    let following = Process::start(&mut cli.command(&follow));
    // The command is repeated, because an election on a busy machine can lose its lines.
    let shows = |command: &[&str], text: &str| {
        let look = || {
            let _ = cli.run(command);
            following.stdout().find(text)
        };
        wait_until(text, look, || following.stdout() + &following.stderr());
    };
    shows(
        &["call", "/hostile", "panic", "{}"],
        "\n  | it was asked to panic\n",
    );
    cli.run_ok(&["cluster", "transfer"]);
    following.note("the new leader", |line| line.contains("leader has changed"));
    shows(
        &["call", "/hostile", "log-forever", "{}"],
        "further lines of this call",
    );
}
