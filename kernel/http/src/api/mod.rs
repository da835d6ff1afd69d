//! The HTTP API. The files in `openapi` are its contract.

mod about;
mod call;
mod caller;
mod children;
mod compound;
mod error;
mod fields;
mod guard;
mod input;
mod inspect;
mod leaderless;
mod maps;
mod numbers;
mod own_session;
mod puts;
mod reads;
mod replies;
#[cfg(test)]
mod schemas;
mod sessions;
mod slot;
mod streams;
mod subtree;
mod teams;
mod watch;
mod writes;

use std::sync::Arc;

use axum::http::{Method, StatusCode, Uri};
use axum::{Router, middleware};
use folkmoot_proto::ErrorKind;

pub(crate) use self::caller::Callers;
use self::error::ApiError;

/// Returns the routes that need a [`caller::Caller`].
fn routes() -> Router {
    Router::new()
        .merge(about::routes())
        .merge(call::routes())
        .merge(maps::routes())
        .merge(reads::routes().route_layer(middleware::from_fn(leaderless::if_asked)))
        .merge(sessions::routes())
        .merge(subtree::routes())
        .merge(watch::routes())
        .merge(writes::routes())
        .merge(inspect::routes())
}

/// Returns all that the listeners of `[http]` serve.
pub(crate) fn router(callers: &Arc<Callers>) -> Router {
    let admit = middleware::from_fn_with_state(callers.clone(), guard::admit);
    routes()
        .method_not_allowed_fallback(wrong_method)
        .route_layer(admit)
        .merge(about::public_routes().method_not_allowed_fallback(wrong_method))
        .merge(crate::dashboard::routes())
        .fallback(no_route)
        .layer(middleware::map_response(guard::protect))
}

async fn no_route(uri: Uri) -> ApiError {
    // Anybody gets this answer, so it repeats only the beginning of a path.
    let message = format!(
        "there is no route {:.100}: see /v1/openapi.json",
        uri.path()
    );
    ApiError::new(ErrorKind::NoRoute, message)
}

async fn wrong_method(method: Method) -> ApiError {
    let message = format!(
        "this route has no method {:.20}: see /v1/openapi.json",
        method.as_str()
    );
    ApiError::with_status(ErrorKind::NoRoute, StatusCode::METHOD_NOT_ALLOWED, message)
}
