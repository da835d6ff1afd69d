//! The document's way from files to the cluster and back.

use folkmoot_e2e::zookeeper::{self as wire, body};
use folkmoot_e2e::{Cli, Cluster, Signal, free_ports, wait_until};
use serde_json::{Value, json};

use super::{ADMIN, TEAMS, apply, denied, permitted, run, user, write};
use crate::support::{start_dev, wait_until_ready, words};

fn ask(cli: &Cli, line: &str) -> Value {
    cli.ask(&words(line))
}

#[test]
fn files_from_git_keep_tokens_and_revocations() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let new_token = "auth token pay/ann --valid-for 30d";
    run(&cli, new_token).failed(1, "no-document", "auth export");
    write(&cluster, "first.toml", &cli.text(&["auth", "export"]));
    let first = ask(&cli, "auth apply first.toml");
    assert_eq!(
        (&first["version"], &first["warnings"]),
        (&json!(1), &json!([]))
    );

    write(&cluster, "access.toml", &format!("{ADMIN}{TEAMS}"));
    let tried = cli.text(&words("auth apply access.toml --dry-run"));
    for line in [
        "+ role shop: call /teams/pay/orders",
        "- role zookeeper: write /zk",
    ] {
        assert!(tried.lines().any(|printed| printed == line), "{tried}");
    }
    assert_eq!(ask(&cli, "auth apply access.toml")["version"], 2);

    // All of these read the same version, so that some have to try again.
    let issuing = [(); 4].map(|()| cli.start(&words(new_token)));
    let [kept, by_text, by_hash, by_file] = issuing.map(|one| one.end().succeeded().json());
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    write(&cluster, "old.toml", &cli.text(&["auth", "export"]));
    write(
        &cluster,
        "token",
        &format!("{}\r\n", text(&by_file["token"])),
    );
    let mistyped = format!("auth revoke {}0", text(&by_text["token"]));
    run(&cli, &mistyped).failed(2, "configuration", "no such token");
    run(&cli, "auth revoke lost.pem").failed(2, "configuration", "is not a file");
    let (token, hash) = (text(&by_text["token"]), text(&by_hash["hash"]));
    let revoke = format!("auth revoke {token} {hash} token");
    assert_eq!(ask(&cli, &revoke)["version"], 7);

    write(&cluster, "new.toml", &cli.text(&["auth", "export"]));
    for line in [
        "auth apply access.toml",
        "auth apply old.toml",
        "auth apply new.toml",
        &revoke,
    ] {
        let report = ask(&cli, line);
        assert_eq!(
            (&report["version"], &report["applied"]),
            (&json!(7), &json!(false))
        );
    }
    let document = &ask(&cli, "auth export")["document"];
    assert_eq!(document["revoked"].as_array().unwrap().len(), 3);
    let tokens: Vec<_> = document["token"].as_object().unwrap().keys().collect();
    assert_eq!(tokens, [&text(&kept["hash"])]);

    // A new token drops those that have expired.
    let expired = text(&ask(&cli, "auth token pay/bob --valid-for 1s")["hash"]);
    let dropped = || {
        cli.run_ok(&words(new_token));
        let tokens = &ask(&cli, "auth export")["document"]["token"];
        tokens.get(&expired).is_none().then_some(())
    };
    wait_until("the end of a token", dropped, String::new);
}

