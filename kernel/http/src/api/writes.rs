//! Writes of nodes, alone and in transactions.

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use axum::routing::post;
use folkmoot_admin::Code;
use folkmoot_client::WriteError;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::{NodeKind, Operation, TreeOperation};
use folkmoot_proto::reply::{Outcome, Reply};
use futures_util::StreamExt as _;
use serde::Deserialize;

use super::caller::Caller;
use super::error::ApiError;
use super::fields::{Guard, Guards, NoParameters, NodePath, for_each_path, present, value};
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
    #[serde(default)]
    guards: Guards,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Multi {
    operations: Vec<Step>,
    #[serde(default)]
    guards: Guards,
}

/// An operation on a node.
#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "lowercase", deny_unknown_fields)]
enum Step {
    Check {
        path: String,
        #[serde(default, deserialize_with = "present")]
        version: Option<u64>,
    },
    Create {
        path: String,
        #[serde(default, deserialize_with = "present")]
        data: Option<String>,
        #[serde(default, deserialize_with = "present")]
        data_hex: Option<String>,
        #[serde(default)]
        ephemeral: bool,
        #[serde(default)]
        sequential: bool,
    },
    Set {
        path: String,
        #[serde(default, deserialize_with = "present")]
        data: Option<String>,
        #[serde(default, deserialize_with = "present")]
        data_hex: Option<String>,
        #[serde(default, deserialize_with = "present")]
        version: Option<u64>,
    },
    Delete {
        path: String,
        #[serde(default, deserialize_with = "present")]
        version: Option<u64>,
    },
}

impl Step {
    fn operation(self) -> Result<TreeOperation, ApiError> {
        Ok(match self {
            Self::Check { path, version } => TreeOperation::check(path, version),
            Self::Create {
                path,
                data,
                data_hex,
                ephemeral,
                sequential,
            } => creation(path, value(data, data_hex)?, ephemeral, sequential),
            Self::Set {
                path,
                data,
                data_hex,
                version,
            } => setting(path, value(data, data_hex)?, version)?,
            Self::Delete { path, version } => TreeOperation::delete(path, version),
        })
    }
}

fn creation(
    path: String,
    data: Option<Vec<u8>>,
    ephemeral: bool,
    sequential: bool,
) -> TreeOperation {
    let kind = NodeKind {
        ephemeral,
        sequential,
    };
    TreeOperation::create(path, data.unwrap_or_default(), kind)
}

fn setting(
    path: String,
    data: Option<Vec<u8>>,
    version: Option<u64>,
) -> Result<TreeOperation, ApiError> {
    let problem = "the request has no value: add `data` or `data_hex`";
    let data = data.ok_or_else(|| ApiError::bad_request(problem))?;
    Ok(TreeOperation::set(path, data, version))
}

async fn create(
    caller: Caller,
    numbered: Option<Numbered>,
    NodePath(path): NodePath,
    _: Query<NoParameters>,
    Json(body): Json<Create>,
) -> Result<Response, ApiError> {
    let data = value(body.data, body.data_hex)?;
    let operation = creation(path, data, body.ephemeral, body.sequential);
    write(&caller, numbered, operation.into(), body.guards).await
}

async fn set(
    caller: Caller,
    numbered: Option<Numbered>,
    NodePath(path): NodePath,
    _: Query<NoParameters>,
    Json(body): Json<Set>,
) -> Result<Response, ApiError> {
    let operation = setting(path, value(body.data, body.data_hex)?, body.version)?;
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
    let operation = Operation::Multi(operations.collect::<Result<_, _>>()?);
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
        Err(WriteError::Refused(refusal)) => Ok((Zxid::ZERO, Err(refusal))),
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
