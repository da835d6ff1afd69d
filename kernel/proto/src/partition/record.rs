//! The replicated records of partition maps.

use super::{MapConfig, MapData, MemberIndex, PartitionId, PartitionKey, PartitionSpec};
use crate::codec::{Compact, DecodeError, Input};
use crate::released::AWAITS_APPROVAL;
use crate::{LogTime, RequestId, SessionId, Zxid};

/// The part of a map that rarely changes.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct MapRecord {
    pub group: String,
    pub config: MapConfig,
    /// The settings for the members' data. They are apart from `config`, which released programs write
    /// back as a whole.
    #[serde(skip_serializing_if = "MapData::is_unset")]
    pub data: MapData,
    /// The zxid of the transaction that created the map, or last split, added or removed a partition.
    pub layout: Zxid,
    /// The members by number. A forgotten member has an empty name, and its number is reused.
    pub members: Vec<String>,
    /// The id of the next partition.
    pub next_partition: PartitionId,
    /// The number of partitions.
    pub partitions: u32,
    /// Whether moves for balance are stopped.
    pub frozen: bool,
    /// The reason why the policy is not called, until an operator approves it or chooses another
    /// one.
    pub breaker: Option<Breaker>,
    /// Whether the policy's plans need no approval, however many partitions they move.
    pub approved: bool,
    /// The zxid of the last change.
    pub changed: Zxid,
}

impl MapRecord {
    /// Returns the number of ready replicas, including the owner's, below which no withdrawal goes.
    #[must_use]
    pub fn min_replicas(&self) -> u32 {
        self.data.min_replicas(&self.config)
    }
}

/// A large map that is not complete yet, or was removed. No client sees its partitions (rule R68).
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct HiddenMap {
    pub group: String,
    /// The request that can publish it; none once its partitions are being deleted.
    pub creator: Option<(SessionId, RequestId)>,
    /// The number of partitions that exist.
    pub partitions: u32,
    /// The number of partitions that are still to come. Limits and quotas count them already.
    pub reserved: u32,
    /// The bytes of their names.
    pub reserved_name_bytes: u32,
}

/// The reason why a map's policy is stopped.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(transparent)]
pub struct Breaker {
    /// A message for the operator.
    pub reason: String,
    /// Whether a plan waits for approval. Otherwise, the policy has failed.
    #[serde(skip)]
    pub awaits_approval: bool,
}

impl Breaker {
    /// Creates the breaker of a first plan that moves too many partitions.
    #[must_use]
    pub fn for_approval(moved: u64, partitions: u32) -> Self {
        Self {
            reason: format!(
                "{AWAITS_APPROVAL} {moved} of {partitions} partitions: approve it, or choose another \
                 policy"
            ),
            awaits_approval: true,
        }
    }

    #[must_use]
    pub fn for_failure(reason: &str) -> Self {
        Self {
            reason: reason.chars().take(500).collect(),
            awaits_approval: false,
        }
    }
}

/// The part of a map that often changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct MapLedger {
    /// The budget for balance.
    pub balance: Bucket,
    /// The budget for partitions without an owner.
    pub recovery: Bucket,
    /// The last transaction that asked an owner to release a partition (rule R35).
    pub last_revoke: Zxid,
    /// The permits that have not expired (rule R42).
    pub permits: Vec<Permit>,
}

/// A token bucket on the log clock. An election does not refill it (rule R37).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Bucket {
    /// The tokens that were left at the time `at`, in thousandths of a move.
    pub left: u64,
    pub at: LogTime,
}

/// The permission to stop some members at the same time.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Permit {
    /// The zxid of the transaction that granted it.
    pub id: Zxid,
    pub members: Vec<MemberIndex>,
    /// The end of the permit.
    pub until: LogTime,
}

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct PartitionRecord {
    pub key: PartitionKey,
    pub spec: PartitionSpec,
    pub assignment: Assignment,
    pub created: Zxid,
    /// The zxid of the last change.
    pub changed: Zxid,
}

