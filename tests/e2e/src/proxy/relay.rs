//! The tasks that carry the traffic of a proxy, and apply its rules.

use std::collections::HashMap;
use std::future::pending;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::{Action, Rules, Shared, Traffic};

/// The largest datagram.
const BUFFER_BYTES: usize = 65_536;

/// A slow connection pauses after each read of at most this size.
const SLOW_BYTES: usize = 4000;
const SLOW_PAUSE: Duration = Duration::from_millis(10);

/// Passes each connection to the next server that accepts it, as a load balancer does.
pub(super) async fn serve_tcp(routes: Vec<Route>, listener: TcpListener) {
    let mut turns = routes.iter().cycle();
    loop {
        let Ok((client, _)) = listener.accept().await else {
            continue;
        };
        let number = routes[0].shared.connections.fetch_add(1, SeqCst);
        for route in turns.by_ref().take(routes.len()) {
            if !route.is_refused()
                && let Ok(server) = TcpStream::connect(route.address).await
            {
                tokio::spawn(route.clone().relay_tcp(number, client, server));
                break;
            }
        }
    }
}

/// The way to one server.
#[derive(Clone)]
pub(super) struct Route {
    pub(super) server: u64,
    pub(super) address: SocketAddr,
    pub(super) shared: Arc<Shared>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Requests,
    Replies,
}

