//! Writes of nodes, alone and in transactions.

use std::str::FromStr;

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use axum::routing::{post, put};
use folkmoot_admin::Code;
use folkmoot_admin::multi::{Document, Step, new_ttl, places};
use folkmoot_client::WriteError;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::{Guard, NewTtl, Operation, Put, TreeOperation, WriteMode};
use folkmoot_proto::reply::{Outcome, Reply};
use futures_util::StreamExt as _;
use serde::Deserialize;

use super::caller::Caller;
use super::compound::Compound;
use super::error::ApiError;
use super::fields::{Grant, Guards, NoParameters, NodePath, RAW, for_each_path, present, value};
use super::input::{Json, Query};
use super::numbers::Id;
use super::puts;
use super::replies::respond;
use super::sessions::Numbered;

pub(super) fn routes() -> Router {
    json_routes().route(&format!("{RAW}{{*path}}"), put(set_raw))
}

/// Returns the routes whose bodies are JSON.
pub(super) fn json_routes() -> Router {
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

/// The query of a write. It is parsed here, because `guard` can be repeated.
#[derive(Default)]
struct Parameters {
    create: Option<bool>,
    parents: Option<bool>,
    recursive: Option<bool>,
    remove_ttl: Option<bool>,
    ttl_ms: Option<u64>,
    version: Option<u64>,
    guards: Guards,
}

type Pairs = Query<Vec<(String, String)>>;

impl Parameters {
    /// Refuses all but the `forms` of the route, because a condition must not be ignored.
    fn parse(Query(pairs): Pairs, forms: &[&str]) -> Result<Self, ApiError> {
        let mut parsed = Self::default();
        for (key, text) in pairs {
            let start = format!("{key}=");
            let is_known = forms.iter().any(|form| form.starts_with(&start));
            if !is_known || parsed.add(&key, &text).is_none() {
                return Err(ApiError::bad_request(format!(
                    "cannot use `{key}={text}`: this query takes `{}`, and only guards more than once",
                    forms.join("`, `")
                )));
            }
        }
        Ok(parsed)
    }

    fn add(&mut self, key: &str, text: &str) -> Option<()> {
        fn once<T: FromStr>(field: &mut Option<T>, text: &str) -> Option<()> {
            field.replace(text.parse().ok()?).is_none().then_some(())
        }
        match key {
            "create" => once(&mut self.create, text),
            "parents" => once(&mut self.parents, text),
            "recursive" => once(&mut self.recursive, text),
            "remove_ttl" => once(&mut self.remove_ttl, text),
            "ttl_ms" => once(&mut self.ttl_ms, text),
            "version" => once(&mut self.version, text),
            "guard" => {
                let (path, token) = text.rsplit_once('=')?;
                let (path, token) = (path.to_owned(), Id(Zxid(token.parse().ok()?)));
                self.guards.0.push(Grant { path, token });
                Some(())
            }
            _ => None,
        }
    }
}

async fn create(
    caller: Caller,
    numbered: Option<Numbered>,
    NodePath(path): NodePath,
    query: Pairs,
    Json(body): Json<Create>,
) -> Result<Response, ApiError> {
    let query = Parameters::parse(query, &["parents=true"])?;
    let step = Step::Create {
        path,
        data: body.data,
        data_hex: body.data_hex,
        ephemeral: body.ephemeral,
        sequential: body.sequential,
        ttl_ms: body.ttl_ms,
    };
    let operation = step.operation().map_err(ApiError::bad_request)?;
    if query.parents != Some(true) {
        return write(&caller, numbered, operation.into(), body.guards.into()).await;
    }
    if body.ephemeral {
        let text = "an ephemeral node cannot have `parents`: create its parent first";
        return Err(Code::BadArguments.because(text).into());
    }
    puts::create_with_parents(&caller, numbered, operation, body.guards).await
}

async fn set(
    caller: Caller,
    numbered: Option<Numbered>,
    NodePath(path): NodePath,
    query: Pairs,
    Json(body): Json<Set>,
) -> Result<Response, ApiError> {
    let query = Parameters::parse(query, &["create=true", "parents=true"])?;
    let parameters = Parameters {
        create: query.create.or(query.parents),
        remove_ttl: Some(body.remove_ttl),
        ttl_ms: body.ttl_ms,
        version: body.version,
        guards: body.guards,
        ..query
    };
    let problem = "the request has no value: add `data` or `data_hex`";
    let data = value(body.data, body.data_hex)?.ok_or_else(|| ApiError::bad_request(problem))?;
    set_value(&caller, numbered, &path, data, parameters).await
}

async fn set_raw(
    caller: Caller,
    numbered: Option<Numbered>,
    NodePath(path): NodePath,
    query: Pairs,
    body: Body,
) -> Result<Response, ApiError> {
    let forms = [
        "create=false",
        "parents=false",
        "ttl_ms=N",
        "remove_ttl=true",
        "version=N",
        "guard=PATH=TOKEN",
    ];
    let mut query = Parameters::parse(query, &forms)?;
    query.create = query.create.or(Some(query.version.is_none()));
    query.parents = query.parents.or(Some(true));
    // The guard has read the body, and checked its size.
    let data = axum::body::to_bytes(body, usize::MAX).await;
    let data = data.map_err(ApiError::bad_request)?;
    set_value(&caller, numbered, &path, data.into(), query).await
}

async fn set_value(
    caller: &Caller,
    numbered: Option<Numbered>,
    path: &str,
    data: Vec<u8>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let expected = parameters.version;
    let ttl = new_ttl(parameters.ttl_ms, parameters.remove_ttl == Some(true));
    let ttl = ttl.map_err(ApiError::bad_request)?;
    if parameters.create != Some(true) {
        let set = match ttl {
            NewTtl::Keep => TreeOperation::set(path, data, expected),
            _ => TreeOperation::write(path, data, WriteMode::Set { expected }, parameters.ttl_ms),
        };
        return write(caller, numbered, set.into(), parameters.guards.into()).await;
    }
    if expected.is_some() {
        let text = "only an existing node has a `version`: remove it, or `create` and `parents`";
        return Err(Code::BadArguments.because(text).into());
    }
    let put = Put {
        parents: parameters.parents == Some(true),
        ttl,
        ..Put::new(path, data)
    };
    puts::put(caller, numbered, put, parameters.guards).await
}

/// Takes the conditions from the query, because a proxy may drop the body of this method.
async fn delete(
    caller: Caller,
    numbered: Option<Numbered>,
    NodePath(path): NodePath,
    query: Pairs,
    body: Body,
) -> Result<Response, ApiError> {
    if body.into_data_stream().next().await.is_some() {
        return Err(ApiError::bad_request(
            "DELETE takes no body: put `version=N` and `guard=PATH=TOKEN` into the query",
        ));
    }
    let query = Parameters::parse(query, &["recursive=true", "version=N", "guard=PATH=TOKEN"])?;
    if query.recursive == Some(true) {
        if numbered.is_some() {
            let text = "a numbered write is one fixed transaction, so it cannot have `recursive`: \
                        omit that, or the session's headers";
            return Err(Code::BadArguments.because(text).into());
        }
        let compound = Compound::begin(&caller, query.guards).await?;
        return compound.delete(&path, query.version).await;
    }
    let operation = TreeOperation::delete(path, query.version);
    write(&caller, numbered, operation.into(), query.guards.into()).await
}

async fn multi(
    caller: Caller,
    numbered: Option<Numbered>,
    _: Query<NoParameters>,
    Json(body): Json<Document>,
) -> Result<Response, ApiError> {
    let (operation, guards) = body.into_request().map_err(ApiError::bad_request)?;
    write(&caller, numbered, operation, guards).await
}

/// Writes in the client's session, or else in the one that the caller's requests share.
async fn write(
    caller: &Caller,
    numbered: Option<Numbered>,
    operation: Operation,
    guards: Vec<Guard>,
) -> Result<Response, ApiError> {
    if let Some(numbered) = numbered {
        return numbered.respond(operation, guards).await;
    }
    let ephemeral = match &operation {
        Operation::Tree(TreeOperation::Create { path, kind, .. }) => {
            kind.ephemeral.then_some(path.as_str())
        }
        _ => {
            let mut places = places(&operation).into_iter();
            places.find(|it| it.is_ephemeral).map(|it| it.path)
        }
    };
    if let Some(path) = ephemeral {
        return Err(session_needed(&format!(
            "the ephemeral node {path} needs a session"
        )));
    }
    let session = caller.session().await?;
    let written = session.request_with(operation.clone(), guards);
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
