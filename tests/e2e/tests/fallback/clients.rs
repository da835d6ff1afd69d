//! The library and the command line behind a forwarder.

use std::net::{TcpListener, UdpSocket};
use std::time::{Duration, Instant};

use folkmoot_client::{
    Client, Lock, NodeKind, PartitionMap, SessionState, Transport, WatchOptions,
};
use folkmoot_e2e::proxy::Proxy;
use folkmoot_e2e::{Address, Cli, Cluster, PATIENCE, free_ports, wait_until};
use serde_json::Value;

use super::{config, connect, through};
use crate::rights::user;
use crate::support::{cluster_with, runtime, words};

const PROMISED: Duration = Duration::from_secs(2);

/// Starts servers that listen elsewhere. Nothing answers at the addresses that they report, whose
/// sockets come with a forwarder for each server.
fn start_hidden(cluster: &mut Cluster) -> (Vec<Proxy>, Vec<(UdpSocket, TcpListener)>) {
    let (mut forwarders, mut silent) = (Vec::new(), Vec::new());
    for (id, port) in (1..).zip(free_ports(3)) {
        let (reported, listen) = (cluster.endpoint(id), format!("127.0.0.1:{port}"));
        let sockets = (UdpSocket::bind(&reported), TcpListener::bind(&reported));
        silent.push((sockets.0.unwrap(), sockets.1.unwrap()));
        cluster.configure(id, |config| config["client"]["listen"] = (&*listen).into());
        cluster.start_server(id);
        forwarders.push(Proxy::dropping_udp(&listen));
    }
    (forwarders, silent)
}

/// Waits until all three servers answer, and returns the leader and a follower.
fn leader_and_follower(cli: &Cli) -> (u64, u64) {
    let status = || cli.run(&words("cluster status --timeout 2"));
    let leader = || {
        let servers: Vec<Value> = serde_json::from_str(&status().stdout).ok()?;
        let id = |role: &str| servers.iter().find(|of| of["role"] == role)?["server"].as_u64();
        let is_complete = servers.iter().filter(|of| of["server"].is_u64()).count() == 3;
        id("leader").zip(id("follower")).filter(|_| is_complete)
    };
    wait_until("a leader", leader, || status().to_string())
}

#[test]
fn the_command_line_works_through_a_follower_whose_peers_it_cannot_reach() {
    let mut cluster = Cluster::init(3);
    let (forwarders, _silent) = start_hidden(&mut cluster);
    let (_, follower) = leader_and_follower(&through(&cluster.cli(), &forwarders[0]));
    let forwarder = &forwarders[follower as usize - 1];
    let cli = through(&cluster.cli(), forwarder);

    cli.run_ok(&["cluster", "status"]);
    let watcher = cli.start(&["watch", "/a", "--verbose"]);
    watcher.note("the transport", |line| line.contains("connected over TCP"));
    watcher.note("the watch", |line| line.starts_with("watching"));
    forwarder.close_connections();
    cli.run_ok(&["create", "/a", "1"]);
    watcher.line("the event", |line| line.contains("created"));
    cli.install("lock");
    cli.run_ok(&words("lock /locks/a -- true"));
    let written = cli.ask(&words("set /a 2"))["zxid"].as_u64().unwrap();
    let backup = cli.ask(&words("backup create state.backup"));
    assert!(backup["zxid"].as_u64().unwrap() >= written, "{backup}");
    cli.run_ok(&words("backup verify state.backup"));
}

