//! The writes that create what is missing: a put, and a creation with its parents.

use axum::response::{IntoResponse as _, Response};
use folkmoot_admin::multi::Executed;
use folkmoot_client::StepOutcome;
use folkmoot_proto::client::{
    Comparison, NewTtl, NodeKind, Operation, Put, Step, Test, TreeOperation, Txn, WriteMode,
};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::{RequestId, Zxid};

use super::caller::Caller;
use super::compound::Compound;
use super::error::ApiError;
use super::fields::Guards;
use super::replies::{self, lacks_operation, operation_error};
use super::sessions::Numbered;

pub(super) async fn put(
    caller: &Caller,
    numbered: Option<Numbered>,
    put: Put,
    guards: Guards,
) -> Result<Response, ApiError> {
    let operation = Operation::from(put.clone());
    if let Some(numbered) = numbered {
        return numbered.respond(operation, guards.into()).await;
    }
    let compound = Compound::begin(caller, guards).await?;
    match compound.send(operation.clone()).await? {
        (_, Err(refusal)) if lacks_operation(&refusal) => {
            let with_parents = put.parents;
            let set = Some(put.clone().into_set());
            let create = put.into_create();
            compound.put_in_steps(set, create, with_parents).await
        }
        (zxid, reply) => Ok(replies::respond(&operation, None, zxid, reply)),
    }
}

/// Executes `create`, whose node is not ephemeral, and creates its missing parents in the same transaction.
pub(super) async fn create_with_parents(
    caller: &Caller,
    numbered: Option<Numbered>,
    create: TreeOperation,
    guards: Guards,
) -> Result<Response, ApiError> {
    let operation = with_parents(&create);
    if let Some(numbered) = numbered {
        let number = Some(numbered.number());
        let respond = |zxid, reply| respond(create, &operation, number, zxid, reply);
        let write = (operation.clone(), guards.into());
        return numbered.write(write, respond).await;
    }
    let compound = Compound::begin(caller, guards).await?;
    match compound.send(operation.clone()).await? {
        (_, Err(refusal)) if lacks_operation(&refusal) => {
            compound.put_in_steps(None, create, true).await
        }
        (zxid, reply) => Ok(respond(create, &operation, None, zxid, reply)),
    }
}

/// Returns a transaction whose last step creates the node, or is refused as `create` would be.
///
/// Only a put creates parents. It must not set an existing node, so the transaction first compares that.
fn with_parents(create: &TreeOperation) -> Operation {
    let (path, data, is_sequential, ttl_ms) = match create {
        TreeOperation::Create { path, data, kind } => (path, data, kind.sequential, None),
        TreeOperation::Write(write) => {
            let is_sequential = matches!(write.mode, WriteMode::Create(kind) if kind.sequential);
            (&write.path, &write.data, is_sequential, write.ttl_ms)
        }
        other => panic!("{other:?} creates no node"),
    };
    match path.rsplit_once('/') {
        // The root exists.
        Some(("", _)) | None => create.clone().into(),
        Some((parent, _)) if is_sequential => {
            let create = Step::Tree(create.clone());
            let mut txn = put_if_missing(Put::new(parent, ""), create.clone());
            txn.then.push(create);
            txn.into()
        }
        Some(_) => {
            let put = Put {
                ttl: ttl_ms.map_or(NewTtl::Keep, NewTtl::Millis),
                ..Put::new(path, data.clone())
            };
            let refused = TreeOperation::create(path, "", NodeKind::PERSISTENT);
            put_if_missing(put, Step::Tree(refused)).into()
        }
    }
}

fn put_if_missing(put: Put, otherwise: Step) -> Txn {
    let is_missing = Comparison {
        path: put.path.clone(),
        test: Test::Exists(false),
    };
    let put = Put {
        parents: true,
        ..put
    };
    Txn {
        comparisons: vec![is_missing],
        then: vec![Step::Put(put)],
        otherwise: vec![otherwise],
    }
}

/// Responds to the transaction of [`with_parents`] as to `create` alone.
fn respond(
    create: TreeOperation,
    sent: &Operation,
    request: Option<RequestId>,
    zxid: Zxid,
    reply: Reply,
) -> Response {
    let executed = match reply.clone().map_err(Refusal::for_native_write) {
        Ok(outcome) => Executed::new(sent, &outcome),
        Err(refusal @ Refusal::MultiRefused { .. }) => {
            return operation_error(refusal).into_response();
        }
        Err(_) => None,
    };
    let last = executed.and_then(|mut executed| executed.results.pop());
    match last.map(|last| last.outcome) {
        Some(StepOutcome::Tree(created)) => {
            replies::respond(&create.into(), request, zxid, Ok(Outcome::Tree(created)))
        }
        _ => replies::respond(sent, request, zxid, reply),
    }
}
