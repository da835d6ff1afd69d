//! The writes of a row.

use std::time::{Duration, Instant};

use anyhow::Result;
use folkmoot_e2e::links::random_value;
use futures_util::future::join_all;

use super::rows::{LARGE_BYTES, Row};
use crate::clients::{Dial, connect, new_node, new_path};
use crate::writers::{Writes, write};

const SMALL_BYTES: usize = 100;
/// The number of large values that a follower misses before it catches up.
const MISSED_VALUES: usize = 40;

/// The writers of a row: one of small values at the leader, and those of large values.
pub(super) struct Load<C> {
    is_single: bool,
    small: Writers<C>,
    large: Writers<C>,
}

impl<C: Dial> Load<C> {
    pub(super) async fn connect(
        row: Row,
        endpoints: &[String],
        leader: usize,
        follower: usize,
    ) -> Result<Self> {
        let bulk = row.bulk();
        let server = if bulk.is_forwarded { follower } else { leader };
        Ok(Self {
            is_single: bulk.is_single,
            small: Writers::connect(&endpoints[leader], 1, SMALL_BYTES).await?,
            large: Writers::connect(&endpoints[server], bulk.writers, bulk.bytes).await?,
        })
    }

    /// Creates the values that a follower misses.
    pub(super) async fn fill(&self) -> Result<()> {
        for _ in 0..MISSED_VALUES {
            let value = random_value(LARGE_BYTES);
            self.small.clients[0].create(&new_path(), &value).await?;
        }
        Ok(())
    }

    /// Writes until the future is dropped.
    pub(super) async fn write(&self) {
        let large = async {
            match self.is_single {
                true => self.large.write_once().await,
                false => self.large.keep_writing().await,
            }
        };
        tokio::join!(self.small.keep_writing(), large);
    }

    pub(super) fn longest_pause(&self, began: Instant, ended: Instant) -> Duration {
        let times = [vec![began], self.small.ends(), vec![ended]].concat();
        let pauses = times.windows(2).map(|pair| pair[1] - pair[0]);
        pauses.max().unwrap_or_default()
    }

    pub(super) fn large_writes_until(&self, time: Instant) -> usize {
        self.large.ends().iter().filter(|end| **end <= time).count()
    }
}

/// Clients of one server that write the same value to the same node.
struct Writers<C> {
    clients: Vec<C>,
    endpoint: String,
    path: String,
    value: Vec<u8>,
    writes: Writes,
}

impl<C: Dial> Writers<C> {
    async fn connect(endpoint: &str, count: usize, bytes: usize) -> Result<Self> {
        let clients = connect::<C>(&[endpoint.to_owned()], count).await?;
        let path = match count {
            0 => String::new(),
            _ => new_node(&clients).await?,
        };
        Ok(Self {
            clients,
            endpoint: endpoint.to_owned(),
            path,
            value: random_value(bytes),
            writes: Writes::default(),
        })
    }

    async fn write_once(&self) {
        for client in &self.clients {
            let sent = Instant::now();
            if client.set(&self.path, &self.value).await.is_ok() {
                self.writes.borrow_mut().push(sent..Instant::now());
            }
        }
    }

    async fn keep_writing(&self) {
        let node = (self.path.as_str(), self.value.as_slice());
        let clients = self.clients.iter().cloned();
        join_all(clients.map(|client| write(client, &self.endpoint, node, &self.writes))).await;
    }

    fn ends(&self) -> Vec<Instant> {
        self.writes.borrow().iter().map(|write| write.end).collect()
    }
}
