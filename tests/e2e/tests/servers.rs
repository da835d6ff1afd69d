//! Servers that are added, replaced and removed while the cluster runs (rules R45, R46).

use std::fs;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use folkmoot_e2e::{Address, Cluster, PATIENCE, Ran, Signal, free_ports, wait_until};
use serde_json::Value;

use crate::support::rebuild_files;

/// A single server grows without losing its data, and its clients learn of the new servers.
#[test]
fn r45_one_server_becomes_three_and_then_five() {
    let mut cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.run_ok(&["create", "/kept", "1"]);
    let watcher = cli.start(&["watch", "/", "--children"]);
    watcher.note("the start of the watch", |line| line.contains("watching"));
    assert_eq!(cluster.add_server(&["cluster", "add"]), 2);
    assert_eq!(cluster.add_server(&["cluster", "add"]), 3);
    cluster.wait_for_voters(&[1, 2, 3]);
    cli.run_ok(&["create", "/grown"]);
    watcher.line("an event from server 1", |line| line.contains("/grown"));
    cluster.kill(1);
    cluster.leader_of(2);
    cli.run_ok(&["set", "/kept", "2"]);
    cli.run_ok(&["create", "/moved"]);
    watcher.line("an event from a new server", |line| line.contains("/moved"));
    cluster.start_server(1);
    cluster.leader_of(3);
    cluster.wait_for_agreement();
    assert_eq!(cluster.cli_of(1).value("/kept"), "2");
    let listed = cli.run(&["ls", "/folkmoot/servers"]).succeeded();
    assert!(listed.stdout.contains('3'), "{listed}");

    for id in [4, 5] {
        assert_eq!(cluster.add_server(&["cluster", "add"]), id);
    }
    cluster.wait_for_voters(&[1, 2, 3, 4, 5]);
    for id in [4, 5] {
        cluster
            .process(id)
            .note("its vote", |line| line.contains("is now: voter"));
    }
    cluster.kill(1);
    cluster.kill(2);
    cluster.leader_of(3);
    assert_eq!(cluster.cli_of(5).value("/kept"), "2");
}

#[test]
fn a_server_is_rebuilt_only_if_the_others_are_a_majority() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.run_ok(&["create", "/kept", "1"]);
    cli.run_ok(&["cluster", "upgrade-check"]);
    let config = cluster.server_folder(3).join("server.toml");
    let rebuild = ["rebuild", "--config", &config.to_string_lossy()];
    cli.run(&rebuild)
        .failed(2, "data-dir-in-use", "stop it first");
    cluster.kill(3);
    cluster.kill(2);
    cli.run(&rebuild).failed(1, "data-needed", "a majority");

    cluster.start_server(2);
    cluster.leader_of(2);
    fs::write(cluster.data(3).join("identity.json"), "damaged").expect("a file");
    let rebuilt = cli.start(&rebuild);
    rebuilt.note("its vote", |line| line.contains("is now: voter"));
    cluster.wait_for_voters(&[1, 2, 3]);
    cluster.kill(1);
    cluster.leader_of(2);
    assert_eq!(cluster.cli_of(3).value("/kept"), "1");
}

#[test]
fn a_server_is_rebuilt_without_being_started() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.run_ok(&["create", "/kept", "1"]);
    cli.run_ok(&["cluster", "upgrade-check"]);
    cluster.kill(3);
    cluster.leader_of(2);
    rebuild_files(&cluster, 3);
    assert!(!cluster.data(3).join("identity.json").exists());
    let entries = fs::read_dir(cluster.data(3)).expect("a directory");
    let mut paths = entries.map(|entry| entry.expect("an entry").path());
    assert!(paths.any(|aside| aside.join("identity.json").exists()));

    cluster.start_server(3);
    cluster
        .process(3)
        .note("its vote", |line| line.contains("is now: voter"));
    assert_eq!(cluster.cli_of(3).value("/kept"), "1");
}

#[test]
fn r45_a_failed_server_is_replaced() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.run_ok(&["create", "/kept", "1"]);
    // A server of a new cluster may not vote until the others have admitted it.
    cli.run_ok(&["cluster", "upgrade-check"]);
    cluster.kill(3);
    let context = cluster.folder().join("context.toml");
    let former = fs::read(&context).expect("a file");
    let replace = ["cluster", "replace", "3"];
    assert_eq!(cluster.join_server(&replace, Address::free()), 4);
    let again = cli.run(&[&replace[..], &["127.0.0.1:1/2"]].concat());
    again.failed(1, "servers-not-changed", "server 4 is already replacing");
    cluster.start_server(4);
    cluster.wait_for_voters(&[1, 2, 4]);
    // The context files of other clients still have the address of server 3.
    fs::write(context, former).expect("a writable file");
    cli.run_ok(&["cluster", "upgrade-check"]);
    cli.run_ok(&["cluster", "rotate-certificates"]);

    // The new server counts: the cluster survives another failure.
    cluster.kill(2);
    cluster.leader_of(2);
    cli.run_ok(&["set", "/kept", "2"]);
    cluster.start_server(2);

    // The former server learns from the others that it is no longer needed.
    let ended = cluster.run_server(3).end();
    ended.failed(2, "removed", "was removed from the cluster");
}

