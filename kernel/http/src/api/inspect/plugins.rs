//! The installed plugins, and their use.

use axum::response::{IntoResponse as _, Response};
use folkmoot_admin::inspect::groups;
use folkmoot_admin::inspect::plugins::{Listed, Names, Totals, sample, totals};
use folkmoot_client::{Digest, PluginInfo, Session};
use serde::Serialize;

use super::{copies, now_ms};
use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::api::input::Json;

/// The number of groups whose rebalancer is looked up. Only its whole map names it.
const GROUPS_MAX: u32 = 100;

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Plugins<'a> {
    /// The wall clock of the answering server.
    now_ms: u64,
    installed: Vec<Installed<'a>>,
    /// The document of `folkmoot plugin top --once --output json`: totals since the leader's
    /// election.
    usage: Option<Totals>,
    /// The reason why `usage` is `None`.
    usage_error: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Installed<'a> {
    #[serde(flatten)]
    listed: Listed<'a>,
    version: Option<String>,
    /// The groups whose rebalancer or failure detector it is. An empty name is the default
    /// detector. Only the first 100 groups are searched for rebalancers.
    groups: Vec<&'a str>,
}

pub(super) async fn list(caller: Caller) -> Result<Response, ApiError> {
    let session = caller.session().await?;
    let names = Names {
        mounts: session.mounts().await?,
        plugins: session.plugins().await?,
    };
    let policies = policies(&caller, &session, &names.plugins).await?;
    let reports = caller.reports().await?;
    let sample = sample(reports.into_iter().map(|report| report.endpoint).collect());
    let installed = names.plugins.iter().map(|plugin| {
        let users = policies.iter().filter(|(_, used)| *used == plugin.digest);
        Installed {
            listed: Listed::new(plugin, &names.mounts),
            version: plugin.version(),
            groups: users.map(|(group, _)| group.as_str()).collect(),
        }
    });
    let plugins = Plugins {
        now_ms: now_ms(),
        installed: installed.collect(),
        usage: sample.as_ref().ok().map(|sample| totals(sample, &names)),
        usage_error: sample.err().map(|failure| failure.to_string()),
    };
    Ok(Json(plugins).into_response())
}

/// Returns the groups with their failure detectors and rebalancers.
async fn policies(
    caller: &Caller,
    session: &Session,
    plugins: &[PluginInfo],
) -> Result<Vec<(String, Digest)>, ApiError> {
    let detectors = session.detectors().await?.into_iter();
    let mut policies = Vec::from_iter(detectors.map(|it| (it.group, it.digest)));
    if plugins.iter().all(|plugin| plugin.world() != "rebalancer") {
        return Ok(policies);
    }
    for group in groups::names(session, None, GROUPS_MAX).await?.0 {
        let map = copies::map(caller, &group).await?;
        let policy = map.read(|full| Some(full.map.as_ref()?.config.policy.as_ref()?.digest));
        policies.extend(policy.ok().map(|digest| (group, digest)));
    }
    Ok(policies)
}
