//! `export`, and `import` of its files.

use std::fs;

use folkmoot_e2e::Cluster;
use serde_json::{Value, json};

use super::{ask, file, piped, run, text, write_numbered};
use crate::support::words;

#[test]
fn an_export_is_imported_elsewhere_with_the_same_nodes() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let nodes = json!([
        {"path": "/app", "data": "line\r\n\u{feff}\u{0}\u{1b}"},
        {"path": "/app/ \"odd\" \\ 名\u{202e}\u{2028}", "data": ""},
        {"path": "/app/bytes", "data_hex": "00fffe0d0a"},
        {"path": "/app/job-00000000000000000041", "data": "j"},
        {"path": "/app/lease", "data": "l", "ttl_ms": 3_600_000},
    ]);
    let tree = json!({"path": "/app", "nodes": nodes}).to_string();
    assert_eq!(
        piped(&cli, "import -", &tree).succeeded().json()["created"],
        5
    );
    let owner = cli.start(&words("create --ephemeral /app/live"));
    owner.line("the ephemeral node", |line| line.contains("/app/live"));
    let exported = ask(&cli, "export /app app.json");
    assert_eq!([&exported["nodes"], &exported["ephemeral_nodes"]], [5, 1]);
    let saved = fs::read_to_string(file(&cluster, "app.json")).unwrap();
    assert_eq!(
        serde_json::from_str::<Value>(&saved).unwrap()["nodes"],
        nodes
    );

    let windows = format!("\u{feff}{}", saved.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (top, bytes) in [("/new/a", windows.into_bytes()), ("/new/b", utf16)] {
        fs::write(file(&cluster, "saved.json"), bytes).unwrap();
        cli.run_ok(&["import", "saved.json", "--to", top]);
        let copy = cli.ask(&["export", top])["nodes"].to_string();
        assert_eq!(copy.replace(top, "/app"), nodes.to_string());
    }
    let next = text(&cli, "create --sequential /new/a/job-");
    assert_eq!(next, "/new/a/job-00000000000000000042\n");

    ask(&cli, "put /app/lease l --remove-ttl");
    ask(&cli, "set /app mine");
    ask(&cli, "delete /app/bytes");
    let before = text(&cli, "get -r /app");
    run(&cli, "import app.json").failed(1, "node-exists", "for /app, /app/lease");
    assert_eq!(
        ask(&cli, "import app.json --overwrite --dry-run")["changed"],
        2
    );
    let guarded = run(&cli, "import app.json --overwrite --guard /app=1");
    guarded.failed(1, "guard-failed", "token 1");
    assert_eq!(text(&cli, "get -r /app"), before);
    let kept = "imported /app: 1 created, 0 changed, 2 unchanged, 2 kept\n";
    assert_eq!(text(&cli, "import app.json --keep-existing"), kept);
    assert_eq!(cli.value("/app"), "mine");
    ask(&cli, "import app.json --overwrite");
    assert_eq!(ask(&cli, "export /app")["nodes"], nodes);
    let in_the_way = r#"{"path": "/app", "nodes": [{"path": "/app/live"}]}"#;
    piped(&cli, "import - --overwrite", in_the_way).failed(1, "node-exists", "ephemeral");
}

#[test]
fn an_import_checks_the_whole_file_and_continues_after_an_interruption() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let import = |last: Value| {
        let tree = json!({"path": "/a", "nodes": [{"path": "/a/first"}, last]});
        fs::write(file(&cluster, "bad.json"), tree.to_string()).unwrap();
        run(&cli, "import bad.json")
    };
    for (last, says) in [
        (
            json!({"path": "/a/first"}),
            "nodes[1]: /a/first occurs twice",
        ),
        (json!({"path": "/ab"}), "not at or below /a"),
        (json!({"path": "/a/b/"}), "empty component"),
        (json!({"path": "/a/b", "data_hex": "f"}), "two hexadecimal"),
        (
            json!({"path": "/a/b", "value": ""}),
            "unknown field `value`",
        ),
        (json!({"path": "/a/b", "ttl_ms": 0}), "between 1 and"),
    ] {
        import(last).failed(2, "configuration", says);
    }
    let large = json!({"path": "/a/b", "data": "x".repeat((1 << 20) + 1)});
    import(large).failed(1, "too-large", "/a/b");
    run(&cli, "import bad.json --to /folkmoot").failed(2, "configuration", "only the kernel");
    for options in ["bad.json --once", "--from-snapshot . --keep-existing"] {
        run(&cli, &format!("import {options}")).failed(2, "configuration", "cannot be used");
    }
    assert_eq!(cli.children("/"), ["folkmoot"]);

    write_numbered(&cluster, "/a", 1500, "x");
    let with_quota = |nodes: u32| {
        let quota = format!("[quota.a]\non = ['/a']\nnodes = {nodes}\n");
        crate::rights::apply(&cluster, &quota);
        run(&cli, "import numbered.json")
    };
    with_quota(1200).failed(1, "quota-exceeded", "has written 1000 nodes: repeat it");
    assert_eq!(with_quota(2000).succeeded().json()["created"], 516);
    assert_eq!(ask(&cli, "import numbered.json")["unchanged"], 1500);
}
