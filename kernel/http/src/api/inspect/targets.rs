//! The members of a group, in the format of Prometheus' `http_sd`.

use std::collections::BTreeMap;

use folkmoot_admin::inspect::groups;
use folkmoot_client::MemberInfo;
use serde::{Deserialize, Serialize};

use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::api::input::{Json, Path, Query};

/// The number of members that are read at a time.
const PAGE: u32 = 100;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Options {
    /// The key of the metadata that replaces a member's address.
    address_key: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(title = "PrometheusTarget"))]
pub(super) struct Target {
    /// The address of one member.
    targets: Vec<String>,
    labels: BTreeMap<String, String>,
}

pub(super) async fn list(
    caller: Caller,
    Path(group): Path<String>,
    Query(Options { address_key }): Query<Options>,
) -> Result<Json<Vec<Target>>, ApiError> {
    let session = caller.session().await?;
    // A group can end with its last member. After an error, Prometheus would keep the former targets.
    if groups::size(&session, &group).await?.is_none() {
        return Ok(Json(Vec::new()));
    }
    let (mut targets, mut after) = (Vec::new(), None::<String>);
    loop {
        let (ids, next) = groups::member_ids(&session, &group, after.as_deref(), PAGE).await?;
        for member in groups::members(&session, &group, ids).await? {
            targets.extend(target(&group, member, address_key.as_deref()));
        }
        if next.is_none() {
            return Ok(Json(targets));
        }
        after = next;
    }
}

/// Returns `None` for a member that is gone or has no address. An unhealthy one remains a target, because
/// its metrics show the reason.
fn target(group: &str, member: MemberInfo, address_key: Option<&str>) -> Option<Target> {
    let spec = member.spec?;
    let address = match address_key {
        Some(key) => spec.meta.get(key)?.clone(),
        None => spec.address,
    };
    if address.is_empty() {
        return None;
    }
    let mut labels = BTreeMap::from([
        (label("group"), group.to_owned()),
        (label("member"), member.id),
        (label("zone"), spec.zone),
        (label("state"), member.record.state.name().to_owned()),
        (label("healthy"), member.record.healthy.to_string()),
    ]);
    for (key, value) in spec.meta {
        labels.insert(label(&format!("meta_{key}")), value);
    }
    let targets = vec![address];
    Some(Target { targets, labels })
}

/// Returns a valid name of a label. Prometheus refuses the whole list for a single invalid one.
fn label(name: &str) -> String {
    let name = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
    format!("__meta_folkmoot_{name}")
}
