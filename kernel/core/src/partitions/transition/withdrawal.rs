//! An owner's withdrawal of a follower that does not answer (rule R89).
//!
//! An owner must send each write to all its followers, because any of them can be promoted. So one that
//! hangs would stop the partition. Like a leader in Kafka, the owner lets the cluster record that this
//! replica is outdated, and may skip it from then on.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use folkmoot_proto::Zxid;
use folkmoot_proto::partition::MemberIndex;
use folkmoot_proto::partition::ReplicaState::{Behind, Empty};

use super::Change;
use crate::mutation::{self, Mutation};

impl Change<'_> {
    /// Takes a replica from its process, so that it must copy again under a new id. Returns whether the
    /// request counts.
    pub(super) fn withdraw(&mut self, token: Zxid, follower: MemberIndex) -> bool {
        // A paused former owner could otherwise take the followers from its successor.
        let is_from_owner = self.valid_owner().is_some_and(|owner| {
            let has_token = owner.token == token || mutation::is_on(Mutation::WithdrawWithoutToken);
            has_token && owner.member != follower
        });
        if !is_from_owner || !self.schedules_copies() || !self.is_assigned(follower) {
            return false;
        }
        if self.is_ready(follower) && !self.has_spare_replica() {
            return false;
        }

        let is_new = self.state(follower) == Some(Empty);
        if !is_new {
            self.set_state(follower, Behind);
        }
        if mutation::is_on(Mutation::WithdrawalKeepsReports) {
            return true;
        }
        // The follower's report for this move can be on its way. A revoke continues, because the
        // replica stays queued until its end, and the promotion then passes over it.
        if self.target().contains(&follower) && !self.is_revoking() {
            self.abandon_move();
        }
        // `trim` removes a new replica. Its member only rests: if it were avoided, as after a timeout, all
        // its queued replicas would be replaced, although it may just have crashed.
        if !is_new {
            self.queue(follower);
        }
        true
    }

    /// Returns whether the partition has more ready replicas than it needs. An owner that is cut off
    /// from its followers would otherwise withdraw them all, and continue on one disk.
    fn has_spare_replica(&self) -> bool {
        self.ready_replicas() > self.min_replicas()
            || mutation::is_on(Mutation::WithdrawBelowMinimum)
    }

    pub(super) fn ready_replicas(&self) -> usize {
        let replicas = self.after.replicas.iter();
        replicas.filter(|it| self.is_ready(it.member)).count()
    }

    pub(super) fn min_replicas(&self) -> usize {
        self.situation.data.min_replicas(self.situation.config) as usize
    }
}
