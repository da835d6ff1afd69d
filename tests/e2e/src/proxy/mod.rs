//! A proxy with faults between clients and servers, for UDP and TCP. It cannot read encrypted
//! traffic, so most faults treat a direction or a connection as a whole.

mod relay;

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::net::{TcpListener, UdpSocket};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use self::relay::{Route, serve_tcp};
use crate::{PATIENCE, free_ports};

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

/// The treatment of the bytes that a client has sent over TCP. See [`Proxy::intercept`].
#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// Passes this number of bytes, which is at least one.
    Pass(usize),
    /// Waits for further bytes.
    Wait,
    /// Sends this reply in place of the server, and discards the connection's remaining requests.
    Answer(&'static [u8]),
}

type Interceptor = Box<dyn FnMut(&[u8]) -> Action + Send>;

#[derive(Default)]
struct Rules {
    requests: Traffic,
    replies: Traffic,
    /// The servers that refuse new connections and receive no datagrams.
    refused: Vec<u64>,
    /// The servers whose open connections drop all traffic.
    silent: Vec<u64>,
    drops_udp: bool,
    is_slow: bool,
    /// The number of the first TCP connection that is not stalled.
    stalled_below: usize,
    /// The number of the first TCP connection that may stay open.
    closed_below: usize,
    /// The bytes of replies after which a TCP connection is closed.
    closes_after: Option<usize>,
    /// The value of `Shared::downloaded` from which replies are dropped.
    drops_replies_from: Option<usize>,
}

/// The state that a test shares with the tasks of its proxy.
#[derive(Default)]
struct Shared {
    rules: watch::Sender<Rules>,
    interceptor: Mutex<Option<Interceptor>>,
    replied: watch::Sender<()>,
    connections: AtomicUsize,
    packets: AtomicUsize,
    dropped: AtomicUsize,
    uploaded: AtomicUsize,
    downloaded: AtomicUsize,
}

/// A proxy on a thread of its own. All its connections end when it is dropped.
pub struct Proxy {
    runtime: Handle,
    endpoints: Vec<String>,
    shared: Arc<Shared>,
    _running: oneshot::Sender<()>,
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Proxy").field(&self.endpoints).finish()
    }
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
    pub fn start(servers: &[SocketAddr], transport: Transport) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime");
        let (shared, mut endpoints) = (Arc::<Shared>::default(), Vec::new());
        let routes = Vec::from_iter((1..).zip(servers).map(|(server, address)| Route {
            server,
            address: *address,
            shared: Arc::clone(&shared),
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
            runtime.spawn(routes[0].clone().serve_udp(udp));
            runtime.spawn(serve_tcp(routes.to_vec(), tcp));
            endpoints.push(local.to_string());
        }
        let (handle, (running, stopped)) = (runtime.handle().clone(), oneshot::channel());
        std::thread::spawn(move || runtime.block_on(stopped));
        Self {
            runtime: handle,
            endpoints,
            shared,
            _running: running,
        }
    }

    /// Leads to one server over TCP, like `kubectl port-forward`. The host refuses datagrams.
    pub fn refusing_udp(server: &str) -> Self {
        Self::start(&[server.parse().expect("an address")], Transport::Tcp)
    }

    /// Leads to one server, and drops datagrams like a firewall until [`Proxy::pass_udp`].
    pub fn dropping_udp(server: &str) -> Self {
        let proxy = Self::start(&[server.parse().expect("an address")], Transport::Direct);
        proxy.pass_udp(false);
        proxy
    }

    /// Returns the value for `FOLKMOOT_ENDPOINTS`.
    pub fn endpoints(&self) -> String {
        self.endpoints.join(",")
    }

    pub fn requests(&self, traffic: Traffic) {
        self.change(|rules| rules.requests = traffic);
    }

    pub fn replies(&self, traffic: Traffic) {
        self.change(|rules| {
            rules.replies = traffic;
            rules.drops_replies_from = None;
        });
    }

    /// Passes about this many further bytes of replies, and drops the rest until [`Proxy::replies`].
    pub fn drop_replies_after(&self, bytes: usize) {
        let total = self.shared.downloaded.load(SeqCst) + bytes;
        self.change(|rules| rules.drops_replies_from = Some(total));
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
        self.change(|rules| rules.refused = refused);
    }

    /// Refuses exactly these servers, and also drops the traffic of their open connections.
    pub fn silence(&self, servers: impl IntoIterator<Item = u64>) {
        self.change(|rules| {
            rules.silent = servers.into_iter().collect();
            rules.refused.clone_from(&rules.silent);
        });
    }

    pub fn pass_udp(&self, passes: bool) {
        self.change(|rules| rules.drops_udp = !passes);
    }

    /// Limits TCP to 400 kB per second.
    pub fn slow_down(&self) {
        self.change(|rules| rules.is_slow = true);
    }

    /// Keeps the present TCP connections open, but passes none of their further bytes.
    pub fn stall(&self) {
        self.change(|rules| rules.stalled_below = self.connections());
    }

    /// Closes the present TCP connections.
    pub fn close_connections(&self) {
        self.change(|rules| rules.closed_below = self.connections());
    }

    /// Closes each TCP connection after about this many bytes from its server.
    pub fn close_after(&self, bytes: usize) {
        self.change(|rules| rules.closes_after = Some(bytes));
    }

    /// Calls `decide` with the bytes of a TCP client that have not passed yet, in place of any earlier
    /// function. All traffic waits during a call.
    pub fn intercept(&self, decide: impl FnMut(&[u8]) -> Action + Send + 'static) {
        *self.shared.interceptor.lock().expect("no earlier panic") = Some(Box::new(decide));
    }

    fn change(&self, change: impl FnOnce(&mut Rules)) {
        self.shared.rules.send_modify(change);
    }

    /// Returns the number of TCP connections so far.
    pub fn connections(&self) -> usize {
        self.shared.connections.load(SeqCst)
    }

    /// Returns the number of datagrams and of reads over TCP so far, in both directions.
    pub fn packets(&self) -> usize {
        self.shared.packets.load(SeqCst)
    }

    /// Returns the bytes that [`Traffic::Drop`] has discarded.
    pub fn dropped(&self) -> usize {
        self.shared.dropped.load(SeqCst)
    }

    /// Returns the bytes that have passed to the servers over TCP.
    pub fn uploaded(&self) -> usize {
        self.shared.uploaded.load(SeqCst)
    }

    /// Waits until a server sends anything. Returns false after [`PATIENCE`].
    pub fn next_reply(&self) -> bool {
        let mut replied = self.shared.replied.subscribe();
        let next = async { timeout(PATIENCE, replied.changed()).await };
        self.runtime.block_on(next).is_ok()
    }
}
