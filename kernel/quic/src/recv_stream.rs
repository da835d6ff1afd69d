//! The receiving half of a stream.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use quinn_proto::{Chunk, ConnectionError, ReadableError, StreamId, VarInt};

use crate::Connection;
use crate::budget::Budget;
use crate::link::Wait;

/// The receiving half of a stream. Dropping it before its end stops the sender with the code 0.
#[derive(Debug)]
pub struct RecvStream {
    connection: Connection,
    id: StreamId,
    budget: Budget,
    has_ended: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("stream reset by peer: error {0}")]
    Reset(VarInt),
    #[error("connection lost")]
    ConnectionLost(#[from] ConnectionError),
    #[error("closed stream")]
    ClosedStream,
    #[error("ordered read after unordered read")]
    IllegalOrderedRead,
}

impl RecvStream {
    pub(crate) fn new(connection: Connection, id: StreamId) -> Self {
        Self {
            connection,
            id,
            budget: Budget::default(),
            has_ended: false,
        }
    }

    /// Returns the next bytes without a copy, or none at the end of the stream. Cancel safe.
    ///
    /// # Errors
    ///
    /// The sender has reset the stream, or the connection has ended and all received bytes are read.
    pub async fn read_chunk(
        &mut self,
        bytes_max: usize,
        is_ordered: bool,
    ) -> Result<Option<Chunk>, ReadError> {
        poll_fn(|cx| self.poll_chunk(cx, bytes_max, is_ordered)).await
    }

    fn poll_chunk(
        &mut self,
        cx: &Context<'_>,
        bytes_max: usize,
        is_ordered: bool,
    ) -> Poll<Result<Option<Chunk>, ReadError>> {
        ready!(self.budget.poll(cx));
        if self.has_ended {
            return Poll::Ready(Ok(None));
        }
        let link = self.connection.link();
        let mut state = link.lock();
        let (next, has_credit) = {
            let mut stream = state.quic.recv_stream(self.id);
            let mut chunks = stream.read(is_ordered).map_err(|error| match error {
                ReadableError::ClosedStream => ReadError::ClosedStream,
                ReadableError::IllegalOrderedRead => ReadError::IllegalOrderedRead,
            })?;
            (chunks.next(bytes_max), chunks.finalize().should_transmit())
        };
        self.has_ended = matches!(next, Ok(None) | Err(quinn_proto::ReadError::Reset(_)));
        let result = match (next, &state.error) {
            (Ok(chunk), _) => Poll::Ready(Ok(
                chunk.inspect(|chunk| self.budget.spend(chunk.bytes.len()))
            )),
            (Err(quinn_proto::ReadError::Reset(code)), _) => {
                Poll::Ready(Err(ReadError::Reset(code)))
            }
            (Err(quinn_proto::ReadError::Blocked), Some(error)) => {
                Poll::Ready(Err(error.clone().into()))
            }
            (Err(quinn_proto::ReadError::Blocked), None) => {
                self.budget.refill();
                state.wait(Wait::Read(self.id), cx)
            }
        };
        if has_credit {
            link.flush(state);
        }
        result
    }
}

impl Drop for RecvStream {
    fn drop(&mut self) {
        let link = self.connection.link();
        let mut state = link.lock();
        state.cancel(Wait::Read(self.id));
        if state.error.is_none()
            && state
                .quic
                .recv_stream(self.id)
                .stop(VarInt::from_u32(0))
                .is_ok()
        {
            link.flush(state);
        }
    }
}
