//! Partition maps, for operators who create, inspect and change them.

mod ensure;
mod loss;
mod ranges;
mod view;

use std::time::Duration;

use folkmoot_client_core::{FullMap, MapHistory, SharedCopy};
use folkmoot_proto::client::KernelOperation;
use folkmoot_proto::client::Operation;
use folkmoot_proto::group_call::{AddPartitions, DropPartitions, NewPartition, Partitions};
use folkmoot_proto::partition::{
    Layout, MapConfig, MapDetail, MapOperation, PartitionChange, PartitionId, PolicyConfig,
};
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::{LogTime, Zxid};

use crate::error::{MapError, WriteError};
use crate::groups::group::Group;
use crate::partitions::map_watch::MapWatch;
use crate::session::{Session, unexpected_reply};

pub use ensure::MapSpec;
pub use view::{
    Candidate, Explanation, MapMember, MapView, MoveView, OwnerView, PartitionView, ReplicaView,
};

/// The partition map of a group. It records which member owns which partition, and moves partitions
/// when members come and go.
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// use folkmoot_client::{MapSpec, PartitionMap};
/// let map = PartitionMap::new(&session, "shards");
/// map.ensure(&MapSpec::ranges(96)).await?;
/// for partition in map.view().await?.partitions {
///     let owner = partition.owner.map_or_else(|| "nobody".to_owned(), |owner| owner.member);
///     println!("{} {owner}", partition.partition);
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct PartitionMap {
    group: Group,
}

/// Permission to stop members (rule R42).
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct StopPermit {
    /// The id of the permit.
    pub permit: Zxid,
    /// The time at which the permit expires, on the log clock.
    pub until: LogTime,
}

/// The partitions that a request has added, or has begun to drop.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct ChangedPartitions {
    /// The transaction of the request.
    pub zxid: Zxid,
    /// The ids of the partitions, in the order of the request.
    pub partitions: Vec<PartitionId>,
}

impl PartitionMap {
    /// Creates a handle. This sends nothing to the cluster.
    #[must_use]
    pub fn new(session: &Session, group: &str) -> Self {
        Self {
            group: Group::new(session, group),
        }
    }

    /// Creates the map. The group is created if it does not exist.
    ///
    /// # Errors
    ///
    /// The group already has a map, the configuration or the layout exceeds a limit, or the policy
    /// rejects its configuration.
    pub async fn create(&self, config: MapConfig, layout: Layout) -> Result<Zxid, WriteError> {
        if let Some(choice) = &config.policy {
            self.group.session().check_policy(choice.clone()).await?;
        }
        self.ask(MapOperation::Create { config, layout }).await
    }

    /// Replaces the configuration. It also applies to moves in progress, whose waits count from
    /// their beginning. The configuration of a new policy is not checked: call
    /// [`Session::check_policy`] first.
    ///
    /// # Errors
    ///
    /// The group has no map, or the configuration exceeds a limit.
    pub async fn configure(&self, config: MapConfig) -> Result<Zxid, WriteError> {
        self.ask(MapOperation::Configure { config }).await
    }

    /// Removes the map. All partitions lose their owners, and all tokens become invalid.
    ///
    /// # Errors
    ///
    /// The group has no map.
    pub async fn remove(&self) -> Result<Zxid, WriteError> {
        self.ask(MapOperation::Remove).await
    }

    /// Adds up to 4,096 partitions to a map of names: all of them, or none. Each gets a new id, even
    /// if the map had its name before.
    ///
    /// # Errors
    ///
    /// - [`Refusal::BadMap`](crate::Refusal::BadMap): the map consists of ranges or has one of the
    ///   names, or a name or a label is invalid.
    /// - [`Refusal::PartitionBusy`](crate::Refusal::PartitionBusy): one of the names is being
    ///   dropped.
    /// - A rejection `upgrade-needed`: a server has an earlier release.
    pub async fn add_partitions(
        &self,
        partitions: Vec<NewPartition>,
    ) -> Result<ChangedPartitions, WriteError> {
        let group = self.group.name().to_owned();
        self.call(KernelOperation::AddPartitions(AddPartitions {
            group,
            partitions,
        }))
        .await
    }

    /// Begins to drop up to 4,096 named partitions: all of them, or none. Each is removed once its
    /// owner has released it, or has lost its lease (rule R59). This cannot be cancelled.
    /// [`PartitionMap::until_dropped`] waits for the removal.
    ///
    /// # Errors
    ///
    /// - A rejection `unknown-partition`: the map lacks one of the names.
    /// - [`Refusal::BadMap`](crate::Refusal::BadMap): the map consists of ranges.
    /// - A rejection `upgrade-needed`: a server has an earlier release.
    pub async fn drop_partitions(
        &self,
        names: Vec<String>,
    ) -> Result<ChangedPartitions, WriteError> {
        let group = self.group.name().to_owned();
        self.call(KernelOperation::DropPartitions(DropPartitions {
            group,
            names,
        }))
        .await
    }

