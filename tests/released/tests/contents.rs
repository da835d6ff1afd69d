//! Checks that a cluster has the state in the files of a release.

use std::fs;
use std::time::Duration;

use folkmoot_client::{
    ClientConfig, GrantGuard, Guard, Lock, NodeKind, Session, SessionId, WatchOptions, Zxid,
};
use folkmoot_e2e::{Cli, Cluster, PATIENCE};
use folkmoot_released::{
    AUDITED, HTTP, Opened, PARTS, Release, ZOOKEEPER_USER, await_verified, begin_wait, compiled,
    config, lasting_nodes, open_session, script,
};
use serde_json::{Value, json};
use zookeeper_client::{Acls, CreateMode, Error};

/// The options with which the teams keep their certificates in a restored cluster.
pub(crate) const SAME_AUTHORITY: &[&str] = &["--authority", "old"];

/// Starts a server on the data directory. It must also continue the archive. Returns the zxid of
/// the last write.
pub(crate) fn check_opened(release: &Release) -> (Opened, u64) {
    let opened = Opened::start(release).unwrap();
    let cli = opened.cli();
    check_contents(release, &opened.config().unwrap(), &cli, &opened.gateway);
    let last = cli.ask(&["create", "/last"])["zxid"].as_u64().unwrap();
    await_verified(&cli, &["backup", "verify", "archive"], "/zxid", last);
    (opened, last)
}

/// Like [`check_opened`]. The sessions over HTTP and the audit log must continue too.
pub(crate) fn check_resumed(release: &Release) {
    let (opened, last) = check_opened(release);
    script::check(&release.file("resumed.txt"), &opened.cli()).unwrap();
    await_verified(&opened.cli(), &["audit", "verify", "audit"], AUDITED, last);
}

/// Restores a backup or an archive, with these options of `folkmoot restore`.
pub(crate) fn check_restored(release: &Release, source: &str, options: &[&str]) {
    let mut cluster = Cluster::restore_with(release.unpack().unwrap(), 1, source, options);
    cluster.serve_http(HTTP);
    let gateway = cluster.serve_zookeeper().concat();
    compiled::provide(release, &cluster.data(1)).unwrap();
    cluster.start_server_with(1, &["--never-started", "1"]);
    cluster.leader();
    if options == SAME_AUTHORITY {
        cluster.wait_for_problem(1, "former-leases", true);
        cluster.cli().run_ok(&["cluster", "end-wait"]);
    }
    let config = config(&cluster.folder(), &cluster.endpoint(1)).unwrap();
    check_contents(release, &config, &release.operator(&cluster), &gateway);
}

/// Checks that a cluster has the whole state of the fixtures, and continues from it.
fn check_contents(release: &Release, config: &ClientConfig, cli: &Cli, gateway: &str) {
    let lines = fs::read_to_string(release.file("nodes.jsonl")).unwrap();
    let nodes: Vec<Value> = lines.lines().map(|line| line.parse().unwrap()).collect();
    block_on(async {
        let session = open_session(config).await.unwrap();
        let found = lasting_nodes(&session).await.unwrap();
        for (found, node) in found.iter().zip(&nodes) {
            assert_eq!(found, node);
        }
        assert_eq!(found.len(), nodes.len());
        for part in PARTS {
            check_zookeeper(gateway, part).await;
        }
    });
    script::check(&release.file("contents.txt"), cli).unwrap();
    block_on(async {
        let session = open_session(config).await.unwrap();
        let other = open_session(config).await.unwrap();
        check_new_lock(&session, &other, &nodes).await;
        for part in PARTS {
            check_old_locks(&session, &nodes, part).await;
        }
    });
}

pub(crate) fn block_on(test: impl Future<Output = ()>) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let bounded = async { tokio::time::timeout(2 * PATIENCE, test).await };
    let runtime = runtime.enable_all().build().unwrap();
    runtime.block_on(bounded).unwrap();
}

/// ZooKeeper's nodes keep their versions, owners, access lists and sequence numbers.
async fn check_zookeeper(gateway: &str, part: &str) {
    let client = zookeeper_client::Client::connect(gateway).await.unwrap();
    let private = format!("/{part}/private");
    assert_eq!(client.get_data(&private).await.unwrap_err(), Error::NoAuth);
    client.auth("digest", ZOOKEEPER_USER).await.unwrap();
    let (data, stat) = client.get_data(&private).await.unwrap();
    assert_eq!((data.as_slice(), stat.version), (&b"two"[..], 1));
    let (_, own) = client.get_data(&format!("/{part}/own")).await.unwrap();
    assert_ne!(own.ephemeral_owner, 0);
    let sequential = CreateMode::PersistentSequential.with_acls(Acls::anyone_all());
    let prefix = format!("/{part}/container/n-");
    let (_, sequence) = client.create(&prefix, b"", &sequential).await.unwrap();
    assert_eq!(sequence.into_i64(), 1);
}

/// The release's component grants, queues and releases a lock, with tokens above the former ones.
async fn check_new_lock(session: &Session, other: &Session, nodes: &[Value]) {
    let held = Lock::new(session, "/locks", "new").acquire().await.unwrap();
    let token = held.token();
    let is_older = |node: &Value| node["zxids"][1].as_u64().unwrap() < token.0;
    assert!(nodes.iter().all(is_older));
    let call = begin_wait(other, "/locks", "acquire", json!({"name": "new"}));
    let mut call = call.await.unwrap();
    held.release().await.unwrap();
    #[expect(deprecated, reason = "released programs call it")]
    let next = GrantGuard::new(other, "/locks", &call.reply().await.unwrap()).unwrap();
    assert!(next.token() > token);
    next.release().await.unwrap();
}

/// A holder keeps its lock and its token, and a waiter gets a lock whose holder expires.
async fn check_old_locks(session: &Session, nodes: &[Value], part: &str) {
    let node = |prefix: &str| {
        let has_prefix = |node: &&Value| node["path"].as_str().unwrap().starts_with(prefix);
        nodes.iter().find(has_prefix).unwrap()
    };
    let path = format!("/locks/holders/{part}");
    let token = Zxid(node(&path)["zxids"][0].as_u64().unwrap());
    let guarded = session.guarded_by(Guard { path, token });
    let written = format!("/{part}/guarded");
    let written = guarded.create(&written, "", NodeKind::PERSISTENT).await;
    written.unwrap();
    let lock = Lock::new(session, "/locks", part);
    let granted = lock.try_acquire_for(Duration::from_millis(10)).await;
    assert!(granted.unwrap().is_none());

    // The same session waits for both locks.
    let waiter = node(&format!("/locks/queue/{part}#"))["owner"].as_u64();
    let waiter = SessionId(waiter.unwrap());
    let path = format!("/expiring/holders/{part}");
    let mut watch = session.watch(WatchOptions::node(&path)).await.unwrap();
    let holder = async || session.exists(&path).await.unwrap()?.ephemeral_owner;
    while holder().await != Some(waiter) {
        watch.next().await.unwrap().unwrap();
    }
}
