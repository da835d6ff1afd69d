//! The copies of partition maps.
//!
//! A session shares one copy among all its watches of a map. So each request begins a watch of its
//! own, which also reports a lost right, and a lingering watch saves the next request the download.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use folkmoot_admin::inspect::groups::check_group_name;
use folkmoot_admin::inspect::maps::FullMap;
use folkmoot_client::{Group, MapChanges, MapError, PartitionMap, Router};
use folkmoot_proto::limits::STREAM_MAPS_MAX;
use folkmoot_proto::partition::MapDetail;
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

/// Returns an up-to-date copy of a group's map. The group need not have one.
pub(super) async fn map(caller: &Caller, group: &str) -> Result<Arc<MapChanges>, ApiError> {
    let map = Arc::new(watch(caller, group).await?);
    let partitions = map.read(|full| Some(full.partitions.len())).unwrap_or(0);
    let key = (group.to_owned(), MapDetail::Full);
    let lingering = caller.shared::<Lingering>();
    lingering.keep(key, partitions, map.clone());
    Ok(map)
}

/// Begins a watch that ends with its handle.
pub(super) async fn watch(caller: &Caller, group: &str) -> Result<MapChanges, ApiError> {
    check_group_name(group)?;
    let session = caller.session().await?;
    Ok(PartitionMap::new(&session, group).watch().await?)
}

pub(super) async fn router(caller: &Caller, group: &str) -> Result<Arc<Router>, ApiError> {
    check_group_name(group)?;
    let session = caller.session().await?;
    let router = Arc::new(Group::new(&session, group).router().await?);
    let key = (group.to_owned(), MapDetail::Routing);
    let lingering = caller.shared::<Lingering>();
    lingering.keep(key, router.partition_count(), router.clone());
    Ok(router)
}

/// Reads all partitions of a map on another thread, because this one serves heartbeats too. `read`
/// returns `None` if the group has no map.
pub(super) async fn scan<T: Send + 'static>(
    map: Arc<MapChanges>,
    read: impl FnOnce(&FullMap) -> Option<T> + Send + 'static,
) -> Result<T, MapError> {
    let turn = SCANS.acquire().await;
    let scan = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        map.read(read)
    });
    match scan.await.map_err(|error| error.try_into_panic()) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_)) => Err(MapError::RuntimeStopped),
    }
}

/// The watches of the largest maps that a caller has read lately.
#[derive(Default)]
struct Lingering(Mutex<Vec<Kept>>);

struct Kept {
    key: (String, MapDetail),
    partitions: usize,
    /// The task that holds the watch.
    task: AbortHandle,
}

impl Lingering {
    fn keep(&self, key: (String, MapDetail), partitions: usize, watch: impl Send + 'static) {
        let task = tokio::spawn(async move {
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
}
