//! The tables of a rebalancer's input that describe partitions.

use std::collections::BTreeMap;

use folkmoot_proto::LogTime;
use folkmoot_proto::partition::{
    MemberIndex, Owner, PartitionId, PartitionKey, PartitionRecord, Replica, key_hash,
};

use super::{DIMENSIONS, NONE};
use crate::partitions::assignment::replica_on;
use crate::partitions::moves::outcomes::UnderWay;
use crate::partitions::ranges::loads::Hashes;
use crate::partitions::roster::MemberCache;
use crate::policy::{Cells, Table};

const WEIGHTS: [&str; DIMENSIONS] = ["weight", "weight-2", "weight-3", "weight-4"];

/// Columns of `partitions`.
#[derive(Debug, Default)]
pub(super) struct Partitions {
    pub(super) rows: Vec<(PartitionId, Option<Owner>)>,
    pub(super) key: Vec<u64>,
    pub(super) move_cost: Vec<u64>,
    pub(super) pin: Vec<u32>,
    pub(super) flags: Vec<u32>,
    pub(super) label: Vec<String>,
    pub(super) name: Vec<String>,
    pub(super) since: Vec<u64>,
    pub(super) hashes: Vec<Hashes>,
    pub(super) merging: Vec<u32>,
    pub(super) weights: [Vec<u64>; DIMENSIONS],
}

/// Columns of `replicas`.
#[derive(Debug, Default)]
pub(super) struct Replicas {
    pub(super) rows: Vec<(PartitionId, MemberIndex)>,
    pub(super) partition: Vec<u32>,
    pub(super) member: Vec<u32>,
    pub(super) role: Vec<u32>,
    pub(super) ready: Vec<u32>,
}

/// Columns of `allowed`.
#[derive(Debug, Default)]
pub(super) struct Allowed {
    pub(super) partition: Vec<u32>,
    pub(super) member: Vec<u32>,
}

/// Columns of `moves`.
#[derive(Debug, Default)]
pub(super) struct Moves {
    pub(super) id: Vec<u64>,
    pub(super) partition: Vec<u32>,
    pub(super) from: Vec<u32>,
    pub(super) to: Vec<u32>,
    pub(super) state: Vec<u32>,
}

impl Partitions {
    pub(super) fn add(
        &mut self,
        group: &str,
        id: PartitionId,
        record: &PartitionRecord,
        row_of: &BTreeMap<MemberIndex, u32>,
    ) {
        let spec = &record.spec;
        let pin = spec.pin.and_then(|pin| row_of.get(&pin).copied());
        self.rows.push((id, record.assignment.owner));
        self.key.push(key_hash(format!("{group}/{id}").as_bytes()));
        self.move_cost.push(spec.move_cost);
        self.pin.push(pin.unwrap_or(NONE));
        self.label.push(spec.label.clone());
        self.since.push(record.assignment.since.0);
        match &record.key {
            PartitionKey::Name(name) => self.name.push(name.clone()),
            PartitionKey::Range { first, last } => self.hashes.push((*first, *last)),
        }
        for (dimension, weights) in self.weights.iter_mut().enumerate() {
            weights.push(spec.weights.get(dimension).copied().unwrap_or_default());
        }
    }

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
        // A map has only names, or only ranges.
        if !self.hashes.is_empty() {
            let (first, last) = self.hashes.into_iter().unzip();
            table.add("first", Cells::U64s(first));
            table.add("last", Cells::U64s(last));
            table.add("merging", Cells::U32s(self.merging));
        }
        if !self.name.is_empty() {
            table = table.with("name", Cells::Strings(self.name));
        }
        if self.label.iter().any(|label| !label.is_empty()) {
            table = table.with("label", Cells::Strings(self.label));
        }
        for (dimension, (name, weights)) in WEIGHTS.iter().zip(self.weights).enumerate() {
            if dimension == 0 || weights.iter().any(|weight| *weight > 0) {
                table = table.with(name, Cells::U64s(weights));
            }
        }
        table
    }
}

impl Replicas {
    /// Adds the current replicas of a partition, or the target of a move in progress.
    pub(super) fn add(
        &mut self,
        (row, id): (u32, PartitionId),
        record: &PartitionRecord,
        (roster, row_of): (&MemberCache, &BTreeMap<MemberIndex, u32>),
        now: LogTime,
    ) {
        let (assignment, members) = (&record.assignment, roster.known());
        let mut add = |member: MemberIndex, leads: bool| {
            let Some(member_row) = row_of.get(&member) else {
                return;
            };
            let lives = members.get(&member).and_then(|facts| facts.incarnation);
            let is_ready = |it: &Replica| it.is_ready() && lives == Some(it.incarnation);
            let replica = replica_on(assignment, member);
            self.rows.push((id, member));
            self.partition.push(row);
            self.member.push(*member_row);
            self.role.push(u32::from(!leads));
            self.ready.push(u32::from(replica.is_some_and(is_ready)));
        };
        if let Some(movement) = &assignment.movement
            && !movement.is_catch_up()
        {
            for (place, member) in movement.target.iter().enumerate() {
                add(*member, place == 0);
            }
        } else {
            let owner = assignment.owner.map(|owner| owner.member);
            // A policy would keep a replica that is to be replaced, unless its member is gone.
            let is_hidden = |replica: &Replica| {
                members.get(&replica.member).is_some_and(|it| {
                    (it.lives() || it.is_within_offline_delay(now))
                        && !it.has_place(assignment, replica, now)
                })
            };
            for replica in assignment.replicas.iter().filter(|it| !is_hidden(it)) {
                add(replica.member, Some(replica.member) == owner);
            }
        }
    }

    pub(super) fn table(self) -> Table {
        Table::new("replicas", self.partition.len())
            .with("partition", Cells::U32s(self.partition))
            .with("member", Cells::U32s(self.member))
            .with("role", Cells::U32s(self.role))
            .with("ready", Cells::U32s(self.ready))
    }
}

impl Allowed {
    pub(super) fn table(self) -> Table {
        Table::new("allowed", self.partition.len())
            .with("partition", Cells::U32s(self.partition))
            .with("member", Cells::U32s(self.member))
    }
}

impl Moves {
    pub(super) fn add(
        &mut self,
        row: u32,
        moving: &UnderWay,
        has_failed: bool,
        row_of: &BTreeMap<MemberIndex, u32>,
    ) {
        if let Some(first) = moving.target.first().and_then(|member| row_of.get(member)) {
            let from = moving.from.and_then(|owner| row_of.get(&owner));
            self.id.push(moving.id.0);
            self.partition.push(row);
            self.from.push(from.copied().unwrap_or(NONE));
            self.to.push(*first);
            self.state.push(u32::from(has_failed));
        }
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
