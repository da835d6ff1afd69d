//! The protocol between clients and workers: one JSON document per line over TCP.

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// A request. It names only a key, so a split or a merge of another range does not delay it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Get {
        key: String,
    },
    /// Sets the value if the key has the version `expected`. `None` requires that the key does not
    /// exist.
    Put {
        key: String,
        value: String,
        expected: Option<u64>,
    },
}

/// The answer of a worker.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    Value(Option<Versioned>),
    Written {
        version: u64,
    },
    /// The key does not have the expected version. Nothing was written.
    Conflict,
    /// This worker does not own the key's partition, or does not serve it yet. Nothing was done.
    Moved,
}

/// A value, and the number of times it was replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Versioned {
    pub(crate) value: String,
    pub(crate) version: u64,
}

/// A connection that carries one JSON document per line.
pub(crate) struct Lines(BufReader<TcpStream>);

impl Lines {
    pub(crate) fn new(stream: TcpStream) -> Self {
        Self(BufReader::new(stream))
    }

    pub(crate) async fn send(&mut self, message: &impl Serialize) -> std::io::Result<()> {
        let mut line = serde_json::to_vec(message)?;
        line.push(b'\n');
        self.0.get_mut().write_all(&line).await
    }

    /// Returns the next message, or `None` if the other side has closed the connection.
    pub(crate) async fn receive<T: for<'a> Deserialize<'a>>(
        &mut self,
    ) -> std::io::Result<Option<T>> {
        let mut line = String::new();
        match self.0.read_line(&mut line).await? {
            0 => Ok(None),
            _ => Ok(Some(serde_json::from_str(&line)?)),
        }
    }
}
