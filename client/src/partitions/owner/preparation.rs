//! The facts that `prepare` needs about its replica.

use std::sync::Arc;

use folkmoot_client_core::{DataState, Preparing, SharedTable, Source};
use folkmoot_proto::partition::PartitionId;

struct Reader(Arc<dyn Fn() -> Preparation + Send + Sync>);

tokio::task_local! {
    static CURRENT: Reader;
}

/// The state of a replica that must be prepared, and the member to copy it from.
///
/// Copy from the source if there is one, and otherwise open your own data. From feature level 4 on, the
/// cluster promotes an outdated replica only after the map's wait for the newest data (rule R38).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Preparation {
    /// The state of this member's data. Below feature level 4, it is an estimate.
    pub data: DataState,
    /// The partition's owner, if it has one.
    pub source: Option<Source>,
    /// The text to send with each request to the source, which passes it to
    /// [`admit_copy`](crate::PartitionOwner::admit_copy). `None` without a source.
    pub ticket: Option<String>,
}

impl Preparation {
    /// Returns the preparation for which [`prepare`](crate::PartitionHandler::prepare) was called, by the
    /// latest map. Returns `None` elsewhere, also in a task that `prepare` has spawned.
    ///
    /// From an owner's first call on, a running `prepare` is dropped and called again if its source changes.
    #[must_use]
    pub fn current() -> Option<Self> {
        Self::deferred().map(|read| read())
    }

    /// Returns [`Self::current`] as a function, which another thread can call.
    #[doc(hidden)]
    #[must_use]
    pub fn deferred() -> Option<Arc<dyn Fn() -> Self + Send + Sync>> {
        CURRENT.try_with(|it| Arc::clone(&it.0)).ok()
    }

    fn new(preparing: &Preparing) -> Self {
        Self {
            data: preparing.data,
            source: preparing.source.clone(),
            ticket: preparing.ticket().map(|it| it.to_string()),
        }
    }

    pub(super) fn read(table: &SharedTable, partition: PartitionId) -> Option<Self> {
        let mut table = table.write();
        table.follows_sources = true;
        table.preparing(partition).map(Self::new)
    }

    /// Runs an attempt, with the partition's preparation as the current one.
    pub(super) async fn scope<T>(
        table: &SharedTable,
        partition: PartitionId,
        attempt: impl Future<Output = T>,
    ) -> T {
        let first = table.read().preparing(partition).map(Self::new);
        // Without a preparation, here or later, the event that aborts this attempt is on its way.
        let Some(first) = first else {
            return std::future::pending().await;
        };
        let table = table.clone();
        let read = move || Self::read(&table, partition).unwrap_or_else(|| first.clone());
        CURRENT.scope(Reader(Arc::new(read)), attempt).await
    }
}