/// The replicas and the owner of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Assignment {
    /// The owner, as long as that member is alive in that incarnation (rule R33). After that, this member
    /// has the newest data.
    pub owner: Option<Owner>,
    /// All current and future replicas, including the owner.
    pub replicas: Vec<Replica>,
    /// The move in progress.
    pub movement: Option<Move>,
    /// The time of the owner's promotion.
    pub since: LogTime,
    /// The reason for the owner's promotion.
    pub why: MoveReason,
    /// The wait for the newest data, while there is no owner (rule R38).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vacancy: Option<Box<Vacancy>>,
}

/// The time from the loss of an owner to the next promotion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Vacancy {
    pub since: LogTime,
    /// The restart that the owner had announced.
    pub restart_delay_ms: Option<u64>,
    /// When an operator accepted the loss of the newest data.
    pub accepted: Option<LogTime>,
    /// The member whose replica that operator has chosen, in place of the least outdated one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chosen: Option<MemberIndex>,
}

impl Assignment {
    /// Returns whether the partition is removed once its owner has lost it (rule R59).
    #[must_use]
    pub fn is_dropping(&self) -> bool {
        let movement = self.movement.as_ref();
        movement.is_some_and(|movement| movement.target.is_empty())
    }

    /// Returns the state of a replica, given the live incarnation of its member. Like an ownership,
    /// readiness ends with its incarnation.
    #[must_use]
    pub fn state(&self, replica: &Replica, live: Option<Zxid>) -> ReplicaState {
        match self.owner {
            _ if !replica.is_ready() || live == Some(replica.incarnation) => replica.state,
            Some(owner) if owner.member == replica.member => ReplicaState::Kept,
            _ => ReplicaState::Behind,
        }
    }
}

/// The ownership of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Owner {
    pub member: MemberIndex,
    pub incarnation: Zxid,
    /// The fencing token: the zxid of the promotion.
    pub token: Zxid,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    pub member: MemberIndex,
    /// The incarnation to which the replica is assigned. No other one prepares it, or gets its writes.
    /// So an outdated replica waits for its turn to copy with a former incarnation, or with
    /// [`Replica::UNASSIGNED`].
    pub incarnation: Zxid,
    pub state: ReplicaState,
    /// When the replica fell behind. It has all writes that were acknowledged before. Zero if it has not, or
    /// did so below feature level 5. The ready replica of an absent member gets this time, and keeps its state.
    pub behind_since: LogTime,
}

impl Replica {
    /// The incarnation of a replica that was taken from a process that still lives.
    pub const UNASSIGNED: Zxid = Zxid::ZERO;

    /// Creates a replica without a time at which it fell behind.
    #[must_use]
    pub const fn new(member: MemberIndex, incarnation: Zxid, state: ReplicaState) -> Self {
        Self {
            member,
            incarnation,
            state,
            behind_since: LogTime(0),
        }
    }

    /// Returns when the replica fell behind, if it has, and the time is recorded.
    #[must_use]
    pub fn fell_behind(&self) -> Option<LogTime> {
        (self.behind_since != LogTime(0)).then_some(self.behind_since)
    }

    /// Returns whether the replica can be promoted while its incarnation lives (rule R40).
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.state == ReplicaState::Ready
    }
}

/// The key `ready` is that of the releases without states.
impl serde::Serialize for Replica {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeStruct as _;
        let fell_behind = self.fell_behind();
        let count = 4 + usize::from(fell_behind.is_some());
        let mut fields = serializer.serialize_struct("Replica", count)?;
        fields.serialize_field("member", &self.member)?;
        fields.serialize_field("incarnation", &self.incarnation)?;
        fields.serialize_field("ready", &self.is_ready())?;
        fields.serialize_field("state", &self.state)?;
        if let Some(time) = fell_behind {
            fields.serialize_field("behind_since", &time)?;
        }
        fields.end()
    }
}

/// The data of a replica, from the worst to the best (rule R40).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReplicaState {
    /// It was never ready.
    Empty,
    /// It can have missed writes.
    Behind,
    /// It has the data of the last owner, which its member must open again.
    Kept,
    /// It is current, and can be promoted.
    Ready,
}

