//! The stream that reports the changes of a partition map.

use std::time::Duration;

use axum::http::HeaderMap;
use axum::response::Response;
#[cfg(test)]
use folkmoot_client::schemas;
use folkmoot_client::{MapChanges, Zxid};
use folkmoot_proto::group::GROUPS;
use futures_util::stream;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout_at};

use super::copies;
use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::api::guard::not_admitted;
use crate::api::input::{Path, Query};
use crate::api::numbers::to_json;
use crate::api::streams;

/// The shortest time between two events of a map that changes continuously.
const EVENT_EVERY: Duration = Duration::from_millis(100);
/// The events that can follow each other without a pause. A new owner waits for the last event of its move.
const BURST: u32 = 8;
/// The silence after which a comment is due.
const COMMENT_AFTER: Duration = Duration::from_secs(5);

#[derive(Deserialize)]
pub(super) struct Options {
    duration_ms: Option<u32>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Changed {
    #[cfg_attr(test, schemars(with = "schemas::Large"))]
    zxid: Zxid,
    /// It changes with each split; 0 if the group has no map.
    #[cfg_attr(test, schemars(with = "schemas::Large"))]
    layout: Zxid,
}

pub(super) async fn follow(
    caller: Caller,
    Path(group): Path<String>,
    Query(Options { duration_ms }): Query<Options>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let silence = streams::comment_after(&headers, COMMENT_AFTER)?;
    let map = copies::map(&caller, &group).await?;
    let path = format!("{GROUPS}/{group}");
    // The session receives the changes of its maps before a reply that reflects them.
    streams::catch_up(&caller, &path).await?;
    let until = duration_ms.map(|ms| Instant::now() + Duration::from_millis(ms.into()));
    let first = changed(&map);
    let pace = Pace(Instant::now());
    let rest = stream::unfold(Some((caller, path, map, pace)), move |state| async move {
        let (caller, path, mut map, mut pace) = state?;
        let next = next(&caller, &path, &mut map, &mut pace, silence);
        let text = match until {
            Some(until) => timeout_at(until, next).await,
            None => Ok(next.await),
        };
        Some(match text {
            Ok(Ok(text)) => (text, Some((caller, path, map, pace))),
            Ok(Err(error)) => (streams::end(Some(&error)), None),
            Err(_) => (streams::end(None), None),
        })
    });
    Ok(streams::respond(silence, first, rest))
}

/// The time at which a stream can send a whole burst again.
struct Pace(Instant);

impl Pace {
    /// Counts an event, and returns the pause before the next one.
    fn pause(&mut self, now: Instant) -> Duration {
        self.0 = self.0.max(now) + EVENT_EVERY;
        (self.0 - now).saturating_sub(EVENT_EVERY * BURST)
    }
}

/// Waits for the next event or comment.
async fn next(
    caller: &Caller,
    path: &str,
    map: &mut MapChanges,
    pace: &mut Pace,
    silence: Duration,
) -> Result<String, ApiError> {
    sleep(pace.pause(Instant::now())).await;
    let comment = async {
        sleep(silence).await;
        streams::comment(caller, path).await
    };
    tokio::select! {
        biased;
        // The map of a refused caller only stops changing, which its reader would take for a hanging server.
        refusal = caller.until_refused() => return Err(not_admitted(refusal)),
        result = map.changed() => result?,
        // This comes last, because a comment must not overtake a change.
        comment = comment => return comment,
    }
    Ok(changed(map))
}

fn changed(map: &MapChanges) -> String {
    let position = map.read(|full| Some((full.through, full.layout)));
    let (zxid, layout) = position.unwrap_or_default();
    let data = to_json(&Changed { zxid, layout }).unwrap_or_default();
    format!("event: changed\nid: {zxid}\ndata: {data}\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_events_beyond_a_burst_are_delayed() {
        let mut now = Instant::now();
        let mut pace = Pace(now);
        for _ in 0..2 {
            assert!((0..BURST).all(|_| pace.pause(now).is_zero()));
            for _ in 0..BURST {
                assert_eq!(pace.pause(now), EVENT_EVERY);
                now += EVENT_EVERY;
            }
            now += Duration::from_secs(60);
        }
    }
}
