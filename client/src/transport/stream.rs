//! A stream of frames over QUIC, over TCP, or over pipes.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;

use bytes::{Buf, BytesMut};
use folkmoot_io::congestion::{URGENT_WINDOW_BYTES, wrote_urgent};
use folkmoot_io::{pipes, tcp};
use folkmoot_proto::frame::{self, Frame, FrameError};
use folkmoot_proto::handshake::Version;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::gate::Gate;
use crate::transport::tcp::Response;
use crate::transport::tls::CONNECTION_WINDOW;

/// The size of a read: a few packets.
const READ_BYTES: usize = 64 * 1024;

/// The reason a stream is no longer usable.
#[derive(Clone, Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum StreamLost {
    #[error("the stream ended")]
    Ended,
    #[error("cannot read: {0}")]
    Read(#[from] quinn::ReadError),
    #[error("cannot write: {0}")]
    Write(#[from] quinn::WriteError),
    #[error("the server sent an invalid frame: {0}")]
    Frame(#[from] FrameError),
}

enum Halves {
    /// The gate spares the reads that would take the lock of the connection in vain.
    Quic(quinn::SendStream, quinn::RecvStream, Gate),
    Tcp(tcp::Writer, Response),
    Pipes(pipes::Writer, pipes::Reader),
}

/// A stream of frames in both directions. Its buffers keep partial frames when a future is dropped.
pub struct FrameStream {
    /// The version of the stream's connection.
    version: Version,
    halves: Halves,
    /// The connection, if this stream may exceed its pace and its send window.
    urgent: Option<quinn::Connection>,
    outgoing: BytesMut,
    incoming: BytesMut,
    scratch: Vec<u8>,
}

impl FrameStream {
    pub(crate) fn new(
        version: Version,
        (send, recv): (quinn::SendStream, quinn::RecvStream),
    ) -> Self {
        Self::with(version, Halves::Quic(send, recv, Gate::default()))
    }

    pub(super) fn over_tcp(version: Version, (writer, response): (tcp::Writer, Response)) -> Self {
        Self::with(version, Halves::Tcp(writer, response))
    }

    /// Opens a stream to a server in this process.
    #[must_use]
    pub fn open(connection: &pipes::Connection) -> Self {
        let (writer, reader) = connection.open();
        Self::with(Version::NEWEST, Halves::Pipes(writer, reader))
    }

    fn with(version: Version, halves: Halves) -> Self {
        Self {
            version,
            halves,
            urgent: None,
            outgoing: BytesMut::new(),
            incoming: BytesMut::new(),
            scratch: Vec::new(),
        }
    }

    /// Lets this stream send before the others, so that heartbeats do not wait behind large values (rule R79).
    pub(super) fn make_urgent(&mut self, connection: &quinn::Connection) {
        self.urgent = Some(connection.clone());
        if let Halves::Quic(send, ..) = &self.halves {
            // This fails only if the stream is closed, which the first write reports too.
            let _ = send.set_priority(1);
        }
    }

    pub(crate) fn version(&self) -> Version {
        self.version
    }

    /// Appends a frame to the write buffer.
    pub fn queue(&mut self, value: &impl Frame) -> Result<(), FrameError> {
        self.scratch.clear();
        frame::encode(value, self.version, &mut self.scratch)?;
        self.outgoing.extend_from_slice(&self.scratch);
        Ok(())
    }

    /// Returns the number of bytes in the write buffer.
    pub fn queued(&self) -> usize {
        self.outgoing.len()
    }

    /// Writes from the buffer and reads into the buffer, until one of them makes progress.
    pub async fn progress(&mut self) -> Result<(), StreamLost> {
        let (outgoing, incoming) = (&mut self.outgoing, &mut self.incoming);
        match &mut self.halves {
            Halves::Quic(send, recv, gate) => tokio::select! {
                written = write_quic(send, outgoing, self.urgent.as_ref()), if !outgoing.is_empty() => outgoing.advance(written?),
                chunk = gate.wait(|cx| pin!(recv.read_chunk(READ_BYTES, true)).poll(cx)) => {
                    incoming.extend_from_slice(&chunk?.ok_or(StreamLost::Ended)?.bytes);
                }
            },
            // The last frames of the server say why it does not read.
            Halves::Tcp(writer, response) => tokio::select! {
                written = writer.write(outgoing), if !outgoing.is_empty() => {
                    outgoing.advance(written.unwrap_or(outgoing.len()));
                }
                read = response.read(incoming) => if !matches!(read, Ok(true)) {
                    return Err(StreamLost::Ended);
                }
            },
            Halves::Pipes(writer, reader) => tokio::select! {
                written = writer.write(outgoing), if !outgoing.is_empty() => {
                    outgoing.advance(written.unwrap_or(outgoing.len()));
                }
                read = reader.read_buf(incoming) => if !matches!(read, Ok(1..)) {
                    return Err(StreamLost::Ended);
                }
            },
        }
        Ok(())
    }

    /// Returns the next frame, if it has arrived completely.
    pub fn take<T: Frame>(&mut self) -> Result<Option<T>, StreamLost> {
        match frame::split(&mut self.incoming)? {
            None => Ok(None),
            Some(payload) => Ok(Some(T::from_payload(&payload, self.version)?)),
        }
    }

    /// Waits for the next frame.
    pub async fn next<T: Frame>(&mut self) -> Result<T, StreamLost> {
        loop {
            if let Some(frame) = self.take()? {
                return Ok(frame);
            }
            self.progress().await?;
        }
    }
}

/// Writes some of the bytes. Those of an `urgent` stream do not wait for room that other streams have taken.
async fn write_quic(
    stream: &mut quinn::SendStream,
    bytes: &[u8],
    urgent: Option<&quinn::Connection>,
) -> Result<usize, quinn::WriteError> {
    let Some(connection) = urgent else {
        return stream.write(bytes).await;
    };
    let window = u64::from(CONNECTION_WINDOW);
    poll_fn(|cx| {
        connection.set_send_window(window + URGENT_WINDOW_BYTES);
        let written = Pin::new(&mut *stream).poll_write(cx, bytes);
        if let Poll::Ready(Ok(length)) = written {
            wrote_urgent(connection.congestion_state(), length);
        }
        connection.set_send_window(window);
        written
    })
    .await
}
