//! Groups and their members.

use std::sync::Arc;

use folkmoot_admin::Code;
use folkmoot_admin::inspect::groups::{self, Size};
use folkmoot_admin::inspect::maps::{FullMap, Share, Totals, shares, totals};
use folkmoot_admin::inspect::plugins::with_digest;
#[cfg(test)]
use folkmoot_client::schemas;
use folkmoot_client::{MapConfig, MemberInfo};
use serde::Serialize;

use super::{Page, copies};
use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::api::input::{Json, Path, Query};

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Groups {
    groups: Vec<Group>,
    /// The value of `after` for the next page; `None` at the end.
    next: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(title = "GroupSummary"))]
struct Group {
    #[serde(flatten)]
    size: Size,
    map: Option<Totals>,
}

pub(super) async fn list(
    caller: Caller,
    Query(page): Query<Page>,
) -> Result<Json<Groups>, ApiError> {
    let session = caller.session().await?;
    let (names, next) = groups::names(&session, page.after.as_deref(), page.limit.0).await?;
    let plugins = Arc::new(session.plugins().await?);
    let mut groups = Vec::new();
    // One at a time, because a session can watch only a few maps.
    for name in names {
        let Some(size) = groups::size(&session, &name).await? else {
            continue;
        };
        let (map, plugins) = (copies::map(&caller, &name).await?, plugins.clone());
        let map = copies::scan(&caller, map, move |full| totals(full, &plugins))
            .await
            .ok();
        groups.push(Group { size, map });
    }
    Ok(Json(Groups { groups, next }))
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Detail {
    #[serde(flatten)]
    group: Group,
    #[cfg_attr(test, schemars(with = "Option<schemas::MapConfig>"))]
    config: Option<MapConfig>,
    /// The name of the group's own failure detector.
    detector: Option<String>,
    members: Vec<Member>,
    /// The value of `after` for the next page; `None` at the end.
    next: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(title = "GroupMember"))]
struct Member {
    #[serde(flatten)]
    info: MemberInfo,
    partitions: Share,
}

pub(super) async fn get(
    caller: Caller,
    Path(name): Path<String>,
    Query(page): Query<Page>,
) -> Result<Json<Detail>, ApiError> {
    let session = caller.session().await?;
    let Some(size) = groups::size(&session, &name).await? else {
        let text = format!("there is no group {name}: see /v1/groups");
        return Err(Code::NoNode.because(text).into());
    };
    let ids = groups::member_ids(&session, &name, page.after.as_deref(), page.limit.0);
    let (ids, next) = ids.await?;
    let members = groups::members(&session, &name, ids).await?;
    let (plugins, detectors) = (session.plugins().await?, session.detectors().await?);
    let detector = detectors.iter().find(|detector| detector.group == name);
    let detector = detector.and_then(|detector| with_digest(&plugins, detector.digest));
    let detector = detector.map(|plugin| plugin.name.clone());
    let count = move |full: &FullMap| {
        let config = full.map.as_ref().map(|map| map.config.clone());
        Some((totals(full, &plugins), config, shares(full)))
    };
    let (map, config, shares) =
        copies::scan(&caller, copies::map(&caller, &name).await?, count).await?;
    let members = members.into_iter().map(|info| Member {
        partitions: shares.get(&info.id).copied().unwrap_or_default(),
        info,
    });
    Ok(Json(Detail {
        group: Group { size, map },
        config,
        detector,
        members: members.collect(),
        next,
    }))
}
