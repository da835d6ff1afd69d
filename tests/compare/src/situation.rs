//! Situations that are not closed loops: notifications, a lost leader, idle clients and much data.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::ValueEnum;
use folkmoot_bench::connection::{Consistency, Recipe, Watch as _};
use folkmoot_bench::machine::Usage;
use futures_util::future::{select_all, try_join_all};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::clients::{AT_ONCE, Dial, close, connect, new_node, new_path, open_sessions};
use crate::report::{Figure, Values};
use crate::servers::{SERVERS, Servers, System};
use crate::{Arguments, large_maps, maintenance, neighbours, scale};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Situation {
    Watch,
    Failover,
    Idle,
    Clients,
    Connections,
    Sessions,
    Routers,
    Maps,
    Nodes,
    Checkpoints,
    Backup,
    Replacement,
    Neighbours,
    Access,
    Monitor,
}

/// The number of changes that watchers see.
pub(crate) const CHANGES: usize = 11;
/// The pause before each. Without it, a change would compete with the acknowledgements of the last.
pub(crate) const BETWEEN_CHANGES: Duration = Duration::from_millis(200);
/// The number of connections that are opened and closed again.
const CONNECTIONS: usize = 2000;
/// The number of idle sessions on one server.
const SESSIONS: usize = 10_000;
/// The number of them that are opened at the same time, within ZooKeeper's backlog of connections.
const SESSIONS_AT_ONCE: usize = 40;
/// The time for which they are measured, in which each one sends at least one heartbeat.
const IDLE: Duration = Duration::from_secs(15);
/// The time between two writes while there is no leader.
const PROBE_EVERY: Duration = Duration::from_millis(10);
/// The number of clients that create nodes, and of nodes with the same parent.
const LOADERS: usize = 4;
const SIBLINGS: usize = 1000;

/// Measures one situation.
pub(crate) async fn observe<C: Dial>(
    situation: Situation,
    cluster: &mut dyn Servers,
    disk: &Path,
    arguments: &Arguments,
) -> Result<Vec<Figure>> {
    let (nodes, duration) = (arguments.nodes, Duration::from_secs(arguments.seconds));
    match (situation, cluster.system()) {
        (Situation::Watch, _) => watch::<C>(cluster, arguments).await,
        (Situation::Connections, _) => connections::<C>(cluster).await,
        // The other situations take minutes, and are measured only without TLS.
        (_, System::ZooKeeperTls) => Ok(Vec::new()),
        (Situation::Failover, _) => failover::<C>(cluster).await,
        (Situation::Idle, _) => {
            let name = "% of a processor without clients, all servers";
            Ok(vec![(name, idle_percent(&cluster.processes()).await)])
        }
        (Situation::Clients, _) => {
            clients::<C>(restarted(cluster), arguments.clients as usize).await
        }
        // It has leases instead.
        (Situation::Sessions, System::Etcd) => Ok(Vec::new()),
        (Situation::Sessions, _) => sessions::<C>(restarted(cluster)).await,
        (Situation::Nodes, _) => load::<C>(restarted(cluster), nodes).await,
        (Situation::Routers, System::Folkmoot) => {
            scale::routers(restarted(cluster), arguments).await
        }
        (Situation::Checkpoints, System::Folkmoot) => scale::checkpoints(cluster).await,
        (Situation::Maps, System::Folkmoot) => {
            large_maps::pauses(cluster, arguments.partitions).await
        }
        (Situation::Routers | Situation::Maps | Situation::Checkpoints, _) => Ok(Vec::new()),
        (Situation::Backup, System::Folkmoot) => maintenance::backup(disk, nodes),
        (Situation::Replacement, System::Folkmoot) => maintenance::replacement(disk, nodes),
        (Situation::Neighbours, System::Folkmoot) => neighbours::measure(disk, duration).await,
        (Situation::Backup | Situation::Replacement | Situation::Neighbours, _) => Ok(Vec::new()),
        // They have rounds of their own.
        (Situation::Access | Situation::Monitor, _) => Ok(Vec::new()),
    }
}

