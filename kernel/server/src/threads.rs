//! The threads of a server and the channels between them.

use std::net::UdpSocket;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Instant;

use bytes::Bytes;
use folkmoot_core::consensus::{Consensus, ConsensusConfig, RecoveredLog};
use folkmoot_core::driver::ConsensusInput;
use folkmoot_core::execution::{Execution, ExecutionConfig};
use folkmoot_core::state::{State, View as _};
use folkmoot_host::Compiler;
use folkmoot_proto::handshake::Protocol;
use folkmoot_proto::peer::PeerProcess;
use folkmoot_proto::servers::Servers;
use folkmoot_proto::{Digest, Incarnation, ServerId};
use folkmoot_storage::{LogCommand, LogSpace};
use quinn::Runtime as _;
use tokio::sync::{mpsc, oneshot};

use crate::backups::archive::{Keeper, LastBackup, LogFeed};
use crate::config::{ServerConfig, Tls};
use crate::data::Data;
use crate::data::directory::{self, DataDir};
use crate::data::log::{self, LogLink};
use crate::data::servers_file::ServersFile;
use crate::execution::plugins::Plugins;
use crate::execution::state_access::StateAccess;
use crate::execution::{
    ExecutionQueue, ExecutionThread, ExecutionView, OUTPUT_TURNS_MAX, STACK_BYTES, TurnOutput,
};
use crate::fatal::Fatal;
use crate::host::{self, HostThread, StateLimit, clock};
use crate::listeners::buffers::Buffers;
use crate::listeners::quic::{ClientsContext, Greeting, OwnCertificate};
use crate::listeners::zookeeper::{self, ZooKeeperParts, ZooKeeperThread};
use crate::network::{EVENTS_MAX, Founder, NetworkThread};
use crate::peers::socket::PeerSocket;
use crate::peers::{LocalServer, PeersContext};
use crate::problems::Problems;
use crate::snapshots::Snapshots;
use crate::snapshots::checkpoint::{CheckpointQueue, CheckpointThread};
use crate::snapshots::transfer::SnapshotSink;
use crate::tls::Identity;
use crate::transport::certificates::Certificates;
use crate::transport::{self, ResetKeys};
use crate::{CheckpointPolicy, EndpointError, RunError, StartError};

/// Everything that the threads need.
pub(crate) struct Parts {
    pub(crate) config: ServerConfig,
    pub(crate) identity: Identity,
    pub(crate) peer_socket: UdpSocket,
    pub(crate) client_socket: UdpSocket,
    /// The listeners for ZooKeeper's clients.
    pub(crate) zookeeper: Vec<zookeeper::Listener>,
    pub(crate) data: Data,
    pub(crate) checkpoint: CheckpointPolicy,
    pub(crate) never_started: Vec<ServerId>,
    pub(crate) compiler: Compiler,
    pub(crate) problems: Problems,
    pub(crate) stopped: oneshot::Receiver<()>,
    pub(crate) fatal: Fatal,
}

/// The running threads. The data directory is unlocked when they have ended.
#[derive(Debug)]
pub(crate) struct Threads {
    pub(crate) server: ServerId,
    handles: Vec<JoinHandle<()>>,
    pub(crate) directory: DataDir,
}

impl Threads {
    /// Waits until all threads have ended.
    pub(crate) fn join(self) {
        for handle in self.handles {
            // The thread's guard has reported a panic.
            let _ = handle.join();
        }
        drop(self.directory);
    }
}

