//! The relay leaves nothing behind of a hold that its client may forget, and the differences
//! in a member's partitions add up to the whole list (rule R87).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use folkmoot_proto::client::{Operation, Request};
use folkmoot_proto::partition::{Assignment, MemberIndex, MovePhase, PartitionId, ReplicaState};
use folkmoot_proto::reply::{Outcome, Reply};
use folkmoot_proto::{RequestId, SessionId, Ticket, Zxid};
use folkmoot_relay::Duty;

use crate::oracle::Oracle;
use crate::runtime::Known;
use crate::violation::{Checked, violation};

/// The writes that relays have sent for the versions of wishes. Attempts with one number can differ, and the
/// other invariants need the one that was executed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Steps {
    sessions: BTreeSet<SessionId>,
    attempts: BTreeMap<(SessionId, RequestId), Vec<Request>>,
}

impl Steps {
    /// Begins to record the writes of a session.
    pub(crate) fn follow(&mut self, session: SessionId) {
        self.sessions.insert(session);
    }

    pub(crate) fn sent(&mut self, session: SessionId, request: &Request) {
        if self.sessions.contains(&session) {
            let attempts = self.attempts.entry((session, request.id)).or_default();
            attempts.push(request.clone());
        }
    }

    /// Returns the attempt that has got a reply, unless different ones can have.
    pub(super) fn executed(
        &mut self,
        request: (SessionId, RequestId),
        reply: &Reply,
    ) -> Option<Request> {
        let mut attempts = self.attempts.remove(&request)?;
        attempts.retain(|it| can_get(&it.operation, reply));
        let last = attempts.pop()?;
        let is_certain = attempts.iter().all(|it| it.operation == last.operation);
        is_certain.then_some(last)
    }
}

fn can_get(operation: &Operation, reply: &Reply) -> bool {
    let Ok(outcome) = reply else {
        return true;
    };
    let is_cancellation = matches!(operation, Operation::CancelWait { .. });
    let is_acknowledgement = matches!(operation, Operation::AcknowledgeCompletions { .. });
    let is_sync = *operation == Operation::Sync;
    let is_close = *operation == Operation::CloseSession;
    match outcome {
        Outcome::Cancelled | Outcome::AlreadyCompleted => is_cancellation,
        Outcome::Acknowledged => is_acknowledgement,
        Outcome::Synced => is_sync,
        Outcome::SessionClosed => is_close,
        _ => !(is_cancellation || is_acknowledgement || is_sync || is_close),
    }
}

/// Checks that a session neither holds nor awaits a lock, after its client has forgotten all holds of it.
pub(crate) fn left_nothing(oracle: &Oracle, session: SessionId, name: &str) -> Checked {
    let mount = Known::Lock.mount();
    let holder = format!("{mount}/holders/{name}");
    let waiter = format!("{mount}/queue/{name}#");
    // The lock deletes the node of an ended wait only when it handles that event.
    let still_waits = |path: &str| {
        let ticket = oracle.tree.now(path).map(|node| Ticket(node.czxid.0));
        let wait = ticket.and_then(|ticket| oracle.waits.get(&ticket));
        path.starts_with(&waiter) && wait.is_some_and(|wait| wait.ended.is_none())
    };
    let mut owned = oracle.tree.owned_by(session);
    let Some(path) = owned.find(|path| *path == holder || still_waits(path)) else {
        return Ok(());
    };
    // Without the permission, nothing but the end of the session can free the lock (rule R54).
    let life = oracle.sessions.get(&session);
    let mut replies = life.iter().flat_map(|life| life.replies.values());
    let is_denial = |reply: &Reply| reply.as_ref().is_err_and(|it| it.is_access_denied());
    let waits = oracle.waits.values().filter(|it| it.session == session);
    let mut results = waits.filter_map(|it| it.ended.as_ref());
    if replies.any(|(_, it)| is_denial(it)) || results.any(|(_, _, it)| is_denial(it)) {
        return Ok(());
    }
    Err(violation!(
        "wishes",
        "session {session} has no hold of lock {name} any more, but still owns {path}"
    ))
}

/// The tasks of a member. An idle replica has none.
type Duties = BTreeMap<PartitionId, Option<Duty>>;

/// Checks that a member's list shows the map after one of these transactions.
pub(crate) fn check_list(
    oracle: &Oracle,
    member: (&str, Zxid),
    listed: &Duties,
    zxids: RangeInclusive<Zxid>,
) -> Checked {
    let next_change = |at: &Zxid| oracle.maps.change(*at, *zxids.end());
    let mut states = std::iter::successors(Some(*zxids.start()), next_change);
    if states.any(|at| duties(oracle, member, at) == *listed) {
        return Ok(());
    }
    let expected = duties(oracle, member, *zxids.end());
    Err(violation!(
        "wishes",
        "the list of {member:?} fits no zxid in {zxids:?}: it is {listed:?}, and the last one has {expected:?}"
    ))
}

fn duties(oracle: &Oracle, (id, incarnation): (&str, Zxid), at: Zxid) -> Duties {
    let assignments = oracle.maps.at(at).into_iter();
    let is_own = |member| oracle.maps.name_at(member, at) == Some(id);
    let tasks = assignments.filter_map(|(partition, assignment)| {
        let (carrier, duty) = duty(assignment, is_own)?;
        Some((partition, (carrier == incarnation).then_some(duty)))
    });
    tasks.collect()
}

/// Returns the task of a member in a partition, and the incarnation that has it.
fn duty(assignment: &Assignment, is_own: impl Fn(MemberIndex) -> bool) -> Option<(Zxid, Duty)> {
    let replica = assignment.replicas.iter().find(|it| is_own(it.member));
    let owner = assignment.owner.filter(|it| is_own(it.member));
    let has_restarted = |since: Zxid| replica.is_some_and(|it| it.incarnation > since);
    let movement = assignment.movement.as_ref();
    let is_revoking = movement.is_some_and(|it| it.phase == MovePhase::Revoking);
    let movement = movement.map_or(Zxid::ZERO, |it| it.id);
    if let Some(owner) = owner.filter(|it| !has_restarted(it.incarnation)) {
        let token = owner.token;
        return Some(match is_revoking {
            true => (owner.incarnation, Duty::Release { token, movement }),
            false => (owner.incarnation, Duty::Own { token }),
        });
    }
    let replica = replica?;
    Some(match replica.state {
        ReplicaState::Ready => (replica.incarnation, Duty::Follow),
        _ => (replica.incarnation, Duty::Prepare { movement }),
    })
}
