//! Workloads with their numbers of clients, and what they cost the machine.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use folkmoot_bench::connection::{Consistency, requests};
use folkmoot_bench::machine::{Usage, seconds};
use folkmoot_bench::{Clients, Measured, Workload};
use procfs_core::{ExplicitSystemInfo, FromReadSI as _, KernelStats};
use tokio::time::sleep;

use crate::arguments::name;
use crate::clients::{Dial, close, connect, new_node, replicated};
use crate::generators::{Generators, MANY_CLIENTS, Share, Steps};
use crate::report::{
    BYTES, CLIENT_CPU, CPU, Figure, IDLE, OTHERS, P50, P99, P999, RATE, REQUESTS, STOLEN, number,
};
use crate::servers::Servers;

/// The time before a measurement in which the clients run already.
pub(crate) const RAMP: Duration = Duration::from_millis(500);
/// The size of a value in bytes.
const VALUE: usize = 128;
/// The number of nodes that are read and written.
const NODES: usize = 10_000;

/// The operation that is counted, its workload, the number of clients, the number of requests that
/// each can have outstanding, and the operations per second if these are fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Load(
    pub(crate) &'static str,
    pub(crate) Workload,
    usize,
    usize,
    pub(crate) Option<u32>,
);

pub(crate) const WRITES: Load = Load("write", Workload::Write, 8, 32, None);

/// Everything that is measured.
#[rustfmt::skip]
pub(crate) const LOADS: [Load; 23] = [
    Load("write", Workload::Write, 1, 1, None),
    Load("write", Workload::Write, 64, 1, None),
    WRITES,
    Load("create a node", Workload::Create, 8, 32, None),
    Load("linearizable read", Workload::Read, 8, 1, None),
    Load("linearizable read", Workload::Read, 8, 32, None),
    Load("local read", Workload::LocalRead, 64, 1, None),
    Load("local read", Workload::LocalRead, 8, 32, None),
    Load("90 % linearizable reads, 10 % writes", Workload::Mixed, 8, 32, None),
    Load("acquire and release one lock", Workload::Lock, 1, 1, None),
    Load("acquire and release one lock", Workload::Lock, 8, 1, None),
    Load("acquire and release one lock", Workload::Lock, 64, 1, None),
    Load("acquire and release one of 4 permits", Workload::Semaphore, 16, 1, None),
    Load("win one election, and resign", Workload::Election, 8, 1, None),
    Load("item through one queue", Workload::Queue, 32, 1, None),
    Load("item through one queue, up to 10 at a time", Workload::QueueBatches, 32, 1, None),
    Load("round of a double barrier", Workload::Barrier, 8, 1, None),
    Load("round of a latch", Workload::Latch, 8, 1, None),
    Load("permit of one rate limit", Workload::RateLimit, 16, 1, None),
    Load("add 1 to one number", Workload::Counter, 64, 1, None),
    Load("write", Workload::Write, 64, 16, Some(2_000)),
    Load("linearizable read", Workload::Read, 64, 16, Some(2_000)),
    Load("local read", Workload::LocalRead, 64, 16, Some(5_000)),
];

impl Load {
    /// Returns the name with which `--only` selects this load alone.
    pub(crate) fn id(self) -> String {
        let Self(_, workload, clients, depth, rate) = self;
        match rate {
            Some(_) => format!("{}-fixed", name(&workload)),
            None => format!("{}-{clients}x{depth}", name(&workload)),
        }
    }

    pub(crate) fn find(id: &str) -> Option<Self> {
        LOADS.into_iter().find(|load| load.id() == id)
    }

    /// Returns the operation and its clients, in words.
    pub(crate) fn title(self) -> String {
        let Self(operation, workload, clients, depth, rate) = self;
        let size = match (workload, rate) {
            (_, Some(rate)) => format!("fixed rate of {}/s", number(rate.into())),
            (Workload::Queue | Workload::QueueBatches, _) => format!("{} workers", clients / 2),
            _ if depth > 1 => format!("{clients} pipelining clients"),
            _ if clients == 1 => "1 client".to_owned(),
            _ => format!("{clients} clients"),
        };
        format!("{operation}, {size}")
    }

