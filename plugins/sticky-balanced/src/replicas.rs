//! The placement of replicas.

use std::collections::VecDeque;

use folkmoot_sdk::rebalancer::{DIMENSIONS, prelude::*};

use crate::labels::Labels;
use crate::levels::Levels;
use crate::shares::{Claim, Shares, capacities};
use crate::spread::{Leeway, Subject, spread};

/// Changes a draft so that members get equal shares.
#[derive(Debug)]
pub(crate) struct Balancer<'a> {
    draft: Draft<'a>,
    /// The quantity that is balanced: a dimension of weight, or the number of replicas if all weigh
    /// the same.
    measure: Measure,
    shares: Each<MemberRow, f64>,
    levels: Levels,
    slack: f64,
    /// The labels, if they are to be spread.
    labels: Option<&'a Labels>,
    /// The number of moves.
    shifts: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Measure {
    Replicas,
    Weight { dimension: usize },
}

impl Measure {
    pub(crate) fn of(self, input: &Input, partition: PartitionRow) -> i64 {
        match self {
            Self::Replicas => 1,
            Self::Weight { dimension } => {
                let weights = &input.spec(partition).weights;
                weights.get(dimension).map_or(0, |weight| signed(*weight))
            }
        }
    }

    fn held(self, draft: &Draft, member: MemberRow) -> i64 {
        let held = draft.held(member);
        match self {
            Self::Replicas => i64::from(held.count),
            Self::Weight { dimension } => held.weights.get(dimension).map_or(0, |sum| signed(*sum)),
        }
    }
}

impl<'a> Balancer<'a> {
    pub(crate) fn new(draft: Draft<'a>, slack: f64, labels: Option<&'a Labels>) -> Self {
        let input = draft.input();
        let dimension = scarcest(input);
        let specs = input.specs().values().iter();
        let mut weights = specs.map(|spec| spec.weights.get(dimension));
        let first = weights.next();
        let measure = if weights.all(|weight| Some(weight) == first) {
            Measure::Replicas
        } else {
            Measure::Weight { dimension }
        };
        let claims = claims(&draft, measure, dimension);
        let (total, zone_most) = totals(&draft, measure);
        let shares = Shares::of(total, &claims, &zone_most);
        let quotas = match measure {
            Measure::Replicas => shares.whole(&claims, |row| draft.held(row).count),
            Measure::Weight { .. } => Each::of(
                shares
                    .of
                    .values()
                    .iter()
                    .map(|share| whole(*share))
                    .collect(),
            ),
        };
        let lack = quotas.iter().map(|(row, quota)| {
            let takes = input.members()[row].takes();
            // Members that get no replicas give none away either.
            if takes {
                quota - measure.held(&draft, row)
            } else {
                0
            }
        });
        let levels = Levels::new(input, Each::of(lack.collect()));
        Self {
            draft,
            measure,
            shares: shares.of,
            levels,
            slack,
            labels,
            shifts: 0,
        }
    }