/// Creates consensus and execution, and starts the threads.
pub(crate) fn start(parts: Parts) -> Result<Threads, StartError> {
    let server = parts.config.id;
    let data = parts.data;
    let machines = Machines::new(server, &data.directory)?;
    let recovered = data.recovered.last_index;
    let bootstrap = Digest::of(&data.bootstrap_bytes);
    let bootstrap_bytes = data.bootstrap_bytes.clone();
    let founder = match data.bootstrap.voters() == [server] && !data.recovered.wiped {
        false => Founder::No,
        true if data.recovered.admitted || parts.never_started.contains(&server) => Founder::Only,
        true => Founder::OnlyAndNew,
    };
    let mut consensus = machines.consensus(data.recovered, data.bootstrap_bytes)?;
    consensus.count_never_started(&parts.never_started);
    let problems = parts.problems;
    let fatal = parts.fatal;

    let (queue, input) = ExecutionQueue::new();
    let (log, log_inbox) = LogLink::new();
    let (checkpoints, jobs) = CheckpointQueue::new();
    let (output, outputs) = mpsc::channel(OUTPUT_TURNS_MAX);
    let (inputs_in, inputs) = mpsc::unbounded_channel();
    let (plugins, policies) = Plugins::start(
        &data.directory.path().join("compiled"),
        parts.compiler,
        data.bootstrap.limits.component_bytes_max as usize,
        queue.clone(),
        &fatal,
        problems.clone(),
    )?;
    // Only now, because resource limits count the sandbox's pools as used memory.
    let memory = &parts.config.memory;
    let buffer_bytes_max = host::buffer_bytes_max(memory, data.state.counters().bytes);
    let buffers = Buffers::new(buffer_bytes_max, problems.clone());
    let execution = machines.execution(data.state, !parts.zookeeper.is_empty(), &buffers);
    let view = Arc::new(ExecutionView::new(&execution));
    let (host, state_limit) =
        HostThread::new(memory, view.clone(), buffers.clone(), problems.clone());
    view.set_state_limit(state_limit.bytes());
    let state = StateAccess::new(queue.clone());

    let listeners = parts.zookeeper;
    let serves_zookeeper = parts.config.zookeeper.filter(|_| !listeners.is_empty());
    let zookeeper = serves_zookeeper.map(|config| {
        ZooKeeperThread::new(ZooKeeperParts {
            server,
            config,
            limits: data.bootstrap.limits.clone(),
            listeners,
            buffers: buffers.clone(),
            queue: queue.clone(),
            view: view.clone(),
            fatal: fatal.clone(),
        })
    });
    let (zookeeper, gateway) = zookeeper.unzip();
    let executing = ExecutionThread {
        execution,
        plugins,
        checkpoints: checkpoints.clone(),
        input,
        output,
        gateway,
        view: view.clone(),
        log_pace: data.log.pace(),
        fatal: fatal.clone(),
        applied: None,
        reported: Instant::now(),
    };
    let last_backup = LastBackup::default();
    let (keeper, archive) = match parts.config.backups {
        None => (None, None),
        Some(config) => {
            let cluster = data.bootstrap.cluster.to_string();
            let directories = [cluster, format!("server-{server}")];
            let (keeper, feed) = Keeper::new(
                config,
                directories,
                state.clone(),
                view.clone(),
                last_backup.clone(),
                problems.clone(),
            );
            (Some(keeper), Some(feed))
        }
    };
    let network = build_network(
        &parts.identity,
        (parts.peer_socket, parts.client_socket),
        NetworkParts {
            own: LocalServer {
                cluster: data.bootstrap.cluster,
                server,
                incarnation: data.directory.incarnation(),
                bootstrap,
                address: parts.config.peer.advertise.clone(),
                process: PeerProcess {
                    starts: data.directory.count_start(),
                    run: machines.run,
                },
            },
            bootstrap: bootstrap_bytes,
            problems,
            founder,
            state_limit,
            buffers,
            reset_keys: (data.directory).reset_keys(transport::first_reset_keys(&parts.identity)),
            first_servers: data.servers,
            servers_file: ServersFile::start(&parts.config.bootstrap, &fatal)?,
            consensus,
            election_timeout_ms: machines.consensus_config().election_timeout_ms,
            outputs,
            inputs,
            log: log.clone(),
            state: state.clone(),
            tls: parts.config.tls,
            archive,
            last_backup,
            checkpoints,
            queue,
            view: view.clone(),
            space: data.log.space(),
            stop: parts.stopped,
            fatal: fatal.clone(),
        },
    )?;
    let checkpointing = CheckpointThread {
        store: Box::new(data.store),
        jobs,
        policy: parts.checkpoint.within(data.reserve.bytes()),
        growth: data.log.growth(),
        recovered,
        space: data.log.space(),
        reserve: data.reserve,
        unwritten: None,
        state,
        view,
        compact: Box::new(move |up_to| log.send(LogCommand::Compact { up_to })),
        fatal: fatal.clone(),
    };
    let (service, log_fatal) = (data.log, fatal.clone());
    let mut handles = vec![
        spawn("log", STACK_BYTES, &fatal, move || {
            log::run(service, &log_inbox, &inputs_in, &log_fatal);
        })?,
        spawn("checkpoint", STACK_BYTES, &fatal, || checkpointing.run())?,
        spawn("network", STACK_BYTES, &fatal, || network.run())?,
        spawn("execution", STACK_BYTES, &fatal, || executing.run())?,
    ];
    let stopping = fatal.clone();
    handles.push(spawn("host", STACK_BYTES, &fatal, move || {
        host.run(&stopping)
    })?);
    if let Some(zookeeper) = zookeeper {
        let runtime = runtime("zookeeper")?;
        let run = move || run_as_task(&runtime, zookeeper.serve());
        handles.push(spawn("zookeeper", STACK_BYTES, &fatal, run)?);
    }
    if let Some(keeper) = keeper {
        let runtime = runtime("archive")?;
        let run = move || keeper.run(runtime);
        handles.push(spawn("archive", STACK_BYTES, &fatal, run)?);
    }
    handles.extend(policies);
    Ok(Threads {
        server,
        handles,
        directory: data.directory,
    })
}