/// A removal that would cost a failure is refused, and a removed leader hands over.
#[test]
fn r45_a_server_is_removed() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    let id = cluster.leader();
    let leader = id.to_string();
    let refused = cli.run(&["cluster", "remove", &leader]);
    refused.failed(1, "servers-not-changed", "survives the failure of 1");
    assert!(refused.stderr.contains("--accept-fewer"), "{refused}");
    cli.run_ok(&["cluster", "remove", &leader, "--accept-fewer-failures"]);
    cli.run_ok(&["create", "/after", "1"]);
    // Its process learns of it, and ends.
    let ended = cluster.ended(id);
    ended.failed(2, "removed", "was removed from the cluster");
}

#[test]
fn a_server_is_removed_through_its_own_port() {
    let mut cluster = Cluster::start(3);
    cluster.cli().run_ok(&["create", "/folkmoot-join-9"]);
    let id = cluster.leader() % 3 + 1;
    let server = id.to_string();
    let remove = ["cluster", "remove", &server, "--accept-fewer-failures"];
    cluster.cli_of(id).run_ok(&remove);
    let ended = cluster.ended(id);
    ended.failed(2, "removed", "was removed from the cluster");
    assert_eq!(join_secrets(&cluster), [""; 0]);
}

/// An observer has all data and serves clients, and the cluster does not need it.
#[test]
fn r45_an_observer_never_votes() {
    let mut cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.run_ok(&["create", "/kept", "1"]);
    let observer = cluster.add_server(&["cluster", "add", "--observer"]);
    cluster.wait_for_agreement();
    cluster.wait_for_voters(&[1]);
    let at_observer = cluster.cli_of(observer);
    assert_eq!(at_observer.value("/kept"), "1");
    at_observer.run_ok(&["set", "/kept", "2"]);
    let status = || cli.text(&["cluster", "status"]);
    wait_until("its role", || status().find(" observer "), status);
    let refused = cli.run(&["cluster", "transfer", "--to", "2"]);
    refused.failed(1, "not-transferred", "not a voter");
    cluster.kill(observer);
    cli.run_ok(&["set", "/kept", "3"]);
}

/// Clients and the other servers follow a server to its new addresses.
#[test]
fn a_server_moves_to_other_addresses() {
    let mut cluster = Cluster::start(3);
    cluster.move_server(3);
    cluster.leader_of(3);
    cluster.wait_for_agreement();
    cluster.kill(1);
    cluster.leader_of(2);
    cluster.cli_of(3).run_ok(&["create", "/moved", "x"]);
}

#[test]
fn leadership_is_transferred() {
    let cluster = Cluster::start(3);
    let next = cluster.leader() % 3 + 1;
    let cli = cluster.cli();
    let moved = cli.run(&["cluster", "transfer", "--to", &next.to_string()]);
    assert_eq!(moved.json()["leader"], next);
    assert_eq!(cluster.leader_of(3), next);
}

#[test]
fn a_transfer_waits_for_a_leader_until_its_timeout() {
    let cluster = Cluster::init(1);
    let began = std::time::Instant::now();
    let ran = cluster
        .cli()
        .run(&["cluster", "transfer", "--timeout", "5"]);
    assert_eq!(ran.code, Some(3), "{ran}");
    assert!(began.elapsed().as_secs() >= 4, "{ran}");
}

/// systemd starts dependent services only after the server accepts connections.
#[test]
fn systemd_is_notified() {
    let cluster = Cluster::init(1);
    let path = cluster.folder().join("notify").display().to_string();
    notify(&cluster, &path, SocketAddr::from_pathname(&path));
    notify(
        &cluster,
        &format!("@{path}"),
        SocketAddr::from_abstract_name(&path),
    );
}

fn notify(cluster: &Cluster, socket: &str, address: std::io::Result<SocketAddr>) {
    let systemd = UnixDatagram::bind_addr(&address.expect("a name")).expect("a socket");
    systemd
        .set_read_timeout(Some(PATIENCE))
        .expect("a timeout that is not zero");
    let received = || {
        let mut message = [0; 64];
        let bytes = systemd.recv(&mut message).expect("a notification");
        String::from_utf8_lossy(&message[..bytes]).into_owned()
    };
    let config = cluster.server_folder(1).join("server.toml");
    let cli = cluster.cli().with("NOTIFY_SOCKET", socket);
    let mut server = cli.start(&["server", "--config", &config.to_string_lossy()]);
    assert_eq!(received(), "READY=1\n");
    server.signal(Signal::TERM);
    assert_eq!(received(), "STOPPING=1\n");
    let _ = server.end().succeeded();
}

