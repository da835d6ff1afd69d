//! Splits and merges of ranges (rules R39, R66).

use std::collections::BTreeMap;

use folkmoot_proto::Zxid;
use folkmoot_proto::client::{KernelOperation, Query, ReadOutcome};
use folkmoot_proto::group_call::{LimitRanges, MergeRanges, SplitRange};
use folkmoot_proto::partition::{
    HotKey, LoadsQuery, Merging, Origin, PartitionId, RangeLimits, RangeLoad,
    abandoned_merges_path, hot_keys_path, merging_path, origins_path, range_limits_path,
};
use folkmoot_proto::released::ReadRefusal;
use serde::de::DeserializeOwned;

use super::{ChangedPartitions, PartitionMap};
use crate::error::{ReadError, WriteError};
use crate::session::unexpected_reply;

const READS_AT_ONCE: usize = 64;

impl PartitionMap {
    /// Returns the loads that the leader has, ordered by the ids of their partitions. This writes nothing.
    ///
    /// A partition without a known load is left out. The list is empty without a map, for some seconds
    /// after an election, and while a server has an earlier release. A large map takes several reads, so
    /// the list can contain both a range and its parts.
    ///
    /// # Errors
    ///
    /// The session may not read the group, has four such reads in progress, or gets no reply.
    pub async fn loads(&self) -> Result<Vec<RangeLoad>, ReadError> {
        let (mut loads, mut next) = (Vec::new(), Some(PartitionId(0)));
        while let Some(from) = next {
            let group = self.group.name().to_owned();
            let query = Query::Loads(Box::new(LoadsQuery { group, from }));
            let page = match self.group.session().read(query).await {
                Ok((_, ReadOutcome::Loads(page))) => *page,
                Ok((_, other)) => return Err(unexpected_reply(&other).into()),
                // Only the replacement of this read for an earlier release is refused in this way.
                Err(ReadError::Refused(ReadRefusal::NoNode { .. })) => break,
                Err(error) => return Err(error),
            };
            loads.extend(page.loads);
            next = page.next;
        }
        Ok(loads)
    }

    /// Returns the policy's reason for a partition's move in progress, or else for its place.
    ///
    /// There is none if the policy has not chosen the place, or if the move is not in the recent history
    /// of the connected server.
    ///
    /// # Errors
    ///
    /// The session may not read the group, or gets no reply.
    pub async fn policy_reason(&self, partition: PartitionId) -> Result<Option<String>, ReadError> {
        let query = Query::PolicyReason(Box::new((self.group.name().to_owned(), partition)));
        match self.group.session().read(query).await?.1 {
            ReadOutcome::PolicyReason(reason) => Ok(Some(reason).filter(|it| !it.is_empty())),
            // The server has an earlier release.
            ReadOutcome::Exists(_) => Ok(None),
            other => Err(unexpected_reply(&other).into()),
        }
    }

    /// Lets the map's policy split and merge ranges within these numbers of partitions. `None` ends
    /// that. The limits do not bind operators.
    ///
    /// # Errors
    ///
    /// The group has no map of ranges, the limits are invalid, or a server has an earlier release (a
    /// rejection `upgrade-needed`).
    pub async fn limit_ranges(&self, limits: Option<RangeLimits>) -> Result<Zxid, WriteError> {
        let group = self.group.name().to_owned();
        let call = KernelOperation::LimitRanges(LimitRanges { group, limits });
        Ok(self.group.call::<()>(call).await?.0)
    }

    /// Returns the limits of [`PartitionMap::limit_ranges`].
    ///
    /// # Errors
    ///
    /// See [`Session::get`](crate::Session::get).
    pub async fn range_limits(&self) -> Result<Option<RangeLimits>, ReadError> {
        self.note(&range_limits_path(self.group.name())).await
    }

