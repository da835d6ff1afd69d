//! A draft, with the load that each member has in it.

use std::collections::BTreeSet;

use folkmoot_sdk::rebalancer::MoveState;
use folkmoot_sdk::rebalancer::prelude::*;

use crate::loads::Loads;

/// The number of members that the search for a place tries in their order, and then by chance.
const TRIES: usize = 16;

pub(crate) struct Placement<'a> {
    pub(crate) input: &'a Input,
    pub(crate) loads: &'a Loads,
    pub(crate) draft: Draft<'a>,
    /// Whether the kernel is moving or merging a partition.
    pub(crate) is_busy: Each<PartitionRow, bool>,
    heat: Each<MemberRow, f64>,
    /// The members that can get partitions, by the bits of their heat, which is never negative.
    order: BTreeSet<(u64, MemberRow)>,
}

impl<'a> Placement<'a> {
    pub(crate) fn keep(input: &'a Input, loads: &'a Loads) -> Self {
        let draft = Draft::keep(input);
        let mut heat = Each::filled(input.members().len(), 0.0);
        let mut is_busy = Each::filled(input.specs().len(), false);
        for (row, load) in loads.partitions.iter() {
            is_busy[row] = input.partition_details(row).merging;
            if let Some(owner) = draft.owner_of(row) {
                heat[owner] += load / loads.shares[owner];
            }
        }
        for it in input.moves() {
            is_busy[it.partition] |= it.state == MoveState::UnderWay;
        }
        let takers = input.members().iter().filter(|(_, it)| it.takes());
        let order = takers.map(|(row, _)| (heat[row].to_bits(), row)).collect();
        Self {
            input,
            loads,
            draft,
            is_busy,
            heat,
            order,
        }
    }

    /// Returns a member's load relative to its share.
    pub(crate) fn heat(&self, member: MemberRow) -> f64 {
        self.heat[member]
    }

    pub(crate) fn hottest(&self) -> f64 {
        self.order.last().map_or(0.0, |(_, row)| self.heat[*row])
    }

    /// Returns the load that a member can get until it has this heat.
    pub(crate) fn room(&self, member: MemberRow, heat: f64) -> f64 {
        (heat - self.heat[member]) * self.loads.shares[member]
    }

    /// Returns whether a member can give and take load.
    pub(crate) fn takes_part(&self, member: MemberRow) -> bool {
        self.input.members()[member].takes() && !self.loads.is_silent[member]
    }

    /// Returns the members that take part, the coldest first.
    pub(crate) fn members(&self) -> impl DoubleEndedIterator<Item = MemberRow> {
        self.order
            .iter()
            .map(|(_, row)| *row)
            .filter(|row| self.takes_part(*row))
    }

    /// Returns whether a partition can be split or merged: its replicas are ready, and stay where they are.
    pub(crate) fn is_at_rest(&self, row: PartitionRow) -> bool {
        let (partition, members) = (self.input.partition(row), self.draft.members_of(row));
        let stays = |member| {
            members.contains(&member) && self.input.members()[member].liveness == Liveness::Live
        };
        !self.is_busy[row]
            && !partition.frozen
            && partition
                .owner()
                .is_some_and(|it| members.first() == Some(&it))
            && partition.replicas.len() == members.len()
            && partition
                .replicas
                .iter()
                .all(|it| it.ready && stays(it.member))
    }

    /// Places missing replicas, those with the highest load first.
    pub(crate) fn fill(&mut self, may_change: impl Fn(PartitionRow) -> bool) {
        let loads = self.loads;
        let mut vacant = Vec::from_iter(
            loads
                .partitions
                .iter()
                .filter(|(row, _)| self.draft.lacks(*row) && may_change(*row)),
        );
        vacant.sort_by(|a, b| b.1.total_cmp(a.1));
        // Owners come first, so that followers do not take their room.
        for owners in [true, false] {
            let rank = |draft: &Draft, member| {
                let held = draft.held(member);
                let count = if owners { held.leads } else { held.count };
                // Followers take turns in another order in each round. A fixed order would form fixed
                // pairs, and one member would inherit all the load of another.
                let turn = (!owners).then(|| mix(mix(1, member.0.into()), count.into()));
                let fullness = f64::from(count) / loads.shares[member];
                ((fullness.to_bits(), turn), member)
            };
            let mut counts =
                BTreeSet::from_iter(self.order.iter().map(|it| rank(&self.draft, it.1)));
            for &(row, &load) in &vacant {
                while self.draft.lacks(row) && self.draft.owner_of(row).is_none() == owners {
                    let has_load = owners && load > 0.0;
                    let found = match has_load {
                        true => {
                            self.find_place(row, &self.order, |it| (self.heat[it].to_bits(), it))
                        }
                        false => self.find_place(row, &counts, |it| rank(&self.draft, it)),
                    };
                    let Some(member) = found else {
                        break;
                    };
                    counts.remove(&rank(&self.draft, member));
                    self.draft.place(row, member);
                    counts.insert(rank(&self.draft, member));
                    if has_load {
                        self.warm(member, load);
                    }
                }
            }
        }
    }

    /// Returns an early member of an order that can get a replica. The members of a large zone can fill
    /// the front of the order, and passing them for each replica would take too long.
    fn find_place<Rank: Ord>(
        &self,
        row: PartitionRow,
        order: &BTreeSet<(Rank, MemberRow)>,
        rank: impl Fn(MemberRow) -> (Rank, MemberRow),
    ) -> Option<MemberRow> {
        let fits = |member: &MemberRow| self.draft.can_place(row, *member);
        let mut members = order.iter().map(|it| it.1);
        let early = members.by_ref().take(TRIES).find(fits);
        if early.is_some() || order.len() <= 2 * TRIES {
            return early.or_else(|| members.find(fits));
        }
        let (key, count) = (self.input.spec(row).key, self.input.members().len() as u64);
        let drawn = (0..TRIES as u64).map(|draw| MemberRow((mix(key, draw) % count) as u32));
        drawn
            .filter(fits)
            .min_by_key(|it| rank(*it))
            .or_else(|| members.find(fits))
    }

    /// Counts a load for another member.
    pub(crate) fn transfer(&mut self, load: f64, from: MemberRow, to: MemberRow) {
        self.warm(from, -load);
        self.warm(to, load);
    }

    fn warm(&mut self, member: MemberRow, load: f64) {
        let before = self.heat[member];
        self.heat[member] = (before + load / self.loads.shares[member]).max(0.0);
        if self.order.remove(&(before.to_bits(), member)) {
            self.order.insert((self.heat[member].to_bits(), member));
        }
    }
}
