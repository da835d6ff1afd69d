//! The status of all servers.

use std::time::Duration;

use folkmoot_admin::status::{Advice, Check, ClusterStatus, Standing};
use folkmoot_client::{LogIndex, ServerId};
use serde::Serialize;
use tokio::time::Instant;

use super::now_ms;
use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::api::input::Json;

/// The time in which servers have to apply an entry before they count as behind. Under load, each of
/// them lacks the latest one.
const CATCH_UP: Duration = Duration::from_secs(1);
/// The pause between two looks at their progress.
const LOOK_EVERY: Duration = Duration::from_millis(100);

#[derive(Serialize)]
pub(super) struct Status {
    now_ms: u64,
    leader: Option<ServerId>,
    checks: Vec<Check>,
    advice: Vec<Advice>,
    servers: Vec<Standing>,
    #[serde(flatten)]
    cluster: ClusterStatus,
}

pub(super) async fn get(caller: Caller) -> Result<Json<Status>, ApiError> {
    let mut cluster = caller.cluster().await?;
    let committed = cluster.leader().map(|leader| leader.commit_index);
    let (expected, until) = (committed.unwrap_or(LogIndex(0)), Instant::now() + CATCH_UP);
    while cluster.behind(expected).count() > 0 && Instant::now() < until {
        tokio::time::sleep(LOOK_EVERY).await;
        cluster = caller.cluster().await?;
    }
    Ok(Json(Status {
        now_ms: now_ms(),
        leader: cluster.leader().map(|leader| leader.server),
        checks: cluster.checks(expected),
        advice: cluster.advice(),
        servers: cluster.standings(expected),
        cluster,
    }))
}
