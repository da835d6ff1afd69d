//! The handles of a connection.

use std::any::Any;
use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use quinn_proto::{ConnectionError, Dir, Side, StreamId, VarInt};

use crate::budget::Budget;
use crate::link::{Link, Wait};
use crate::{RecvStream, SendStream, until};

/// A handshake in progress. Dropping it closes the connection.
#[derive(Debug)]
pub struct Connecting(Option<Connection>);

impl Connecting {
    pub(crate) fn new(link: Arc<Link>) -> Self {
        let budget = Budget::default();
        Self(Some(Connection(Arc::new(Owner { link, budget }))))
    }
}

impl Future for Connecting {
    type Output = Result<Connection, ConnectionError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(connection) = self.0.take() else {
            panic!("a handshake was polled after its end");
        };
        let mut state = connection.link().lock();
        if state.is_connected {
            drop(state);
            return Poll::Ready(Ok(connection));
        }
        if let Some(error) = &state.error {
            return Poll::Ready(Err(error.clone()));
        }
        self.0 = Some(connection.clone());
        state.wait(Wait::Handshake, cx)
    }
}

/// A connection. Cheap to clone. It closes with the code 0 when its last handle or stream is dropped.
///
/// All of its futures are cancel safe, and fail only with the reason for the connection's end.
#[derive(Clone)]
pub struct Connection(Arc<Owner>);

struct Owner {
    link: Arc<Link>,
    budget: Budget,
}

impl Connection {
    /// Opens a stream as soon as the other side permits one more. It learns of it with the first bytes.
    pub async fn open_uni(&self) -> Result<SendStream, ConnectionError> {
        let id = self.open(Dir::Uni).await?;
        Ok(SendStream::new(self.clone(), id))
    }

    /// Like [`open_uni`](Self::open_uni), for both directions.
    pub async fn open_bi(&self) -> Result<(SendStream, RecvStream), ConnectionError> {
        Ok(self.halves(self.open(Dir::Bi).await?))
    }

    /// Waits for a stream of the other side. Streams that arrived before a close are still returned.
    pub async fn accept_uni(&self) -> Result<RecvStream, ConnectionError> {
        let id = self.accept(Dir::Uni).await?;
        Ok(RecvStream::new(self.clone(), id))
    }

    /// Like [`accept_uni`](Self::accept_uni), for both directions.
    pub async fn accept_bi(&self) -> Result<(SendStream, RecvStream), ConnectionError> {
        Ok(self.halves(self.accept(Dir::Bi).await?))
    }

    /// Discards unsent data, and sends the code and the reason. The [reason](Self::close_reason) on this
    /// side becomes `LocallyClosed`, even if the connection has already ended.
    pub fn close(&self, code: VarInt, reason: &[u8]) {
        self.link().close(code, Bytes::copy_from_slice(reason));
    }

    pub async fn closed(&self) -> ConnectionError {
        until(&self.link().changed, || self.close_reason()).await
    }

    #[must_use]
    pub fn close_reason(&self) -> Option<ConnectionError> {
        self.link().lock().error.clone()
    }

    #[must_use]
    pub fn side(&self) -> Side {
        self.link().lock().quic.side()
    }

    /// Returns a number that no other connection has while this one has a handle.
    #[must_use]
    pub fn stable_id(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    #[must_use]
    pub fn remote_address(&self) -> SocketAddr {
        self.link().lock().quic.remote_address()
    }

    #[must_use]
    pub fn rtt(&self) -> Duration {
        self.link().lock().quic.rtt()
    }

    /// Returns the numbers of lost packets and of all packets that this side has sent. Only a later
    /// acknowledgement shows a loss, so a silent peer causes none.
    #[must_use]
    pub fn losses(&self) -> (u64, u64) {
        let path = self.link().lock().quic.stats().path;
        (path.lost_packets, path.sent_packets)
    }

    /// Returns a [`HandshakeData`](crate::crypto::rustls::HandshakeData).
    #[must_use]
    pub fn handshake_data(&self) -> Option<Box<dyn Any>> {
        self.link().lock().quic.crypto_session().handshake_data()
    }

    /// Returns the certificates of the other side, as a `Vec<CertificateDer>`.
    #[must_use]
    pub fn peer_identity(&self) -> Option<Box<dyn Any>> {
        self.link().lock().quic.crypto_session().peer_identity()
    }

    /// Limits the streams that the other side opens.
    pub fn set_max_concurrent_bi_streams(&self, count: VarInt) {
        self.change(|quic| quic.set_max_concurrent_streams(Dir::Bi, count));
    }

    /// Limits the unread bytes of all streams.
    pub fn set_receive_window(&self, bytes: VarInt) {
        self.change(|quic| quic.set_receive_window(bytes));
    }

    /// Limits the unacknowledged bytes of all streams.
    pub fn set_send_window(&self, bytes: u64) {
        let mut state = self.link().lock();
        state.send_window = Some(bytes);
        state.quic.set_send_window(bytes);
        self.link().flush(state);
    }

    pub(crate) fn link(&self) -> &Arc<Link> {
        &self.0.link
    }

    /// Changes the state machine, and lets the driver send the effects.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut quinn_proto::Connection) -> T) -> T {
        let mut state = self.link().lock();
        let result = change(&mut state.quic);
        self.link().flush(state);
        result
    }

    async fn open(&self, direction: Dir) -> Result<StreamId, ConnectionError> {
        self.0.budget.pay_for_opening().await;
        let next = || {
            let mut state = self.link().lock();
            let error = state.error.clone().map(Err);
            error.or_else(|| state.quic.streams().open(direction).map(Ok))
        };
        until(&self.link().changed, next).await
    }

    async fn accept(&self, direction: Dir) -> Result<StreamId, ConnectionError> {
        // In a `select!`, a yield would let the close overtake the streams that arrived before it.
        if self.close_reason().is_none() {
            self.0.budget.pay_for_opening().await;
        }
        let next = || {
            let mut state = self.link().lock();
            let stream = state.quic.streams().accept(direction).map(Ok);
            stream.or_else(|| state.error.clone().map(Err))
        };
        until(&self.link().changed, next).await
    }

    fn halves(&self, id: StreamId) -> (SendStream, RecvStream) {
        (
            SendStream::new(self.clone(), id),
            RecvStream::new(self.clone(), id),
        )
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Connection")
            .field(&self.remote_address())
            .finish()
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        if self.link.lock().error.is_none() {
            self.link.close(VarInt::from_u32(0), Bytes::new());
        }
    }
}
