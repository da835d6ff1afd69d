//! A connection with many requests in flight, whose replies have the order of the requests.

use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use folkmoot_bench::connection::{SESSION_TIMEOUT, count_request};
use folkmoot_e2e::zookeeper::{Body, CONNECTION_LOSS, EVENT_ID, Hello, NEW, PING, PING_ID};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;

use super::tls;

/// An error of ZooKeeper's `KeeperException.Code`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("ZooKeeper returned the error {0}")]
pub(super) struct Code(pub(super) i32);

type Reply = Result<Bytes, Code>;

/// A connection with a session, which ends when this is dropped.
pub(super) struct Pipeline {
    /// The id of the session.
    pub(super) session: i64,
    shared: Rc<Shared>,
    _loops: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    state: RefCell<State>,
    unsent: Notify,
}

#[derive(Default)]
struct State {
    last_id: i32,
    unsent: Body,
    pending: VecDeque<(i32, oneshot::Sender<Reply>)>,
    watches: HashMap<String, Vec<oneshot::Sender<()>>>,
    closed: bool,
}

impl Pipeline {
    pub(super) async fn connect(endpoint: &str) -> Result<Self> {
        let secure = endpoint.strip_prefix(tls::SCHEME);
        let socket = TcpStream::connect(secure.unwrap_or(endpoint)).await?;
        socket.set_nodelay(true)?;
        match secure {
            None => Self::open(socket.into_split()).await,
            Some(_) => Self::open(tokio::io::split(tls::connect(socket).await?)).await,
        }
    }

    async fn open(
        (mut reader, mut writer): (
            impl AsyncRead + Unpin + 'static,
            impl AsyncWrite + Unpin + 'static,
        ),
    ) -> Result<Self> {
        let hello = Hello {
            timeout_ms: SESSION_TIMEOUT.as_millis().try_into()?,
            read_only: Some(false),
            ..NEW
        };
        writer.write_all(&hello.to_frame().0).await?;
        writer.flush().await?;
        let length = reader.read_u32().await.context("no session")?;
        let mut answer = vec![0; length as usize];
        reader.read_exact(&mut answer).await?;
        let hello = Hello::from_answer(&answer);
        ensure!(hello.timeout_ms > 0, "ZooKeeper has refused the session");
        let ping_every = Duration::from_millis(hello.timeout_ms.try_into()?) / 3;

        let shared = Rc::new(Shared::default());
        let mut loops = JoinSet::new();
        loops.spawn_local(Rc::clone(&shared).receive(reader));
        loops.spawn_local(Rc::clone(&shared).send(writer, ping_every));
        Ok(Self {
            session: hello.session,
            shared,
            _loops: loops,
        })
    }

    /// Sends a request. This happens even if the future is never polled, and in the order of the
    /// calls.
    pub(super) fn ask<A: FnOnce(Body) -> Body>(
        &self,
        operation: i32,
        arguments: A,
    ) -> impl Future<Output = Reply> + use<A> {
        let (sender, reply) = oneshot::channel();
        let mut state = self.shared.state.borrow_mut();
        if !state.closed {
            count_request();
            state.last_id = (state.last_id + 1) & i32::MAX;
            let id = state.last_id;
            state.put_request(id, operation, arguments);
            state.pending.push_back((id, sender));
            self.shared.unsent.notify_one();
        }
        async { reply.await.unwrap_or(Err(Code(CONNECTION_LOSS))) }
    }

    /// Returns the next event of the watches at a path. Call this before the request that sets the
    /// watch, because the event can follow its reply immediately.
    pub(super) fn next_event(&self, path: &str) -> oneshot::Receiver<()> {
        let (sender, event) = oneshot::channel();
        let mut state = self.shared.state.borrow_mut();
        let waiting = state.watches.entry(path.to_owned()).or_default();
        // The watches of requests that did not have to wait.
        waiting.retain(|sender| !sender.is_closed());
        waiting.push(sender);
        event
    }
}

impl State {
    fn put_request(&mut self, id: i32, operation: i32, arguments: impl FnOnce(Body) -> Body) {
        let unsent = std::mem::take(&mut self.unsent);
        self.unsent = unsent.frame(|frame| arguments(frame.int(id).int(operation)));
    }
}

impl Shared {
    /// Sends what has accumulated since the last write, and heartbeats.
    async fn send(self: Rc<Self>, mut socket: impl AsyncWrite + Unpin, ping_every: Duration) {
        let mut pings = tokio::time::interval(ping_every);
        pings.tick().await;
        // Two buffers take turns, so that no request allocates.
        let mut sending = Body::default();
        loop {
            tokio::select! {
                biased;
                () = self.unsent.notified() => {}
                _ = pings.tick() => {
                    self.state.borrow_mut().put_request(PING_ID, PING, |ping| ping);
                }
            }
            sending.0.clear();
            std::mem::swap(&mut sending, &mut self.state.borrow_mut().unsent);
            if socket.write_all(&sending.0).await.is_err() || socket.flush().await.is_err() {
                return self.close();
            }
        }
    }

    async fn receive(self: Rc<Self>, mut socket: impl AsyncRead + Unpin) {
        let mut received = BytesMut::with_capacity(1 << 14);
        while let Ok(1..) = socket.read_buf(&mut received).await {
            while let Some(length) = received.first_chunk().copied().map(u32::from_be_bytes) {
                if received.len() < 4 + length as usize {
                    break;
                }
                received.advance(4);
                self.handle(received.split_to(length as usize).freeze());
            }
        }
        self.close();
    }

    fn handle(&self, mut message: Bytes) {
        let (id, _zxid, error) = (message.get_i32(), message.get_i64(), message.get_i32());
        let mut state = self.state.borrow_mut();
        match id {
            PING_ID => {}
            EVENT_ID => {
                let (_event, _session_state) = (message.get_i32(), message.get_i32());
                let waiting = state.watches.remove(&take_text(&mut message));
                for sender in waiting.into_iter().flatten() {
                    // Nobody may wait any more.
                    let _ = sender.send(());
                }
            }
            id => {
                let next = state.pending.pop_front();
                let (expected, sender) = next.unwrap_or_else(|| panic!("a reply to no request"));
                assert_eq!(
                    expected, id,
                    "replies must have the order of their requests"
                );
                let reply = match error {
                    0 => Ok(message),
                    code => Err(Code(code)),
                };
                let _ = sender.send(reply);
            }
        }
    }

    /// Ends all waits with an error, by dropping their senders.
    fn close(&self) {
        let mut state = self.state.borrow_mut();
        state.closed = true;
        state.pending.clear();
        state.watches.clear();
    }
}

/// Reads a value, which can be null.
pub(super) fn take_bytes(from: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(from.get_i32()).ok()?;
    Some(from.split_to(length))
}

pub(crate) fn take_text(from: &mut Bytes) -> String {
    let text = take_bytes(from).unwrap_or(Bytes::from_static(b"null"));
    String::from_utf8_lossy(&text).into_owned()
}
