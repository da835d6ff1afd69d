//! The workloads: closed loops, in which each client waits for the result of an operation before it
//! begins the next one.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Error, Result, ensure};
use clap::ValueEnum;
use hdrhistogram::Histogram;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::connection::{Connection, Consistency, NUMBER, PERMITS, Recipe};
use crate::machine::Meter;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    Write,
    Read,
    LocalRead,
    Mixed,
    Create,
    Counter,
    Lock,
    Semaphore,
    Election,
    Queue,
    QueueBatches,
    Barrier,
    Latch,
    RateLimit,
}

/// A workload with its number of clients, and the number of requests that each keeps outstanding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) workload: Workload,
    pub(crate) clients: usize,
    pub(crate) depth: usize,
}

const fn load(workload: Workload, clients: usize, depth: usize) -> Load {
    Load {
        workload,
        clients,
        depth,
    }
}

/// Everything that is measured.
pub(crate) const LOADS: [Load; 19] = [
    load(Workload::Write, 1, 1),
    load(Workload::Write, 64, 1),
    load(Workload::Write, 8, 32),
    load(Workload::Create, 8, 32),
    load(Workload::Read, 8, 1),
    load(Workload::Read, 8, 32),
    load(Workload::LocalRead, 8, 32),
    load(Workload::Mixed, 8, 32),
    load(Workload::Lock, 1, 1),
    load(Workload::Lock, 8, 1),
    load(Workload::Lock, 64, 1),
    load(Workload::Semaphore, 16, 1),
    load(Workload::Election, 8, 1),
    load(Workload::Queue, 16, 1),
    load(Workload::QueueBatches, 16, 1),
    load(Workload::Barrier, 8, 1),
    load(Workload::Latch, 8, 1),
    load(Workload::RateLimit, 16, 1),
    load(Workload::Counter, 64, 1),
];

impl Load {
    /// Returns the operation that is counted.
    pub(crate) fn operation(self) -> &'static str {
        match self.workload {
            Workload::Write => "write",
            Workload::Read => "linearizable read",
            Workload::LocalRead => "local read",
            Workload::Mixed => "90 % linearizable reads, 10 % writes",
            Workload::Create => "create a node",
            Workload::Counter => "add 1 to one number",
            Workload::Lock => "acquire and release one lock",
            Workload::Semaphore => "acquire and release one of 4 permits",
            Workload::Election => "win one election, and resign",
            Workload::Queue => "item through one queue",
            Workload::QueueBatches => "item through one queue, up to 10 at a time",
            Workload::Barrier => "round of a double barrier",
            Workload::Latch => "round of a latch",
            Workload::RateLimit => "permit of one rate limit",
        }
    }

    /// Returns the clients and their outstanding requests.
    pub(crate) fn size(self) -> String {
        match self.workload {
            Workload::Queue | Workload::QueueBatches => format!("{0} + {0}", self.clients),
            _ => format!("{} × {}", self.clients, self.depth),
        }
    }

    /// Returns whether the recipe exists for etcd's Go client.
    pub(crate) fn is_in_etcd(self) -> bool {
        use Workload::{Barrier, Latch, Semaphore};
        !matches!(self.workload, Barrier | Latch | Semaphore)
    }
}

/// The servers to measure.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// Clients connect to these in turn.
    pub(crate) endpoints: Vec<String>,
    /// The processes of all servers.
    pub(crate) processes: Vec<u32>,
    /// The length of the measurement.
    pub(crate) duration: Duration,
}

/// The result of one measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Measured {
    pub(crate) per_second: f64,
    /// Latencies in milliseconds.
    pub(crate) p50: f64,
    pub(crate) p99: f64,
    /// The requests of clients per operation.
    pub(crate) requests: f64,
    /// The processor time of all servers per operation, in milliseconds.
    pub(crate) cpu: f64,
    /// The bytes that all servers wrote to the disk per operation.
    pub(crate) written: f64,
    /// The processors that other programs used meanwhile.
    pub(crate) others: f64,
    /// The part of the processors' time that the host gave to other machines.
    pub(crate) stolen: f64,
}

