//! Clients of both protocols take all the memory that they can get, from a server with little of it
//! (rule R51).

use std::io::Write as _;
use std::net::TcpStream;

use folkmoot_client::{Client, NodeKind, Queue, Session};
use folkmoot_e2e::{Cluster, PATIENCE};

use crate::support::client_config;
use crate::zookeeper::start;
use crate::zookeeper::wire::{Connection, EXISTS, GET_DATA, NEW, body, dial};

const MIB: usize = 1 << 20;
/// The memory that the server can take after its start. Each client asks for more than this.
const SPARE_MIB: usize = 400;
const VALUE: usize = 1_000_000;

/// Starts a server whose allocations fail beyond a limit that it has not been told.
async fn small_server() -> (Cluster, String, Client, Session) {
    let (mut cluster, mut gateways) = start(1, "");
    cluster.cli().install("queue");
    cluster.cli().run_ok(&["mount", "add", "/queues", "queue"]);
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.process(1).id()));
    let status = status.unwrap();
    let mut words = status
        .split_whitespace()
        .skip_while(|word| *word != "VmData:");
    let kib = words.nth(1).unwrap().parse::<usize>().unwrap() + SPARE_MIB * 1024;
    let _ = cluster.stop(1);
    cluster.start_server_after(1, &[], &format!("ulimit -d {kib}"));
    // The tests block the thread that sends the heartbeats.
    let config = client_config(&cluster).session_timeout(5 * PATIENCE);
    let client = Client::connect(config).await.unwrap();
    let session = client.open_session().await.unwrap();
    (cluster, gateways.remove(0), client, session)
}

#[tokio::test]
async fn r51_nodes_are_refused_before_the_memory_ends() {
    let (mut cluster, _, _client, session) = small_server().await;
    let create = async |number| {
        let path = format!("/n{number}");
        session
            .create(&path, vec![1; VALUE], NodeKind::PERSISTENT)
            .await
    };
    let mut nodes = 0;
    let refused = loop {
        assert!(nodes < SPARE_MIB, "no refusal");
        match create(nodes).await {
            Ok(_) => nodes += 1,
            Err(error) => break error,
        }
    };
    assert!(
        refused.refusal().is_some_and(|why| why.is_memory_full()),
        "{refused}"
    );
    assert!(nodes > SPARE_MIB / 10, "only {nodes} nodes");
    assert!(
        cluster
            .wait_for_problem(1, "memory", true)
            .contains("ulimit -d")
    );

    for number in 0..nodes {
        session.delete(&format!("/n{number}"), None).await.unwrap();
    }
    cluster.wait_for_problem(1, "memory", false);
    create(0).await.unwrap();
    assert!(!cluster.process(1).has_ended());
}

/// The usual caches and the copies of a checkpoint would take more than this server has.
#[tokio::test]
async fn r51_the_caches_of_a_server_shrink_with_its_memory() {
    let mut cluster = Cluster::start(1);
    let config = client_config(&cluster).session_timeout(5 * PATIENCE);
    let client = Client::connect(config).await.unwrap();
    let session = client.open_session().await.unwrap();
    cluster.process(1).limit_memory(100 << 20);
    let noticed = async {
        loop {
            let reports = folkmoot_client::cluster_report(client_config(&cluster))
                .await
                .unwrap();
            if reports[0]
                .health
                .as_ref()
                .is_some_and(|it| it.state_bytes_max < 100 << 20)
            {
                break;
            }
        }
    };
    tokio::time::timeout(PATIENCE, noticed).await.unwrap();
    let mut paths = Vec::new();
    let refused = loop {
        let path = format!("/n{}", paths.len());
        match session
            .create(&path, vec![1; VALUE], NodeKind::PERSISTENT)
            .await
        {
            Ok(_) => paths.push(path),
            Err(error) => break error,
        }
    };
    assert!(
        refused.refusal().is_some_and(|why| why.is_memory_full()),
        "{refused}"
    );
    assert!(!paths.is_empty());
    for path in paths.iter().cycle().take(60) {
        session.set(path, vec![2; VALUE], None).await.unwrap();
    }
    assert!(!cluster.process(1).has_ended());
}

#[tokio::test]
async fn r51_a_queue_that_has_filled_the_memory_drains() {
    let (cluster, _, _client, session) = small_server().await;
    let (queue, item) = (Queue::new(&session, "/queues", "q"), "x".repeat(60_000));
    // Unlike the library, the command waits until the restarted server has loaded the plugin.
    let first = r#"{"name": "q", "items": [1]}"#;
    cluster.cli().run_ok(&["call", "/queues", "put", first]);
    let mut items = 0;
    let refused = loop {
        assert!(items * item.len() < SPARE_MIB * MIB, "no refusal");
        match queue.put(&item).await {
            Ok(()) => items += 1,
            Err(error) => break error,
        }
    };
    assert!(
        refused
            .to_string()
            .contains("memory of the cluster is full"),
        "{refused}"
    );
    for _ in 0..3 {
        queue.take().await.unwrap().ack().await.unwrap();
    }
}

fn session_socket(gateway: &str) -> TcpStream {
    let socket = dial(gateway);
    Connection::open(&socket, NEW).unwrap();
    socket
}

#[tokio::test]
async fn r51_the_buffers_of_all_connections_share_a_budget() {
    let (mut cluster, gateway, _client, session) = small_server().await;
    let value = || vec![1; VALUE];
    session
        .create("/large", value(), NodeKind::PERSISTENT)
        .await
        .unwrap();
    let mut held = Vec::new();
    // Each write fails once the server has closed its connection.
    for _ in 0..20 {
        let mut socket = session_socket(&gateway);
        let read = body().text(body().int(1).int(GET_DATA).text("/large").flag(false).0);
        let _ = socket.write_all(&read.0.repeat(100));
        held.push(socket);
    }
    for _ in 0..SPARE_MIB + 100 {
        let mut socket = session_socket(&gateway);
        let unfinished = body().int(VALUE as i32 + 1).bytes(&value());
        let _ = socket.write_all(&unfinished.0);
        held.push(socket);
    }
    let mut watcher = session_socket(&gateway);
    let mut replies = watcher.try_clone().unwrap();
    std::thread::spawn(move || std::io::copy(&mut replies, &mut std::io::sink()));
    let parent = format!("/{}", "p".repeat(240)).repeat(4);
    let is_disconnected = (0..SPARE_MIB * 1024).any(|number| {
        let watch = body().int(1).int(EXISTS).text(format!("{parent}/{number}"));
        watcher
            .write_all(&body().text(watch.flag(true).0).0)
            .is_err()
    });
    assert!(is_disconnected);
    let message = cluster.wait_for_problem(1, "buffers", false);
    assert!(message.contains("memory.buffer_bytes_max"), "{message}");
    session.set("/large", value(), None).await.unwrap();
    assert!(!cluster.process(1).has_ended());
}
