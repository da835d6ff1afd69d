//! `folkmoot import`, from the files of a ZooKeeper, and from another cluster in its place.

use folkmoot_e2e::Signal;
use folkmoot_e2e::zookeeper::{self as wire, Connection, Hello, body, session};
use serde_json::{Value, json};
use zookeeper_client::{Acls, AddWatchMode, CreateMode, Error, EventType};

use super::{EPHEMERAL, PERSISTENT, connect, start, with_gateways};

pub(super) const FILES: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../cli/src/commands/migration/files/fixtures/3.9.5"
);

/// Returns the replies to all reads of a node.
fn observe(client: &mut Connection, path: &str) -> [Result<wire::Body, i32>; 3] {
    [
        client.ask(wire::GET_DATA, body().text(path).flag(false)),
        client.ask(wire::GET_CHILDREN_2, body().text(path).flag(false)),
        client.ask(wire::GET_ACL, body().text(path)),
    ]
}

/// Returns the path and the field of each difference.
fn differences(report: &Value) -> Vec<String> {
    let all = report["differences"].as_array().unwrap().iter();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    all.map(|one| text(&one["path"]) + " " + &text(&one["field"]))
        .collect()
}

#[test]
fn clients_see_no_difference_and_verify_finds_each_one() {
    let ((_source, sources), (cluster, copies)) = (start(1, ""), start(1, ""));
    let (mut source, cli) = (session(&sources[0]), cluster.cli());
    let open = |body: wire::Body| body.acl("world", "anyone").int(0);
    let list = body().int(2).int(1).text("ip").text("10.0.0.0/8");
    let list = list.int(31).text("world").text("anyone");
    let mut writes = vec![
        (wire::CREATE, body().node("/app", 0)),
        (wire::CREATE, open(body().text("/app/null").int(-1))),
        (wire::CREATE, body().node("/app/empty", 0)),
        (
            wire::CREATE,
            body().node_with("/app/large", &vec![7; 1_048_000], 0),
        ),
        (wire::SET_DATA, body().text("/app").text("1").int(0)),
        (wire::SET_ACL, body().text("/app").bytes(&list.0).int(0)),
        (wire::CREATE, body().node("/app/many", 0)),
    ];
    // They need several transactions.
    writes.extend(vec![(wire::CREATE, body().node("/app/many/n-", 2)); 1100]);
    writes.push((wire::DELETE, body().text("/app/many/n-0000001099").int(0)));
    for group in writes.chunks(100) {
        for (operation, request) in group {
            source.send(*operation, request.clone());
        }
        group.iter().for_each(|_| _ = source.reply().unwrap());
    }
    let import = ["import", "--once", "--from-zookeeper", &sources[0]];
    let verify = ["import", "--verify", "--from-zookeeper", &sources[0]];
    assert_eq!(cli.run(&verify).code, Some(5));
    assert_eq!(cli.children("/"), ["folkmoot"]);
    assert_eq!(cli.ask(&import)["nodes"], 1105);

    // The client has seen a later zxid than that of any node.
    let last_seen = source.zxid + (1 << 32);
    let hello = Hello {
        last_seen,
        ..wire::NEW
    };
    let mut copy = Connection::open(wire::dial(&copies[0]), hello).unwrap();
    for path in [
        "/",
        "/app",
        "/app/null",
        "/app/empty",
        "/app/large",
        "/app/many",
    ] {
        assert!(
            observe(&mut copy, path) == observe(&mut source, path),
            "{path}"
        );
    }
    assert_eq!(cli.ask(&verify)["differences"], json!([]));

    let next = copy.ask(wire::CREATE, body().node("/app/many/n-", 2));
    assert_eq!(next, Ok(body().text("/app/many/n-0000001100")));
    assert!(copy.zxid > last_seen);
    let set = copy.ask(wire::SET_DATA, body().text("/app").text("1").int(1));
    assert_eq!(set.unwrap().version(), 2);
    let ran = cli.run(&verify);
    assert_eq!(ran.code, Some(5), "{ran}");
    let mut found = differences(&ran.json());
    found.retain(|line| !line.ends_with("mtime"));
    let expected = [
        "/app mzxid",
        "/app version",
        "/app/many pzxid",
        "/app/many cversion",
        "/app/many next_sequence",
        "/app/many/n-0000001100 node",
    ];
    assert_eq!(found, expected);
    let with = |options: &[&str]| cli.run(&[&import[..], &["--delete"], options].concat());
    let before = observe(&mut copy, "/app");
    for option in ["--accept-loss", "--dry-run"] {
        let refused = with(&[option]);
        refused.failed(1, "import-conflicts", "their import\n  /app\n");
        refused.failed(1, "import-conflicts", "\n  /app/many/n-0000001100");
    }
    let preview = with(&["--overwrite", "--dry-run"]).succeeded().json();
    assert_eq!(
        preview["paths"]["deleted"],
        json!(["/app/many/n-0000001100"])
    );
    assert_eq!(with(&["--overwrite"]).succeeded().json()["deleted"], 1);
    assert!(observe(&mut copy, "/app") == before);
    cli.run_ok(&verify);
    let next = copy.ask(wire::CREATE, body().node("/app/many/n-", 2));
    assert_eq!(next, Ok(body().text("/app/many/n-0000001101")));
}

