//! `folkmoot bench`: measures a cluster with a closed loop of clients.

mod replan;
mod report;

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use folkmoot_bench::machine::{self, Usage};
use folkmoot_bench::{Clients, ClosedLoop, Folkmoot, Measured, Mounts};
use folkmoot_client::{Client, ClientConfig, NodeKind, Refusal, Session, WriteError};
use futures_util::future::join_all;

use crate::args::Global;
use crate::components::standard;
use crate::connect;
use crate::failure::Failure;
use crate::former_leases::LeaseWait;
use crate::ui::Output;
use crate::ui::progress::Progress;
use replan::Large;
use report::{Beside, Repeated, Replanned, Report, Used};

/// The number of sessions that call the mount of `--beside`.
const BESIDE_SESSIONS: usize = 8;
/// The number of nodes below one parent in `load`.
const GROUP: usize = 1000;
/// The exit code of a process that Ctrl-C has ended.
const INTERRUPTED: i32 = 130;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// Set a node, a different one for each client.
    Write,
    /// Read the client's node from the connected server.
    Read,
    /// Acquire and release a lock for which all clients compete. Each pair is one operation.
    Lock,
    /// Add 1 to a shared counter.
    Counter,
    /// Take and acknowledge the items of one queue, which half of the clients put. Each item is one
    /// operation.
    Queue,
    /// Write as in `write`, first next to an idle partition map, then while the map loses members.
    // Only the project's own comparisons need it, and its options.
    #[value(hide = true)]
    Replan,
    /// Create `--nodes` nodes.
    Load,
    /// Append 4 KiB to a growing file in `--directory` and call fdatasync. Needs no cluster.
    Disk,
}

#[derive(Args, Debug)]
pub(crate) struct Bench {
    /// Operation to measure.
    workload: Workload,
    /// Number of sessions that send requests.
    #[arg(long, default_value_t = 1)]
    clients: usize,
    /// Number of connections that the sessions share. [default: one per session, at most 8]
    #[arg(long)]
    connections: Option<usize>,
    /// Number of requests that each session keeps outstanding.
    #[arg(long, default_value_t = 1)]
    pipeline: usize,
    /// Size of a value in bytes.
    #[arg(long, default_value_t = 128, value_parser = crate::args::size::<usize>)]
    value_size: usize,
    /// Duration of the measurement in seconds. Ctrl-C ends it earlier and prints the result, except
    /// for `load` and `disk`.
    #[arg(long, default_value_t = 5.0, value_parser = crate::args::seconds)]
    seconds: f64,
    /// Number of nodes that `load` creates.
    #[arg(long, default_value_t = 100_000)]
    nodes: usize,
    /// Path at which the plugin `lock` is mounted.
    #[arg(long, default_value = "/locks")]
    locks: String,
    /// Path at which the plugin `counter` is mounted.
    #[arg(long, default_value = "/counter")]
    counter: String,
    /// Path at which the plugin `queue` is mounted.
    #[arg(long, default_value = "/queues")]
    queues: String,
    /// Number of group members for `replan`.
    #[arg(long, hide = true, default_value_t = 1000)]
    members: usize,
    /// Number of partitions for `replan`.
    #[arg(long, hide = true, default_value_t = 100_000)]
    partitions: u32,
    /// Seconds between two losses of a member for `replan`.
    #[arg(long, hide = true, default_value_t = 1.0, value_parser = crate::args::seconds)]
    loss_every: f64,
    /// Standard or installed rebalancer for `replan`.
    #[arg(long, hide = true, default_value = "sticky-balanced")]
    policy: String,
    /// Measure again while 8 other sessions call this operation of another mount, each without a
    /// pause.
    #[arg(long, num_args = 3, value_names = ["MOUNT", "OPERATION", "PAYLOAD"])]
    beside: Vec<String>,
    /// Ids of local processes whose CPU time, memory and disk writes are reported.
    #[arg(long, value_delimiter = ',')]
    processes: Vec<u32>,
    /// Directory for the file of `disk`.
    #[arg(long, default_value = ".", alias = "folder")]
    directory: PathBuf,
}

impl Bench {
    fn duration(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }
}