#[test]
fn can_i_answers_alike_with_and_without_a_cluster() {
    let cluster = Cluster::start(1);
    apply(&cluster, TEAMS);
    let shop = user(&cluster, "shop/web", "web");
    let offline = Cli::at_home(cluster.folder().parent().unwrap());
    for (question, exit, reason) in [
        ("call /teams/pay/orders", 0, "role shop grants call on"),
        ("write /teams/pay/orders", 1, "(role shop), but needs write"),
        ("manage group:pay.a", 1, "its role shop does not grant"),
    ] {
        let own = format!("auth can-i {question}");
        for answer in [
            run(&shop, &own),
            run(&cluster.cli(), &format!("{own} --as shop/web")),
            run(&offline, &format!("{own} --as shop/web --file access.toml")),
        ] {
            assert_eq!(answer.code, Some(exit), "{answer}");
            let printed = answer.json()["reason"].to_string();
            assert!(printed.contains(reason), "{answer}");
        }
    }
    let own = ask(&shop, "auth whoami");
    assert_eq!(own["identity"], "shop/web");
    assert_eq!(own["roles"]["shop"]["manage"], json!(["/teams/shop"]));
    let secret = "on cluster:access";
    denied(
        &shop,
        &[
            ("auth can-i read / --as pay/api", secret),
            ("auth export", secret),
            ("auth apply access.toml", secret),
            ("auth token ops/ann --valid-for 1h", secret),
        ],
    );
}

#[test]
fn the_owner_of_the_authority_ends_a_lock_out() {
    let cluster = Cluster::start(1);
    let (cli, ann) = (cluster.cli(), user(&cluster, "ops/ann", "ann"));
    denied(&ann, &[("ls /", "the cluster has no access document")]);
    write(&cluster, "teams.toml", TEAMS);
    run(&cli, "auth apply teams.toml").failed(1, "lock-out", "--authority");
    let tried = run(&cli, "auth apply teams.toml --dry-run");
    assert_eq!(tried.error()["error"], "lock-out");
    assert_eq!(tried.json()["cut"], 1);

    permitted(&cli, &["auth apply teams.toml --authority cluster"]);
    denied(&cli, &[("auth export", "client has no role")]);
    // Root needs no context of the user.
    let owner = Cli::at_home(cluster.folder().parent().unwrap());
    let root = ask(&owner, "auth whoami --authority cluster");
    assert_eq!(root["identity"], "root");
    write(&cluster, "admin.toml", &ADMIN.replace("client", "ops/*"));
    let recover = "auth --authority cluster apply teams.toml admin.toml";
    permitted(&owner, &[recover]);
    permitted(&ann, &["auth export", "backup create saved"]);
    run(&ann, "auth revoke ann/client.pem").failed(1, "lock-out", "revoked key");

    let restored = run(
        &ann,
        "restore saved --servers 1=127.0.0.1:1/2 --out restored",
    )
    .succeeded();
    assert!(restored.stderr.contains("revoked later"), "{restored}");
}

#[test]
fn dev_starts_under_a_document_without_the_shared_certificate() {
    let (home, ports) = (tempfile::tempdir().unwrap(), free_ports(2));
    std::fs::write(home.path().join("teams.toml"), TEAMS).unwrap();
    let cli = Cli::at_home(home.path());
    for is_first in [true, false] {
        let mut dev = wait_until_ready(start_dev(&cli, &ports, &[]));
        let report = ask(&cli, "auth apply teams.toml --authority folkmoot-data");
        assert_eq!(report["applied"], is_first);
        dev.signal(Signal::INT);
        let _ = dev.end().succeeded();
    }
}

/// Applies a document while server 3 has never run.
fn apply_without_third_server(mut cluster: Cluster) -> folkmoot_e2e::Ran {
    for id in [1, 2] {
        cluster.start_server_with(id, &["--never-started", "3"]);
    }
    cluster.leader_of(2);
    write(&cluster, "access.toml", ADMIN);
    run(&cluster.cli(), "auth apply access.toml")
}

/// Without the third server, no leader can raise the feature level.
#[test]
fn a_new_cluster_begins_with_all_features() {
    let _ = apply_without_third_server(Cluster::init(3)).succeeded();
}

#[test]
fn a_document_waits_for_a_server_that_may_have_the_release_that_created_the_cluster() {
    let applied = apply_without_third_server(Cluster::init(3).created_by_earlier_release());
    applied.failed(1, "upgrade-needed", "server 3 at");
}

