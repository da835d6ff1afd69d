//! A proxy between one client and all servers, for UDP and TCP. It cannot read the encrypted
//! traffic, so it treats each direction as a whole.

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use crate::{PATIENCE, free_ports};

/// The largest datagram.
const BUFFER_BYTES: usize = 65_536;

/// The way from a client to the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Transport {
    /// An address for each server, with QUIC and HTTPS.
    Direct,
    /// The same without UDP, so that native clients fall back to TCP.
    Tcp,
    /// One address, which passes each TCP connection to the next of three servers.
    Balanced,
}

/// The treatment of one direction. A change also applies to the traffic that waits in the proxy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Traffic {
    #[default]
    Pass,
    Delay(Duration),
    /// Delays the traffic until the next change.
    Hold,
    /// Holds the connections that have traffic from before this time, and lets others overtake them.
    HoldOlder(std::time::Instant),
    /// Discards the traffic. A TCP connection that has lost bytes is closed at the next change.
    Drop,
}

#[derive(Clone, Debug, Default)]
struct Rules {
    requests: Traffic,
    replies: Traffic,
    /// The servers that refuse new connections and receive no datagrams.
    refused: Vec<u64>,
    /// The servers whose open connections drop all traffic.
    silent: Vec<u64>,
}

#[derive(Debug)]
pub struct Proxy {
    runtime: Handle,
    endpoints: Vec<String>,
    rules: watch::Sender<Rules>,
    replied: watch::Sender<()>,
    /// Ends all connections when it is dropped.
    _listeners: JoinSet<()>,
}

/// Binds a free port for both protocols. A process that another thread has just forked can still have
/// the socket with which a port was found to be free, so this tries several.
async fn listen() -> (SocketAddr, UdpSocket, TcpListener) {
    for port in (0..10).flat_map(|_| free_ports(1)) {
        let local = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        if let Ok(udp) = UdpSocket::bind(local).await
            && let Ok(tcp) = TcpListener::bind(local).await
        {
            return (local, udp, tcp);
        }
    }
    panic!("no free port could be bound");
}

impl Proxy {
    /// Listens on one port for each of the servers 1, 2 and so on, or on one for all of them.
    pub fn start(runtime: &Handle, servers: &[SocketAddr], transport: Transport) -> Self {
        let (rules, replied) = (watch::Sender::default(), watch::Sender::default());
        let (mut listeners, mut endpoints) = (JoinSet::new(), Vec::new());
        let routes = Vec::from_iter((1..).zip(servers).map(|(server, address)| Route {
            server,
            address: *address,
            rules: rules.subscribe(),
            replied: replied.clone(),
        }));
        let per_port = match transport {
            Transport::Balanced => routes.len(),
            _ => 1,
        };
        for routes in routes.chunks(per_port) {
            let (local, udp, tcp) = runtime.block_on(listen());
            if transport != Transport::Direct {
                // The socket keeps its port, and the system refuses the datagrams of all others.
                runtime
                    .block_on(udp.connect(local))
                    .expect("its own address");
            }
            listeners.spawn_on(routes[0].clone().serve_udp(udp), runtime);
            listeners.spawn_on(serve_tcp(routes.to_vec(), tcp), runtime);
            endpoints.push(local.to_string());
        }
        Self {
            runtime: runtime.clone(),
            endpoints,
            rules,
            replied,
            _listeners: listeners,
        }
    }

    /// Returns the value for `FOLKMOOT_ENDPOINTS`.
    pub fn endpoints(&self) -> String {
        self.endpoints.join(",")
    }

    pub fn requests(&self, traffic: Traffic) {
        self.rules.send_modify(|rules| rules.requests = traffic);
    }

    pub fn replies(&self, traffic: Traffic) {
        self.rules.send_modify(|rules| rules.replies = traffic);
    }

    /// Drops the traffic in both directions.
    pub fn cut(&self) {
        self.requests(Traffic::Drop);
        self.replies(Traffic::Drop);
    }

    /// Passes the traffic in both directions.
    pub fn heal(&self) {
        self.requests(Traffic::Pass);
        self.replies(Traffic::Pass);
    }

    /// Keeps the client away from exactly these servers.
    pub fn refuse(&self, servers: impl IntoIterator<Item = u64>) {
        let refused = servers.into_iter().collect();
        self.rules.send_modify(|rules| rules.refused = refused);
    }

    /// Refuses exactly these servers, and also drops the traffic of their open connections.
    pub fn silence(&self, servers: impl IntoIterator<Item = u64>) {
        self.rules.send_modify(|rules| {
            rules.silent = servers.into_iter().collect();
            rules.refused.clone_from(&rules.silent);
        });
    }

    /// Waits until a server sends anything. Returns false after [`PATIENCE`].
    pub fn next_reply(&self) -> bool {
        let mut replied = self.replied.subscribe();
        let next = async { timeout(PATIENCE, replied.changed()).await };
        self.runtime.block_on(next).is_ok()
    }
}

/// Passes each connection to the next server that accepts it, as a load balancer does.
async fn serve_tcp(routes: Vec<Route>, listener: TcpListener) {
    let (mut connections, mut turns) = (JoinSet::new(), routes.iter().cycle());
    loop {
        let Ok((client, _)) = listener.accept().await else {
            continue;
        };
        for route in turns.by_ref().take(routes.len()) {
            if !route.is_refused()
                && let Ok(server) = TcpStream::connect(route.address).await
            {
                connections.spawn(route.clone().relay_tcp(client, server));
                break;
            }
        }
    }
}

