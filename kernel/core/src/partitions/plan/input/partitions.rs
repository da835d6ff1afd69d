//! The tables of a policy's input that describe partitions: `partitions`, `replicas`, `allowed` and `moves`.
//! `docs/internals/policy-tables.md` defines their columns.
//!
//! Each type here collects the columns of one table, while the leader visits the partitions in the order of their
//! ids. After the last one, its method `table` returns the table. Tables name a partition or a member by its *row*,
//! its position in the table `partitions` or `members`. A member that was removed from the map has no row.

use std::collections::BTreeMap;

use folkmoot_proto::LogTime;
use folkmoot_proto::partition::{
    Assignment, MemberIndex, Owner, PartitionId, PartitionKey, PartitionRecord, Replica, key_hash,
};

use super::{DIMENSIONS, MemberRows, NONE};
use crate::partitions::assignment::replica_on;
use crate::partitions::moves::outcomes::UnderWay;
use crate::partitions::ranges::loads::Hashes;
use crate::partitions::roster::MemberView;
use crate::policy::{Cells, Table};

/// The column of each dimension of a replica's weight.
const WEIGHTS: [&str; DIMENSIONS] = ["weight", "weight-2", "weight-3", "weight-4"];

/// The columns of `partitions`, which has one row for each partition.
#[derive(Debug, Default)]
pub(super) struct Partitions {
    /// The partition of each row, with its owner.
    pub(super) rows: Vec<(PartitionId, Option<Owner>)>,
    key: Vec<u64>,
    move_cost: Vec<u64>,
    pin: Vec<u32>,
    flags: Vec<u32>,
    label: Vec<String>,
    /// Empty in a map of ranges.
    name: Vec<String>,
    since: Vec<u64>,
    /// The first and the last hash of each range. Empty in a map of names.
    hashes: Vec<Hashes>,
    merging: Vec<u32>,
    weights: [Vec<u64>; DIMENSIONS],
}

impl Partitions {
    /// Adds a row with the stored facts of a partition, and returns its number. [`Partitions::add_flags`] must
    /// complete the row.
    pub(super) fn add(
        &mut self,
        group: &str,
        id: PartitionId,
        stored: &PartitionRecord,
        member_rows: &MemberRows,
    ) -> u32 {
        // The check of an answer finds partitions in these rows by binary search.
        let previous = self.rows.last().map(|(previous, _)| *previous);
        assert!(
            previous < Some(id),
            "partition {id} of {group} is gathered after {previous:?}"
        );
        let row = u32::try_from(self.rows.len()).unwrap_or(NONE);
        let spec = &stored.spec;
        let pin = spec.pin.and_then(|pin| member_rows.get(&pin).copied());
        self.rows.push((id, stored.assignment.owner));
        self.key.push(key_hash(format!("{group}/{id}").as_bytes()));
        self.move_cost.push(spec.move_cost);
        self.pin.push(pin.unwrap_or(NONE));
        self.label.push(spec.label.clone());
        self.since.push(stored.assignment.since.0);
        match &stored.key {
            PartitionKey::Name(name) => self.name.push(name.clone()),
            PartitionKey::Range { first, last } => self.hashes.push((*first, *last)),
        }
        for (dimension, weights) in self.weights.iter_mut().enumerate() {
            weights.push(spec.weights.get(dimension).copied().unwrap_or_default());
        }
        row
    }

    /// Completes the last row with two facts that its record does not have: whether the policy must leave the
    /// partition where it is, and whether it waits for a merge.
    pub(super) fn add_flags(&mut self, is_frozen: bool, is_merging: bool) {
        self.flags.push(u32::from(is_frozen));
        self.merging.push(u32::from(is_merging));
        assert_eq!(
            self.flags.len(),
            self.rows.len(),
            "the flags of a partition are in the wrong row"
        );
    }

    /// Returns the first and the last hash of each row so far, by which the leader finds its load. It is empty
    /// in a map of names.
    pub(super) fn ranges(&self) -> &[Hashes] {
        &self.hashes
    }

    /// Returns the table, in which each partition should have `replicas` replicas. It omits some optional
    /// columns if they have only defaults, because every column costs the policy fuel.
    pub(super) fn table(self, replicas: u32) -> Table {
        let ids = self.rows.iter().map(|(id, _)| u64::from(id.0));
        let mut table = Table::new("partitions", self.rows.len())
            .with("id", Cells::U64s(ids.collect()))
            .with("key", Cells::U64s(self.key))
            .with("replicas", Cells::U32s(vec![replicas; self.rows.len()]))
            .with("move-cost", Cells::U64s(self.move_cost))
            .with("pin", Cells::U32s(self.pin))
            .with("since", Cells::U64s(self.since))
            .with("flags", Cells::U32s(self.flags));
        // A map has only names, or only ranges, so each of these columns is either empty or complete.
        if !self.hashes.is_empty() {
            let (first, last) = self.hashes.into_iter().unzip();
            table.add("first", Cells::U64s(first));
            table.add("last", Cells::U64s(last));
            table.add("merging", Cells::U32s(self.merging));
        }
        if !self.name.is_empty() {
            table.add("name", Cells::Strings(self.name));
        }
        if self.label.iter().any(|label| !label.is_empty()) {
            table.add("label", Cells::Strings(self.label));
        }
        // The first dimension is always present, and the others only if a partition uses them.
        for (dimension, (name, weights)) in WEIGHTS.iter().zip(self.weights).enumerate() {
            if dimension == 0 || weights.iter().any(|weight| *weight > 0) {
                table.add(name, Cells::U64s(weights));
            }
        }
        table
    }
}