/// The first start of a cluster needs only a majority, if the operator vouches for the others.
#[test]
fn r21_a_new_cluster_starts_without_one_server() {
    let mut cluster = Cluster::init(3);
    for id in [1, 2] {
        cluster.start_server_with(id, &["--never-started", "3"]);
    }
    cluster.leader_of(2);
    cluster.cli().run_ok(&["create", "/kept", "value"]);
    cluster.start_server(3);
    cluster.leader_of(3);
    // The late server votes like the others, once both have confirmed it.
    cluster.cli().run_ok(&["cluster", "upgrade-check"]);
    cluster.kill(1);
    cluster.leader_of(2);
    assert_eq!(cluster.cli_of(3).value("/kept"), "value");
}

#[test]
fn an_upgrade_continues_once_the_servers_have_caught_up() {
    let mut cluster = Cluster::start(3);
    let check = || cluster.cli().run(&["cluster", "upgrade-check"]);
    let versions = check().succeeded().json()["versions"].clone();
    assert_eq!(versions["3"], env!("CARGO_PKG_VERSION"));
    cluster.kill(3);
    let refused = cluster.cli().run(&["cluster", "upgrade-check"]);
    refused.failed(1, "not-ready", &cluster.endpoint(3));
}

/// The cluster changes to another authority while it runs.
#[test]
fn certificates_are_replaced_without_a_restart() {
    let mut cluster = Cluster::start(3);
    let other = Cluster::init(1);
    let authority = other.folder().to_string_lossy().into_owned();
    let read = |owner: &Cluster| fs::read_to_string(owner.folder().join("ca.pem")).expect("a file");
    let (former, new) = (read(&cluster), read(&other));

    // The servers first trust both authorities, then get new certificates, and then trust one.
    let trust = |cluster: &Cluster, authorities: &str| {
        for id in 1..=3 {
            let file = cluster.server_folder(id).join("ca.pem");
            fs::write(file, authorities).expect("a writable file");
        }
    };
    trust(&cluster, &format!("{former}{new}"));
    wait_for_certificates(&mut cluster, 1);
    for id in 1..=3 {
        let folder = cluster.server_folder(id);
        let (id, folder) = (id.to_string(), folder.to_string_lossy());
        let issue = ["certificate", &id, "--authority", &authority];
        let cli = cluster.cli();
        cli.run_ok(&[&issue[..], &["--out", &folder]].concat());
    }
    wait_for_certificates(&mut cluster, 2);
    trust(&cluster, &new);
    wait_for_certificates(&mut cluster, 3);

    let refused = cluster.cli().run(&["ls", "/"]);
    refused.failed(3, "no-server-reachable", "certificate");
    for file in ["ca.pem", "client.pem", "client.key"] {
        let (from, to) = (other.folder().join(file), cluster.folder().join(file));
        fs::copy(from, to).expect("a writable file");
    }
    cluster.kill(3);
    cluster.start_server(3);
    cluster.leader_of(3);
    cluster.cli().run_ok(&["create", "/renewed", "x"]);
}

#[test]
fn all_certificates_are_rotated_by_one_command() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    let files = |id: u64, file: &str| fs::read(cluster.server_folder(id).join(file)).expect(file);
    let before = [files(1, "server.pem"), files(1, "server.key")];
    let rotated = cli.run(&["cluster", "rotate-certificates"]).succeeded();
    assert_eq!(rotated.json()["renewed"], serde_json::json!([1, 2, 3]));
    assert_ne!(before, [files(1, "server.pem"), files(1, "server.key")]);
    wait_for_certificates(&mut cluster, 1);

    // Another authority cannot replace them, even with the certificate of a client.
    let other = Cluster::init(3);
    let authority = other.folder();
    let authority = authority.to_string_lossy();
    let refused = cli.run(&["cluster", "rotate-certificates", "--authority", &authority]);
    refused.failed(1, "certificates-not-renewed", "3 servers keep");
    assert!(refused.stderr.contains("does not accept"), "{refused}");

    // A server that was killed between the two files completes the replacement.
    let folder = cluster.server_folder(1);
    cluster.kill(1);
    fs::rename(folder.join("server.pem"), folder.join("server.pem.new")).expect("a file");
    fs::write(folder.join("server.pem"), &before[0]).expect("a file");
    cluster.start_server(1);
    cluster.leader_of(3);
}

