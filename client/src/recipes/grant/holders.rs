//! The grants of a session that have a holder. A plugin can return the same grant twice, and the
//! release of one holder would then end it for the other.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use folkmoot_proto::Zxid;
use folkmoot_proto::client::Guard;
use tokio::sync::broadcast::{self, error::TryRecvError};

/// The number of ended grants that a request can look back on.
const ENDS_KEPT: usize = 64;

#[derive(Clone, Debug, Default)]
pub(crate) struct Holders(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    grants: BTreeMap<(Zxid, String), Held>,
    /// The number of [`Releasing`] for each grant.
    releasing: BTreeMap<(Zxid, String), usize>,
    ends: Option<broadcast::Sender<Guard>>,
}

/// Exists while a release is on its way, or waits to be repeated.
#[derive(Debug)]
pub(super) struct Releasing(Holders, Guard);

impl Drop for Releasing {
    fn drop(&mut self) {
        let (mut state, key) = (self.0.state(), key(&self.1));
        if let Some(count @ 2..) = state.releasing.remove(&key) {
            state.releasing.insert(key, count - 1);
        }
        state.announce_end(&self.1);
    }
}

impl State {
    fn announce_end(&self, guard: &Guard) {
        // Receivers exist only while a request is in progress.
        if let Some(ends) = &self.ends
            && ends.receiver_count() > 0
        {
            let _ = ends.send(guard.clone());
        }
    }
}

#[derive(Debug, Default)]
struct Held {
    guards: usize,
    /// The replies that no caller got. The plugin may count them, so each is released with the last guard.
    unused: usize,
    /// The number of further releases that must wait for the last guard, because guards share the grant.
    shares: usize,
}

impl Holders {
    /// Records a guard, and returns whether the grant has another one, or is being released.
    pub(super) fn add(&self, guard: &Guard) -> bool {
        let mut state = self.state();
        let held = state.grants.entry(key(guard)).or_default();
        held.guards += 1;
        held.guards > 1 || state.releasing.contains_key(&key(guard))
    }

    /// Records that a further guard relies on the grant, although the plugin may not count it.
    pub(super) fn share(&self, guard: &Guard) {
        if let Some(held) = self.state().grants.get_mut(&key(guard)) {
            held.shares += 1;
        }
    }

    /// Leaves a release to the last guard if the grant is shared, and returns whether it is.
    pub(super) fn defer(&self, guard: &Guard) -> bool {
        match self.state().grants.get_mut(&key(guard)) {
            Some(held) if held.shares > 0 => {
                held.shares -= 1;
                held.unused += 1;
                true
            }
            _ => false,
        }
    }

    /// Returns whether the removal of a guard would send deferred releases.
    pub(super) fn has_due_releases(&self, guard: &Guard) -> bool {
        let state = self.state();
        let held = state.grants.get(&key(guard));
        held.is_some_and(|held| held.guards == 1 && held.unused > 0)
    }

    pub(super) fn releasing(&self, guard: &Guard) -> Arc<Releasing> {
        *self.state().releasing.entry(key(guard)).or_default() += 1;
        Arc::new(Releasing(self.clone(), guard.clone()))
    }

    /// Begins the release of a reply that no caller got, or leaves it to the grant's last guard.
    pub(super) fn release_unused(&self, guard: &Guard) -> Option<Arc<Releasing>> {
        let mut state = self.state();
        if let Some(held) = state.grants.get_mut(&key(guard)) {
            held.unused += 1;
            return None;
        }
        *state.releasing.entry(key(guard)).or_default() += 1;
        Some(Arc::new(Releasing(self.clone(), guard.clone())))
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
            state.announce_end(guard);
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

    /// Waits until no release of a grant is on its way.
    pub(super) async fn released(&self, guard: &Guard) {
        let mut ends = self.ends();
        while self.state().releasing.contains_key(&key(guard)) {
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

/// The grants that were released, or have lost their last guard, since this was created.
pub(super) struct Ends(broadcast::Receiver<Guard>);

impl Ends {
    /// Returns none if too many grants have ended to tell.
    pub(super) fn include(mut self, guard: &Guard) -> Option<bool> {
        loop {
            match self.0.try_recv() {
                Ok(ended) if ended == *guard => return Some(true),
                Ok(_) => {}
                Err(TryRecvError::Lagged(_)) => return None,
                Err(_) => return Some(false),
            }
        }
    }
}