    /// Waits until the partitions of [`PartitionMap::drop_partitions`] are removed. Then no member
    /// acts as their owner, their guards fail, and their names are free. Cancel safe.
    ///
    /// # Errors
    ///
    /// See [`PartitionMap::watch`] and [`MapChanges::changed`].
    pub async fn until_dropped(&self, dropped: &ChangedPartitions) -> Result<(), MapError> {
        let remains = |full: &FullMap| {
            let next = full.map.as_ref()?.next_partition;
            Some(dropped.partitions.iter().any(|id| {
                // An old copy may not have the partition yet, and a later map can have its id.
                let is_ahead = full.through < dropped.zxid && *id >= next;
                let record = full.partitions.get(id);
                is_ahead || record.is_some_and(|record| record.created <= dropped.zxid)
            }))
        };
        let mut changes = self.watch().await?;
        while changes.read(remains).unwrap_or(false) {
            changes.changed().await?;
        }
        Ok(())
    }

    /// Changes properties of partitions: their weights, the cost to move them, the members that can
    /// have them, and whether they are frozen.
    ///
    /// # Errors
    ///
    /// A partition or a member does not exist, or a value exceeds its limit.
    pub async fn change(
        &self,
        partitions: Vec<PartitionId>,
        change: PartitionChange,
    ) -> Result<Zxid, WriteError> {
        self.ask(MapOperation::Change { partitions, change }).await
    }

    /// Sets the label of partitions, which policies can read. An empty one removes it.
    ///
    /// # Errors
    ///
    /// A partition does not exist, or the label exceeds its limit.
    pub async fn label(
        &self,
        partitions: Vec<PartitionId>,
        label: impl Into<String>,
    ) -> Result<Zxid, WriteError> {
        let label = label.into();
        self.ask(MapOperation::Label { partitions, label }).await
    }

    /// Moves a partition to these members, the first of which becomes the owner. Returns when the
    /// move has begun. The move does not count against the map's budget. With fewer members than the
    /// map has replicas, present replicas keep the other places.
    ///
    /// # Errors
    ///
    /// The partition or a member does not exist, the partition is already moving or waits for its
    /// newest data, or a member is not allowed to have it.
    pub async fn move_to(
        &self,
        partition: PartitionId,
        members: Vec<String>,
    ) -> Result<Zxid, WriteError> {
        self.ask(MapOperation::Move { partition, members }).await
    }

    /// Cancels a move. This is possible until the owner is asked to release the partition
    /// (rule R36). Cancelling the catch-up of a replica changes nothing.
    ///
    /// # Errors
    ///
    /// The partition is not moving, its owner was already asked to release it, or its owner is lost
    /// and a member of the target is ready.
    pub async fn cancel_move(&self, partition: PartitionId) -> Result<Zxid, WriteError> {
        self.ask(MapOperation::CancelMove { partition }).await
    }

    /// Freezes the map (`true`) or unfreezes it (`false`). A frozen map does not move partitions
    /// for balance, but still replaces missing owners and replicas, and completes drains.
    ///
    /// # Errors
    ///
    /// The group has no map.
    pub async fn freeze(&self, frozen: bool) -> Result<Zxid, WriteError> {
        self.ask(MapOperation::Freeze { frozen }).await
    }

    /// Approves the plan that waits for approval, and resets the breaker of a policy that was
    /// disabled after faults.
    ///
    /// # Errors
    ///
    /// The group has no map.
    pub async fn approve(&self) -> Result<Zxid, WriteError> {
        self.ask(MapOperation::Approve).await
    }

    /// Splits a range into two halves, which stay with its owner (rule R39). Each half gets the
    /// whole weight: use [`PartitionMap::split_at`] to divide it.
    ///
    /// # Errors
    ///
    /// The partition does not exist, is not a range, has no owner, or is moving.
    pub async fn split(&self, partition: PartitionId) -> Result<Zxid, WriteError> {
        self.ask(MapOperation::Split { partition }).await
    }

