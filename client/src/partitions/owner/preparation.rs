//! The facts that `prepare` needs about its replica.

use folkmoot_client_core::{DataState, SharedTable, Source};
use folkmoot_proto::partition::PartitionId;

tokio::task_local! {
    static CURRENT: Preparation;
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
}

impl Preparation {
    /// Returns the preparation for which [`prepare`](crate::PartitionHandler::prepare) was called, as of
    /// the start of this attempt. Returns `None` elsewhere, also in a task that `prepare` has spawned.
    #[must_use]
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    pub(super) fn read(table: &SharedTable, partition: PartitionId) -> Option<Self> {
        table.read().preparing(partition).map(|it| Self {
            data: it.data,
            source: it.source.clone(),
        })
    }

    /// Runs an attempt, with the partition's preparation as the current one.
    pub(super) async fn scope<T>(
        table: &SharedTable,
        partition: PartitionId,
        attempt: impl Future<Output = T>,
    ) -> T {
        match Self::read(table, partition) {
            Some(preparation) => CURRENT.scope(preparation, attempt).await,
            // The event that aborts this attempt is on its way.
            None => std::future::pending().await,
        }
    }
}