    pub(crate) fn into_draft(self) -> Draft<'a> {
        self.draft
    }

    /// Returns the greatest deviation of a member from its share, relative to the share.
    pub(crate) fn imbalance(&self) -> f64 {
        let off = self.takers().map(|row| self.off(row).abs());
        off.fold(0.0, f64::max)
    }

    /// Places missing replicas where most is lacking, the heaviest partitions first.
    pub(crate) fn fill(&mut self) {
        let input = self.draft.input();
        let rows = input.specs().rows();
        let mut vacant: Vec<PartitionRow> = rows.filter(|row| self.draft.lacks(*row)).collect();
        // Members take turns, so this order leaves few exchanges for the labels.
        if let Some(labels) = self.labels {
            vacant.sort_by_key(|row| labels.of[*row]);
        }
        if self.measure != Measure::Replicas {
            vacant.sort_by_key(|row| -self.measure.of(input, *row));
        }
        for partition in vacant {
            while self.draft.lacks(partition)
                && let Some(member) = self.place_for(partition)
            {
                self.draft.place(partition, member);
                let more = self.measure.of(input, partition);
                self.levels.add(input, member, more);
            }
        }
    }

    fn place_for(&self, partition: PartitionRow) -> Option<MemberRow> {
        let draft = &self.draft;
        let spec = draft.input().spec(partition);
        let wished = spec
            .pin
            .or(spec.affinity.filter(|row| self.levels.lack(*row) > 0));
        if let Some(member) = wished
            && draft.can_place(partition, member)
        {
            return Some(member);
        }
        let fine = |row: MemberRow| draft.can_place(partition, row);
        let allowed = draft.input().partition(partition).allowed;
        if allowed.is_empty() {
            let open = |zone| draft.zone_is_open(partition, zone, None);
            return self.levels.first(i64::MIN, open, fine);
        }
        let allowed = allowed.iter().copied().filter(|row| fine(*row));
        allowed.max_by_key(|row| (self.levels.lack(*row), core::cmp::Reverse(*row)))
    }

    /// Moves replicas from members with too much to members with too little. Returns whether any
    /// moved, because a move can make room for another.
    pub(crate) fn level(&mut self) -> bool {
        let before = self.shifts;
        match self.measure {
            Measure::Replicas => self.level_replicas(),
            Measure::Weight { .. } => self.level_weights(),
        }
        self.shifts > before
    }

    /// Exchanges replicas so that each member has its share of each label. Returns whether any
    /// moved. The balancer is outdated then.
    pub(crate) fn spread_labels(&mut self) -> bool {
        let Some(labels) = self.labels else {
            return false;
        };
        let leeway = self.shares.rows().map(|member| match self.measure {
            Measure::Replicas => Leeway::default(),
            Measure::Weight { .. } => Leeway {
                give: (-self.shortage(member)).max(0),
                take: (-self.excess(member)).max(0),
            },
        });
        let (leeway, subject) = (Each::of(leeway.collect()), Subject::Replicas(self.measure));
        spread(&mut self.draft, labels, subject, &self.shares, leeway)
    }

    fn level_replicas(&mut self) {
        let mut members = self.draft.input().members().rows();
        if members.all(|row| self.levels.lack(row) >= 0) {
            return;
        }
        let mut on = self.by_member();
        for giver in self.draft.input().members().rows() {
            let mut place = on[giver].len();
            while self.levels.lack(giver) < 0 && place > 0 {
                place -= 1;
                let Some(partition) = on[giver].get(place).copied() else {
                    break;
                };
                if let Some(taker) = self.taker_for(partition, giver) {
                    self.shift(&mut on, (giver, partition, taker));
                }
            }
            while self.levels.lack(giver) < 0 && self.make_room(&mut on, giver) {}
        }
    }

    /// Returns a member that lacks replicas and can take this one from the giver.
    fn taker_for(&self, partition: PartitionRow, giver: MemberRow) -> Option<MemberRow> {
        let draft = &self.draft;
        let fine = |row: MemberRow| draft.can_move(partition, giver, row);
        let allowed = draft.input().partition(partition).allowed;
        if allowed.is_empty() {
            let open = |zone| draft.zone_is_open(partition, zone, Some(giver));
            return self.levels.first(0, open, fine);
        }
        let lacks = |row: &MemberRow| self.levels.lack(*row) > 0 && fine(*row);
        allowed.iter().copied().find(lacks)
    }

    /// Finds the shortest chain of moves from the giver to a member that lacks replicas, in which
    /// each move makes room for the previous one. Carries it out, the last move first.
    fn make_room(&mut self, on: &mut Each<MemberRow, Vec<PartitionRow>>, giver: MemberRow) -> bool {
        let members = self.draft.input().members().len();
        let mut came: Each<MemberRow, Option<(MemberRow, PartitionRow)>> =
            Each::filled(members, None);
        let mut open: Vec<MemberRow> = self.takers().filter(|row| *row != giver).collect();
        let mut queue = VecDeque::from([giver]);
        while let Some(from) = queue.pop_front() {
            // A partition that is already in the chain would conflict with itself.
            let chain: Vec<_> =
                core::iter::successors(came[from], |(from, _)| came[*from]).collect();
            let free = |row: &&PartitionRow| chain.iter().all(|(_, other)| *other != **row);
            for partition in on[from].iter().filter(free) {
                let mut end = None;
                open.retain(|to| {
                    if end.is_some() || !self.draft.can_move(*partition, from, *to) {
                        return true;
                    }
                    came[*to] = Some((from, *partition));
                    queue.push_back(*to);
                    if self.levels.lack(*to) > 0 {
                        end = Some(*to);
                    }
                    false
                });
                if let Some(end) = end {
                    self.shift_along(on, &came, end);
                    return true;
                }
            }
        }
        false
    }

    /// Carries out the moves of a chain, the last one first.
    fn shift_along(
        &mut self,
        on: &mut Each<MemberRow, Vec<PartitionRow>>,
        came: &Each<MemberRow, Option<(MemberRow, PartitionRow)>>,
        end: MemberRow,
    ) {
        let mut to = end;
        while let Some((from, partition)) = came[to] {
            self.shift(on, (from, partition, to));
            to = from;
        }
    }

    /// Moves nothing while every member is within the slack. Otherwise brings all members within
    /// half of it.
    fn level_weights(&mut self) {
        if self.imbalance() <= self.slack {
            return;
        }
        let mut on = self.by_member();
        let input = self.draft.input();
        for rows in on.rows() {
            let weight = |row: &PartitionRow| self.measure.of(input, *row);
            on[rows].sort_by_key(weight);
        }
        let mut order: Vec<MemberRow> = self.takers().collect();
        order.sort_by_key(|row| self.levels.lack(*row));
        for giver in &order {
            while self.excess(*giver) > 0 && self.give(&mut on, *giver) {}
        }
        for taker in order.iter().rev() {
            while self.shortage(*taker) > 0 && self.take(&mut on, *taker) {}
        }
    }

    /// Returns how much the member has above the band.
    fn excess(&self, member: MemberRow) -> i64 {
        -self.levels.lack(member) - self.tolerance(member)
    }

    /// Returns how much the member lacks below the band.
    fn shortage(&self, member: MemberRow) -> i64 {
        self.levels.lack(member) - self.tolerance(member)
    }

    fn tolerance(&self, member: MemberRow) -> i64 {
        whole(self.shares[member] * self.slack / 2.0)
    }

    /// Moves the partition whose weight is nearest to the excess to a member that stays within the
    /// band.
    fn give(&mut self, on: &mut Each<MemberRow, Vec<PartitionRow>>, giver: MemberRow) -> bool {
        let (input, excess) = (self.draft.input(), self.excess(giver));
        let candidates = nearest(&on[giver], excess, |row| self.measure.of(input, row));
        let found = candidates.into_iter().find_map(|partition| {
            let weight = self.measure.of(input, partition);
            let draft = &self.draft;
            // The taker must not exceed the band, and the giver must not fall below it.
            let fine = |to: MemberRow| {
                weight <= self.levels.lack(to) + self.tolerance(to)
                    && draft.can_move(partition, giver, to)
            };
            let open = |zone| draft.zone_is_open(partition, zone, Some(giver));
            let taker = (weight > 0 && weight - excess <= 2 * self.tolerance(giver))
                .then(|| self.levels.first(0, open, fine))
                .flatten()?;
            Some((giver, partition, taker))
        });
        found.is_some_and(|found| {
            self.shift(on, found);
            true
        })
    }

    /// Moves the partition whose weight is nearest to the shortage from a member that stays within
    /// the band.
    fn take(&mut self, on: &mut Each<MemberRow, Vec<PartitionRow>>, taker: MemberRow) -> bool {
        let (input, shortage) = (self.draft.input(), self.shortage(taker));
        let mut givers: Vec<MemberRow> = self.takers().filter(|row| *row != taker).collect();
        givers.sort_by(|a, b| self.off(*b).total_cmp(&self.off(*a)).then(a.cmp(b)));
        for giver in givers {
            if self.off(giver) <= self.off(taker) {
                return false;
            }
            let spare = self.tolerance(giver) - self.levels.lack(giver);
            let candidates = nearest(&on[giver], shortage, |row| self.measure.of(input, row));
            let found = candidates.into_iter().find(|partition| {
                let weight = self.measure.of(input, *partition);
                weight > 0
                    && weight <= spare
                    && weight - shortage <= 2 * self.tolerance(taker)
                    && self.draft.can_move(*partition, giver, taker)
            });
            if let Some(partition) = found {
                self.shift(on, (giver, partition, taker));
                return true;
            }
        }
        false
    }

    fn shift(
        &mut self,
        on: &mut Each<MemberRow, Vec<PartitionRow>>,
        (from, partition, to): (MemberRow, PartitionRow, MemberRow),
    ) {
        let input = self.draft.input();
        let weight = self.measure.of(input, partition);
        self.draft.shift(partition, from, to);
        self.shifts += 1;
        self.levels.add(input, from, -weight);
        self.levels.add(input, to, weight);
        // Members give from the end of their lists, which can be long.
        if let Some(place) = on[from].iter().rposition(|row| *row == partition) {
            on[from].remove(place);
        }
        let heavier = |row: &PartitionRow| self.measure.of(input, *row) <= weight;
        let place = match self.measure {
            Measure::Replicas => on[to].len(),
            Measure::Weight { .. } => on[to].partition_point(heavier),
        };
        on[to].insert(place, partition);
    }

    /// Returns by how much the member exceeds its share, relative to the share.
    fn off(&self, member: MemberRow) -> f64 {
        let share = self.shares[member];
        let held = self.measure.held(&self.draft, member) as f64;
        (held - share) / share.max(1.0)
    }

    fn takers(&self) -> impl Iterator<Item = MemberRow> + use<'a> {
        let members = self.draft.input().members().iter();
        members.filter(|(_, it)| it.takes()).map(|(row, _)| row)
    }

    /// Returns the movable partitions of each member. Those that it has only just got come last.
    fn by_member(&self) -> Each<MemberRow, Vec<PartitionRow>> {
        let input = self.draft.input();
        let mut old = Each::filled(input.members().len(), Vec::new());
        let mut new = old.clone();
        for partition in input.partitions().filter(|it| !it.frozen) {
            for member in self.draft.members_of(partition.row) {
                let had = partition.replicas.iter().any(|it| it.member == *member);
                let on: &mut Each<MemberRow, Vec<PartitionRow>> =
                    if had { &mut old } else { &mut new };
                on[*member].push(partition.row);
            }
        }
        for (row, rows) in new.iter() {
            old[row].extend(rows);
        }
        old
    }
}