/// The time before a measurement in which the clients run already.
const RAMP: Duration = Duration::from_millis(500);
/// The time limit for a connection.
const CONNECTING: Duration = Duration::from_secs(30);
/// The number of connections that are opened at the same time.
const AT_ONCE: usize = 16;
/// The size of a value in bytes.
const VALUE: usize = 128;
/// The number of nodes that are read and written.
const NODES: usize = 10_000;
/// The number of items that a queue contains at most.
const BACKLOG: usize = 256;
/// The number of items that a client of a queue handles at a time, if it uses batches.
const BATCH: u32 = 10;

/// Opens connections, in turn to each endpoint.
pub(crate) async fn connect<C: Connection>(target: &Target, count: usize) -> Result<Vec<C>> {
    let endpoints = target.endpoints.iter().cycle().take(count).cloned();
    let endpoints: Vec<_> = endpoints.enumerate().collect();
    let mut connections = Vec::with_capacity(count);
    for some in endpoints.chunks(AT_ONCE) {
        let mut connecting = JoinSet::new();
        for (place, endpoint) in some.iter().cloned() {
            connecting.spawn_local(async move {
                let connection = timeout(CONNECTING, C::connect(&endpoint)).await;
                anyhow::Ok((place, connection.context("no connection in time")??))
            });
        }
        while let Some(connected) = connecting.join_next().await {
            connections.push(connected??);
        }
    }
    connections.sort_unstable_by_key(|(place, _)| *place);
    Ok(connections
        .into_iter()
        .map(|(_, connection)| connection)
        .collect())
}

/// Closes connections. Sessions that are not closed in time expire.
pub(crate) async fn close<C: Connection>(connections: Vec<C>) {
    let closing = on_all(&connections, async |connection: C| {
        connection.close().await;
        Ok(())
    });
    let _ = timeout(Duration::from_secs(5), closing).await;
}

/// Runs an operation on all connections at the same time.
pub(crate) async fn on_all<C: Connection>(
    connections: &[C],
    operation: impl AsyncFn(C) -> Result<()> + Clone + 'static,
) -> Result<()> {
    let mut running = JoinSet::new();
    for connection in connections {
        let (connection, operation) = (connection.clone(), operation.clone());
        running.spawn_local(async move { operation(connection).await });
    }
    while let Some(ended) = running.join_next().await {
        ended??;
    }
    Ok(())
}

/// Waits until the servers of all connections have a node that one of them has created. Otherwise, a
/// local read could fail.
pub(crate) async fn replicated<C: Connection>(
    path: &str,
    connections: impl IntoIterator<Item = &C>,
) {
    for connection in connections {
        // It fails for the parent of other nodes in etcd, which has no parents.
        let _ = connection.get(path, Consistency::Linearizable).await;
    }
}

/// Returns a path that no measurement has used.
pub(crate) fn new_path() -> String {
    static PATHS: AtomicU64 = AtomicU64::new(0);
    format!("/compare/{}", PATHS.fetch_add(1, Ordering::Relaxed))
}

