//! A cluster of server processes, with its files in a temporary directory.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use rustix::process::{Resource, getrlimit, setrlimit};
use serde::Deserialize;
use serde_json::Value;
use tempfile::TempDir;

use crate::{Cli, Process, Ran, Signal, program, wait_until};

/// The smallest size of log segments, since zeroing larger ones takes longer.
const SEGMENT_BYTES: &str = "8388608";

/// A cluster. Its servers are killed and its files deleted when it is dropped.
#[derive(Debug)]
pub struct Cluster {
    folder: TempDir,
    servers: Vec<Server>,
    has_monitors: bool,
}

#[derive(Debug)]
struct Server {
    id: u64,
    address: Address,
    environment: Vec<(&'static str, PathBuf)>,
    process: Option<Process>,
}

/// The addresses of a server: a host, and its ports for other servers and for clients. The command
/// line writes them as `HOST:PEER/CLIENT`.
#[derive(Clone, Copy, Debug)]
pub struct Address {
    pub host: IpAddr,
    /// The name of the host, if the cluster uses one.
    pub name: Option<&'static str>,
    pub peer: u16,
    pub client: u16,
}

impl Address {
    /// Free ports on loopback.
    #[must_use]
    pub fn free() -> Self {
        match free_ports(2)[..] {
            [peer, client] => Self {
                host: Ipv4Addr::LOCALHOST.into(),
                name: None,
                peer,
                client,
            },
            _ => panic!("two ports"),
        }
    }

    fn at(self, port: u16) -> String {
        let host = self.name.map_or(self.host.to_string(), str::to_owned);
        format!("{host}:{port}")
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.at(self.peer), self.client)
    }
}

/// The status of one server, from `folkmoot cluster status`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Status {
    pub server: u64,
    /// `leader`, `follower` or `candidate`.
    pub role: String,
    pub term: u64,
    pub applied_zxid: u64,
    /// The hash of the state at `applied_zxid`.
    pub state_hash: String,
}

impl Cluster {
    /// Starts a cluster with small log segments in a temporary directory, and waits until it has a
    /// leader and all servers are reachable.
    #[must_use]
    pub fn start(servers: usize) -> Self {
        Self::init(servers).start_all()
    }