#[test]
fn nothing_is_written_unless_all_losses_are_accepted() {
    let ((_source, sources), (cluster, copies)) = (start(1, ""), start(1, ""));
    let (mut source, cli) = (session(&sources[0]), cluster.cli());
    let closed = body()
        .text("/app/closed")
        .text("")
        .acl("digest", "ann:hash");
    for node in [
        body().node("/app", 0),
        body().node("/app/locks", 0),
        body().node("/app/open", 0),
        closed.int(0),
    ] {
        source.ask(wire::CREATE, node).unwrap();
    }
    cli.install("lock");
    cli.run_ok(&["create", "/zk"]);
    cli.run_ok(&["mount", "add", "/zk/locks", "lock"]);
    let chroot = format!("{}/app", sources[0]);
    let import = ["import", "--once", "--delete", "--from-zookeeper", &chroot];
    let refused = cli.run(&import);
    refused.failed(1, "import-loses", "\n  /closed\n");
    refused.failed(1, "import-loses", "remove the mount\n  /locks\n");
    assert_eq!(cli.children("/zk"), ["locks"]);

    cli.run_ok(&[&import[..], &["--accept-loss"]].concat());
    let mut copy = session(&copies[0]);
    assert_eq!(cli.children("/zk"), ["locks", "open", "zookeeper"]);
    let next = copy.ask(wire::CREATE, body().node("/n-", 2));
    assert_eq!(next, Ok(body().text("/n-0000000003")));
}

#[test]
fn a_snapshot_without_its_logs_is_a_loss() {
    with_gateways(1, async |cluster, _| {
        let cli = cluster.cli();
        let snapshot = format!("{FILES}/version-2/snapshot.68");
        let import = ["import", "--from-snapshot", &snapshot];
        cli.run(&import).failed(1, "import-loses", "--data-log-dir");
        let error = cli
            .run(&[&import[..], &["--from-snapshot", FILES]].concat())
            .error();
        assert_eq!(error["findings"][0]["kind"], "doubtful-server", "{error}");
        assert_eq!(error["servers"][1]["chosen"], true, "{error}");
        assert_eq!(error["last_zxid"], 0x91);
        let copied = cli.ask(&[&import[..], &["--accept-loss"]].concat());
        assert_eq!(copied["findings"][0]["kind"], "missing-logs", "{copied}");
        let verify = [&import[..], &["--verify"]].concat();
        assert_eq!(cli.run(&verify).code, Some(5));
        cli.run_ok(&[&verify[..], &["--accept-loss"]].concat());
    });
}

#[test]
fn files_are_imported_with_their_containers() {
    with_gateways(1, async |cluster, gateways| {
        let cli = cluster.cli();
        let copied = cli.ask(&["import", "--from-snapshot", FILES]);
        assert_eq!(copied["ephemeral_nodes"], 3, "{copied}");
        assert_eq!(copied["last_zxid"], 0x91);
        assert!(copied["last_time_ms"].as_u64() >= Some(1_798_325_155_678));
        let copy = connect(&gateways[0]).await;
        let stat = copy.check_stat("/a-é").await.unwrap().unwrap();
        let fields = (stat.czxid, stat.pzxid, stat.ctime, stat.cversion);
        assert_eq!(fields, (0x64, 0x89, 1_798_325_155_561, 2));
        // Two ephemeral children are gone, as if their sessions had ended.
        let root = copy.check_stat("/").await.unwrap().unwrap();
        assert_eq!((root.czxid, root.cversion), (0, 11));
        assert!(root.pzxid > 0x91);
        let verify = ["import", "--verify", "--from-snapshot", FILES];
        cli.run_ok(&verify);

        for path in ["/zk/n2/n2/n2", "/zk/n2/n2"] {
            cli.run_ok(&["delete", path]);
        }
        cli.run_ok(&["create", "/zk/n2/n2"]);
        let found = differences(&cli.run(&verify).json());
        for line in ["/n2/n2 life", "/n2/n2 value", "/n2/n2/n2 node"] {
            assert!(found.contains(&line.to_owned()), "{found:?}");
        }
    });
}