/// The way to one server.
#[derive(Clone, Debug)]
struct Route {
    server: u64,
    address: SocketAddr,
    rules: watch::Receiver<Rules>,
    replied: watch::Sender<()>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Requests,
    Replies,
}

impl Route {
    fn is_refused(&self) -> bool {
        self.rules.borrow().refused.contains(&self.server)
    }

    fn queue(&self, direction: Direction) -> (Entrance, Exit) {
        let (sender, waiting) = mpsc::unbounded_channel();
        let arrived = match direction {
            Direction::Requests => watch::Sender::default(),
            Direction::Replies => self.replied.clone(),
        };
        let rules = self.rules.clone();
        (
            Entrance { sender, arrived },
            Exit {
                server: self.server,
                waiting,
                rules,
                direction,
            },
        )
    }

    async fn serve_udp(self, front: UdpSocket) {
        let front = Arc::new(front);
        let (mut clients, mut flows) = (HashMap::new(), JoinSet::new());
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let (length, client) = front.recv_from(&mut buffer).await.expect("a datagram");
            if self.is_refused() {
                continue;
            }
            let entrance = clients.entry(client).or_insert_with(|| {
                let (entrance, requests) = self.queue(Direction::Requests);
                flows.spawn(self.clone().relay_udp(Arc::clone(&front), client, requests));
                entrance
            });
            entrance.push(&buffer[..length]);
        }
    }

    /// Ignores the errors of its sockets: they report a client or server that a case has killed.
    async fn relay_udp(self, front: Arc<UdpSocket>, client: SocketAddr, mut requests: Exit) {
        let back = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .expect("a socket");
        back.connect(self.address)
            .await
            .expect("an address on loopback");
        let (entrance, mut replies) = self.queue(Direction::Replies);
        let forward = async {
            loop {
                if let Some(datagram) = requests.next().await {
                    let _ = back.send(&datagram).await;
                }
            }
        };
        let receive = async {
            let mut buffer = vec![0; BUFFER_BYTES];
            loop {
                if let Ok(length) = back.recv(&mut buffer).await {
                    entrance.push(&buffer[..length]);
                }
            }
        };
        let answer = async {
            loop {
                if let Some(datagram) = replies.next().await {
                    let _ = front.send_to(&datagram, client).await;
                }
            }
        };
        tokio::join!(forward, receive, answer);
    }

    async fn relay_tcp(self, client: TcpStream, server: TcpStream) -> std::io::Result<()> {
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (from_client, to_client) = client.into_split();
        let (from_server, to_server) = server.into_split();
        tokio::select! {
            () = self.pipe(from_client, to_server, Direction::Requests) => Ok(()),
            () = self.pipe(from_server, to_client, Direction::Replies) => Ok(()),
        }
    }

    /// Returns when the connection is to be closed. The end of a stream waits like its bytes.
    async fn pipe(&self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf, direction: Direction) {
        let (entrance, mut exit) = self.queue(direction);
        let read = async {
            let mut buffer = vec![0; BUFFER_BYTES];
            while let Ok(length @ 1..) = from.read(&mut buffer).await {
                entrance.push(&buffer[..length]);
            }
            entrance.push(&[]);
            std::future::pending().await
        };
        let write = async {
            while let Some(bytes) = exit.next().await {
                if bytes.is_empty() || to.write_all(&bytes).await.is_err() {
                    return;
                }
            }
            while exit.traffic() == Traffic::Drop {
                exit.changed().await;
            }
        };
        tokio::select! {
            () = read => {}
            () = write => {}
        }
    }
}

/// The beginning of the queue for one direction of a connection.
struct Entrance {
    sender: mpsc::UnboundedSender<(Instant, Vec<u8>)>,
    arrived: watch::Sender<()>,
}

impl Entrance {
    fn push(&self, bytes: &[u8]) {
        // This fails only while the proxy stops.
        let _ = self.sender.send((Instant::now(), bytes.to_vec()));
        self.arrived.send_replace(());
    }
}

/// The end of that queue.
struct Exit {
    server: u64,
    waiting: mpsc::UnboundedReceiver<(Instant, Vec<u8>)>,
    rules: watch::Receiver<Rules>,
    direction: Direction,
}

impl Exit {
    fn traffic(&mut self) -> Traffic {
        let rules = self.rules.borrow_and_update();
        match self.direction {
            _ if rules.silent.contains(&self.server) => Traffic::Drop,
            Direction::Requests => rules.requests,
            Direction::Replies => rules.replies,
        }
    }

    async fn changed(&mut self) {
        if self.rules.changed().await.is_err() {
            std::future::pending().await
        }
    }

    /// Returns the next bytes when they are due, or `None` if they are dropped.
    async fn next(&mut self) -> Option<Vec<u8>> {
        let Some((arrived, bytes)) = self.waiting.recv().await else {
            return std::future::pending().await;
        };
        loop {
            match self.traffic() {
                Traffic::Pass => return Some(bytes),
                Traffic::Drop => return None,
                Traffic::HoldOlder(time) if arrived.into_std() >= time => return Some(bytes),
                Traffic::Hold | Traffic::HoldOlder(_) => self.changed().await,
                Traffic::Delay(delay) => tokio::select! {
                    () = sleep_until(arrived + delay) => return Some(bytes),
                    () = self.changed() => {}
                },
            }
        }
    }
}
