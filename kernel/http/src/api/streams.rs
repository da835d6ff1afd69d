//! The parts that all streams of server-sent events have in common.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use folkmoot_admin::Code;
use folkmoot_admin::nodes::At;
use folkmoot_client::ReadError;
use folkmoot_proto::Zxid;
use futures_util::{Stream, StreamExt as _, stream};
use serde::Serialize;
use tokio::time::timeout;

use super::caller::Caller;
use super::error::ApiError;
use super::numbers::to_json;

/// The time within which a leader must answer. An election takes less.
const LEADER_WITHIN: Duration = Duration::from_secs(3);

/// The header for the silence after which a comment is due. Servers of earlier releases ignore it, whereas
/// they would refuse a parameter.
const COMMENT_MS: &str = "folkmoot-comment-ms";
const COMMENT_AFTER_MIN: Duration = Duration::from_millis(200);

/// Returns the silence after which the reader wants a comment, up to the `usual` one.
pub(super) fn comment_after(headers: &HeaderMap, usual: Duration) -> Result<Duration, ApiError> {
    let Some(wanted) = headers.get(COMMENT_MS) else {
        return Ok(usual);
    };
    let millis = wanted.to_str().ok().and_then(|text| text.parse().ok());
    let problem = "Folkmoot-Comment-Ms is not a number: send whole milliseconds";
    let millis = millis.ok_or_else(|| ApiError::bad_request(problem))?;
    Ok(Duration::from_millis(millis).clamp(COMMENT_AFTER_MIN, usual))
}

pub(super) fn respond(
    comment_after: Duration,
    first: String,
    rest: impl Stream<Item = String> + Send + 'static,
) -> Response {
    let texts = stream::iter([first]).chain(rest).map(Ok::<_, Infallible>);
    let headers = [
        (header::CONTENT_TYPE.as_str(), "text/event-stream"),
        // Otherwise nginx holds events back until its buffer is full.
        ("x-accel-buffering", "no"),
    ];
    let comments = [(COMMENT_MS, comment_after.as_millis().to_string())];
    (headers, comments, Body::from_stream(texts)).into_response()
}

/// Waits until this server has applied all that any server has answered before. The caller must
/// have the right to read `path`.
pub(super) async fn catch_up(caller: &Caller, path: &str) -> Result<(), ApiError> {
    let session = caller.session().await?.unordered().linearizable();
    match timeout(LEADER_WITHIN, session.exists(path)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(refused @ ReadError::Refused(_))) => Err(refused.into()),
        _ => Err(no_leader()),
    }
}

/// Returns a comment once a leader has answered, because readers conclude that they are current. It
/// also keeps proxies from closing the connection, and fails if the reader has gone.
pub(super) async fn comment(caller: &Caller, path: &str) -> Result<String, ApiError> {
    catch_up(caller, path).await?;
    Ok(":\n\n".to_owned())
}

pub(super) fn no_leader() -> ApiError {
    let message = "this server has no contact with a leader: watch on another one";
    Code::NoLeader.because(message).into()
}

/// Returns the last event of a stream.
pub(super) fn end(error: Option<&ApiError>) -> String {
    #[derive(Serialize)]
    struct End<'a> {
        #[serde(skip_serializing_if = "Option::is_none")]
        error: Option<&'a ApiError>,
    }
    event("end", &End { error })
}

pub(super) fn with_id(name: &str, zxid: Zxid, facts: impl Serialize) -> String {
    format!("id: {zxid}\n{}", event(name, &At { zxid, facts }))
}

pub(super) fn event(name: &str, document: &impl Serialize) -> String {
    // Only a key that is not text can fail. JSON escapes line breaks, so the data is one line.
    let data = to_json(document).unwrap_or_default();
    format!("event: {name}\ndata: {data}\n\n")
}
