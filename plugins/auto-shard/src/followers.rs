//! Moves followers from the members with the most data to those with the least.
//!
//! A member's data is the width of all its replicas. Each move lowers the sum of the squares of the data,
//! each divided by its member's share, so the moves come to an end.

use std::collections::BTreeSet;

use folkmoot_sdk::rebalancer::prelude::*;

use crate::cuts::Cuts;
use crate::loads::width;
use crate::merges::crowded;
use crate::placement::Placement;

/// The difference in fullness that two members can have. A member with its share has the fullness 1.
const GAP: f64 = 0.2;
/// The fullness above which a range is split if it is too wide to move.
const FULL: f64 = 1.25;
/// A range with less than this part of the mean width is not worth a move.
const SLIVER: f64 = 0.1;
/// The time in milliseconds for which a new owner keeps its followers. The kernel stops a policy that
/// moves a partition again and again within this time.
const REST_MS: u64 = 10_000;
/// The number of the emptiest members that are tried for each replica.
const TRIES: usize = 16;
/// The number of replicas that a plan examines. The next plan continues the work.
const WORK_MAX: usize = 20_000;

pub(crate) struct Followers {
    pub(crate) have_moved: bool,
    /// Whether a follower can move only in a later plan.
    pub(crate) must_wait: bool,
    /// The width that a member with the share 1 should hold.
    unit: f64,
    fullness: Each<MemberRow, f64>,
    /// The members that can get replicas, by the bits of their fullness: all of them, and those of each zone.
    takers: BTreeSet<(u64, MemberRow)>,
    zones: Each<ZoneRow, BTreeSet<(u64, MemberRow)>>,
    /// The widest range that each member cannot give up because of its width.
    too_wide: Each<MemberRow, Option<PartitionRow>>,
}

impl Followers {
    pub(crate) fn balance(placement: &mut Placement, cuts: &Cuts) -> Self {
        let (mut work, mut have_moved) = (0, false);
        loop {
            let mut followers = Self::measure(placement);
            followers.level(placement, cuts, &mut work);
            if !followers.have_moved {
                return Self {
                    have_moved,
                    ..followers
                };
            }
            have_moved = true;
            // The moves can have made room for missing replicas.
            placement.fill(|row| !cuts.contains(row));
            work += placement.input.specs().len() / 4;
            if work >= WORK_MAX {
                return followers;
            }
        }
    }

    fn measure(placement: &Placement) -> Self {
        let (input, count) = (placement.input, placement.input.members().len());
        let mut data = Each::filled(count, 0.0);
        let mut can_take: Each<MemberRow, _> =
            Each::of(input.members().values().iter().map(Member::takes).collect());
        for partition in input.partitions() {
            let members = placement.draft.members_of(partition.row);
            for member in members {
                data[*member] += width(input, partition.row);
            }
            // A partition without a place stays where it is, and takes capacity that the draft does not count.
            if !has_place(input, partition, members) {
                for it in partition
                    .replicas
                    .iter()
                    .filter(|it| !members.contains(&it.member))
                {
                    can_take[it.member] &= input.members()[it.member]
                        .capacity
                        .iter()
                        .all(|it| *it == u64::MAX);
                }
            }
        }
        let serving = || {
            input
                .members()
                .rows()
                .filter(|it| input.members()[*it].takes())
        };
        let total: f64 = serving().map(|it| data[it]).sum();
        let mut followers = Self {
            have_moved: false,
            must_wait: false,
            unit: (total / serving().count().max(1) as f64).max(f64::MIN_POSITIVE),
            fullness: Each::filled(count, 0.0),
            takers: BTreeSet::new(),
            zones: Each::filled(input.zone_count(), BTreeSet::new()),
            too_wide: Each::filled(count, None),
        };
        for member in serving() {
            if can_take[member] {
                followers.takers.insert(followers.rank(member));
            }
            followers.add(placement, member, data[member]);
        }
        followers
    }

    /// Examines each follower once, always one of the fullest member.
    fn level(&mut self, placement: &mut Placement, cuts: &Cuts, work: &mut usize) {
        let input = placement.input;
        let mut offers = self.offers(placement, cuts);
        let mut givers = BTreeSet::from_iter(input.members().rows().map(|it| self.rank(it)));
        while *work < WORK_MAX
            && let Some((_, giver)) = givers.pop_last()
        {
            let Some(row) = offers[giver].pop().filter(|_| self.has_excess(giver)) else {
                continue;
            };
            *work += 1;
            match self.find_taker(placement, cuts, row, giver) {
                Some(_) if waits(placement, row) => self.must_wait = true,
                Some(taker) => {
                    placement.draft.shift(row, giver, taker);
                    self.add(placement, giver, -width(input, row));
                    self.add(placement, taker, width(input, row));
                    self.have_moved = true;
                }
                None => {}
            }
            givers.insert(self.rank(giver));
        }
    }