#[test]
fn an_import_copies_nodes_and_follows_changes() {
    with_gateways(1, async |_, gateways| {
        let source = connect(&gateways[0]).await;
        let sequential = CreateMode::PersistentSequential.with_acls(Acls::anyone_all());
        for path in ["/app", "/app/queue", "/app/old"] {
            source.create(path, b"1", &PERSISTENT).await.unwrap();
        }
        for _ in 0..2 {
            let item = source.create("/app/queue/n-", b"item", &sequential);
            item.await.unwrap();
        }
        source
            .delete("/app/queue/n-0000000000", None)
            .await
            .unwrap();
        let read_only = CreateMode::Container.with_acls(Acls::anyone_read());
        source.create("/app/closed", b"", &read_only).await.unwrap();
        source.create("/app/mine", b"", &EPHEMERAL).await.unwrap();

        let (cluster, copies) = start(1, "");
        cluster.cli().run_ok(&["create", "/zk"]);
        cluster.cli().run_ok(&["create", "/zk/surplus"]);
        let mut import = cluster.cli().start(&[
            "import",
            "--delete",
            "--overwrite",
            "--accept-loss=still-running",
            "--from-zookeeper",
            &gateways[0],
        ]);
        import.note("the copy", |line| line.contains("following changes"));
        let copy = connect(&copies[0]).await;
        let (item, _) = copy.get_data("/app/queue/n-0000000001").await.unwrap();
        assert_eq!(item, b"item");
        assert!(copy.check_stat("/app/mine").await.unwrap().is_none());
        let refused = copy.create("/app/closed/x", b"", &PERSISTENT).await;
        assert_eq!(refused.unwrap_err(), Error::NoAuth);

        let mode = AddWatchMode::PersistentRecursive;
        let mut watcher = copy.watch("/app", mode).await.unwrap();
        source.set_data("/app", b"2", None).await.unwrap();
        assert_eq!(
            watcher.changed().await.event_type,
            EventType::NodeDataChanged
        );
        source.delete("/app/old", None).await.unwrap();
        assert_eq!(watcher.changed().await.path, "/app/old");
        source.create("/app/new", b"3", &PERSISTENT).await.unwrap();
        assert_eq!(watcher.changed().await.path, "/app/new");

        // This reaches the copy only with the last pass, because it has no event.
        let read_only = Acls::anyone_read();
        source.set_acl("/app/new", &read_only, None).await.unwrap();
        import.signal(Signal::INT);
        let counted = import.end().succeeded().json();
        assert_eq!(counted["nodes"], 6, "{counted}");
        assert_eq!(counted["ephemeral_nodes"], 1, "{counted}");
        assert!(copy.check_stat("/surplus").await.unwrap().is_none());
        let verify = ["import", "--verify", "--from-zookeeper", &gateways[0]];
        cluster.cli().run_ok(&verify);
        // The next item comes after all those of the source.
        let next = copy
            .create("/app/queue/n-", b"", &sequential)
            .await
            .unwrap();
        assert_eq!(next.1.to_string(), "0000000002");
    });
}

#[test]
fn following_ends_at_a_node_that_a_client_has_changed() {
    let ((_source, sources), (cluster, _)) = (start(1, ""), start(1, ""));
    let (mut source, cli) = (session(&sources[0]), cluster.cli());
    source.ask(wire::CREATE, body().node("/app", 0)).unwrap();
    let import = ["import", "--from-zookeeper", &sources[0]];
    let preview = cli.ask(&[&import[..], &["--dry-run"]].concat());
    assert_eq!(preview["paths"]["created"], json!(["/", "/app"]));
    assert_eq!(cli.children("/"), ["folkmoot"]);

    let import = cli.start(&import);
    import.note("the copy", |line| line.contains("following changes"));
    cli.run_ok(&["set", "/zk/app", "here"]);
    source
        .ask(wire::SET_DATA, body().text("/app").text("there").int(0))
        .unwrap();
    import.end().failed(1, "import-conflicts", "\n  /app");
    assert_eq!(cli.ask(&["get", "/zk/app"])["data"], "here");
}

#[test]
fn following_deletes_nothing_after_a_client_has_set_another_node() {
    let ((source, sources), (cluster, _)) = (start(1, ""), start(1, ""));
    let (mut client, cli) = (session(&sources[0]), cluster.cli());
    for path in ["/app", "/app/a", "/app/b"] {
        client.ask(wire::CREATE, body().node(path, 0)).unwrap();
    }
    let import = cli.start(&["import", "--from-zookeeper", &sources[0]]);
    import.note("the copy", |line| line.contains("following changes"));
    cli.run_ok(&["set", "/zk/app/a", "here"]);
    source.cli().run_ok(&["delete", "/zk/app/b"]);
    import.end().failed(1, "import-conflicts", "\n  /app/a");
    assert_eq!(cli.children("/zk/app"), ["a", "b"]);
}