    /// Creates the files of such a cluster. Starts no server.
    #[must_use]
    pub fn init(servers: usize) -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        Self::init_in(folder, servers, &["--segment-bytes", SEGMENT_BYTES])
    }

    /// Runs `folkmoot init` with free ports and these options. Starts no server.
    #[must_use]
    pub fn init_in(folder: TempDir, servers: usize, options: &[&str]) -> Self {
        Self::init_at(folder, &loopback(servers), options)
    }

    /// Like [`Cluster::init_in`], with the addresses of servers 1, 2 and so on.
    #[must_use]
    pub fn init_at(folder: TempDir, addresses: &[Address], options: &[&str]) -> Self {
        Self::create_at(folder, addresses, &[&["init"], options].concat())
    }

    /// Runs `folkmoot restore` with free ports. Starts no server.
    #[must_use]
    pub fn restore_in(folder: TempDir, servers: usize, backup: &str) -> Self {
        Self::restore_with(folder, servers, backup, &[])
    }

    /// Like [`Cluster::restore_in`], with further options.
    #[must_use]
    pub fn restore_with(folder: TempDir, servers: usize, backup: &str, options: &[&str]) -> Self {
        let command = [&["restore", backup], options].concat();
        Self::create_at(folder, &loopback(servers), &command)
    }

    /// Runs `init` or `restore` with its options, for servers at these addresses. Starts no server.
    #[must_use]
    pub fn create_at(folder: TempDir, addresses: &[Address], command: &[&str]) -> Self {
        raise_file_limit();
        let servers = (1..).zip(addresses.iter().copied());
        let listing: Vec<_> = servers
            .clone()
            .map(|(id, address)| format!("{id}={address}"))
            .collect();
        let listing = listing.join(",");
        let options = ["--servers", &listing, "--out", "cluster"];
        Cli::at_home(folder.path()).run_ok(&[command, &options].concat());
        let servers = servers.map(|(id, address)| Server {
            id,
            address,
            environment: Vec::new(),
            process: None,
        });
        Self {
            servers: servers.collect(),
            has_monitors: false,
            folder,
        }
    }

    /// Makes all servers serve ZooKeeper's clients from their next start on. Returns the addresses.
    #[must_use]
    pub fn serve_zookeeper(&mut self) -> Vec<String> {
        let ports = free_ports(self.servers.len()).into_iter();
        let addresses = self.servers.iter().zip(ports).map(|(server, port)| {
            let address = format!("127.0.0.1:{port}");
            let file = self.server_folder(server.id).join("server.toml");
            let text = std::fs::read_to_string(&file).expect("the configuration");
            let text = format!("{text}\n[zookeeper]\nlisten = {address:?}\n");
            std::fs::write(&file, text).expect("the configuration");
            address
        });
        addresses.collect()
    }

    /// Makes all servers serve plain HTTP from their next start on, at the number of their client
    /// port. `keys` are further lines of the section.
    pub fn serve_http(&self, keys: &str) {
        for Server { id, address, .. } in &self.servers {
            let section = format!("listen = '127.0.0.1:{}'\n{keys}", address.client);
            let section: toml::Table = toml::from_str(&section).expect("TOML");
            self.configure(*id, |config| {
                _ = config.insert("http".into(), section.into())
            });
        }
    }

    /// The address of a server's plain HTTP, without a slash at its end.
    #[must_use]
    pub fn url(&self, id: u64) -> String {
        format!("http://{}", self.endpoint(id))
    }

    /// Makes all servers, also those that join later, serve metrics with names from their next start
    /// on. Returns the addresses.
    pub fn serve_monitor(&mut self) -> Vec<String> {
        self.has_monitors = true;
        let ids = self.servers.iter().map(|server| server.id);
        ids.map(|id| self.add_monitor(id)).collect()
    }

    fn add_monitor(&self, id: u64) -> String {
        let address = self.monitor(id);
        let listen = address.as_str();
        let table = toml::toml! { names = true listen = listen };
        self.configure(id, |config| {
            drop(config.insert("monitor".to_owned(), table.into()))
        });
        address
    }

    /// The address of a server's monitor: that for its peers, on TCP.
    #[must_use]
    pub fn monitor(&self, id: u64) -> String {
        let server = self.servers.iter().find(|server| server.id == id);
        let address = server.expect("a server of this cluster").address;
        std::net::SocketAddr::new(address.host, address.peer).to_string()
    }

    /// Starts all servers, and waits until there is a leader and all servers are reachable.
    #[must_use]
    pub fn start_all(mut self) -> Self {
        for id in 1..=self.servers.len() as u64 {
            self.start_server(id);
        }
        self.leader_of(self.servers.len());
        self
    }

    /// Removes the feature level from the bootstrap files, before the first start. The cluster then
    /// begins at the first level, like one that an earlier release has created.
    #[must_use]
    pub fn created_by_earlier_release(self) -> Self {
        let folders = self.servers.iter().map(|one| self.server_folder(one.id));
        let files = folders.chain([self.folder()]);
        let files = files.map(|folder| folder.join("bootstrap.json"));
        for file in files.filter(|file| file.exists()) {
            let bytes = std::fs::read(&file).expect("a bootstrap file");
            let mut keys: serde_json::Map<_, _> = serde_json::from_slice(&bytes).expect("JSON");
            keys.remove("feature_level").expect("a feature level");
            std::fs::write(&file, Value::from(keys).to_string()).expect("a writable file");
        }
        self
    }

    /// The directory that `init` created.
    #[must_use]
    pub fn folder(&self) -> PathBuf {
        self.folder.path().join("cluster")
    }

    /// The directory with the configuration of a server.
    #[must_use]
    pub fn server_folder(&self, id: u64) -> PathBuf {
        self.folder().join(format!("server-{id}"))
    }

    /// The data directory of a server.
    #[must_use]
    pub fn data(&self, id: u64) -> PathBuf {
        self.server_folder(id).join("data")
    }

    /// A client of this cluster.
    #[must_use]
    pub fn cli(&self) -> Cli {
        Cli::at_home(self.folder.path())
            .with("FOLKMOOT_CONTEXT", self.folder().join("context.toml"))
    }

    /// A client that first connects to the given server, and learns the others from it.
    #[must_use]
    pub fn cli_of(&self, id: u64) -> Cli {
        self.cli().with("FOLKMOOT_ENDPOINTS", self.endpoint(id))
    }

    /// The client address of a server.
    #[must_use]
    pub fn endpoint(&self, id: u64) -> String {
        let server = self.servers.iter().find(|server| server.id == id);
        let address = server.expect("a server of this cluster").address;
        address.at(address.client)
    }

    /// Starts a server that is not running, and waits until it serves clients.
    pub fn start_server(&mut self, id: u64) {
        // The only server of a new cluster would wait for servers that may have joined it earlier.
        match self.servers.len() == 1 && !self.data(id).exists() {
            true => self.start_server_with(id, &["--never-started", &id.to_string()]),
            false => self.start_server_with(id, &[]),
        }
    }

    /// Like [`Cluster::start_server`], with further options.
    pub fn start_server_with(&mut self, id: u64, options: &[&str]) {
        let process = server_with(&self.config(id), options, &self.server_mut(id).environment);
        self.adopt(id, process);
    }

    /// Sets the environment variables that [`Cluster::start_server`] gives a server.
    pub fn set_environment(&mut self, id: u64, variables: Vec<(&'static str, PathBuf)>) {
        self.server_mut(id).environment = variables;
    }

    /// Waits until a process serves clients, and makes it the process of this server.
    pub fn adopt(&mut self, id: u64, process: Process) {
        process.note("a server that serves clients", |line| {
            line.contains("serves clients")
        });
        self.server_mut(id).process = Some(process);
    }

    /// Like [`Cluster::start_server`], after a shell has run `script`, which can set limits or
    /// redirect the log. `wrapper` is the beginning of the shell's command line.
    pub fn start_server_after(&mut self, id: u64, wrapper: &[&str], script: &str) {
        let script = format!("set -e; {script}; exec \"$0\" server --config server.toml");
        let words = [wrapper, &["sh", "-c", &script]].concat();
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).arg(program("folkmoot"));
        let process = Process::start(command.current_dir(self.server_folder(id)));
        self.server_mut(id).process = Some(process);
        self.wait_for("the new process", |statuses| {
            statuses.iter().find(|status| status.server == id).map(drop)
        });
    }

    /// The file `server.toml` of a server.
    #[must_use]
    pub fn config(&self, id: u64) -> PathBuf {
        self.server_folder(id).join("server.toml")
    }

    /// Waits until a server reports a problem that is present, or one that has ended. Returns its
    /// message.
    pub fn wait_for_problem(&self, id: u64, code: &str, is_present: bool) -> String {
        let find = || {
            let lines = self.status_lines();
            let own = lines.iter().find(|line| line["server"] == id)?;
            let mut problems = own["problems"].as_array()?.iter();
            let found = problems
                .find(|problem| problem["code"] == code && problem["present"] == is_present)?;
            found["message"].as_str().map(str::to_owned)
        };
        wait_until(code, find, || self.status().to_string())
    }

    /// Adds a server with this command, starts it, and returns its id.
    pub fn add_server(&mut self, command: &[&str]) -> u64 {
        let id = self.join_server(command, Address::free());
        self.start_server(id);
        id
    }

    /// Adds a server at `address` with this command, and returns its id. Does not start it.
    pub fn join_server(&mut self, command: &[&str], address: Address) -> u64 {
        let file = self.folder().join(format!("{}.join", address.client));
        let file = file.to_string_lossy();
        let segments = ["--segment-bytes", SEGMENT_BYTES];
        let to = address.to_string();
        let add = [command, &[&to, "--out", &file], &segments].concat();
        let added = self.cli().ask(&add);
        let id = added["server"].as_u64().expect("the id of a server");
        let folder = self.server_folder(id);
        let folder = folder.to_string_lossy();
        self.cli()
            .run_ok(&["join", &file, "--directory", &folder, "--only-files"]);
        self.servers.push(Server {
            id,
            address,
            environment: Vec::new(),
            process: None,
        });
        if self.has_monitors {
            self.add_monitor(id);
        }
        id
    }

    /// Changes the addresses of a running server, and restarts it with them.
    pub fn move_server(&mut self, id: u64) {
        let to = Address::free();
        self.cli()
            .run_ok(&["cluster", "move", &id.to_string(), &to.to_string()]);
        let _ = self.stop(id).succeeded();
        self.set_address(id, to);
        self.start_server(id);
    }

    /// Changes the addresses in a server's configuration, but not those that the cluster has recorded.
    pub fn set_address(&mut self, id: u64, to: Address) {
        self.configure(id, |config| {
            for (listener, port) in [("peer", to.peer), ("client", to.client)] {
                let address = toml::Value::from(to.at(port));
                for key in ["listen", "advertise"] {
                    config[listener][key] = address.clone();
                }
            }
        });
        self.server_mut(id).address = to;
        if self.has_monitors {
            self.add_monitor(id);
        }
    }

    /// Changes `server.toml` of a server.
    pub fn configure(&self, id: u64, change: impl FnOnce(&mut toml::Table)) {
        let file = self.config(id);
        let text = std::fs::read_to_string(&file).expect("the configuration");
        let mut config: toml::Table = toml::from_str(&text).expect("TOML");
        change(&mut config);
        std::fs::write(&file, config.to_string()).expect("the configuration");
    }

    /// Runs a server that is expected to fail.
    #[must_use]
    pub fn run_server(&self, id: u64) -> Process {
        server(&self.config(id))
    }

    /// Kills a server with SIGKILL.
    pub fn kill(&mut self, id: u64) -> Ran {
        let process = self.server_mut(id).process.take();
        process.expect("the server is running").kill()
    }

    /// Stops a server with SIGTERM.
    #[must_use]
    pub fn stop(&mut self, id: u64) -> Ran {
        self.process(id).signal(Signal::TERM);
        self.ended(id)
    }

    /// Waits until a server ends by itself.
    #[must_use]
    pub fn ended(&mut self, id: u64) -> Ran {
        let process = self.server_mut(id).process.take();
        process.expect("the server is running").end()
    }

    /// The process of a running server.
    #[must_use]
    pub fn process(&mut self, id: u64) -> &mut Process {
        let process = self.server_mut(id).process.as_mut();
        process.expect("the server is running")
    }

    /// The servers that were started, and not stopped since.
    #[must_use]
    pub fn running(&self) -> Vec<u64> {
        let running = self.servers.iter().filter(|it| it.process.is_some());
        running.map(|server| server.id).collect()
    }

    /// The status of each reachable server.
    #[must_use]
    pub fn statuses(&self) -> Vec<Status> {
        let lines = self.status_lines().into_iter();
        lines.flat_map(Status::deserialize).collect()
    }

    fn status_lines(&self) -> Vec<Value> {
        serde_json::from_str(&self.status().stdout).unwrap_or_default()
    }

    fn status(&self) -> Ran {
        // Do not wait long for killed servers: on loopback, a second is plenty. Without a leader,
        // the command prints the statuses and then fails.
        self.cli().run(&["cluster", "status", "--timeout", "1"])
    }

    /// Requests the status repeatedly until `look` returns a result.
    pub fn wait_for<T>(&self, what: &str, look: impl Fn(&[Status]) -> Option<T>) -> T {
        wait_until(
            what,
            || look(&self.statuses()),
            || format!("last seen: {:#?}", self.statuses()),
        )
    }

    /// Waits for a leader, and returns it.
    pub fn leader(&self) -> u64 {
        self.leader_of(1)
    }

    /// Waits until there is a leader and this number of servers is reachable. Returns the leader.
    pub fn leader_of(&self, servers: usize) -> u64 {
        self.wait_for("a leader", |statuses| {
            // A deposed leader reports its role until it receives the later term.
            let leaders = statuses.iter().filter(|status| status.role == "leader");
            let leader = leaders.max_by_key(|status| status.term)?;
            (statuses.len() >= servers).then_some(leader.server)
        })
    }

    /// Waits until the leader has exactly these voters.
    pub fn wait_for_voters(&self, voters: &[u64]) {
        let find = || {
            let lines = self.status_lines();
            let leader = lines.iter().find(|line| line["role"] == "leader")?;
            let members = leader["members"].as_array()?.iter();
            let found: Vec<_> = members
                .filter(|member| member["role"] == "voter")
                .filter_map(|member| member["server"].as_u64())
                .collect();
            (found == voters).then_some(())
        };
        wait_until("the voters", find, || self.status().to_string());
    }

    /// Waits until all running servers have the same zxid and state hash, and returns these.
    pub fn wait_for_agreement(&self) -> (u64, String) {
        let count = self.running().len();
        self.wait_for("agreement of all servers", |statuses| {
            let first = statuses.first()?;
            let equal = statuses.iter().all(|status| {
                (status.applied_zxid, &status.state_hash) == (first.applied_zxid, &first.state_hash)
            });
            (statuses.len() == count && equal)
                .then(|| (first.applied_zxid, first.state_hash.clone()))
        })
    }

    /// Prints the logs of the running servers.
    pub fn print_logs(&self) {
        for server in &self.servers {
            if let Some(process) = &server.process {
                eprintln!("--- server {}\n{}---", server.id, process.stderr());
            }
        }
    }

    fn server_mut(&mut self, id: u64) -> &mut Server {
        let server = self.servers.iter_mut().find(|server| server.id == id);
        server.expect("a server of this cluster")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return self.print_logs();
        }
        // A server survives most panics, so that the test itself may not notice one.
        for process in self.servers.iter().flat_map(|server| &server.process) {
            let log = process.stderr();
            let bug = bug_in(&log);
            assert!(bug.is_none(), "a server has met a bug: {bug:?}");
        }
    }
}

