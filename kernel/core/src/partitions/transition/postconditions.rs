//! The assertions on the result of each transition, in release builds too.
//!
//! Each one compares the assignment before an event with the one after it. An earlier release may have
//! stored the former assignment, so they rely only on what all releases ensure. For example, a drop
//! keeps no replica but the owner's. Every server also checks tokens and ids when it applies the
//! result, in `state/apply/maps.rs`.
//!
//! An *incarnation* is one run of a member. An owner is *valid* while the incarnation that was promoted is
//! alive. A move *revokes* the partition once its owner is asked to release it. A *fence* is the time for
//! which an owner may still serve after another process has taken over its member id.
//!
//! A *mutant* is a deliberate bug that a test switches on, to prove that some check finds it. Only builds
//! with the feature `mutants` have them.

use folkmoot_proto::partition::Assignment;
use folkmoot_proto::partition::ReplicaState::Empty;

use super::super::assignment::{replica_on, revoking};
use super::{Event, Situation, Step};
use crate::mutation::{self, Mutation};

/// The mutants that break one of these conditions. They are exempt, so that they continue to prove
/// that the independent checks of scenarios and of the simulator can fail.
const EXEMPT_MUTANTS: [Mutation; 7] = [
    Mutation::CancelRevoking,
    Mutation::DropWhileFenced,
    Mutation::DropWithoutRevoke,
    Mutation::FailWithoutToken,
    Mutation::ForceByDeadline,
    Mutation::PromoteOutdated,
    Mutation::TrimWithoutOwner,
];

/// Panics if `step`, the result of `event`, could lose data or give the partition two owners. That is a
/// bug in the transition. The leader calls this before it writes the result, so the log never gets it.
pub(super) fn assert_all(
    before: &Assignment,
    event: &Event,
    situation: &Situation<'_>,
    step: &Step,
) {
    if EXEMPT_MUTANTS.into_iter().any(mutation::is_on) {
        return;
    }
    let result = Transition {
        before,
        event,
        situation,
        step,
    };
    assert!(
        result.keeps_serving_owner(),
        "an owner that may still serve loses its partition, or its revoke: {result:?}"
    );
    assert!(
        result.obeys_fence(),
        "the owner changes during a fence: {result:?}"
    );
    assert!(
        result.drops_only_on_request(),
        "a partition is dropped without a request: {result:?}"
    );
    assert!(
        result.keeps_copies_without_owner(),
        "a copy is removed while the partition has no owner: {result:?}"
    );
    assert!(
        result.loses_data_only_for_an_owner(),
        "the newest data is given up, but no replica is promoted: {result:?}"
    );
}

/// The input and the result of one transition. A failed assertion prints all of it.
#[derive(Debug)]
struct Transition<'a> {
    before: &'a Assignment,
    event: &'a Event,
    situation: &'a Situation<'a>,
    step: &'a Step,
}

impl Transition<'_> {
    /// A valid owner stays until it has stopped serving, or a successor would serve beside it (rule
    /// R35). Its revoke stays too, with the id that its release will name (rule R36).
    fn keeps_serving_owner(&self) -> bool {
        if !self.situation.is_owned(self.before) || self.has_owner_stopped() {
            return true;
        }
        let Some(after) = &self.step.after else {
            return false;
        };
        let revoke_id = |assignment| revoking(assignment).map(|revoke| revoke.id);
        let keeps_revoke = revoke_id(self.before).is_none_or(|id| revoke_id(after) == Some(id));
        after.owner == self.before.owner && keeps_revoke
    }

    /// Returns whether the event proves that the recorded owner no longer serves.
    fn has_owner_stopped(&self) -> bool {
        let is_owner = |member, token| {
            let owner = self.before.owner;
            owner.is_some_and(|owner| owner.member == member && Some(owner.token) == token)
        };
        match *self.event {
            Event::Released { member, token, .. } => is_owner(member, Some(token)),
            Event::Failed { member, token } => is_owner(member, token),
            Event::Examine { lease_over } => lease_over && revoking(self.before).is_some(),
            _ => false,
        }
    }

    /// During a fence, the record of the owner stays: nothing else shows that its process may still
    /// serve (rule R34).
    fn obeys_fence(&self) -> bool {
        let is_fenced = self.situation.fenced_until(self.before).is_some();
        let after = self.step.after.as_ref();
        !is_fenced || after.is_some_and(|after| after.owner == self.before.owner)
    }

    /// A move with an empty target means a drop, so no other step may leave one (rule R59).
    fn drops_only_on_request(&self) -> bool {
        let is_requested = *self.event == Event::Drop || self.before.is_dropping();
        let is_dropped = self.step.after.as_ref().is_none_or(Assignment::is_dropping);
        is_requested || !is_dropped
    }

    /// Without a valid owner, any copy can be the best one that is left (rule R38). Only a drop, or
    /// a failure that its own member reports, removes it. A *copy* is a replica with data, so not an `Empty` one.
    fn keeps_copies_without_owner(&self) -> bool {
        // If the partition is removed, `drops_only_on_request` checks that a drop was requested.
        let Some(after) = &self.step.after else {
            return true;
        };
        if *self.event == Event::Drop || self.situation.is_owned(after) {
            return true;
        }
        let failed = match *self.event {
            Event::Failed { member, .. } => Some(member),
            _ => None,
        };
        let mut copies = self.before.replicas.iter().filter(|it| it.state != Empty);
        copies.all(|copy| Some(copy.member) == failed || replica_on(after, copy.member).is_some())
    }

    /// The transaction that logs a loss also promotes the replica for which it was accepted (rule R38).
    fn loses_data_only_for_an_owner(&self) -> bool {
        let after = self.step.after.as_ref();
        self.step.loss.is_none() || after.is_some_and(|after| self.situation.is_owned(after))
    }
}
