//! One budget for the buffers of all clients of a server, whatever their protocol.
//!
//! Each connection has an account. Beyond the budget, the connection with the largest one is
//! closed. Its sessions continue, because clients resume them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

use tokio::sync::Notify;

use crate::lock::lock;
use crate::problems::{ProblemKind, Problems};

/// The most connections that a server takes, whatever its memory.
pub(crate) const CONNECTIONS_MAX: usize = 64 * 1024;

/// The budget of a server. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Buffers(Arc<Budget>);

#[derive(Debug)]
struct Budget {
    bytes_max: usize,
    /// The sum of the accounts that are not evicted.
    bytes: AtomicUsize,
    accounts: Mutex<HashMap<u64, Weak<Account>>>,
    /// The number of connections for which the server has memory.
    connections_max: AtomicUsize,
    /// Locked while a thread removes an excess, so that two do not evict for the same one.
    evicting: Mutex<()>,
    next_id: AtomicU64,
    problems: Problems,
}

/// The buffers of one connection.
#[derive(Debug)]
pub(crate) struct Account {
    id: u64,
    budget: Buffers,
    /// `None` once the connection is evicted. Its buffers are about to be freed, and must not cost
    /// another connection its place meanwhile.
    bytes: Mutex<Option<usize>>,
    evicted: Notify,
}

impl Buffers {
    pub(crate) fn new(bytes_max: usize, problems: Problems) -> Self {
        Self(Arc::new(Budget {
            bytes_max,
            bytes: AtomicUsize::new(0),
            accounts: Mutex::default(),
            connections_max: AtomicUsize::new(CONNECTIONS_MAX),
            evicting: Mutex::default(),
            next_id: AtomicU64::new(0),
            problems,
        }))
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.0.bytes_max
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn connections(&self) -> usize {
        lock(&self.0.accounts).len()
    }

    pub(crate) fn connections_max(&self) -> usize {
        self.0.connections_max.load(Ordering::Relaxed)
    }

    pub(crate) fn set_connections_max(&self, connections: usize) {
        let connections = connections.min(CONNECTIONS_MAX);
        self.0.connections_max.store(connections, Ordering::Relaxed);
    }

    /// Returns the bytes of events at which watches fall behind, so that their clients need not be
    /// evicted.
    pub(crate) fn watch_bytes_max(&self) -> usize {
        self.0.bytes_max / 2
    }

    /// Returns whether the buffers may keep watches from sending.
    pub(crate) fn are_crowded(&self) -> bool {
        self.bytes() >= self.watch_bytes_max()
    }

    /// Opens the account of a connection.
    pub(crate) fn account(&self) -> Arc<Account> {
        let account = Arc::new(Account {
            id: self.0.next_id.fetch_add(1, Ordering::Relaxed),
            budget: self.clone(),
            bytes: Mutex::new(Some(0)),
            evicted: Notify::new(),
        });
        lock(&self.0.accounts).insert(account.id, Arc::downgrade(&account));
        account
    }

    /// Evicts the connection with the largest buffers.
    pub(crate) fn evict_largest(&self) {
        // The last reference to an account must not be dropped under the lock.
        let accounts = lock(&self.0.accounts).values().cloned().collect::<Vec<_>>();
        let accounts = accounts.iter().filter_map(Weak::upgrade);
        let Some(largest) = accounts.max_by_key(|account| *lock(&account.bytes)) else {
            return;
        };
        let Some(bytes) = lock(&largest.bytes).take() else {
            return;
        };
        self.0.bytes.fetch_sub(bytes, Ordering::Relaxed);
        largest.evicted.notify_one();
        let message = format!(
            "closed a client's connection with {bytes} bytes in its buffers, because all clients \
             share {} MiB: let clients read their replies, or raise memory.buffer_bytes_max",
            self.0.bytes_max >> 20
        );
        tracing::warn!("{message}");
        self.0.problems.begin(ProblemKind::Buffers, "", message);
        self.0.problems.end(ProblemKind::Buffers, "");
    }
}

impl Account {
    /// Waits until the connection must be closed. Only one task may wait.
    pub(crate) async fn evicted(&self) {
        self.evicted.notified().await;
    }

    fn add(&self, added: usize) {
        let budget = &self.budget.0;
        let total = match &mut *lock(&self.bytes) {
            Some(bytes) => {
                *bytes += added;
                budget.bytes.fetch_add(added, Ordering::Relaxed) + added
            }
            None => return,
        };
        if total > budget.bytes_max {
            let _evicting = lock(&budget.evicting);
            if self.budget.bytes() > budget.bytes_max {
                self.budget.evict_largest();
            }
        }
    }

    fn remove(&self, removed: usize) {
        if let Some(bytes) = &mut *lock(&self.bytes) {
            *bytes -= removed;
            self.budget.0.bytes.fetch_sub(removed, Ordering::Relaxed);
        }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        let budget = &self.budget.0;
        lock(&budget.accounts).remove(&self.id);
        let left = lock(&self.bytes).unwrap_or_default();
        budget.bytes.fetch_sub(left, Ordering::Relaxed);
    }
}

/// The bytes in one kind of buffer of a connection. The default has no budget, as for the
/// connections of peers. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Meter {
    bytes: Arc<AtomicUsize>,
    account: Option<Arc<Account>>,
}

impl Meter {
    pub(crate) fn charging(account: &Arc<Account>) -> Self {
        Self {
            bytes: Arc::default(),
            account: Some(account.clone()),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Counts a buffer that had `before` bytes and has `after`.
    pub(crate) fn resize(&self, before: usize, after: usize) {
        let account = self.account.as_deref();
        if after > before {
            self.bytes.fetch_add(after - before, Ordering::Relaxed);
            account.inspect(|account| account.add(after - before));
        } else if after < before {
            self.bytes.fetch_sub(before - after, Ordering::Relaxed);
            account.inspect(|account| account.remove(before - after));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_largest_connection_is_evicted() {
        let problems = Problems::default();
        let buffers = Buffers::new(100, problems.clone());
        let accounts = [buffers.account(), buffers.account()];
        let [small, large] = accounts.each_ref().map(Meter::charging);
        let evicted = || {
            accounts
                .each_ref()
                .map(|account| lock(&account.bytes).is_none())
        };
        large.resize(0, 70);
        small.resize(0, 30);
        assert_eq!(evicted(), [false, false]);
        small.resize(30, 31);
        assert_eq!(evicted(), [false, true]);
        // The evicted buffers still exist.
        large.resize(70, 200);
        small.resize(31, 100);
        assert_eq!(evicted(), [false, true]);
        assert_eq!(problems.list()[0].count, 1);
        drop((small, large, accounts));
        assert_eq!(buffers.0.bytes.load(Ordering::Relaxed), 0);
    }
}