/// Waits until each server has read its certificates so many times again.
fn wait_for_certificates(cluster: &mut Cluster, times: usize) {
    for id in 1..=3 {
        let server = cluster.process(id);
        let read = || {
            let log = server.stderr();
            (log.matches("use the new certificates").count() == times).then_some(())
        };
        wait_until("new certificates", read, || server.stderr());
    }
}

/// Adds a server, and returns the text of its join token.
fn issue_token(cluster: &Cluster, options: &[&str]) -> String {
    let ports = free_ports(2);
    let address = format!("127.0.0.1:{}/{}", ports[0], ports[1]);
    let file = cluster.folder().join(format!("{}.join", ports[0]));
    let add = ["cluster", "add", &address, "--out", &file.to_string_lossy()];
    cluster.cli().run_ok(&[&add[..], options].concat());
    fs::read_to_string(&file).expect("a token")
}

/// Runs `folkmoot join` with a copy of a token.
fn join(cluster: &Cluster, token: &str, directory: &str) -> Ran {
    let file = cluster.folder().join(format!("{directory}.join"));
    fs::write(&file, token).expect("a writable file");
    let directory = cluster.folder().join(directory);
    let (file, directory) = (file.to_string_lossy(), directory.to_string_lossy());
    cluster
        .cli()
        .run(&["join", &file, "--directory", &directory, "--only-files"])
}

fn join_secrets(cluster: &Cluster) -> Vec<String> {
    let mut names = cluster.cli().children("/");
    names.retain(|name| name.starts_with("folkmoot-join-"));
    names
}

#[test]
fn a_join_token_works_once() {
    let cluster = Cluster::start(1);
    let token = issue_token(&cluster, &[]);

    // Local errors leave the token valid, both before and after the secret is read.
    fs::create_dir_all(cluster.folder().join("taken/other")).expect("a directory");
    join(&cluster, &token, "taken").failed(2, "configuration", "is not empty");
    let unwritable = token.replace("bootstrap.json.servers", &"x".repeat(300));
    join(&cluster, &unwritable, "first").failed(2, "configuration", "xxx");

    let _ = join(&cluster, &token, "first").succeeded();
    let key = fs::read_to_string(cluster.folder().join("first/server.key")).expect("a key");
    let line = key.lines().nth(2).expect("a line with private bytes");
    assert!(!token.contains(line), "the token contains the server's key");
    assert!(join_secrets(&cluster).is_empty());

    join(&cluster, &token, "second").failed(1, "token-used", "cluster remove 2");
    assert!(!cluster.folder().join("second").exists());
}

/// A link cannot be replaced by a directory, and neither can a mount point.
#[test]
fn a_server_joins_in_a_directory_that_exists() {
    let cluster = Cluster::start(1);
    let token = issue_token(&cluster, &["--observer"]);
    let disk = cluster.folder().join("disk");
    fs::create_dir_all(disk.join("lost+found")).expect("a directory");
    std::os::unix::fs::symlink(&disk, cluster.folder().join("linked")).expect("a link");
    let _ = join(&cluster, &token, "linked").succeeded();
    let server = folkmoot_e2e::server(&disk.join("server.toml"));
    server.note("its role", |line| line.contains("is now: observer"));
}

#[test]
fn a_join_token_expires() {
    let cluster = Cluster::start(1);
    let token = issue_token(&cluster, &["--valid-for", "1"]);

    // The servers enforce the expiry, whichever program presents the certificate.
    let fields: Value = serde_json::from_str(&token).expect("JSON");
    let [certificate, key] = ["client_certificate", "client_key"].map(|name| {
        let file = cluster.folder().join(name);
        fs::write(&file, fields[name].as_str().expect("PEM")).expect("a writable file");
        file
    });
    let holder = cluster
        .cli()
        .with("FOLKMOOT_CERTIFICATE", certificate)
        .with("FOLKMOOT_KEY", key);
    let list = || holder.run(&["ls", "/"]);
    let refused = || (list().code == Some(3)).then_some(());
    wait_until("a refused certificate", refused, || list().to_string());

    join(&cluster, &token, "late").failed(1, "token-expired", "cluster remove 2");
    assert!(!cluster.folder().join("late").exists());
}

#[test]
fn the_secrets_of_unused_join_tokens_are_deleted() {
    let cluster = Cluster::start(1);
    // Such a node remains if the leader removes a server that has never started.
    cluster.cli().run_ok(&["create", "/folkmoot-join-9"]);
    let token = issue_token(&cluster, &[]);
    issue_token(&cluster, &[]);
    assert_eq!(
        join_secrets(&cluster),
        ["folkmoot-join-2", "folkmoot-join-3"]
    );
    cluster.cli().run_ok(&["cluster", "remove", "2"]);
    assert_eq!(join_secrets(&cluster), ["folkmoot-join-3"]);
    join(&cluster, &token, "removed").failed(1, "token-used", "was removed");
}
