//! The grants of a session in its task: publishes their leases, and releases revoked ones.

use folkmoot_client_core::{GrantEvent, LeaseView};
use folkmoot_proto::client::{Guard, Operation};
use tokio::sync::watch;

use super::{Driver, Key};
use crate::recipes::grant::release_again;
use crate::session::clock;
use crate::session::pending::PendingRequest;

/// The task's side of a grant that a program holds.
pub(crate) struct Following {
    pub(crate) lease: watch::Sender<LeaseView>,
    pub(crate) release: Operation,
}

impl Driver {
    pub(super) fn follow_grant(&mut self, key: Key, guard: Guard, following: Following) {
        let lease = *following.lease.borrow();
        self.grants.follow(clock::now(), key, guard, lease);
        self.followed.insert(key, following);
    }

    pub(super) fn forget_grant(&mut self, key: Key) {
        self.grants.forget(&mut self.core, key);
        self.followed.remove(&key);
    }

    /// Carries out the events of the grants.
    pub(super) fn notify_holders(&mut self) {
        while let Some((key, event)) = self.grants.poll_event() {
            let Some(following) = self.followed.get(&key) else {
                continue;
            };
            if let GrantEvent::Shortened(lease) = event {
                following.lease.send_replace(lease);
            } else if event == GrantEvent::Release {
                let release = following.release.clone();
                let id = self.core.submit(release.clone(), Vec::new());
                let pending = PendingRequest::detached(release_again(release, ()));
                self.pending.insert(id, pending);
            }
        }
    }
}
