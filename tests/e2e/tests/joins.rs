//! The keys of joining servers, and the secrets of their tokens (rule R54).

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use folkmoot_client::{Client, cluster_status};
use folkmoot_e2e::{Address, Cluster, Ran, wait_until};
use folkmoot_proto::join::Marker;
use serde_json::Value;

use crate::support::{client_config, runtime, words};

/// Adds an observer, and returns its token.
pub(crate) fn issue(cluster: &Cluster, options: &str) -> Value {
    let add = format!(
        "cluster add {} --observer --segment-bytes 8MiB {options}",
        Address::free()
    );
    let added = cluster.cli().ask(&words(add.trim_end()));
    let file = cluster
        .folder()
        .with_file_name(added["file"].as_str().unwrap());
    serde_json::from_slice(&fs::read(file).unwrap()).unwrap()
}

pub(crate) fn join(cluster: &Cluster, token: &Value, directory: &str) -> Ran {
    fs::write(
        cluster.folder().with_file_name("copy.join"),
        token.to_string(),
    )
    .unwrap();
    cluster.cli().run(&[
        "join",
        "copy.join",
        "--directory",
        directory,
        "--only-files",
    ])
}

/// Returns all files at or below a path.
pub(crate) fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flat_map(|entry| files(&entry.unwrap().path()))
            .collect(),
        Err(_) => vec![path.to_owned()],
    }
}

fn deposits(cluster: &Cluster, server: u64) -> PathBuf {
    cluster.data(server).join("join-deposits")
}

fn wait_until_erased(cluster: &Cluster, server: u64) {
    let is_erased = || (!deposits(cluster, server).exists()).then_some(());
    wait_until("the end of a deposit", is_erased, String::new);
}

#[test]
fn r54_a_join_continues_with_its_own_key_after_a_failover() {
    let mut cluster = Cluster::start(3);
    let token = issue(&cluster, "");
    assert_eq!(
        deposits(&cluster, 1)
            .metadata()
            .unwrap()
            .permissions()
            .mode()
            & 0o777,
        0o600
    );

    // This attempt ends after its claim.
    let mut damaged = token.clone();
    damaged["secret"] = "AAAA".into();
    join(&cluster, &damaged, "new").failed(2, "configuration", "damaged");
    let new = cluster.folder().with_file_name("new");
    let claimed = files(&new)
        .into_iter()
        .find(|file| file.ends_with("claim.key"));
    let claimed = fs::read_to_string(claimed.unwrap()).unwrap();
    join(&cluster, &token, "other").failed(1, "token-used", "cluster remove 4");
    assert!(!new.with_file_name("other").exists());

    let leader = cluster.leader_of(3);
    let _ = cluster.kill(leader);
    let _ = join(&cluster, &token, "new").succeeded();
    assert_eq!(fs::read_to_string(new.join("server.key")).unwrap(), claimed);

    // A new marker does not revive the token, even at the server that has missed its use.
    let marker = Marker {
        expires: u64::MAX,
        key: Marker::UNCLAIMED,
    };
    let marker = String::from_utf8(marker.to_bytes()).unwrap();
    cluster
        .cli()
        .run_ok(&["create", "/folkmoot-join-4", &marker]);
    join(&cluster, &token, "again").failed(3, "no-server-reachable", "no server has sent");
    cluster.start_server(leader);
    (1..=3).for_each(|server| wait_until_erased(&cluster, server));
}

#[test]
fn r54_a_deposit_and_a_connection_last_as_long_as_their_token() {
    let mut cluster = Cluster::start(1);
    issue(&cluster, "");
    cluster.cli().run_ok(&["cluster", "remove", "2"]);
    wait_until_erased(&cluster, 1);

    let token = issue(&cluster, "");
    let _ = cluster.kill(1);
    cluster.start_server(1);
    cluster.cli().run_ok(&["create", "/private"]);
    let (runtime, mut config) = (runtime(), client_config(&cluster));
    let part = |name: &str| token[name].as_str().unwrap().as_bytes().to_vec();
    (config.certificate, config.key) = (part("client_certificate"), part("client_key"));
    let client = runtime.block_on(Client::connect(config.clone())).unwrap();
    let session = runtime.block_on(client.open_session()).unwrap();
    runtime.block_on(session.get("/folkmoot-join-3")).unwrap();
    assert!(runtime.block_on(session.get("/private")).is_err());

    let _ = join(&cluster, &token, "new").succeeded();
    wait_until_erased(&cluster, 1);
    assert!(runtime.block_on(client.open_session()).is_err());
    let refusal = runtime
        .block_on(cluster_status(config))
        .unwrap()
        .remove(0)
        .status
        .unwrap_err();
    assert!(refusal.to_string().contains("already used"), "{refusal}");

    issue(&cluster, "--valid-for 1");
    wait_until_erased(&cluster, 1);
}

#[test]
fn r54_an_authority_without_intermediates_deposits_a_ready_key() {
    let cluster = Cluster::init(1);
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
    let key = rcgen::KeyPair::generate().unwrap();
    let own = params.self_signed(&key).unwrap().pem();
    fs::write(cluster.folder().join("ca.key"), key.serialize_pem()).unwrap();
    for file in [cluster.folder(), cluster.server_folder(1)].map(|folder| folder.join("ca.pem")) {
        fs::write(&file, fs::read_to_string(&file).unwrap() + &own).unwrap();
    }
    let cluster = cluster.start_all();
    let token = issue(&cluster, "");
    assert!(token.get("sealed_key").is_none());
    let _ = join(&cluster, &token, "new").succeeded();
    let new = cluster.folder().with_file_name("new");
    assert_eq!(
        fs::read_to_string(new.join("server.pem"))
            .unwrap()
            .matches("BEGIN")
            .count(),
        1
    );
    let server = folkmoot_e2e::server(&new.join("server.toml"));
    server.note("its role", |line| line.contains("is now: observer"));
}

/// The server lacks the token's node, and cannot find out whether it is deleted or not yet applied.
#[test]
fn a_server_without_a_leader_calls_no_token_used() {
    let mut cluster = Cluster::start(3);
    let mut token = issue(&cluster, "");
    token["endpoints"] = vec![cluster.endpoint(1)].into();
    let _ = join(&cluster, &token, "first").succeeded();
    for id in [2, 3] {
        let _ = cluster.kill(id);
    }
    let read = || {
        cluster
            .cli_of(1)
            .run(&words("get /folkmoot/limits"))
            .to_string()
    };
    let is_stale = || read().contains("stale").then_some(());
    wait_until("the loss of the leader", is_stale, read);
    let copy = cluster.folder().with_file_name("copy.join");
    fs::write(copy, token.to_string()).unwrap();
    let again = words("join copy.join --directory second --only-files --timeout 1");
    let ran = cluster.cli().run(&again);
    ran.failed(3, "no-server-reachable", "cannot check yet");
}
