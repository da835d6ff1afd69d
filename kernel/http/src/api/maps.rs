//! Creates and configures partition maps.

use axum::Router;
use axum::routing::put;
use folkmoot_admin::Code;
use folkmoot_client::{MapSpec, PartitionMap};
use serde::Serialize;

use super::caller::Caller;
use super::error::ApiError;
use super::fields::NoParameters;
use super::input::{Json, Path, Query};
use super::sessions::Numbered;

pub(super) fn routes() -> Router {
    Router::new().route("/v1/groups/{group}/map", put(ensure))
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Ensured {
    /// False if the map already was as requested.
    changed: bool,
}

async fn ensure(
    caller: Caller,
    numbered: Option<Numbered>,
    Path(group): Path<String>,
    _: Query<NoParameters>,
    Json(spec): Json<MapSpec>,
) -> Result<Json<Ensured>, ApiError> {
    if numbered.is_some() {
        let text =
            "this request can be repeated, and takes no number: omit the headers of the session";
        return Err(Code::BadArguments.because(text).into());
    }
    let session = caller.session().await?;
    let changed = PartitionMap::new(&session, &group).ensure(&spec).await?;
    Ok(Json(Ensured { changed }))
}
