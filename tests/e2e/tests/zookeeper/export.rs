//! `folkmoot export --to-snapshot`, with an import in the place of ZooKeeper.

use folkmoot_e2e::zookeeper::{self as wire, Connection, body, session};
use serde_json::{Value, json};

use super::start;

/// Lets a closed subtree return from files on which no ZooKeeper has run.
const UNUSED: &str = "--accept-loss=stale-files";

#[test]
fn an_export_keeps_everything_or_reports_it() {
    let ((cluster, gateways), (other, copies)) = (start(3, ""), start(1, ""));
    let (mut client, cli) = (session(&gateways[0]), cluster.cli());
    let null = body()
        .text("/app/null")
        .int(-1)
        .acl("ip", "127.0.0.0/8")
        .int(0);
    for (operation, request) in [
        (wire::CREATE, body().node("/app", 0)),
        (wire::CREATE, null),
        (wire::CREATE_CONTAINER, body().node("/app/box", 4)),
        (wire::CREATE_TTL, body().node("/app/ttl", 5).long(3_600_000)),
        (wire::CREATE, body().node("/queue", 0)),
    ] {
        client.ask(operation, request).unwrap();
    }
    let temporary = tempfile::tempdir().unwrap();
    let [whole, merged, refused] = ["whole", "merged", "refused"]
        .map(|name| temporary.path().join(name).display().to_string());
    let export = ["export", "/zk", "--to-snapshot", &whole];
    cli.run(&export).failed(1, "import-loses", "=still-running");
    let report = cli.ask(&[&export[..], &["--accept-loss=still-running"]].concat());
    assert_eq!(report["nodes"], 6);
    assert_eq!(
        report["settings"][0]["setting"],
        "-Dzookeeper.extendedTypesEnabled=true"
    );
    assert!(report["snapshot_zxid"].as_i64().unwrap() > client.zxid + (1 << 32));
    cli.run_ok(&["import", "--verify", "--from-snapshot", &whole]);

    client
        .ask(wire::CREATE, body().node("/queue/n-", 3))
        .unwrap();
    cli.run_ok(&["create", "/zk/queue/😀"]);
    let merge = ["export", "/zk/queue", "--merge", &whole, "--to-snapshot"];
    let refusal = |more: &[&str]| {
        let ran = cli.run(&[&merge[..], &[refused.as_str()], more].concat());
        assert!(
            ran.code != Some(0) && !temporary.path().join("refused").exists(),
            "{ran}"
        );
        serde_json::from_str::<Value>(ran.stderr.lines().last().unwrap()).unwrap()
    };
    assert_eq!(
        refusal(&[])["findings"][0]["paths"],
        json!(["/zk/queue/😀"])
    );
    assert_eq!(
        refusal(&["--accept-loss", "--to", "/app"])["error"],
        "node-exists"
    );
    cli.run_ok(&[&merge[..], &[merged.as_str(), "--accept-loss"]].concat());

    for (name, one, two) in [("first", &merged, &whole), ("last", &whole, &merged)] {
        let to = temporary.path().join(name).display().to_string();
        let newest = cli.ask(&[
            "export",
            "/zk/app",
            "--to-snapshot",
            &to,
            "--merge",
            one,
            "--merge",
            two,
        ]);
        assert!(newest["merged_zxid"].as_i64() > report["snapshot_zxid"].as_i64());
    }

    let pid = format!("{whole}/zookeeper_server.pid");
    std::fs::write(&pid, "1").unwrap();
    let report = cli.ask(&[&merge[..], &[refused.as_str(), "--accept-loss"]].concat());
    let findings = report["findings"].as_array().unwrap();
    let running = findings.iter().find(|it| it["kind"] == "running").unwrap();
    assert_eq!(running["message"], format!("{pid} exists"));

    other.cli().run_ok(&["import", "--from-snapshot", &merged]);
    let mut copy = session(&copies[0]);
    for path in ["/app", "/app/null", "/app/box", "/app/ttl"] {
        let read = |client: &mut Connection| {
            let value = client.ask(wire::GET_DATA, body().text(path).flag(false));
            (value.unwrap(), client.ask(wire::GET_ACL, body().text(path)))
        };
        assert_eq!(read(&mut copy), read(&mut client), "{path}");
    }
    assert!(other.cli().children("/zk/queue").is_empty());
    let next = copy.ask(wire::CREATE, body().node("/queue/n-", 2));
    assert_eq!(next, Ok(body().text("/queue/n-0000000002")));
}

#[test]
fn an_export_is_rehearsed_and_closes_its_subtree() {
    let (cluster, gateways) = start(1, "");
    let (mut client, cli) = (session(&gateways[0]), cluster.cli());
    for (path, flags) in [("/app", 0), ("/app/up", 1)] {
        client.ask(wire::CREATE, body().node(path, flags)).unwrap();
    }
    let export = ["export", "/zk/app", "--to-snapshot", "back", "--close"];
    let rehearsal = [&export[..], &["--dry-run"]].concat();
    for command in [&export[..], &rehearsal[..]] {
        cli.run(command).failed(1, "import-loses", "=still-running");
    }
    cli.run_ok(&["delete", "/zk/app/up"]);
    cli.run_ok(&rehearsal);
    let mut write = || {
        client
            .ask(wire::SET_DATA, body().text("/app").text("1").int(-1))
            .map(drop)
    };
    assert_eq!(write(), Ok(()));
    assert!(cli.text(&export).contains("a new ensemble"));
    assert_eq!(write(), Err(-102));
    let import = ["import", "--from-snapshot", "back", "--subtree", "/app"];
    cli.run(&import).failed(1, "import-loses", "=stale-files");
    assert_eq!(write(), Err(-102));
    cli.run_ok(&[&import[..], &[UNUSED]].concat());
    assert_eq!(write(), Ok(()));

    let merged = cli.ask(&[
        "export",
        "/zk/app",
        "--to-snapshot",
        "again",
        "--merge",
        "back",
        "--close",
    ]);
    assert_eq!(merged["findings"], json!([]));
    cli.run(&["set", "/zk/app", "2"])
        .failed(1, "access-denied", "--reopen");
    cli.run_ok(&["export", "/zk/app", "--reopen"]);
    assert_eq!(write(), Ok(()));
}

