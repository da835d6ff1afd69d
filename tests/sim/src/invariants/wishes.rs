//! The relay leaves nothing behind of a hold that its client may forget, and reports only refusals and
//! revocations that the log has. The differences in a member's partitions add up to the whole list (rule R87).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use folkmoot_proto::client::{Guard, Operation, Request};
use folkmoot_proto::partition::{
    Assignment, MemberIndex, MovePhase, PartitionId, Replica, ReplicaState,
};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::session::Revocations;
use folkmoot_proto::{ErrorKind, RequestId, SessionId, Ticket, Zxid};
use folkmoot_relay::{Duty, News};

use crate::client::guard_of;
use crate::oracle::Oracle;
use crate::runtime::Known;
use crate::violation::{Checked, violation};

/// The writes that relays have sent for the versions of wishes. Attempts with one number can differ, and the
/// other invariants need the one that was executed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Steps {
    sessions: BTreeSet<SessionId>,
    attempts: BTreeMap<(SessionId, RequestId), Vec<Request>>,
    /// The grants of locks whose release was denied.
    unreleased: Vec<(SessionId, Guard)>,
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
        if is_denial(reply) {
            let grants = attempts.iter().filter_map(|it| released(&it.operation));
            self.unreleased.extend(grants.map(|it| (request.0, it)));
        }
        let last = attempts.pop()?;
        let is_certain = attempts.iter().all(|it| it.operation == last.operation);
        is_certain.then_some(last)
    }
}

fn is_denial(reply: &Reply) -> bool {
    reply.as_ref().is_err_and(Refusal::is_access_denied)
}

/// Returns the grant of a lock that an operation gives back.
fn released(operation: &Operation) -> Option<Guard> {
    match operation {
        Operation::Invoke {
            mount,
            operation,
            payload,
        } if mount == Known::Lock.mount() && operation == "release" => {
            guard_of(Known::Lock, payload)
        }
        _ => None,
    }
}