/// Restarts the servers. Otherwise, memory that earlier measurements have used would count.
fn restarted(cluster: &mut dyn Servers) -> &mut dyn Servers {
    for server in 0..SERVERS {
        cluster.kill(server);
        cluster.start(server);
    }
    cluster
}

pub(crate) fn resident_kib(processes: &[u32]) -> f64 {
    Usage::of(processes).resident as f64 / 1024.0
}

/// Measures the time from sending a write until the last watch has reported it.
async fn watch<C: Dial>(cluster: &mut dyn Servers, arguments: &Arguments) -> Result<Vec<Figure>> {
    let (count, shared) = (arguments.watchers, arguments.connections);
    let connections = open_sessions::<C>(&cluster.endpoints(), count, shared).await?;
    let path = new_node(&connections).await?;
    let mut watches = Vec::with_capacity(connections.len());
    for some in connections.chunks(AT_ONCE) {
        watches.extend(try_join_all(some.iter().map(|one| one.watch(&path))).await?);
    }
    let mut times = Vec::with_capacity(CHANGES);
    let processes = cluster.processes();
    let before = Usage::of(&processes);
    for _ in 0..CHANGES {
        sleep(BETWEEN_CHANGES).await;
        let began = Instant::now();
        connections[0].set(&path, b"changed").await?;
        for watch in &mut watches {
            watch.changed().await?;
        }
        times.push(began.elapsed().as_secs_f64() * 1000.0);
        for watch in &mut watches {
            watch.renew().await?;
        }
    }
    let events = (CHANGES * watches.len()) as f64;
    let micros = 1e6 * Usage::of(&processes).since(before).cpu / events;
    drop(watches);
    close(&connections).await;
    let name = "ms from a write until all watchers are notified";
    Ok(vec![
        (name, Values::of(times).median),
        (
            "µs of processor time for each of these events, all servers",
            micros,
        ),
    ])
}

/// Kills the leader, and measures the time until a write succeeds that was sent afterwards.
async fn failover<C: Dial>(cluster: &mut dyn Servers) -> Result<Vec<Figure>> {
    let (leader, endpoints) = (cluster.leader(), cluster.endpoints());
    let connections = connect::<C>(&endpoints, SERVERS).await?;
    let path = new_node(&connections).await?;
    let mut survivors: Vec<_> = connections.into_iter().zip(endpoints).collect();

    let began = Instant::now();
    cluster.kill(leader);
    survivors.remove(leader);
    let probe = |(connection, endpoint)| Box::pin(first_write(connection, endpoint, path.clone()));
    select_all(survivors.into_iter().map(probe)).await;
    let outage = began.elapsed().as_secs_f64() * 1000.0;
    cluster.start(leader);
    let name = "ms from `kill -9` of the leader until the next write";
    Ok(vec![(name, outage)])
}

/// Sends writes until one succeeds. It does not wait for one before sending the next: a write that
/// was sent without a leader can take seconds to fail.
async fn first_write<C: Dial>(mut connection: C, endpoint: String, path: String) {
    loop {
        let mut writes = JoinSet::new();
        loop {
            let (connection, path) = (connection.clone(), path.clone());
            writes.spawn_local(async move { connection.set(&path, b"changed").await });
            match timeout(PROBE_EVERY, writes.join_next()).await {
                Ok(Some(Ok(Ok(())))) => return,
                Ok(_) => break,
                Err(_) => {}
            }
        }
        connection = loop {
            match timeout(Duration::from_secs(1), C::connect(&endpoint)).await {
                Ok(Ok(connection)) => break connection,
                _ => sleep(PROBE_EVERY).await,
            }
        };
    }
}

/// Measures the cost of clients that hold a lock each, and do nothing else.
async fn clients<C: Dial>(cluster: &mut dyn Servers, count: usize) -> Result<Vec<Figure>> {
    let processes = cluster.processes();
    let before = resident_kib(&processes);
    let connections = connect::<C>(&cluster.endpoints(), count).await?;
    let acquire = async |connection: &C| connection.acquire(Recipe::Lock, &new_path()).await;
    // The sessions hold the locks until they end.
    std::mem::forget(try_join_all(connections.iter().map(acquire)).await?);
    let percent = idle_percent(&processes).await;
    let memory = (resident_kib(&processes) - before) / count as f64;
    close(&connections).await;
    let name = "% of a processor for the idle clients, all servers";
    Ok(vec![
        (name, percent),
        ("KiB of memory for each idle client, all servers", memory),
    ])
}

