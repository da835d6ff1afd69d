//! `put`, `txn`, and times to live.

use std::collections::BTreeSet;
use std::time::Duration;

use folkmoot_client::{Client, Multi, NodeKind};
use folkmoot_e2e::{Cluster, wait_until};
use serde_json::json;

use super::{ask, piped, run, text};
use crate::support::{client_config, runtime, words};

#[test]
fn put_creates_or_sets_also_in_a_race() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    run(&cli, "put /a/b 1").failed(1, "no-parent", "add --parents");
    for command in ["put", "create"] {
        let guarded = format!("{command} -p /a/b 1 --guard /none=1");
        run(&cli, &guarded).failed(1, "guard-failed", "/none");
        run(&cli, &format!("{command} -p /a//b 1")).failed(1, "bad-path", "empty");
    }
    assert_eq!(cli.children("/"), ["folkmoot"]);

    let racing = [(); 6].map(|()| cli.start(&words("put -p /a/b/c x")));
    let results = racing.map(|put| put.end().succeeded().json());
    let versions = results.iter().map(|put| put["version"].as_u64().unwrap());
    assert_eq!(versions.collect::<BTreeSet<_>>(), (0..6).collect());
    assert!((results.iter()).all(|put| put["created"] == (put["version"] == 0)));

    assert_eq!(text(&cli, "put /n -1"), "created /n\n");
    assert_eq!(text(&cli, "set /n -5"), "version 1\n");
    assert_eq!(cli.value("/n"), "-5");
}

#[test]
fn a_transaction_takes_effect_whole_or_names_its_refused_operation() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let token = ask(&cli, "create /a")["zxid"].clone();
    let with_version = |version: u64| {
        let operations = json!([
            {"op": "create", "path": "/a/n-", "data_hex": "ff", "sequential": true},
            {"op": "set", "path": "/a", "data": "new", "version": version},
            {"op": "create", "path": "/b", "ttl_ms": 600_000},
        ]);
        json!({"operations": operations, "guards": [{"path": "/a", "token": token}]}).to_string()
    };
    let refused = piped(&cli, "txn", &with_version(3));
    refused.failed(1, "multi-refused", "operations[1] (set /a) was refused");
    assert_eq!(refused.error()["index"], 1);
    assert_eq!(refused.error()["cause"], "bad-version");
    piped(&cli, "txn --guard /a=1", &with_version(0)).failed(1, "guard-failed", "token 1");
    for (input, says) in [
        ("", "expected JSON such as"),
        (r#"{"operations": ["#, "incomplete"),
        (r#"{"operations": [{"op": "move"}]}"#, "one of `check`"),
        (r#"{"operations": [{"op": "set", "path": "/a"}]}"#, "[0]"),
        (
            r#"{"operations": [{"op": "delete", "path": "/a", "version": null}]}"#,
            "null",
        ),
        (
            r#"{"operations": [{"op": "create", "path": "/e", "ephemeral": true}]}"#,
            "would end with this command",
        ),
    ] {
        piped(&cli, "txn", input).failed(2, "configuration", says);
    }
    assert_eq!(text(&cli, "get -r /a"), "/a\n");

    let saved = format!("\u{feff}{}\r\n", with_version(0));
    let done = piped(&cli, "txn", &saved).succeeded().json();
    let first = "/a/n-00000000000000000000";
    let results = json!([{"path": first}, {"path": "/a", "version": 1}, {"path": "/b"}]);
    assert_eq!(done["results"], results);
    assert_eq!(ask(&cli, "stat /b")["czxid"], done["zxid"]);
    assert_eq!(
        text(&cli, "get -r /a"),
        format!("/a = new\n{first} = 0xff\n")
    );
}

#[test]
fn a_time_to_live_is_shown_and_changed_and_ends_its_node() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let ttl = |path: &str| cli.ask(&["stat", path])["ttl_ms"].as_u64();
    ask(&cli, "create /a --ttl 1h");
    assert!(text(&cli, "stat /a").contains("3600000 (until 20"));
    ask(&cli, "put /a kept");
    assert_eq!(ttl("/a"), Some(3_600_000));
    ask(&cli, "put /a permanent --remove-ttl");
    assert_eq!(ttl("/a"), None);
    run(&cli, "put /a x --ttl 0").failed(2, "configuration", "expected 1 ms");
    run(&cli, "create /b --ttl 1 --ephemeral").failed(2, "configuration", "cannot be used");

    runtime().block_on(async {
        let client = Client::connect(client_config(&cluster)).await.unwrap();
        let session = client.open_session().await.unwrap();
        let (hour, kind) = (Duration::from_secs(3600), NodeKind::PERSISTENT);
        let multi = Multi::new().create_with_ttl("/long", "", kind, hour);
        let multi = multi.set_with_ttl("/a", "", Some(2), Some(2 * hour));
        session.multi(multi).await.unwrap();
        assert_eq!(session.ttl("/a").await.unwrap(), Some(2 * hour));
    });
    ask(&cli, "put /a short --ttl 50ms");
    ask(&cli, "put /b short --ttl 50ms");
    let is_gone = || (cli.children("/") == ["folkmoot", "long"]).then_some(());
    wait_until("the expiry", is_gone, || text(&cli, "ls"));
}

#[test]
fn a_cluster_with_an_earlier_release_refuses_a_time_to_live_and_goes_on() {
    let cluster = Cluster::init(1);
    cluster.configure(1, |config| drop(config.insert("protocol".into(), 2.into())));
    let cluster = cluster.start_all();
    let cli = cluster.cli();
    run(&cli, "create /a x --ttl 5").failed(1, "upgrade-needed", "upgrade");
    ask(&cli, "put /a x");
    assert_eq!(ask(&cli, "stat /a")["data_length"], 1);
    assert_eq!(ask(&cli, "export /a")["nodes"][0]["data"], "x");
}
