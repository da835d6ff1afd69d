//! A port that stands for a server's, like that of `kubectl port-forward` or of a firewall.

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use folkmoot_e2e::free_ports;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Notify, oneshot};

use crate::support::runtime;

#[derive(Default)]
struct Rules {
    passes_udp: AtomicBool,
    is_slow: AtomicBool,
    connections: AtomicUsize,
    packets: AtomicUsize,
    /// The number of the first connection that is not stalled.
    stalled_below: AtomicUsize,
    cut: Notify,
}

/// Forwards TCP on a thread of its own, until it is dropped.
pub(super) struct Forwarder {
    pub(super) endpoint: String,
    rules: Arc<Rules>,
    _stop: oneshot::Sender<()>,
}

impl Forwarder {
    /// Drops UDP silently, until it is told to pass it.
    pub(super) fn new(to: &str) -> Self {
        Self::start(to, true)
    }

    /// Has no UDP port, so that the host refuses packets.
    pub(super) fn refusing_udp(to: &str) -> Self {
        Self::start(to, false)
    }

    fn start(to: &str, has_udp: bool) -> Self {
        let to: SocketAddr = to.parse().unwrap();
        let own = SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports(1)[0]));
        let (rules, runtime) = (Arc::<Rules>::default(), runtime());
        let listener = runtime.block_on(TcpListener::bind(own)).unwrap();
        runtime.spawn(connections(listener, to, rules.clone()));
        if has_udp {
            let socket = runtime.block_on(UdpSocket::bind(own)).unwrap();
            runtime.spawn(datagrams(Arc::new(socket), to, rules.clone()));
        }
        let (stop, stopped) = oneshot::channel();
        std::thread::spawn(move || runtime.block_on(stopped));
        Self {
            endpoint: own.to_string(),
            rules,
            _stop: stop,
        }
    }

    pub(super) fn pass_udp(&self, passes: bool) {
        self.rules.passes_udp.store(passes, SeqCst);
    }

    /// Limits TCP to 400 kB per second.
    pub(super) fn slow_down(&self) {
        self.rules.is_slow.store(true, SeqCst);
    }

    /// Returns the number of TCP connections so far.
    pub(super) fn connections(&self) -> usize {
        self.rules.connections.load(SeqCst)
    }

    /// Returns the number of datagrams and of reads over TCP so far, in both directions.
    pub(super) fn packets(&self) -> usize {
        self.rules.packets.load(SeqCst)
    }

    /// Keeps the present TCP connections open, but passes none of their bytes.
    pub(super) fn stall(&self) {
        self.rules.stalled_below.store(self.connections(), SeqCst);
    }

    /// Closes the present TCP connections.
    pub(super) fn cut(&self) {
        self.rules.cut.notify_waiters();
    }
}

async fn connections(listener: TcpListener, to: SocketAddr, rules: Arc<Rules>) {
    while let Ok((mut client, _)) = listener.accept().await {
        let (number, rules) = (rules.connections.fetch_add(1, SeqCst), rules.clone());
        tokio::spawn(async move {
            let mut server = TcpStream::connect(to).await?;
            client.set_nodelay(true)?;
            server.set_nodelay(true)?;
            let (client, server) = (client.split(), server.split());
            tokio::select! {
                () = rules.cut.notified() => Ok(()),
                ended = copy(client.0, server.1, number, &rules) => ended,
                ended = copy(server.0, client.1, number, &rules) => ended,
            }
        });
    }
}

async fn copy(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    number: usize,
    rules: &Rules,
) -> std::io::Result<()> {
    let mut bytes = [0; 4000];
    loop {
        let read = from.read(&mut bytes).await;
        if number < rules.stalled_below.load(SeqCst) {
            return std::future::pending().await;
        }
        rules.packets.fetch_add(1, SeqCst);
        match read? {
            0 => return Ok(()),
            length => to.write_all(&bytes[..length]).await?,
        }
        if rules.is_slow.load(SeqCst) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

async fn datagrams(socket: Arc<UdpSocket>, to: SocketAddr, rules: Arc<Rules>) {
    let (mut onward, mut bytes) = (HashMap::new(), vec![0; 65_536]);
    while let Ok((length, from)) = socket.recv_from(&mut bytes).await {
        if !rules.passes_udp.load(SeqCst) {
            continue;
        }
        let own = onward.entry(from).or_insert_with(|| {
            let own = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            own.set_nonblocking(true).unwrap();
            let own = Arc::new(UdpSocket::from_std(own).unwrap());
            let (replies, socket, rules) = (own.clone(), socket.clone(), rules.clone());
            tokio::spawn(async move {
                let mut bytes = vec![0; 65_536];
                while let Ok(length) = replies.recv(&mut bytes).await {
                    if rules.passes_udp.load(SeqCst) {
                        rules.packets.fetch_add(1, SeqCst);
                        let _ = socket.send_to(&bytes[..length], from).await;
                    }
                }
            });
            own
        });
        rules.packets.fetch_add(1, SeqCst);
        let _ = own.send_to(&bytes[..length], to).await;
    }
}
