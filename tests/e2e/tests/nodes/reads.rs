//! `get` and `ls` with several paths, or with a part of a subtree.

use folkmoot_e2e::{Cli, Cluster};
use serde_json::{Value, json};

use super::{ask, earlier_protocol, run, text};
use crate::rights::{apply, user};

fn json_lines(stdout: &str) -> Vec<Value> {
    Vec::from_iter(stdout.lines().map(|it| serde_json::from_str(it).unwrap()))
}

#[test]
fn get_prints_several_paths_in_their_order_and_names_the_missing_ones() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    ask(&cli, "put /a 1");
    ask(&cli, "put /b 2 --ttl 1h");
    assert_eq!(text(&cli, "get /b /a"), "/b = 2\n/a = 1\n");

    let partial = run(&cli, "get /x /b /y /a");
    assert_eq!(partial.code, Some(1), "{partial}");
    assert_eq!(partial.error()["error"], "no-node");
    assert_eq!(partial.error()["message"], "no node at /x\nno node at /y");
    let [b, a] = json_lines(&partial.stdout).try_into().unwrap();
    assert_eq!(b["ttl_ms"], 3_600_000);
    assert_eq!(a["data"], "1");
    assert_eq!(a["zxid"], b["zxid"]);

    run(&cli, "get /a b").failed(1, "bad-path", "\"b\"");
    for (line, says) in [
        ("get -r /a /b", "pass one path"),
        ("get /a --limit 1", "--recursive"),
        ("get --prefix /a", "'--recursive'"),
        ("ls --prefix /a", "'--recursive'"),
        ("ls /a --limit 0", "--limit"),
        ("ls /a --after /b/c", "not a child of /a"),
        ("get -r /a --after /ab", "not below /a"),
        ("get /a --rev 3", "earlier values are not kept"),
        ("watch /a echo hi", "put `--` before"),
        ("get /a --stale --linearizable", "cannot be used"),
    ] {
        run(&cli, line).failed(2, "configuration", says);
    }
}

fn select_parts(cli: &Cli) {
    for path in ["/u/al/x", "/u/al-b", "/u/ann", "/u/bo", "/user"] {
        cli.run_ok(&["put", "-p", path, "v"]);
    }
    for (line, expected) in [
        ("ls /u/", "al al-b ann bo"),
        ("ls /u --limit 2", "al al-b"),
        ("ls /u --after al-b", "ann bo"),
        ("ls /u --after /u/am --limit 1", "ann"),
        ("ls /u --prefix a --after al", "al-b ann"),
        ("ls /u --prefix a --limit 1", "al"),
        ("ls /u --prefix z", ""),
        ("ls / --prefix us", "user"),
        ("ls -r /u/ --limit 3", "/u /u/al /u/al/x"),
        ("ls -r /u --after /u/al/x", "/u/al-b /u/ann /u/bo"),
        ("ls -r /u --after /u/bo", ""),
        ("get -r /u --prefix al", "/u/al /u/al/x = v /u/al-b = v"),
        ("get -r /u/ --after ann", "/u/bo = v"),
    ] {
        let printed = text(cli, line).replace('\n', " ");
        assert_eq!(printed.trim_end(), expected, "{line}");
    }
    for line in ["ls /none --prefix a", "ls -r /none --after /none/a"] {
        run(cli, line).failed(1, "no-node", "/none");
    }

    let cut = run(cli, "ls /u --limit 3").succeeded();
    assert_eq!(cut.json()["truncated"], true);
    assert!(cut.stderr.contains(r#"--after "ann""#), "{cut}");
    assert!(ask(cli, "ls /u --limit 4")["truncated"].is_null());
    let marks = |line: &str| {
        let nodes = json_lines(&run(cli, line).succeeded().stdout);
        Value::from_iter(nodes.iter().map(|node| node["truncated"].clone()))
    };
    assert_eq!(marks("get -r /u --limit 2"), json!([null, true]));
    assert_eq!(marks("get -r /u/al --limit 2"), json!([null, null]));
}

#[test]
fn a_prefix_a_start_and_a_limit_select_a_part() {
    let cluster = Cluster::start(1);
    select_parts(&cluster.cli());

    apply(&cluster, "[role.app]\nmembers = ['app']\nread = ['/u/bo']");
    let app = user(&cluster, "app", "app");
    assert_eq!(text(&app, "ls /u --limit 1"), "bo\n");
    run(&app, "get /u/bo /u/ann").failed(1, "access-denied", "/u/ann");
}

#[test]
fn an_earlier_protocol_gives_the_same_parts_but_not_several_paths() {
    let cluster = earlier_protocol();
    let cli = cluster.cli();
    select_parts(&cli);
    run(&cli, "get /u /user").failed(1, "upgrade-needed", "upgrade");
}
