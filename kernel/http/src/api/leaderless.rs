//! Local reads at a server without a leader, which cannot open or resume a caller's shared session.

use axum::extract::{Query, Request};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use serde::Deserialize;

use super::caller::Caller;
use super::error::ApiError;

/// The header of a response whose data can have any age.
pub(super) const STALE: [(&str, &str); 1] = [("folkmoot-stale", "true")];

/// Runs a route whose reads are all local.
pub(super) async fn always(
    caller: Caller,
    mut request: Request,
    route: Next,
) -> Result<Response, ApiError> {
    let Some(reader) = caller.without_leader().await? else {
        return Ok(route.run(request).await);
    };
    request.extensions_mut().insert(reader);
    Ok((STALE, route.run(request).await).into_response())
}

/// Runs a route whose reads are linearizable, unless it has `stale=true`.
pub(super) async fn if_asked(
    caller: Caller,
    request: Request,
    route: Next,
) -> Result<Response, ApiError> {
    #[derive(Deserialize)]
    struct Asked {
        stale: bool,
    }
    let is_asked = Query::<Asked>::try_from_uri(request.uri()).is_ok_and(|asked| asked.stale);
    match is_asked {
        true => always(caller, request, route).await,
        false => Ok(route.run(request).await),
    }
}