/// A replica as the policy sees it.
pub(super) struct ShownReplica {
    member: MemberIndex,
    is_owner: bool,
    /// Whether it has the partition's data, and can be promoted to owner.
    is_ready: bool,
}

/// Returns the replicas that the policy sees for a partition. They are those that it will have if no plan
/// intervenes, and so can differ from the stored ones. `members` has all members of the map.
pub(super) fn shown_replicas(
    assignment: &Assignment,
    members: &BTreeMap<MemberIndex, MemberView>,
    now: LogTime,
) -> Vec<ShownReplica> {
    let show = |member: MemberIndex, is_owner: bool| {
        let incarnation = members.get(&member).and_then(|facts| facts.incarnation);
        // A member that has restarted has a new incarnation, and can have lost its data (rule R40).
        let is_ready = |it: &Replica| it.is_ready() && incarnation == Some(it.incarnation);
        ShownReplica {
            member,
            is_owner,
            is_ready: replica_on(assignment, member).is_some_and(is_ready),
        }
    };
    // A moving partition is shown only at its target. At its source, the policy would correct the same imbalance
    // a second time. A catch-up is stored as a move, but moves nothing: its replicas only prepare again.
    if let Some(movement) = &assignment.movement
        && !movement.is_catch_up()
    {
        let target = movement.target.iter().enumerate();
        return target.map(|(at, member)| show(*member, at == 0)).collect();
    }
    // The kernel wants a replica replaced if it has lost its place, for example because it is late in catching
    // up. While its member is alive or expected back, a policy would keep such a replica, so it is hidden. The
    // replica of a member that is gone stays visible, because policies replace it anyway.
    let is_hidden = |replica: &Replica| {
        members.get(&replica.member).is_some_and(|facts| {
            let seems_usable = facts.lives() || facts.is_within_offline_delay(now);
            seems_usable && !facts.has_place(assignment, replica, now)
        })
    };
    let owner = assignment.owner.map(|owner| owner.member);
    let visible = assignment.replicas.iter().filter(|it| !is_hidden(it));
    visible
        .map(|it| show(it.member, Some(it.member) == owner))
        .collect()
}

/// The columns of `replicas`, which has one row for each replica that the policy sees.
#[derive(Debug, Default)]
pub(super) struct Replicas {
    /// The partition and the member of each row.
    pub(super) rows: Vec<(PartitionId, MemberIndex)>,
    partition: Vec<u32>,
    member: Vec<u32>,
    /// 0 for the owner, and 1 for a follower.
    role: Vec<u32>,
    ready: Vec<u32>,
}

impl Replicas {
    /// Adds a replica of the partition `id`, unless its member has no row by which the table could name it.
    pub(super) fn add(
        &mut self,
        partition_row: u32,
        id: PartitionId,
        replica: &ShownReplica,
        member_rows: &MemberRows,
    ) {
        let Some(member_row) = member_rows.get(&replica.member) else {
            return;
        };
        self.rows.push((id, replica.member));
        self.partition.push(partition_row);
        self.member.push(*member_row);
        self.role.push(u32::from(!replica.is_owner));
        self.ready.push(u32::from(replica.is_ready));
    }

    pub(super) fn table(self) -> Table {
        Table::new("replicas", self.partition.len())
            .with("partition", Cells::U32s(self.partition))
            .with("member", Cells::U32s(self.member))
            .with("role", Cells::U32s(self.role))
            .with("ready", Cells::U32s(self.ready))
    }
}

/// The columns of `allowed`. A partition that has rows in it may be only on the members of those rows.
#[derive(Debug, Default)]
pub(super) struct Allowed {
    partition: Vec<u32>,
    member: Vec<u32>,
}

impl Allowed {
    /// Allows a member to have a partition.
    pub(super) fn add(&mut self, partition_row: u32, member_row: u32) {
        self.partition.push(partition_row);
        self.member.push(member_row);
    }

    pub(super) fn table(self) -> Table {
        Table::new("allowed", self.partition.len())
            .with("partition", Cells::U32s(self.partition))
            .with("member", Cells::U32s(self.member))
    }
}

/// The values of the column `moves.state`.
#[derive(Clone, Copy, Debug)]
pub(super) enum MoveState {
    InProgress = 0,
    /// The move has ended without reaching its target.
    Failed = 1,
}

/// The columns of `moves`, which has one row for each move in progress, and for each recent failure of a move.
#[derive(Debug, Default)]
pub(super) struct Moves {
    id: Vec<u64>,
    partition: Vec<u32>,
    from: Vec<u32>,
    to: Vec<u32>,
    state: Vec<u32>,
}

impl Moves {
    /// Adds a move, which the table describes by its former and its next owner.
    pub(super) fn add(
        &mut self,
        partition_row: u32,
        moving: &UnderWay,
        state: MoveState,
        member_rows: &MemberRows,
    ) {
        // A move can lack a former owner, but policies rely on `to` being a member.
        let Some(to) = moving.target.first().and_then(|it| member_rows.get(it)) else {
            return;
        };
        let from = moving.from.and_then(|owner| member_rows.get(&owner));
        self.id.push(moving.id.0);
        self.partition.push(partition_row);
        self.from.push(from.copied().unwrap_or(NONE));
        self.to.push(*to);
        self.state.push(state as u32);
    }

    pub(super) fn table(self) -> Table {
        Table::new("moves", self.id.len())
            .with("id", Cells::U64s(self.id))
            .with("partition", Cells::U32s(self.partition))
            .with("from", Cells::U32s(self.from))
            .with("to", Cells::U32s(self.to))
            .with("state", Cells::U32s(self.state))
    }
}
