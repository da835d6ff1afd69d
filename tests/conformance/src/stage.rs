//! The clusters, and what a case can do to them.

use std::collections::HashMap;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use folkmoot_client::{
    CallError, Client, ContextChoice, Digest, EndedSession, ErrorKind, NodeKind, ReadError,
    Session, SessionId, SessionInfo, Zxid,
};
use folkmoot_e2e::proxy::{Proxy, Transport};
use folkmoot_e2e::{Cluster, LOADING, Process, guest, wait_until};
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::clients::Program;
use crate::driver::{Driver, Id, Transcript, eventually};
use crate::starts::Start;
use crate::verdict::{Verdict, all, in_row, same};

/// A session timeout that no case reaches.
pub(crate) const LONG: Duration = Duration::from_secs(120);

/// The session timeout for cases in which a lease ends. They tell a right client from a wrong one by a
/// twentieth of it, which must be far longer than the delays of a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// The events that each of three servers keeps, so few that a case can exceed them.
pub(crate) const HISTORY_BYTES: usize = 64 * 1024;

/// Starts a cluster that serves QUIC and HTTPS at the same port numbers.
#[must_use]
pub fn start_cluster(servers: u64) -> Cluster {
    let cluster = Cluster::init(servers as usize);
    for id in 1..=servers {
        let listen = cluster.endpoint(id);
        let http = toml::toml! { tls.listen = listen };
        cluster.configure(id, |config| _ = config.insert("http".into(), http.into()));
        if servers > 1 {
            let file = cluster.server_folder(id).join("bootstrap.json");
            let text = std::fs::read(&file).expect("the bootstrap file");
            let mut bootstrap: Value = serde_json::from_slice(&text).expect("JSON");
            bootstrap["limits"]["watch_history_bytes_max"] = HISTORY_BYTES.into();
            std::fs::write(file, bootstrap.to_string()).expect("the bootstrap file");
        }
    }
    cluster.start_all()
}

/// Returns the command that opens a session.
pub(crate) fn open(timeout: Duration) -> Value {
    json!({"op": "open", "timeout_ms": timeout.as_millis()})
}

/// A cluster that cases share.
pub(crate) struct World {
    cluster: Mutex<Cluster>,
    folder: PathBuf,
    servers: Vec<SocketAddr>,
    /// The client with which cases prepare and judge. It passes no proxy.
    direct: Client,
    installed: Mutex<HashMap<&'static str, Digest>>,
    stages: AtomicU32,
    runtime: Handle,
    /// Ends the thread of the runtime when it is dropped.
    _running: oneshot::Sender<()>,
}

impl World {
    pub(crate) fn start(servers: u64) -> Self {
        let cluster = start_cluster(servers);
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().expect("a runtime");
        let (handle, (running, stopped)) = (runtime.handle().clone(), oneshot::channel());
        std::thread::spawn(move || runtime.block_on(stopped));
        let context = Some(cluster.folder().join("context.toml"));
        let config = ContextChoice {
            context,
            ..ContextChoice::default()
        }
        .resolve();
        let config = config.expect("the context").session_timeout(LONG);
        let connect = Client::connect(config.request_timeout(LOADING));
        let address = |id| cluster.endpoint(id).parse().expect("an address");
        Self {
            folder: cluster.folder(),
            servers: (1..=servers).map(address).collect(),
            direct: handle.block_on(connect).expect("a connection"),
            installed: Mutex::default(),
            stages: AtomicU32::new(0),
            runtime: handle,
            _running: running,
            cluster: Mutex::new(cluster),
        }
    }
}

/// One run of a case. A failure of the direct session panics, because it is no fault of the client.
pub(crate) struct Stage<'a> {
    world: &'a World,
    adapter: &'a Program,
    transport: Transport,
    /// A name that no other run has: that of its node, and of its group.
    pub(crate) name: String,
    pub(crate) direct: Session,
    pub(crate) transcript: Transcript,
    /// Siblings start their clients in turns. On a small machine, a burst of handshakes would time out.
    starting: Arc<Mutex<()>>,
    /// The turn of the case, until its first client has started.
    first_start: Arc<Mutex<Option<Start>>>,
}

impl<'a> Stage<'a> {
    /// Waits for the turn of a case, and returns its first stage.
    pub(crate) fn begin(world: &'a World, adapter: &'a Program, transport: Transport) -> Self {
        Self {
            first_start: Arc::new(Mutex::new(Some(Start::in_turn()))),
            ..Self::new(world, adapter, transport)
        }
    }