/// Returns the claim of each member. Members that get no replicas have none.
fn claims(draft: &Draft, measure: Measure, dimension: usize) -> Each<MemberRow, Option<Claim>> {
    let input = draft.input();
    let capacities = capacities(input, dimension);
    let partitions = input.partitions().len() as f64;
    let weight = input.partitions().next().map_or(1, |partition| {
        partition.weights.get(dimension).copied().unwrap_or(1)
    });
    let claim = |(row, member): (MemberRow, &Member)| {
        let carries = member.capacity.get(dimension).copied().unwrap_or(u64::MAX);
        let carries = if carries == u64::MAX {
            f64::MAX
        } else {
            carries as f64
        };
        let most = match measure {
            Measure::Weight { .. } => carries,
            Measure::Replicas => {
                let by_weight = (carries / weight.max(1) as f64).floor();
                let max = member.max.map_or(f64::MAX, f64::from);
                by_weight.min(max).min(partitions)
            }
        };
        member.takes().then(|| Claim {
            capacity: capacities[row],
            most,
            zone: input.zone(row),
        })
    };
    Each::of(input.members().iter().map(claim).collect())
}

/// Returns the total that is distributed, and the maximum of each zone. Both exclude what is on
/// members that neither give nor get replicas.
fn totals(draft: &Draft, measure: Measure) -> (f64, Each<ZoneRow, f64>) {
    let input = draft.input();
    let (mut total, mut zone_most) = (0.0, 0.0);
    for partition in input.partitions() {
        let weight = measure.of(input, partition.row) as f64;
        let in_a_zone = draft.zone_limit(&partition).min(partition.copies as usize);
        total += weight * f64::from(partition.copies);
        zone_most += weight * in_a_zone as f64;
    }
    let mut zones = Each::filled(input.zone_count(), zone_most);
    for (row, _) in input.members().iter().filter(|(_, it)| !it.takes()) {
        let held = measure.held(draft, row) as f64;
        total -= held;
        zones[input.zone(row)] -= held;
    }
    (total, zones)
}