    /// Returns whether the recipe exists for etcd's Go client.
    pub(crate) fn is_in_etcd(self) -> bool {
        use Workload::{Barrier, Latch, Semaphore};
        !matches!(self.1, Barrier | Latch | Semaphore)
    }

    /// Returns whether this is also measured between zones, unless `--only` chooses.
    pub(crate) fn is_in_zones(self) -> bool {
        use Workload::{Lock, Read, Write};
        matches!(self, Self(_, Write, ..) | Self(_, Read | Lock, 8, 1, _))
    }

    /// Returns whether two threads can share the clients. The clients of a recipe depend on each other, and one
    /// thread keeps up with a fixed rate.
    pub(crate) fn has_variants(self) -> bool {
        use Workload::{Create, LocalRead, Mixed, Read, Write};
        let Self(_, workload, clients, _, rate) = self;
        matches!(workload, Write | Read | LocalRead | Mixed | Create)
            && clients >= MANY_CLIENTS
            && rate.is_none()
    }

    /// Measures a cluster, with clients on the leader or on all servers.
    pub(crate) async fn measure<C: Dial>(
        self,
        cluster: &mut dyn Servers,
        duration: Duration,
        on_leader: bool,
        threads: usize,
    ) -> Result<Vec<Figure>> {
        let endpoints = endpoints_for(cluster, on_leader);
        let generate = move |share, steps| self.generate::<C>(endpoints, share, steps);
        let mut generators = Generators::<Measured>::start(threads, generate).await?;
        let figures = meter(&mut generators, &cluster.processes(), duration).await;
        generators.end().await?;
        let mut figures = figures?;
        if self.1 == Workload::QueueBatches {
            // Most items are at their worker already, so their latency is none of the system.
            figures.retain(|(name, _)| *name != P50);
        }
        Ok(figures)
    }

    /// Runs the clients of one thread. The first step starts them, and each step reports the operations since
    /// the last.
    async fn generate<C: Dial>(
        self,
        endpoints: Vec<String>,
        share: Share,
        mut steps: Steps<Measured>,
    ) -> Result<()> {
        let Self(_, workload, clients, depth, rate) = self;
        let clients = clients_for::<C>(&endpoints, workload, (clients, depth), share).await?;
        if steps.report(Measured::default()).await {
            let running = clients.start(workload);
            if let Some(per_second) = rate {
                running.fix_rate(per_second);
            }
            while steps.report(running.take()).await {}
        }
        close(&clients.connections).await;
        Ok(())
    }
}

/// Returns the endpoint of the leader, or those of all servers.
pub(crate) fn endpoints_for(cluster: &dyn Servers, on_leader: bool) -> Vec<String> {
    let mut endpoints = cluster.endpoints();
    let leader = endpoints.remove(cluster.leader());
    if on_leader {
        endpoints.clear();
    }
    // The leader comes last, so that a single client uses a follower in each system.
    endpoints.push(leader);
    endpoints
}

