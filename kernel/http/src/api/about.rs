//! The routes that describe the API and the caller.

use std::sync::LazyLock;

use axum::Router;
use axum::http::header;
use axum::response::IntoResponse;
use axum::routing::get;
use folkmoot_proto::{ClusterId, ServerId};
use serde_json::Value;

use super::caller::Caller;
use super::input::Json;
use super::leaderless::STALE;

/// The parts of the OpenAPI document that are written by hand: the routes, and the facts about
/// schemas that no Rust type has.
const PARTS: &[&str] = &[
    include_str!("../../openapi/base.json"),
    include_str!("../../openapi/nodes.json"),
    include_str!("../../openapi/sessions.json"),
    include_str!("../../openapi/sync.json"),
    include_str!("../../openapi/inspect.json"),
];
/// The part that the test in `schemas` derives from the Rust types.
const DERIVED: &str = include_str!("../../openapi/derived.json");

pub(super) fn routes() -> Router {
    Router::new().route("/v1/whoami", get(whoami))
}

pub(super) fn public_routes() -> Router {
    Router::new().route("/v1/openapi.json", get(openapi))
}

#[derive(serde::Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Whoami {
    identity: String,
    /// Whether the identity comes from `http.anonymous`.
    anonymous: bool,
    #[cfg_attr(test, schemars(with = "u64"))]
    server: ServerId,
    #[cfg_attr(test, schemars(with = "String"))]
    cluster: ClusterId,
    version: &'static str,
    /// All servers of the cluster. Releases before 0.1.3 do not list them.
    #[cfg_attr(test, schemars(default))]
    servers: Vec<Server>,
}

#[derive(serde::Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Server {
    #[cfg_attr(test, schemars(with = "u64"))]
    id: ServerId,
    /// The `HOST:PORT` that it advertises to clients. Its HTTP listener can have another port.
    address: String,
}

async fn whoami(caller: Caller) -> impl IntoResponse {
    let stale = caller.entrance().has_lost_leader().then_some(STALE);
    let servers = caller.entrance().servers().into_iter();
    let whoami = Json(Whoami {
        identity: caller.identity().to_owned(),
        anonymous: caller.is_anonymous(),
        server: caller.entrance().server(),
        cluster: caller.entrance().cluster(),
        version: env!("CARGO_PKG_VERSION"),
        servers: servers
            .map(|(id, address)| Server { id, address })
            .collect(),
    });
    (stale, whoami)
}

async fn openapi() -> impl IntoResponse {
    static DOCUMENT: LazyLock<String> = LazyLock::new(|| format!("{:#}\n", document(DERIVED)));
    ([(header::CONTENT_TYPE, "application/json")], &**DOCUMENT)
}

pub(super) fn document(derived: &str) -> Value {
    let mut document = Value::Null;
    for part in [derived].iter().chain(PARTS) {
        match serde_json::from_str(part) {
            Ok(part) => merge(&mut document, part),
            Err(error) => panic!("a part of the OpenAPI document is not JSON: {error}"),
        }
    }
    document
}

fn merge(into: &mut Value, part: Value) {
    match (into, part) {
        (Value::Object(into), Value::Object(part)) => {
            for (key, value) in part {
                let is_union = key == "required";
                match (into.entry(key).or_insert(Value::Null), value) {
                    (Value::Array(keys), Value::Array(more)) if is_union => keys.extend(more),
                    (into, value) => merge(into, value),
                }
            }
        }
        (into @ Value::Null, part) => *into = part,
        (into, part) => assert_eq!(*into, part, "two parts of the OpenAPI document differ"),
    }
}
