//! The sending half of a stream.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use folkmoot_io::congestion::{URGENT_WINDOW_BYTES, wrote_urgent};
use quinn_proto::{ClosedStream, ConnectionError, FinishError, StreamId, VarInt};
use tokio::io::AsyncWrite;

use crate::budget::{self, Budget};
use crate::link::Wait;
use crate::{Connection, until};

/// The sending half of a stream. Dropping it finishes it.
#[derive(Debug)]
pub struct SendStream {
    connection: Connection,
    id: StreamId,
    budget: Budget,
    is_urgent: AtomicBool,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    #[error("sending stopped by peer: error {0}")]
    Stopped(VarInt),
    #[error("connection lost")]
    ConnectionLost(#[from] ConnectionError),
    #[error("closed stream")]
    ClosedStream,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoppedError {
    #[error("connection lost")]
    ConnectionLost(#[from] ConnectionError),
}

impl From<WriteError> for io::Error {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Stopped(_) => Self::new(io::ErrorKind::ConnectionReset, error),
            _ => Self::new(io::ErrorKind::NotConnected, error),
        }
    }
}

impl SendStream {
    pub(crate) fn new(connection: Connection, id: StreamId) -> Self {
        Self {
            connection,
            id,
            budget: Budget::default(),
            is_urgent: AtomicBool::new(false),
        }
    }

    /// Queues the bytes as the windows permit. If it is cancelled, a part can have been queued.
    ///
    /// # Errors
    ///
    /// The stream is finished or stopped, or the connection has ended.
    pub async fn write_all(&mut self, mut bytes: &[u8]) -> Result<(), WriteError> {
        while !bytes.is_empty() {
            let written = poll_fn(|cx| self.poll_copy(cx, bytes)).await?;
            bytes = bytes.split_at(written).1;
        }
        Ok(())
    }

    /// Like [`write_all`](Self::write_all), without a copy.
    pub async fn write_chunk(&mut self, bytes: Bytes) -> Result<(), WriteError> {
        let (mut left, mut chunks) = (bytes.len(), [bytes]);
        while left > 0 {
            left -= poll_fn(|cx| {
                self.poll_with(cx, |mut stream| Ok(stream.write_chunks(&mut chunks)?.bytes))
            })
            .await?;
        }
        Ok(())
    }

    /// Ends the stream after the queued bytes.
    ///
    /// # Errors
    ///
    /// It is already finished.
    pub fn finish(&mut self) -> Result<(), ClosedStream> {
        match self
            .connection
            .change(|quic| quic.send_stream(self.id).finish())
        {
            Ok(()) | Err(FinishError::Stopped(_)) => Ok(()),
            Err(FinishError::ClosedStream) => Err(ClosedStream::default()),
        }
    }

    /// Lets this stream send before those with a lower priority. The default is 0. Above that, the stream is
    /// *urgent*: it is exempt from the connection's [pace](folkmoot_io::pace), and may exceed the window of
    /// [`Connection::set_send_window`].
    ///
    /// # Errors
    ///
    /// The stream has ended.
    pub fn set_priority(&self, priority: i32) -> Result<(), ClosedStream> {
        let mut state = self.connection.link().lock();
        self.is_urgent.store(priority > 0, Ordering::Relaxed);
        state.quic.send_stream(self.id).set_priority(priority)
    }

    /// Waits until the other side stops the stream with a code, or acknowledges all of a finished one.
    ///
    /// # Errors
    ///
    /// The connection ends first.
    pub async fn stopped(&self) -> Result<Option<VarInt>, StoppedError> {
        let link = self.connection.link();
        let end = || {
            let mut state = link.lock();
            match state.quic.send_stream(self.id).stopped() {
                Ok(None) => Some(Err(state.error.clone()?.into())),
                ended => Some(Ok(ended.ok().flatten())),
            }
        };
        until(&link.changed, end).await
    }

    fn poll_copy(&self, cx: &Context<'_>, bytes: &[u8]) -> Poll<Result<usize, WriteError>> {
        let part = bytes.get(..budget::BYTES).unwrap_or(bytes);
        self.poll_with(cx, |mut stream| stream.write(part))
    }

    fn poll_with(
        &self,
        cx: &Context<'_>,
        write: impl FnOnce(quinn_proto::SendStream<'_>) -> Result<usize, quinn_proto::WriteError>,
    ) -> Poll<Result<usize, WriteError>> {
        ready!(self.budget.poll(cx));
        let link = self.connection.link();
        let mut state = link.lock();
        if let Some(error) = &state.error {
            return Poll::Ready(Err(error.clone().into()));
        }
        let is_urgent = self.is_urgent.load(Ordering::Relaxed);
        let widened = state.send_window.filter(|_| is_urgent);
        if let Some(window) = widened {
            state.quic.set_send_window(window + URGENT_WINDOW_BYTES);
        }
        let written = write(state.quic.send_stream(self.id));
        if let Some(window) = widened {
            state.quic.set_send_window(window);
        }
        Poll::Ready(match written {
            Ok(bytes) => {
                if is_urgent {
                    wrote_urgent(state.quic.congestion_state().clone_box(), bytes);
                }
                link.flush(state);
                self.budget.spend(bytes);
                Ok(bytes)
            }
            // A full window of the connection hides that the stream is stopped.
            Err(quinn_proto::WriteError::Blocked) => {
                match state.quic.send_stream(self.id).stopped() {
                    Ok(Some(code)) => Err(WriteError::Stopped(code)),
                    _ => {
                        self.budget.refill();
                        return state.wait(Wait::Write(self.id), cx);
                    }
                }
            }
            Err(quinn_proto::WriteError::Stopped(code)) => Err(WriteError::Stopped(code)),
            Err(quinn_proto::WriteError::ClosedStream) => Err(WriteError::ClosedStream),
        })
    }
}

impl AsyncWrite for SendStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_copy(cx, bytes).map_err(io::Error::from)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(self.finish()?))
    }
}

impl Drop for SendStream {
    fn drop(&mut self) {
        let link = self.connection.link();
        let mut state = link.lock();
        state.cancel(Wait::Write(self.id));
        if state.error.is_some() {
            return;
        }
        let mut stream = state.quic.send_stream(self.id);
        let has_changed = match stream.finish() {
            // Only a reset frees a stopped stream (RFC 9000 §3.5).
            Err(FinishError::Stopped(code)) => stream.reset(code).is_ok(),
            finished => finished.is_ok(),
        };
        if has_changed {
            link.flush(state);
        }
    }
}
