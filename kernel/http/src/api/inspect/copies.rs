//! The copies of partition maps.
//!
//! A session shares one copy among all its watches of a map. So each request begins a watch of its
//! own, which also reports a lost right, and a lingering watch saves the next request the download.

use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use folkmoot_admin::inspect::groups::check_group_name;
use folkmoot_admin::inspect::maps::{FullMap, MapHistory};
use folkmoot_client::{
    Group, MapChanges, MapError, PartitionMap, ReadError, Router, Session, Zxid,
};
use folkmoot_proto::group::GROUPS;
use folkmoot_proto::limits::STREAM_MAPS_MAX;
use folkmoot_proto::partition::MapDetail;
use folkmoot_server::TeamSemaphores;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;

use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::lock;

/// The number of a caller's watches that linger. Requests and streams need the session's others.
const LINGERING_MAX: usize = STREAM_MAPS_MAX / 2;
/// The time for which a watch lingers after a request.
const LINGER: Duration = Duration::from_secs(30);

/// Lets one scan of a map run at a time, so that many requests take one core at most.
static SCANS: Semaphore = Semaphore::const_new(1);
/// Lets teams take turns at it.
static SCANNERS: LazyLock<TeamSemaphores> = LazyLock::new(|| TeamSemaphores::new(1));

/// Returns an up-to-date copy of a group's map. The group need not have one.
pub(super) async fn map(caller: &Caller, group: &str) -> Result<MapChanges, ApiError> {
    let (session, mut visit) = Visit::begin(caller, group, MapDetail::Full).await?;
    let map = PartitionMap::new(&session, group).watch().await;
    visit.record(&map, |map| {
        map.read(|full| Some(full.partitions.len())).unwrap_or(0)
    });
    Ok(map?)
}

/// Returns a zxid that the next copy of the map reflects, because a session receives the changes of its maps
/// before a reply that reflects them.
///
/// The zxid of a copy stays until the map changes, and begins wherever its watch began. By that alone, a server
/// would seem to lag for ever behind another one whose watch is younger.
pub(super) async fn position(caller: &Caller, group: &str) -> Result<Zxid, ApiError> {
    check_group_name(group)?;
    let session = caller.session().await?;
    match session.read_position(&format!("{GROUPS}/{group}")).await {
        // The watch of the map reports a missing right.
        Err(ReadError::Refused(_)) => Ok(Zxid::ZERO),
        position => Ok(position?),
    }
}

pub(super) async fn router(caller: &Caller, group: &str) -> Result<Router, ApiError> {
    let (session, mut visit) = Visit::begin(caller, group, MapDetail::Routing).await?;
    let router = Group::new(&session, group).router().await;
    visit.record(&router, Router::partition_count);
    Ok(router?)
}

/// Reads all partitions of a map on another thread, because this one serves heartbeats too. `read`
/// returns `None` if the group has no map.
pub(super) async fn scan<T: Send + 'static>(
    caller: &Caller,
    map: MapChanges,
    read: impl FnOnce(&FullMap) -> Option<T> + Send + 'static,
) -> Result<T, MapError> {
    scan_with_history(caller, map, |full, _| read(full)).await
}

pub(super) async fn scan_with_history<T: Send + 'static>(
    caller: &Caller,
    map: MapChanges,
    read: impl FnOnce(&FullMap, &MapHistory) -> Option<T> + Send + 'static,
) -> Result<T, MapError> {
    let in_team = SCANNERS.turn(caller.team().as_ref()).await;
    let turn = (in_team, SCANS.acquire().await);
    let scan = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        map.read_with_history(read)
    });
    match scan.await.map_err(|error| error.try_into_panic()) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_)) => Err(MapError::RuntimeStopped),
    }
}

/// A request's watch, which lingers from its drop on. That includes a request that times out or loses
/// its client: otherwise each attempt would begin a slow download again, and none would succeed.
struct Visit {
    lingering: Arc<Lingering>,
    key: (String, MapDetail),
    /// A map that has not arrived yet counts as the largest.
    partitions: usize,
    watch: Option<Box<dyn Send>>,
}

