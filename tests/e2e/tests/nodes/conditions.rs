//! Writes that compare first: `txn` with branches, and `--expect-mzxid`.

use folkmoot_e2e::{Cli, Cluster};
use serde_json::json;

use super::{ask, earlier_protocol, piped, run, text};
use crate::rights::{apply, user};

#[test]
fn a_failed_comparison_prints_what_else_has_read_and_exits_with_5() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let claim = |owner: &str| {
        let document = json!({
            "if": [{"path": "/db/owner", "exists": false}],
            "then": [{"op": "put", "path": "/db/owner", "data": owner, "parents": true}],
            "else": [{"op": "get", "path": "/db/owner"}, {"op": "get", "path": "/none"}],
        });
        piped(&cli, "txn", &document.to_string())
    };
    let won = claim("ann").succeeded().json();
    assert_eq!(won["succeeded"], true);
    let created = json!([{"path": "/db/owner", "version": 0, "created": true}]);
    assert_eq!(won["results"], created);

    let lost = claim("bo");
    assert_eq!(lost.code, Some(5), "{lost}");
    let lost = lost.json();
    assert_eq!(lost["succeeded"], false);
    assert_eq!(lost["results"][0]["node"]["data"], "ann");
    assert_eq!(lost["results"][0]["node"]["stat"]["mzxid"], won["zxid"]);
    assert_eq!(lost["results"][1], json!({"path": "/none", "node": null}));

    let otherwise = |last| {
        let document = json!({
            "if": [{"path": "/db/owner", "data": "bo"}],
            "then": [{"op": "delete", "path": "/db/owner"}],
            "else": [{"op": "put", "path": "/trace", "data": ""}, last],
        });
        piped(&cli, "txn", &document.to_string())
    };
    let refused = otherwise(json!({"op": "delete", "path": "/none"}));
    refused.failed(1, "multi-refused", "else[1] (delete /none)");
    assert_eq!(refused.error()["index"], 1);
    assert_eq!(refused.error()["branch"], "else");
    let ephemeral = otherwise(json!({"op": "create", "path": "/e", "ephemeral": true}));
    ephemeral.failed(2, "configuration", "else[1]: an ephemeral node");
    assert_eq!(cli.children("/"), ["db", "folkmoot"]);
}

#[test]
fn an_expected_mzxid_does_not_match_a_node_that_was_created_again() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let former = ask(&cli, "put /a first --expect-mzxid 0")["zxid"].clone();
    ask(&cli, "delete /a");
    let commands = ["set /a mine", "put /a mine", "delete /a"];
    let with = |command: &str, mzxid| run(&cli, &format!("{command} --expect-mzxid {mzxid}"));
    for command in commands {
        with(command, former.clone()).failed(1, "no-node", "/a");
    }
    let mut mzxid = ask(&cli, "put /a second")["zxid"].clone();
    for command in commands {
        let refused = with(command, former.clone());
        refused.failed(1, "bad-version", &format!("mzxid {mzxid}, not {former}"));
        assert_eq!(refused.error()["node"]["data"], "second");
    }
    with("put /a mine", json!(0)).failed(1, "bad-version", "not 0");
    with("put /b/c mine", json!(0)).failed(1, "no-parent", "add --parents");
    with("set /a mine --guard /a=1", mzxid.clone()).failed(1, "guard-failed", "token 1");
    with("delete -r /a", mzxid.clone()).failed(2, "configuration", "cannot be used");
    assert_eq!(cli.value("/a"), "second");

    for (command, version) in commands.into_iter().zip([Some(1), Some(2), None]) {
        let written = with(command, mzxid).succeeded().json();
        assert_eq!(written["version"].as_u64(), version);
        mzxid = written["zxid"].clone();
    }
    assert_eq!(cli.children("/"), ["folkmoot"]);
}

/// Runs commands that need parents. Only a put creates them in the transaction of its node.
fn write_with_parents(cli: &Cli) {
    let cases = [
        ("put -p /t/put/a/b v", "/t/put", "/t/put/a/b"),
        ("create -p /t/new/a/b v --ttl 1h", "/t/new", "/t/new/a/b"),
        (
            "create -p --sequential /t/jobs/a/ v",
            "/t/jobs",
            "/t/jobs/a/00000000000000000000",
        ),
    ];
    for (line, top, path) in cases {
        let written = ask(cli, line);
        assert_eq!(written["path"], path);
        assert_eq!(cli.value(path), "v");
        assert!(cli.ask(&["stat", top])["ttl_ms"].is_null());
        let is_one_transaction = cli.ask(&["stat", top])["czxid"] == written["zxid"];
        assert_eq!(is_one_transaction, line.starts_with("put"), "{line}");
    }
}

#[test]
fn put_and_create_add_missing_parents() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    write_with_parents(&cli);
    assert_eq!(ask(&cli, "stat /t/new/a/b")["ttl_ms"], 3_600_000);
    run(&cli, "create -p /t/new/a/b").failed(1, "node-exists", "/t/new/a/b");

    apply(&cluster, "[role.app]\nmembers = ['app']\nwrite = ['/t']");
    let app = user(&cluster, "app", "app");
    assert_eq!(text(&app, "create -p /t/own/a"), "/t/own/a\n");
    run(&app, "create -p /other/a").failed(1, "access-denied", "/other");
}

#[test]
fn an_earlier_protocol_carries_puts_and_comparisons_as_calls() {
    let cluster = earlier_protocol();
    let cli = cluster.cli();
    write_with_parents(&cli);
    ask(&cli, "put /a 1 --expect-mzxid 0");
    run(&cli, "put /a 2 --expect-mzxid 0").failed(1, "bad-version", "not 0");
}
