//! The input of a rebalancer: members, partitions, and the reason for the request.

mod details;
mod ranges;
mod tables;

use core::ops::Deref;
use std::collections::BTreeSet;

pub use self::details::{MemberDetails, PartitionDetails};
pub use self::ranges::{HashRange, RangeLimits, Sample};
use super::rows::{Each, MemberRow, PartitionRow, Row, ZoneRow};

/// The number of dimensions in which weights and capacities are given, such as memory and requests.
pub const DIMENSIONS: usize = 4;

/// A weight or a capacity in each dimension. In unused dimensions, weights are 0 and capacities
/// [`u64::MAX`]. A weight is at most [`WEIGHT_MAX`].
pub type Weights = [u64; DIMENSIONS];

/// The maximum weight: the sum of a million of them fits into 63 bits.
pub const WEIGHT_MAX: u64 = 1 << 42;

const WEIGHTS: [&str; DIMENSIONS] = ["weight", "weight-2", "weight-3", "weight-4"];
const CAPACITIES: [&str; DIMENSIONS] = ["capacity", "capacity-2", "capacity-3", "capacity-4"];
/// The bit in `partitions.flags` for a partition that must not be moved.
const FROZEN: u32 = 1;

/// Whether a member is available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Liveness {
    /// It has failed, and its replicas are lost.
    Gone,
    /// It is available.
    Live,
    /// It is absent, but can still return in time. It keeps its replicas and gets no new ones;
    /// another ready replica takes over as owner.
    Away,
}

/// An operator's request for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Intent {
    /// It serves normally.
    Serve,
    /// It keeps its replicas and gets no new ones.
    Cordon,
    /// Its replicas move to other members.
    Drain,
}

/// A member of the group.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Member {
    /// The name of the member.
    pub name: String,
    /// A stable hash of the name.
    pub key: u64,
    /// Whether the member is available.
    pub liveness: Liveness,
    /// The time at which its liveness last changed, in milliseconds on the log clock; 0 if unknown.
    pub since_ms: u64,
    /// The weight that it can hold; [`u64::MAX`] for no limit.
    pub capacity: Weights,
    /// Its zone, as `zone` or `zone/rack`. A member without one is a zone of its own.
    pub topology: String,
    /// The operator's request for the member.
    pub intent: Intent,
    /// The maximum number of replicas that it can hold. The kernel sets none.
    pub max: Option<u32>,
}

impl Member {
    /// Creates an available member without limits.
    #[must_use]
    pub fn new(name: impl Into<String>, key: u64) -> Self {
        Self {
            name: name.into(),
            key,
            liveness: Liveness::Live,
            since_ms: 0,
            capacity: [u64::MAX; DIMENSIONS],
            topology: String::new(),
            intent: Intent::Serve,
            max: None,
        }
    }

    /// Returns whether it can get new replicas.
    #[must_use]
    #[inline]
    pub fn takes(&self) -> bool {
        self.liveness == Liveness::Live && self.intent == Intent::Serve
    }

    /// Returns the name of its zone.
    #[must_use]
    pub fn zone(&self) -> &str {
        match self.topology.split('/').next() {
            None | Some("") => &self.name,
            Some(zone) => zone,
        }
    }
}

/// The role of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Role {
    /// It is the owner, which serves the partition. [`Role::Owner`] is the same.
    Leader,
    /// It follows the owner.
    Follower,
}

impl Role {
    /// The role of the owner's replica.
    #[allow(non_upper_case_globals, reason = "the constant stands for a variant")]
    pub const Owner: Self = Self::Leader;
}

/// A replica of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Replica {
    /// The member that holds it.
    pub member: MemberRow,
    /// The role of the replica.
    pub role: Role,
    /// Whether it is up to date and can become the owner.
    pub ready: bool,
}

/// The measured load of a partition.
#[derive(Clone, Copy, Debug, PartialEq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Load {
    /// The load, in the unit of the group's reports.
    pub value: f64,
    /// The age of the report, in milliseconds.
    pub age_ms: u64,
}

/// The properties of a partition, without its replicas.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct PartitionSpec {
    /// The id of the partition in its group.
    pub id: u64,
    /// A stable hash of the group and the id.
    pub key: u64,
    /// The number of replicas that it should have, including the owner's: `replicas` in the
    /// configuration of the map.
    pub copies: u32,
    /// The weight of each replica.
    pub weights: Weights,
    /// The measured load, if one was reported.
    pub load: Option<Load>,
    /// The cost of moving a replica, in the unit of the group, such as bytes.
    pub move_cost: u64,
    /// The time for which it has had no work, in milliseconds. The kernel reports none, so it is 0.
    pub idle_ms: u64,
    /// The only member that is allowed to own it.
    pub pin: Option<MemberRow>,
    /// The member that should own it if all else is equal. The kernel names none.
    pub affinity: Option<MemberRow>,
    /// Whether it must stay where it is.
    pub frozen: bool,
    /// The operator's label, such as the tenant or the region of the partition; empty for none.
    pub label: String,
}