/// Runs one measurement. Clients connect only to the configured endpoints, so that a benchmark can
/// use the leader alone.
pub(crate) fn run(global: &Global, options: &Bench, out: Output) -> Result<(), Failure> {
    if options.clients == 0 || options.pipeline == 0 {
        return Err(Failure::configuration(
            "--clients and --pipeline must be at least 1",
        ));
    }
    if options.workload == Workload::Queue && options.clients < 2 {
        return Err(Failure::configuration(
            "a queue needs a producer and a worker: set --clients to at least 2",
        ));
    }
    let report = if options.workload == Workload::Disk {
        let measured = machine::disk(&options.directory, options.duration());
        let measured = measured.map_err(|error| Failure::file(&options.directory, &error))?;
        Report::new(options, 0, measured)
    } else {
        let mut config = connect::config(global)?;
        config.learn_servers = false;
        let leases = LeaseWait::new(global.typed_timeout);
        // This thread belongs to a runtime already, whose tasks run on another one.
        let measure = || folkmoot_bench::block_on(measure_cluster(options, &config, leases));
        let measured = std::thread::scope(|scope| scope.spawn(measure).join());
        let measured = measured.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        measured.map_err(Failure::configuration)??
    };
    out.print_lines(report.lines(), &report)
}

async fn measure_cluster(
    options: &Bench,
    config: &ClientConfig,
    leases: LeaseWait,
) -> Result<Report, Failure> {
    let connections = options.connections.unwrap_or(options.clients.min(8)).max(1);
    let run = Run::connect(options, config, connections).await?;
    let mut large = None;
    if let Some(Folkmoot { session, .. }) = run.clients.connections.first() {
        run.prepare(session, leases).await?;
        if options.workload == Workload::Replan {
            large = Some(Large::begin(options, config, session).await?);
        }
    }
    let usages = || options.processes.iter().map(|id| (*id, Usage::of(&[*id])));
    let before: Vec<_> = usages().collect();
    let mut report = Report::new(options, connections, run.measure().await);
    for ((id, after), (_, before)) in usages().zip(before) {
        let used = Used::new(id, after.since(before), report.elapsed_seconds);
        report.processes.push(used);
    }
    if let Some(mut large) = large {
        let (measured, lost) = tokio::join!(run.measure(), large.lose(options));
        report.replan = Some(Replanned {
            members: options.members,
            partitions: options.partitions,
            repeated: Repeated::new(measured, &report)?,
            lost: lost?,
        });
        large.end().await?;
    }
    report.beside = beside(&run, config, &report).await?;
    run.finish().await;
    Ok(report)
}

/// Repeats the measurement while other sessions call `--beside`, each without a pause.
async fn beside(
    run: &Run<'_>,
    config: &ClientConfig,
    alone: &Report,
) -> Result<Option<Beside>, Failure> {
    let [mount, operation, payload] = run.options.beside.as_slice() else {
        return Ok(None);
    };
    let client = Client::connect(config.clone()).await?;
    let (mut sessions, mut calling) = (Vec::new(), ClosedLoop::default());
    for _ in 0..BESIDE_SESSIONS {
        let session = client.open_session().await?;
        sessions.push(session.clone());
        let (mount, operation, payload) = (mount.clone(), operation.clone(), payload.clone());
        calling.add(async move |_| {
            session.call(&mount, &operation, payload.clone()).await?;
            Ok(())
        });
    }
    let measured = run.measure().await;
    let called = calling.take();
    drop(calling);
    for session in sessions {
        session.close().await?;
    }
    client.close().await;
    Ok(Some(Beside {
        calls: called.operations,
        refused: called.errors,
        repeated: Repeated::new(measured, alone)?,
    }))
}

/// The sessions of a benchmark, and the path below which they write.
struct Run<'a> {
    options: &'a Bench,
    root: String,
    connections: Vec<Client>,
    clients: Clients<Folkmoot>,
}

impl<'a> Run<'a> {
    /// Opens the sessions, distributed evenly over `count` connections.
    async fn connect(
        options: &'a Bench,
        config: &ClientConfig,
        count: usize,
    ) -> Result<Self, Failure> {
        let (mut connections, mut progress) = (Vec::new(), Progress::new());
        for opened in 0..count {
            progress.show(|| format!("opened {opened} of {count} connections"));
            connections.push(Client::connect(config.clone()).await?);
        }
        let mounts = Rc::new(Mounts {
            locks: options.locks.clone(),
            counter: options.counter.clone(),
            queues: options.queues.clone(),
        });
        let (mut sessions, mut progress) = (Vec::new(), Progress::new());
        for client in connections.iter().cycle().take(options.clients) {
            progress.show(|| format!("opened {} of {} sessions", sessions.len(), options.clients));
            sessions.push(Folkmoot {
                client: client.clone(),
                session: client.open_session().await?,
                mounts: Rc::clone(&mounts),
            });
        }
        let root = format!("/bench-{}", std::process::id());
        let nodes = (0..options.clients).map(|client| format!("{root}/{client}"));
        let clients = Clients {
            connections: sessions,
            depth: options.pipeline,
            path: "bench".into(),
            nodes: nodes.collect(),
            value: "x".repeat(options.value_size).into(),
        };
        Ok(Self {
            options,
            root,
            connections,
            clients,
        })
    }

