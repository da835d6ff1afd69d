//! Frames on streams. They are read in the batches in which they arrive, and all frames of a
//! turn are sent with one write.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{Bytes, BytesMut};
use folkmoot_io::{pipes, tcp};
use folkmoot_proto::frame::{self, Frame, FrameError};
use folkmoot_proto::handshake::Version;
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::Notify;

use super::close::Close;
use crate::buffers::Meter;
use crate::lock::lock;

/// Maximum bytes of unfinished frames on a connection, over all its streams. Without this limit,
/// many streams that each stop within a large frame could fill the server's memory, because QUIC
/// grants new window space as soon as bytes are read.
const UNFINISHED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum bytes of one read from a stream: a full receive window of many small frames.
const READ_BYTES: usize = 256 * 1024;
/// Maximum bytes of one write to a TCP connection.
const PART_BYTES: usize = 128 * 1024;

/// The reason a stream delivers no further frames.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    /// The bytes are not a frame; the sender is at fault.
    #[error(transparent)]
    Malformed(#[from] FrameError),
    /// The stream ended within a frame; the sender is at fault.
    #[error("the stream ended within a frame, {bytes} bytes after its beginning")]
    Truncated {
        /// The received bytes of the frame.
        bytes: usize,
    },
    /// The connection has too many unfinished frames; the sender is at fault.
    #[error("{bytes} bytes of unfinished frames were received")]
    Unfinished { bytes: usize },
    /// The stream or its connection was lost; the sender is not at fault.
    #[error("the stream was lost: {0}")]
    Lost(#[from] folkmoot_quic::ReadError),
    /// The same over TCP.
    #[error("the stream was lost: {0}")]
    LostOverTcp(#[from] h2::Error),
}

impl ReadError {
    /// Returns whether the sender violated the protocol. Its connection is then closed.
    pub(crate) fn is_senders_fault(&self) -> bool {
        match self {
            Self::Malformed(_) | Self::Truncated { .. } | Self::Unfinished { .. } => true,
            Self::Lost(_) | Self::LostOverTcp(_) => false,
        }
    }
}

impl From<ReadError> for Close {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Lost(_) | ReadError::LostOverTcp(_) => Self::Gone,
            ReadError::Unfinished { bytes } => Self::Unfinished {
                bytes,
                bytes_max: UNFINISHED_BYTES_MAX,
            },
            ReadError::Malformed(_) | ReadError::Truncated { .. } => Self::Malformed {
                reason: error.to_string(),
            },
        }
    }
}

/// The receiving half of a stream.
#[derive(Debug)]
pub(crate) enum Source {
    Quic(folkmoot_quic::RecvStream),
    Tcp(tcp::Reader),
    Pipe(pipes::Reader),
}

impl From<folkmoot_quic::RecvStream> for Source {
    fn from(stream: folkmoot_quic::RecvStream) -> Self {
        Self::Quic(stream)
    }
}

/// The sending half of a client's stream.
#[derive(Debug)]
pub(crate) enum Sink {
    Quic(folkmoot_quic::SendStream),
    Tcp(tcp::Writer),
    Pipe(pipes::Writer),
}

#[derive(Debug)]
pub(crate) struct FrameReader {
    stream: Source,
    /// The version of the stream's connection.
    version: Version,
    buffer: BytesMut,
    /// The unfinished frames of the stream's connection.
    unfinished: Meter,
    /// The bytes in `buffer` that are included in `unfinished`.
    counted: usize,
}

impl Drop for FrameReader {
    fn drop(&mut self) {
        self.unfinished.resize(self.counted, 0);
    }
}

impl FrameReader {
    /// Returns a reader for a stream. `version` and `unfinished` belong to the stream's connection.
    pub(crate) fn new(stream: impl Into<Source>, version: Version, unfinished: Meter) -> Self {
        Self {
            stream: stream.into(),
            version,
            buffer: BytesMut::new(),
            unfinished,
            counted: 0,
        }
    }

    /// Returns the next frames, at least one, and their size in bytes. Returns none when the stream
    /// ends properly. Not cancel-safe: dropping the future can lose bytes.
    pub(crate) async fn read<T: Frame>(&mut self) -> Result<Option<(Vec<T>, usize)>, ReadError> {
        let mut frames = Vec::new();
        let mut bytes = 0;
        loop {
            while let Some(payload) = frame::split(&mut self.buffer)? {
                bytes += payload.len();
                frames.push(T::from_payload(&payload, self.version)?);
            }
            self.count(bytes)?;
            if !frames.is_empty() {
                return Ok(Some((frames, bytes)));
            }
            if !self.fill().await? {
                return Ok(None);
            }
        }
    }

