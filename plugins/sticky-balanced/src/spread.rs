//! Spreads each label over the members, by exchanges that keep the balance.
//!
//! A member gives a partition to another one, and takes partitions of other labels in return. Each
//! exchange brings the members nearer to their shares of the labels, so the search ends. It ends
//! after a pass that has found nothing. That pass depends only on the placement, so the next plan
//! finds nothing either.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::iter::successors;

use folkmoot_sdk::rebalancer::{PartitionSpec, Row as _, prelude::*};

use crate::labels::{Counts, Label, Labels};
use crate::replicas::Measure;

/// The steps that a pass divides among its searches, and the least that one search gets. They bound
/// the time for labels that cannot be spread.
const PASS_STEPS: usize = 50_000;
const SEARCH_STEPS_MIN: usize = 16;
/// The number of passes over the partitions that move anyway.
const FREE_PASSES: usize = 2;
/// The number of uneven counts above which owners stay as they are. Members then share so few
/// partitions of a label that most searches fail.
const UNEVEN_OWNERS_MAX: usize = 2_000;
/// The steps for an exchange that is undone.
const UNDO_STEPS: usize = 8;
/// The number of labels that are tried for a better return than necessary.
const BETTER_TRIES: usize = 8;
/// The maximum number of partitions that a member takes in return for a heavier one.
const RETURNS_MAX: usize = 4;

/// The things that are spread.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject {
    Replicas(Measure),
    Owners,
}

/// The weight that a member can give, and take, without harm to the balance.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Leeway {
    pub(crate) give: i64,
    pub(crate) take: i64,
}

/// Spreads the labels in proportion to `shares`, and returns whether anything has moved.
pub(crate) fn spread(
    draft: &mut Draft,
    labels: &Labels,
    subject: Subject,
    shares: &Each<MemberRow, f64>,
    leeway: Each<MemberRow, Leeway>,
) -> bool {
    let input = draft.input();
    let mut held = subject.held(draft, labels);
    let mut spread = Spread {
        counts: Counts::new(labels, shares, &held),
        movable: Each::filled(held.len(), BTreeSet::new()),
        next_partition: Each::filled(labels.count, PartitionRow(0)),
        next_member: 0,
        steps: Cell::new(0),
        exchanges: 0,
        draft,
        labels,
        subject,
        leeway,
    };
    if !spread.has_work() {
        return false;
    }
    // Exchanges among the partitions that move anyway cost nothing.
    spread.consider(&held, |member, row| !subject.had(input, row, member));
    if (0..FREE_PASSES).take_while(|_| spread.pass()).count() > 0 {
        held = subject.held(spread.draft, labels);
    }
    if input.request.mode == Mode::Full && spread.has_work() {
        spread.consider(&held, |_, _| true);
        spread.substitute();
        // The shares are other ones when an absent member has returned.
        let is_away = |member: &Member| member.liveness == Liveness::Away;
        while !input.members().values().iter().any(is_away) && spread.pass() {}
    }
    spread.exchanges > 0
}

impl Subject {
    /// Returns the partitions of each member that can get some, sorted by label.
    fn held(self, draft: &Draft, labels: &Labels) -> Each<MemberRow, Vec<(Label, PartitionRow)>> {
        let members = draft.input().members();
        let mut held = Each::filled(members.len(), Vec::new());
        for (row, label) in labels.of.iter() {
            let holders = self.holders(draft, row).iter();
            for member in holders.filter(|member| members[**member].takes()) {
                held[*member].push((*label, row));
            }
        }
        held.rows().for_each(|member| held[member].sort_unstable());
        held
    }

    fn holders<'d>(self, draft: &'d Draft, row: PartitionRow) -> &'d [MemberRow] {
        let members = draft.members_of(row);
        match self {
            Self::Replicas(_) => members,
            Self::Owners => members.get(..1).unwrap_or_default(),
        }
    }

    /// Returns whether the member has the partition before the plan.
    fn had(self, input: &Input, row: PartitionRow, member: MemberRow) -> bool {
        let partition = input.partition(row);
        match self {
            Self::Replicas(_) => partition.replicas.iter().any(|it| it.member == member),
            Self::Owners => partition.owner() == Some(member),
        }
    }
}

struct Spread<'d, 'a> {
    draft: &'d mut Draft<'a>,
    labels: &'d Labels,
    subject: Subject,
    leeway: Each<MemberRow, Leeway>,
    counts: Counts,
    /// The partitions that the exchanges can use.
    movable: Each<MemberRow, BTreeSet<(Label, PartitionRow)>>,
    /// The places at which searches begin, so that they do not repeat the last ones.
    next_partition: Each<Label, PartitionRow>,
    next_member: usize,
    /// The steps that are left for the current search.
    steps: Cell<usize>,
    exchanges: usize,
}

