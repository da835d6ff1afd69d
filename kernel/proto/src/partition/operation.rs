//! Operations on partition maps, and the reports of members.

use super::{Layout, MapConfig, PartitionId, PolicyConfig, WEIGHT_MAX};
use crate::group::check_name;
use crate::limits::MEMBER_CAPACITIES_MAX;
use crate::{InvalidValue, Zxid};

/// A change of the operator's settings for partitions. `None` keeps a setting.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub struct PartitionChange {
    /// The weight of each replica, in up to 4 dimensions.
    pub weights: Option<Vec<u64>>,
    /// The cost of moving a replica, in a unit that the application defines.
    pub move_cost: Option<u64>,
    /// The only member that may own the partition. `Some(None)` removes the pin.
    pub pin: Option<Option<String>>,
    /// The only members that may have the partition; empty for all.
    pub allowed: Option<Vec<String>>,
    /// Whether the policy must not move the partition.
    pub frozen: Option<bool>,
}

impl PartitionChange {
    /// Checks the limits, and that the pin is among the allowed members.
    ///
    /// # Errors
    ///
    /// A setting is invalid.
    pub fn validate(&self) -> Result<(), InvalidValue> {
        if let Some(weights) = &self.weights {
            let count = weights.len();
            if !(1..=MEMBER_CAPACITIES_MAX).contains(&count) {
                return Err(InvalidValue::WeightCount { count });
            }
            if let Some(&weight) = weights.iter().find(|weight| **weight > WEIGHT_MAX) {
                return Err(InvalidValue::WeightTooLarge { weight });
            }
        }
        if let Some(cost) = self.move_cost.filter(|cost| *cost > WEIGHT_MAX) {
            return Err(InvalidValue::MoveCostTooLarge { cost });
        }
        let pin = self.pin.iter().flatten();
        for member in pin.chain(self.allowed.iter().flatten()) {
            check_name("member", member)?;
        }
        if let (Some(Some(pin)), Some(allowed)) = (&self.pin, &self.allowed)
            && !allowed.is_empty()
            && !allowed.contains(pin)
        {
            return Err(InvalidValue::PinNotAllowed { pin: pin.clone() });
        }
        Ok(())
    }
}

/// A member's report about one of its partitions. It has no effect unless it refers to the current
/// move, token and incarnation (rule R36).
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum PartitionReport {
    /// The replica has caught up, and can be promoted (rule R40).
    Ready {
        partition: PartitionId,
        /// The move that created the replica.
        movement: Zxid,
    },
    /// The owner has released the partition, and no longer serves it.
    Released {
        partition: PartitionId,
        /// The move that revokes the partition.
        movement: Zxid,
        /// The token of the released ownership.
        token: Zxid,
    },
}

/// The load of a partition, measured by its owner. It is a hint, which is not logged, and is
/// ignored unless it comes from the current owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct PartitionLoad {
    pub partition: PartitionId,
    /// The owner's token.
    pub token: Zxid,
    /// The load, in a unit that the application defines.
    pub load: u64,
}

impl PartitionLoad {
    /// Stands for the whole member. No map has this id, so servers of earlier releases ignore it.
    const MEMBER: PartitionId = PartitionId(u32::MAX);

    /// Creates the load of a member as a whole.
    #[must_use]
    pub const fn for_member(incarnation: Zxid, load: u64) -> Self {
        Self {
            partition: Self::MEMBER,
            token: incarnation,
            load,
        }
    }

    /// Returns the member's incarnation, if this is the load of a member as a whole.
    #[must_use]
    pub fn member(&self) -> Option<Zxid> {
        (self.partition == Self::MEMBER).then_some(self.token)
    }
}

/// An operation on the partition map of a group.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum MapOperation {
    /// Creates a map, and the group if it does not exist.
    Create { config: MapConfig, layout: Layout },
    /// Replaces the configuration. Moves in progress continue with the new one.
    Configure { config: MapConfig },
    /// Removes the map. All of its tokens become invalid.
    Remove,
    /// Changes the settings of partitions.
    Change {
        partitions: Vec<PartitionId>,
        change: PartitionChange,
    },
    /// Moves a partition. The invariants apply, but not the budget.
    Move {
        partition: PartitionId,
        /// The new replicas; the first one becomes the owner.
        members: Vec<String>,
    },
    /// Cancels a move that has not begun to revoke the partition.
    CancelMove { partition: PartitionId },
    /// Stops or resumes moving partitions for balance.
    Freeze { frozen: bool },
    /// Approves the plan that waits for approval, and allows calls to a policy that the breaker has
    /// stopped.
    Approve,
    /// Splits a range into two halves (rule R39).
    Split { partition: PartitionId },
    /// Previews the plan of a policy, without executing it. The request waits, and completes with
    /// [`crate::reply::Outcome::Planned`].
    Plan {
        /// `None`: the policy of the map or, if there is none, the kernel's own plan, without a
        /// wait.
        policy: Option<PolicyConfig>,
    },
    /// Requests permission to stop all of these members at the same time. The permit is recorded,
    /// and later requests take it into account (rule R42).
    Permit {
        members: Vec<String>,
        /// The validity of the permit in milliseconds.
        ttl_ms: u64,
    },
    /// Sends the reports of a member. Only the member's own session can do this.
    Report {
        member: String,
        reports: Vec<PartitionReport>,
    },
    /// Sets the label of partitions; an empty one removes it.
    Label {
        partitions: Vec<PartitionId>,
        label: String,
    },
}

impl MapOperation {
    /// Returns the approximate size of the strings and lists in the operation.
    #[must_use]
    pub fn text_bytes(&self) -> usize {
        let texts = |names: &[String]| names.iter().map(|name| name.len() + 16).sum::<usize>();
        let policy = |choice: &Option<PolicyConfig>| {
            let choice = choice.as_ref();
            choice.map_or(0, |choice| choice.configuration.len())
        };
        match self {
            Self::Create { config, layout } => {
                let names = match layout {
                    Layout::Names(names) => texts(names),
                    Layout::Ranges(_) => 0,
                };
                policy(&config.policy) + names
            }
            Self::Configure { config } => policy(&config.policy),
            Self::Plan { policy: choice } => policy(choice),
            Self::Change { partitions, change } => {
                let pin = change.pin.iter().flatten().map(String::len).sum::<usize>();
                let allowed = change.allowed.as_deref().map_or(0, texts);
                let weights = change.weights.as_ref().map_or(0, |of| of.len() * 8);
                partitions.len() * 4 + pin + allowed + weights
            }
            Self::Label { partitions, label } => partitions.len() * 4 + label.len(),
            Self::Move { members, .. } | Self::Permit { members, .. } => texts(members),
            Self::Report { member, reports } => {
                member.len() + reports.len() * size_of::<PartitionReport>()
            }
            Self::Remove
            | Self::CancelMove { .. }
            | Self::Freeze { .. }
            | Self::Approve
            | Self::Split { .. } => 0,
        }
    }
}
