//! The grants of a session that have a holder. A plugin can return the same grant twice, and the
//! release of one holder would then end it for the other.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use folkmoot_proto::Zxid;
use folkmoot_proto::client::Guard;
use tokio::sync::broadcast::{self, error::TryRecvError};

/// The number of ended grants that a request can look back on. A plugin repeats a grant without a wait.
const ENDS_KEPT: usize = 64;

#[derive(Clone, Debug, Default)]
pub(crate) struct Holders(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    grants: BTreeMap<(Zxid, String), Held>,
    ends: Option<broadcast::Sender<Guard>>,
}

#[derive(Debug, Default)]
struct Held {
    guards: usize,
    /// The replies that no caller got. The plugin may count them, so each is released with the last guard.
    unused: usize,
}

impl Holders {
    /// Records a guard, and returns whether the grant has another one.
    pub(super) fn add(&self, guard: &Guard) -> bool {
        let mut state = self.state();
        let held = state.grants.entry(key(guard)).or_default();
        held.guards += 1;
        held.guards > 1
    }

    /// Leaves the release of a reply to the last guard. Returns false if there is no guard.
    pub(super) fn defer_release(&self, guard: &Guard) -> bool {
        let mut state = self.state();
        let Some(held) = state.grants.get_mut(&key(guard)) else {
            return false;
        };
        held.unused += 1;
        true
    }

    /// Removes a guard. The last one sends the deferred releases, before any request that follows.
    pub(super) fn remove(&self, guard: &Guard, release: impl Fn()) {
        let mut state = self.state();
        let Some(held) = state.grants.get_mut(&key(guard)) else {
            return;
        };
        held.guards -= 1;
        if held.guards == 0 {
            (0..held.unused).for_each(|_| release());
            state.grants.remove(&key(guard));
            if let Some(ends) = &state.ends {
                // This fails only if no request is in progress.
                let _ = ends.send(guard.clone());
            }
        }
    }

    pub(super) fn contains(&self, guard: &Guard) -> bool {
        self.state().grants.contains_key(&key(guard))
    }

    /// Waits until a grant has no guard.
    pub(super) async fn ended(&self, guard: &Guard) {
        let mut ends = self.ends();
        while self.contains(guard) {
            let _ = ends.0.recv().await;
        }
    }

    pub(super) fn ends(&self) -> Ends {
        let mut state = self.state();
        let create = || broadcast::channel(ENDS_KEPT).0;
        Ends(state.ends.get_or_insert_with(create).subscribe())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn key(guard: &Guard) -> (Zxid, String) {
    (guard.token, guard.path.clone())
}

/// The grants that have lost their last guard since this was created.
pub(super) struct Ends(broadcast::Receiver<Guard>);

impl Ends {
    pub(super) fn include(mut self, guard: &Guard) -> bool {
        loop {
            match self.0.try_recv() {
                Ok(ended) if ended == *guard => return true,
                Ok(_) | Err(TryRecvError::Lagged(_)) => {}
                Err(_) => return false,
            }
        }
    }
}
