//! Starts, runs and stops a server.

use std::future::Future;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use bytes::Bytes;
use folkmoot_core::state::FEATURE_LEVEL;
use folkmoot_host::Compiler;
use folkmoot_proto::ServerId;
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::servers::{ServerRecord, Servers};
use tokio::sync::oneshot;

use crate::config::{Endpoint, ServerConfig};
use crate::data::{self, directory, servers_file};
use crate::error::{RunError, StartError};
use crate::fatal::Fatal;
use crate::listeners::quic::Entrance;
use crate::listeners::zookeeper;
use crate::metrics::Metrics;
use crate::problems::Problems;
use crate::threads::{self, Parts, Sockets, Threads};
use crate::tls::Identity;
use crate::{host, tls, transport};

/// The maximum time for stopping. A thread that takes longer hangs.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Options of the process that runs the server, in addition to the configuration file.
#[derive(Debug, Default)]
pub struct ServerOptions {
    /// A bound socket for peers, to use instead of the configured address.
    pub peer_socket: Option<UdpSocket>,
    /// A bound socket for clients, to use instead of the configured address.
    pub client_socket: Option<UdpSocket>,
    pub checkpoint: CheckpointPolicy,
    /// The servers of a new cluster that have never started, and that need not be there for its
    /// first start. The only server of a new cluster can name itself, and then serves at once.
    pub never_started: Vec<ServerId>,
    /// The way to compile components. By default, they are compiled in this process, which can use
    /// gigabytes of memory for seconds; a production server should use a child process.
    pub compiler: Option<Compiler>,
    /// The failures in the server's status. The process can add its own, such as those of its log.
    pub problems: Problems,
    /// The metrics to update. Without them, the server measures nothing.
    pub metrics: Option<Metrics>,
    /// The commit from which the program was built, for the status and the log.
    pub commit: Option<&'static str>,
}

/// The conditions for a checkpoint. One is taken as soon as any of them is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointPolicy {
    /// Bytes of log on disk since the last checkpoint, including those from before a restart.
    pub log_bytes: u64,
    /// Bytes of changed state since the last checkpoint.
    pub dirty_bytes: u64,
    /// Time since the last checkpoint or the start, if the state has changed.
    pub interval: Duration,
}

impl Default for CheckpointPolicy {
    /// With these values, a restart reads at most 64 MiB of log, which takes about a second.
    fn default() -> Self {
        Self {
            log_bytes: 64 * 1024 * 1024,
            dirty_bytes: 4 * 1024 * 1024,
            interval: Duration::from_secs(60),
        }
    }
}

impl CheckpointPolicy {
    /// Returns this policy with a lower limit for changed state. A checkpoint then fits into the
    /// reserved space, together with the changes that follow until it is taken.
    pub(crate) fn within(mut self, reserved_bytes: u64) -> Self {
        self.dirty_bytes = self.dirty_bytes.min(reserved_bytes / 4);
        self
    }
}

/// A started server. Its sockets are bound, and its data is loaded.
///
/// ```no_run
/// use folkmoot_server::{Server, ServerConfig, ServerOptions};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let config = ServerConfig::from_file("server.toml".as_ref())?;
/// let server = Server::start(config, ServerOptions::default())?;
/// println!("clients: {}", server.client_address());
/// server
///     .run(async {
///         let _ = tokio::signal::ctrl_c().await;
///     })
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Server {
    server: ServerId,
    peer_address: SocketAddr,
    client_address: SocketAddr,
    stop: Stop,
    threads: Threads,
    fatal: Fatal,
}

/// Stops the threads when it is dropped.
#[derive(Debug)]
struct Stop {
    fatal: Fatal,
    _network: oneshot::Sender<()>,
}

impl Drop for Stop {
    fn drop(&mut self) {
        self.fatal.stop();
    }
}

impl Server {
    /// Checks the configuration, binds the sockets and loads the data. Blocks until the data is
    /// loaded.
    ///
    /// # Errors
    ///
    /// Returns the reason, and what to do about it. The data is unchanged.
    pub fn start(config: ServerConfig, mut options: ServerOptions) -> Result<Self, StartError> {
        tracing::info!(
            server = %config.id,
            protocol = %config.newest_protocol(),
            feature_level = FEATURE_LEVEL,
            commit = options.commit,
            "starting Folkmoot {}",
            env!("CARGO_PKG_VERSION")
        );
        host::raise_files_max();
        directory::check_usable(&config.data)?;
        let (bootstrap_bytes, bootstrap) = read_bootstrap(&config)?;
        tls::finish_replacing(&config.tls)?;
        let identity = Identity::load(&config.tls, config.id, config.newest_protocol())?;
        let (peer, peer_address) = listen("peer", &config.peer, options.peer_socket.take())?;
        let client = options.client_socket.take();
        let (client, client_address) = listen("client", &config.client, client)?;
        let zookeeper = zookeeper::bind(config.zookeeper.clone())?;
        let sockets = Sockets {
            peer,
            client,
            // The last one, so that it yields its port to a listener that is configured there.
            tcp: transport::tcp::bind(&config, client_address),
            zookeeper,
        };
        let (data, loaded) = data::open(&config, &bootstrap, &bootstrap_bytes)?;
        let (stop, stopped) = oneshot::channel();
        let (server, fatal) = (config.id, Fatal::default());
        let parts = Parts {
            config,
            options,
            identity,
            data,
            fatal: fatal.clone(),
        };
        let threads = threads::start(parts, sockets, loaded, stopped)?;
        Ok(Self {
            server,
            peer_address,
            client_address,
            stop: Stop {
                fatal: fatal.clone(),
                _network: stop,
            },
            threads,
            fatal,
        })
    }