/// Starts a thread that the server needs: if it ends by itself, the server stops.
pub(crate) fn spawn(
    name: &'static str,
    stack_bytes: usize,
    fatal: &Fatal,
    body: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>, StartError> {
    let fatal = fatal.clone();
    std::thread::Builder::new()
        .name(name.to_owned())
        .stack_size(stack_bytes)
        .spawn(move || {
            let _guard = fatal.guard(name);
            body();
            fatal.ended(RunError::Ended { thread: name });
        })
        .map_err(|source| StartError::Thread { what: name, source })
}

/// The values with which consensus and execution are created.
#[derive(Clone, Debug)]
struct Machines {
    server: ServerId,
    incarnation: Incarnation,
    /// Unique to this run of the process (rule R20).
    run: u64,
    seed: u64,
    path: PathBuf,
}

impl Machines {
    fn new(server: ServerId, directory: &DataDir) -> Result<Self, StartError> {
        let random = || {
            directory::random().map_err(|error| StartError::DataDir {
                path: PathBuf::from("/dev/urandom"),
                reason: error.to_string(),
            })
        };
        Ok(Self {
            server,
            incarnation: directory.incarnation(),
            run: random()?,
            seed: random()?,
            path: directory.path().to_owned(),
        })
    }

    fn consensus(
        &self,
        recovered: RecoveredLog,
        bootstrap: Bytes,
    ) -> Result<Consensus, StartError> {
        let config = self.consensus_config();
        let now = clock::now().tick;
        let consensus = Consensus::start(config, recovered, bootstrap, self.seed, now);
        consensus.map_err(|error| StartError::Damaged {
            path: self.path.clone(),
            reason: error.to_string(),
        })
    }

    fn consensus_config(&self) -> ConsensusConfig {
        ConsensusConfig::new(self.server, self.incarnation, self.run)
    }

    fn execution(&self, state: State, reports_changes: bool, buffers: &Buffers) -> Execution {
        let config = ExecutionConfig {
            read_bytes_max: buffers.bytes_max() / 4,
            watch_bytes_max: buffers.watch_bytes_max(),
            reports_changes,
            ..ExecutionConfig::new(self.server, self.run)
        };
        Execution::new(config, state, clock::now())
    }
}

/// Everything that the network thread needs.
struct NetworkParts {
    own: LocalServer,
    bootstrap: Bytes,
    problems: Problems,
    founder: Founder,
    state_limit: StateLimit,
    buffers: Buffers,
    reset_keys: ResetKeys,
    first_servers: Servers,
    servers_file: ServersFile,
    consensus: Consensus,
    election_timeout_ms: u64,
    outputs: mpsc::Receiver<TurnOutput>,
    inputs: mpsc::UnboundedReceiver<ConsensusInput>,
    log: LogLink,
    state: StateAccess,
    tls: Tls,
    archive: Option<LogFeed>,
    last_backup: LastBackup,
    checkpoints: CheckpointQueue,
    queue: ExecutionQueue,
    view: Arc<ExecutionView>,
    space: Arc<LogSpace>,
    stop: oneshot::Receiver<()>,
    fatal: Fatal,
}

/// Creates the runtime of one thread.
fn runtime(what: &'static str) -> Result<tokio::runtime::Runtime, StartError> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|source| StartError::Thread { what, source })
}

/// Runs the loop of a thread until it ends.
///
/// As a task, the loop runs right after the ones that wake it. For the future in `block_on`, the
/// runtime would first poll the sockets again.
fn run_as_task(runtime: &tokio::runtime::Runtime, body: impl Future<Output = ()> + Send + 'static) {
    if let Err(panic) = runtime.block_on(runtime.spawn(body)) {
        std::panic::resume_unwind(panic.into_panic());
    }
}

fn build_network(
    identity: &Identity,
    (peer_socket, client_socket): (UdpSocket, UdpSocket),
    parts: NetworkParts,
) -> Result<Network, StartError> {
    let runtime = runtime("network")?;
    let entered = runtime.enter();
    let peer_socket = Arc::new(PeerSocket::new(peer_socket).map_err(EndpointError::from)?);
    let client_socket = quinn::TokioRuntime.wrap_udp_socket(client_socket);
    let peer_endpoint = transport::endpoint(
        peer_socket.clone(),
        &parts.reset_keys,
        identity.peer_server()?,
        Protocol::Peer,
    )?;
    let dial_config = transport::dialler(identity.peer_client()?)?;
    let dial_config = Arc::new(Mutex::new(dial_config));
    let client_endpoint = transport::endpoint(
        client_socket.map_err(EndpointError::from)?,
        &parts.reset_keys,
        identity.client_server()?,
        Protocol::Client,
    )?;
    drop(entered);

    let (events_in, events) = mpsc::channel(EVENTS_MAX);
    let own = parts.own;
    let greeting = Greeting::new(own.cluster, own.server);
    let sink = SnapshotSink {
        cluster: own.cluster,
        checkpoints: parts.checkpoints.clone(),
        events: events_in.clone(),
    };
    let own_certificate = OwnCertificate {
        files: Mutex::new(parts.tls.clone()),
        server: own.server,
        protocol: identity.protocol,
    };
    let certificates = Certificates {
        files: parts.tls,
        server: own.server,
        protocol: identity.protocol,
        used: identity.modified,
        expiry: identity.expiry(),
        problems: parts.problems.clone(),
        peers: peer_endpoint.clone(),
        clients: client_endpoint.clone(),
        dial_config: dial_config.clone(),
    };
    let peers_context = PeersContext::new(
        own.clone(),
        dial_config,
        events_in.clone(),
        sink,
        parts.fatal.clone(),
        parts.problems.clone(),
    );
    let thread = NetworkThread {
        bootstrap: parts.bootstrap,
        problems: parts.problems,
        first_servers: parts.first_servers,
        servers_file: parts.servers_file,
        election_timeout_ms: parts.election_timeout_ms,
        consensus: parts.consensus,
        founder: parts.founder,
        state_limit: parts.state_limit,
        peer_socket,
        peer_endpoint,
        client_endpoint,
        certificates: Some(certificates),
        peers_context,
        clients_context: ClientsContext::new(
            events_in.clone(),
            parts.queue.clone(),
            greeting,
            own_certificate,
            parts.buffers,
            parts.fatal.clone(),
        ),
        events,
        outputs: parts.outputs,
        inputs: parts.inputs,
        log: parts.log,
        snapshots: Snapshots {
            own: own.clone(),
            state: parts.state,
            checkpoints: parts.checkpoints,
            events: events_in,
            fatal: parts.fatal.clone(),
            turn: Arc::default(),
        },
        archive: parts.archive,
        last_backup: parts.last_backup,
        queue: parts.queue,
        view: parts.view,
        space: parts.space,
        stop: parts.stop,
        fatal: parts.fatal,
        own,
    };
    Ok(Network { runtime, thread })
}

struct Network {
    runtime: tokio::runtime::Runtime,
    thread: NetworkThread,
}

impl Network {
    fn run(self) {
        run_as_task(&self.runtime, self.thread.run());
        // Does not wait for pending name look-ups, which run on the runtime's helper threads.
        self.runtime.shutdown_background();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end_of(body: fn()) -> Option<RunError> {
        let fatal = Fatal::default();
        let thread = spawn("log", STACK_BYTES, &fatal, body).expect("a thread");
        let _ = thread.join();
        fatal.take()
    }

    /// A server runs with all of its threads, or not at all.
    #[test]
    fn an_unexpected_end_of_a_thread_stops_the_server() {
        assert!(matches!(
            end_of(|| {}),
            Some(RunError::Ended { thread: "log" })
        ));
        assert!(matches!(
            end_of(|| panic!("for the test")),
            Some(RunError::Panicked { thread: "log" })
        ));
    }
}