#[test]
fn r54_a_follower_relays_the_changes_that_it_has_permitted_and_logged() {
    let home = tempfile::tempdir().unwrap();
    let audit = format!("--audit={}/audit", home.path().display());
    let mut cluster = Cluster::init_in(home, 3, &["--segment-bytes", "8MiB", &audit]);
    let (forwarders, _silent) = start_hidden(&mut cluster);
    let (leader, follower) = leader_and_follower(&through(&cluster.cli(), &forwarders[0]));
    let forwarder = &forwarders[follower as usize - 1];
    let cli = through(&cluster.cli(), forwarder);
    let document = "[role.admin]\nmembers = ['client']\nmanage = ['*']\n\
                    [role.pay]\nmembers = ['pay']\nwrite = ['/pay']";
    std::fs::write(cluster.folder().join("access.toml"), document).unwrap();
    let apply = || cli.run(&words("auth apply cluster/access.toml"));
    let applied = || (apply().code == Some(0)).then_some(());
    wait_until("the document", applied, || apply().to_string());

    let team = through(&user(&cluster, "pay", "pay"), forwarder);
    let denied = team.run(&words("cluster transfer"));
    denied.failed(1, "access-denied", "cluster:servers");
    let unknown = cli.run(&words("cluster remove 9"));
    unknown.failed(1, "servers-not-changed", "no server 9");
    let own = cli.run(&words(&format!("cluster remove {follower} --timeout 2")));
    assert!(own.stderr.contains("that of another server"), "{own}");

    let add = format!("cluster add {} --observer --timeout 3", Address::free());
    assert_eq!(cli.ask(&words(&add))["server"], 4);
    cli.run_ok(&words("cluster remove 4"));
    let third = (1..=3).find(|id| ![leader, follower].contains(id)).unwrap();
    let transferred = cli.ask(&words(&format!("cluster transfer --to {third}")));
    assert_eq!(transferred["leader"], third);

    let show = || cli.run(&words("audit show audit --path cluster:servers"));
    let logged = || {
        let text = show().stdout;
        let lines = Vec::from_iter(text.lines().flat_map(serde_json::from_str::<Value>));
        let has = |identity: &str, operation: &str| {
            let mut lines = lines.iter();
            lines.any(|line| line["identity"] == identity && line["operation"] == operation)
        };
        let operations = ["add-server", "remove-server", "transfer-leadership"];
        let has_changes = operations.iter().all(|operation| has("client", operation));
        (has_changes && has("pay", "transfer-leadership")).then_some(())
    };
    wait_until("the audit lines", logged, || show().to_string());
}

#[test]
fn servers_of_an_earlier_release_need_the_port_of_the_leader() {
    let mut cluster = Cluster::init(3);
    for id in 1..=3 {
        cluster.configure(id, |config| {
            drop(config.insert("protocol".into(), 5.into()))
        });
    }
    let (forwarders, _silent) = start_hidden(&mut cluster);
    let (leader, follower) = leader_and_follower(&through(&cluster.cli(), &forwarders[0]));
    let cli = through(&cluster.cli(), &forwarders[follower as usize - 1]);
    let transfer = ["cluster", "transfer", "--to", &follower.to_string()];
    let refused = cli.run(&transfer);
    assert!(
        refused.stderr.contains("forward that of the leader"),
        "{refused}"
    );
    through(&cli, &forwarders[leader as usize - 1]).run_ok(&transfer);
}

#[test]
fn a_session_keeps_its_lock_from_quic_to_tcp_and_back() {
    let cluster = cluster_with(&[("lock", "/locks")]);
    cluster.cli().run_ok(&words("lock /locks/a -- true"));
    let (forwarder, runtime) = (Proxy::dropping_udp(&cluster.endpoint(1)), runtime());
    // The connection's idle timeout is then ten seconds, so only probes notice its silence in time.
    let config = config(&cluster, &forwarder)
        .session_timeout(Duration::from_mins(5))
        .request_timeout(Duration::from_secs(8));
    forwarder.pass_udp(true);
    let without_tcp = || {
        let before = forwarder.connections();
        let client = connect(&runtime, &config, Transport::Quic, PATIENCE);
        let session = runtime.block_on(client.open_session()).unwrap();
        (forwarder.connections() == before).then_some((client, session))
    };
    let (client, session) = wait_until("QUIC alone", without_tcp, String::new);
    runtime.block_on(async {
        let guard = Lock::new(&session, "/locks", "a").acquire().await.unwrap();
        let fenced_write = async || {
            let path = "/fenced-";
            let created = guard
                .session()
                .create(path, "", NodeKind::PERSISTENT_SEQUENTIAL);
            created.await.unwrap();
            assert!(guard.is_safe());
            client.transport().unwrap()
        };
        forwarder.pass_udp(false);
        assert_eq!(fenced_write().await, Transport::Tcp);

        let before = forwarder.connections();
        forwarder.stall();
        assert_eq!(fenced_write().await, Transport::Tcp);
        assert!(forwarder.connections() > before);

        forwarder.pass_udp(true);
        assert_eq!(fenced_write().await, Transport::Tcp);
        forwarder.close_connections();
        assert_eq!(fenced_write().await, Transport::Quic);
        guard.release().await.unwrap();

        // A client that is closed does not take the end of its UDP socket for a firewall.
        client.close().await;
        assert_eq!(client.transport(), None);
        assert!(client.open_session().await.is_err());
    });
}

