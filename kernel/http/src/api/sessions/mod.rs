//! The sessions of clients (rule R58): opening and closing them, and their waits.
//!
//! `sync` has the request that carries a whole session, and the other routes each do a part of that.
//! `headers` has the extractors, `heartbeat` the leases, and `members` the groups. All of them pass
//! their requests to the caller's relay, which `driver` runs.

mod driver;
mod failures;
mod headers;
mod heartbeat;
mod members;
mod sync;

use axum::Router;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{delete, get, post};
#[cfg(test)]
use folkmoot_client::schemas;
use folkmoot_proto::client::Operation;
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::{RequestId, SessionId, SessionSecret};
use folkmoot_relay::{self as relay, Ask, Call, SessionKey, Write};
use ring::rand::{SystemRandom, generate};
use serde::{Deserialize, Serialize};

pub(super) use self::driver::RelayHandle;
pub(super) use self::failures::unexpected;
pub(super) use self::headers::Numbered;
use self::headers::{Alone, Held};
use self::heartbeat::Lease;
pub(super) use self::sync::SYNC;
use super::caller::Caller;
use super::error::ApiError;
use super::fields::{NoParameters, present};
use super::input::{Json, Path, Query};
use super::replies;

/// The default timeout of a session, as in the Rust client.
const TIMEOUT_MS: u32 = 10_000;
/// The default and the longest time for which a request waits for a result. Proxies end longer ones.
const WAIT_MS_MAX: u64 = 30_000;
/// Marks the result of a wait, which can be an error like that of the request itself.
const WAIT_ENDED: &str = "folkmoot-wait-ended";

pub(super) fn routes() -> Router {
    Router::new()
        .route("/v1/sessions", post(open))
        .route("/v1/session", delete(close))
        .route(SYNC, post(sync::sync))
        .route("/v1/session/heartbeat", post(heartbeat::heartbeat))
        .route("/v1/session/waits/{number}", get(wait))
        .route("/v1/session/waits/{number}/cancel", post(cancel))
        .route("/v1/session/acknowledge", post(acknowledge))
        .merge(members::routes())
}

#[cfg(test)]
pub(super) fn describe(schemas: &mut super::schemas::Schemas) {
    schemas.request::<Open>("post", "/v1/sessions");
    schemas.response::<Opened>("post", "/v1/sessions", 201);
    schemas.request::<heartbeat::Heartbeat>("post", "/v1/session/heartbeat");
    schemas.response::<heartbeat::Renewed>("post", "/v1/session/heartbeat", 200);
    schemas.response::<Waiting>("get", "/v1/session/waits/{number}", 202);
    schemas.request::<Acknowledge>("post", "/v1/session/acknowledge");
    members::describe(schemas);
    sync::describe(schemas);
}

/// A body without keys.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Empty {}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Open {
    /// The session can expire after this time without a heartbeat. By default, clusters accept
    /// 1,000 to 300,000.
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "u32"))]
    timeout_ms: Option<u32>,
    /// 32 random bytes, new for each session. By default, the server generates them.
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "schemas::SessionSecret"))]
    secret: Option<String>,
    /// The host of the client, for operators.
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "String"))]
    host: Option<String>,
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "u32"))]
    pid: Option<u32>,
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "String"))]
    program: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Opened {
    /// The value of the header `Folkmoot-Session`. Keep it secret.
    session: String,
    #[cfg_attr(test, schemars(with = "schemas::Large"))]
    id: SessionId,
    timeout_ms: u32,
    /// The number of the next write.
    #[cfg_attr(test, schemars(with = "u64"))]
    next_request: RequestId,
    /// Whether all servers have the route `/v1/session/sync`.
    #[cfg_attr(test, schemars(default))]
    sync: bool,
    #[serde(flatten)]
    lease: Lease,
}

async fn open(
    caller: Caller,
    _: Query<NoParameters>,
    Json(body): Json<Open>,
) -> Result<(StatusCode, Json<Opened>), ApiError> {
    let secret = match &body.secret {
        Some(text) => headers::parse_secret(text)?,
        None => random_secret(),
    };
    // The listener limits the texts, and adds the address.
    let mut process = ClientProcess::default();
    (process.host, process.pid, process.program) = (body.host, body.pid, body.program);
    let open = Call::Open {
        secret,
        timeout_ms: body.timeout_ms.unwrap_or(TIMEOUT_MS),
        process,
    };
    let sync = caller.entrance().all_serve_sync();
    let answer = match body.secret {
        // The client can repeat its request, and then gets the same session.
        Some(_) => driver::ask(&caller, open).await,
        None => driver::open_or_close(caller, secret, open).await,
    };
    match answer? {
        relay::Response::Opened {
            session: id,
            timeout_ms,
            next,
            terms,
            ..
        } => {
            let opened = Opened {
                session: headers::session_header(SessionKey { id, secret }),
                id,
                timeout_ms,
                next_request: next,
                sync,
                lease: terms.into(),
            };
            Ok((StatusCode::CREATED, Json(opened)))
        }
        other => failures::unexpected(&other),
    }
}

pub(super) fn random_secret() -> SessionSecret {
    match generate(&SystemRandom::new()) {
        Ok(random) => SessionSecret(random.expose()),
        Err(_) => panic!("the operating system provides no random bytes"),
    }
}

async fn close(held: Held, _: Query<NoParameters>) -> Result<Response, ApiError> {
    Ok(match held.ask(Ask::Close).await? {
        relay::Response::Replied { zxid, reply } => replies::result(zxid, reply),
        _ => Json(Empty {}).into_response(),
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Patience {
    wait_ms: Option<u64>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Waiting {
    #[cfg_attr(test, schemars(with = "u64"))]
    wait: RequestId,
}

async fn wait(
    held: Held,
    Path(number): Path<RequestId>,
    Query(Patience { wait_ms }): Query<Patience>,
) -> Result<Response, ApiError> {
    let block_ms = wait_ms.unwrap_or(WAIT_MS_MAX);
    if block_ms > WAIT_MS_MAX {
        return Err(ApiError::bad_request(format!(
            "`wait_ms` can be at most {WAIT_MS_MAX}: repeat the request to wait longer"
        )));
    }
    Ok(match held.ask(Ask::Wait { number, block_ms }).await? {
        relay::Response::Replied { zxid, reply } => (
            [(WAIT_ENDED, "true")],
            headers::seen_header(zxid),
            replies::result(zxid, reply),
        )
            .into_response(),
        _ => (StatusCode::ACCEPTED, Json(Waiting { wait: number })).into_response(),
    })
}

async fn cancel(
    numbered: Numbered,
    Path(request): Path<RequestId>,
    _: Query<NoParameters>,
) -> Result<Response, ApiError> {
    let cancel = Operation::CancelWait { request };
    numbered.respond(cancel, Vec::new()).await
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Acknowledge {
    #[cfg_attr(test, schemars(with = "Vec<u64>"))]
    waits: Vec<RequestId>,
}

async fn acknowledge(
    numbered: Alone,
    _: Query<NoParameters>,
    Json(Acknowledge { waits }): Json<Acknowledge>,
) -> Result<Response, ApiError> {
    let write = Write::Acknowledge(waits);
    numbered.write(write, replies::result).await
}