/// Measures one load.
pub(crate) async fn measure<C: Connection>(load: Load, target: &Target) -> Result<Measured> {
    let connections = connect::<C>(target, load.clients).await?;
    let first = connections.first().context("a load has clients")?;
    let path = new_path();
    let lanes = lanes(&connections, load.depth);
    let measured = match load.workload {
        Workload::Write => keyed(target, lanes, 0, Consistency::Local).await,
        Workload::Read => keyed(target, lanes, 100, Consistency::Linearizable).await,
        Workload::LocalRead => keyed(target, lanes, 100, Consistency::Local).await,
        Workload::Mixed => keyed(target, lanes, 90, Consistency::Linearizable).await,
        Workload::Create => create(target, lanes, path).await,
        Workload::Lock => grants(target, lanes, Recipe::Lock, path).await,
        Workload::Semaphore => grants(target, lanes, Recipe::Semaphore, path).await,
        Workload::Election => grants(target, lanes, Recipe::Election, path).await,
        Workload::Queue => queue(target, lanes, path, 1).await,
        Workload::QueueBatches => queue(target, lanes, path, BATCH).await,
        Workload::Barrier => {
            first.prepare(&path).await?;
            let participants = connections.len();
            closed_loop(target, vec![connections.clone()], async move |all, _| {
                let path = path.clone();
                let pass = async move |one: C| one.pass_barrier(&path, participants).await;
                on_all(all, pass).await
            })
            .await
        }
        Workload::Latch => {
            first.prepare("/compare").await?;
            first.create(&path, NUMBER).await?;
            replicated(&path, &connections).await;
            closed_loop(target, vec![connections.clone()], async move |all, _| {
                latch_round(all, path.clone()).await
            })
            .await
        }
        Workload::RateLimit | Workload::Counter => {
            first.prepare("/compare").await?;
            first.create(&path, NUMBER).await?;
            replicated(&path, &connections).await;
            closed_loop(target, lanes, async move |(connection, _), _| {
                match load.workload {
                    Workload::Counter => connection.count(&path).await,
                    _ => connection.take_permit(&path).await,
                }
            })
            .await
        }
    };
    close(connections).await;
    measured
}

/// A connection and the number of the loop that uses it.
type Lane<C> = (C, usize);

fn lanes<C: Connection>(connections: &[C], depth: usize) -> Vec<Lane<C>> {
    let all = connections.iter().cycle().take(connections.len() * depth);
    all.cloned().zip(0..).collect()
}

/// Runs one loop of an operation in each lane, and measures them all after a while.
async fn closed_loop<L: 'static>(
    target: &Target,
    lanes: Vec<L>,
    operation: impl AsyncFn(&L, usize) -> Result<()> + Clone + 'static,
) -> Result<Measured> {
    let latencies = Rc::new(RefCell::new(None::<Histogram<u64>>));
    let mut running = JoinSet::<Error>::new();
    for lane in lanes {
        let (latencies, operation) = (Rc::clone(&latencies), operation.clone());
        running.spawn_local(async move {
            let mut number = 0;
            loop {
                let began = Instant::now();
                if let Err(error) = operation(&lane, number).await {
                    return error;
                }
                if let Some(latencies) = latencies.borrow_mut().as_mut() {
                    let micros = u64::try_from(began.elapsed().as_micros());
                    latencies.saturating_record(micros.unwrap_or(u64::MAX));
                }
                number += 1;
            }
        });
    }
    let window = async {
        sleep(RAMP).await;
        let meter = Meter::start(target);
        // A minute, with three significant digits.
        *latencies.borrow_mut() = Some(Histogram::new_with_bounds(1, 60_000_000, 3)?);
        sleep(target.duration).await;
        let latencies = latencies.borrow_mut().take();
        Ok(meter.stop(&latencies.context("nobody else takes it")?))
    };
    let measured = tokio::select! {
        measured = window => measured,
        Some(ended) = running.join_next() => Err(ended?),
    };
    running.shutdown().await;
    measured
}

/// Reads and writes nodes that exist, different ones in each lane.
async fn keyed<C: Connection>(
    target: &Target,
    lanes: Vec<Lane<C>>,
    reads_percent: usize,
    consistency: Consistency,
) -> Result<Measured> {
    let (first, _) = lanes.first().context("a load has clients")?;
    let directory = "/compare/nodes";
    let nodes: Vec<_> = (0..NODES)
        .map(|node| format!("{directory}/{node}"))
        .collect();
    let last = nodes.last().context("there are nodes")?;
    if first.get(last, Consistency::Linearizable).await.is_err() {
        first.prepare(directory).await?;
        first.create_all(&nodes, &[b'.'; VALUE]).await?;
    }
    replicated(last, lanes.iter().map(|(connection, _)| connection)).await;
    let (nodes, stride) = (Rc::new(nodes), lanes.len());
    closed_loop(target, lanes, async move |(connection, lane), number| {
        let own = NODES / stride;
        let node = &nodes[lane + number % own * stride];
        // 37 spreads the writes of a lane over time.
        if (number * 37 + lane) % 100 < reads_percent {
            connection.get(node, consistency).await.map(drop)
        } else {
            connection.set(node, &[b'x'; VALUE]).await
        }
    })
    .await
}

