//! Clients of ZooKeeper, connected to the servers' gateways.

mod bad_input;
mod export;
mod failover;
mod identities;
mod import;
mod large_reads;
mod large_writes;
mod limits;
mod memory;
mod names;
mod quotas;
mod rare_requests;
mod read_only;
mod sasl;
mod subtrees;
mod tls;
mod watches;
mod words;

use std::time::Duration;

use folkmoot_client::{Change, ChangeKind, Client, NodeKind, WatchOptions};
use folkmoot_e2e::zookeeper as wire;
use folkmoot_e2e::{Cli, Cluster, PATIENCE, Signal, free_ports};
use zookeeper_client::{
    Acls, AddWatchMode, CreateMode, CreateOptions, Error, EventType, LockPrefix, PersistentWatcher,
    SessionState,
};

use crate::support::{client_config, start_dev};

type ZooKeeper = zookeeper_client::Client;

const PERSISTENT: CreateOptions<'static> = CreateMode::Persistent.with_acls(Acls::anyone_all());
const EPHEMERAL: CreateOptions<'static> = CreateMode::Ephemeral.with_acls(Acls::anyone_all());

/// Starts a cluster with these settings in `[zookeeper]`. Returns it with the addresses of its gateways.
fn start(servers: usize, settings: &str) -> (Cluster, Vec<String>) {
    let mut cluster = Cluster::init(servers);
    let gateways = cluster.serve_zookeeper();
    let settings: toml::Table = toml::from_str(settings).unwrap();
    for id in 1..=servers as u64 {
        cluster.configure(id, |config| {
            config["zookeeper"]
                .as_table_mut()
                .unwrap()
                .extend(settings.clone());
        });
    }
    (cluster.start_all(), gateways)
}

/// Runs a test with a cluster and the addresses of its gateways.
fn with_gateways(servers: usize, test: impl AsyncFnOnce(&mut Cluster, &[String])) {
    let (mut cluster, gateways) = start(servers, "");
    // Other threads must send the pings of the clients while the test waits for a command.
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let test = test(&mut cluster, &gateways);
        tokio::time::timeout(2 * PATIENCE, test).await.unwrap();
    });
}

async fn connect(gateway: &str) -> ZooKeeper {
    ZooKeeper::connect(gateway).await.unwrap()
}

#[test]
fn both_kinds_of_clients_see_the_same_nodes() {
    with_gateways(1, async |cluster, gateways| {
        let zookeeper = connect(&gateways[0]).await;
        let client = Client::connect(client_config(cluster)).await.unwrap();
        let session = client.open_session().await.unwrap();

        let (created, _) = zookeeper.create("/app", b"1", &PERSISTENT).await.unwrap();
        let native = session.get("/zk/app").await.unwrap();
        assert_eq!(native.data, b"1");
        assert_eq!(native.stat.czxid.0, created.czxid as u64);

        let mode = AddWatchMode::PersistentRecursive;
        let mut watcher = zookeeper.watch("/app", mode).await.unwrap();
        session.set("/zk/app", "2", Some(0)).await.unwrap();
        let owned = session.create("/zk/app/owned", "", NodeKind::EPHEMERAL);
        owned.await.unwrap();
        let changed = watcher.changed().await;
        assert_eq!(changed.event_type, EventType::NodeDataChanged);
        let appeared = watcher.changed().await;
        assert_eq!(appeared.path, "/app/owned");
        let (data, stat) = zookeeper.get_data("/app").await.unwrap();
        assert_eq!(
            (data.as_slice(), stat.version, stat.num_children),
            (&b"2"[..], 1, 1)
        );

        let stale = zookeeper.set_data("/app", b"3", Some(0)).await;
        assert_eq!(stale.unwrap_err(), Error::BadVersion);
        client.close().await;
        let disappeared = watcher.changed().await;
        assert_eq!(disappeared.event_type, EventType::NodeDeleted);
    });
}

#[test]
fn a_native_watch_delivers_the_write_of_a_zookeeper_client() {
    with_gateways(1, async |cluster, gateways| {
        let zookeeper = connect(&gateways[0]).await;
        zookeeper.create("/app", b"1", &PERSISTENT).await.unwrap();
        let client = Client::connect(client_config(cluster)).await.unwrap();
        let session = client.open_session().await.unwrap();
        let options = WatchOptions::node("/zk/app").with_data();
        let mut watch = session.watch(options).await.unwrap();

        let stat = zookeeper.set_data("/app", b"2", Some(0)).await.unwrap();
        let transaction = watch.next().await.unwrap().unwrap();
        assert_eq!(transaction.zxid.0, stat.mzxid as u64);
        let change = Change {
            path: "/zk/app".to_owned(),
            kind: ChangeKind::Set,
            data: b"2".to_vec(),
            version: 1,
        };
        assert_eq!(transaction.changes, [change]);
    });
}

/// The session in the README.
#[test]
fn dev_serves_zookeepers_clients() {
    use wire::{CREATE, body, session};

    let home = tempfile::tempdir().unwrap();
    let cli = Cli::at_home(home.path());
    let ports = free_ports(3);
    let gateway = format!("127.0.0.1:{}", ports[2]);
    let mut dev = start_dev(&cli, &ports, &[&format!("--zookeeper={gateway}")]);
    dev.note("the address of the gateway", |line| {
        line.contains(&format!("can connect to {gateway}"))
    });
    let mut client = session(&gateway);
    client.ask(CREATE, body().node("/app", 0)).unwrap();
    let config = body().text("/app/config").text("42").acl("world", "anyone");
    client.ask(CREATE, config.int(0)).unwrap();
    assert_eq!(cli.text(&["get", "/zk/app/config"]), "42");
    dev.signal(Signal::INT);
    let _ = dev.end().succeeded();
}

