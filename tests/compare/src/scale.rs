//! Situations in which size could pause writes: many routers, and checkpoints. Only Folkmoot is
//! measured.

use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use folkmoot_bench::connection::Connection as _;
use folkmoot_bench::{Folkmoot, Measured};
use folkmoot_client::{Group, Layout, MapConfig, MemberSpec, PartitionMap, Router};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::Arguments;
use crate::clients::{
    Dial as _, close, connect, context, new_node, new_path, open_sessions, use_context,
};
use crate::report::{Figure, Values};
use crate::servers::Servers;
use crate::situation::{BETWEEN_CHANGES, CHANGES, resident_kib};

const MEMBERS: usize = 32;
/// The time limit for a change of the map.
const CHANGING: Duration = Duration::from_secs(60);
/// The time in which a new server returns memory to the system.
const SETTLING: Duration = Duration::from_secs(3);
/// The pause between two writes of a [`Bystander`].
const WRITE_EVERY: Duration = Duration::from_millis(2);
/// Together, these create 20,000 nodes per second, and cause about ten checkpoints on each server.
const BATCHES: usize = 3000;
const BATCH_NODES: usize = 100;
const BATCH_EVERY: Duration = Duration::from_millis(5);

/// Measures the time from a member's loss until all routers have the new owner of its partition.
pub(crate) async fn routers(
    cluster: &mut dyn Servers,
    arguments: &Arguments,
) -> Result<Vec<Figure>> {
    let (endpoints, processes) = (cluster.endpoints(), cluster.processes());
    let group = new_path().replace('/', "");
    let members = connect::<Folkmoot>(&endpoints, MEMBERS).await?;
    for (number, member) in members.iter().enumerate() {
        let (group, id) = (Group::new(&member.session, &group), number.to_string());
        group.join(&id, MemberSpec::at(id.clone())).await?;
    }
    sleep(SETTLING).await;
    let (before, count) = (resident_kib(&processes), arguments.watchers);
    let clients = open_sessions::<Folkmoot>(&endpoints, count, arguments.connections).await?;
    let config = MapConfig {
        readiness: false,
        offline_delay_ms: 0,
        recovery_per_minute: 1_000_000,
        ..MapConfig::default()
    };
    let map = PartitionMap::new(&clients[0].session, &group);
    let bystander = Bystander::start(&endpoints[0]).await;
    map.create(config, Layout::Ranges(arguments.partitions))
        .await?;
    let (_, creation) = bystander.end()?;
    let mut routers = Vec::new();
    for client in &clients {
        routers.push(Group::new(&client.session, &group).router().await?);
    }
    let bystander = Bystander::start(&endpoints[0]).await;
    let mut times = Vec::new();
    for _ in 0..CHANGES {
        sleep(BETWEEN_CHANGES).await;
        let (lost, began) = (owner(&mut routers[0], None).await?, Instant::now());
        members[lost].session.close().await?;
        for router in &mut routers {
            owner(router, Some(lost)).await?;
        }
        times.push(began.elapsed().as_secs_f64() * 1000.0);
    }
    let (p99, longest) = bystander.end()?;
    let memory = (resident_kib(&processes) - before) / f64::from(count);
    drop(routers);
    close(&members).await;
    map.remove().await?;
    close(&clients).await;
    let median = Values::of(times).median;
    Ok(vec![
        (
            "time until all routers have a partition's new owner, ms",
            median,
        ),
        ("server memory per router, KiB", memory),
        ("p99 of writes beside the routers, ms", p99),
        ("longest write beside the routers, ms", longest),
        (
            "longest write while the routers' map is created, ms",
            creation,
        ),
    ])
}

/// Waits until one key has an owner other than `lost`, and returns its number.
async fn owner(router: &mut Router, lost: Option<usize>) -> Result<usize> {
    loop {
        let owner = router.route("key").and_then(|route| route.owner);
        match owner.and_then(|owner| owner.address.parse().ok()) {
            Some(number) if Some(number) != lost => return Ok(number),
            _ => {
                let changed = timeout(CHANGING, router.changed()).await;
                changed.context("no new owner in time")??;
            }
        }
    }
}

/// Measures writes while another client's new nodes cause one checkpoint after the other.
pub(crate) async fn checkpoints(cluster: &dyn Servers) -> Result<Vec<Figure>> {
    let endpoints = [cluster.endpoints().remove(cluster.leader())];
    let creator = connect::<Folkmoot>(&endpoints, 1).await?;
    let parent = new_node(&creator).await?;
    let bystander = Bystander::start(&endpoints[0]).await;
    let mut interval = tokio::time::interval(BATCH_EVERY);
    for batch in 0..BATCHES {
        interval.tick().await;
        let paths = (0..BATCH_NODES).map(|node| format!("{parent}/{batch}-{node}"));
        let paths = Vec::from_iter(paths);
        creator[0].create_all(&paths, &[b'x'; 100]).await?;
    }
    let (p99, longest) = bystander.end()?;
    close(&creator).await;
    Ok(vec![
        ("longest write beside checkpoints, ms", longest),
        ("p99 of writes beside checkpoints, ms", p99),
    ])
}

/// A client that writes on a thread of its own, so that it never waits for the other clients.
pub(crate) struct Bystander {
    running: mpsc::Sender<()>,
    thread: JoinHandle<Result<Measured>>,
}

impl Bystander {
    /// Returns once the client writes.
    pub(crate) async fn start(endpoint: &str) -> Self {
        let (endpoint, context) = (endpoint.to_owned(), context());
        let (running, ended) = mpsc::channel();
        let (connecting, connected) = oneshot::channel::<()>();
        let write = async move || {
            use_context(context);
            let clients = [Folkmoot::connect(&endpoint).await?];
            let (path, mut measured) = (new_node(&clients).await?, Measured::default());
            drop(connecting);
            while measured.operations == 0 || ended.try_recv() == Err(mpsc::TryRecvError::Empty) {
                let began = Instant::now();
                clients[0].set(&path, b"changed").await?;
                measured.succeeded(began.elapsed());
                sleep(WRITE_EVERY).await;
            }
            close(&clients).await;
            Ok(measured)
        };
        let thread = std::thread::spawn(move || folkmoot_bench::block_on(write())?);
        // `end` reports a failure.
        let _ = connected.await;
        Self { running, thread }
    }

    /// Returns the p99 and the longest time of the writes, in milliseconds.
    pub(crate) fn end(self) -> Result<(f64, f64)> {
        drop(self.running);
        let measured = self.thread.join().map_err(|_| anyhow!("a panic"))??;
        let latency = measured.latency().context("nothing was written")?;
        Ok((latency.p99 as f64 / 1000.0, latency.max as f64 / 1000.0))
    }
}
