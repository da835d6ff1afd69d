//! Recording the calls of a mount, and replaying them without the cluster.

use folkmoot_e2e::{Cluster, Signal, guest};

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