    /// Returns each session with its node.
    fn sessions(&self) -> impl Iterator<Item = (&Session, &String)> + Clone {
        let sessions = self
            .clients
            .connections
            .iter()
            .map(|client| &client.session);
        sessions.zip(self.clients.nodes.iter())
    }

    /// Mounts the standard plugins that are called, and creates the nodes.
    async fn prepare(&self, admin: &Session, leases: LeaseWait) -> Result<(), Failure> {
        let called = match self.options.workload {
            Workload::Lock => Some(&self.options.locks),
            Workload::Counter => Some(&self.options.counter),
            Workload::Queue => Some(&self.options.queues),
            _ => None,
        };
        for mount in called.into_iter().chain(self.options.beside.first()) {
            standard::mount_if_unused(admin, mount).await?;
        }
        if called.is_some()
            || !self.options.beside.is_empty()
            || self.options.workload == Workload::Replan
        {
            self.await_grants(admin, leases).await?;
        }
        admin.create(&self.root, "", NodeKind::PERSISTENT).await?;
        for (session, node) in self.sessions() {
            let value = self.clients.value.as_bytes();
            session.create(node, value, NodeKind::PERSISTENT).await?;
        }
        Ok(())
    }

    /// Waits for former leases, during which a measurement would count only refusals.
    async fn await_grants(&self, admin: &Session, mut leases: LeaseWait) -> Result<(), Failure> {
        while let Err(error) = admin.create(&self.root, "", NodeKind::EPHEMERAL).await {
            if !leases.outlasts(error.kind()) {
                return Err(error.into());
            }
            leases.pause(error).await;
        }
        admin.delete(&self.root, None).await?;
        Ok(())
    }

    async fn measure(&self) -> Measured {
        let running = self.clients.start(match self.options.workload {
            Workload::Write | Workload::Replan => folkmoot_bench::Workload::Write,
            Workload::Read => folkmoot_bench::Workload::LocalRead,
            Workload::Lock => folkmoot_bench::Workload::Lock,
            Workload::Counter => folkmoot_bench::Workload::Counter,
            Workload::Queue => folkmoot_bench::Workload::Queue,
            Workload::Load | Workload::Disk => return self.load().await,
        });
        let (interrupt, interrupted) = tokio::sync::oneshot::channel::<()>();
        tokio::spawn(async move {
            connect::interrupt().await;
            drop(interrupt);
            // Another Ctrl-C ends the process, whose requests may be stuck.
            connect::interrupt().await;
            std::process::exit(INTERRUPTED);
        });
        let _ = tokio::time::timeout(self.options.duration(), interrupted).await;
        running.finish().await
    }

    /// Creates the nodes in groups below a parent, similar to real applications.
    async fn load(&self) -> Measured {
        let mut measured = Measured::default();
        let (nodes, value) = (self.options.nodes, self.clients.value.as_bytes());
        let lanes = self.options.clients * self.options.pipeline;
        let create = async |(lane, (session, _)): (usize, (&Session, _))| {
            let mut created = 0;
            for group in (lane..nodes.div_ceil(GROUP)).step_by(lanes) {
                let parent = format!("{}/group-{group:06}", self.root);
                match session.create(&parent, "", NodeKind::PERSISTENT).await {
                    Ok(_) | Err(WriteError::Refused(Refusal::NodeExists { .. })) => {}
                    Err(error) => return Err(error),
                }
                for node in (group * GROUP..nodes).take(GROUP) {
                    let path = format!("{parent}/node-{node:08}");
                    session.create(&path, value, NodeKind::PERSISTENT).await?;
                    created += 1;
                }
            }
            Ok(created)
        };
        for lane in join_all((0..lanes).zip(self.sessions().cycle()).map(create)).await {
            match lane {
                Ok(created) => measured.operations += created,
                Err(error) => measured.failed(error),
            }
        }
        measured.end()
    }

    async fn finish(self) {
        for (session, node) in self.sessions() {
            if self.options.workload != Workload::Load {
                // Remaining nodes do no harm: the next run uses another path.
                let _ = session.delete(node, None).await;
            }
            let _ = session.close().await;
        }
        for connection in self.connections {
            connection.close().await;
        }
    }
}
