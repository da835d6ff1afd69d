//! Situations that are not closed loops: notifications, a lost leader, idle clients and much data.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::ValueEnum;
use folkmoot_bench::connection::{Consistency, Recipe, SESSION_TIMEOUT, Watch as _};
use folkmoot_bench::machine::Usage;
use futures_util::future::{select_all, try_join, try_join_all};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::clients::{
    AT_ONCE, Dial, close, connect, new_node, new_path, open_sessions, replicated,
};
use crate::generators::{Generators, Share, Steps};
use crate::report::{Figure, Values};
use crate::servers::{SERVERS, Servers, System};
use crate::several_nodes::Measurement;
use crate::{Arguments, large_maps, maintenance, neighbours, scale};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Situation {
    Watch,
    Subtree,
    Txn,
    BesideReads,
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

impl Situation {
    /// Returns whether each sample needs a new cluster. In a used one, earlier memory and nodes would count.
    pub(crate) fn needs_new_cluster(self, system: System) -> bool {
        match self {
            Self::Clients => true,
            Self::Nodes => system != System::ZooKeeperTls,
            Self::Sessions => !matches!(system, System::ZooKeeperTls | System::Etcd),
            Self::Checkpoints => matches!(system, System::Folkmoot | System::Baseline),
            Self::Routers | Self::Maps => system == System::Folkmoot,
            _ => false,
        }
    }
}

/// The number of changes that routers see.
pub(crate) const CHANGES: usize = 11;
/// The pause before each. Without it, a change would compete with the acknowledgements of the last.
pub(crate) const BETWEEN_CHANGES: Duration = Duration::from_millis(200);
/// The number of changes whose median is one sample for watchers.
const CHANGES_PER_SAMPLE: usize = 5;
/// The time in which servers finish the work for new clients.
const SETTLING: Duration = Duration::from_secs(4);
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

pub(crate) const NOTIFIED: &str = "time to notify all watchers, ms";
pub(crate) const OUTAGE: &str = "failover after `kill -9` of the leader, ms";
pub(crate) const IDLE_CLIENTS: &str = "server CPU with idle clients, % of a core";

/// Measures one situation. Only watchers run on several `threads`.
pub(crate) async fn observe<C: Dial>(
    situation: Situation,
    cluster: &mut dyn Servers,
    disk: &Path,
    arguments: &Arguments,
    threads: usize,
) -> Result<Vec<Figure>> {
    let (nodes, duration) = (arguments.nodes, Duration::from_secs(arguments.seconds));
    match (situation, cluster.system()) {
        (Situation::Watch, _) => watch::<C>(cluster, arguments, threads).await,
        (Situation::Subtree, _) => Measurement::Reads.sample(cluster, arguments).await,
        (Situation::Txn, _) => Measurement::Transactions.sample(cluster, arguments).await,
        (Situation::BesideReads, _) => {
            Measurement::WritesBesideReads
                .sample(cluster, arguments)
                .await
        }
        (Situation::Connections, _) => connections::<C>(cluster, arguments.connections).await,
        (Situation::Failover, _) => failover::<C>(cluster).await,
        (Situation::Idle, _) => {
            let name = "server CPU without clients, % of a core";
            Ok(idle_percent(name, &cluster.processes(), arguments.repeats).await)
        }
        (Situation::Clients, _) => clients::<C>(cluster, arguments).await,
        // The other situations take minutes, and are measured only without TLS.
        (_, System::ZooKeeperTls) => Ok(Vec::new()),
        // It has leases instead.
        (Situation::Sessions, System::Etcd) => Ok(Vec::new()),
        (Situation::Sessions, _) => sessions::<C>(cluster).await,
        (Situation::Nodes, _) => load::<C>(cluster, nodes).await,
        (Situation::Routers, System::Folkmoot) => scale::routers(cluster, arguments).await,
        (Situation::Checkpoints, System::Folkmoot | System::Baseline) => {
            scale::checkpoints(cluster).await
        }
        (Situation::Maps, System::Folkmoot) => {
            large_maps::pauses(cluster, arguments.partitions).await
        }
        (Situation::Routers | Situation::Maps | Situation::Checkpoints, _) => Ok(Vec::new()),
        (Situation::Backup, System::Folkmoot) => {
            maintenance::backup(disk, nodes, arguments.repeats, arguments.seconds)
        }
        (Situation::Replacement, System::Folkmoot) => {
            maintenance::replacement(disk, nodes, arguments.seconds)
        }
        (Situation::Neighbours, System::Folkmoot) => {
            neighbours::measure(disk, arguments.repeats, duration).await
        }
        (Situation::Backup | Situation::Replacement | Situation::Neighbours, _) => Ok(Vec::new()),
        // They have rounds of their own.
        (Situation::Access | Situation::Monitor, _) => Ok(Vec::new()),
    }
}

pub(crate) fn resident_kib(processes: &[u32]) -> f64 {
    Usage::of(processes).resident as f64 / 1024.0
}

/// Measures the time from sending a write until the last watch has reported it.
async fn watch<C: Dial>(
    cluster: &mut dyn Servers,
    arguments: &Arguments,
    threads: usize,
) -> Result<Vec<Figure>> {
    let (endpoints, sizes) = (
        cluster.endpoints(),
        (arguments.watchers, arguments.connections),
    );
    let writer = connect::<C>(&endpoints, 1).await?;
    let path = new_node(&writer).await?;
    let watched = path.clone();
    let generate = move |share, steps| watchers::<C>(endpoints, watched, sizes, share, steps);
    let mut generators = Generators::<Instant>::start(threads, generate).await?;
    // This change is not counted, because the servers may still work for the new sessions.
    notify(&writer[0], &path, &mut generators).await?;
    let (processes, mut times) = (cluster.processes(), Vec::new());
    let before = Usage::of(&processes);
    for _ in 0..CHANGES_PER_SAMPLE {
        times.push(notify(&writer[0], &path, &mut generators).await?);
    }
    let events = CHANGES_PER_SAMPLE as f64 * f64::from(arguments.watchers);
    let micros = 1e6 * Usage::of(&processes).since(before).cpu / events;
    generators.end().await?;
    close(&writer).await;
    Ok(vec![
        (NOTIFIED, Values::of(times).median),
        ("server CPU per watch event, µs", micros),
    ])
}

/// Changes the node, and renews the watches. Returns the milliseconds until the last event.
async fn notify<C: Dial>(
    writer: &C,
    path: &str,
    generators: &mut Generators<Instant>,
) -> Result<f64> {
    sleep(BETWEEN_CHANGES).await;
    let began = Instant::now();
    let ((), ends) = try_join(writer.set(path, b"changed"), generators.step()).await?;
    let last = ends.into_iter().fold(began, Instant::max);
    generators.step().await?;
    Ok((last - began).as_secs_f64() * 1000.0)
}

/// Runs the watchers of one thread. One step waits for a change, and reports the time of its last event. The
/// next renews the watches, which would otherwise delay the events of the other thread.
async fn watchers<C: Dial>(
    endpoints: Vec<String>,
    path: String,
    (count, connections): (u32, u32),
    share: Share,
    mut steps: Steps<Instant>,
) -> Result<()> {
    let endpoints = share.endpoints(&endpoints, count as usize);
    let connections = connections.div_ceil(share.threads as u32);
    let sessions = open_sessions::<C>(&endpoints, endpoints.len() as u32, connections).await?;
    replicated(&path, &sessions).await?;
    let mut watches = Vec::with_capacity(sessions.len());
    for some in sessions.chunks(AT_ONCE) {
        watches.extend(try_join_all(some.iter().map(|one| one.watch(&path))).await?);
    }
    while steps.report(Instant::now()).await {
        for watch in &mut watches {
            watch.changed().await?;
        }
        steps.report(Instant::now()).await;
        for watch in &mut watches {
            watch.renew().await?;
        }
    }
    drop(watches);
    close(&sessions).await;
    Ok(())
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
    Ok(vec![(OUTAGE, outage)])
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
async fn clients<C: Dial>(cluster: &mut dyn Servers, arguments: &Arguments) -> Result<Vec<Figure>> {
    let count = arguments.clients as usize;
    let processes = cluster.processes();
    let before = resident_kib(&processes);
    let connections = connect::<C>(&cluster.endpoints(), count).await?;
    let acquire = async |connection: &C| connection.acquire(Recipe::Lock, &new_path()).await;
    // The sessions hold the locks until they end.
    for some in connections.chunks(SESSIONS_AT_ONCE) {
        std::mem::forget(try_join_all(some.iter().map(acquire)).await?);
    }
    sleep(SETTLING).await;
    let mut figures = idle_percent(IDLE_CLIENTS, &processes, 1).await;
    let memory = (resident_kib(&processes) - before) / count as f64;
    close(&connections).await;
    figures.push(("server memory per idle client, KiB", memory));
    Ok(figures)
}

/// Measures the processor time for opening a connection with its session, and for closing both.
async fn connections<C: Dial>(cluster: &mut dyn Servers, count: u32) -> Result<Vec<Figure>> {
    let (endpoints, processes) = (cluster.endpoints(), cluster.processes());
    let before = Usage::of(&processes);
    let opened = connect::<C>(&endpoints, count as usize).await?;
    close(&opened).await;
    let millis = 1000.0 * Usage::of(&processes).since(before).cpu / f64::from(count);
    let name = "server CPU per new connection, ms";
    Ok(vec![(name, millis)])
}

/// Measures the memory of idle sessions on the leader, which keeps the most about them.
async fn sessions<C: Dial>(cluster: &mut dyn Servers) -> Result<Vec<Figure>> {
    let leader = cluster.leader();
    let (endpoint, process) = (&cluster.endpoints()[leader], [cluster.processes()[leader]]);
    let first = C::connect(endpoint).await?;
    // After its start, the server still returns memory to the system.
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

/// Measures the percentage of a core that the servers use, in windows of one heartbeat interval.
async fn idle_percent(name: &'static str, processes: &[u32], windows: u32) -> Vec<Figure> {
    let mut figures = Vec::new();
    for _ in 0..windows {
        let (before, began) = (Usage::of(processes), Instant::now());
        sleep(SESSION_TIMEOUT / 3).await;
        let cpu = Usage::of(processes).since(before).cpu;
        figures.push((name, 100.0 * cpu / began.elapsed().as_secs_f64()));
    }
    figures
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
        ("memory of the largest server, MiB", largest),
        ("restart of a killed server, s", restart),
        ("memory after the restart, MiB", restarted),
    ])
}
