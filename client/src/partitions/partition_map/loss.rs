//! The choice between waiting for a partition's newest data and giving it up (rule R38).

use folkmoot_proto::Zxid;
use folkmoot_proto::client::KernelOperation;
use folkmoot_proto::group_call::{AcceptLoss, SetOnLoss};
use folkmoot_proto::partition::{ChooseReplica, OnLoss, PartitionId, on_loss_path};

use super::{ChangedPartitions, PartitionMap};
use crate::error::{ReadError, WriteError};

impl PartitionMap {
    /// Returns the setting of [`PartitionMap::set_on_loss`], or its default if the group has no map.
    ///
    /// # Errors
    ///
    /// See [`Session::get`](crate::Session::get).
    pub async fn on_loss(&self) -> Result<OnLoss, ReadError> {
        let note = self.note(&on_loss_path(self.group.name())).await?;
        Ok(note.unwrap_or_default())
    }

    /// Sets what happens when the member with a partition's newest data has not returned in time.
    /// This also applies to partitions that already wait.
    ///
    /// # Errors
    ///
    /// The group has no map, a map without [readiness](crate::MapConfig::readiness) would have to
    /// wait, or a server has an earlier release (a rejection `upgrade-needed`).
    pub async fn set_on_loss(&self, on_loss: OnLoss) -> Result<Zxid, WriteError> {
        let group = self.group.name().to_owned();
        let call = KernelOperation::SetOnLoss(SetOnLoss { group, on_loss });
        Ok(self.group.call::<()>(call).await?.0)
    }

    /// Ends the wait of up to 4,096 partitions for their newest data, and returns those that were
    /// waiting. The least outdated replica becomes the owner, or else an empty one, so **acknowledged
    /// writes can be lost**. Nothing is lost if the awaited member returns first. This also ends a choice
    /// of [`PartitionMap::accept_loss_using`].
    ///
    /// `seen` is the [zxid of the view](crate::MapView::zxid) in which the partitions wait. The cluster
    /// skips a partition that has had another owner since, or whose awaited member has returned.
    ///
    /// # Errors
    ///
    /// The group has no map, there are too many partitions, or a server has an earlier release (a
    /// rejection `upgrade-needed`).
    pub async fn accept_loss(
        &self,
        partitions: Vec<PartitionId>,
        seen: Zxid,
    ) -> Result<ChangedPartitions, WriteError> {
        let group = self.group.name().to_owned();
        self.call(KernelOperation::AcceptLoss(AcceptLoss {
            group,
            partitions,
            seen,
        }))
        .await
    }

    /// Does the same as [`PartitionMap::accept_loss`], but lets only the outdated replicas of `member`
    /// take over. If that member is absent, the partitions wait for it without a time limit. The cluster
    /// skips the partitions of which it has no outdated replica.
    ///
    /// # Errors
    ///
    /// Those of [`PartitionMap::accept_loss`], or the map has no such member.
    pub async fn accept_loss_using(
        &self,
        member: &str,
        partitions: Vec<PartitionId>,
        seen: Zxid,
    ) -> Result<ChangedPartitions, WriteError> {
        let loss = AcceptLoss {
            group: self.group.name().to_owned(),
            partitions,
            seen,
        };
        let member = member.to_owned();
        let choice = Box::new(ChooseReplica { loss, member });
        self.call(KernelOperation::ChooseReplica(choice)).await
    }
}
