//! One budget for the buffers of all clients of a server, whatever their protocol.
//!
//! Each connection has an account. Beyond the budget, the team that holds most loses its largest
//! connections. Their sessions continue, because clients resume them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

use folkmoot_io::urgency::Urgency;
use folkmoot_proto::access::Team;
use tokio::sync::Notify;

use crate::lock::lock;
use crate::problems::{ProblemKind, Problems};
use crate::shares::{BeyondShare, PoolPermit, SharedPool, too_many_connections, usable};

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
    connections: SharedPool,
    /// See [`Buffers::take_has_charged`].
    has_charged: AtomicBool,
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
    permit: Mutex<PoolPermit>,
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
            connections: SharedPool::default(),
            has_charged: AtomicBool::new(false),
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

    pub(crate) fn connection_pool(&self) -> &SharedPool {
        &self.0.connections
    }

    /// Returns whether a connection was charged to a team since the last call.
    pub(crate) fn take_has_charged(&self) -> bool {
        self.0.has_charged.swap(false, Ordering::Relaxed)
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
            permit: Mutex::new(self.0.connections.force(self.connections_max())),
            bytes: Mutex::new(Some(0)),
            evicted: Notify::new(),
        });
        lock(&self.0.accounts).insert(account.id, Arc::downgrade(&account));
        account
    }

    /// Checks that a team can connect a new client.
    pub(crate) fn check_room(&self, team: &Team) -> Result<(), BeyondShare> {
        let limit = usable(self.connections_max(), Urgency::New);
        match self.0.connections.room(Some(team), limit) {
            0 => Err(too_many_connections(team)),
            _ => Ok(()),
        }
    }

    /// Evicts the largest connection of the team that holds most, and its next ones while the budget is
    /// exceeded. All connections without a team count as one team.
    pub(crate) fn evict_largest(&self) {
        // The last reference to an account must not be dropped under the lock.
        let accounts = lock(&self.0.accounts).values().cloned().collect::<Vec<_>>();
        let mut teams = HashMap::<_, Vec<_>>::new();
        for account in accounts.iter().filter_map(Weak::upgrade) {
            let team = lock(&account.permit).team().cloned();
            let bytes = lock(&account.bytes).unwrap_or_default();
            if bytes > 0 {
                teams.entry(team).or_default().push((bytes, account));
            }
        }
        let teams = teams.into_values();
        let largest = teams.max_by_key(|team| team.iter().map(|(bytes, _)| bytes).sum::<usize>());
        let mut largest = largest.unwrap_or_default();
        largest.sort_unstable_by_key(|(bytes, _)| *bytes);
        for (_, account) in largest.iter().rev() {
            self.evict(account);
            if self.bytes() <= self.0.bytes_max {
                break;
            }
        }
    }

    fn evict(&self, largest: &Account) {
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
    /// Charges the connection and its buffers to a team.
    pub(crate) fn assign(&self, team: &Team, urgency: Urgency) -> Result<(), BeyondShare> {
        lock(&self.permit).assign(team, urgency)?;
        self.budget.0.has_charged.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Charges them to the client's team after a change of roles, even beyond its share.
    pub(crate) fn transfer(&self, team: Option<&Team>) {
        lock(&self.permit).transfer(team);
        self.budget.0.has_charged.store(true, Ordering::Relaxed);
    }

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

    fn connect(buffers: &Buffers, team: &str, urgency: Urgency) -> Option<Arc<Account>> {
        Some(buffers.account()).filter(|account| account.assign(&team.into(), urgency).is_ok())
    }

    #[test]
    fn r55_a_team_leaves_connections_for_others_and_for_its_own_sessions() {
        let buffers = Buffers::new(100, Problems::default());
        buffers.set_connections_max(64);
        let fill = |(team, urgency)| {
            Vec::from_iter((0..64).map_while(|_| connect(&buffers, team, urgency)))
        };
        let clients = [
            ("shop", Urgency::New),
            ("shop", Urgency::Resuming),
            ("shop", Urgency::Operator),
            ("pay", Urgency::New),
        ];
        let open = clients.map(fill);
        assert_eq!(open.each_ref().map(Vec::len), [42, 6, 0, 6]);
        assert!(buffers.check_room(&"shop".into()).is_err());
        drop(open);
        assert_eq!(buffers.check_room(&"shop".into()), Ok(()));
    }

    #[test]
    fn r55_many_small_buffers_do_not_evict_another_team() {
        let buffers = Buffers::new(100, Problems::default());
        let hold = |team, bytes| {
            let account = connect(&buffers, team, Urgency::New).unwrap();
            Meter::charging(&account).resize(0, bytes);
            account
        };
        let _shop = [10; 10].map(|bytes| hold("shop", bytes));
        let pay = hold("pay", 25);
        assert_eq!(*lock(&pay.bytes), Some(25));
        assert_eq!(buffers.bytes(), 95);
    }
}
