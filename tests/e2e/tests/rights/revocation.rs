//! Commands that run while their key or their right is taken away.

use folkmoot_e2e::{Cli, Cluster, Process};

use super::{apply, denied, permitted, run, user, write};
use crate::support::{cluster_with, start_script, words};

const ROLE: &str = "[role.app]\nmembers = ['app']\ncall = ['/locks']\nread = ['/a', '/b']";

/// Starts a watch, and waits until it is in place.
fn watch(cli: &Cli, path: &str) -> Process {
    let process = cli.start(&["watch", path]);
    process.note("the watch", |line| line.starts_with("watching"));
    process
}

#[test]
fn a_revoked_holder_stops_before_the_next_one_starts() {
    let cluster = cluster_with(&[("lock", "/locks")]);
    apply(&cluster, ROLE);
    let cli = cluster.cli();
    let (leaked, other) = (
        user(&cluster, "app", "leaked"),
        user(&cluster, "app", "other"),
    );
    permitted(&other, &["lock /locks/a -- true"]);
    // With this timeout, only the revocation can end the watch in time.
    let watcher = leaked.start(&words("watch /a --session-timeout 300"));
    watcher.note("the watch", |line| line.starts_with("watching"));
    let job = "trap 'echo stopped >> order; exit' TERM; echo runs; sleep 600 & wait";
    let holder = start_script(&leaked, "lock /locks/a", job);
    holder.line("the job", |line| line == "runs");
    let waiter = start_script(&other, "lock /locks/a", "echo next >> order; cat order");
    waiter.note("the wait", |line| line.contains("waits"));

    let tried = cli.ask(&words("auth revoke leaked/client.pem --dry-run"));
    assert_eq!(tried["cut"], 2, "{tried}");
    let revoked = cli.ask(&words("auth revoke leaked/client.key"));
    assert_eq!(revoked["sessions"], tried["sessions"]);
    let later = cli.ask(&words("auth revoke --unseen server:2"));
    assert_eq!(later["cut"], 0, "{later}");
    assert!(later["warnings"].to_string().contains("no role"), "{later}");
    cli.run_ok(&["create", "/a"]);
    watcher.end().failed(1, "access-denied", "revoked key");
    denied(&leaked, &[("get /a", "revoked key")]);
    let session = revoked["sessions"][0]["session"].to_string();
    let shown = cli.text(&["session", "show", &session]);
    assert!(
        shown.contains("cut off     app uses a revoked key"),
        "{shown}"
    );

    assert_eq!(waiter.end().succeeded().stdout, "stopped\nnext\n");
    let lost = holder.end();
    assert_eq!(lost.code, Some(75), "{lost}");
    assert!(lost.stderr.contains("revoked key"), "{lost}");
}

#[test]
fn only_the_watch_that_has_lost_its_right_ends() {
    let cluster = cluster_with(&[]);
    apply(&cluster, ROLE);
    let app = user(&cluster, "app", "app");
    let (lost, kept) = (watch(&app, "/a"), watch(&app, "/b"));
    apply(&cluster, &ROLE.replace("'/a', ", ""));
    permitted(&cluster.cli(), &["create /a", "create /b"]);
    lost.end().failed(1, "access-denied", "needs read");
    kept.line("the event", |line| line.contains("created"));
}

#[test]
fn r54_a_name_is_revoked_with_all_its_keys_or_the_command_fails() {
    let cluster = cluster_with(&[]);
    let (cli, role) = (cluster.cli(), ROLE.replace("'app'", "'ops/*'"));
    let [first, second] = ["first", "second"].map(|out| user(&cluster, "ops/ann", out));
    run(&cli, "auth revoke ops/ann").failed(1, "no-document", "no access document");
    apply(&cluster, &role);
    let token = cli.text(&words("auth token ops/ann --valid-for 1h"));
    write(&cluster, "token", &token);
    let watcher = watch(&first, "/a");
    for (other, cause) in [
        ("ops/anm", "check the spelling"),
        ("first/clinet.pem", "is not a file"),
        ("first", "is a directory"),
        ("root", "cannot be revoked"),
        ("--unseen root", "cannot be revoked"),
        ("join:4", "cluster remove"),
        ("cluster/ca.key", "an authority"),
        ("cluster/server-1/server.pem", "rotate-certificates"),
    ] {
        let ran = run(&cli, &format!("auth revoke ops/ann {other}"));
        assert!(ran.code != Some(0) && ran.stderr.contains(cause), "{ran}");
    }
    assert_eq!(cli.ask(&words("auth revoke ops/ann --dry-run"))["cut"], 1);
    assert_eq!(cli.ask(&words("auth revoke ops/ann"))["version"], 3);
    watcher.end().failed(1, "access-denied", "is revoked");

    apply(&cluster, &role.replace("/b", "/c"));
    denied(
        &second,
        &[("ls /", "is revoked"), ("--key token ls /", "is revoked")],
    );
    permitted(&user(&cluster, "ops/bob", "bob"), &["ls /"]);
    // Only the authority's list has this name, which is also that of a directory.
    let unused = user(&cluster, "ops/eve", "ops/eve");
    permitted(&cli, &["auth revoke ops/eve --unseen spiffe://a/b"]);
    denied(&unused, &[("ls /", "is revoked")]);
    run(&cli, "auth token ops/ann --valid-for 1h").failed(2, "configuration", "is revoked");
    write(&cluster, "export.toml", &cli.text(&["auth", "export"]));
    for source in ["", " --file export.toml"] {
        let ran = run(&cli, &format!("auth can-i read /a --as ops/ann{source}"));
        assert!(
            ran.code == Some(1) && ran.stdout.contains("is revoked"),
            "{ran}"
        );
    }
}