    #[must_use]
    pub fn server(&self) -> ServerId {
        self.server
    }

    /// Returns the address on which the server listens for other servers.
    #[must_use]
    pub fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    /// Returns the address on which the server listens for clients.
    #[must_use]
    pub fn client_address(&self) -> SocketAddr {
        self.client_address
    }

    /// Returns the entrance for further listeners in this process.
    #[must_use]
    pub fn entrance(&self) -> Entrance {
        self.threads.entrance.clone()
    }

    /// Serves until `shutdown` is ready. A leader then transfers its leadership, clients are
    /// notified, and connections and files are closed. Dropping the server does the same in the
    /// background.
    ///
    /// # Errors
    ///
    /// Returns the reason if the server stopped by itself. The process should then exit with a code
    /// other than 0.
    pub async fn run(self, shutdown: impl Future<Output = ()>) -> Result<(), RunError> {
        tokio::select! {
            () = shutdown => tracing::info!(server = %self.server, "stopping"),
            () = self.fatal.reported() => {}
        }
        drop(self.stop);
        let threads = self.threads;
        let refusal = self.fatal.lasting_reason();
        let joined = tokio::task::spawn_blocking(move || {
            if let Some(reason) = refusal {
                threads.directory.refuse(&reason);
            }
            threads.join();
        });
        // A disk that hangs must not keep the process from ending.
        let ended = tokio::time::timeout(STOP_TIMEOUT, joined).await.is_ok();
        match self.fatal.take() {
            Some(reason) => Err(reason),
            None if ended => Ok(()),
            None => Err(RunError::Stuck),
        }
    }
}

/// Reads the bootstrap file, and checks that the configuration agrees with it. Returns its bytes
/// and its content.
pub(crate) fn read_bootstrap(config: &ServerConfig) -> Result<(Bytes, Bootstrap), StartError> {
    let path = &config.bootstrap;
    let bytes = config
        .read_bootstrap()
        .map_err(|source| StartError::BootstrapUnreadable {
            path: path.clone(),
            source,
        })?;
    let bootstrap = Bootstrap::from_bytes(&bytes);
    let bootstrap = bootstrap.and_then(|file| file.supported_level().map(|_| file));
    let bootstrap = bootstrap.map_err(|source| StartError::Bootstrap {
        path: path.clone(),
        source,
    })?;
    let servers = servers_file::read(path).unwrap_or_else(|| Servers::of_bootstrap(&bootstrap));
    let is_founder = bootstrap.voters().contains(&config.id);
    match servers.get(config.id) {
        Some(own) => check_advertised(config, own)?,
        None if is_founder => {}
        None => {
            return Err(StartError::UnknownServer {
                server: config.id,
                path: path.clone(),
            });
        }
    }
    Ok((bytes.into(), bootstrap))
}

/// Checks the advertised addresses. Peers and clients use those that the cluster knows (rule R45),
/// so a different one in the configuration would be misleading. It is an error at the first start;
/// later, an operator may have changed the cluster's address meanwhile.
fn check_advertised(config: &ServerConfig, own: &ServerRecord) -> Result<(), StartError> {
    for (what, configured, bootstrapped) in [
        ("peer", &config.peer.advertise, &own.peer_address),
        ("client", &config.client.advertise, &own.client_address),
    ] {
        if configured != bootstrapped && config.data.exists() {
            let (server, known) = (config.id, bootstrapped);
            tracing::warn!(
                %server, %configured, %known,
                "the cluster knows another address of this server for {what}s: unless it was changed \
                 already, run `folkmoot cluster move`"
            );
        } else if configured != bootstrapped {
            return Err(StartError::Advertised {
                what,
                server: config.id,
                configured: configured.clone(),
                bootstrapped: bootstrapped.clone(),
            });
        }
    }
    Ok(())
}

fn listen(
    what: &'static str,
    endpoint: &Endpoint,
    provided: Option<UdpSocket>,
) -> Result<(UdpSocket, SocketAddr), StartError> {
    let address = endpoint.listen;
    provided
        .map_or_else(|| transport::bind(address), Ok)
        .and_then(|socket| {
            let address = socket.local_addr()?;
            Ok((socket, address))
        })
        .map_err(|source| StartError::listening(what, address, source))
}
