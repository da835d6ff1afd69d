//! `import FILE --delete`.

use std::fs;

use folkmoot_e2e::{Cli, Cluster, Ran};
use serde_json::{Value, json};

use super::{ask, earlier_protocol, file, piped, run, text, write_numbered};
use crate::support::{cluster_with, words};

fn import(cli: &Cli, options: &str, nodes: &Value) -> Ran {
    let tree = json!({"path": "/app", "nodes": nodes}).to_string();
    piped(cli, &format!("import - --delete{options}"), &tree)
}

fn counts(imported: &Value) -> [u64; 5] {
    let keys = ["created", "changed", "unchanged", "deleted", "transactions"];
    keys.map(|key| imported[key].as_u64().unwrap())
}

fn replace_a_subtree(cli: &Cli) {
    for line in [
        "put -p /app/old/leaf x",
        "put /app/same s",
        "put /app/lease l --ttl 1h",
        "put /app/value before",
        "put /app-sibling x",
    ] {
        ask(cli, line);
    }
    let nodes = json!([
        {"path": "/app", "data": ""},
        {"path": "/app/lease", "data": "l"},
        {"path": "/app/new", "data": "n", "ttl_ms": 3_600_000},
        {"path": "/app/same", "data": "s"},
        {"path": "/app/value", "data": "after"},
    ]);
    let before = text(cli, "get -r /app");
    let dry = import(cli, " --dry-run", &nodes).succeeded().json();
    assert_eq!(counts(&dry), [1, 2, 2, 2, 0]);
    let last = json!({"op": "delete", "path": "/app/old"});
    assert_eq!(dry["operations"][4], last);
    import(cli, " --guard /app=1", &nodes).failed(1, "guard-failed", "token 1");
    assert_eq!(text(cli, "get -r /app"), before);

    let imported = import(cli, "", &nodes).succeeded().json();
    assert_eq!(counts(&imported), [1, 2, 2, 2, 1]);
    assert_eq!(ask(cli, "export /app")["nodes"], nodes);
    assert_eq!(ask(cli, "stat /app/same")["version"], 0);
    let zxid = ask(cli, "stat /app/value")["mzxid"].clone();
    assert_eq!(ask(cli, "stat /app")["pzxid"], zxid);
    assert_eq!(cli.value("/app-sibling"), "x");
    let again = import(cli, "", &nodes).succeeded().json();
    assert_eq!(counts(&again), [0, 0, 5, 0, 0]);

    let other = json!([{"path": "/app/value", "data": "other"}]);
    let _ = import(cli, " --keep-existing", &other).succeeded();
    assert_eq!(text(cli, "get -r /app"), "/app\n/app/value = after\n");
    ask(cli, "set /app implied");
    let _ = import(cli, "", &other).succeeded();
    assert_eq!(text(cli, "get -r /app"), "/app\n/app/value = other\n");
    let _ = import(cli, " --to /deep/er", &other).succeeded();
    assert_eq!(cli.value("/deep/er/value"), "other");
}

#[test]
fn a_subtree_becomes_equal_to_its_file_in_one_transaction() {
    replace_a_subtree(&Cluster::start(1).cli());
}

#[test]
fn an_earlier_protocol_replaces_a_subtree_too() {
    replace_a_subtree(&earlier_protocol().cli());
}

#[test]
fn a_replacement_spares_ephemeral_nodes_and_mounts_and_refuses_likely_mistakes() {
    let cluster = cluster_with(&[("counter", "/counter")]);
    let cli = cluster.cli();
    let guard = ask(&cli, "put -p /app/old/leaf x")["zxid"].clone();
    ask(&cli, "put -p /app/plugins/old x");
    ask(&cli, "mount add /app/plugins/visits counter");
    ask(&cli, r#"call /app/plugins/visits add {"amount":1}"#);
    let owner = cli.start(&words("create -p --ephemeral /app/hosts/rack/live"));
    owner.line("the ephemeral node", |line| line.contains("/live"));
    let before = text(&cli, "get -r /app");
    let of_mount = text(&cli, "get -r /app/plugins/visits");

    let top = json!([{"path": "/app"}]);
    import(&cli, "", &json!([])).failed(2, "configuration", "has no nodes");
    piped(&cli, "import - --delete", "").failed(2, "configuration", "expected JSON");
    import(&cli, " --to /", &top).failed(1, "undeletable", "cannot replace /");
    import(&cli, " --to /app/", &top).failed(2, "configuration", "ends with a slash");
    import(&cli, " --to /app/plugins/visits", &top).failed(1, "mount-exists", "visits");
    import(&cli, " --to /app/hosts/rack/live", &top).failed(1, "node-exists", "ephemeral");
    let guarded = import(&cli, &format!(" --guard /app/old={guard}"), &top);
    guarded.failed(2, "configuration", "its own guard");
    assert_eq!(text(&cli, "get -r /app"), before);

    let imported = import(&cli, "", &top).succeeded();
    let spared = "/app/hosts/rack/live, /app/plugins/visits";
    assert!(imported.stderr.contains(spared), "{imported}");
    let hosts = "/app/hosts\n/app/hosts/rack\n/app/hosts/rack/live";
    let left = format!("/app\n{hosts}\n/app/plugins\n{of_mount}");
    assert_eq!(text(&cli, "get -r /app"), left);
}

#[test]
fn only_a_replacement_above_the_limit_takes_several_transactions() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let replace = |count: usize, data: &str| {
        write_numbered(&cluster, "/big", count, data);
        run(&cli, "import numbered.json --delete").succeeded()
    };
    assert_eq!(counts(&replace(2500, "a").json()), [2526, 0, 0, 0, 1]);
    // The first exceeds a transaction, and the second even a request.
    for bytes in [450_000, 600_000] {
        let imported = replace(10, &"b".repeat(bytes));
        assert!(imported.stderr.contains("do not fit"), "{imported}");
        assert!(imported.json()["transactions"].as_u64() > Some(1));
        assert_eq!(text(&cli, "ls -r /big").lines().count(), 12);
        assert_eq!(ask(&cli, "stat /big/0/9")["data_length"], bytes);
    }
}

#[test]
fn racing_replacements_end_with_the_nodes_of_one_file() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let names = ["a", "b", "c"];
    for name in names {
        let tree = json!({"path": "/app", "nodes": [{"path": format!("/app/{name}")}]});
        fs::write(file(&cluster, name), tree.to_string()).unwrap();
    }
    for _ in 0..5 {
        let _ = import(&cli, "", &json!([{"path": "/app"}])).succeeded();
        for racer in names.map(|name| cli.start(&["import", name, "--delete"])) {
            let _ = racer.end().succeeded();
        }
        assert_eq!(cli.children("/app").len(), 1);
    }
}
