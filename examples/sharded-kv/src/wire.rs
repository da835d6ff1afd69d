//! The protocol of clients and workers: one JSON document per line over TCP.

use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;
use std::time::Duration;

use folkmoot_client::{PartitionId, Zxid};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// A request. A client names only a key, so a split or a merge of another range does not delay it.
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
    /// From an owner to this incarnation of a follower.
    Replicate {
        follower: Zxid,
        update: Update,
    },
    /// From a replica that prepares to its owner.
    Copy(PageRequest),
}

/// The keys that have one hash. There is almost always just one.
pub(crate) type Bucket = BTreeMap<String, Versioned>;

/// The hashes of a partition, or of a part of it.
pub(crate) type Hashes = RangeInclusive<u64>;

/// The owner's token, and a number that rises with each of its accesses to the data.
pub(crate) type Stamp = (Zxid, u64);

/// The owner's data of some hashes, which replaces that of a follower.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Update {
    /// The whole range of the partition.
    pub(crate) range: Hashes,
    pub(crate) stamp: Stamp,
    pub(crate) hashes: Hashes,
    pub(crate) buckets: BTreeMap<u64, Bucket>,
}

/// A request to replicate the first page of `hashes` to the replica with this ticket.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PageRequest {
    pub(crate) partition: PartitionId,
    pub(crate) ticket: String,
    pub(crate) hashes: Hashes,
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
    /// This worker does not own the key's partition, or cannot serve it now. Nothing was done.
    Moved,
    /// The follower has the hashes up to this one on its disk.
    Stored {
        last: u64,
    },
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

/// The idle connections to workers, by address.
#[derive(Default)]
pub(crate) struct Connections(HashMap<String, Lines>);

impl Connections {
    /// Sends a request, and returns the answer. The time limit applies to connecting, and again to the rest.
    pub(crate) async fn exchange(
        &mut self,
        address: &str,
        request: &Request,
        limit: Duration,
    ) -> Result<Answer, Lost> {
        let mut lines = match self.0.remove(address) {
            Some(lines) => lines,
            None => {
                let connecting = TcpStream::connect(address);
                let connected = tokio::time::timeout(limit, connecting).await;
                let stream = connected
                    .map_err(|_| Lost::BeforeSending)?
                    .map_err(|_| Lost::BeforeSending)?;
                Lines::new(stream)
            }
        };
        let exchange = async {
            lines.send(request).await?;
            lines.receive().await
        };
        match tokio::time::timeout(limit, exchange).await {
            Ok(Ok(Some(answer))) => {
                self.0.insert(address.to_owned(), lines);
                Ok(answer)
            }
            _ => Err(Lost::Sent),
        }
    }
}

/// The reason a request has no answer.
pub(crate) enum Lost {
    BeforeSending,
    /// The worker may have executed the request.
    Sent,
}
