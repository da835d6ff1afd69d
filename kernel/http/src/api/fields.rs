//! The parts that requests about nodes have in common: paths, values and guards.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use folkmoot_proto::Zxid;
use serde::{Deserialize, Deserializer};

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

/// Reads an optional field that must not be `null`. A script that has lost its version would
/// otherwise write without a condition.
pub(super) fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    field: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(field).map(Some)
}

/// Returns the value in the field `data` or `data_hex`.
pub(super) fn value(
    text: Option<String>,
    hex: Option<String>,
) -> Result<Option<Vec<u8>>, ApiError> {
    let hex = match (text, hex) {
        (text, None) => return Ok(text.map(String::into_bytes)),
        (None, Some(hex)) => hex,
        (Some(_), Some(_)) => {
            return Err(ApiError::bad_request(
                "the request has both `data` and `data_hex`: remove one",
            ));
        }
    };
    let digit = |digit: &u8| char::from(*digit).to_digit(16);
    let byte = |pair: &[u8]| match pair {
        [high, low] => u8::try_from(digit(high)? << 4 | digit(low)?).ok(),
        _ => None,
    };
    let bytes: Option<_> = hex.as_bytes().chunks(2).map(byte).collect();
    let problem = "`data_hex` is invalid: write two hexadecimal digits for each byte";
    bytes
        .map(Some)
        .ok_or_else(|| ApiError::bad_request(problem))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Guard {
    pub(super) path: String,
    pub(super) token: Zxid,
}

/// The field `guards`.
#[derive(Default, Deserialize)]
pub(super) struct Guards(pub(super) Vec<Guard>);

impl From<Guards> for Vec<folkmoot_client::Guard> {
    fn from(guards: Guards) -> Self {
        let convert = |Guard { path, token }| folkmoot_client::Guard { path, token };
        guards.0.into_iter().map(convert).collect()
    }
}

/// The query of a route without parameters. A condition there must not be ignored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NoParameters {}
