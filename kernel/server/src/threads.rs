//! The stages and threads of a server, and the channels between them.

use std::net::UdpSocket;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::thread::JoinHandle;

use folkmoot_core::execution::{Execution, ExecutionConfig};
use folkmoot_core::state::{State, View as _};
use folkmoot_proto::LogIndex;
use folkmoot_proto::limits::Limits;
use folkmoot_replication::consensus::Replay;
use folkmoot_stages::{Kind, OwnedStage, Pool, Timer};
use folkmoot_storage::LogCommand;
use tokio::sync::{mpsc, oneshot};

use crate::audit::AuditKeeper;
use crate::backups::archive::Keeper;
use crate::buffers::Buffers;
use crate::clock;
use crate::data::Loaded;
use crate::data::directory::{self, DataDir};
use crate::data::log::{self, LogLink};
use crate::data::mark;
use crate::error::StartError;
use crate::execution::former_services::FormerServices;
use crate::execution::plugins::Plugins;
use crate::execution::{ExecutionStage, OUTPUT_TURNS_MAX};
use crate::host::{self, HostThread};
use crate::listeners::quic::{ClientsStage, TurnReceiver};
use crate::listeners::zookeeper::{self, ZooKeeperThread};
use crate::listeners::{Ids, Listeners, quic};
use crate::metrics::Observer;
use crate::network::{Links, NetworkStage, Replica};
use crate::parts::Parts;
use crate::restart::RestartThread;
use crate::services::{ExecutionQueue, Services};
use crate::snapshots::checkpoint::{CheckpointQueue, CheckpointThread};
use crate::transport::{self, tcp};
use crate::views::{EnsembleView, ExecutionView, LastBackup};

/// The bound sockets of a server.
pub(crate) struct Sockets {
    pub(crate) peer: UdpSocket,
    pub(crate) client: UdpSocket,
    pub(crate) tcp: tcp::Bound,
    pub(crate) zookeeper: Option<zookeeper::Bound>,
}

/// The running threads. The data directory is unlocked when they have ended.
#[derive(Debug)]
pub(crate) struct Threads {
    handles: Vec<JoinHandle<()>>,
    pub(crate) directory: DataDir,
    pub(crate) entrance: quic::Entrance,
}

impl Threads {
    /// Waits until all threads have ended.
    pub(crate) fn join(self) {
        drop(self.entrance);
        for handle in self.handles {
            // The thread's guard has reported a panic.
            let _ = handle.join();
        }
        drop(self.directory);
    }
}