/// A move in progress.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Move {
    /// The zxid of the transaction that began the move, or of a later promotion (rule R36).
    pub id: Zxid,
    pub phase: MovePhase,
    /// The new replicas; the first one becomes the owner. Empty if the partition is being dropped.
    pub target: Vec<MemberIndex>,
    pub reason: MoveReason,
    /// The deadline of the current phase.
    pub deadline: LogTime,
}

impl Move {
    /// Returns whether it moves nothing, and only asks replicas to prepare again.
    #[must_use]
    pub fn is_catch_up(&self) -> bool {
        (self.reason, self.phase) == (MoveReason::Rejoin, MovePhase::Preparing)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum MovePhase {
    /// New replicas are catching up. The move can be cancelled.
    Preparing,
    /// The owner was asked to release the partition. The move cannot be cancelled.
    Revoking,
}

/// The reason for a move.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    serde::Serialize,
    serde::Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum MoveReason {
    /// The partition has no owner, and does not wait for one to return.
    #[default]
    Recovery,
    /// The owner returned in another incarnation, or could not serve and has handed over.
    Rejoin,
    /// The owner is being drained.
    Drain,
    /// The policy planned the move.
    Balance,
    /// An operator requested the move.
    Request,
    /// The partition was created by a split.
    Split,
}

impl MoveReason {
    /// Returns the name that is used in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Recovery => "recovery",
            Self::Rejoin => "rejoin",
            Self::Drain => "drain",
            Self::Balance => "balance",
            Self::Request => "request",
            Self::Split => "split",
        }
    }
}

/// The bits of the byte in which [`MapRecord::approved`] is encoded.
const APPROVED: u8 = 1;
const HAS_DATA: u8 = 2;

/// The settings for data follow only if one is set, so that other maps have the bytes of earlier releases.
impl Compact for MapRecord {
    fn encode(&self, out: &mut Vec<u8>) {
        self.group.encode(out);
        self.config.encode(out);
        self.layout.encode(out);
        self.members.encode(out);
        self.next_partition.encode(out);
        self.partitions.encode(out);
        self.frozen.encode(out);
        self.breaker.encode(out);
        let has_data = !self.data.is_unset();
        out.push(u8::from(self.approved) * APPROVED + u8::from(has_data) * HAS_DATA);
        if has_data {
            self.data.encode(out);
        }
        self.changed.encode(out);
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let mut record = Self {
            group: Compact::decode(input)?,
            config: Compact::decode(input)?,
            layout: Compact::decode(input)?,
            members: Compact::decode(input)?,
            next_partition: Compact::decode(input)?,
            partitions: Compact::decode(input)?,
            frozen: Compact::decode(input)?,
            breaker: Compact::decode(input)?,
            approved: false,
            data: MapData::default(),
            changed: Zxid::ZERO,
        };
        let flags = input.byte()?;
        if flags > APPROVED + HAS_DATA {
            return Err(DecodeError::BadNumber);
        }
        record.approved = flags & APPROVED != 0;
        if flags & HAS_DATA != 0 {
            record.data = Compact::decode(input)?;
            // Each record has one encoding.
            if record.data.is_unset() {
                let what = "the settings for data";
                return Err(DecodeError::Contradiction { what });
            }
        }
        record.changed = Compact::decode(input)?;
        Ok(record)
    }
}

crate::compact_struct!(HiddenMap {
    group,
    creator,
    partitions,
    reserved,
    reserved_name_bytes
});

crate::compact_struct!(MapLedger {
    balance,
    recovery,
    last_revoke,
    permits
});

crate::compact_struct!(Bucket { left, at });

crate::compact_struct!(Permit { id, members, until });

crate::compact_struct!(PartitionRecord {
    key,
    spec,
    assignment,
    created,
    changed
});

crate::compact_struct!(Owner {
    member,
    incarnation,
    token
});

crate::compact_enum!(ReplicaState {
    1 = Empty,
    2 = Behind,
    3 = Kept,
    4 = Ready,
});

crate::compact_struct!(Move {
    id,
    phase,
    target,
    reason,
    deadline
});

crate::compact_enum!(MovePhase {
    1 = Preparing,
    2 = Revoking,
});

crate::compact_enum!(MoveReason {
    1 = Recovery,
    2 = Rejoin,
    3 = Drain,
    4 = Balance,
    5 = Request,
    6 = Split,
});