    fn new(world: &'a World, adapter: &'a Program, transport: Transport) -> Self {
        let session = world.runtime.block_on(world.direct.open_session());
        let this = Self {
            world,
            adapter,
            transport,
            name: format!("case-{}", world.stages.fetch_add(1, Ordering::Relaxed)),
            direct: session.expect("a session"),
            transcript: Transcript::new(),
            starting: Arc::default(),
            first_start: Arc::default(),
        };
        this.must(this.direct.create(&this.root(), "", NodeKind::PERSISTENT));
        this
    }

    /// Returns a stage with another name, for a second part of the same case.
    pub(crate) fn sibling(&self) -> Self {
        self.sibling_in(self.world)
    }

    fn sibling_in<'b>(&self, world: &'b World) -> Stage<'b>
    where
        'a: 'b,
    {
        Stage {
            transcript: self.transcript.clone(),
            starting: Arc::clone(&self.starting),
            first_start: Arc::clone(&self.first_start),
            ..Stage::new(world, self.adapter, self.transport)
        }
    }

    /// Runs `steps` on a cluster of their own, whose servers they can stop.
    pub(crate) fn apart(&self, steps: impl FnOnce(&Stage) -> Verdict) -> Verdict {
        let world = World::start(self.world.servers.len() as u64);
        steps(&self.sibling_in(&world))
    }

    /// Runs the rows of a table at the same time, each on a sibling of this stage.
    pub(crate) fn each<Row: Debug + Sync>(
        &self,
        rows: &[Row],
        run: impl Fn(&Stage, &Row) -> Verdict + Sync,
    ) -> Verdict {
        let run = |row| in_row(row, run(&self.sibling(), row));
        std::thread::scope(|scope| {
            let threads = Vec::from_iter(rows.iter().map(|row| scope.spawn(move || run(row))));
            all(threads.into_iter().map(|it| it.join().expect("no panic")))
        })
    }

    pub(crate) fn cluster_id(&self) -> String {
        self.must(self.world.direct.cluster_id()).to_string()
    }

    pub(crate) fn root(&self) -> String {
        format!("/{}", self.name)
    }

    pub(crate) fn path(&self, name: &str) -> String {
        format!("/{}/{name}", self.name)
    }

    /// Starts the client behind a proxy of its own, with a session that does not expire.
    pub(crate) fn client(&self) -> Verdict<Driver> {
        self.client_with(LONG)
    }

    pub(crate) fn client_with(&self, timeout: Duration) -> Verdict<Driver> {
        self.start(open(timeout), None)
    }

    /// Starts a client that can reach only this server.
    pub(crate) fn client_at(&self, server: u64, timeout: Duration) -> Verdict<Driver> {
        self.start(open(timeout), Some(server))
    }

    /// Starts a client with this command `open`, and perhaps with only one server in reach.
    pub(crate) fn start(&self, open: Value, only: Option<u64>) -> Verdict<Driver> {
        let _turn = self.starting.lock().unwrap_or_else(PoisonError::into_inner);
        let _start = self.count_start();
        let proxy = Proxy::start(&self.world.servers, self.transport);
        let servers = 1..=self.world.servers.len() as u64;
        proxy.refuse(servers.filter(|id| only.is_some_and(|only| only != *id)));
        let mut command = self.adapter.command(&self.world.folder, &proxy.endpoints());
        let process = Process::start_waiting(&mut command);
        Driver::open(process, proxy, self.transcript.clone(), open)
    }

    /// Starts a client with the credential in `files`: `client.key`, and unless that is a token, `client.pem`.
    pub(crate) fn client_as(&self, files: &Path) -> Verdict<Driver> {
        let _start = self.count_start();
        let proxy = Proxy::start(&self.world.servers, self.transport);
        let mut command = self.adapter.command(&self.world.folder, &proxy.endpoints());
        let certificate = files.join("client.pem");
        match certificate.exists() {
            true => command.env("FOLKMOOT_CERTIFICATE", certificate),
            false => command.env_remove("FOLKMOOT_CERTIFICATE"),
        };
        let process = Process::start_waiting(command.env("FOLKMOOT_KEY", files.join("client.key")));
        Driver::open(process, proxy, self.transcript.clone(), open(TIMEOUT))
    }

    fn count_start(&self) -> Start {
        let first = self.first_start.lock().expect("no earlier panic").take();
        first.unwrap_or_else(Start::now)
    }

    pub(crate) fn cluster(&self) -> MutexGuard<'_, Cluster> {
        self.world
            .cluster
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Kills a server, runs `steps` under a new leader, and starts the server again.
    pub(crate) fn without(&self, server: u64, steps: impl FnOnce() -> Verdict) -> Verdict {
        self.cluster().kill(server);
        self.must(self.direct.sync());
        let verdict = steps();
        self.cluster().start_server(server);
        verdict
    }

    pub(crate) fn run<F: Future>(&self, future: F) -> F::Output {
        self.world.runtime.block_on(future)
    }

    /// Runs a request of the direct session.
    #[track_caller]
    pub(crate) fn must<T, E: Debug>(&self, request: impl Future<Output = Result<T, E>>) -> T {
        self.run(request).expect("a request of the direct session")
    }

    /// Runs a request of the direct session that calls a plugin, and waits while the server rations the
    /// time for that. The calls of a debug build are slow enough to use it up.
    pub(crate) fn call<T, E: Into<CallError>>(&self, call: impl AsyncFn() -> Result<T, E>) -> T {
        let attempt = || match self.run(call()).map_err(Into::into) {
            Err(error) if error.kind() == ErrorKind::MountThrottled => None,
            result => Some(result.expect("a call of the direct session")),
        };
        wait_until("a call", attempt, String::new)
    }

    /// Reads the cluster's current state, also during a change of its leader.
    fn read<T>(&self, read: impl AsyncFn(&Session) -> Result<T, ReadError>) -> T {
        let session = self.direct.linearizable();
        let attempt = || match self.run(read(&session)) {
            Err(error) if error.is_retryable() => None,
            result => Some(result.expect("a read of the direct session")),
        };
        wait_until("a read", attempt, String::new)
    }

    /// Creates a node of this run, and returns its path.
    pub(crate) fn node(&self, name: &str, data: &str) -> String {
        let path = self.path(name);
        self.must(self.direct.create(&path, data, NodeKind::PERSISTENT));
        path
    }

    pub(crate) fn value(&self, path: &str) -> String {
        let node = self.read(async |session| session.get(path).await);
        String::from_utf8_lossy(&node.data).into_owned()
    }

    pub(crate) fn children(&self, path: &str) -> Vec<String> {
        self.read(async |session| session.children(path).await)
            .names
    }

    /// Returns the zxid that has created a node, if the node exists.
    pub(crate) fn created(&self, path: &str) -> Option<Zxid> {
        let stat = self.read(async |session| session.exists(path).await);
        stat.map(|stat| stat.czxid)
    }

    /// Returns the cluster's record of a client's session, unless that has ended.
    pub(crate) fn session_of(&self, client: &Driver) -> Option<SessionInfo> {
        self.read(async |session| session.session_info(client.session).await)
    }

    /// Returns the cluster's record of the end of a client's session, unless that is open.
    pub(crate) fn end_of(&self, client: &Driver) -> Option<EndedSession> {
        self.end_of_session(client.session)
    }

    pub(crate) fn end_of_session(&self, id: SessionId) -> Option<EndedSession> {
        self.read(async |session| session.ended_session(id).await)
    }

    /// Returns the session with which a member is in this run's group, if it is.
    pub(crate) fn member(&self, id: &str) -> Option<SessionId> {
        let path = format!("/folkmoot/groups/{}/live/{id}", self.name);
        let stat = self.read(async |session| session.exists(&path).await);
        stat.and_then(|stat| stat.ephemeral_owner)
    }

    /// Waits until the cluster has a waiting call of a client, and checks that the command has no reply.
    pub(crate) fn waits(&self, rule: &str, client: &mut Driver, command: Id) -> Verdict {
        eventually(rule, || {
            let waiting = self.session_of(client).filter(|session| session.waits > 0);
            same(rule, client.reply_so_far(command)?, None)?;
            Ok(waiting)
        })?;
        client.still_waits(rule, command)
    }

    /// Mounts a standard recipe for this run. Returns the path when the plugin is loaded.
    pub(crate) fn mount(&self, plugin: &'static str, configuration: &str) -> String {
        let digest = {
            let installed = self.world.installed.lock();
            let mut installed = installed.unwrap_or_else(PoisonError::into_inner);
            *installed.entry(plugin).or_insert_with(|| {
                let component = std::fs::read(guest(plugin)).expect("a component");
                self.must(self.direct.install(&component, plugin))
            })
        };
        let path = self.path(plugin);
        self.call(async || self.direct.mount(&path, digest, configuration).await);
        let rejected = self.run(self.direct.call(&path, "no-operation", "{}"));
        assert!(
            matches!(rejected, Err(CallError::Rejected { .. })),
            "{rejected:?}"
        );
        path
    }
}