impl Spread<'_, '_> {
    fn consider(
        &mut self,
        held: &Each<MemberRow, Vec<(Label, PartitionRow)>>,
        is_wanted: impl Fn(MemberRow, PartitionRow) -> bool,
    ) {
        let input = self.draft.input();
        for (member, held) in held.iter() {
            let is_free = |spec: &PartitionSpec| !spec.frozen && spec.pin != Some(member);
            let held = held.iter().copied();
            let free = held.filter(|(_, row)| is_free(input.spec(*row)) && is_wanted(member, *row));
            self.movable[member] = free.collect();
        }
    }

    fn has_work(&self) -> bool {
        let all = self.counts.over.iter().chain(self.counts.under.iter());
        let uneven: usize = all.map(|(_, labels)| labels.len()).sum();
        match self.subject {
            Subject::Replicas(_) => uneven > 0,
            Subject::Owners => (1..=UNEVEN_OWNERS_MAX).contains(&uneven),
        }
    }

    /// Returns the labels and the members that do not have their shares of them, sorted.
    fn uneven(&self) -> Vec<(Label, MemberRow)> {
        let all = self.counts.over.iter().chain(self.counts.under.iter());
        let all = all.flat_map(|(member, labels)| labels.iter().map(move |it| (*it, member)));
        let mut all: Vec<_> = all.collect();
        all.sort_unstable();
        all
    }

    /// Looks for exchanges for everything that is uneven, and returns whether there were any.
    fn pass(&mut self) -> bool {
        let (input, mut uneven) = (self.draft.input(), self.uneven());
        uneven.retain(|(_, member)| !self.movable[*member].is_empty() || self.can_take(*member));
        let (steps, before) = (steps_for(uneven.len()), self.exchanges);
        self.next_partition = Each::filled(self.labels.count, PartitionRow(0));
        self.next_member = 0;
        let partners = self.movable.iter();
        let partners = partners.filter(|(member, rows)| !rows.is_empty() || self.can_take(*member));
        let partners: Vec<MemberRow> = partners.map(|(member, _)| member).collect();
        for alike in uneven.chunk_by(|a, b| a.0 == b.0) {
            for side in [1, -1] {
                let is_opposite = |it: &&(Label, MemberRow)| self.counts.side(it.0, it.1) == -side;
                let opposite = alike.iter().filter(is_opposite);
                let mut opposite = opposite.map(|it| (input.zone(it.1), it.1)).collect();
                for (label, member) in alike {
                    while self.counts.side(*label, *member) == side {
                        self.steps.set(steps);
                        if !self.mend(*label, *member, &mut opposite, &partners) {
                            break;
                        }
                    }
                }
            }
        }
        self.exchanges > before
    }

    /// Makes one exchange for a member that has too much of a label, or too little. Members on the
    /// `opposite` side come first.
    fn mend(
        &mut self,
        label: Label,
        member: MemberRow,
        opposite: &mut BTreeSet<(ZoneRow, MemberRow)>,
        partners: &[MemberRow],
    ) -> bool {
        let side = self.counts.side(label, member);
        // Zones never forbid a move within one of them.
        let near = (self.draft.input().zone(member), MemberRow(0));
        while let Some(first) = opposite.range(near..).next().copied()
            && self.counts.side(label, first.1) != -side
        {
            opposite.remove(&first);
        }
        let opposite = opposite.range(near..).chain(opposite.range(..near));
        let (earlier, later) = partners.split_at(self.next_member);
        for other in opposite
            .map(|it| &it.1)
            .chain(later)
            .chain(earlier)
            .copied()
        {
            if !self.step() {
                break;
            }
            let (from, to) = match side {
                1 => (member, other),
                _ => (other, member),
            };
            if self.counts.gain(label, from, to) > 0
                && let Some(row) = self.find(label, from, to, |_| true)
                && self.exchange(row, from, to)
            {
                self.next_member = partners.binary_search(&other).unwrap_or_default();
                return true;
            }
        }
        false
    }

    /// Leaves partitions at the members that they would leave for balance, and moves others in
    /// their place.
    fn substitute(&mut self) {
        let (input, subject) = (self.draft.input(), self.subject);
        let mut arrivals = Vec::new();
        for (member, rows) in self.movable.iter() {
            let new = rows.iter().filter(|it| !subject.had(input, it.1, member));
            arrivals.extend(new.map(|(_, row)| (*row, member)));
        }
        let steps = steps_for(arrivals.len());
        for (row, member) in arrivals {
            let label = self.labels.of[row];
            self.steps.set(steps);
            for former in input.partition(row).replicas.iter().map(|it| it.member) {
                let Counts { over, under, .. } = &self.counts;
                let can_gain = !over[former].is_empty()
                    || !under[member].is_empty()
                    || over[member].contains(&label)
                    || under[former].contains(&label);
                if can_gain
                    && subject.had(input, row, former)
                    && self.movable[member].contains(&(label, row))
                    && self.can_move(row, member, former)
                {
                    self.exchange(row, member, former);
                }
            }
        }
    }

