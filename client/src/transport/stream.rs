//! A stream of frames over QUIC.

use bytes::{Buf, BytesMut};
use folkmoot_proto::frame::{self, Frame, FrameError};
use folkmoot_proto::handshake::Version;

/// The size of a read: a few packets.
const READ_BYTES: usize = 64 * 1024;

/// The reason a stream is no longer usable.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum StreamLost {
    #[error("the stream ended")]
    Ended,
    #[error("cannot read: {0}")]
    Read(#[from] quinn::ReadError),
    #[error("cannot write: {0}")]
    Write(#[from] quinn::WriteError),
    #[error("the server sent an invalid frame: {0}")]
    Frame(#[from] FrameError),
}

/// A stream of frames in both directions. Its buffers keep partial frames when a future is dropped.
pub(crate) struct FrameStream {
    /// The version of the stream's connection.
    version: Version,
    send: quinn::SendStream,
    recv: quinn::RecvStream,
    outgoing: BytesMut,
    incoming: BytesMut,
    scratch: Vec<u8>,
}

impl FrameStream {
    pub(crate) fn new(
        version: Version,
        (send, recv): (quinn::SendStream, quinn::RecvStream),
    ) -> Self {
        Self {
            version,
            send,
            recv,
            outgoing: BytesMut::new(),
            incoming: BytesMut::new(),
            scratch: Vec::new(),
        }
    }

    pub(crate) fn version(&self) -> Version {
        self.version
    }

    /// Appends a frame to the write buffer.
    pub(crate) fn queue(&mut self, value: &impl Frame) -> Result<(), FrameError> {
        self.scratch.clear();
        frame::encode(value, self.version, &mut self.scratch)?;
        self.outgoing.extend_from_slice(&self.scratch);
        Ok(())
    }

    /// Returns the number of bytes in the write buffer.
    pub(crate) fn queued(&self) -> usize {
        self.outgoing.len()
    }

    /// Writes from the buffer and reads into the buffer, until one of them makes progress.
    pub(crate) async fn progress(&mut self) -> Result<(), StreamLost> {
        tokio::select! {
            written = self.send.write(&self.outgoing), if !self.outgoing.is_empty() => {
                self.outgoing.advance(written?);
            }
            chunk = self.recv.read_chunk(READ_BYTES, true) => {
                let chunk = chunk?.ok_or(StreamLost::Ended)?;
                self.incoming.extend_from_slice(&chunk.bytes);
            }
        }
        Ok(())
    }

    /// Returns the next frame, if it has arrived completely.
    pub(crate) fn take<T: Frame>(&mut self) -> Result<Option<T>, StreamLost> {
        match frame::split(&mut self.incoming)? {
            None => Ok(None),
            Some(payload) => Ok(Some(T::from_payload(&payload, self.version)?)),
        }
    }

    /// Waits for the next frame.
    pub(crate) async fn next<T: Frame>(&mut self) -> Result<T, StreamLost> {
        loop {
            if let Some(frame) = self.take()? {
                return Ok(frame);
            }
            self.progress().await?;
        }
    }
}
