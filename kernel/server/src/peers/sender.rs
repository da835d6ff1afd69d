//! The streams on which this server sends to a peer: an ordered one, and one with priority.

use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;

use folkmoot_proto::handshake::Version;
use folkmoot_proto::peer::StreamPurpose;
use folkmoot_proto::{ServerId, frame};
use tokio::sync::mpsc;

use super::route::{self, Route};
use super::{PeerEvent, PeersContext, close, peer_version};
use crate::fatal::Task;
use crate::lock::lock;
use crate::transport;
use crate::transport::close::Close;
use crate::transport::stream::Outgoing;

/// The priority of the priority stream. The ordered stream has 0.
const PRIORITY: i32 = 1;
/// The time for which messages wait for the peer's connection, because a later switch to it can
/// lose some. Without that connection, the peer cannot reply to them anyway.
const ACCEPT_WAIT: Duration = Duration::from_millis(500);
const COUNT_EVERY: Duration = Duration::from_secs(2);

/// The reason the streams to a peer have ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error("{0}")]
    Connection(#[from] folkmoot_quic::ConnectionError),
    #[error("{0}")]
    Write(#[from] folkmoot_quic::WriteError),
    #[error("{0}")]
    Hello(#[from] frame::FrameError),
}

/// The sender of the queued messages for a peer. It lasts as long as one dialled connection.
pub(super) struct Sender<'a> {
    pub(super) peer: ServerId,
    pub(super) dialled: &'a folkmoot_quic::Connection,
    pub(super) version: Version,
    pub(super) ordered: &'a Outgoing,
    pub(super) priority: &'a Outgoing,
    /// Receives each connection that is chosen for the messages.
    pub(super) carrier: &'a Mutex<Option<folkmoot_quic::Connection>>,
    pub(super) context: &'a PeersContext,
}

/// The task that writes one stream. It ends when this is dropped.
struct Writer(Task);

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Sender<'_> {
    /// Sends until the dialled connection fails.
    pub(super) async fn run(&self) -> Result<Infallible, SendError> {
        if !self.answers() {
            return self.write(self.dialled).await;
        }
        let peer = self.peer;
        loop {
            // The peer checks this server, and dials back. If it has restarted, it resets the
            // connection, which would otherwise seem open until its next keep-alive.
            let mut greeting = self.open(self.dialled, StreamPurpose::Greeting).await?;
            let _ = greeting.finish();
            let chosen = tokio::time::timeout(ACCEPT_WAIT, self.next_choice(None)).await;
            let connection = chosen.unwrap_or_else(|_| self.dialled.clone());
            let is_shared = connection.side().is_server();
            tracing::debug!(%peer, is_shared, "chose the connection for messages");
            tokio::select! {
                result = self.write(&connection) => if !is_shared {
                    return result;
                },
                // A delayed stream on this connection can displace its successor at the peer, which
                // only the next write would show. The peer's new connection shows it (rule R2).
                _ = self.next_choice(Some(connection.stable_id())) => if is_shared {
                    close(&connection, Close::Gone);
                },
            }
            self.context.send_event(PeerEvent::StreamLost(peer)).await;
        }
    }

    fn answers(&self) -> bool {
        route::answers(self.context.own.server, self.peer, self.version)
    }

    fn choice(&self) -> Option<folkmoot_quic::Connection> {
        let remote = |it: &folkmoot_quic::Connection| {
            (transport::canonical(it.remote_address()), peer_version(it))
        };
        let accepted = self.context.accepted.borrow().get(&self.peer).cloned();
        let accepted = accepted.filter(|it| it.close_reason().is_none());
        match route::choose(remote(self.dialled), accepted.as_ref().map(remote))? {
            Route::Dialled => Some(self.dialled.clone()),
            Route::Accepted => accepted,
        }
    }

    /// Waits until a connection is chosen that does not have the id `present`.
    async fn next_choice(&self, present: Option<usize>) -> folkmoot_quic::Connection {
        let mut changes = self.context.accepted.subscribe();
        loop {
            if let Some(next) = self.choice().filter(|it| Some(it.stable_id()) != present) {
                return next;
            }
            // This cannot fail, because the context has a sender.
            let _ = changes.changed().await;
        }
    }

    /// Opens both streams, and writes them until one fails. Each has a task of its own, so that a
    /// message polls nothing else.
    async fn write(&self, connection: &folkmoot_quic::Connection) -> Result<Infallible, SendError> {
        *lock(self.carrier) = Some(connection.clone());
        // The priority stream can exceed only a window that is set in this way.
        connection.set_send_window(transport::PEER_SEND_BYTES);
        let ordered = self.open(connection, StreamPurpose::Ordered).await?;
        let priority = self.open(connection, StreamPurpose::Priority).await?;
        // This fails only if the stream is closed, which the first write reports too.
        let _ = priority.set_priority(PRIORITY);
        let (failed, mut failures) = mpsc::channel::<folkmoot_quic::WriteError>(1);
        let spawn = |queue: Outgoing, mut stream: folkmoot_quic::SendStream| {
            let failed = failed.clone();
            let task = self.context.fatal.spawn(async move {
                if let Err(error) = queue.write(&mut stream, |_| {}).await {
                    let _ = failed.try_send(error);
                }
            });
            Writer(task)
        };
        let _writers = [
            spawn(self.ordered.clone(), ordered),
            spawn(self.priority.clone(), priority),
        ];
        tokio::select! {
            Some(error) = failures.recv() => Err(error.into()),
            error = connection.closed() => Err(error.into()),
            never = self.count_losses(connection) => match never {},
        }
    }

    /// Adds a connection's packets to those of the peer's former connections.
    async fn count_losses(&self, connection: &folkmoot_quic::Connection) -> Infallible {
        let Some(metrics) = &self.context.metrics else {
            std::future::pending().await
        };
        let mut counted = connection.losses();
        loop {
            tokio::time::sleep(COUNT_EVERY).await;
            let before = std::mem::replace(&mut counted, connection.losses());
            let mut figures = metrics.figures();
            let (lost, sent) = figures.losses.entry(self.peer).or_default();
            *lost += counted.0 - before.0;
            *sent += counted.1 - before.1;
        }
    }

    async fn open(
        &self,
        connection: &folkmoot_quic::Connection,
        purpose: StreamPurpose,
    ) -> Result<folkmoot_quic::SendStream, SendError> {
        let (own, version) = (&self.context.own, self.version);
        let mut stream = connection.open_uni().await?;
        let mut frames = Vec::new();
        frame::encode(&own.hello(purpose), version, &mut frames)?;
        if version >= Version::V3 {
            frame::encode(&own.process, version, &mut frames)?;
        }
        stream.write_all(&frames).await?;
        Ok(stream)
    }
}
