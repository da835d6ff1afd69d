//! The operations of a coordination service that the workloads need.

#![allow(async_fn_in_trait, reason = "all clients run on one thread")]

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, bail};

/// The timeout of sessions and leases, for all systems.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of permits of each semaphore.
pub const PERMITS: usize = 4;

/// The requests that all connections have sent, without heartbeats.
static REQUESTS: AtomicU64 = AtomicU64::new(0);

/// Counts a request from a client to a server.
pub fn count_request() {
    REQUESTS.fetch_add(1, Ordering::Relaxed);
}

/// Returns the number of requests so far.
pub fn requests() -> u64 {
    REQUESTS.load(Ordering::Relaxed)
}

/// A value and its version, for [`Connection::compare_and_set`].
pub type Versioned = (Vec<u8>, i64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// The connected server answers from its own state.
    Local,
    /// The read reflects every write acknowledged before it.
    Linearizable,
}

/// The recipes that grant something until it is released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipe {
    Lock,
    /// A semaphore with [`PERMITS`] permits, of which each grant takes one.
    Semaphore,
    Election,
}

/// The result of [`Connection::compare_and_set`].
pub enum Swap {
    Done,
    /// Another client has changed the value. Some systems reply with the current one.
    Conflict(Option<Versioned>),
}

/// A session on a connection to one server. Clones share it.
///
/// There is one implementation for each protocol, and each workload is written once. Recipes take
/// the path of a node that [`Connection::prepare`] has created for them.
pub trait Connection: Clone + 'static {
    /// A grant of a recipe.
    type Grant;
    type Watch: Watch;
    /// The items of a queue that a worker has taken.
    type Taken: Default;

    /// Creates a node for a recipe or as the parent of others, if the system has parents.
    async fn prepare(&self, path: &str) -> Result<()>;
    async fn create(&self, path: &str, value: &[u8]) -> Result<()>;
    /// Creates many nodes, in the largest batches that the system accepts by default.
    async fn create_all(&self, paths: &[String], value: &[u8]) -> Result<()>;
    async fn set(&self, path: &str, value: &[u8]) -> Result<()>;
    async fn get(&self, path: &str, consistency: Consistency) -> Result<Versioned>;
    async fn compare_and_set(&self, path: &str, value: &[u8], version: i64) -> Result<Swap>;
    /// Watches the value of a node.
    async fn watch(&self, path: &str) -> Result<Self::Watch>;

    async fn acquire(&self, recipe: Recipe, path: &str) -> Result<Self::Grant>;
    async fn release(&self, grant: Self::Grant) -> Result<()>;
    /// Adds items, in one request if the recipe permits that.
    async fn put(&self, queue: &str, items: &[&str]) -> Result<()>;
    /// Waits for an item, and completes the one before. Fetches up to `max` items at a time if the
    /// recipe permits that.
    async fn take(&self, queue: &str, max: u32, taken: &mut Self::Taken) -> Result<()>;

    /// Enters a double barrier, and leaves it again, together with all participants.
    async fn pass_barrier(&self, _path: &str, _participants: usize) -> Result<()> {
        bail!("this recipe is not implemented")
    }
    async fn close_latch(&self, _path: &str, _count: usize) -> Result<()> {
        bail!("this recipe is not implemented")
    }
    async fn count_down(&self, _path: &str) -> Result<()> {
        bail!("this recipe is not implemented")
    }
    async fn wait_for_latch(&self, _path: &str) -> Result<()> {
        bail!("this recipe is not implemented")
    }

    /// Adds 1 to a number that all clients share. Without a recipe for this, clients read the
    /// number, and replace it if nobody else has done so in the meantime.
    async fn count(&self, path: &str) -> Result<()> {
        change(self, path, 1).await
    }
    /// Takes a permit from a rate limit that is never exhausted. Without a recipe for this, clients
    /// share the number of permits that are left.
    async fn take_permit(&self, path: &str) -> Result<()> {
        change(self, path, -1).await
    }
}

/// Notifications of the changes of one node.
pub trait Watch: 'static {
    /// Waits for the next change.
    async fn changed(&mut self) -> Result<()>;
    /// Prepares for another change, where a watch ends with its first one.
    async fn renew(&mut self) -> Result<()> {
        Ok(())
    }
}

/// The first value of a shared number, high enough to be reduced many times.
pub const NUMBER: &[u8] = b"1000000000000";

/// Changes a shared number by compare-and-set.
pub async fn change<C: Connection>(connection: &C, path: &str, by: i64) -> Result<()> {
    let mut current = connection.get(path, Consistency::Local).await?;
    loop {
        let number: i64 = std::str::from_utf8(&current.0)?.parse()?;
        let changed = (number + by).to_string();
        let swap = connection.compare_and_set(path, changed.as_bytes(), current.1);
        current = match swap.await? {
            Swap::Done => return Ok(()),
            Swap::Conflict(Some(newer)) => newer,
            Swap::Conflict(None) => connection.get(path, Consistency::Local).await?,
        };
    }
}