#[test]
fn tcp_begins_soon_and_a_slow_reader_or_link_costs_no_connection() {
    let (cluster, runtime) = (Cluster::start(1), runtime());
    // This is less than the time that QUIC gets without a refusal.
    let refusing = Proxy::refusing_udp(&cluster.endpoint(1));
    let at_once = Duration::from_millis(290);
    connect(
        &runtime,
        &config(&cluster, &refusing),
        Transport::Tcp,
        at_once,
    );

    let forwarder = Proxy::dropping_udp(&cluster.endpoint(1));
    let config = config(&cluster, &forwarder).session_timeout(Duration::from_secs(10));
    let client = connect(&runtime, &config, Transport::Tcp, PROMISED);
    let session = runtime.block_on(client.open_session()).unwrap();
    let large = || vec![7; 500_000];
    runtime
        .block_on(session.create("/large", large(), NodeKind::PERSISTENT))
        .unwrap();

    // The task of this session stops with its runtime, while megabytes are on their way to it.
    let stopped = crate::support::runtime();
    let opened = stopped.spawn({
        let client = client.clone();
        async move {
            let session = client.open_session().await.unwrap();
            let all = folkmoot_client::WatchOptions::node("/large").with_data();
            (session.watch(all).await.unwrap(), session)
        }
    });
    let _unread = std::thread::scope(|scope| {
        let opening = scope.spawn(|| stopped.block_on(opened).unwrap());
        runtime.block_on(until(|| opening.is_finished()));
        opening.join().unwrap()
    });
    runtime.block_on(async {
        for _ in 0..8 {
            session.set("/large", large(), None).await.unwrap();
        }
        assert_eq!(session.get("/large").await.unwrap().data, large());
        // Only heartbeats keep a session active for this long.
        let since = Instant::now();
        until(|| since.elapsed() > session.timeout() && session.state() == SessionState::Active)
            .await;
    });

    // Nothing but acknowledgements arrives during this upload, which takes more than a second.
    forwarder.slow_down();
    let undisturbed = || {
        let before = forwarder.connections();
        runtime
            .block_on(session.set("/large", large(), None))
            .unwrap();
        (forwarder.connections() == before).then_some(())
    };
    wait_until("an upload on one connection", undisturbed, String::new);
}

#[test]
fn the_error_names_both_transports() {
    let (cluster, runtime) = (Cluster::init(1), runtime());
    let forwarder = Proxy::refusing_udp(&cluster.endpoint(1));
    let mut config = config(&cluster, &forwarder);
    config.endpoints.push(cluster.endpoint(1));
    let error = runtime.block_on(Client::connect(config)).err().unwrap();
    for (endpoint, text) in [
        (cluster.endpoint(1), "no answer over UDP or TCP within"),
        (
            forwarder.endpoints(),
            "the connection failed: no answer over UDP, and over TCP: ",
        ),
    ] {
        assert!(
            error.to_string().contains(&format!("{endpoint}: {text}")),
            "{error}"
        );
    }
    let advice = "check that a server runs and listens at that port";
    assert_eq!(error.to_string().matches(advice).count(), 1, "{error}");
    assert!(error.is_retryable());
}

