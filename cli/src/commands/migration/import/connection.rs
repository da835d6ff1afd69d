//! A session with ZooKeeper. Tasks in the background keep it alive while the command writes.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::time::Duration;

use folkmoot_zookeeper::source::{Frame, Request, granted_timeout, hello};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{sleep, timeout};

use crate::connect::CLOSE_WITHIN;
use crate::failure::{Code, Failure};

const SESSION_TIMEOUT_MS: i32 = 30_000;
/// The time limit for a server to open the session.
const OPEN_WITHIN: Duration = Duration::from_secs(5);
/// The size of the answer to the hello. A larger one comes from another kind of server.
const ANSWER_BYTES_MAX: u32 = 1024;
/// Requests without a reply. At 1,000, a ZooKeeper server stops reading from all its clients.
const PENDING_MAX: usize = 512;
/// The expected size of the replies to these requests, which ZooKeeper keeps in its heap.
const PENDING_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The time for which events are collected before their nodes are copied.
const COLLECT: Duration = Duration::from_millis(50);

pub(super) struct Connection {
    requests: UnboundedSender<Vec<u8>>,
    replies: UnboundedReceiver<Vec<u8>>,
    /// The paths of changed nodes.
    events: UnboundedReceiver<String>,
}

impl Connection {
    pub(super) async fn open(address: &str) -> io::Result<Self> {
        let opened = timeout(OPEN_WITHIN, async {
            let mut stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            stream.write_all(&hello(SESSION_TIMEOUT_MS)).await?;
            let answer = read_frame(&mut stream, ANSWER_BYTES_MAX).await.ok();
            let granted = answer.and_then(|answer| granted_timeout(&answer));
            let refused = "it opens no session: check that it is a client port without TLS";
            io::Result::Ok((stream, granted.ok_or_else(|| io::Error::other(refused))?))
        });
        let (stream, timeout_ms) = opened.await??;
        let patience = Duration::from_millis(timeout_ms.into());
        let (input, output) = stream.into_split();
        let (requests, to_send) = unbounded_channel();
        let ((replied, replies), (changed, events)) = (unbounded_channel(), unbounded_channel());
        tokio::spawn(send(output, to_send, patience / 4));
        tokio::spawn(receive(input, replied, changed, patience));
        Ok(Self {
            requests,
            replies,
            events,
        })
    }

    /// Sends a request, and returns the frame of its reply.
    pub(super) async fn ask(&mut self, request: Request<'_>) -> Result<Vec<u8>, Failure> {
        let mut replies = self.ask_all([(request, 0)]).await?;
        replies.pop().ok_or_else(lost)
    }

    /// Sends requests without waiting for each reply. Each comes with the expected size of its reply.
    pub(super) async fn ask_all<'a>(
        &mut self,
        requests: impl IntoIterator<Item = (Request<'a>, usize)>,
    ) -> Result<Vec<Vec<u8>>, Failure> {
        let mut requests = requests.into_iter();
        let (mut pending, mut bytes, mut replies) = (VecDeque::new(), 0, Vec::new());
        loop {
            // Requests leave in large packets.
            if pending.len() <= PENDING_MAX / 2 && bytes <= PENDING_BYTES_MAX / 2 {
                let mut frames = Vec::new();
                while pending.len() < PENDING_MAX
                    && bytes < PENDING_BYTES_MAX
                    && let Some((request, expected)) = requests.next()
                {
                    request.write(&mut frames);
                    pending.push_back(expected);
                    bytes += expected;
                }
                if !frames.is_empty() {
                    self.requests.send(frames).map_err(|_| lost())?;
                }
            }
            let Some(expected) = pending.pop_front() else {
                return Ok(replies);
            };
            bytes -= expected;
            replies.push(self.replies.recv().await.ok_or_else(lost)?);
        }
    }

    /// Returns the paths of the next changes.
    pub(super) async fn changes(&mut self) -> Result<BTreeSet<String>, Failure> {
        let mut paths = BTreeSet::from([self.events.recv().await.ok_or_else(lost)?]);
        sleep(COLLECT).await;
        paths.extend(std::iter::from_fn(|| self.events.try_recv().ok()));
        Ok(paths)
    }

    /// Closes the session, or leaves it to expire.
    pub(super) async fn close(mut self) {
        let _ = timeout(CLOSE_WITHIN, self.ask(Request::Close)).await;
    }
}

fn lost() -> Failure {
    Code::ZookeeperDisconnected.because("the connection to ZooKeeper is lost")
}

async fn send(
    mut output: OwnedWriteHalf,
    mut requests: UnboundedReceiver<Vec<u8>>,
    ping_after: Duration,
) -> Option<()> {
    let mut ping = Vec::new();
    Request::Ping.write(&mut ping);
    loop {
        let next = timeout(ping_after, requests.recv()).await;
        let frames = next.unwrap_or_else(|_| Some(ping.clone()))?;
        output.write_all(&frames).await.ok()?;
    }
}

/// Passes frames on until the connection ends, or has been silent for `patience`.
async fn receive(
    input: OwnedReadHalf,
    replies: UnboundedSender<Vec<u8>>,
    events: UnboundedSender<String>,
    patience: Duration,
) -> Option<()> {
    let mut input = BufReader::with_capacity(256 * 1024, input);
    loop {
        // ZooKeeper does not limit its replies: a list of children can have any size.
        let frame = timeout(patience, read_frame(&mut input, i32::MAX.cast_unsigned()));
        let frame = frame.await.ok()?.ok()?;
        match Frame::parse(&frame).ok()? {
            Frame::Reply => replies.send(frame).ok()?,
            Frame::Event(path) => events.send(path).ok()?,
            Frame::Ping => {}
        }
    }
}

async fn read_frame(input: &mut (impl AsyncRead + Unpin), bytes_max: u32) -> io::Result<Vec<u8>> {
    let bytes = input.read_u32().await?;
    if bytes > bytes_max {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut frame = vec![0; bytes as usize];
    input.read_exact(&mut frame).await?;
    Ok(frame)
}
