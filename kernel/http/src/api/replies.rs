//! The responses to writes. Apart from hints, they are the same with and without a session of the client.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use folkmoot_admin::Failure;
use folkmoot_admin::multi::{Executed, places};
use folkmoot_admin::nodes::{At, Changed, Data, written_path};
use folkmoot_proto::client::{KernelOperation, Operation, TreeOperation, WriteMode};
use folkmoot_proto::partition::Withdrawals;
use folkmoot_proto::reply::{KernelRefusal, Outcome, Refusal, Reply, TreeOutcome};
use folkmoot_proto::{ErrorKind, RequestId, Zxid};
use serde::Serialize;
use serde_json::value::RawValue;

use super::error::ApiError;
use super::input::Json;

const PARENTS_HINT: &str = "set `parents=true` in the query to create the missing parents";

/// The facts about a write that the command line does not print.
#[derive(Serialize)]
#[serde(untagged)]
enum Done<'a> {
    Called { reply: &'a RawValue },
    Waiting { wait: Option<RequestId> },
    Cancelled { cancelled: bool },
    Reported { current: u32 },
    Other {},
}

/// Returns the response to a write. `request` is its number in the client's session.
pub(super) fn respond(
    operation: &Operation,
    request: Option<RequestId>,
    zxid: Zxid,
    reply: Reply,
) -> Response {
    match (operation, reply.map_err(Refusal::for_native_write)) {
        (Operation::Tree(operation), Ok(Outcome::Tree(outcome))) => {
            written(&written_path(operation, &outcome), zxid, &outcome)
        }
        (Operation::Tree(operation), Err(refusal)) => {
            let hint = hint(operation, &refusal);
            refused_with_hint(refusal, hint, request)
        }
        (Operation::Multi(_), reply) => transaction(operation, zxid, reply),
        (Operation::Group { group, member, .. }, Ok(Outcome::GroupChanged)) => {
            at(zxid, Changed::Member { group, member })
        }
        (Operation::Kernel(call), reply) => match (&**call, reply) {
            (
                KernelOperation::Put(_)
                | KernelOperation::Txn(_)
                | KernelOperation::WithdrawFollowers(_),
                Err(refusal),
            ) if lacks_operation(&refusal) => {
                refused(KernelRefusal::UpgradeNeeded.into()).into_response()
            }
            (KernelOperation::Put(it), reply) => put(&it.path, request, zxid, reply),
            (KernelOperation::Txn(_), reply) => transaction(operation, zxid, reply),
            (KernelOperation::DeclinePartitions(_), Ok(_)) => at(zxid, Done::Other {}),
            (KernelOperation::WithdrawFollowers(_), reply) => withdrawals(zxid, reply),
            (_, reply) => result(zxid, reply),
        },
        (_, Ok(Outcome::Waiting(_))) => {
            let waiting = at(zxid, Done::Waiting { wait: request });
            (StatusCode::ACCEPTED, waiting).into_response()
        }
        (_, reply) => result(zxid, reply),
    }
}

fn written(path: &str, zxid: Zxid, outcome: &TreeOutcome) -> Response {
    let status = match outcome {
        TreeOutcome::Created { .. } => StatusCode::CREATED,
        _ => StatusCode::OK,
    };
    (status, at(zxid, Changed::new(path, outcome))).into_response()
}

fn put(path: &str, request: Option<RequestId>, zxid: Zxid, reply: Reply) -> Response {
    let outcome = match &reply {
        Ok(Outcome::Tree(outcome)) => Some(outcome),
        // The parents come first.
        Ok(Outcome::Multi(outcomes)) => outcomes.last(),
        Err(refusal @ Refusal::NoParent { .. }) => {
            return refused_with_hint(refusal.clone(), Some(PARENTS_HINT), request);
        }
        _ => None,
    };
    match outcome {
        Some(outcome) => written(path, zxid, outcome),
        None => result(zxid, reply),
    }
}

fn withdrawals(zxid: Zxid, reply: Reply) -> Response {
    if let Ok(Outcome::Invoked(json)) = &reply
        && let Ok(results) = serde_json::from_slice::<Withdrawals>(json)
    {
        return at(zxid, results);
    }
    result(zxid, reply)
}