async fn create<C: Connection>(
    target: &Target,
    lanes: Vec<Lane<C>>,
    path: String,
) -> Result<Measured> {
    for (connection, lane) in &lanes {
        connection.prepare(&format!("{path}/{lane}")).await?;
    }
    closed_loop(target, lanes, async move |(connection, lane), number| {
        let node = format!("{path}/{lane}/{number}");
        connection.create(&node, &[b'x'; VALUE]).await
    })
    .await
}

/// Acquires and releases, and checks that there are never too many grants.
async fn grants<C: Connection>(
    target: &Target,
    lanes: Vec<Lane<C>>,
    recipe: Recipe,
    path: String,
) -> Result<Measured> {
    let limit = match recipe {
        Recipe::Semaphore => PERMITS,
        Recipe::Lock | Recipe::Election => 1,
    };
    let granted = Rc::new(Cell::new(0));
    closed_loop(target, lanes, async move |(connection, _), _| {
        let grant = connection.acquire(recipe, &path).await?;
        granted.set(granted.get() + 1);
        ensure!(
            granted.get() <= limit,
            "{} grants instead of {limit}",
            granted.get()
        );
        // Others run now. They must not get a grant too many.
        tokio::task::yield_now().await;
        granted.set(granted.get() - 1);
        connection.release(grant).await
    })
    .await
}

/// Takes items from a queue that as many other clients fill, up to `batch` at a time.
async fn queue<C: Connection>(
    target: &Target,
    workers: Vec<Lane<C>>,
    path: String,
    batch: u32,
) -> Result<Measured> {
    let producers = connect::<C>(target, workers.len()).await?;
    if let Some(first) = producers.first() {
        first.prepare(&path).await?;
    }
    replicated(&path, workers.iter().map(|(worker, _)| worker)).await;
    let room = Rc::new(Semaphore::new(BACKLOG));
    let mut producing = JoinSet::<Error>::new();
    for producer in &producers {
        let (producer, path, room) = (producer.clone(), path.clone(), Rc::clone(&room));
        producing.spawn_local(async move {
            let items = vec![&[b'x'; VALUE][..]; batch as usize];
            loop {
                match room.acquire_many(batch).await {
                    Ok(place) => place.forget(),
                    Err(closed) => return closed.into(),
                }
                if let Err(error) = producer.put_all(&path, &items).await {
                    return error;
                }
            }
        });
    }
    let taking = closed_loop(target, workers, async move |(worker, _), _| {
        match batch {
            1 => worker.take(&path).await?,
            _ => worker.take_from_batch(&path, batch).await?,
        }
        room.add_permits(1);
        Ok(())
    });
    let measured = tokio::select! {
        measured = taking => measured,
        Some(ended) = producing.join_next() => Err(ended?),
    };
    producing.shutdown().await;
    close(producers).await;
    measured
}

/// Closes a latch, and waits until all clients have counted it down.
async fn latch_round<C: Connection>(connections: &[C], path: String) -> Result<()> {
    let first = connections.first().context("a load has clients")?;
    first.close_latch(&path, connections.len()).await?;
    let latch = path.clone();
    let counting = on_all(connections, async move |one: C| {
        one.count_down(&latch).await
    });
    let (opened, counted) = tokio::join!(first.wait_for_latch(&path), counting);
    opened.and(counted)
}
