//! Situations that are not closed loops: notifications, a lost leader, idle clients and much data.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use clap::ValueEnum;
use folkmoot_e2e::Usage;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::connection::{Connection, Consistency, Recipe, Watch as _};
use crate::servers::{SERVERS, Servers, System};
use crate::workload::{Target, close, connect, new_path, on_all, replicated};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Situation {
    Watch,
    Failover,
    Idle,
    Clients,
    Sessions,
    Nodes,
}

/// A figure and its name with the unit.
pub(crate) type Figure = (&'static str, f64);

/// The number of clients that watch one node.
const WATCHERS: usize = 1000;
/// The number of changes that they see.
const CHANGES: usize = 11;
/// The number of idle clients.
const CLIENTS: usize = 2000;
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

/// Measures one situation. `nodes` is the number of nodes to create.
pub(crate) async fn observe<C: Connection>(
    situation: Situation,
    cluster: &mut Servers,
    nodes: usize,
) -> Result<Vec<Figure>> {
    if situation == Situation::Sessions && cluster.system() == System::Etcd {
        // It has leases instead.
        return Ok(Vec::new());
    }
    if matches!(
        situation,
        Situation::Clients | Situation::Sessions | Situation::Nodes
    ) {
        // Otherwise, memory that earlier measurements have used would count.
        for server in 0..SERVERS {
            cluster.kill(server);
            cluster.start(server);
        }
    }
    let target = Target {
        endpoints: cluster.endpoints(),
        processes: cluster.processes(),
        duration: Duration::ZERO,
    };
    match situation {
        Situation::Watch => watch::<C>(&target).await,
        Situation::Failover => failover::<C>(&target, cluster).await,
        Situation::Idle => Ok(vec![(
            "% of a processor without clients, all servers",
            idle_percent(&target).await,
        )]),
        Situation::Clients => clients::<C>(&target).await,
        Situation::Sessions => sessions::<C>(&target, cluster.leader()).await,
        Situation::Nodes => load::<C>(&target, cluster, nodes).await,
    }
}

/// Measures the time from sending a write until the last watch has reported it.
async fn watch<C: Connection>(target: &Target) -> Result<Vec<Figure>> {
    let connections = connect::<C>(target, WATCHERS).await?;
    let first = connections.first().context("there are watchers")?;
    let path = new_path();
    first.prepare("/compare").await?;
    first.create(&path, b"").await?;
    replicated(&path, &connections).await;
    let mut watches = Vec::with_capacity(WATCHERS);
    for connection in &connections {
        watches.push(connection.watch(&path).await?);
    }
    let mut times = Vec::with_capacity(CHANGES);
    for _ in 0..CHANGES {
        let began = Instant::now();
        first.set(&path, b"changed").await?;
        for watch in &mut watches {
            watch.changed().await?;
        }
        times.push(began.elapsed());
        for watch in &mut watches {
            watch.renew().await?;
        }
    }
    times.sort_unstable();
    drop(watches);
    close(connections).await;
    let median = times[CHANGES / 2].as_secs_f64() * 1000.0;
    Ok(vec![(
        "ms from a write until 1,000 clients are notified",
        median,
    )])
}

/// Kills the leader, and measures the time until a write succeeds that was sent afterwards.
async fn failover<C: Connection>(target: &Target, cluster: &mut Servers) -> Result<Vec<Figure>> {
    let leader = cluster.leader();
    let connections = connect::<C>(target, target.endpoints.len()).await?;
    let path = new_path();
    connections[leader].prepare("/compare").await?;
    connections[leader].create(&path, b"").await?;

    let began = Instant::now();
    cluster.kill(leader);
    let mut probes = JoinSet::new();
    let survivors = connections.into_iter().zip(&target.endpoints).enumerate();
    for (_, (connection, endpoint)) in survivors.filter(|(server, _)| *server != leader) {
        probes.spawn_local(first_write(connection, endpoint.clone(), path.clone()));
    }
    probes.join_next().await.context("there are survivors")??;
    let outage = began.elapsed().as_secs_f64() * 1000.0;
    probes.shutdown().await;
    cluster.start(leader);
    Ok(vec![(
        "ms from `kill -9` of the leader until the next write",
        outage,
    )])
}

/// Sends writes until one succeeds. It does not wait for one before sending the next: a write that
/// was sent without a leader can take seconds to fail.
async fn first_write<C: Connection>(mut connection: C, endpoint: String, path: String) {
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
async fn clients<C: Connection>(target: &Target) -> Result<Vec<Figure>> {
    let resident = |usage: Usage| usage.resident as f64 / 1024.0;
    let before = Usage::of_all(&target.processes);
    let connections = connect::<C>(target, CLIENTS).await?;
    on_all(&connections, async |connection: C| {
        let lock = connection.acquire(Recipe::Lock, &new_path()).await?;
        // The session holds the lock until it ends.
        std::mem::forget(lock);
        Ok(())
    })
    .await?;
    let percent = idle_percent(target).await;
    let ended = Usage::of_all(&target.processes);
    close(connections).await;
    let memory = (resident(ended) - resident(before)) / CLIENTS as f64;
    Ok(vec![
        (
            "% of a processor for 2,000 idle clients, all servers",
            percent,
        ),
        ("KiB of memory for each idle client, all servers", memory),
    ])
}

/// Measures the memory of idle sessions on the leader, which keeps the most about them.
async fn sessions<C: Connection>(target: &Target, leader: usize) -> Result<Vec<Figure>> {
    let endpoint = &target.endpoints[leader];
    let resident = || Usage::of(target.processes[leader]).resident as f64 / 1024.0;
    let first = C::connect(endpoint).await?;
    // After its restart, the server still returns memory to the system.
    sleep(IDLE).await;
    let before = resident();
    let mut sessions = Vec::new();
    while sessions.len() < SESSIONS {
        let mut opening = JoinSet::new();
        for _ in 0..SESSIONS_AT_ONCE {
            let (first, endpoint) = (first.clone(), endpoint.clone());
            opening.spawn_local(async move { first.another_session(&endpoint).await });
        }
        while let Some(opened) = opening.join_next().await {
            sessions.push(opened??);
        }
    }
    sleep(IDLE).await;
    let memory = (resident() - before) / SESSIONS as f64;
    sessions.push(first);
    close(sessions).await;
    let name = "KiB on the leader for each of 10,000 idle sessions, on one connection if possible";
    Ok(vec![(name, memory)])
}

/// Waits, and returns the percentage of a processor that the servers have used meanwhile.
async fn idle_percent(target: &Target) -> f64 {
    let began = Usage::of_all(&target.processes).cpu;
    sleep(IDLE).await;
    let used = Usage::of_all(&target.processes).cpu.saturating_sub(began);
    100.0 * used.as_secs_f64() / IDLE.as_secs_f64()
}

/// Creates many nodes, and restarts a server that has them.
async fn load<C: Connection>(
    target: &Target,
    cluster: &mut Servers,
    nodes: usize,
) -> Result<Vec<Figure>> {
    let connections = connect::<C>(target, LOADERS).await?;
    let parent = new_path();
    let began = Instant::now();
    let mut loading = JoinSet::new();
    for (loader, connection) in connections.iter().cloned().enumerate() {
        let parent = parent.clone();
        loading.spawn_local(async move {
            for group in (loader..nodes.div_ceil(SIBLINGS)).step_by(LOADERS) {
                let group = format!("{parent}/{group}");
                connection.prepare(&group).await?;
                let paths: Vec<_> = (0..SIBLINGS)
                    .map(|node| format!("{group}/{node}"))
                    .collect();
                connection.create_all(&paths, &[b'x'; 100]).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(loaded) = loading.join_next().await {
        loaded??;
    }
    let rate = nodes as f64 / began.elapsed().as_secs_f64();
    close(connections).await;
    let resident = |process: &u32| Usage::of(*process).resident as f64 / f64::from(1 << 20);
    let largest = target.processes.iter().map(resident).fold(0.0, f64::max);

    let follower = (cluster.leader() + 1) % target.endpoints.len();
    cluster.kill(follower);
    let began = Instant::now();
    cluster.start(follower);
    let last = format!("{parent}/{}/{}", nodes.div_ceil(SIBLINGS) - 1, SIBLINGS - 1);
    loop {
        if let Ok(connection) = C::connect(&target.endpoints[follower]).await
            && connection.get(&last, Consistency::Local).await.is_ok()
        {
            break;
        }
        sleep(PROBE_EVERY).await;
    }
    let restart = began.elapsed().as_secs_f64();
    let restarted = resident(&cluster.processes()[follower]);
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