/// Runs the tasks of the runtime until a condition holds.
async fn until(holds: impl Fn() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE, "the condition does not hold");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A heartbeat takes four packets, and a busy machine makes QUIC repeat some. Probes or keep-alives each
/// second would take more than twenty between two heartbeats.
#[test]
fn an_idle_connection_carries_only_its_heartbeats() {
    let (cluster, runtime) = (Cluster::start(1), runtime());
    let idle = [Transport::Quic, Transport::Tcp].map(|transport| {
        let forwarder = Proxy::dropping_udp(&cluster.endpoint(1));
        forwarder.pass_udp(transport == Transport::Quic);
        let config = config(&cluster, &forwarder).session_timeout(Duration::from_secs(30));
        (connect(&runtime, &config, transport, PATIENCE), forwarder)
    });
    let count = async |(client, forwarder): &(Client, Proxy)| {
        let session = client.open_session().await.unwrap();
        let mut changes = session.state_changes();
        let mut counts = Vec::new();
        for _ in 0..4 {
            changes.lease_changed().await;
            counts.push(forwarder.packets());
        }
        let packets = counts[3] - counts[2];
        assert!(
            (2..=12).contains(&packets),
            "{packets} over {:?}",
            client.transport()
        );
    };
    runtime.block_on(async { tokio::join!(count(&idle[0]), count(&idle[1])) });
}

/// Without probes, the idle timeout or the next heartbeat would show the silence, both after this test's limit.
#[test]
fn watchers_and_waiters_leave_a_silent_connection_whatever_their_timeout() {
    let (cluster, runtime) = (cluster_with(&[("lock", "/locks")]), runtime());
    cluster.cli().run_ok(&words("lock /locks/a -- true"));
    cluster
        .cli()
        .run_ok(&words("partition create g --ranges 1"));
    for transport in [Transport::Quic, Transport::Tcp] {
        let forwarders = [(); 4].map(|()| Proxy::dropping_udp(&cluster.endpoint(1)));
        let [(_a, writer), (_b, node), (_c, map), (_d, waiter)] =
            forwarders.each_ref().map(|forwarder| {
                forwarder.pass_udp(transport == Transport::Quic);
                let config = config(&cluster, forwarder).session_timeout(Duration::from_mins(5));
                let client = connect(&runtime, &config, transport, PATIENCE);
                let session = runtime.block_on(client.open_session()).unwrap();
                (client, session)
            });
        runtime.block_on(async {
            let held = Lock::new(&writer, "/locks", "a").acquire().await.unwrap();
            let mut node = node.watch(WatchOptions::children("/")).await.unwrap();
            let mut map = PartitionMap::new(&map, "g").watch().await.unwrap();
            let mut queue = writer
                .watch(WatchOptions::recursive("/locks"))
                .await
                .unwrap();
            let lock = Lock::new(&waiter, "/locks", "a");
            let waiting = tokio::spawn(async move { lock.acquire().await });
            queue.next().await.unwrap().unwrap();
            // This reply follows the confirmation of the wait.
            waiter.exists("/").await.unwrap();
            for forwarder in &forwarders[1..] {
                forwarder.pass_udp(false);
                forwarder.stall();
            }
            writer
                .create("/n", "", NodeKind::PERSISTENT_SEQUENTIAL)
                .await
                .unwrap();
            PartitionMap::new(&writer, "g")
                .freeze(transport == Transport::Quic)
                .await
                .unwrap();
            held.release().await.unwrap();
            let events = async {
                node.next().await.unwrap().unwrap();
                map.changed().await.unwrap();
                waiting.await.unwrap().unwrap()
            };
            let granted = tokio::time::timeout(Duration::from_secs(25), events).await;
            granted.expect("all events").release().await.unwrap();
        });
    }
}
