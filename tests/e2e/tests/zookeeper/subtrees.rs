//! `folkmoot import --subtree`, while other applications run on both sides.

use folkmoot_e2e::proxy::{Action, Proxy};
use folkmoot_e2e::zookeeper::{self as wire, body, session};
use folkmoot_e2e::{Cluster, Signal, wait_until};
use zookeeper_client::{Acls, AddWatchMode, Error};

use super::import::FILES;
use super::{EPHEMERAL, PERSISTENT, connect, start, with_gateways};

#[test]
fn subtrees_move_one_by_one_and_disturb_nobody() {
    with_gateways(1, async |_, gateways| {
        let (cluster, copies) = start(1, "");
        let (source, copy) = (connect(&gateways[0]).await, connect(&copies[0]).await);
        for path in ["/t", "/t/app", "/t/app/a", "/t/app/b", "/t/app2"] {
            source.create(path, b"1", &PERSISTENT).await.unwrap();
        }
        source.create("/t/app2/up", b"", &EPHEMERAL).await.unwrap();
        source
            .set_acl("/t", &Acls::anyone_read(), None)
            .await
            .unwrap();
        let (held, _) = copy.create("/held", b"", &EPHEMERAL).await.unwrap();
        let root = copy.set_data("/", b"mine", None).await.unwrap();
        let mut watcher = copy.watch("/held", AddWatchMode::Persistent).await.unwrap();

        let cli = cluster.cli();
        let from = ["import", "--from-zookeeper", &gateways[0], "--subtree"];
        let import = |more: &[&'static str]| [&from[..], more].concat();
        let mut following = cli.start(&import(&["/t/app/", "--delete"]));
        following.note("the copy", |line| line.contains("following changes"));
        source.set_data("/t/app2", b"2", None).await.unwrap();
        source.delete("/t/app/b", None).await.unwrap();
        source
            .set_acl("/t/app/a", &Acls::anyone_read(), None)
            .await
            .unwrap();
        following.signal(Signal::INT);
        assert_eq!(following.end().succeeded().json()["nodes"], 2);
        cli.run_ok(&import(&["/t/app", "--verify"]));
        assert_eq!(cli.children("/zk/t"), ["app"]);
        let refused = copy.create("/t/new", b"", &PERSISTENT).await;
        assert_eq!(refused.unwrap_err(), Error::NoAuth);

        let sibling = import(&["/t/app2", "--once", "--delete"]);
        cli.run(&sibling)
            .failed(1, "import-loses", "can still write");
        let chroot = format!("{}/t/app2", gateways[0]);
        cli.run(&[
            "import",
            "--once",
            "--from-zookeeper",
            &chroot,
            "--to",
            "/zk/t/app2",
        ])
        .failed(1, "import-loses", "can still write");
        source.delete("/t/app2/up", None).await.unwrap();
        cli.run_ok(&sibling);
        assert_eq!(cli.children("/zk/t"), ["app", "app2"]);
        cli.run_ok(&import(&["/t", "--once"]));
        cli.run_ok(&import(&["/t", "--verify"]));
        cli.run(&import(&["/none", "--once"]))
            .failed(1, "zookeeper", "no persistent node /none");

        let (value, after) = copy.get_data("/").await.unwrap();
        assert_eq!(value, b"mine");
        assert_eq!(
            (after.mzxid, after.cversion),
            (root.mzxid, root.cversion + 1)
        );
        let written = copy.set_data("/held", b"", Some(0)).await.unwrap();
        assert_eq!(written.czxid, held.czxid);
        assert_eq!(watcher.changed().await.path, "/held");
    });
}

#[test]
fn files_move_to_other_paths() {
    let (cluster, _) = start(1, "");
    let cli = cluster.cli();
    for (subtree, to) in [("/n2", "/zk/new/place"), ("/", "/zk/whole/")] {
        let import = [
            "import",
            "--from-snapshot",
            FILES,
            "--subtree",
            subtree,
            "--to",
            to,
        ];
        // The files have ephemeral nodes.
        for option in ["--dry-run", "--accept-loss=lost-setting,cut-log"] {
            cli.run(&[&import[..], &[option]].concat()).failed(
                1,
                "import-loses",
                "--accept-loss=still-running",
            );
        }
        cli.run(&import)
            .failed(1, "import-loses", "can still write");
        let copied = cli.run(&[&import[..], &["--delete", "--accept-loss"]].concat());
        let notes = copied.succeeded().stderr;
        assert!(notes.contains("pass its zoo.cfg to check"), "{notes}");
        cli.run_ok(&[&import[..], &["--verify"]].concat());
    }
    cli.run_ok(&["stat", "/zk/new/place/n2/n2"]);
    assert_eq!(cli.children("/zk/new"), ["place"]);
    assert!(
        !cli.children("/zk/whole")
            .iter()
            .any(|name| name == "zookeeper")
    );
}

#[test]
fn several_subtrees_move_and_then_the_rest() {
    let ((source, sources), (cluster, copies)) = (start(1, ""), start(1, ""));
    let (mut client, cli) = (session(&sources[0]), cluster.cli());
    for path in ["/a", "/b", "/b/job", "/c"] {
        client.ask(wire::CREATE, body().node(path, 0)).unwrap();
    }
    client
        .ask(
            wire::SET_ACL,
            body().text("/").acl("ip", "127.0.0.0/8").int(-1),
        )
        .unwrap();
    drop(session(&copies[0]));
    let import = |more: &str| {
        let line = format!("import --once --from-zookeeper {} {more}", sources[0]);
        cli.run(&Vec::from_iter(line.split(' ')))
    };
    client.ask(wire::CREATE, body().node("/c/up", 1)).unwrap();
    import("--subtree /a --subtree /c").failed(1, "import-loses", "still-running");
    assert_eq!(cli.children("/zk"), ["zookeeper"]);
    source.cli().run_ok(&["delete", "/zk/c/up"]);
    let ran = import("--subtree /a --subtree /b");
    assert!(
        ran.code == Some(0) && ran.stderr.contains("an existing parent"),
        "{ran}"
    );
    source.cli().run_ok(&["delete", "/zk/b/job"]);
    import("--subtree /b").failed(1, "import-loses", "pass --delete\n  /b/job");
    cli.run_ok(&["set", "/zk/a", "moved"]);
    import("--subtree /b --exclude /a").failed(2, "configuration", "--exclude");
    assert_eq!(
        import("--exclude /a --delete").succeeded().json()["deleted"],
        1
    );
    assert_eq!(cli.children("/zk"), ["a", "b", "c", "zookeeper"]);
    assert_eq!(cli.value("/zk/a"), "moved");
    import("--exclude /a --exclude /c").failed(1, "import-conflicts", "--recursive /zk/c");

    cli.run_ok(&["set", "/zk/b", "moved"]);
    let all = "--subtree /a --subtree /b --subtree /c";
    let line = format!("import --verify --from-zookeeper {} {all}", sources[0]);
    let ran = cli.run(&Vec::from_iter(line.split(' ')));
    assert_eq!(ran.code, Some(5), "{ran}");
    assert_eq!(ran.stdout.matches(r#""differences""#).count(), 3, "{ran}");
    assert_eq!(ran.stdout.matches(r#""differs""#).count(), 2, "{ran}");
}

#[test]
fn an_exclusion_is_refused_unless_the_cluster_records_it() {
    let mut cluster = Cluster::init(1).created_by_earlier_release();
    cluster.set_environment(1, vec![("FOLKMOOT_FEATURE_LEVEL_MAX", "3".into())]);
    let cluster = cluster.start_all();
    let cli = cluster.cli();
    let status = || cli.ask(&["cluster", "status"]);
    let reached = || (status()[0]["feature_level"] == 3).then_some(());
    wait_until("the feature level", reached, || status().to_string());

    let import = [
        "import",
        "--from-snapshot",
        FILES,
        "--subtree",
        "/n2",
        "--accept-loss",
    ];
    for mode in ["--dry-run", "--once"] {
        cli.run(&[&import[..], &["--exclude", "/n2/n2", mode]].concat())
            .failed(1, "upgrade-needed", "--exclude");
    }
    cli.run(&["get", "/zk/n2"]).failed(1, "no-node", "/zk/n2");
    cli.run_ok(&import);
}

#[test]
fn a_killed_import_has_recorded_its_exclusion() {
    let ((source, sources), (cluster, _)) = (start(1, ""), start(1, ""));
    let (cli, folder) = (cluster.cli(), tempfile::tempdir().unwrap());
    let files = folder.path().join("files").display().to_string();
    let mut client = session(&sources[0]);
    for path in ["/a", "/a/kept", "/a/kept/tried"] {
        client.ask(wire::CREATE, body().node(path, 0)).unwrap();
    }
    let from = ["import", "--from-zookeeper", &sources[0]];
    // A discarded trial leaves its record below the excluded top.
    cli.run_ok(&[&from[..], &["--once", "--subtree", "/a/kept/tried"]].concat());
    cli.run_ok(&["delete", "--recursive", "/zk/a"]);
    let mut following =
        cli.start(&[&from[..], &["--subtree", "/a", "--exclude", "/a/kept"]].concat());
    following.note("the copy", |line| line.contains("following changes"));
    following.signal(Signal::KILL);
    source
        .cli()
        .run_ok(&["export", "/zk", "--to-snapshot", &files, "--accept-loss"]);
    for (name, flag) in [("replaced", "--overwrite"), ("closed", "--close")] {
        let back = folder.path().join(name).display().to_string();
        let export = ["export", "/zk/a", "--to-snapshot", &back, "--accept-loss"];
        cli.run_ok(&[&export[..], &["--merge", &files, flag]].concat());
        let import = ["import", "--from-snapshot", &back, "--accept-loss"];
        let top = format!("/zk/{name}");
        cli.run_ok(&[&import[..], &["--subtree", "/a", "--to", &top]].concat());
        assert_eq!(cli.children(&top), ["kept"]);
        assert_eq!(cli.children(&format!("{top}/kept")), ["tried"]);
    }
}

#[test]
fn a_dry_run_predicts_permissions_and_quotas() {
    let (cluster, _) = start(1, "");
    let (cli, folder) = (cluster.cli(), tempfile::tempdir().unwrap());
    let document = r#"
        [role.mover]
        members = ["client"]
        manage = ["cluster:servers", "cluster:access"]
        read = ["/zk/app", "/zk/full", "/zk/n2", "/zk/a-é", "/zk/seen"]
        write = ["/zk/app", "/zk/full", "/zk/n2", "/zk/a-é"]
        [quota.both]
        on = ["/zk/n2", "/zk/a-é"]
        nodes = 5
        [quota.full]
        on = ["/zk/full"]
        nodes = 1
    "#;
    let file = folder.path().join("access.toml");
    std::fs::write(&file, document).unwrap();
    cli.run_ok(&["auth", "apply", file.to_str().unwrap()]);
    for mode in ["--dry-run", "--once"] {
        let from = ["import", "--from-snapshot", FILES, "--subtree", "/n2", mode];
        let import =
            |to: &str| cli.run(&[&from[..], &["--accept-loss=still-running", "--to", to]].concat());
        // Each subtree has three nodes.
        let second = ["--subtree", "/a-é", "--accept-loss"];
        let ran = cli.run(&[&from[..], &second[..]].concat());
        assert!(
            ran.code == Some(1) && ran.stderr.contains("quota-exceeded"),
            "{ran}"
        );
        cli.run(&["get", "/zk/n2"]).failed(1, "no-node", "/zk/n2");
        import("/zk/seen").failed(1, "access-denied", "/zk/seen");
        import("/zk/full").failed(1, "quota-exceeded", "full");
        assert_eq!(import("/zk/app").succeeded().json()["changed"], 0);
    }
}

/// Returns a proxy that leads to `server`, and calls `before` with each request.
fn proxy(server: &str, mut before: impl FnMut(&[u8]) + Send + 'static) -> Proxy {
    let proxy = Proxy::refusing_udp(server);
    proxy.intercept(move |bytes| {
        if let Some((size, rest)) = bytes.split_first_chunk()
            && let Some(frame) = rest.get(..u32::from_be_bytes(*size) as usize)
        {
            before(frame);
            return Action::Pass(size.len() + frame.len());
        }
        Action::Wait
    });
    proxy
}

/// Returns a proxy that sets `path` before its client's second `sync`.
fn write_after_the_read(server: &str, path: &'static str) -> Proxy {
    let (mut writer, mut syncs) = (session(server), 0);
    proxy(server, move |frame| {
        let is_sync = frame[4..8] == wire::SYNC.to_be_bytes();
        syncs += u32::from(is_sync);
        if is_sync && syncs == 2 {
            writer
                .ask(wire::SET_DATA, body().text(path).text("late").int(-1))
                .unwrap();
        }
    })
}

#[test]
fn a_node_that_is_created_again_during_its_read_gets_its_own_list() {
    let ((_source, sources), (cluster, copies)) = (start(1, ""), start(1, ""));
    let (mut source, mut requests) = (session(&sources[0]), 0);
    for path in ["/app", "/app/a"] {
        source.ask(wire::CREATE, body().node(path, 0)).unwrap();
    }
    let from = proxy(&sources[0], move |frame| {
        let is_named = frame.windows(6).any(|bytes| bytes == b"/app/a");
        requests += u32::from(is_named);
        if is_named && requests == 2 {
            let node = || body().text("/app/a").int(-1);
            source.ask(wire::DELETE, node()).unwrap();
            source
                .ask(wire::CREATE, node().acl("ip", "127.0.0.0/8").int(0))
                .unwrap();
        }
    });
    cluster.cli().run_ok(&[
        "import",
        "--once",
        "--accept-loss",
        "--subtree=/app",
        "--from-zookeeper",
        &from.endpoints(),
    ]);
    let list = |server: &str| session(server).ask(wire::GET_ACL, body().text("/app/a"));
    assert_eq!(list(&copies[0]).unwrap(), list(&sources[0]).unwrap());
}

#[test]
fn only_a_late_change_within_the_subtree_is_a_loss() {
    let ((_source, sources), (cluster, _)) = (start(1, ""), start(1, ""));
    let (mut source, cli) = (session(&sources[0]), cluster.cli());
    for path in ["/app", "/app/a", "/app2"] {
        source.ask(wire::CREATE, body().node(path, 0)).unwrap();
    }
    let import = |changed| {
        let from = write_after_the_read(&sources[0], changed);
        cli.run(&[
            "import",
            "--once",
            "--subtree",
            "/app",
            "--from-zookeeper",
            &from.endpoints(),
        ])
    };
    assert_eq!(import("/app2").succeeded().json()["nodes"], 2);
    import("/app/a").failed(1, "import-loses", "\n  /app/a");
}