impl PartitionSpec {
    /// Creates a partition of weight 1 with the given number of replicas.
    #[must_use]
    pub fn new(id: u64, key: u64, replicas: u32) -> Self {
        Self {
            id,
            key,
            copies: replicas,
            weights: [1, 0, 0, 0],
            load: None,
            move_cost: 1,
            idle_ms: 0,
            pin: None,
            affinity: None,
            frozen: false,
            label: String::new(),
        }
    }
}

/// A partition and its replicas.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Partition<'a> {
    /// The row of the partition.
    pub row: PartitionRow,
    /// The properties of the partition.
    pub spec: &'a PartitionSpec,
    /// Its current replicas, or the target of a move in progress. At most one is the owner's.
    pub replicas: &'a [Replica],
    /// The members that are allowed to hold it, in ascending order; empty if all are.
    pub allowed: &'a [MemberRow],
}

impl Partition<'_> {
    /// Returns the member that owns it.
    #[must_use]
    pub fn owner(&self) -> Option<MemberRow> {
        let owner = self
            .replicas
            .iter()
            .find(|replica| replica.role == Role::Owner);
        owner.map(|replica| replica.member)
    }

    /// Returns whether the member is allowed to hold it.
    #[must_use]
    pub fn allows(&self, member: MemberRow) -> bool {
        allows(self.allowed, member)
    }
}

impl Deref for Partition<'_> {
    type Target = PartitionSpec;

    fn deref(&self) -> &PartitionSpec {
        self.spec
    }
}

/// Returns whether `member` is allowed, where an empty list allows all.
#[inline]
pub(super) fn allows(allowed: &[MemberRow], member: MemberRow) -> bool {
    allowed.is_empty() || allowed.binary_search(&member).is_ok()
}

/// The state of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum MoveState {
    /// It is in progress.
    UnderWay,
    /// It has failed recently.
    Failed,
}

/// The move of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Move {
    /// The zxid of the transaction that began the move.
    pub id: u64,
    /// The partition.
    pub partition: PartitionRow,
    /// The member that gives the replica up; `None` if the partition gets an additional one.
    pub from: Option<MemberRow>,
    /// The member that gets the replica.
    pub to: MemberRow,
    /// The state of the move.
    pub state: MoveState,
}

/// The scope of the plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Mode {
    /// Plan all partitions.
    #[default]
    Full,
    /// Only place missing replicas, and move nothing else.
    Place,
}

/// The reason and the conditions of a request for a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Request {
    /// The event that caused the request, such as `join`, `leave`, `drain`, `load` or `request`.
    pub trigger: String,
    /// The scope of the plan.
    pub mode: Mode,
    /// The number of moves that can begin before the next request; `None` for no limit.
    pub budget: Option<u32>,
    /// The seed for pseudo-random choices. It stays the same while the rest of the input does.
    pub seed: u64,
    /// The time of the request, in milliseconds on the log clock.
    pub now_ms: u64,
}

/// The input of a rebalancer.
#[derive(Clone, Debug, PartialEq)]
pub struct Input {
    members: Each<MemberRow, Member>,
    zones: Each<MemberRow, ZoneRow>,
    zone_count: usize,
    specs: Each<PartitionRow, PartitionSpec>,
    /// The replicas of all partitions, in the order of partitions. The offsets delimit each
    /// partition's part.
    replicas: Vec<Replica>,
    replica_offsets: Vec<u32>,
    allowed: Vec<MemberRow>,
    allowed_offsets: Vec<u32>,
    moves: Vec<Move>,
    member_details: Each<MemberRow, MemberDetails>,
    partition_details: Each<PartitionRow, PartitionDetails>,
    /// The policy's own lists of allowed members, and the list of each partition that has one.
    restrictions: Vec<Vec<MemberRow>>,
    restriction_of: Vec<Option<u32>>,
    range_limits: Option<RangeLimits>,
    /// The reason and the conditions of this request.
    pub request: Request,
}

impl Input {
    /// Creates an input whose partitions have no replicas. Members and partitions get their rows in
    /// the given order.
    #[must_use]
    pub fn new(members: Vec<Member>, partitions: Vec<PartitionSpec>) -> Self {
        let offsets = vec![0; partitions.len() + 1];
        let (zones, zone_count) = zones_of(&members);
        Self {
            member_details: Each::filled(members.len(), MemberDetails::default()),
            partition_details: Each::filled(partitions.len(), PartitionDetails::default()),
            restrictions: Vec::new(),
            restriction_of: Vec::new(),
            range_limits: None,
            members: Each::of(members),
            zones,
            zone_count,
            specs: Each::of(partitions),
            replicas: Vec::new(),
            replica_offsets: offsets.clone(),
            allowed: Vec::new(),
            allowed_offsets: offsets,
            moves: Vec::new(),
            request: Request::default(),
        }
    }

