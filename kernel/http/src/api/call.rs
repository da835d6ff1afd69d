//! Calls of recipes.
//!
//! A call without a session of the client runs in one of its own, which closes afterwards. In the
//! shared session, the server would hold a lock for a client that has long gone.

use std::pin::pin;
use std::time::Duration;

use axum::Router;
use axum::response::Response;
use axum::routing::post;
use folkmoot_admin::Code;
#[cfg(test)]
use folkmoot_client::schemas;
use folkmoot_client::{Guard, Refusal, Session, WriteError};
use folkmoot_proto::RequestId;
use folkmoot_proto::client::Operation;
use folkmoot_proto::reply::Outcome;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use tokio::sync::oneshot;

use super::caller::Caller;
use super::error::ApiError;
use super::fields::{Guards, NoParameters, NodePath, present, value};
use super::input::{Json, Query};
use super::replies::result;
use super::sessions::Numbered;
use super::writes::{reply_of, session_needed};

/// The default and the longest wait of a call without a session. Proxies end longer requests.
const WAIT_MS: u64 = 10_000;
const WAIT_MS_MAX: u64 = 30_000;

pub(super) fn routes() -> Router {
    Router::new().route("/v1/call/{*path}", post(call))
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct Call {
    operation: String,
    /// Unparsed, so that no number loses digits.
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "schemas::ByHand"))]
    argument: Option<Box<RawValue>>,
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "schemas::Text"))]
    data: Option<String>,
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "schemas::Hex"))]
    data_hex: Option<String>,
    /// Without a session: the time after which a call that waits is cancelled, with the error
    /// `wait-ended`. In a session, it has no effect.
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "schemas::ByHand"))]
    wait_ms: Option<u64>,
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "schemas::Guards"))]
    guards: Guards,
}

async fn call(
    caller: Caller,
    numbered: Option<Numbered>,
    NodePath(mount): NodePath,
    _: Query<NoParameters>,
    Json(body): Json<Call>,
) -> Result<Response, ApiError> {
    let payload = payload(body.argument, body.data, body.data_hex)?;
    let wait_ms = body.wait_ms.unwrap_or(WAIT_MS);
    if wait_ms > WAIT_MS_MAX {
        return Err(ApiError::bad_request(format!(
            "`wait_ms` can be at most {WAIT_MS_MAX}: for a longer wait, call in a session"
        )));
    }
    let operation = Operation::call(mount, body.operation, payload);
    let guards = body.guards.into();
    if let Some(numbered) = numbered {
        return numbered.respond(operation, guards).await;
    }
    // A task closes the session even if the client goes away.
    let (respond, response) = oneshot::channel();
    let wait = Duration::from_millis(wait_ms);
    tokio::spawn(call_alone(caller, operation, guards, wait, respond));
    response.await.unwrap_or_else(|_| {
        Err(WriteError::from(folkmoot_client::NoResponse::RuntimeStopped).into())
    })
}

/// Returns the bytes of a call's argument.
pub(super) fn payload(
    argument: Option<Box<RawValue>>,
    data: Option<String>,
    data_hex: Option<String>,
) -> Result<Vec<u8>, ApiError> {
    match (argument, value(data, data_hex)?) {
        (None, payload) => Ok(payload.unwrap_or_else(|| "{}".into())),
        (Some(argument), None) => Ok(argument.get().into()),
        (Some(_), Some(_)) => Err(ApiError::bad_request(
            "the call has two arguments: send only one of `argument`, `data` and `data_hex`",
        )),
    }
}

async fn call_alone(
    caller: Caller,
    operation: Operation,
    guards: Vec<Guard>,
    wait: Duration,
    mut respond: oneshot::Sender<Result<Response, ApiError>>,
) {
    let session = match caller.open_session().await {
        Ok(session) => session,
        Err(error) => return drop(respond.send(Err(error))),
    };
    let response = tokio::select! {
        biased;
        () = respond.closed() => None,
        response = call_in(&session, operation, guards, wait) => Some(response),
    };
    // The response follows the close, so that the client's next call finds a lock free. If the close
    // fails, the session expires.
    let _ = session.close().await;
    if let Some(response) = response {
        let _ = respond.send(response);
    }
}

/// Makes the first request of a session, and cancels it after `wait`.
async fn call_in(
    session: &Session,
    operation: Operation,
    guards: Vec<Guard>,
    wait: Duration,
) -> Result<Response, ApiError> {
    let mut call = pin!(session.request_with(operation, guards));
    let reply = match tokio::time::timeout(wait, &mut call).await {
        Ok(reply) => reply,
        Err(_) => {
            let request = RequestId::ZERO.next();
            let cancel = session.request_with(Operation::CancelWait { request }, Vec::new());
            let unknown =
                |error| Code::OutcomeUnknown.because(format!("cannot cancel the call: {error}"));
            cancel.await.map_err(unknown)?;
            call.await
        }
    };
    let (zxid, reply) = reply_of(reply)?;
    if reply == Err(Refusal::WaitCancelled.into()) {
        let message = format!(
            "the call was still waiting after {} ms, and was cancelled: call again, raise \
             `wait_ms`, or wait in a session",
            wait.as_millis()
        );
        return Err(ApiError::from(Code::WaitEnded.because(message)).retryable());
    }
    if reply.is_err() {
        return Ok(result(zxid, reply));
    }
    // A token would look like a lock that the client holds. The deliveries of a queue have no
    // ephemeral node, and a plugin's own grants can have any reply.
    let has_grant = matches!(&reply, Ok(Outcome::Invoked(reply))
        if serde_json::from_slice(reply).is_ok_and(|reply| contains_grant(&reply)));
    match session.session_info(session.id()).await {
        Ok(Some(info)) if info.ephemerals == 0 && !has_grant => Ok(result(zxid, reply)),
        Ok(Some(_)) => Err(session_needed(
            "the call gave a grant or an ephemeral node, which has ended again because the request \
             has no session",
        )),
        Ok(None) | Err(_) => {
            let message = "the call took effect, but its session has failed: any grant is lost";
            Err(Code::OutcomeUnknown.because(message).into())
        }
    }
}

/// Returns whether a reply has a grant in the form of the SDK, at any depth.
fn contains_grant(value: &Value) -> bool {
    match value {
        Value::Object(keys) if keys.contains_key("token") && keys.contains_key("guard") => true,
        Value::Object(keys) => keys.values().any(contains_grant),
        Value::Array(items) => items.iter().any(contains_grant),
        _ => false,
    }
}