#[test]
fn r54_servers_refuse_a_revoked_key_until_it_is_replaced() {
    let mut cluster = Cluster::start(3);
    let (cli, lost) = (cluster.cli(), cluster.leader());
    apply(&cluster, "");
    let keys = || {
        let status = cli.ask(&["cluster", "status"]);
        let servers = status.as_array().unwrap().iter();
        Vec::from_iter(servers.map(|own| own["key"].as_str().unwrap().to_owned()))
    };

    // The open connections were made with the former keys.
    let (mut former, table) = (keys(), cli.text(&["cluster", "status"]));
    former[0].truncate(12);
    assert!(
        table.split_whitespace().any(|word| word == former[0]),
        "{table}"
    );
    let former = format!("auth revoke {}", former.join(" "));
    run(&cli, &former).failed(1, "not-ready", "rotate-certificates");
    permitted(&cli, &["cluster rotate-certificates", &former, "create /a"]);
    let exported = cli.ask(&["auth", "export"]);
    assert_eq!(
        exported["revocations"]["server_keys"]
            .as_array()
            .unwrap()
            .len(),
        3
    );
    cluster.wait_for_agreement();
    write(
        &cluster,
        "more.toml",
        &format!("revoked = ['{}']", keys()[0]),
    );
    let tried = cli.ask(&words("auth apply access.toml more.toml --dry-run"));
    assert!(
        tried["warnings"].to_string().contains("no effect"),
        "{tried}"
    );

    let folder = format!("cluster/server-{lost}");
    let (revoke, renew) = (
        format!("auth revoke {folder}/server.pem"),
        format!("certificate {lost} --out {folder}"),
    );
    let assert_revoked = |ran: folkmoot_e2e::Ran| {
        assert!(
            ran.code == Some(2) && ran.stderr.contains("is revoked: issue"),
            "{ran}"
        );
    };
    permitted(&cli, &[&revoke, "create /b"]);
    assert_revoked(cluster.ended(lost));
    assert_revoked(cluster.run_server(lost).end());
    permitted(&cli, &[&renew]);
    cluster.start_server(lost);
    cluster.wait_for_agreement();

    // This server misses its revocation. Its only peer has no leader, and applies nothing.
    let _ = cluster.stop(lost);
    std::thread::scope(|scope| {
        // The document changes while the command waits for that server.
        let revoking = scope.spawn(|| permitted(&cli, &[&revoke]));
        let other = cli
            .clone()
            .with("FOLKMOOT_ENDPOINTS", cluster.endpoint(lost % 3 + 1));
        for number in (0..u32::MAX).take_while(|_| !revoking.is_finished()) {
            permitted(&other, &[&format!("auth revoke --unseen gone/{number}")]);
        }
    });
    let others = [lost % 3 + 1, (lost + 1) % 3 + 1];
    let file = cluster.data(others[0]).join("revoked-keys");
    let stored = || (std::fs::read_to_string(&file).ok()?.split(',').count() == 5).then_some(());
    folkmoot_e2e::wait_until("the file", stored, String::new);
    for id in others {
        cluster.kill(id);
    }
    cluster.start_server(others[0]);
    assert_revoked(cluster.run_server(lost).end());
}

#[test]
fn r54_a_mistyped_hash_revokes_nothing() {
    let cluster = cluster_with(&[]);
    apply(&cluster, ROLE);
    let cli = cluster.cli();
    let token = cli.ask(&words("auth token app --valid-for 1h"));
    let (listed, before) = (
        cli.ask(&["certificate", "list"]),
        cli.text(&["auth", "export"]),
    );
    for hash in [&token["hash"], &listed[0]["key"], &listed[1]["key"]] {
        let hash = hash.as_str().unwrap();
        let (first, rest) = hash.split_at(1);
        let other = if first == "0" { "1" } else { "0" };
        for typed in [format!("{other}{rest}"), format!("{rest}{other}")] {
            run(&cli, &format!("auth revoke {typed}")).failed(2, "configuration", hash);
        }
    }
    assert_eq!(cli.text(&["auth", "export"]), before);
}

#[test]
fn r54_an_unknown_hash_is_not_reported_as_a_revoked_credential() {
    let cluster = cluster_with(&[]);
    apply(&cluster, ROLE);
    let (cli, unknown) = (cluster.cli(), "ab".repeat(32));
    let token = cli.ask(&words("auth token app --valid-for 1h"));
    let text = cli.text(&["auth", "revoke", &unknown]);
    assert!(
        text.contains("no known key") && !text.contains("revoked"),
        "{text}"
    );
    let report = cli.ask(&["auth", "revoke", &unknown, token["hash"].as_str().unwrap()]);
    assert_eq!(report["unknown_hashes"], serde_json::json!([unknown]));
}
