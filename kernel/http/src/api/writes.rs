//! Writes of nodes, alone and in transactions.

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use axum::routing::post;
use folkmoot_admin::Code;
use folkmoot_admin::multi::{Multi, Step};
use folkmoot_client::WriteError;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::{Operation, TreeOperation};
use folkmoot_proto::reply::{Outcome, Reply};
use futures_util::StreamExt as _;
use serde::Deserialize;

use super::caller::Caller;
use super::error::ApiError;
use super::fields::{Guard, Guards, NoParameters, NodePath, for_each_path, present};
use super::input::{Json, Query};
use super::replies::respond;
use super::sessions::Numbered;

pub(super) fn routes() -> Router {
    for_each_path("/v1/nodes", post(create).put(set).delete(delete)).route("/v1/multi", post(multi))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Create {
    #[serde(default, deserialize_with = "present")]
    data: Option<String>,
    #[serde(default, deserialize_with = "present")]
    data_hex: Option<String>,
    #[serde(default)]
    ephemeral: bool,
    #[serde(default)]
    sequential: bool,
    #[serde(default, deserialize_with = "present")]
    ttl_ms: Option<u64>,
    #[serde(default)]
    guards: Guards,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Set {
    #[serde(default, deserialize_with = "present")]
    data: Option<String>,
    #[serde(default, deserialize_with = "present")]
    data_hex: Option<String>,
    #[serde(default, deserialize_with = "present")]
    version: Option<u64>,
    #[serde(default, deserialize_with = "present")]
    ttl_ms: Option<u64>,
    #[serde(default)]
    remove_ttl: bool,
    #[serde(default)]
    guards: Guards,
}

async fn create(
    caller: Caller,
    numbered: Option<Numbered>,
    NodePath(path): NodePath,
    _: Query<NoParameters>,
    Json(body): Json<Create>,
) -> Result<Response, ApiError> {
    let step = Step::Create {
        path,
        data: body.data,
        data_hex: body.data_hex,
        ephemeral: body.ephemeral,
        sequential: body.sequential,
        ttl_ms: body.ttl_ms,
    };
    let operation = step.operation().map_err(ApiError::bad_request)?;
    write(&caller, numbered, operation.into(), body.guards).await
}

async fn set(
    caller: Caller,
    numbered: Option<Numbered>,
    NodePath(path): NodePath,
    _: Query<NoParameters>,
    Json(body): Json<Set>,
) -> Result<Response, ApiError> {
    let step = Step::Set {
        path,
        data: body.data,
        data_hex: body.data_hex,
        version: body.version,
        ttl_ms: body.ttl_ms,
        remove_ttl: body.remove_ttl,
    };
    let operation = step.operation().map_err(ApiError::bad_request)?;
    write(&caller, numbered, operation.into(), body.guards).await
}

/// Takes the conditions from the query, because a proxy may drop the body of this method.
async fn delete(
    caller: Caller,
    numbered: Option<Numbered>,
    NodePath(path): NodePath,
    Query(query): Query<Vec<(String, String)>>,
    body: Body,
) -> Result<Response, ApiError> {
    const CONDITIONS: &str = "put `version=N` once, and `guard=PATH=TOKEN`, into the query";
    if body.into_data_stream().next().await.is_some() {
        return Err(ApiError::bad_request(format!(
            "DELETE takes no body: {CONDITIONS}"
        )));
    }
    let (mut version, mut guards) = (None, Guards::default());
    for (key, text) in &query {
        let invalid = || ApiError::bad_request(format!("cannot use `{key}={text}`: {CONDITIONS}"));
        let number = |digits: &str| digits.parse::<u64>().map_err(|_| invalid());
        match (key.as_str(), text.rsplit_once('=')) {
            ("version", _) if version.is_none() => version = Some(number(text)?),
            ("guard", Some((path, token))) => guards.0.push(Guard {
                path: path.to_owned(),
                token: Zxid(number(token)?),
            }),
            _ => return Err(invalid()),
        }
    }
    let operation = TreeOperation::delete(path, version);
    write(&caller, numbered, operation.into(), guards).await
}

async fn multi(
    caller: Caller,
    numbered: Option<Numbered>,
    _: Query<NoParameters>,
    Json(body): Json<Multi>,
) -> Result<Response, ApiError> {
    let operations = body.operations.into_iter().map(Step::operation);
    let operations: Result<_, _> = operations.collect();
    let operation = Operation::Multi(operations.map_err(ApiError::bad_request)?);
    write(&caller, numbered, operation, body.guards).await
}

/// Writes in the client's session, or else in the one that the caller's requests share.
async fn write(
    caller: &Caller,
    numbered: Option<Numbered>,
    operation: Operation,
    guards: Guards,
) -> Result<Response, ApiError> {
    if let Some(numbered) = numbered {
        return numbered.respond(operation, guards.into()).await;
    }
    let steps = match &operation {
        Operation::Tree(step) => std::slice::from_ref(step),
        Operation::Multi(steps) => steps,
        _ => &[],
    };
    let is_ephemeral =
        |step: &&_| matches!(step, TreeOperation::Create { kind, .. } if kind.ephemeral);
    if let Some(step) = steps.iter().find(is_ephemeral) {
        let path = step.path();
        return Err(session_needed(&format!(
            "the ephemeral node {path} needs a session"
        )));
    }
    let session = caller.session().await?;
    let written = session.request_with(operation.clone(), guards.into());
    let (zxid, reply) = reply_of(written.await)?;
    Ok(respond(&operation, None, zxid, reply))
}

/// Separates the kernel's reply from its absence. No response shows the zxid of a refusal.
pub(super) fn reply_of(
    written: Result<(Zxid, Outcome), WriteError>,
) -> Result<(Zxid, Reply), ApiError> {
    match written {
        Ok((zxid, outcome)) => Ok((zxid, Ok(outcome))),
        Err(WriteError::Refused(refusal)) => Ok((Zxid::ZERO, Err(refusal.into()))),
        Err(unanswered) => Err(unanswered.into()),
    }
}

/// Returns the error for a request that makes sense only in a session of the client.
pub(super) fn session_needed(problem: &str) -> ApiError {
    let advice = "open one with `POST /v1/sessions`, and send the headers Folkmoot-Session and \
                  Folkmoot-Request";
    Code::SessionNeeded
        .because(format!("{problem}: {advice}"))
        .into()
}