    /// Returns the next frame only. Frames after it stay buffered for the next call.
    pub(crate) async fn read_one<T: Frame>(&mut self) -> Result<Option<T>, ReadError> {
        self.read_short(usize::MAX).await
    }

    /// Does the same, but waits for no frame of which more than `bytes_max` have arrived.
    pub(crate) async fn read_short<T: Frame>(
        &mut self,
        bytes_max: usize,
    ) -> Result<Option<T>, ReadError> {
        loop {
            let payload = frame::split(&mut self.buffer)?;
            self.count(0)?;
            if let Some(payload) = payload {
                return Ok(Some(T::from_payload(&payload, self.version)?));
            }
            if self.buffer.len() > bytes_max {
                let reason = format!("it has more than {bytes_max} bytes");
                return Err(FrameError::Invalid { reason }.into());
            }
            if !self.fill().await? {
                return Ok(None);
            }
        }
    }

    /// Waits for more bytes. Returns false when the stream ends properly.
    async fn fill(&mut self) -> Result<bool, ReadError> {
        let has_more = match &mut self.stream {
            Source::Quic(stream) => {
                let chunk = stream.read_chunk(READ_BYTES, true).await?;
                let append =
                    |chunk: folkmoot_quic::Chunk| self.buffer.extend_from_slice(&chunk.bytes);
                chunk.map(append).is_some()
            }
            Source::Tcp(stream) => match stream.read(&mut self.buffer).await {
                // A client ends a stream by dropping it.
                Err(error) if error.is_reset() && error.is_remote() => return Ok(false),
                read => read?,
            },
            Source::Pipe(pipe) => matches!(pipe.read_buf(&mut self.buffer).await, Ok(1..)),
        };
        match has_more {
            true => Ok(true),
            false if self.buffer.is_empty() => Ok(false),
            // The writer of a pipe was dropped, which is not a fault.
            false if matches!(self.stream, Source::Pipe(_)) => Ok(false),
            false => Err(ReadError::Truncated {
                bytes: self.buffer.len(),
            }),
        }
    }

    /// Adds the bytes in the buffer to the connection's unfinished frames, and those of the frames
    /// that were just `taken`. These wait in memory for room in the queue of execution, until the
    /// next read.
    fn count(&mut self, taken: usize) -> Result<(), ReadError> {
        let held = self.buffer.len();
        if held == 0 {
            // An empty buffer would keep the memory of the largest frame that it has held.
            self.buffer = BytesMut::new();
        }
        let before = std::mem::replace(&mut self.counted, held + taken);
        self.unfinished.resize(before, self.counted);
        let bytes = self.unfinished.bytes() - taken;
        match bytes > UNFINISHED_BYTES_MAX {
            true => Err(ReadError::Unfinished { bytes }),
            false => Ok(()),
        }
    }
}

/// The queue of bytes to be written to a stream by [`Outgoing::write`]. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outgoing(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    pending: Mutex<Pending>,
    changed: Notify,
    /// The waiting bytes of the stream's connection, including those that a writer has taken.
    unread: Meter,
}

#[derive(Debug, Default)]
struct Pending {
    bytes: Vec<u8>,
    /// Bytes that the writer has taken, but QUIC has not accepted yet.
    writing: usize,
    finish: bool,
}

impl Drop for Shared {
    fn drop(&mut self) {
        let pending = self.pending();
        let bytes = pending.bytes.len() + pending.writing;
        drop(pending);
        self.unread.resize(bytes, 0);
    }
}

impl Shared {
    fn pending(&self) -> MutexGuard<'_, Pending> {
        lock(&self.pending)
    }
}

/// Bytes that count as unread until they are dropped. HTTP/2 has a buffer for each stream, and no
/// limit for all of them.
struct Unsent(Vec<u8>, Meter);

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.1.resize(self.0.len(), 0);
    }
}

impl Outgoing {
    /// Returns the queue of a stream. `unread` belongs to the stream's connection.
    pub(crate) fn new(unread: Meter) -> Self {
        Self(Arc::new(Shared {
            pending: Mutex::default(),
            changed: Notify::new(),
            unread,
        }))
    }

    /// Adds encoded frames. Returns the bytes that wait in this queue.
    pub(crate) fn push(&self, frames: &[u8]) -> usize {
        let mut pending = self.0.pending();
        let before = pending.bytes.len();
        pending.bytes.extend_from_slice(frames);
        self.pushed(pending, before)
    }

    /// The same, but an idle writer waits for [`Outgoing::wake`]. Returns the bytes that wait.
    pub(crate) fn push_quietly(&self, frames: &[u8]) -> usize {
        let mut pending = self.0.pending();
        pending.bytes.extend_from_slice(frames);
        self.0.unread.resize(0, frames.len());
        pending.bytes.len()
    }

