//! Starts, runs and stops a server.

use std::future::Future;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use folkmoot_core::state::FEATURE_LEVEL;
use folkmoot_proto::ServerId;
use tokio::sync::oneshot;

use crate::config::{Endpoint, ServerConfig};
use crate::data::{self, directory};
use crate::error::{RunError, StartError};
use crate::fatal::Fatal;
use crate::listeners::quic::Entrance;
use crate::listeners::zookeeper;
use crate::options::ServerOptions;
use crate::parts::Parts;
use crate::problems::ProblemKind;
use crate::threads::{self, Sockets, Threads};
use crate::tls::{self, Identity};
use crate::{host, transport};

/// The maximum time for stopping. A thread that takes longer hangs.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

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
        let mistakes = Some(config.mistakes.join("; ")).filter(|text| !text.is_empty());
        options.problems.update(ProblemKind::Setting, mistakes);
        host::raise_files_max();
        directory::check_usable(&config.data)?;
        let (bootstrap_bytes, bootstrap) = data::bootstrap::read(&config)?;
        tls::finish_replacing(&config.tls)?;
        let identity = Identity::load(&config.tls, config.id, config.newest_protocol())?;
        let (peer, peer_address) = listen("peer", &config.peer, options.peer_socket.take())?;
        let client = options.client_socket.take();
        let (client, client_address) = listen("client", &config.client, client)?;
        let zookeeper = zookeeper::bind(config.zookeeper.clone(), &config.tls)?;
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
        let is_cast_out = self.fatal.is_cast_out();
        let joined = tokio::task::spawn_blocking(move || {
            if let Some(reason) = refusal {
                threads.directory.refuse(&reason);
            }
            if is_cast_out {
                threads.directory.remove_commit_mark();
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
