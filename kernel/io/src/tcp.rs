//! The parts of a client's connection over TCP that both of its ends use.
//!
//! TLS selects the version as it does for QUIC. HTTP/2 then provides the streams, each of which is
//! one request of the client.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The path of the first request. The bytes of its response acknowledge data, and its trailer
/// [`REASON`] closes the connection.
pub const CONNECTION: &str = "/v1/connection";
/// The path of the control stream, and then of each session's stream.
pub const FRAMES: &str = "/v1/frames";
/// The path of the stream on which the server sends a backup, once the control stream requests it.
pub const BACKUP: &str = "/v1/backup";
/// The path of the stream with the health and the status of each server.
pub const REPORTS: &str = "/v1/reports";
/// The trailer with the reason for which the server closes the connection.
pub const REASON: &str = "folkmoot-reason";
/// The header of the first request with the milliseconds without data after which the client gives the
/// connection up.
pub const IDLE_MS: &str = "folkmoot-idle-ms";

/// The unread bytes of one stream. TCP has no priorities, so a heartbeat can wait behind this much.
pub const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
/// The longest time without data after which a client ends a connection. It sends a keep-alive after
/// half of that, within the 30 s for which routers keep the translation of a UDP address.
pub const IDLE_MAX: Duration = Duration::from_secs(30);
/// A longer round trip is measured again a few times, because the first ping can have met an overload.
const SLOW: Duration = Duration::from_millis(20);
const REPEATS: u32 = 3;
const REPEAT_AFTER: Duration = Duration::from_secs(10);
/// The bytes that one stream sends before the next one has its turn.
const TURN_BYTES: usize = 64 * 1024;

/// The activity of a connection, which shows whether its other end still works.
#[derive(Debug, Default)]
pub struct Activity {
    reads: AtomicU64,
    writes: AtomicU64,
    /// Zero until the first ping is answered.
    rtt_micros: AtomicU64,
    read: Notify,
    probe: Notify,
}

impl Activity {
    /// Returns the number of reads that have returned data.
    pub fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    /// Returns the shortest round trip of pings.
    pub fn rtt(&self) -> Duration {
        Duration::from_micros(self.rtt_micros.load(Ordering::Relaxed))
    }

    /// Sends a ping, unless one still waits for its answer.
    pub fn probe(&self) {
        self.probe.notify_one();
    }

    /// Waits until data has kept arriving for some `time` in which none was sent.
    pub async fn only_reads_for(&self, time: Duration) {
        let writes = || self.writes.load(Ordering::Relaxed);
        loop {
            self.read.notified().await;
            let (read, written) = (self.reads(), writes());
            sleep(time).await;
            if self.reads() > read && writes() == written {
                return;
            }
        }
    }

    /// Returns once no data has arrived for the time `idle`. Sends a ping after half of it, and one at
    /// the beginning, which measures the round trip.
    pub async fn keep_alive(&self, pings: Option<h2::PingPong>, idle: Duration) {
        let pinging = async {
            if let Some(pings) = pings {
                self.ping(pings).await;
            }
            std::future::pending().await
        };
        // A pause of this process counts as one step, so that it does not end the connection.
        let silent = async {
            const STEPS: u32 = 8;
            let mut quiet = 0;
            while quiet < STEPS {
                let reads = self.reads();
                sleep(idle / STEPS).await;
                quiet = if self.reads() == reads { quiet + 1 } else { 0 };
                if quiet == STEPS / 2 {
                    self.probe();
                }
            }
        };
        tokio::select! {
            () = pinging => {}
            () = silent => {}
        }
    }

    async fn ping(&self, mut pings: h2::PingPong) {
        let (mut sent, mut shortest, mut repeats) = (Instant::now(), Duration::MAX, 0..REPEATS);
        while pings.ping(h2::Ping::opaque()).await.is_ok() {
            shortest = shortest.min(sent.elapsed());
            let micros = u64::try_from(shortest.as_micros()).unwrap_or(u64::MAX);
            self.rtt_micros.store(micros, Ordering::Relaxed);
            tokio::select! {
                () = self.probe.notified() => {}
                () = sleep(REPEAT_AFTER), if shortest > SLOW && repeats.next().is_some() => {}
            }
            sent = Instant::now();
        }
    }
}

/// A socket that records its [`Activity`].
#[derive(Debug)]
pub struct Socket {
    stream: TcpStream,
    activity: Arc<Activity>,
}

impl Socket {
    /// # Errors
    ///
    /// The connection has failed already.
    pub fn new(stream: TcpStream, activity: Arc<Activity>) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self { stream, activity })
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        if buffer.filled().len() > before {
            self.activity.reads.fetch_add(1, Ordering::Relaxed);
            self.activity.read.notify_one();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, parts));
        self.activity.writes.fetch_add(1, Ordering::Relaxed);
        Poll::Ready(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// The sending half of a stream. It takes only the bytes that flow control permits. Dropping both
/// halves before a shutdown resets the stream.
#[derive(Debug)]
pub struct Writer(pub h2::SendStream<Bytes>);

impl Writer {
    /// Sends bytes without a copy. They are dropped once the socket has taken them.
    ///
    /// # Errors
    ///
    /// The stream has ended.
    pub async fn send(&mut self, mut bytes: Bytes) -> io::Result<()> {
        while !bytes.is_empty() {
            let room = poll_fn(|cx| self.poll_room(cx, bytes.len())).await?;
            self.put(bytes.split_to(room), false)?;
        }
        Ok(())
    }

    /// Waits until the stream can take some of the `wanted` bytes, and returns how many.
    fn poll_room(&mut self, cx: &mut Context<'_>, wanted: usize) -> Poll<io::Result<usize>> {
        let wanted = wanted.min(TURN_BYTES);
        self.0.reserve_capacity(wanted);
        while self.0.capacity() == 0 {
            let more = ready!(self.0.poll_capacity(cx)).ok_or(io::ErrorKind::BrokenPipe)?;
            more.map_err(io::Error::other)?;
        }
        Poll::Ready(Ok(self.0.capacity().min(wanted)))
    }

    fn put(&mut self, bytes: Bytes, is_last: bool) -> io::Result<()> {
        self.0.send_data(bytes, is_last).map_err(io::Error::other)
    }
}

impl AsyncWrite for Writer {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        let room = ready!(self.poll_room(cx, bytes.len()))?;
        self.put(Bytes::copy_from_slice(bytes.split_at(room).0), false)?;
        Poll::Ready(Ok(room))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.put(Bytes::new(), true))
    }
}

/// The receiving half of a stream.
#[derive(Debug)]
pub struct Reader(pub h2::RecvStream);

impl Reader {
    /// Appends the next bytes to `buffer`. Returns false at the end of the stream. Cancel-safe.
    ///
    /// # Errors
    ///
    /// The stream was reset, or its connection has ended.
    pub async fn read(&mut self, buffer: &mut BytesMut) -> Result<bool, h2::Error> {
        let Some(bytes) = self.0.data().await.transpose()? else {
            return Ok(false);
        };
        buffer.extend_from_slice(&bytes);
        self.0.flow_control().release_capacity(bytes.len())?;
        Ok(true)
    }
}