impl Visit {
    async fn begin(
        caller: &Caller,
        group: &str,
        detail: MapDetail,
    ) -> Result<(Session, Self), ApiError> {
        check_group_name(group)?;
        let session = caller.session().await?;
        let visit = Self {
            lingering: caller.lingering(),
            key: (group.to_owned(), detail),
            partitions: usize::MAX,
            watch: Some(Group::new(&session, group).keep_map(detail)?),
        };
        Ok((session, visit))
    }

    fn record<T>(&mut self, result: &Result<T, MapError>, partitions: impl FnOnce(&T) -> usize) {
        match result {
            Ok(map) => self.partitions = partitions(map),
            Err(MapError::TimedOut { .. }) => {}
            Err(_) => self.watch = None,
        }
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        if let Some(watch) = self.watch.take() {
            self.lingering
                .keep(self.key.clone(), self.partitions, watch);
        }
    }
}

/// The watches of the largest maps that a caller has read lately.
#[derive(Default)]
pub(crate) struct Lingering(Mutex<Vec<Kept>>);

struct Kept {
    key: (String, MapDetail),
    partitions: usize,
    /// The task that holds the watch.
    task: AbortHandle,
}

impl Lingering {
    fn keep(&self, key: (String, MapDetail), partitions: usize, watch: impl Send + 'static) {
        // A runtime that shuts down drops its requests.
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        let task = runtime.spawn(async move {
            tokio::time::sleep(LINGER).await;
            drop(watch);
        });
        let mut kept = lock(&self.0);
        kept.retain(|other| other.key != key && !other.task.is_finished());
        kept.push(Kept {
            key,
            partitions,
            task: task.abort_handle(),
        });
        // The size decides, not the last use: a list of many groups would displace every map.
        kept.sort_by_key(|kept| std::cmp::Reverse(kept.partitions));
        kept.truncate(LINGERING_MAX);
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_largest_maps_linger_once_each_until_the_caller_goes() {
        let lingering = Lingering::default();
        let watches: Vec<_> = (0..=LINGERING_MAX).map(Arc::new).collect();
        for watch in watches.iter().chain(&watches).rev() {
            let key = (watch.to_string(), MapDetail::Full);
            lingering.keep(key, **watch, watch.clone());
        }
        let held = || Vec::from_iter(watches.iter().map(|it| Arc::strong_count(it) - 1));
        // The runtime then drops the aborted tasks.
        tokio::task::yield_now().await;
        assert_eq!(held(), [vec![0], vec![1; LINGERING_MAX]].concat());
        drop(lingering);
        tokio::task::yield_now().await;
        assert_eq!(held(), [0; LINGERING_MAX + 1]);
    }

    #[tokio::test]
    async fn a_download_outlasts_its_request_unless_it_was_refused() {
        let after = Duration::ZERO;
        let (group, reason) = (String::new(), String::new());
        for (error, lingers) in [
            (None, true),
            (Some(MapError::TimedOut { after }), true),
            (Some(MapError::Refused { group, reason }), false),
        ] {
            let (lingering, watch) = (Arc::new(Lingering::default()), Arc::new(()));
            for other in 0..LINGERING_MAX {
                lingering.keep((other.to_string(), MapDetail::Full), 100_000, ());
            }
            let mut visit = Visit {
                lingering: lingering.clone(),
                key: ("slow".to_owned(), MapDetail::Full),
                partitions: usize::MAX,
                watch: Some(Box::new(watch.clone())),
            };
            if let Some(error) = error {
                visit.record(&Err::<(), _>(error), |()| 0);
            }
            drop(visit);
            tokio::task::yield_now().await;
            assert_eq!(Arc::strong_count(&watch) > 1, lingers);
        }
    }
}