/// Returns the first line of a server's log that shows a bug which no test has planted. The panic of a
/// plugin names no thread, and does not count.
#[must_use]
pub fn bug_in(log: &str) -> Option<&str> {
    log.lines()
        .filter(|line| line.contains("' panicked at") || line.contains("a recount gives"))
        .find(|line| !line.contains("a planted bug"))
}

/// Runs `folkmoot server` with the given configuration.
#[must_use]
pub fn server(config: &Path) -> Process {
    server_with(config, &[], &[])
}

fn server_with(config: &Path, options: &[&str], variables: &[(&'static str, PathBuf)]) -> Process {
    let home = config.parent().expect("the configuration is a file");
    let config = config.to_string_lossy();
    let cli = variables
        .iter()
        .fold(Cli::at_home(home), |cli, (name, value)| {
            cli.with(name, value)
        });
    cli.start(&[&["server", "--config", &config], options].concat())
}

/// Under `cargo test`, all tests share one process, and the usual soft limit of 1024 descriptors.
fn raise_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(u64::MAX).min(65_536);
    limit.current = limit.current.map(|current| current.max(wanted));
    setrlimit(Resource::Nofile, limit).expect("a soft limit within the hard one");
}

/// Returns addresses for servers on loopback.
fn loopback(servers: usize) -> Vec<Address> {
    (0..servers).map(|_| Address::free()).collect()
}

/// Returns free ports for UDP and TCP on loopback, each only once in this process. They are below
/// the ephemeral ports, so that the system does not assign the port of a killed server to another
/// process.
#[must_use]
pub fn free_ports(count: usize) -> Vec<u16> {
    static RESERVED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut reserved = RESERVED.lock().expect("no earlier panic");
    let next = || loop {
        let Some(port) = reserved.next() else {
            *reserved = reserve_ports();
            continue;
        };
        let address = (Ipv4Addr::LOCALHOST, port);
        if UdpSocket::bind(address).is_ok() && TcpListener::bind(address).is_ok() {
            return port;
        }
    };
    std::iter::repeat_with(next).take(count).collect()
}

/// Reserves a block of ports until this process ends, so that no test in another process takes the
/// port of a stopped server. The name of an abstract socket is the lock.
fn reserve_ports() -> Range<u16> {
    const BLOCK: u16 = 32;
    let is_reserved = |first: &u16| {
        let name = SocketAddr::from_abstract_name(format!("folkmoot-test-ports-{first}"));
        let lock = name.and_then(|name| UnixListener::bind_addr(&name));
        lock.map(std::mem::forget).is_ok()
    };
    // Clients of an earlier test can outlive it for a moment, so each process begins elsewhere.
    let blocks = (10_000..30_000).step_by(BLOCK.into());
    let skipped = std::process::id() as usize % blocks.len();
    let mut blocks = blocks.clone().skip(skipped).chain(blocks);
    let first = blocks.find(is_reserved).expect("a free block of ports");
    first..first + BLOCK
}
