//! The parts that requests about nodes have in common: paths, values and guards.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
pub(super) use folkmoot_admin::multi::{Guard, Guards, present};
use serde::Deserialize;

use super::error::ApiError;
use super::input::Path;

/// The path of a node, from the rest of the URL. The kernel checks it.
pub(super) struct NodePath(pub(super) String);

#[derive(Deserialize)]
struct Rest {
    #[serde(default)]
    path: String,
}

impl<S: Send + Sync> FromRequestParts<S> for NodePath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let Path(Rest { path }) = Path::from_request_parts(parts, state).await?;
        // Scripts and generated clients insert a path with its first slash.
        let relative = path.strip_prefix('/').unwrap_or(&path);
        Ok(Self(format!("/{relative}")))
    }
}

/// Returns a router with these methods for the root and for every other path below `prefix`.
pub(super) fn for_each_path(prefix: &str, methods: axum::routing::MethodRouter) -> axum::Router {
    let ends = ["", "/", "/{*path}"].into_iter();
    ends.fold(axum::Router::new(), |router, end| {
        router.route(&format!("{prefix}{end}"), methods.clone())
    })
}

/// Returns the value in the field `data` or `data_hex`.
pub(super) fn value(
    text: Option<String>,
    hex: Option<String>,
) -> Result<Option<Vec<u8>>, ApiError> {
    folkmoot_admin::multi::value(text, hex).map_err(ApiError::bad_request)
}

/// The query of a route without parameters. A condition there must not be ignored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NoParameters {}