fn transaction(operation: &Operation, zxid: Zxid, reply: Reply) -> Response {
    match &reply {
        Ok(outcome) => {
            if let Some(executed) = Executed::new(operation, outcome) {
                return at(zxid, executed);
            }
        }
        // The kernel's index counts through both lists.
        Err(Refusal::MultiRefused {
            index,
            reason,
            code,
        }) => {
            if let Some(place) = places(operation).get(*index as usize)
                && place.is_in_else
            {
                let text = format!("nothing was changed, because {place} was refused: {reason}");
                let error = ApiError::new(ErrorKind::MultiRefused, text).with("cause", code);
                let error = error.with("index", place.index).with("branch", "else");
                return error.into_response();
            }
        }
        Err(_) => {}
    }
    result(zxid, reply)
}

/// Returns whether a leader of an earlier release has refused an operation as unknown.
pub(super) fn lacks_operation(refusal: &Refusal) -> bool {
    folkmoot_client::lacks_operation(&refusal.clone().into())
}

/// Returns the refusal of a transaction as that of its operation: the client has sent no `multi`.
pub(super) fn operation_error(refusal: Refusal) -> ApiError {
    match refusal {
        Refusal::MultiRefused { reason, code, .. } => Failure::rejected(&code, reason).into(),
        refusal => refused(refusal),
    }
}

/// Adds the hint unless the write is numbered. Such writes come from libraries, which have their own options.
fn refused_with_hint(refusal: Refusal, hint: Option<&str>, request: Option<RequestId>) -> Response {
    match hint.filter(|_| request.is_none()) {
        Some(hint) => refused(refusal).with("hint", hint).into_response(),
        None => refused(refusal).into_response(),
    }
}

/// Returns advice on the option that avoids a refusal, if the operation can have that option.
fn hint(operation: &TreeOperation, refusal: &Refusal) -> Option<&'static str> {
    let sets_any_version = match operation {
        TreeOperation::Set { expected, .. } => expected.is_none(),
        TreeOperation::Write(write) => matches!(write.mode, WriteMode::Set { expected: None }),
        _ => false,
    };
    match refusal {
        Refusal::NoParent { .. } => Some(PARENTS_HINT),
        Refusal::NotEmpty { .. } => {
            Some("set `recursive=true` in the query to delete the whole subtree")
        }
        Refusal::NoNode { .. } if sets_any_version => {
            Some("use POST, or set `create=true` in the query to create the node")
        }
        _ => None,
    }
}

/// Returns the response for a reply that needs no operation, such as the end of a wait.
pub(super) fn result(zxid: Zxid, reply: Reply) -> Response {
    match reply {
        Ok(Outcome::Invoked(reply)) => match serde_json::from_slice(&reply) {
            Ok(reply) => at(zxid, Done::Called { reply }),
            Err(_) => at(zxid, Data::new(&reply)),
        },
        Ok(Outcome::Cancelled) => at(zxid, Done::Cancelled { cancelled: true }),
        Ok(Outcome::AlreadyCompleted) => at(zxid, Done::Cancelled { cancelled: false }),
        Ok(Outcome::Reported { current }) => at(zxid, Done::Reported { current }),
        Ok(_) => at(zxid, Done::Other {}),
        Err(refusal) => refused(refusal).into_response(),
    }
}

/// Returns the error for a refusal, with the facts on which a program can act.
pub(super) fn refused(refusal: Refusal) -> ApiError {
    use folkmoot_client::Refusal;
    let refusal = Refusal::from(refusal);
    let error = ApiError::from(refusal.clone());
    match refusal {
        Refusal::Rejected { details, .. } => error.with("details", BTreeMap::from_iter(details)),
        Refusal::MultiRefused { index, code, .. } => error.with("index", index).with("cause", code),
        Refusal::BadVersion { actual, .. } => error.with("version", actual),
        _ => error,
    }
}

/// Returns a document with its zxid.
pub(super) fn at(zxid: Zxid, facts: impl Serialize) -> Response {
    Json(At { zxid, facts }).into_response()
}