#[test]
fn a_closed_subtree_belongs_to_the_descendants_of_its_export() {
    let ((cluster, gateways), (other, _)) = (start(1, ""), start(1, ""));
    let mut client = session(&gateways[0]);
    for path in ["/a", "/a/in", "/a/in/gone", "/b"] {
        client.ask(wire::CREATE, body().node(path, 0)).unwrap();
    }
    let temporary = tempfile::tempdir().unwrap();
    let [old, first, second, later, config] = ["old", "first", "second", "later", "zoo.cfg"]
        .map(|name| temporary.path().join(name).display().to_string());
    let (cli, zookeeper) = (cluster.cli(), other.cli());
    let open = cli.run(&["export", "/zk", "--to-snapshot", &old, "--accept-loss"]);
    assert!(open.stderr.contains("only --close"), "{open}");
    cli.run_ok(&["set", "/zk/a", "1"]);
    let close = ["export", "/zk/a", "--close", "--overwrite", "--to-snapshot"];
    cli.run_ok(&[&close[..], &[first.as_str(), "--merge", &old]].concat());

    let next = [
        "export",
        "/zk/b",
        "--close",
        "--dry-run",
        "--to-snapshot",
        &second,
        "--merge",
    ];
    let [stale, chained, installed] =
        [&old, &first, &config].map(|it| [&next[..], &[it.as_str()]].concat());
    cli.run(&stale).failed(1, "import-loses", "=missing-export");
    assert_eq!(cli.ask(&chained)["findings"], json!([]));
    std::fs::write(format!("{first}/myid"), "3").unwrap();
    assert_eq!(cli.ask(&chained)["findings"][0]["kind"], "unasked");
    let servers = [1, 2, 3].map(|id| format!("server.{id}=127.0.0.1:1:2\n"));
    std::fs::write(&config, format!("{}dataDir={first}", servers.concat())).unwrap();
    cli.run(&installed)
        .failed(1, "import-loses", "=stale-files");

    zookeeper.run_ok(&["import", "--subtree", "/a", "--from-snapshot", &first]);
    zookeeper.run_ok(&["set", "/zk/a/in", "2"]);
    zookeeper.run_ok(&["delete", "/zk/a/in/gone"]);
    let part = ["export", "/zk/a/in", "--close", "--overwrite", "--merge"];
    zookeeper.run_ok(&[&part[..], &[first.as_str(), "--to-snapshot", &later]].concat());
    let refuse = |top: &str, files: &str| {
        cli.run(&[
            "import",
            "--to=/zk/a",
            "--subtree",
            top,
            "--from-snapshot",
            files,
        ])
        .failed(1, "import-conflicts", "install that export");
    };
    refuse("/a", &old);
    refuse("/b", &later);

    // A repeated closing keeps its id, but a part that was open gets a new one.
    let close = ["export", "/zk/a", "--close", "--to-snapshot"];
    cli.run_ok(&[&close[..], &["repeated"]].concat());
    cli.run_ok(&[
        "import",
        "--subtree",
        "/a/in",
        "--from-snapshot",
        &later,
        UNUSED,
    ]);
    assert!(cli.children("/zk/a/in").is_empty());
    cli.run_ok(&[&close[..], &["nested"]].concat());
    refuse("/a", &later);
    cli.run_ok(&[
        "import",
        "--subtree",
        "/a",
        "--from-snapshot",
        "nested",
        UNUSED,
    ]);
    cli.run_ok(&["set", "/zk/a/in", "3"]);
}

#[test]
fn an_export_names_the_applications_whose_earlier_export_it_lacks() {
    let ((source, gateways), (cluster, _)) = (start(1, ""), start(1, ""));
    let mut client = session(&gateways[0]);
    for path in ["/a", "/a/job", "/b", "/idle"] {
        client.ask(wire::CREATE, body().node(path, 0)).unwrap();
    }
    let temporary = tempfile::tempdir().unwrap();
    let [old, first, second] =
        ["old", "first", "second"].map(|name| temporary.path().join(name).display().to_string());
    let everything = ["export", "/zk", "--to-snapshot", &old, "--accept-loss"];
    source.cli().run_ok(&everything);
    let cli = cluster.cli();
    cli.run_ok(&["import", "--from-snapshot", &old]);
    cli.run_ok(&["set", "/zk/a/job", "done"]);
    let export = |top: &str, to: &str, merged: &str, more: &[&str]| {
        let command = ["export", top, "--to-snapshot", to, "--merge", merged];
        cli.run(&[&command[..], more].concat()).succeeded().stderr
    };
    let warning = "pass that export to --merge\n";
    assert!(!export("/zk/a", &first, &old, &[]).contains(warning));
    let lacking = export("/zk/b", &second, &old, &["--dry-run"]);
    assert!(
        lacking.contains(&format!("{warning}  /zk/a/job\n")),
        "{lacking}"
    );
    assert!(!lacking.contains("/zk/idle"), "{lacking}");
    assert!(!export("/zk/b", &second, &first, &[]).contains(warning));
}