    /// Returns the plan that a policy would make, in JSON, without executing it. Without `policy`,
    /// the map's own policy makes the plan, or the kernel if the map has none.
    ///
    /// # Errors
    ///
    /// The group has no map, the component is not a rebalancer, or the policy failed.
    pub async fn plan(&self, policy: Option<PolicyConfig>) -> Result<String, WriteError> {
        match self.request(MapOperation::Plan { policy }).await? {
            (_, Outcome::Planned(plan)) => Ok(plan),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Returns the plan that the kernel would make if the map had no policy, in JSON.
    ///
    /// # Errors
    ///
    /// The group has no map, or one of more than 16,384 partitions.
    pub async fn plan_without_policy(&self) -> Result<String, WriteError> {
        self.plan(Some(PolicyConfig::kernel())).await
    }

    /// Requests permission to stop all these members at the same time. The permit is valid for
    /// `ttl`, rounded down to milliseconds and at most an hour. During this time, other requests
    /// count these members as stopped.
    ///
    /// # Errors
    ///
    /// [`Refusal::NotSafe`](crate::Refusal::NotSafe) with the reasons, or the group has no map or
    /// no such member.
    pub async fn permit(
        &self,
        members: Vec<String>,
        ttl: Duration,
    ) -> Result<StopPermit, WriteError> {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        match self
            .request(MapOperation::Permit { members, ttl_ms })
            .await?
        {
            (_, Outcome::Permitted { permit, until }) => Ok(StopPermit { permit, until }),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Reads the whole map, as of one zxid.
    ///
    /// # Errors
    ///
    /// The group has no map, the server refused to send it, or it did not arrive within
    /// [`ClientConfig::request_timeout`](crate::ClientConfig::request_timeout).
    pub async fn view(&self) -> Result<MapView, MapError> {
        self.watch().await?.view()
    }

    /// Reads the map, and watches for changes. If the group has no map yet, [`MapChanges::view`]
    /// reports that until one is created.
    ///
    /// # Errors
    ///
    /// The server refused to send the map, or it did not arrive within
    /// [`ClientConfig::request_timeout`](crate::ClientConfig::request_timeout).
    pub async fn watch(&self) -> Result<MapChanges, MapError> {
        let (session, group) = (self.group.session(), self.group.name());
        let (watch, copy) = MapWatch::begin(session, group, MapDetail::Full).await?;
        Ok(MapChanges {
            group: group.to_owned(),
            watch,
            copy,
        })
    }

    /// Explains the location of a partition: returns its record, and for each member whether it can
    /// own the partition.
    ///
    /// # Errors
    ///
    /// See [`PartitionMap::view`]. [`MapError::NoPartition`] if the map has no such partition.
    pub async fn explain(&self, partition: PartitionId) -> Result<Explanation, MapError> {
        let view = self.view().await?;
        let members = self.group.members().await?;
        view.explain(partition, &members)
            .ok_or_else(|| MapError::NoPartition {
                group: self.group.name().to_owned(),
                partition,
            })
    }

    async fn call(&self, call: KernelOperation) -> Result<ChangedPartitions, WriteError> {
        let (zxid, Partitions { partitions }) = self.group.call(call).await?;
        Ok(ChangedPartitions { zxid, partitions })
    }

    async fn ask(&self, operation: MapOperation) -> Result<Zxid, WriteError> {
        match self.request(operation).await? {
            (zxid, Outcome::MapChanged) => Ok(zxid),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    async fn request(&self, operation: MapOperation) -> Result<(Zxid, Outcome), WriteError> {
        let operation = Operation::Map {
            group: self.group.name().to_owned(),
            operation,
        };
        self.group.session().request(operation).await
    }
}

/// A local copy of a map, which is kept up to date until this is dropped.
#[derive(Debug)]
pub struct MapChanges {
    group: String,
    watch: MapWatch,
    copy: SharedCopy,
}

impl MapChanges {
    /// Returns the current map. This takes time in proportion to its size.
    ///
    /// # Errors
    ///
    /// The group has no map.
    pub fn view(&self) -> Result<MapView, MapError> {
        self.read(MapView::new)
    }

    /// Returns the map's [`MapSpec::holds_data`], or `None` if it was never set.
    ///
    /// # Errors
    ///
    /// The group has no map.
    pub fn holds_data(&self) -> Result<Option<bool>, MapError> {
        self.read(|full| Some(full.map.as_ref()?.data.holds_data))
    }

    /// Returns the number of ready replicas that a write needs: [`MapSpec::min_replicas`], or its
    /// default. It is never above the map's replicas.
    ///
    /// # Errors
    ///
    /// The group has no map.
    pub fn min_replicas(&self) -> Result<u32, MapError> {
        self.read(|full| Some(full.map.as_ref()?.min_replicas()))
    }

    /// Reads the copy in place, for `folkmoot-admin`. `None` means that the group has no map.
    #[doc(hidden)]
    pub fn read<T>(&self, read: impl FnOnce(&FullMap) -> Option<T>) -> Result<T, MapError> {
        self.read_with_history(|full, _| read(full))
    }

    /// Does the same as `read`, for the differences of the HTTP API.
    #[doc(hidden)]
    pub fn read_with_history<T>(
        &self,
        read: impl FnOnce(&FullMap, &MapHistory) -> Option<T>,
    ) -> Result<T, MapError> {
        let copy = self.copy.read();
        let result = copy
            .full()
            .zip(copy.history())
            .and_then(|(full, history)| read(full, history));
        result.ok_or_else(|| MapError::NoMap {
            group: self.group.clone(),
        })
    }

    /// Returns how old the copy may be, as [`Router::age`](crate::Router::age) does.
    #[must_use]
    pub fn age(&self) -> Duration {
        self.watch.age()
    }

    /// Waits until the map has changed since the last call. Cancel safe.
    ///
    /// # Errors
    ///
    /// The session ended, or the server stopped sending the map.
    pub async fn changed(&mut self) -> Result<(), MapError> {
        self.watch.changed().await
    }
}