/// Returns the dimension in which most of the capacity is used; the first one if there are no
/// limits.
fn scarcest(input: &Input) -> usize {
    let mut weights = [0.0; DIMENSIONS];
    for spec in input.specs().values() {
        for (sum, weight) in weights.iter_mut().zip(spec.weights) {
            *sum += weight as f64;
        }
    }
    let used = |(dimension, weight): (usize, f64)| {
        let members = input.members().values().iter().filter(|it| it.takes());
        let capacities = members.filter_map(|it| it.capacity.get(dimension));
        let capacity: f64 = capacities.map(|capacity| *capacity as f64).sum();
        (weight / capacity.max(1.0), dimension)
    };
    let order = weights.into_iter().enumerate().rev().map(used);
    order
        .max_by(|(a, _), (b, _)| a.total_cmp(b))
        .map_or(0, |(_, dimension)| dimension)
}

/// Returns the partitions whose weight is nearest to `wanted`: the lightest that suffices, then
/// lighter and lighter ones.
fn nearest(
    ascending: &[PartitionRow],
    wanted: i64,
    weight: impl Fn(PartitionRow) -> i64,
) -> Vec<PartitionRow> {
    let enough = ascending.partition_point(|row| weight(*row) < wanted);
    let one_more = ascending.len().min(enough + 1);
    let candidates = ascending.get(..one_more).unwrap_or_default();
    candidates.iter().rev().copied().collect()
}

fn signed(weight: u64) -> i64 {
    i64::try_from(weight).unwrap_or(i64::MAX)
}

fn whole(share: f64) -> i64 {
    share as i64
}
