//! ZooKeeper's client protocol: records with a length, and replies in the order of the requests.

use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;

use crate::connection::{SESSION_TIMEOUT, count_request};

/// The types of requests, from `ZooDefs.OpCode`.
#[derive(Clone, Copy)]
pub(super) enum Request {
    Create = 1,
    Delete = 2,
    Exists = 3,
    GetData = 4,
    SetData = 5,
    Sync = 9,
    Ping = 11,
    GetChildren = 12,
    Multi = 14,
    Close = -11,
}

/// The ids of messages that are not replies.
const WATCH: i32 = -1;
const PING: i32 = -2;

/// An error of the server, from `KeeperException.Code`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ZooKeeperError {
    #[error("the connection to ZooKeeper was lost")]
    Closed,
    #[error("ZooKeeper has no such node")]
    NoNode,
    #[error("the version does not match")]
    BadVersion,
    #[error("the node exists")]
    NodeExists,
    #[error("ZooKeeper returned the error {0}")]
    Other(i32),
}

impl From<i32> for ZooKeeperError {
    fn from(code: i32) -> Self {
        match code {
            -101 => Self::NoNode,
            -103 => Self::BadVersion,
            -110 => Self::NodeExists,
            code => Self::Other(code),
        }
    }
}

type Reply = Result<Bytes, ZooKeeperError>;

/// A connection with a session, which ends when this is dropped.
pub(super) struct Wire {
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
    unsent: BytesMut,
    pending: VecDeque<(i32, oneshot::Sender<Reply>)>,
    watches: HashMap<String, Vec<oneshot::Sender<()>>>,
    closed: bool,
}

impl Wire {
    pub(super) async fn connect(endpoint: &str) -> Result<Self> {
        let mut socket = TcpStream::connect(endpoint).await?;
        socket.set_nodelay(true)?;
        let mut hello = BytesMut::new();
        put_record(&mut hello, |hello| {
            hello.put_i32(0); // the version of the protocol
            hello.put_i64(0); // the last transaction that this client has seen
            hello.put_i32(i32::try_from(SESSION_TIMEOUT.as_millis()).unwrap_or(i32::MAX));
            hello.put_i64(0); // a new session
            put_bytes(hello, &[0; 16]); // its password
            hello.put_u8(0); // a server without a majority is not accepted
        });
        socket.write_all(&hello).await?;
        let length = socket.read_u32().await.context("no session")?;
        let mut reply = BytesMut::zeroed(length as usize);
        socket.read_exact(&mut reply).await?;
        reply.advance(4); // the version of the protocol
        let timeout = u64::try_from(reply.get_i32()).unwrap_or(0);
        ensure!(timeout > 0, "ZooKeeper has refused the session");
        let session = reply.get_i64();

        let (reader, writer) = socket.into_split();
        let shared = Rc::new(Shared::default());
        let mut loops = JoinSet::new();
        loops.spawn_local(Rc::clone(&shared).receive(reader));
        loops.spawn_local(Rc::clone(&shared).send(writer, Duration::from_millis(timeout / 3)));
        Ok(Self {
            session,
            shared,
            _loops: loops,
        })
    }

    /// Sends a request. This happens even if the future is never polled, and in the order of the
    /// calls.
    pub(super) fn ask<A: FnOnce(&mut BytesMut)>(
        &self,
        request: Request,
        arguments: A,
    ) -> impl Future<Output = Reply> + use<A> {
        let (sender, reply) = oneshot::channel();
        let mut state = self.shared.state.borrow_mut();
        if !state.closed {
            count_request();
            state.last_id = (state.last_id + 1) & i32::MAX;
            let id = state.last_id;
            state.put_request(id, request, arguments);
            state.pending.push_back((id, sender));
            self.shared.unsent.notify_one();
        }
        async { reply.await.unwrap_or(Err(ZooKeeperError::Closed)) }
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
    fn put_request(&mut self, id: i32, request: Request, arguments: impl FnOnce(&mut BytesMut)) {
        put_record(&mut self.unsent, |record| {
            record.put_i32(id);
            record.put_i32(request as i32);
            arguments(record);
        });
    }
}

impl Shared {
    /// Sends what has accumulated since the last write, and heartbeats.
    async fn send(self: Rc<Self>, mut socket: OwnedWriteHalf, ping_every: Duration) {
        let mut pings = tokio::time::interval(ping_every);
        pings.tick().await;
        loop {
            tokio::select! {
                biased;
                () = self.unsent.notified() => {}
                _ = pings.tick() => {
                    self.state.borrow_mut().put_request(PING, Request::Ping, |_| ());
                }
            }
            let bytes = self.state.borrow_mut().unsent.split();
            if socket.write_all(&bytes).await.is_err() {
                return self.close();
            }
        }
    }

    async fn receive(self: Rc<Self>, mut socket: OwnedReadHalf) {
        let mut received = BytesMut::with_capacity(1 << 14);
        while let Ok(1..) = socket.read_buf(&mut received).await {
            while let Some(length) = received.first_chunk().map(|of| u32::from_be_bytes(*of)) {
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
            PING => {}
            WATCH => {
                let (_event, _session_state) = (message.get_i32(), message.get_i32());
                let waiting = state.watches.remove(&take_string(&mut message));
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
                    code => Err(code.into()),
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

fn put_record(to: &mut BytesMut, content: impl FnOnce(&mut BytesMut)) {
    let start = to.len();
    to.put_i32(0);
    content(to);
    let length = i32::try_from(to.len() - start - 4).unwrap_or_else(|_| panic!("a short record"));
    (&mut to[start..]).put_i32(length);
}

pub(super) fn put_bytes(to: &mut BytesMut, bytes: &[u8]) {
    to.put_i32(i32::try_from(bytes.len()).unwrap_or_else(|_| panic!("a short value")));
    to.put_slice(bytes);
}

pub(super) fn take_bytes(from: &mut Bytes) -> Bytes {
    // A missing value has the length -1.
    let length = usize::try_from(from.get_i32()).unwrap_or(0);
    from.split_to(length)
}

pub(super) fn take_string(from: &mut Bytes) -> String {
    String::from_utf8_lossy(&take_bytes(from)).into_owned()
}
