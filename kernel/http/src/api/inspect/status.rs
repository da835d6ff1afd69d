//! The status of all servers.

use folkmoot_admin::status::{Advice, Check, ClusterStatus, Headline, Standing};
use folkmoot_client::ServerId;
#[cfg(test)]
use folkmoot_client::schemas;
use folkmoot_server::Election;
use serde::Serialize;

use super::now_ms;
use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::api::input::Json;

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Status {
    /// The wall clock of the answering server.
    now_ms: u64,
    #[cfg_attr(test, schemars(with = "Option<u64>"))]
    leader: Option<ServerId>,
    headline: Headline,
    /// Checks that need a leader are missing without one.
    checks: Vec<Check>,
    advice: Vec<Advice>,
    /// All servers by id, including those that cannot be reached.
    servers: Vec<Standing>,
    /// The last ten of which the answering server has learnt, newest first.
    #[cfg_attr(test, schemars(with = "schemas::ByHand"))]
    elections: Vec<Election>,
    #[serde(flatten)]
    cluster: ClusterStatus,
}

pub(super) async fn get(caller: Caller) -> Result<Json<Status>, ApiError> {
    let (cluster, expected) = ClusterStatus::settled(|| caller.cluster()).await?;
    let assessment = cluster.assess(expected);
    Ok(Json(Status {
        now_ms: now_ms(),
        leader: cluster.leader().map(|leader| leader.server),
        headline: assessment.headline,
        checks: cluster.checks(expected),
        advice: assessment.advice,
        servers: cluster.standings(expected),
        elections: caller.entrance().elections(),
        cluster,
    }))
}
