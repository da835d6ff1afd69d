//! Live plugins: what they use, and the comparison with a candidate.

use folkmoot_e2e::{Cluster, Process, wait_until};

const TOP: [&str; 2] = ["plugin", "top"];

#[test]
fn the_use_of_each_mount_is_shown() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.install_standard_plugins();
    cli.install("for-tests/hostile");
    cli.run_ok(&["mount", "add", "/hostile", "hostile"]);
    let live = Process::start(&mut cli.command(&TOP));
    for _ in 0..2 {
        cli.run_ok(&["call", "/counter", "add", r#"{"amount": 1}"#]);
    }
    cli.run(&["call", "/counter", "add", "{}"])
        .failed(1, "bad-arguments", "add");
    cli.run(&["call", "/hostile", "panic"])
        .failed(1, "plugin-fault", "asked to panic");

    let once = || cli.ask(&[&TOP[..], &["--once"]].concat());
    let usage_of = |mount: &str| {
        let plugins = once()["plugins"].clone();
        let mut plugins = plugins.as_array().cloned().into_iter().flatten();
        plugins.find(|plugin| plugin["mount"] == mount)
    };
    // The fault came last: figures that contain it contain all calls.
    let faulty = || usage_of("/hostile").filter(|usage| usage["faults"] == 1);
    wait_until("the fault", faulty, || once().to_string());
    let counter = usage_of("/counter").expect("the counter");
    assert_eq!(counter["calls"], 3);
    assert_eq!(counter["plugin"], "counter");
    assert_eq!(counter["rejections"], 1);
    assert_eq!(counter["faults"], 0);
    assert_eq!(counter["throttled"], false);
    for used in ["fuel", "nanos"] {
        assert!(counter[used].as_u64() > Some(0), "{counter}");
    }

    // Later tables show the use since the one before.
    live.line("the totals", |line| {
        line.starts_with("plugins since the election")
    });
    live.line("the rates", |line| line.starts_with("plugins in the last"));
    live.line("the counter", |line| line.contains("/counter"));
    let _ = live.kill();
}

#[test]
fn a_candidate_is_compared_on_live_calls() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.install_standard_plugins();
    let add = || cli.ask(&["call", "/counter", "add", r#"{"amount": 1}"#])["total"].as_u64();
    // Calls the counter until the comparison has ended, and returns its report.
    let compare = |candidate: &str, format: &str| {
        let shadow = ["plugin", "shadow", "/counter", candidate, "--seconds", "2"];
        let shadow = [&["--output", format], &shadow[..]].concat();
        let mut shadow = Process::start(&mut cli.command(&shadow));
        let before = add();
        let mut calls = 0;
        while !shadow.has_ended() {
            calls += 1;
            assert_eq!(add(), before.map(|before| before + calls));
        }
        shadow.end().succeeded()
    };
    let same = compare("counter", "json").json();
    assert!(same["compared"].as_u64() > Some(0), "{same}");
    assert_eq!(same["different"], 0, "{same}");
    assert!(same["candidate"]["fuel"].as_u64() > Some(0), "{same}");

    let lock = folkmoot_e2e::guest("lock");
    let other = compare(&lock.to_string_lossy(), "json").json();
    assert_eq!(other["different"], other["compared"], "{other}");
    let first = &other["differences"][0];
    assert_eq!(first["call"]["operation"], "add");
    assert!(
        first["active"]["result"]["reply"]["total"].is_u64(),
        "{other}"
    );
    assert!(
        first["candidate"]["result"]["rejected"].is_object(),
        "{other}"
    );

    let text = compare(&lock.to_string_lossy(), "text");
    assert!(
        text.stdout.contains(r#"difference in add {"amount":1}"#),
        "{text}"
    );
}
