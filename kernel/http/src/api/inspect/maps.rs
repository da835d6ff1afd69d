//! Partition maps.

use axum::response::{IntoResponse as _, Response};
use folkmoot_admin::Failure;
use folkmoot_admin::inspect::explain::{self, Explained};
use folkmoot_admin::inspect::maps::{self, Changes, Filter, FullMap, MapHistory, Routed};
use folkmoot_admin::inspect::overview::{self, Overview};
use folkmoot_admin::inspect::ranges::{KeyHash, RangeNotes, Ranges};
use folkmoot_admin::inspect::replicas::{self, ReplicaReport};
#[cfg(test)]
use folkmoot_client::schemas;
use folkmoot_client::{PartitionId, PartitionMap, PluginInfo, Zxid};
use folkmoot_server::MoveStep;
use serde::{Deserialize, Serialize};

use super::{Count, Limit, copies};
use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::api::input::{Json, Path, Query};

/// The parameters of a page and of an overview.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Partitions {
    limit: Limit,
    after: Option<PartitionId>,
    since: Option<u64>,
    cells: Count<2048, 2048>,
    member: Option<String>,
    moving: bool,
    unowned: bool,
    first: Option<PartitionId>,
    last: Option<PartitionId>,
}

impl Partitions {
    fn filter(&self) -> Filter {
        Filter {
            member: self.member.clone(),
            moving: self.moving,
            unowned: self.unowned,
            first: self.first,
            last: self.last,
        }
    }
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Aged<T> {
    /// How old the server's copy may be.
    age_ms: u64,
    #[serde(flatten)]
    document: T,
}

/// Scans a map, and adds the age of its copy.
async fn aged<T: Send + 'static>(
    caller: &Caller,
    group: &str,
    read: impl FnOnce(&FullMap, &MapHistory, &[PluginInfo]) -> Option<T> + Send + 'static,
) -> Result<Json<Aged<T>>, ApiError> {
    let map = copies::map(caller, group).await?;
    let plugins = caller.session().await?.plugins().await?;
    let age_ms = u64::try_from(map.age().as_millis()).unwrap_or(u64::MAX);
    let document = copies::scan_with_history(caller, map, move |full, history| {
        read(full, history, &plugins)
    })
    .await?;
    Ok(Json(Aged { age_ms, document }))
}

pub(super) async fn page(
    caller: Caller,
    Path(group): Path<String>,
    Query(query): Query<Partitions>,
) -> Result<Json<Aged<Changes>>, ApiError> {
    let position = copies::position(&caller, &group).await?;
    let page = aged(&caller, &group, move |full, history, plugins| {
        let (filter, since) = (query.filter(), query.since.map(Zxid));
        maps::changes_as_of(
            (full, history),
            position,
            plugins,
            &filter,
            since,
            query.after,
            query.limit.0,
        )
    });
    page.await
}

pub(super) async fn overview(
    caller: Caller,
    Path(group): Path<String>,
    Query(query): Query<Partitions>,
) -> Result<Json<Aged<Overview>>, ApiError> {
    let overview = aged(&caller, &group, move |full, _, plugins| {
        overview::overview(full, plugins, &query.filter(), query.cells.0 as usize)
    });
    overview.await
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Hashes {
    spans: Count<2048, 2048>,
    first: Option<KeyHash>,
    last: Option<KeyHash>,
}

pub(super) async fn ranges(
    caller: Caller,
    Path(group): Path<String>,
    Query(Hashes { spans, first, last }): Query<Hashes>,
) -> Result<Json<Ranges>, ApiError> {
    let (map, session) = (copies::map(&caller, &group).await?, caller.session().await?);
    let notes = RangeNotes::read(&PartitionMap::new(&session, &group)).await?;
    let within = first.map_or(0, |hash| hash.0)..=last.map_or(u64::MAX, |hash| hash.0);
    let ranges = copies::scan(&caller, map, move |full| {
        full.map.as_ref()?;
        Some(notes.ranges(full, within, spans.0 as usize))
    });
    Ok(Json(ranges.await?))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OneKey {
    key: String,
}

pub(super) async fn route(
    caller: Caller,
    Path(group): Path<String>,
    Query(OneKey { key }): Query<OneKey>,
) -> Result<Response, ApiError> {
    let router = copies::router(&caller, &group).await?;
    Ok(Json(Routed::find(&router, &group, &key)?).into_response())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OnePartition {
    partition: PartitionId,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct WithHistory {
    #[serde(flatten)]
    explained: Explained,
    #[serde(flatten)]
    replicas: ReplicaReport,
    /// The last ten steps that the answering server remembers, newest first.
    #[cfg_attr(test, schemars(with = "Vec<schemas::MoveStep>"))]
    history: Vec<MoveStep>,
}

pub(super) async fn explain(
    caller: Caller,
    Path(group): Path<String>,
    Query(OnePartition { partition }): Query<OnePartition>,
) -> Result<Json<WithHistory>, ApiError> {
    let (map, session) = (copies::map(&caller, &group).await?, caller.session().await?);
    // This needs the right to read the group.
    let explained = explain::explain(&session, &map, partition).await?;
    let history = caller.entrance().moves(&group, partition).await;
    let ids = partition..=partition;
    let replicas = map.read(|full| replicas::report(full, full.partitions.range(ids)));
    let replicas = replicas.map_err(Failure::from)?;
    Ok(Json(WithHistory {
        explained,
        replicas,
        history,
    }))
}