/// Connects a share of the clients, and creates the nodes that their workload needs.
pub(crate) async fn clients_for<C: Dial>(
    endpoints: &[String],
    workload: Workload,
    (clients, depth): (usize, usize),
    share: Share,
) -> Result<Clients<C>> {
    let endpoints = share.endpoints(endpoints, clients);
    let connections = connect::<C>(&endpoints, endpoints.len()).await?;
    let (first, directory) = (&connections[0], "/compare/nodes");
    let path = new_node(&connections).await?;
    let nodes = (0..NODES).map(|node| format!("{directory}/{node}"));
    let nodes: Vec<_> = nodes.collect();
    match workload {
        Workload::Write | Workload::Read | Workload::LocalRead | Workload::Mixed => {
            let last = &nodes[NODES - 1];
            if first.get(last, Consistency::Linearizable).await.is_err() {
                first.prepare(directory).await?;
                first.create_all(&nodes, &[b'.'; VALUE]).await?;
            }
            replicated(last, &connections).await?;
        }
        Workload::Create => {
            for lane in 0..connections.len() * depth {
                first.prepare(&format!("{path}/{lane}")).await?;
            }
        }
        _ => {}
    }
    Ok(Clients {
        connections,
        depth,
        path: path.into(),
        nodes: share.select(nodes.into_iter()).collect(),
        value: "x".repeat(VALUE).into(),
    })
}

/// Returns the operations of all threads since the last call.
async fn take(generators: &mut Generators<Measured>) -> Result<Measured> {
    let all = generators.step().await?.into_iter();
    all.reduce(Measured::merge).context("no generator runs")
}

/// Starts the clients. Measures them after a while, and the machine meanwhile.
async fn meter(
    generators: &mut Generators<Measured>,
    servers: &[u32],
    duration: Duration,
) -> Result<Vec<Figure>> {
    let usages = || [servers, &[std::process::id()]].map(Usage::of);
    generators.step().await?;
    sleep(RAMP).await;
    let (before, machine_before) = (usages(), processors()?);
    let (ramp, requests_before) = (take(generators).await?, requests());
    sleep(duration).await;
    let (measured, sent) = (take(generators).await?, requests() - requests_before);
    let (after, machine) = (usages(), processors()?);
    let (servers, clients) = (after[0].since(before[0]), after[1].since(before[1]));
    if let Some(error) = ramp.first_error.as_ref().or(measured.first_error.as_ref()) {
        bail!("{error}");
    }
    // Without a single operation, show what one would have cost at least.
    let operations = measured.operations.max(1) as f64;
    let millis = |micros: Option<u64>| micros.map_or(f64::NAN, |micros| micros as f64 / 1000.0);
    let percent = |seconds: f64| 100.0 * seconds.max(0.0) / measured.elapsed.as_secs_f64();
    Ok(vec![
        (RATE, measured.per_second()),
        (P50, millis(measured.latency().map(|latency| latency.p50))),
        (P99, millis(measured.latency().map(|latency| latency.p99))),
        (P999, millis(measured.latency().map(|latency| latency.p999))),
        (REQUESTS, sent as f64 / operations),
        (CPU, servers.cpu * 1000.0 / operations),
        (CLIENT_CPU, clients.cpu * 1000.0 / operations),
        (BYTES, servers.written as f64 / operations),
        (
            OTHERS,
            percent(machine.busy - machine_before.busy - servers.cpu - clients.cpu),
        ),
        (STOLEN, percent(machine.stolen - machine_before.stolen)),
        (IDLE, percent(machine.idle - machine_before.idle)),
    ])
}

/// The times of all processors together, in seconds.
pub(crate) struct Processors {
    pub(crate) busy: f64,
    pub(crate) idle: f64,
    /// The time that the host gave to other machines.
    pub(crate) stolen: f64,
}

pub(crate) fn processors() -> Result<Processors> {
    // Only conversions that are not used here depend on these values.
    let system = ExplicitSystemInfo {
        boot_time_secs: 0,
        ticks_per_second: 0,
        page_size: 0,
        is_little_endian: true,
    };
    let time = KernelStats::from_file("/proc/stat", &system)?.total;
    let interrupts = time.irq.unwrap_or(0) + time.softirq.unwrap_or(0);
    let busy = time.user + time.nice + time.system + interrupts;
    Ok(Processors {
        busy: seconds(busy),
        idle: seconds(time.idle + time.iowait.unwrap_or(0)),
        stolen: seconds(time.steal.unwrap_or(0)),
    })
}