/// The name and the body of a thread.
type Thread = (&'static str, Box<dyn FnOnce() + Send>);

/// Creates consensus and execution, and starts the threads. They stop when `stop` is ready.
pub(crate) fn start(
    mut parts: Parts,
    sockets: Sockets,
    loaded: Loaded,
    stop: oneshot::Receiver<()>,
) -> Result<Threads, StartError> {
    // Unique to this run of the process (rule R20).
    let run = random()?;
    let recovered = loaded.log.last_index;
    let replica = Replica::start(&parts, loaded.log, run, random()?)?;
    let (queue, input) = ExecutionQueue::new();
    let (plugins, mut handles) = Plugins::start(&parts, queue.clone())?;
    // Only now, because resource limits count the sandbox's pools as used memory.
    let tcp = sockets.tcp.port.clone();
    let (mut execution, services) =
        create_execution(&parts, loaded.state, replica.replay, run, queue, tcp);
    let (host, state_limit) = HostThread::new(&parts.config.memory, &services);
    services.view.set_state_limit(state_limit.bytes());
    if let Some(metrics) = &services.metrics {
        metrics.loaded(services.metric_sources(&parts.data.log, state_limit.clone()));
    }
    let mut threads: Vec<Thread> = vec![("host", Box::new(|| host.run()))];
    let restart = RestartThread::new(&mut parts, &services);
    threads.push(("restart", Box::new(|| restart.run())));
    let level = execution.state().feature_level();
    if let Some(former) = FormerServices::new(&parts, level, &services) {
        threads.push(("services", Box::new(|| former.run())));
    }

    let limits = execution.state().limits();
    let (listeners, turns) = listen(limits, sockets.zookeeper, &services, &mut threads)?;
    listeners.subscribe(&mut execution);
    let (keeper, archive) =
        Keeper::new(&parts.config, parts.data.bootstrap.cluster, &services).unzip();
    if let Some(keeper) = keeper {
        let runtime = runtime("archive")?;
        threads.push(("archive", Box::new(|| keeper.run(runtime))));
    }
    let (log, log_commands) = LogLink::new();
    let (auditing, audit) = AuditKeeper::new(&parts, &services, &log, execution.state()).unzip();
    if let Some(keeper) = auditing {
        // Until the keeper has read its files, it may need any entry.
        parts.data.log.keep_for_audit(LogIndex::ZERO);
        let runtime = runtime("audit")?;
        threads.push(("audit", Box::new(|| keeper.run(runtime))));
    }
    let (log_results, inputs) = mpsc::unbounded_channel();
    let (marks, due_marks) = mpsc::unbounded_channel();
    let (checkpoints, jobs) = CheckpointQueue::new();
    let (output, outputs) = mpsc::channel(OUTPUT_TURNS_MAX);
    let first_keys = transport::first_reset_keys(&parts.identity, parts.config.id);
    let keys = parts.data.directory.reset_keys(first_keys);
    let (pool, stages) = start_stages(&parts, &services, &mut handles)?;
    let [
        network_stage,
        log_stage,
        mark_stage,
        clients_stage,
        execution_stage,
    ] = stages;
    let for_tcp = runtime_with("clients", clients_stage.width())?;
    let ports = (sockets.client, sockets.tcp, &keys);
    let (serving, clients, entrance) = ClientsStage::new(
        (&clients_stage, for_tcp.handle()),
        &parts,
        ports,
        turns,
        &services,
    )?;
    let (serves, has_served) = oneshot::channel::<()>();
    threads.push(as_task("clients", for_tcp, async { _ = has_served.await }));
    let links = Links {
        outputs,
        inputs,
        log: log.clone(),
        marks,
        checkpoints: checkpoints.clone(),
        feeds: archive.into_iter().chain(audit).collect(),
        state_limit,
        clients,
        stop,
    };
    let own = (sockets.peer, &keys);
    let network = NetworkStage::new(&network_stage, &parts, own, replica, links, &services)?;

    let Parts { data, fatal, .. } = parts;
    let mark_file = data.directory.open_mark(network.process().starts, run)?;
    let marking = mark::run(mark_file, due_marks, log_results.clone(), fatal.clone());
    let executing = ExecutionStage {
        execution,
        plugins,
        checkpoints,
        input,
        timer: Timer::new(&execution_stage),
        pool,
        output,
        listeners,
        log_pace: data.log.pace(),
        services: services.clone(),
        applied: None,
        observer: (services.metrics.clone()).map(|of| Observer::new(of, services.server, run)),
    };
    let checkpointing = CheckpointThread {
        store: Box::new(data.store),
        jobs,
        policy: parts.options.checkpoint.within(data.reserve.bytes()),
        growth: data.log.growth(),
        recovered,
        space: data.log.space(),
        reserve: data.reserve,
        unwritten: None,
        compact: Box::new(move |up_to| log.send(LogCommand::Compact { up_to })),
        services: services.clone(),
    };
    threads.push(("checkpoint", Box::new(|| checkpointing.run())));
    for (name, body) in threads {
        handles.push(fatal.start_thread(name, body)?);
    }
    let logging = log::run(
        data.log,
        log_commands,
        log_results,
        Timer::new(&log_stage),
        services,
    );
    fatal.start_stage(log_stage, logging);
    fatal.start_stage(mark_stage, marking);
    fatal.start_stage(execution_stage, executing.run());
    fatal.start_stage(clients_stage, async {
        serving.run().await;
        drop(serves);
    });
    fatal.start_stage(network_stage, network.run());
    Ok(Threads {
        handles,
        directory: data.directory,
        entrance,
    })
}

/// Starts the threads of the stages.
fn start_stages(
    parts: &Parts,
    services: &Services,
    handles: &mut Vec<JoinHandle<()>>,
) -> Result<(Pool, [OwnedStage; 5]), StartError> {
    let width = quic::threads(&parts.config);
    let (pool, stages) = Pool::new([
        ("network", Kind::Brief(NonZeroUsize::MIN)),
        ("log", Kind::Blocking),
        ("mark", Kind::Blocking),
        (
            "clients",
            Kind::Brief(NonZeroUsize::new(width).unwrap_or(NonZeroUsize::MIN)),
        ),
        ("execution", Kind::Blocking),
    ])
    .map_err(|source| StartError::Thread {
        what: "stages",
        source,
    })?;
    // The stages use tokio for rare timeouts and for blocking calls. Clients must not delay these.
    let timers = runtime("timers")?;
    // That runtime ends with the last thread of the pool.
    let (running, mut ended) = mpsc::channel::<()>(1);
    for _ in 0..pool.threads() {
        let (pool, timers) = (pool.clone(), timers.handle().clone());
        let (view, running) = (services.view.clone(), running.clone());
        handles.push(parts.fatal.start_thread("stages", move || {
            let _held = (timers.enter(), running);
            folkmoot_core::state::progress::observe(move || view.begin_turn(clock::tick()));
            pool.run();
        })?);
    }
    let (name, body) = as_task("timers", timers, async move { _ = ended.recv().await });
    handles.push(parts.fatal.start_thread(name, body)?);
    Ok((pool, stages))
}

/// Creates the listeners, and adds their threads. Also returns the queue and the ids for QUIC, whose
/// listener needs the network stage.
fn listen(
    limits: &Limits,
    zookeeper: Option<zookeeper::Bound>,
    services: &Services,
    threads: &mut Vec<Thread>,
) -> Result<(Listeners, (TurnReceiver, Ids)), StartError> {
    let mut listeners = Listeners::default();
    let (sender, receiver) = quic::mailbox(services.view.clone());
    let turns = listeners.add(|ids| (sender, (receiver, ids)));
    if let Some(bound) = zookeeper {
        let gateway = listeners.add(|ids| ZooKeeperThread::new(bound, limits, services, ids));
        threads.push(as_task("zookeeper", runtime("zookeeper")?, gateway.serve()));
    }
    Ok((listeners, turns))
}

fn random() -> Result<u64, StartError> {
    directory::random().map_err(|error| StartError::unusable("/dev/urandom".as_ref(), error))
}

fn create_execution(
    parts: &Parts,
    state: State,
    replay: Replay,
    run: u64,
    queue: ExecutionQueue,
    tcp: tcp::Port,
) -> (Execution, Services) {
    let (server, problems) = (parts.config.id, parts.options.problems.clone());
    let bytes_max = host::buffer_bytes_max(&parts.config.memory, state.counters().bytes);
    let buffers = Buffers::new(bytes_max, problems.clone());
    let zookeeper = parts.config.zookeeper.as_ref();
    let container_check_ms = zookeeper.and_then(|zookeeper| zookeeper.container_check_ms);
    let config = ExecutionConfig {
        container_check_ms: container_check_ms.unwrap_or(ExecutionConfig::CONTAINER_CHECK_MS),
        contains_panics: true,
        services: parts.options.services.clone(),
        read_bytes_max: buffers.bytes_max() / 4,
        watch_bytes_max: buffers.watch_bytes_max(),
        replay,
        ..ExecutionConfig::new(server, run)
    };
    let execution = Execution::new(config, state, clock::now());
    let directory = &parts.data.directory;
    let services = Services {
        server,
        commit: parts.options.commit,
        queue,
        view: Arc::new(ExecutionView::new(&execution)),
        ensemble: EnsembleView::default(),
        service: tokio::sync::watch::Sender::default(),
        watchdog: Arc::default(),
        directories: Arc::new([directory.checkpoint(), directory.log()]),
        buffers,
        tcp,
        sockets: Default::default(),
        refused_snapshots: Arc::default(),
        last_backup: LastBackup::default(),
        leader_commit: Arc::default(),
        elections: crate::views::Elections::default(),
        keys: crate::views::ServerKeys::default(),
        problems,
        pending: crate::problems::Problems::default(),
        expiring: crate::services::Expiring::default(),
        trust: crate::services::trust::Trust::default(),
        logins: crate::services::FailedLogins::new(parts.config.audit.is_some()),
        metrics: parts.options.metrics.clone(),
        fatal: parts.fatal.clone(),
    };
    (execution, services)
}

/// Creates the runtime of one thread.
fn runtime(what: &'static str) -> Result<tokio::runtime::Runtime, StartError> {
    runtime_with(what, 1)
}

/// Creates a runtime whose tasks share a number of threads.
fn runtime_with(what: &'static str, threads: usize) -> Result<tokio::runtime::Runtime, StartError> {
    let mut builder = match threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    let builder = builder.worker_threads(threads).thread_name(what);
    let runtime = builder.enable_all().build();
    runtime.map_err(|source| StartError::Thread { what, source })
}

/// Returns a thread that runs a loop until it ends.
///
/// As a task, the loop runs right after the ones that wake it. For the future in `block_on`, the
/// runtime would first poll the sockets again.
fn as_task(
    name: &'static str,
    runtime: tokio::runtime::Runtime,
    body: impl Future<Output = ()> + Send + 'static,
) -> Thread {
    let run = move || {
        if let Err(panic) = runtime.block_on(runtime.spawn(body)) {
            std::panic::resume_unwind(panic.into_panic());
        }
        // Does not wait for pending name look-ups, which run on the runtime's helper threads.
        runtime.shutdown_background();
    };
    (name, Box::new(run))
}