    /// Moves a partition, and others in return, if that keeps the balance and has a gain.
    fn exchange(&mut self, row: PartitionRow, from: MemberRow, to: MemberRow) -> bool {
        let label = self.labels.of[row];
        let mut gain = self.shift(row, from, to);
        let mut returned = Vec::new();
        loop {
            if gain > 0 && self.leeway[from].give >= 0 && self.leeway[to].take >= 0 {
                for row in returned.into_iter().chain([row]) {
                    self.next_partition[self.labels.of[row]] = row;
                }
                self.exchanges += 1;
                return true;
            }
            let next =
                (returned.len() < RETURNS_MAX).then(|| self.in_return(label, to, from, gain));
            let Some(next) = next.flatten() else { break };
            gain += self.shift(next, to, from);
            returned.push(next);
        }
        for next in returned.into_iter().rev() {
            self.shift(next, from, to);
        }
        self.shift(row, to, from);
        self.steps.update(|steps| steps.saturating_sub(UNDO_STEPS));
        false
    }

    /// Returns a partition of another label than `given`, after whose move the exchange has a gain.
    fn in_return(
        &self,
        given: Label,
        from: MemberRow,
        to: MemberRow,
        gain: i32,
    ) -> Option<PartitionRow> {
        let most = self.leeway[from].give.min(self.leeway[to].take);
        if most <= 0 {
            return None;
        }
        let find = |label: Label, least: i32| {
            let helps = label != given && self.counts.gain(label, from, to) >= least;
            helps.then(|| self.find(label, from, to, |weight| (1..=most).contains(&weight)))?
        };
        let uneven = |tries| {
            let sets = [&self.counts.over[from], &self.counts.under[to]].into_iter();
            sets.flat_map(move |it| it.range(given..).chain(it.range(..given)).take(tries))
        };
        let needed = 1 - gain;
        for least in [2, 1].into_iter().filter(|least| *least > needed) {
            if let Some(row) = uneven(BETTER_TRIES).find_map(|label| find(*label, least)) {
                return Some(row);
            }
        }
        if needed > 0 {
            let mut labels = uneven(usize::MAX).take_while(|_| self.step());
            return labels.find_map(|label| find(*label, needed));
        }
        let first = |label| {
            let mut rows = self.movable[from].range((label, PartitionRow(0))..);
            rows.next().map(|(label, _)| *label)
        };
        let since = |label| successors(first(label), |it| first(Label::at(it.place() + 1)));
        let labels = since(given).chain(since(Label::NONE).take_while(|it| *it < given));
        let mut labels = labels.take_while(|_| self.step());
        labels.find_map(|label| find(label, needed))
    }

    /// Returns a partition of the label that can move, and whose weight `fits`.
    fn find(
        &self,
        label: Label,
        from: MemberRow,
        to: MemberRow,
        fits: impl Fn(i64) -> bool,
    ) -> Option<PartitionRow> {
        let range = |first, end| self.movable[from].range((label, first)..(label, end));
        let next = self.next_partition[label];
        let rows = range(next, PartitionRow(u32::MAX)).chain(range(PartitionRow(0), next));
        // One hopeless pair of members must not use up the search.
        let rows = rows.take(self.steps.get().div_ceil(4));
        let mut rows = rows.map(|(_, row)| *row).take_while(|_| self.step());
        rows.find(|row| fits(self.weight(*row)) && self.can_move(*row, from, to))
    }

    fn can_move(&self, row: PartitionRow, from: MemberRow, to: MemberRow) -> bool {
        match self.subject {
            Subject::Replicas(_) => self.draft.can_move(row, from, to),
            Subject::Owners => {
                self.draft.input().members()[to].takes() && self.draft.can_own(row, to)
            }
        }
    }

    /// Moves a partition, and returns the gain.
    fn shift(&mut self, row: PartitionRow, from: MemberRow, to: MemberRow) -> i32 {
        match self.subject {
            Subject::Replicas(_) => self.draft.shift(row, from, to),
            Subject::Owners => self.draft.make_owner(row, to),
        }
        let (label, weight) = (self.labels.of[row], self.weight(row));
        for (member, more) in [(from, -weight), (to, weight)] {
            self.leeway[member].give += more;
            self.leeway[member].take -= more;
        }
        self.movable[from].remove(&(label, row));
        self.movable[to].insert((label, row));
        self.counts.shift(label, from, to)
    }

    fn weight(&self, row: PartitionRow) -> i64 {
        match self.subject {
            Subject::Replicas(measure) => measure.of(self.draft.input(), row),
            Subject::Owners => 1,
        }
    }

    /// Returns whether the member can get a partition without giving one.
    fn can_take(&self, member: MemberRow) -> bool {
        self.leeway[member].take > 0
    }

    /// Takes a step of the current search, if it has one left.
    fn step(&self) -> bool {
        self.steps.replace(self.steps.get().saturating_sub(1)) > 0
    }
}

fn steps_for(searches: usize) -> usize {
    (PASS_STEPS / searches.max(1)).max(SEARCH_STEPS_MIN)
}
