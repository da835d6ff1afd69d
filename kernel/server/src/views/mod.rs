//! The values that one thread publishes, and that others read without waiting for that thread.

mod execution;
mod keys;
mod watchdog;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::SystemTime;

use folkmoot_proto::{ServerId, Term, WallTime};
use folkmoot_zookeeper::words::{Ensemble, Summary};

pub(crate) use self::execution::ExecutionView;
pub(crate) use self::keys::ServerKeys;
pub(crate) use self::watchdog::Watchdog;
use crate::lock::lock;
pub(crate) use folkmoot_replication::health::{Fault, Service};

/// The state of the other servers, as the network stage has published it. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct EnsembleView(Arc<Mutex<Ensemble>>);

impl EnsembleView {
    pub(crate) fn get(&self) -> Ensemble {
        lock(&self.0).clone()
    }

    pub(crate) fn edit(&self) -> MutexGuard<'_, Ensemble> {
        lock(&self.0)
    }

    pub(crate) fn proposed(&self, bytes: usize) {
        lock(&self.0).proposals.add(bytes as u64);
    }

    pub(crate) fn reset_proposals(&self) {
        lock(&self.0).proposals = Summary::default();
    }
}

/// The number of elections that a server remembers.
const ELECTIONS_MAX: usize = 10;

/// A term with a leader, as this server has learnt of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Election {
    pub term: Term,
    pub leader: ServerId,
    pub at_ms: WallTime,
    /// For how long this server had no leader before. `None` for the first one after its start.
    pub leaderless_ms: Option<u64>,
}

/// The last elections, the newest first. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Elections(Arc<Mutex<Vec<Election>>>);

impl Elections {
    pub(crate) fn get(&self) -> Vec<Election> {
        lock(&self.0).clone()
    }

    /// Records the present leader, unless its term is known.
    pub(crate) fn observe(&self, term: Term, leader: ServerId, leaderless_ms: u64) {
        let mut elections = lock(&self.0);
        let last = elections.first().map(|last| last.term);
        if last != Some(term) {
            let election = Election {
                term,
                leader,
                at_ms: crate::clock::now().wall,
                leaderless_ms: last.map(|_| leaderless_ms),
            };
            elections.insert(0, election);
            elections.truncate(ELECTIONS_MAX);
        }
    }
}

/// The time of the last regular backup.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastBackup(Arc<Mutex<Option<SystemTime>>>);

impl LastBackup {
    /// Returns the milliseconds since the last backup, if there is one.
    pub(crate) fn age_ms(&self) -> Option<u64> {
        let at = *lock(&self.0);
        let age = at?.elapsed().unwrap_or_default();
        Some(u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
    }

    pub(crate) fn set(&self, at: Option<SystemTime>) {
        *lock(&self.0) = at;
    }
}

/// The size up to which this server has room for the state. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct StateLimit(Arc<(AtomicU64, AtomicBool)>);

impl StateLimit {
    pub(crate) fn new(bytes: u64) -> Self {
        Self(Arc::new((AtomicU64::new(bytes), AtomicBool::new(false))))
    }

    pub(crate) fn set(&self, bytes: u64, is_hard: bool) {
        self.0.0.store(bytes, Ordering::Relaxed);
        self.0.1.store(is_hard, Ordering::Relaxed);
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.0.load(Ordering::Relaxed)
    }

    /// Returns whether the server cannot go on beyond the limit: it is configured, or the memory ends.
    pub(crate) fn is_hard(&self) -> bool {
        self.0.1.load(Ordering::Relaxed)
    }
}