#[test]
fn roles_apply_to_zookeepers_clients() {
    let mut cluster = Cluster::init(1);
    let gateway = cluster.serve_zookeeper().remove(0);
    let cluster = cluster.start_all();
    let mut client = wire::session(&gateway);
    for path in ["/pay", "/shop"] {
        client.ask(wire::CREATE, body().node(path, 0)).unwrap();
    }
    apply(
        &cluster,
        "[role.shop]\nmembers = ['zookeeper']\nwrite = ['/zk/shop']",
    );
    assert_eq!(
        ask(&cluster.cli(), "auth sessions")[0]["identity"],
        "zookeeper"
    );
    let read = |path| body().text(path).flag(false);
    client.ask(wire::CREATE, body().node("/shop/a", 0)).unwrap();
    for (operation, request) in [
        (wire::CREATE, body().node("/pay/a", 0)),
        (wire::GET_DATA, read("/pay")),
        (wire::EXISTS, read("/pay/missing")),
        (wire::DELETE, body().text("/pay").int(-1)),
    ] {
        assert_eq!(client.ask(operation, request), Err(wire::NO_AUTH));
    }
    let listed = client.ask(wire::GET_CHILDREN, read("/"));
    assert_eq!(listed, Ok(body().int(1).text("shop")));

    apply(&cluster, "");
    assert_eq!(client.receive(), None);
    assert!(wire::Connection::open(wire::dial(&gateway), wire::NEW).is_none());
}

#[test]
fn a_client_waits_for_a_server_that_has_restarted_from_before_its_role() {
    let mut cluster = Cluster::start(3);
    apply(&cluster, TEAMS);
    let pay = user(&cluster, "pay/api", "pay");
    permitted(&pay, &["auth whoami"]);
    for id in 1..=3 {
        cluster.kill(id);
    }
    // Without its mark, the server applies the role again only once it has a leader.
    std::fs::remove_file(cluster.data(1).join("commit-mark")).unwrap();
    cluster.start_server(1);
    // With one endpoint, no attempt at another server can last until the cluster is back.
    let endpoint = cluster.endpoint(1);
    let whoami = |limit| {
        pay.start(&[
            "auth",
            "whoami",
            "--endpoints",
            &endpoint,
            "--timeout",
            limit,
        ])
    };
    let reason = "has not caught up with a leader";
    let waiting = whoami("60");
    cluster
        .process(1)
        .note("the refusal", |line| line.contains(reason));
    whoami("5").end().failed(3, "no-server-reachable", reason);
    cluster.start_server(2);
    assert!(waiting.end().succeeded().stdout.contains("pay/api"));
}

#[test]
fn a_zookeeper_client_whose_event_was_hidden_is_disconnected_when_it_may_read_again() {
    let mut cluster = Cluster::init(1);
    let gateway = cluster.serve_zookeeper().remove(0);
    let cluster = cluster.start_all();
    let role = |read| format!("[role.shop]\nmembers = ['zookeeper']\nread = [{read}]");
    let mut client = wire::session(&gateway);
    for path in ["/holder", "/other"] {
        client.ask(wire::CREATE, body().node(path, 0)).unwrap();
    }
    let exists = |path, watches| body().text(path).flag(watches);
    client.ask(wire::EXISTS, exists("/holder", true)).unwrap();
    apply(&cluster, &role("'/zk/other'"));
    cluster.cli().run_ok(&["delete", "/zk/holder"]);
    client.ask(wire::EXISTS, exists("/other", false)).unwrap();

    apply(&cluster, &role("'/zk'"));
    assert_eq!(client.receive(), None);
    let resumed = wire::Connection::open(wire::dial(&gateway), client.hello).unwrap();
    assert_eq!(resumed.hello.timeout_ms, client.hello.timeout_ms);
}

#[test]
fn quotas_beyond_the_memory_have_a_warning() {
    let cluster = Cluster::start(1);
    for (bytes, warns) in [("1 MiB", false), ("900000 GiB", true)] {
        let text = format!("{ADMIN}\n[quota.a]\non = ['/a']\nbytes = '{bytes}'\n");
        write(&cluster, "access.toml", &text);
        let warnings = ask(&cluster.cli(), "auth apply access.toml")["warnings"].to_string();
        assert_eq!(warnings.contains("quotas together"), warns, "{warnings}");
    }
}
