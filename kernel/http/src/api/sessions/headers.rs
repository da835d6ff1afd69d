//! The headers that name a session and number its writes.

use axum::extract::{FromRequestParts, OptionalFromRequestParts};
use axum::http::request::Parts;
use axum::response::{IntoResponse as _, Response};
use folkmoot_proto::client::{Guard, Operation};
use folkmoot_proto::reply::Reply;
use folkmoot_proto::{Digest, RequestId, SessionId, SessionSecret, Zxid};
use folkmoot_relay::{self as relay, Ask, Call, Failure, SessionKey, Unavailable, Write};

use super::sync::Collector;
use super::{driver, failures};
use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::api::replies;

const SESSION: &str = "Folkmoot-Session";
const REQUEST: &str = "Folkmoot-Request";
/// Marks the response to a write that has consumed its number. The status cannot show that: the
/// kernel's refusals consume a number, and those of this server do not.
const NEXT_REQUEST: &str = "folkmoot-next-request";
/// The last transaction that a response reflects. A heartbeat can return the greatest one (rule R58).
const SEEN: &str = "folkmoot-seen";

pub(super) fn seen_header(zxid: Zxid) -> [(&'static str, String); 1] {
    [(SEEN, zxid.0.to_string())]
}

/// Returns the value of the header that names a session.
pub(super) fn session_header(SessionKey { id, secret }: SessionKey) -> String {
    format!("{id}.{}", Digest(secret.0))
}

/// Reads 64 hexadecimal digits. The error does not repeat them.
pub(super) fn parse_secret(text: &str) -> Result<SessionSecret, ApiError> {
    let problem = "a session's secret must be 32 random bytes, as 64 hexadecimal digits";
    let secret = text.parse().map(|Digest(bytes)| SessionSecret(bytes));
    secret.map_err(|_| ApiError::bad_request(problem))
}

fn header<'a>(parts: &'a Parts, name: &str) -> Result<Option<&'a str>, ApiError> {
    let mut values = parts.headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (value, None) => Ok(value.map(|value| value.to_str().unwrap_or_default())),
        _ => Err(ApiError::bad_request(format!(
            "the request has several headers {name}: send one"
        ))),
    }
}

/// A request in a session of the client. Only the kernel checks the secret.
pub(crate) struct Held {
    caller: Caller,
    key: SessionKey,
    pub(super) seen: Option<Zxid>,
}

impl Held {
    pub(super) async fn ask(&self, ask: Ask) -> Result<relay::Response, Failure> {
        let home = self.caller.home(self.key.secret.hash());
        let answer = driver::ask(&home, Call::Session(self.key, ask)).await;
        // That relay has no stream for the session now. Its certificate may even have expired.
        if let Err(
            Failure::Ended
            | Failure::WrongSecret
            | Failure::Denied(_)
            | Failure::Unavailable(Unavailable::Detached(_)),
        ) = answer
        {
            self.caller.forget_home(self.key.secret.hash());
        }
        answer
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Held {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let named = header(parts, SESSION)?.and_then(|text| {
            let (id, secret) = text.split_once('.')?;
            let (id, secret) = (SessionId(id.parse().ok()?), parse_secret(secret).ok()?);
            Some(SessionKey { id, secret })
        });
        let key = named.ok_or_else(|| {
            ApiError::bad_request(format!(
                "the header {SESSION} is missing or invalid: send the value of `session` that \
                 `POST /v1/sessions` returns"
            ))
        })?;
        let caller = <Caller as FromRequestParts<S>>::from_request_parts(parts, state).await?;
        let seen = header(parts, SEEN)?
            .map(|text| text.parse().map(Zxid))
            .transpose();
        let problem =
            "Folkmoot-Seen is not a number: send the greatest one of this session's responses";
        let seen = seen.map_err(|_| ApiError::bad_request(problem))?;
        let seen = seen.filter(|_| caller.entrance().all_report_seen());
        Ok(Self { caller, key, seen })
    }
}

/// A write in a session of the client, which takes effect once however often it is sent.
pub(crate) enum Numbered {
    Alone(Alone),
    Wish(Collector),
}

impl Numbered {
    pub(crate) fn number(&self) -> RequestId {
        match self {
            Self::Alone(alone) => alone.number,
            Self::Wish(collector) => collector.version,
        }
    }

    /// Executes the write, or finds its first reply.
    pub(crate) async fn respond(
        self,
        operation: Operation,
        guards: Vec<Guard>,
    ) -> Result<Response, ApiError> {
        let number = self.number();
        let respond = |zxid, reply| replies::respond(&operation, Some(number), zxid, reply);
        self.write((operation.clone(), guards), respond).await
    }

    pub(crate) async fn write(
        self,
        (operation, guards): (Operation, Vec<Guard>),
        respond: impl FnOnce(Zxid, Reply) -> Response,
    ) -> Result<Response, ApiError> {
        match self {
            Self::Alone(alone) => {
                alone
                    .write(Write::Operation(operation, guards), respond)
                    .await
            }
            Self::Wish(collector) => {
                let (zxid, reply) = collector.execute((operation, guards)).await;
                Ok(respond(zxid, reply))
            }
        }
    }
}

/// A numbered write that is a request of its own.
pub(crate) struct Alone {
    held: Held,
    number: RequestId,
}

impl Alone {
    pub(super) async fn write(
        self,
        write: Write,
        respond: impl FnOnce(Zxid, Reply) -> Response,
    ) -> Result<Response, ApiError> {
        let number = self.number;
        match self.held.ask(Ask::Write { number, write }).await {
            Ok(relay::Response::Replied { zxid, reply }) => {
                let next = [(NEXT_REQUEST, number.next().to_string())];
                Ok((next, seen_header(zxid), respond(zxid, reply)).into_response())
            }
            Ok(other) => failures::unexpected(&other),
            // Even if this attempt was not sent, an earlier one can have been.
            Err(failure @ (Failure::Unavailable(_) | Failure::Ended)) => {
                Err(ApiError::from(failure).outcome_unknown())
            }
            Err(failure) => Err(failure.into()),
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Alone {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let held = Held::from_request_parts(parts, state).await?;
        let number = header(parts, REQUEST)?.and_then(|text| text.parse().ok());
        let number = number.filter(|number| *number > 0).ok_or_else(|| {
            ApiError::bad_request(format!(
                "the header {REQUEST} is missing or invalid: number the writes of a session 1, 2, \
                 3 and so on"
            ))
        })?;
        let number = RequestId(number);
        Ok(Self { held, number })
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Numbered {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        match parts.extensions.remove::<Collector>() {
            Some(collector) => Ok(Self::Wish(collector)),
            None => Alone::from_request_parts(parts, state)
                .await
                .map(Self::Alone),
        }
    }
}

impl<S: Send + Sync> OptionalFromRequestParts<S> for Numbered {
    type Rejection = ApiError;

    /// Refuses one header without the other, because the client expects a write that it can repeat.
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Option<Self>, ApiError> {
        let has_header = parts.headers.contains_key(SESSION) || parts.headers.contains_key(REQUEST);
        if !has_header && parts.extensions.get::<Collector>().is_none() {
            return Ok(None);
        }
        let numbered = <Self as FromRequestParts<S>>::from_request_parts(parts, state);
        numbered.await.map(Some)
    }
}