    /// Splits a range at 1 to 15 ascending points, each of which is the first hash of a part. Returns
    /// the parts, which stay with the owner and share the range's weight.
    ///
    /// # Errors
    ///
    /// As for [`PartitionMap::split`]; a point is not inside the range; or a server has an earlier release.
    pub async fn split_at(
        &self,
        partition: PartitionId,
        points: Vec<u64>,
    ) -> Result<ChangedPartitions, WriteError> {
        let group = self.group.name().to_owned();
        self.call(KernelOperation::SplitRange(SplitRange {
            group,
            partition,
            points,
        }))
        .await
    }

    /// Moves a range to the replicas of its neighbour `into`, and then replaces both by a new range.
    /// Returns when that has begun. [`PartitionMap::merging`] lists the merge until it is complete, or
    /// is abandoned because its move has failed.
    ///
    /// # Errors
    ///
    /// The ranges are not neighbours; they differ in their pins, allowed members or labels; one is
    /// frozen, moving or without an owner; or a server has an earlier release.
    pub async fn merge(
        &self,
        partition: PartitionId,
        into: PartitionId,
    ) -> Result<Zxid, WriteError> {
        let group = self.group.name().to_owned();
        let call = KernelOperation::MergeRanges(MergeRanges {
            group,
            partition,
            into,
        });
        Ok(self.group.call::<()>(call).await?.0)
    }

    /// Returns the merges that wait for their moves.
    ///
    /// # Errors
    ///
    /// See [`Session::get`](crate::Session::get).
    pub async fn merging(&self) -> Result<Vec<Merging>, ReadError> {
        let note = self.note(&merging_path(self.group.name())).await?;
        Ok(note.unwrap_or_default())
    }

    /// Returns the last 64 abandoned merges with their causes, oldest first. Clusters below feature level 4
    /// record none.
    ///
    /// # Errors
    ///
    /// See [`Session::get`](crate::Session::get).
    pub async fn abandoned_merges(&self) -> Result<Vec<(Merging, String)>, ReadError> {
        let note = self.note(&abandoned_merges_path(self.group.name())).await?;
        Ok(note.unwrap_or_default())
    }

    /// Returns the keys that the policy's last plan has found too hot for any member.
    ///
    /// # Errors
    ///
    /// See [`Session::get`](crate::Session::get).
    pub async fn hot_keys(&self) -> Result<Vec<HotKey>, ReadError> {
        let note = self.note(&hot_keys_path(self.group.name())).await?;
        Ok(note.unwrap_or_default())
    }

    /// Returns the split or merge that has created a range. A map keeps this for up to 1,024 of its ranges,
    /// the newest ones.
    ///
    /// # Errors
    ///
    /// See [`Session::get`](crate::Session::get).
    pub async fn origin(&self, partition: PartitionId) -> Result<Option<Origin>, ReadError> {
        let parent = origins_path(self.group.name());
        self.note(&format!("{parent}/{partition}")).await
    }

    /// Returns the [origin](PartitionMap::origin) of each range that has one.
    ///
    /// # Errors
    ///
    /// See [`Session::get`](crate::Session::get).
    pub async fn origins(&self) -> Result<BTreeMap<PartitionId, Origin>, ReadError> {
        let names = match self
            .group
            .session()
            .children(&origins_path(self.group.name()))
            .await
        {
            Ok(children) => children.names,
            Err(ReadError::Refused(ReadRefusal::NoNode { .. })) => Vec::new(),
            Err(error) => return Err(error),
        };
        let mut origins = BTreeMap::new();
        for some in names.chunks(READS_AT_ONCE) {
            let mut reads = tokio::task::JoinSet::new();
            for id in some
                .iter()
                .filter_map(|name| name.parse().ok())
                .map(PartitionId)
            {
                let map = self.clone();
                reads.spawn(async move { (id, map.origin(id).await) });
            }
            for (id, origin) in reads.join_all().await {
                origins.extend(origin?.map(|origin| (id, origin)));
            }
        }
        Ok(origins)
    }

    pub(super) async fn note<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<Option<T>, ReadError> {
        match self.group.session().get(path).await {
            Ok(node) => Ok(serde_json::from_slice(&node.data).ok()),
            Err(ReadError::Refused(ReadRefusal::NoNode { .. })) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