/// Returns the grant of a lock that a reply carries.
pub(crate) fn granted(reply: &Reply) -> Option<Guard> {
    match reply {
        Ok(Outcome::Invoked(grant)) => guard_of(Known::Lock, grant),
        _ => None,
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
///
/// A grant can remain if a denial has replaced it as the result of its wait, or has refused its release. Only the
/// end of the session then frees the lock (rule R54). No denial excuses a wait, because the relay repeats a
/// refused cancellation.
pub(crate) fn left_nothing(
    oracle: &Oracle,
    steps: &Steps,
    session: SessionId,
    name: &str,
) -> Checked {
    let mount = Known::Lock.mount();
    let holder = format!("{mount}/holders/{name}");
    let waiter = format!("{mount}/queue/{name}#");
    let is_release_denied = |token: Zxid| {
        let mut grants = steps.unreleased.iter();
        grants.any(|(owner, it)| *owner == session && it.path == holder && it.token == token)
    };
    let is_for_lock = |ticket: Ticket| {
        let begun = Zxid(ticket.0);
        let mut queue = oracle.tree.below_at(&format!("{mount}/queue"), begun);
        queue.any(|(path, node)| path.starts_with(&waiter) && node.czxid == begun)
    };
    let is_result_denied = |token: Zxid| {
        oracle.waits.iter().any(|(ticket, wait)| {
            let is_denied =
                matches!(&wait.ended, Some((at, _, it)) if *at == token && is_denial(it));
            wait.session == session && is_denied && is_for_lock(*ticket)
        })
    };
    let is_leak = |path: &str, created: Zxid| {
        if path == holder {
            return !is_release_denied(created) && !is_result_denied(created);
        }
        // The lock deletes the node of an ended wait only when it handles that event.
        let wait = oracle.waits.get(&Ticket(created.0));
        path.starts_with(&waiter) && wait.is_some_and(|wait| wait.ended.is_none())
    };
    let mut owned = oracle.tree.owned_by(session);
    match owned.find(|path| (oracle.tree.now(path)).is_some_and(|node| is_leak(path, node.czxid))) {
        None => Ok(()),
        Some(path) => Err(violation!(
            "wishes",
            "session {session} has no hold of lock {name} any more, but still owns {path}"
        )),
    }
}

/// Returns the logged reply to a write, or the result of the wait that it has begun.
fn outcome(oracle: &Oracle, session: SessionId, version: RequestId) -> Option<(Zxid, &Reply)> {
    match oracle.sessions.get(&session)?.replies.get(&version)? {
        (_, Ok(Outcome::Waiting(ticket))) => {
            let (zxid, _, reply) = oracle.waits.get(ticket)?.ended.as_ref()?;
            Some((*zxid, reply))
        }
        (zxid, reply) => Some((*zxid, reply)),
    }
}

/// Checks that the news which ends a wanted wish has the logged refusal of its last version.
fn check_refused(
    oracle: &Oracle,
    (session, versions): (SessionId, &[RequestId]),
    news: &News,
) -> Checked {
    let logged = versions.last().and_then(|it| outcome(oracle, session, *it));
    match &news.result {
        Some((zxid, reply @ Err(_))) if logged == Some((*zxid, reply)) => Ok(()),
        _ => Err(violation!(
            "wishes",
            "session {session} gets {news:?} after the versions {versions:?}, but the log has {logged:?}"
        )),
    }
}

/// Checks the end of a membership that the client still wants. Only the refusal of its join can end it.
pub(crate) fn check_join_refused(
    oracle: &Oracle,
    (session, versions): (SessionId, &[RequestId]),
    news: &News,
) -> Checked {
    let mut logged = (versions.iter()).filter_map(|it| outcome(oracle, session, *it));
    match logged.find(|(_, reply)| **reply == Ok(Outcome::GroupChanged)) {
        None => check_refused(oracle, (session, versions), news),
        Some((zxid, _)) => Err(violation!(
            "wishes",
            "session {session} gets {news:?}, but the member has joined at zxid {zxid}"
        )),
    }
}

/// What a program knows about one of its holds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HoldTerms<'a> {
    pub(crate) lock: &'a str,
    pub(crate) wait_ms: Option<u64>,
    /// Whether another hold of the session has waited for the lock at the same time.
    pub(crate) has_had_rival: bool,
}

/// Checks the end of a hold that still waits.
///
/// The relay itself refuses a hold at its time limit if it has got the grant of another one, or waits behind such a
/// hold. That refusal has no zxid. The time is not checked, because it runs on wall clocks that jump.
pub(crate) fn check_hold_refused(
    oracle: &Oracle,
    (session, versions): (SessionId, &[RequestId]),
    terms: HoldTerms<'_>,
    news: &News,
) -> Checked {
    let wait_ms = terms.wait_ms;
    let Some((Zxid::ZERO, Err(refusal))) = &news.result else {
        return check_refused(oracle, (session, versions), news);
    };
    let fits_limit = match wait_ms {
        Some(0) => refusal.rejection_code() == Some(ErrorKind::Held.code()),
        Some(_) => *refusal == Refusal::DeadlineExceeded,
        None => false,
    };
    let grant = |version: &RequestId| granted(outcome(oracle, session, *version)?.1);
    // The relay must pass on a refusal that the log has after the grant.
    let is_refused =
        |version: &&RequestId| matches!(outcome(oracle, session, **version), Some((_, Err(_))));
    let mut since_refusal = versions.iter().rev().take_while(|it| !is_refused(it));
    let met = since_refusal.find_map(grant);
    let life = oracle.sessions.get(&session);
    let all = life.iter().flat_map(|life| life.replies.keys());
    let others = Vec::from_iter(all.filter(|it| !versions.contains(it)).filter_map(grant));
    let has_waited_in_relay = match &met {
        Some(met) => others.contains(met),
        // A hold that must not wait always asks the recipe.
        None => {
            wait_ms != Some(0)
                && terms.has_had_rival
                && !has_asked_recipe(oracle, (session, versions))
                && has_repeated_grant(&others, terms.lock)
        }
    };
    if fits_limit && has_waited_in_relay {
        return Ok(());
    }
    Err(violation!(
        "wishes",
        "session {session} gets {news:?} after the versions {versions:?}, but the log has no such refusal: \
         the hold has wait_ms {wait_ms:?}, and has met the grant {met:?}"
    ))
}

/// While a hold waits in the relay, its versions are only syncs.
fn has_asked_recipe(oracle: &Oracle, (session, versions): (SessionId, &[RequestId])) -> bool {
    let reply = |version| oracle.sessions.get(&session)?.replies.get(version);
    let mut replies = versions.iter().filter_map(reply);
    replies.any(|(_, reply)| *reply != Ok(Outcome::Synced))
}

/// Returns whether two requests have got the same grant of the lock `name`, so that one had to wait in the relay.
fn has_repeated_grant(grants: &[Guard], name: &str) -> bool {
    let holder = format!("{}/holders/{name}", Known::Lock.mount());
    let of_lock = grants.iter().filter(|it| it.path == holder);
    let mut tokens = BTreeSet::new();
    !of_lock.map(|it| it.token).all(|token| tokens.insert(token))
}

/// Checks that an operator has demanded a grant back, or the end of its session (rule R49).
pub(crate) fn check_revoked(oracle: &Oracle, session: SessionId, guard: &Guard) -> Checked {
    let path = Revocations::path(session);
    // The kernel can drop an ended grant from the list before the news arrives, so each state since the grant counts.
    let first = oracle.tree.at(&path, guard.token).map(|node| &node.data);
    let changes = oracle.changes(guard.token, oracle.zxid).flat_map(|it| it.1);
    let later = changes.filter(|it| it.path == path).map(|it| &it.data);
    let mut states = first.into_iter().chain(later);
    if states.any(|it| Revocations::parse(it).covers(&guard.path, guard.token)) {
        return Ok(());
    }
    Err(violation!(
        "wishes",
        "session {session} gets the news that {guard:?} is revoked, but the log has no such demand"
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
        let task = match carrier {
            // A queued replica is only kept, whichever move the partition has (rule R88).
            Replica::UNASSIGNED => Some(Duty::Prepare {
                movement: Zxid::ZERO,
            }),
            _ => (carrier == incarnation).then_some(duty),
        };
        Some((partition, task))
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
