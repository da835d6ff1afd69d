//! Upgrades of a mount, and the way back.

use folkmoot_client::{Client, NodeKind};
use folkmoot_e2e::{Process, Signal, guest};
use serde_json::json;

use crate::support::{client_config, cluster_with, runtime, words};

#[test]
fn a_mount_is_upgraded_and_goes_back() {
    let cluster = cluster_with(&[("counter", "/counter")]);
    let cli = cluster.cli();
    let add = || cli.ask(&["call", "/counter", "add", r#"{"amount": 1}"#]);
    assert_eq!(add(), json!({"total": 1}));
    let standard = cli.ask(&["plugin", "list"])[0].clone();

    // A dry run changes nothing, and removes the component that it has installed.
    let file = guest("for-tests/next-counter");
    let file = file.to_string_lossy();
    let upgrade = |plugin, options: &[&'static str]| -> Vec<_> {
        [&["mount", "upgrade", "/counter", plugin], options].concat()
    };
    let tried = cli.ask(&upgrade(&file, &["--dry-run"]));
    assert_eq!(
        tried["nodes"],
        json!({"created": 1, "changed": 0, "deleted": 1})
    );
    assert_eq!(tried["from"]["digest"], standard["digest"]);
    assert_eq!(tried["to"]["state_version"], 2);
    assert_eq!(cli.ask(&["plugin", "list"]), json!([standard]));
    assert_eq!(add(), json!({"total": 2}));

    let upgraded = cli.ask(&upgrade(&file, &[]));
    assert_eq!(upgraded["from"], tried["from"]);
    assert_eq!(upgraded["to"], tried["to"]);
    assert_eq!(add(), 3);

    // Both have the same name now.
    let ambiguous = cli.run(&upgrade("counter", &[]));
    ambiguous.failed(2, "configuration", "counter@99.0.0");
    let version = tried["from"]["version"].as_str().expect("a version");
    let before = format!("counter@{version}");
    let text = cli.text(&upgrade(&before, &[]));
    assert!(text.starts_with("upgraded /counter\n"), "{text}");
    for line in [
        "  from counter@99.0.0, digest ".to_owned(),
        format!("  to   {before}, digest "),
    ] {
        assert!(text.contains(&line), "{text}");
    }
    assert_eq!(add(), json!({"total": 4}));

    let rollback = words("mount rollback /counter");
    cli.run_ok(&upgrade(&before, &[]));
    cli.run_ok(&rollback);
    assert_eq!(add(), 5);
    cli.run_ok(&rollback);
    assert_eq!(add(), json!({"total": 6}));

    let removed = cli.run(&words("plugin remove counter@99.0.0")).succeeded();
    assert!(
        removed.stderr.contains("mount rollback /counter"),
        "{removed}"
    );
    cli.run(&rollback)
        .failed(1, "unknown-component", "was removed");

    // An empty custom section makes another build of the same version.
    let rebuilt = cluster.folder().join("rebuilt.wasm");
    let bytes = [std::fs::read(&*file).unwrap(), vec![0, 2, 1, b'x']].concat();
    std::fs::write(&rebuilt, bytes).unwrap();
    let rebuilt = rebuilt.to_string_lossy();
    for build in [&*file, &*rebuilt, &*file] {
        let installed = cli.ask(&["plugin", "install", build, "--name", "counter"]);
        let mounted = cli.ask(&words("mount add /more counter@99.0.0"));
        assert_eq!(mounted["digest"], installed["digest"]);
    }
    let listed = cli.ask(&["plugin", "list"]);
    assert_eq!(listed[1]["superseded"], true);
    assert_eq!(listed[2]["superseded"], false);
    cli.run_ok(&rollback);
    assert_eq!(add(), 7);
}

#[test]
fn an_upgrade_without_a_way_back_needs_a_flag() {
    let cluster = cluster_with(&[("counter", "/counter")]);
    let cli = cluster.cli();
    // The same component, with a description that does not declare the way back.
    let mut component = std::fs::read(guest("for-tests/next-counter")).expect("a component");
    let field = b"migrates_back_to";
    let places = 0..component.len() - field.len();
    for place in places {
        if component[place..].starts_with(field) {
            component[place] = b'-';
        }
    }
    let file = cluster.folder().join("one-way.wasm");
    std::fs::write(&file, component).expect("a file");
    let upgrade = ["mount", "upgrade", "/counter", &file.to_string_lossy()];
    let tried = cli.text(&[&upgrade[..], &["--dry-run"]].concat());
    assert!(tried.contains("no way back: counter@99.0.0"), "{tried}");
    cli.run(&upgrade)
        .failed(1, "no-way-back", "add --no-way-back to upgrade anyway");
    let upgraded = cli.ask(&[&upgrade[..], &["--no-way-back"]].concat());
    assert_eq!(upgraded["way_back"], false);

    let previous = upgraded["from"]["digest"].as_str().expect("a digest");
    for back in [
        "rollback /counter".to_owned(),
        format!("add /counter {previous}"),
    ] {
        cli.run(&words(&format!("mount {back} --force"))).failed(
            1,
            "no-migration",
            "declares no conversion back to 1",
        );
    }
}

#[test]
fn r83_an_upgrade_is_refused_if_its_way_back_loses_data() {
    let cluster = cluster_with(&[("counter", "/counter")]);
    let cli = cluster.cli();
    let add = || cli.ask(&words(r#"call /counter add {"amount":5}"#));
    add();
    let next = guest("for-tests/next-counter");
    let next = &*next.to_string_lossy();
    let upgrade = |options: &'static str| {
        [vec!["mount", "upgrade", "/counter", next], words(options)].concat()
    };

    let tried = cli.ask(&upgrade("--config forgets --dry-run"));
    assert_eq!(tried["way_back"], false, "{tried}");
    cli.run(&upgrade("--config forgets"))
        .failed(1, "no-way-back", "the data of /counter/total");
    assert_eq!(add(), json!({"total": 10}));

    let tried = cli.text(&upgrade("--config keeps --dry-run"));
    for line in [
        "operations that go: read",
        "a rollback fits until the mount grows to about",
    ] {
        assert!(tried.contains(line), "{tried}");
    }
    let upgraded = cli.ask(&upgrade("--config keeps"));
    assert!(
        upgraded["rollback"]["growth_factor"].as_f64() > Some(1.0),
        "{upgraded}"
    );
    assert_eq!(add(), 15);
    cli.run_ok(&words("mount rollback /counter"));
    assert_eq!(add(), json!({"total": 20}));

    let untried = cli.ask(&upgrade("--config forgets --no-way-back"));
    assert_eq!(untried["unchecked"], json!(["way_back"]));
}

#[test]
fn r83_ending_grants_needs_its_own_flag_and_mount_add_only_warns() {
    let cluster = cluster_with(&[("counter", "/counter"), ("counter", "/other")]);
    let cli = cluster.cli();
    cli.run_ok(&words(r#"call /counter add {"amount":5}"#));
    let runtime = runtime();
    let client = runtime
        .block_on(Client::connect(client_config(&cluster)))
        .unwrap();
    let session = runtime.block_on(client.open_session()).unwrap();
    let hold = session.create("/counter/total/job", "", NodeKind::EPHEMERAL);
    runtime.block_on(hold).unwrap();
    let next = guest("for-tests/next-counter");
    let next = &*next.to_string_lossy();
    let upgrade = |option| ["mount", "upgrade", "/counter", next, option];

    let tried = cli.ask(&upgrade("--dry-run"));
    let job = json!({"count": 1, "paths": ["/counter/total/job"]});
    assert_eq!(tried["ended_grants"], job);
    cli.run(&upgrade("--force"))
        .failed(1, "ends-grants", "/counter/total/job");
    assert_eq!(cli.children("/counter/total"), ["job"]);
    assert_eq!(cli.ask(&upgrade("--end-grants"))["ended_grants"], job);

    let add = words("mount add /other counter@99.0.0");
    let replaced = cli.run(&add).succeeded();
    assert!(
        replaced.stderr.contains("use `folkmoot mount upgrade`"),
        "{replaced}"
    );
    let repeated = cli.run(&add).succeeded();
    assert!(!repeated.stderr.contains("warning"), "{repeated}");
}

#[test]
fn a_candidate_of_another_state_version_is_compared_on_migrated_nodes() {
    let cluster = cluster_with(&[("counter", "/counter")]);
    let cli = cluster.cli();
    let add = || cli.ask(&words(r#"call /counter add {"amount":100}"#));
    let next = guest("for-tests/next-counter");
    let next = &*next.to_string_lossy();
    let record = |file: &str| {
        let mut recording = cli.start(&words(&format!(
            "plugin record /counter --seconds 600 --file {file}"
        )));
        recording.note("the warning", |line| line.contains(file));
        add();
        recording.signal(Signal::INT);
        let _ = recording.end().succeeded();
    };
    add();
    record("old.recording");
    let replayed = Process::start(&mut cli.command(&["plugin", "replay", next, "old.recording"]));
    let replayed = replayed.end();
    assert_eq!(replayed.code, Some(5), "{replayed}");
    // The next version replies with the number alone.
    let marked = "  result.reply\n    active     {\"total\":200}\n    candidate  200\n";
    assert!(replayed.stdout.ends_with(marked), "{replayed}");
    assert!(
        replayed
            .stdout
            .contains("migrated from state version 1 to 2")
    );

    cli.run_ok(&["mount", "upgrade", "/counter", next]);
    record("new.recording");
    let counter = guest("counter");
    let counter = &*counter.to_string_lossy();
    let back = ["plugin", "replay", counter, "new.recording"];
    let impossible = cli.run(&back);
    assert_eq!(impossible.error()["error"], "migration-failed");
    let replayed = cli.run(&[&back[..], &["--recorded", next]].concat()).json();
    let part = json!({"name": "result.reply", "active": 300, "candidate": {"total": 300}});
    assert_eq!(replayed["differences"][0]["parts"], json!([part]));

    let mut shadow = cli.start(&["plugin", "shadow", "/counter", counter, "--seconds", "2"]);
    let mut total = 300;
    while !shadow.has_ended() {
        total += 100;
        assert_eq!(add(), total);
    }
    let report = shadow.end().succeeded().json();
    assert_eq!(report["migration"]["to_state_version"], 1, "{report}");
    let part = &report["differences"][0]["parts"][0];
    assert!(part["active"].as_u64() > Some(300), "{report}");
    assert_eq!(part["candidate"]["total"], part["active"], "{report}");
    assert_eq!(cli.children("/counter"), ["sum"]);
}