    /// Returns the partitions that each member with too much data follows, the best one to move last.
    fn offers(&self, placement: &Placement, cuts: &Cuts) -> Each<MemberRow, Vec<PartitionRow>> {
        let (input, draft) = (placement.input, &placement.draft);
        let mut offers = Each::filled(input.members().len(), Vec::new());
        let is_live = |it: &MemberRow| input.members()[*it].liveness == Liveness::Live;
        for row in input.specs().rows() {
            let members = draft.members_of(row);
            for member in members.iter().skip(1).filter(|it| self.has_excess(**it)) {
                let is_sliver = width(input, row) * (input.specs().len() as f64) < SLIVER;
                if !(is_sliver || cuts.contains(row) || draft.lacks(row))
                    && members.iter().all(is_live)
                {
                    offers[*member].push(row);
                }
            }
        }
        for member in input.members().rows() {
            // A replica that is only planned moves for free. A further copy would delay another change of
            // its partition. The key shuffles equal ranges, so that members form no fixed pairs.
            offers[member].sort_by_cached_key(|&row| {
                let (is_planned, key) = (is_planned(input, row, member), input.spec(row).key);
                (
                    is_planned,
                    placement.is_at_rest(row),
                    width(input, row).to_bits(),
                    key,
                )
            });
        }
        offers
    }

    fn find_taker(
        &mut self,
        placement: &Placement,
        cuts: &Cuts,
        row: PartitionRow,
        giver: MemberRow,
    ) -> Option<MemberRow> {
        let Placement { input, loads, .. } = *placement;
        let step = |member| width(input, row) / self.unit / loads.shares[member];
        // The emptiest members can all be in a zone that has a replica already.
        let near = self.zones[input.zone(giver)].iter().take(1);
        for &(_, taker) in self.takers.iter().take(TRIES).chain(near) {
            let gap = self.fullness[giver] - self.fullness[taker];
            if exceeds(gap, GAP)
                && placement.draft.can_move(row, giver, taker)
                && cuts.places(placement, input.spec(row).weights, taker) > 0
            {
                // The two members must not merely exchange their places.
                if exceeds(gap, step(taker) + step(giver) / 2.0) {
                    return Some(taker);
                }
                self.too_wide[giver].get_or_insert(row);
            }
        }
        None
    }

    /// Halves a range of each full member once no whole range can move. The next plan moves a half.
    pub(crate) fn halve_wide_ranges(&self, placement: &Placement, cuts: &mut Cuts) {
        let input = placement.input;
        let Some(limits) = input
            .range_limits()
            .filter(|_| !self.have_moved && !self.must_wait)
        else {
            return;
        };
        // Near the maximum, merges would undo the split.
        let reserve = limits.max as usize - crowded(limits);
        for (member, row) in self.too_wide.iter() {
            if let Some(row) = row.filter(|it| self.fullness[member] > FULL && !cuts.contains(*it))
                && let Some(range) = input.range(row).filter(|it| it.first < it.last)
                && cuts.room > reserve
                && !cuts.are_full()
                && cuts.points_left(placement, row) > 0
            {
                let (name, percent) =
                    (&input.members()[member].name, 100.0 * self.fullness[member]);
                let reason = format!("{name} has {percent:.0} % of its share of the data");
                cuts.add(
                    placement,
                    row,
                    range.first.midpoint(range.last) + 1,
                    &reason,
                );
            }
        }
    }

    fn has_excess(&self, member: MemberRow) -> bool {
        let emptiest = self.takers.first();
        emptiest.is_some_and(|it| exceeds(self.fullness[member] - self.fullness[it.1], GAP))
    }

    fn rank(&self, member: MemberRow) -> (u64, MemberRow) {
        (self.fullness[member].to_bits(), member)
    }

    fn add(&mut self, placement: &Placement, member: MemberRow, width: f64) {
        let before = self.rank(member);
        let step = width / self.unit / placement.loads.shares[member];
        self.fullness[member] = (self.fullness[member] + step).max(0.0);
        let after = self.rank(member);
        if self.takers.contains(&before) {
            for order in [
                &mut self.takers,
                &mut self.zones[placement.input.zone(member)],
            ] {
                order.remove(&before);
                order.insert(after);
            }
        }
    }
}

/// Compares with a margin, because equal ranges often meet a limit exactly, and rounding must not decide.
fn exceeds(value: f64, limit: f64) -> bool {
    value > limit + 1e-9
}

/// Returns whether a partition has a possible owner: one of `members`, or a draining one, which then keeps it.
fn has_place(input: &Input, partition: Partition, members: &[MemberRow]) -> bool {
    let drains = |it: &MemberRow| {
        let member = &input.members()[*it];
        member.liveness == Liveness::Live && member.intent == Intent::Drain && partition.allows(*it)
    };
    let draining = partition.replicas.iter().map(|it| it.member).filter(drains);
    members
        .iter()
        .copied()
        .chain(draining)
        .any(|it| partition.pin.is_none_or(|pin| pin == it))
}

fn is_planned(input: &Input, row: PartitionRow, member: MemberRow) -> bool {
    input
        .partition(row)
        .replicas
        .iter()
        .all(|it| it.member != member)
}

/// Returns whether a partition is moving, or has just moved.
fn waits(placement: &Placement, row: PartitionRow) -> bool {
    let input = placement.input;
    let since_ms = input.partition_details(row).since_ms;
    placement.is_busy[row]
        || since_ms > 0 && input.request.now_ms.saturating_sub(since_ms) < REST_MS
}