/// Measures the processor time for opening a connection with its session, and for closing both.
async fn connections<C: Dial>(cluster: &mut dyn Servers) -> Result<Vec<Figure>> {
    let (endpoints, processes) = (cluster.endpoints(), cluster.processes());
    let before = Usage::of(&processes);
    let opened = connect::<C>(&endpoints, CONNECTIONS).await?;
    close(&opened).await;
    let millis = 1000.0 * Usage::of(&processes).since(before).cpu / CONNECTIONS as f64;
    let name = "ms of processor time for a new connection with its session, all servers";
    Ok(vec![(name, millis)])
}

/// Measures the memory of idle sessions on the leader, which keeps the most about them.
async fn sessions<C: Dial>(cluster: &mut dyn Servers) -> Result<Vec<Figure>> {
    let leader = cluster.leader();
    let (endpoint, process) = (&cluster.endpoints()[leader], [cluster.processes()[leader]]);
    let first = C::connect(endpoint).await?;
    // After its restart, the server still returns memory to the system.
    sleep(IDLE).await;
    let before = resident_kib(&process);
    let mut sessions = Vec::new();
    while sessions.len() < SESSIONS {
        let opening = (0..SESSIONS_AT_ONCE).map(|_| first.another_session(endpoint));
        sessions.extend(try_join_all(opening).await?);
    }
    sleep(IDLE).await;
    let memory = (resident_kib(&process) - before) / SESSIONS as f64;
    sessions.push(first);
    close(&sessions).await;
    let name = "KiB on the leader for each of 10,000 idle sessions, on one connection if possible";
    Ok(vec![(name, memory)])
}

/// Waits, and returns the percentage of a processor that the servers have used meanwhile.
async fn idle_percent(processes: &[u32]) -> f64 {
    let before = Usage::of(processes);
    sleep(IDLE).await;
    100.0 * Usage::of(processes).since(before).cpu / IDLE.as_secs_f64()
}

/// Creates many nodes, and restarts a server that has them.
async fn load<C: Dial>(cluster: &mut dyn Servers, nodes: usize) -> Result<Vec<Figure>> {
    let connections = connect::<C>(&cluster.endpoints(), LOADERS).await?;
    let parent = new_path();
    let began = Instant::now();
    let load = async |(loader, connection): (usize, &C)| {
        for group in (loader..nodes.div_ceil(SIBLINGS)).step_by(LOADERS) {
            let group = format!("{parent}/{group}");
            connection.prepare(&group).await?;
            let paths = (0..SIBLINGS).map(|node| format!("{group}/{node}"));
            connection
                .create_all(&Vec::from_iter(paths), &[b'x'; 100])
                .await?;
        }
        anyhow::Ok(())
    };
    try_join_all(connections.iter().enumerate().map(load)).await?;
    let rate = nodes as f64 / began.elapsed().as_secs_f64();
    close(&connections).await;
    let resident = |process: u32| resident_kib(&[process]) / 1024.0;
    let largest = cluster.processes().into_iter().map(resident);
    let largest = largest.fold(0.0, f64::max);

    let follower = (cluster.leader() + 1) % SERVERS;
    cluster.kill(follower);
    let began = Instant::now();
    cluster.start(follower);
    let last = format!("{parent}/{}/{}", nodes.div_ceil(SIBLINGS) - 1, SIBLINGS - 1);
    loop {
        if let Ok(connection) = C::connect(&cluster.endpoints()[follower]).await
            && connection.get(&last, Consistency::Local).await.is_ok()
        {
            break;
        }
        sleep(PROBE_EVERY).await;
    }
    let restart = began.elapsed().as_secs_f64();
    let restarted = resident(cluster.processes()[follower]);
    Ok(vec![
        ("nodes of 100 bytes created per second, in batches", rate),
        ("MiB of the largest server with these nodes", largest),
        (
            "s until a killed server with these nodes serves again",
            restart,
        ),
        ("MiB of this server afterwards", restarted),
    ])
}