    pub(crate) fn wake(&self) {
        self.0.changed.notify_one();
    }

    /// Encodes and adds a frame.
    pub(crate) fn push_frame(
        &self,
        value: &impl Frame,
        version: Version,
    ) -> Result<usize, FrameError> {
        let mut pending = self.0.pending();
        let before = pending.bytes.len();
        frame::encode(value, version, &mut pending.bytes)?;
        Ok(self.pushed(pending, before))
    }

    /// Counts the bytes after the first `before`, and wakes the writer. Returns the bytes that wait.
    fn pushed(&self, pending: MutexGuard<'_, Pending>, before: usize) -> usize {
        let waiting = pending.bytes.len();
        self.0.unread.resize(before, waiting);
        drop(pending);
        // The writer waits only for an empty queue.
        if before == 0 {
            self.0.changed.notify_one();
        }
        waiting
    }

    /// Ends the stream once the queued bytes are written. Nothing may be added afterwards.
    pub(crate) fn finish(&self) {
        self.0.pending().finish = true;
        self.0.changed.notify_one();
    }

    /// Drops the queued bytes, for example after the connection was lost.
    pub(crate) fn clear(&self) {
        let bytes = std::mem::take(&mut self.0.pending().bytes).len();
        self.0.unread.resize(bytes, 0);
    }

    /// Writes the queued bytes until [`Outgoing::finish`], each time all of them in one write.
    /// Calls `written` with the length of each write, or with [`usize::MAX`] when the queue is
    /// empty, so that the caller's estimates do not drift.
    pub(crate) async fn write(
        &self,
        stream: &mut folkmoot_quic::SendStream,
        mut written: impl FnMut(usize),
    ) -> Result<(), folkmoot_quic::WriteError> {
        while let Some(bytes) = self.take().await {
            let length = bytes.len();
            let result = stream.write_chunk(Bytes::from(bytes)).await;
            let left = self.wrote(length);
            result?;
            written(match left {
                0 => usize::MAX,
                _ => length,
            });
        }
        // This fails only if the stream is finished already.
        let _ = stream.finish();
        Ok(())
    }

    /// The same for the stream of a client. Its reader notices a loss.
    pub(crate) async fn write_to_client(&self, sink: Sink, written: impl Fn(usize)) {
        match sink {
            Sink::Quic(mut stream) => _ = self.write(&mut stream, written).await,
            Sink::Tcp(mut stream) => {
                while let Some(bytes) = self.take().await {
                    let length = std::mem::take(&mut self.0.pending().writing);
                    let bytes = Bytes::from_owner(Unsent(bytes, self.0.unread.clone()));
                    if stream.send(bytes).await.is_err() {
                        return;
                    }
                    let is_empty = self.0.pending().bytes.is_empty();
                    written(if is_empty { usize::MAX } else { length });
                }
                let _ = stream.shutdown().await;
            }
            Sink::Pipe(mut pipe) => {
                let written = |bytes| {
                    let pending = self.0.pending();
                    let is_empty = pending.bytes.is_empty() && pending.writing == 0;
                    drop(pending);
                    written(if is_empty { usize::MAX } else { bytes });
                };
                _ = self.write_to(&mut pipe, written).await;
            }
        }
    }

    /// The same for a whole socket or a pipe. Calls `written` with the length of each part, so that a slow
    /// client shows its progress.
    pub(crate) async fn write_to(
        &self,
        stream: &mut (impl AsyncWrite + Unpin),
        written: impl Fn(usize),
    ) -> io::Result<()> {
        while let Some(bytes) = self.take().await {
            let mut left = bytes.len();
            for part in bytes.chunks(PART_BYTES) {
                stream.write_all(part).await?;
                left -= part.len();
                if left == 0 {
                    // TLS keeps some bytes until then.
                    stream.flush().await?;
                    self.wrote(bytes.len());
                }
                written(part.len());
            }
        }
        stream.shutdown().await
    }

    /// Waits for queued bytes, and takes all of them. Returns none once the queue is finished.
    async fn take(&self) -> Option<Vec<u8>> {
        loop {
            {
                let mut pending = self.0.pending();
                if !pending.bytes.is_empty() {
                    pending.writing = pending.bytes.len();
                    return Some(std::mem::take(&mut pending.bytes));
                }
                if pending.finish {
                    return None;
                }
            }
            self.0.changed.notified().await;
        }
    }

    /// Records that the taken bytes were written or are lost. Returns the bytes that wait.
    fn wrote(&self, length: usize) -> usize {
        self.0.unread.resize(length, 0);
        let mut pending = self.0.pending();
        pending.writing = 0;
        pending.bytes.len()
    }
}
