//! The parts that requests about nodes have in common: paths, values and guards.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
pub(super) use folkmoot_admin::multi::present;
use folkmoot_proto::client::Guard;
use serde::{Deserialize, Serialize};

use super::error::ApiError;
use super::input::Path;
use super::numbers::Id;

/// The beginning of the routes whose bodies are values, and not JSON.
pub(super) const RAW: &str = "/v1/raw/";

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

/// A guard of a write, or a grant in a heartbeat.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Grant {
    pub(super) path: String,
    pub(super) token: Id,
}

/// The field `guards` or `grants`.
#[derive(Default, Deserialize)]
pub(super) struct Guards(pub(super) Vec<Grant>);

impl From<Guards> for Vec<Guard> {
    fn from(guards: Guards) -> Self {
        let convert = |Grant {
                           path,
                           token: Id(token),
                       }| Guard { path, token };
        guards.0.into_iter().map(convert).collect()
    }
}

/// The query of a route without parameters. A condition there must not be ignored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NoParameters {}
