//! A cluster of servers in this process, each with its own loopback ports.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

use folkmoot_proto::bootstrap::{Bootstrap, BootstrapServer};
use folkmoot_proto::handshake::Protocol;
use folkmoot_proto::limits::Limits;
use folkmoot_proto::{ClusterId, ServerId, WallTime};
use folkmoot_server::config::{Endpoint, Log, Tls};
use folkmoot_server::{
    CheckpointPolicy, RunError, Server, ServerConfig, ServerOptions, StartError,
};
use tempfile::TempDir;
use tokio::sync::oneshot;

use super::certificates::Authority;
use super::client::{Client, endpoint};

/// The size of log segments in tests: the minimum.
pub(crate) const SEGMENT_BYTES: u64 = 8 * 1024 * 1024;

/// A cluster's files and its running servers.
pub(crate) struct Cluster {
    pub(crate) directory: TempDir,
    pub(crate) authority: Authority,
    pub(crate) configs: Vec<ServerConfig>,
    pub(crate) checkpoint: CheckpointPolicy,
    running: Vec<Option<Running>>,
}

struct Running {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Result<(), RunError>>,
}

fn free_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], folkmoot_e2e::free_ports(1)[0]))
}

impl Cluster {
    /// Writes the files of a cluster of `size` servers, without starting them.
    pub(crate) fn new(size: u64) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let authority = Authority::new();
        let mut servers = Vec::new();
        let mut addresses = Vec::new();
        for id in 1..=size {
            let (peer, client) = (free_address(), free_address());
            servers.push(BootstrapServer {
                id: ServerId(id),
                peer_address: peer.to_string(),
                client_address: client.to_string(),
            });
            addresses.push((peer, client));
        }
        let bootstrap = Bootstrap {
            cluster: ClusterId(random_bytes(&directory)),
            created: WallTime(1),
            servers,
            limits: Limits::default(),
            restored: None,
            feature_level: Some(folkmoot_proto::servers::FEATURE_LEVEL),
            grants_from: None,
        };
        std::fs::write(directory.path().join("ca.pem"), authority.pem()).expect("writable");
        let configs = addresses
            .iter()
            .zip(1..)
            .map(|(addresses, id)| {
                configure(
                    directory.path(),
                    &authority,
                    &bootstrap,
                    ServerId(id),
                    *addresses,
                )
            })
            .collect();
        Self {
            directory,
            authority,
            configs,
            checkpoint: CheckpointPolicy::default(),
            running: (0..size).map(|_| None).collect(),
        }
    }

    /// Returns a cluster whose servers are started.
    pub(crate) fn started(size: u64) -> Self {
        let mut cluster = Self::new(size);
        cluster.start_all();
        cluster
    }

    pub(crate) fn start_all(&mut self) {
        for index in 0..self.configs.len() {
            self.start(index).expect("the server starts");
        }
    }

    /// Starts the server at `index`, from 0.
    pub(crate) fn start(&mut self, index: usize) -> Result<(), StartError> {
        let server = Server::start(
            self.configs[index].clone(),
            ServerOptions {
                checkpoint: self.checkpoint,
                // The only server of a new cluster would wait for others.
                never_started: match &self.configs[..] {
                    [only] => vec![only.id],
                    _ => Vec::new(),
                },
                ..ServerOptions::default()
            },
        )?;
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("a runtime");
            runtime.block_on(server.run(async {
                let _ = stopped.await;
            }))
        });
        self.running[index] = Some(Running { stop, thread });
        Ok(())
    }

    /// Starts the server at `index`, which must succeed.
    #[track_caller]
    pub(crate) fn restart(&mut self, index: usize) {
        self.start(index).expect("the server starts again");
    }

    /// Stops the server at `index`, and waits until it has ended.
    pub(crate) fn stop(&mut self, index: usize) {
        let running = self.running[index].take().expect("the server runs");
        let _ = running.stop.send(());
        running
            .thread
            .join()
            .expect("the server's thread ends")
            .expect("the server ends well");
    }

    /// Resets the files of the stopped server at `index` to their state before its first start, as
    /// if its machine had been reinstalled.
    pub(crate) fn rebuild(&mut self, index: usize) {
        let config = &self.configs[index];
        std::fs::remove_dir_all(&config.data).expect("removable");
        let mut mark = config.bootstrap.clone().into_os_string();
        mark.push(format!(".begun-by-{}", config.id));
        std::fs::remove_file(mark).expect("removable");
    }

    /// Connects a client to the server at `index`.
    pub(crate) async fn connect(&self, index: usize) -> Client {
        let identity = self.authority.client();
        let endpoint = endpoint(&self.authority.pem(), &identity, Protocol::Client);
        Client::connect(&endpoint, self.client_address(index)).await
    }

    /// Waits for a leader, and returns its index.
    pub(crate) async fn leader(&self) -> usize {
        let leader = self.connect(0).await.leader().await;
        usize::try_from(leader.0 - 1).expect("small")
    }

    pub(crate) fn client_address(&self, index: usize) -> SocketAddr {
        self.configs[index].client.listen
    }

    pub(crate) fn peer_address(&self, index: usize) -> SocketAddr {
        self.configs[index].peer.listen
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for running in self.running.iter_mut().filter_map(Option::take) {
            let _ = running.stop.send(());
            let _ = running.thread.join();
        }
    }
}

/// Derives a cluster id from the random name of the temporary directory.
fn random_bytes(directory: &TempDir) -> [u8; 16] {
    let name = directory.path().as_os_str().as_encoded_bytes();
    let digest = folkmoot_proto::Digest::sha256(name);
    *digest.0.first_chunk().expect("32 bytes")
}

fn configure(
    directory: &Path,
    authority: &Authority,
    bootstrap: &Bootstrap,
    server: ServerId,
    (peer, client): (SocketAddr, SocketAddr),
) -> ServerConfig {
    let own = directory.join(format!("server-{server}"));
    std::fs::create_dir(&own).expect("a new directory");
    let (certificate, key) = authority.server(server).write(&own, "server");
    let path = |name: &str| -> PathBuf { own.join(name) };
    std::fs::write(path("bootstrap.json"), bootstrap.to_bytes()).expect("writable");
    let endpoint = |address: SocketAddr| Endpoint {
        listen: address,
        advertise: address.to_string(),
        tcp: None,
        threads: None,
    };
    ServerConfig {
        id: server,
        data: path("data"),
        bootstrap: path("bootstrap.json"),
        protocol: None,
        moved: folkmoot_server::config::Moved::default(),
        peer: endpoint(peer),
        // The tests of whole processes have the default, which is one thread on a small machine.
        client: Endpoint {
            threads: std::num::NonZeroU8::new(3),
            ..endpoint(client)
        },
        tls: Tls {
            ca: directory.join("ca.pem"),
            certificate,
            key,
            client_authority: Vec::new(),
        },
        log: Log {
            segment_bytes: SEGMENT_BYTES,
        },
        http: None,
        zookeeper: None,
        monitor: None,
        backups: None,
        audit: None,
        mistakes: Vec::new(),
        memory: folkmoot_server::config::Memory::default(),
    }
}