    /// Sets the replicas of each partition, in the order of partitions.
    #[must_use]
    pub fn with_replicas<'a>(mut self, replicas: impl IntoIterator<Item = &'a [Replica]>) -> Self {
        (self.replicas, self.replica_offsets) = flatten(replicas, self.specs.len());
        self
    }

    /// Sets the allowed members of each partition, in the order of partitions; an empty list allows
    /// all.
    #[must_use]
    pub fn with_allowed<'a>(mut self, allowed: impl IntoIterator<Item = &'a [MemberRow]>) -> Self {
        (self.allowed, self.allowed_offsets) = flatten(allowed, self.specs.len());
        self
    }

    /// Sets the moves.
    #[must_use]
    pub fn with_moves(mut self, moves: Vec<Move>) -> Self {
        self.moves = moves;
        self
    }

    /// Returns the members.
    #[must_use]
    pub fn members(&self) -> &Each<MemberRow, Member> {
        &self.members
    }

    /// Returns the zone of a member.
    #[must_use]
    #[inline]
    pub fn zone(&self, member: MemberRow) -> ZoneRow {
        self.zones[member]
    }

    /// Returns the number of zones.
    #[must_use]
    pub fn zone_count(&self) -> usize {
        self.zone_count
    }

    /// Returns the partitions with their replicas.
    pub fn partitions(&self) -> impl ExactSizeIterator<Item = Partition<'_>> {
        self.specs.rows().map(|row| self.partition(row))
    }

    /// Returns the properties of all partitions.
    #[must_use]
    pub fn specs(&self) -> &Each<PartitionRow, PartitionSpec> {
        &self.specs
    }

    /// Returns the properties of a partition.
    #[must_use]
    #[inline]
    pub fn spec(&self, row: PartitionRow) -> &PartitionSpec {
        &self.specs[row]
    }

    /// Returns a partition with its replicas.
    #[must_use]
    #[inline]
    pub fn partition(&self, row: PartitionRow) -> Partition<'_> {
        Partition {
            row,
            spec: self.spec(row),
            replicas: self.replicas(row),
            allowed: self.allowed(row),
        }
    }

    #[inline]
    pub(super) fn replicas(&self, row: PartitionRow) -> &[Replica] {
        part(&self.replicas, &self.replica_offsets, row)
    }

    #[inline]
    pub(super) fn allowed(&self, row: PartitionRow) -> &[MemberRow] {
        let own = self.restriction_of.get(row.place()).copied().flatten();
        match own.and_then(|own| self.restrictions.get(own as usize)) {
            Some(members) => members,
            None => self.allowed_by_kernel(row),
        }
    }

    /// Only this list frees a partition from the kernel's rule for zones.
    #[inline]
    pub(super) fn allowed_by_kernel(&self, row: PartitionRow) -> &[MemberRow] {
        part(&self.allowed, &self.allowed_offsets, row)
    }

    /// Returns the moves that are in progress, and those that have failed recently.
    #[must_use]
    pub fn moves(&self) -> &[Move] {
        &self.moves
    }
}

/// Returns the zone of each member, numbered in the order of zone names, and the number of zones.
fn zones_of(members: &[Member]) -> (Each<MemberRow, ZoneRow>, usize) {
    let names: BTreeSet<&str> = members.iter().map(Member::zone).collect();
    let names: Vec<&str> = names.into_iter().collect();
    let zone = |member: &Member| {
        let place = names.binary_search(&member.zone());
        ZoneRow::at(place.unwrap_or_default())
    };
    (Each::of(cells(members, zone)), names.len())
}

fn flatten<'a, T: Copy + 'a>(
    lists: impl IntoIterator<Item = &'a [T]>,
    rows: usize,
) -> (Vec<T>, Vec<u32>) {
    let (mut all, mut offsets) = (Vec::new(), vec![0]);
    for list in lists.into_iter().take(rows) {
        all.extend_from_slice(list);
        offsets.push(count(all.len()));
    }
    offsets.resize(rows + 1, count(all.len()));
    (all, offsets)
}

#[inline]
fn part<'a, T>(all: &'a [T], offsets: &[u32], row: PartitionRow) -> &'a [T] {
    if all.is_empty() {
        return &[];
    }
    let bounds = offsets.get(row.place()).zip(offsets.get(row.place() + 1));
    bounds
        .and_then(|(from, to)| all.get(*from as usize..*to as usize))
        .unwrap_or_default()
}

fn cells<R, C>(rows: &[R], cell: impl Fn(&R) -> C) -> Vec<C> {
    rows.iter().map(cell).collect()
}

fn count(rows: usize) -> u32 {
    MemberRow::at(rows).0
}
