//! A connection within one process, with the streams and the closing of a QUIC connection.

use std::sync::Arc;

use tokio::io::DuplexStream;
use tokio::sync::{Mutex, mpsc, watch};

/// The bytes that wait in one direction of a stream. The writer then waits for the reader.
const PIPE_BYTES: usize = 64 * 1024;

/// The sending half of a stream. Dropping it ends the stream.
pub type Writer = DuplexStream;
/// The receiving half of a stream.
pub type Reader = DuplexStream;

/// One end of a connection. Cheap to clone. Dropping the last clone closes the connection.
#[derive(Clone, Debug)]
pub struct Connection(Arc<End>);

#[derive(Debug)]
struct End {
    opened: mpsc::UnboundedSender<(Writer, Reader)>,
    accepted: Mutex<mpsc::UnboundedReceiver<(Writer, Reader)>>,
    reason: watch::Sender<Option<String>>,
}

impl End {
    fn close(&self, reason: &str) {
        self.reason.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert_with(|| reason.to_owned());
            is_first
        });
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.close("the connection was closed");
    }
}

impl Connection {
    /// Returns both ends of a new connection.
    #[must_use]
    pub fn pair() -> (Self, Self) {
        let reason = watch::Sender::new(None);
        let (to_one, at_one) = mpsc::unbounded_channel();
        let (to_other, at_other) = mpsc::unbounded_channel();
        let end = |opened, accepted| {
            Self(Arc::new(End {
                opened,
                accepted: Mutex::new(accepted),
                reason: reason.clone(),
            }))
        };
        (end(to_other, at_one), end(to_one, at_other))
    }

    /// Opens a stream. On a closed connection, it ends without data.
    #[must_use]
    pub fn open(&self) -> (Writer, Reader) {
        let (own_writer, their_reader) = tokio::io::duplex(PIPE_BYTES);
        let (their_writer, own_reader) = tokio::io::duplex(PIPE_BYTES);
        if self.close_reason().is_none() {
            // This fails only if the other end is gone.
            let _ = self.0.opened.send((their_writer, their_reader));
        }
        (own_writer, own_reader)
    }

    /// Waits for a stream that the other end opens. Returns none once the connection is closed.
    pub async fn accept(&self) -> Option<(Writer, Reader)> {
        let mut accepted = self.0.accepted.lock().await;
        tokio::select! {
            biased;
            _ = self.closed() => None,
            stream = accepted.recv() => stream,
        }
    }

    /// Closes the connection, unless it is closed. Its streams end when their owners drop them.
    pub fn close(&self, reason: &str) {
        self.0.close(reason);
    }

    #[must_use]
    pub fn close_reason(&self) -> Option<String> {
        self.0.reason.borrow().clone()
    }

    /// Waits until either end closes the connection, and returns the reason.
    pub async fn closed(&self) -> String {
        let mut changes = self.0.reason.subscribe();
        let reason = changes.wait_for(Option::is_some).await;
        let reason = reason.ok().and_then(|reason| reason.clone());
        reason.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn streams_carry_bytes_and_the_first_reason_reaches_both_ends() {
        let (client, server) = Connection::pair();
        let (mut writer, _reader) = client.open();
        writer.write_all(b"frame").await.unwrap();
        drop(writer);
        let (_writer, mut reader) = server.accept().await.unwrap();
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).await.unwrap();
        assert_eq!(bytes, b"frame");

        server.close("revoked");
        assert!(server.accept().await.is_none());
        drop(server);
        assert_eq!(client.closed().await, "revoked");
        assert_eq!(client.open().1.read(&mut [0]).await.unwrap(), 0);
    }
}