#[test]
fn an_observer_serves_sessions_and_watches() {
    use wire::{CLOSE, CREATE, EXISTS, body, session};

    let mut cluster = Cluster::start(1);
    let observer = cluster.add_server(&["cluster", "add", "--observer"]);
    cluster.kill(observer);
    let gateway = &cluster.serve_zookeeper()[1];
    cluster.start_server(observer);
    cluster.wait_for_agreement();
    let (mut owner, mut watcher) = (session(gateway), session(gateway));
    owner.ask(CREATE, body().node("/owned", 1)).unwrap();
    watcher
        .ask(EXISTS, body().text("/owned").flag(true))
        .unwrap();
    owner.ask(CLOSE, body()).unwrap();
    assert!(watcher.receive().unwrap().ends_with(b"/owned"));
}

#[test]
fn a_recipe_is_called_by_creating_a_node() {
    with_gateways(1, async |cluster, gateways| {
        let cli = cluster.cli();
        cli.install("lock");
        // No client has created the gateway's nodes yet.
        cli.run_ok(&["create", "/zk"]);
        cli.run_ok(&["mount", "add", "/zk/locks", "lock"]);
        let (first, second) = (connect(&gateways[0]).await, connect(&gateways[0]).await);
        let watch = async |client: &ZooKeeper| {
            let mode = AddWatchMode::PersistentRecursive;
            client.watch("/zookeeper/calls", mode).await.unwrap()
        };
        let result = async |client: &ZooKeeper, watcher: &mut PersistentWatcher| loop {
            let event = watcher.changed().await;
            if event.event_type == EventType::NodeCreated {
                return client.get_data(&event.path).await.unwrap().0;
            }
        };
        let (mut of_first, mut of_second) = (watch(&first).await, watch(&second).await);
        let call = async |client: &ZooKeeper, operation: &str, argument: &[u8]| {
            let path = format!("/locks/call:{operation}");
            client.create(&path, argument, &PERSISTENT).await.unwrap();
        };
        let one = br#"{"name": "one"}"#;
        call(&first, "acquire", one).await;
        let grant = result(&first, &mut of_first).await;
        assert!(grant.starts_with(b"{\"token\":"), "{grant:?}");

        // The second client waits in the queue of the lock, without another request.
        call(&second, "acquire", one).await;
        let results = second.list_ephemerals("/zookeeper/calls").await;
        assert_eq!(results.unwrap(), [""; 0]);
        call(&first, "release", &grant).await;
        let next = result(&second, &mut of_second).await;
        assert!(
            next.starts_with(b"{\"token\":") && next != grant,
            "{next:?}"
        );

        let released = result(&first, &mut of_first).await;
        assert_eq!(released, b"{}");
        call(&first, "release", &grant).await;
        let refused = result(&first, &mut of_first).await;
        assert!(refused.starts_with(b"{\"error\":"), "{refused:?}");

        // Nobody else can read the results, or call a recipe without the permission to create nodes.
        let results = first.list_ephemerals("/zookeeper/calls").await.unwrap();
        assert_eq!(results.len(), 3);
        let spied = second.get_data(&results[0]).await;
        assert_eq!(spied.unwrap_err(), Error::NoAuth);
        // A walk of the tree finds only the client's own results.
        for (client, own) in [(&first, 3), (&second, 1)] {
            client.get_data("/zookeeper/calls").await.unwrap();
            client.get_acl("/zookeeper/calls").await.unwrap();
            let names = client.list_children("/zookeeper/calls").await.unwrap();
            assert_eq!(names.len(), own);
            for name in names {
                let path = format!("/zookeeper/calls/{name}");
                client.get_data(&path).await.unwrap();
            }
        }
        let listed = second.list_and_watch_children("/zookeeper/calls").await;
        call(&second, "release", &next).await;
        let changed = listed.unwrap().1.changed().await;
        assert_eq!(changed.event_type, EventType::NodeChildrenChanged);
        first
            .set_acl("/locks", &Acls::anyone_read(), None)
            .await
            .unwrap();
        let forbidden = first.create("/locks/call:acquire", one, &PERSISTENT).await;
        assert_eq!(forbidden.unwrap_err(), Error::NoAuth);
        // Nothing is mounted here.
        first
            .create("/call:acquire", one, &PERSISTENT)
            .await
            .unwrap();
        assert_eq!(first.get_data("/call:acquire").await.unwrap().0, one);
    });
}

#[test]
fn a_leader_that_is_killed_costs_the_clients_of_others_nothing() {
    with_gateways(3, async |cluster, gateways| {
        let leader = cluster.leader();
        let others = (1..).zip(gateways).filter(|(id, _)| *id != leader);
        let [first, second] = [0, 1].map(|index| others.clone().nth(index).unwrap().1);
        let (first, second) = (connect(first).await, connect(second).await);
        first.create("/locks", b"", &PERSISTENT).await.unwrap();
        let prefix = || LockPrefix::new_curator("/locks", "lock-").unwrap();
        let lock = first.lock(prefix(), b"", Acls::anyone_all()).await.unwrap();
        let mut state = first.state_watcher();

        let _ = cluster.kill(leader);
        first.create("/during", b"", &EPHEMERAL).await.unwrap();
        let waits = second.lock(prefix(), b"", Acls::anyone_all());
        let mut waits = std::pin::pin!(waits);
        let early = tokio::time::timeout(Duration::from_millis(100), &mut waits).await;
        assert!(early.is_err(), "two clients hold the lock");
        drop(lock);
        waits.await.unwrap();
        assert_eq!(state.state(), SessionState::SyncConnected);
    });
}
