//! An attempt to connect, before its handshake has cost anything.

use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Instant;

use quinn_proto::{ConnectionError, ConnectionId};

use crate::{Connecting, Connection, Endpoint, router};

/// An attempt to connect. Dropping it refuses it, and awaiting it accepts it.
#[derive(Debug)]
pub struct Incoming {
    endpoint: Endpoint,
    /// In a box, because a task keeps the room for it as long as it serves the connection.
    attempt: Option<Box<quinn_proto::Incoming>>,
}

/// The attempt already follows a retry. Dropping the error refuses it.
#[derive(Debug, thiserror::Error)]
#[error("retry() with validated Incoming")]
pub struct RetryError(Incoming);

impl RetryError {
    #[must_use]
    pub fn into_incoming(self) -> Incoming {
        self.0
    }
}

impl Incoming {
    pub(crate) fn new(endpoint: Endpoint, attempt: quinn_proto::Incoming) -> Self {
        Self {
            endpoint,
            attempt: Some(Box::new(attempt)),
        }
    }

    /// Computes the first step of the handshake on this thread. `quinn-proto` needs the whole endpoint
    /// for it, so the receiver waits meanwhile.
    ///
    /// # Errors
    ///
    /// The attempt is invalid or too old, or the endpoint has stopped.
    pub fn accept(mut self) -> Result<Connecting, ConnectionError> {
        let (attempt, router, mut answer) = (self.take(), self.endpoint.router(), Vec::new());
        let mut table = router.lock();
        if table.is_stopped {
            table.quic.ignore(attempt);
            return Err(router::stopped());
        }
        match table
            .quic
            .accept(attempt, Instant::now(), &mut answer, None)
        {
            Ok(new) => Ok(Connecting::new(router.add(table, new))),
            Err(error) => {
                drop(table);
                if let Some(transmit) = &error.response {
                    router.socket.answer(transmit, &answer);
                }
                Err(error.cause)
            }
        }
    }

    pub fn refuse(self) {
        drop(self);
    }

    /// Asks the other side to prove its address with a new attempt.
    ///
    /// # Errors
    ///
    /// It has already done so.
    pub fn retry(mut self) -> Result<(), RetryError> {
        let (attempt, router, mut answer) = (self.take(), self.endpoint.router(), Vec::new());
        let retry = router.lock().quic.retry(attempt, &mut answer);
        retry
            .map(|transmit| router.socket.answer(&transmit, &answer))
            .map_err(|error| RetryError(Self::new(self.endpoint.clone(), error.into_incoming())))
    }

    #[must_use]
    pub fn remote_address(&self) -> SocketAddr {
        self.attempt().remote_address()
    }

    /// Returns whether the other side has proved that it receives at its address.
    #[must_use]
    pub fn remote_address_validated(&self) -> bool {
        self.attempt().remote_address_validated()
    }

    /// Returns the id that the other side chose for its first attempt.
    #[must_use]
    pub fn orig_dst_cid(&self) -> ConnectionId {
        *self.attempt().orig_dst_cid()
    }

    #[expect(clippy::expect_used, reason = "an answer consumes the handle")]
    fn attempt(&self) -> &quinn_proto::Incoming {
        self.attempt.as_ref().expect("an unanswered attempt")
    }

    #[expect(clippy::expect_used, reason = "an answer consumes the handle")]
    fn take(&mut self) -> quinn_proto::Incoming {
        *self.attempt.take().expect("an unanswered attempt")
    }
}

impl IntoFuture for Incoming {
    type Output = Result<Connection, ConnectionError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + Sync>>;

    fn into_future(self) -> Self::IntoFuture {
        let accepted = self.accept();
        Box::pin(async { accepted?.await })
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        if let Some(attempt) = self.attempt.take() {
            let (router, mut answer) = (self.endpoint.router(), Vec::new());
            let transmit = router.lock().quic.refuse(*attempt, &mut answer);
            router.socket.answer(&transmit, &answer);
        }
    }
}