impl Route {
    fn rules(&self) -> watch::Ref<'_, Rules> {
        self.shared.rules.borrow()
    }

    fn is_refused(&self) -> bool {
        self.rules().refused.contains(&self.server)
    }

    fn queue(&self, direction: Direction) -> (Entrance, Exit) {
        let (sender, waiting) = mpsc::unbounded_channel();
        let (shared, rules) = (Arc::clone(&self.shared), self.shared.rules.subscribe());
        (
            Entrance {
                sender,
                shared,
                direction,
            },
            Exit {
                server: self.server,
                shared: Arc::clone(&self.shared),
                waiting,
                rules,
                direction,
            },
        )
    }

    pub(super) async fn serve_udp(self, front: UdpSocket) {
        let front = Arc::new(front);
        let mut clients = HashMap::new();
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let (length, client) = front.recv_from(&mut buffer).await.expect("a datagram");
            if self.is_refused() || self.rules().drops_udp {
                continue;
            }
            let entrance = clients.entry(client).or_insert_with(|| {
                let (entrance, requests) = self.queue(Direction::Requests);
                tokio::spawn(self.clone().relay_udp(Arc::clone(&front), client, requests));
                entrance
            });
            entrance.push(&buffer[..length]);
        }
    }

    /// Ignores the errors of its sockets: they report a client or server that a test has killed.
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
                if let Ok(length) = back.recv(&mut buffer).await
                    && !self.rules().drops_udp
                {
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

    async fn relay_tcp(
        self,
        number: usize,
        client: TcpStream,
        server: TcpStream,
    ) -> io::Result<()> {
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (from_client, to_client) = client.into_split();
        let (from_server, to_server) = server.into_split();
        let (requests, due_requests) = self.queue(Direction::Requests);
        let (replies, due_replies) = self.queue(Direction::Replies);
        let mut rules = self.shared.rules.subscribe();
        tokio::select! {
            _ = rules.wait_for(|rules| number < rules.closed_below) => Ok(()),
            () = self.read(number, from_client, &requests) => Ok(()),
            () = self.read(number, from_server, &replies) => Ok(()),
            ended = self.write_requests(due_requests, to_server, &replies) => ended,
            ended = self.write_replies(due_replies, to_client) => ended,
        }
    }

    /// Never returns, because the end of a stream waits in the queue like its bytes. A stalled or slow
    /// connection leaves bytes unread, so that the sender's socket shows the fault too.
    async fn read(&self, number: usize, mut from: OwnedReadHalf, queue: &Entrance) {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let limit = match self.rules().is_slow {
                true => SLOW_BYTES,
                false => BUFFER_BYTES,
            };
            let length = from.read(&mut buffer[..limit]).await.unwrap_or(0);
            if number < self.rules().stalled_below {
                break;
            }
            queue.push(&buffer[..length]);
            if length == 0 {
                break;
            }
            if self.rules().is_slow {
                sleep(SLOW_PAUSE * length.div_ceil(SLOW_BYTES) as u32).await;
            }
        }
        pending().await
    }

    async fn write_requests(
        &self,
        mut due: Exit,
        mut to: OwnedWriteHalf,
        replies: &Entrance,
    ) -> io::Result<()> {
        let mut unsent = Vec::new();
        while let Some(bytes) = due.next_in_stream().await {
            unsent.extend(bytes);
            while !unsent.is_empty() {
                match self.action(&unsent) {
                    Action::Pass(length) => {
                        self.shared.uploaded.fetch_add(length, SeqCst);
                        to.write_all(&unsent[..length]).await?;
                        unsent.drain(..length);
                    }
                    Action::Wait => break,
                    Action::Answer(reply) => {
                        replies.push(reply);
                        while due.next_in_stream().await.is_some() {}
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    fn action(&self, unsent: &[u8]) -> Action {
        match &mut *self.shared.interceptor.lock().expect("no earlier panic") {
            Some(interceptor) => interceptor(unsent),
            None => Action::Pass(unsent.len()),
        }
    }

    async fn write_replies(&self, mut due: Exit, mut to: OwnedWriteHalf) -> io::Result<()> {
        let mut sent = 0;
        while let Some(bytes) = due.next_in_stream().await {
            to.write_all(&bytes).await?;
            sent += bytes.len();
            if self.rules().closes_after.is_some_and(|limit| sent >= limit) {
                break;
            }
        }
        Ok(())
    }
}

/// The beginning of the queue for one direction of a connection.
struct Entrance {
    sender: mpsc::UnboundedSender<(Instant, Vec<u8>)>,
    shared: Arc<Shared>,
    direction: Direction,
}

impl Entrance {
    fn push(&self, bytes: &[u8]) {
        // This fails only while the proxy stops.
        let _ = self.sender.send((Instant::now(), bytes.to_vec()));
        self.shared.packets.fetch_add(1, SeqCst);
        if self.direction == Direction::Replies {
            self.shared.replied.send_replace(());
        }
    }
}

/// The end of that queue.
struct Exit {
    server: u64,
    shared: Arc<Shared>,
    waiting: mpsc::UnboundedReceiver<(Instant, Vec<u8>)>,
    rules: watch::Receiver<Rules>,
    direction: Direction,
}

impl Exit {
    fn traffic(&mut self) -> Traffic {
        let rules = self.rules.borrow_and_update();
        let downloaded = self.shared.downloaded.load(SeqCst);
        let has_passed_enough = rules.drops_replies_from.is_some_and(|it| downloaded >= it);
        match self.direction {
            _ if rules.silent.contains(&self.server) => Traffic::Drop,
            Direction::Requests => rules.requests,
            Direction::Replies if has_passed_enough => Traffic::Drop,
            Direction::Replies => rules.replies,
        }
    }

    async fn changed(&mut self) {
        if self.rules.changed().await.is_err() {
            pending().await
        }
    }

    /// Returns the next bytes of a TCP connection, or `None` when it is to be closed.
    async fn next_in_stream(&mut self) -> Option<Vec<u8>> {
        let next = self.next().await;
        while next.is_none() && self.traffic() == Traffic::Drop {
            self.changed().await;
        }
        next.filter(|bytes| !bytes.is_empty())
    }

    /// Returns the next bytes when they are due, or `None` if they are dropped.
    async fn next(&mut self) -> Option<Vec<u8>> {
        let Some((arrived, bytes)) = self.waiting.recv().await else {
            return pending().await;
        };
        loop {
            match self.traffic() {
                Traffic::Pass => {
                    if self.direction == Direction::Replies {
                        self.shared.downloaded.fetch_add(bytes.len(), SeqCst);
                    }
                    return Some(bytes);
                }
                Traffic::Drop => {
                    self.shared.dropped.fetch_add(bytes.len(), SeqCst);
                    return None;
                }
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
