//! The routes that only look at the cluster. Their documents are those of `folkmoot-admin`, which the
//! command line prints too.

mod copies;
mod events;
mod groups;
mod maps;
mod mounts;
mod plugins;
mod sessions;
mod status;
mod targets;

use std::time::SystemTime;

use axum::routing::get;
use axum::{Router, middleware};
use serde::Deserialize;

pub(super) use self::copies::Lingering;
use super::leaderless;

pub(super) fn routes() -> Router {
    Router::new()
        .route("/v1/sessions", get(sessions::list))
        .route("/v1/sessions/ended", get(sessions::list_ended))
        .route("/v1/sessions/{id}", get(sessions::get))
        .route("/v1/mounts", get(mounts::list))
        .route("/v1/mounts/{*path}", get(mounts::show))
        .route("/v1/plugins", get(plugins::list))
        .route("/v1/groups", get(groups::list))
        .route("/v1/groups/{group}", get(groups::get))
        .route("/v1/groups/{group}/map", get(maps::page))
        .route("/v1/groups/{group}/map/overview", get(maps::overview))
        .route("/v1/groups/{group}/map/ranges", get(maps::ranges))
        .route("/v1/groups/{group}/route", get(maps::route))
        .route("/v1/groups/{group}/explain", get(maps::explain))
        .route("/v1/groups/{group}/targets", get(targets::list))
        .route_layer(middleware::from_fn(leaderless::always))
        // The status needs no session, and the events need a leader.
        .route("/v1/status", get(status::get))
        .route("/v1/groups/{group}/map/events", get(events::follow))
}

#[cfg(test)]
pub(super) fn describe(schemas: &mut super::schemas::Schemas) {
    use folkmoot_admin::inspect::{self, sessions::Sessions};
    use folkmoot_client::schemas::{EndedSession, Large, OpenSession};

    schemas.named::<status::Status>("Status");
    schemas.named::<folkmoot_admin::status::Server>("ServerReport");
    schemas.response::<Sessions<OpenSession, Large>>("get", "/v1/sessions", 200);
    schemas.response::<Sessions<EndedSession, Large>>("get", "/v1/sessions/ended", 200);
    schemas.named::<inspect::sessions::MountNode>("SessionNode");
    schemas.response::<inspect::mounts::Mounts>("get", "/v1/mounts", 200);
    schemas.named::<mounts::Tables>("MountTables");
    schemas.named::<plugins::Plugins>("Plugins");
    schemas.response::<groups::Groups>("get", "/v1/groups", 200);
    schemas.extension::<groups::Detail>("GroupDetail", "GroupSummary");
    schemas.response::<Vec<targets::Target>>("get", "/v1/groups/{group}/targets", 200);
    schemas.named::<maps::Aged<inspect::maps::Changes>>("MapPage");
    schemas.extension::<maps::Aged<inspect::overview::Overview>>("MapOverview", "MapSummary");
    schemas.named::<inspect::ranges::Ranges>("MapRanges");
    schemas.named::<inspect::maps::Routed>("KeyRoute");
    schemas.named::<maps::WithHistory>("PartitionExplanation");
    schemas.named::<events::Changed>("MapChanged");
}

/// The size of a page.
type Limit = Count<100, 1000>;

/// A parameter from 1 to `MAX`.
#[derive(Clone, Copy, Deserialize)]
#[serde(try_from = "u32")]
struct Count<const DEFAULT: u32, const MAX: u32>(u32);

impl<const DEFAULT: u32, const MAX: u32> Default for Count<DEFAULT, MAX> {
    fn default() -> Self {
        Self(DEFAULT)
    }
}

impl<const DEFAULT: u32, const MAX: u32> TryFrom<u32> for Count<DEFAULT, MAX> {
    type Error = String;

    fn try_from(count: u32) -> Result<Self, String> {
        match (1..=MAX).contains(&count) {
            true => Ok(Self(count)),
            false => Err(format!("use 1 to {MAX}, not {count}")),
        }
    }
}

/// A page of a list that is ordered by name.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Page {
    limit: Limit,
    after: Option<String>,
}

/// Returns this server's wall clock, with which a client can compute ages although its own differs.
pub(super) fn now_ms() -> u64 {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}
