//! The turns in which the tasks of a session request the same grant.
//!
//! They are necessary if a session that asks again gets the same grant again, with the same token.
//! One task has the turn from before its request until the reply to its release. Otherwise, the
//! `acquire` of another task could overtake the release, which would then end the new grant.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{Mutex, OwnedMutexGuard};

#[derive(Debug, Default)]
pub(crate) struct Turns {
    mutex: Arc<Mutex<()>>,
    has_holder: AtomicBool,
}

impl Turns {
    pub(super) async fn take(self: &Arc<Self>) -> Arc<Turn> {
        let guard = Arc::clone(&self.mutex).lock_owned().await;
        self.turn(guard)
    }

    pub(super) fn try_take(self: &Arc<Self>) -> Option<Arc<Turn>> {
        let guard = Arc::clone(&self.mutex).try_lock_owned().ok()?;
        Some(self.turn(guard))
    }

    /// Returns whether the task with the turn holds the grant, and does not wait for the cluster.
    pub(super) fn has_holder(&self) -> bool {
        self.has_holder.load(Ordering::Relaxed)
    }

    fn turn(self: &Arc<Self>, guard: OwnedMutexGuard<()>) -> Arc<Turn> {
        Arc::new(Turn {
            turns: Arc::clone(self),
            _guard: guard,
        })
    }
}

#[derive(Debug)]
pub(super) struct Turn {
    turns: Arc<Turns>,
    _guard: OwnedMutexGuard<()>,
}

impl Turn {
    pub(super) fn set_holding(&self, is_holding: bool) {
        self.turns.has_holder.store(is_holding, Ordering::Relaxed);
    }
}
