//! Mounts, and their nodes as tables.

use folkmoot_admin::inspect::mounts::{self, Extent, MountedName, Mounts, nothing_mounted};
use folkmoot_admin::inspect::tables::{ShownMount, ShownTable};
#[cfg(test)]
use folkmoot_client::schemas;
use folkmoot_server::FormerHolder;
use serde::{Deserialize, Serialize};

use super::{Limit, Page};
use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::api::input::{Json, Path, Query};

/// The number of rows that the tables of a response share.
const ROWS_MAX: u32 = 2000;
/// The size at which the value of a row is cut.
const VALUE_BYTES_MAX: usize = 4096;

pub(super) async fn list(
    caller: Caller,
    Query(page): Query<Page>,
) -> Result<Json<Mounts>, ApiError> {
    let session = caller.session().await?;
    let mounts = mounts::list(&session, page.after.as_deref(), page.limit.0);
    Ok(Json(mounts.await?))
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Rows {
    limit: Limit,
    directory: Option<String>,
    after: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Tables {
    mount: String,
    name: Option<String>,
    plugin: String,
    /// Without the empty ones. Holders come before the table `queue`.
    tables: Vec<Table>,
    /// The value of `after`, without `directory`, for further tables and values; `None` at the end.
    next: Option<String>,
    /// With a name: its last ten holders that the answering server remembers, newest first.
    #[cfg_attr(test, schemars(with = "Vec<schemas::FormerHolder>"))]
    former_holders: Vec<FormerHolder>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(title = "MountTable"))]
struct Table {
    /// The value of `after`, with this `directory`, for further rows; `None` at the end.
    next: Option<String>,
    #[serde(flatten)]
    table: ShownTable,
}

pub(super) async fn show(
    caller: Caller,
    Path(path): Path<String>,
    Query(rows): Query<Rows>,
) -> Result<Json<Tables>, ApiError> {
    let (session, path) = (caller.session().await?, format!("/{path}"));
    let place = MountedName::find_readable(&session, &path).await?;
    let place = place.ok_or_else(|| nothing_mounted(&path))?;
    let extent = Extent {
        limit: rows.limit.0,
        directory: rows.directory,
        after: rows.after,
        rows_max: ROWS_MAX,
        value_bytes_max: VALUE_BYTES_MAX,
    };
    let shown = ShownMount::read(&session, &place, &extent).await?;
    // The tables also appear for an identity that may read only one of them.
    let former_holders = match place.node_name() {
        Some(name) if session.get(&shown.mount).await.is_ok() => {
            caller.entrance().former_holders(&shown.mount, &name).await
        }
        _ => Vec::new(),
    };
    let tables = shown.tables.into_iter().map(|mut table| Table {
        next: table.next.take(),
        table,
    });
    Ok(Json(Tables {
        mount: shown.mount,
        name: shown.name,
        plugin: shown.plugin,
        tables: tables.collect(),
        next: shown.next,
        former_holders,
    }))
}
