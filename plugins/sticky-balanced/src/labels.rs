//! The number of partitions that each member has of each label, compared with its share.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_sdk::rebalancer::{Row, prelude::*};

use crate::shares::EPSILON;

/// A label, by its position among all labels in the order of their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Label(pub(crate) u32);

impl Label {
    /// The label of the partitions that have none. They can be anywhere.
    pub(crate) const NONE: Self = Self(0);
}

impl Row for Label {
    fn at(place: usize) -> Self {
        Self(u32::try_from(place).unwrap_or(u32::MAX))
    }

    fn place(self) -> usize {
        self.0 as usize
    }
}

/// The label of each partition.
#[derive(Debug)]
pub(crate) struct Labels {
    pub(crate) of: Each<PartitionRow, Label>,
    pub(crate) count: usize,
}

impl Labels {
    /// Returns none if no partition has a label.
    pub(crate) fn new(input: &Input) -> Option<Self> {
        let names = || input.specs().values().iter().map(|it| it.label.as_str());
        let sorted: BTreeSet<&str> = names().chain([""]).collect();
        let sorted: Vec<&str> = sorted.into_iter().collect();
        let label = |name| Label::at(sorted.binary_search(&name).unwrap_or_default());
        (sorted.len() > 1).then(|| Self {
            of: Each::of(names().map(label).collect()),
            count: sorted.len(),
        })
    }
}

/// The counts of labels. A member has its share of a label if it has the exact number, rounded up
/// or down.
#[derive(Debug)]
pub(crate) struct Counts {
    /// The part of everything that each member should have.
    parts: Each<MemberRow, f64>,
    totals: Each<Label, f64>,
    counts: Each<MemberRow, BTreeMap<Label, i32>>,
    /// The labels of which each member has more than its share.
    pub(crate) over: Each<MemberRow, BTreeSet<Label>>,
    /// The labels of which it has less.
    pub(crate) under: Each<MemberRow, BTreeSet<Label>>,
}

impl Counts {
    /// Counts what the members have. `held` is sorted for each member.
    pub(crate) fn new(
        labels: &Labels,
        shares: &Each<MemberRow, f64>,
        held: &Each<MemberRow, Vec<(Label, PartitionRow)>>,
    ) -> Self {
        let sum = shares.values().iter().sum::<f64>().max(EPSILON);
        let mut counts = Self {
            parts: Each::of(shares.values().iter().map(|it| it / sum).collect()),
            totals: Each::filled(labels.count, 0.0),
            counts: Each::filled(shares.len(), BTreeMap::new()),
            over: Each::filled(shares.len(), BTreeSet::new()),
            under: Each::filled(shares.len(), BTreeSet::new()),
        };
        for (member, held) in held.iter() {
            let alike = held.chunk_by(|a, b| a.0 == b.0);
            let alike = alike.filter_map(|it| Some((it.first()?.0, it.len().try_into().ok()?)));
            counts.counts[member] = alike.collect();
            for (label, count) in &counts.counts[member] {
                counts.totals[*label] += f64::from(*count);
            }
        }
        // A member can lack only the labels of which its share is at least one partition.
        let mut largest: Vec<Label> = counts.totals.rows().skip(1).collect();
        largest.sort_by(|a, b| counts.totals[*b].total_cmp(&counts.totals[*a]));
        for member in shares.rows() {
            let is_due = |label: &Label| counts.off(*label, member)(0) < 0;
            let due = largest.iter().copied().take_while(is_due);
            let under = due
                .filter(|label| counts.side(*label, member) < 0)
                .collect();
            let held = counts.counts[member].iter();
            let over = held.filter(|(label, count)| counts.off(**label, member)(**count) > 0);
            counts.over[member] = over.map(|(label, _)| *label).collect();
            counts.under[member] = under;
        }
        counts
    }

    /// Returns by how much a move of one partition brings the two members nearer to their shares of
    /// its label: from −2 to 2.
    pub(crate) fn gain(&self, label: Label, from: MemberRow, to: MemberRow) -> i32 {
        let gain = |member, more| {
            let (count, off) = (self.count(label, member), self.off(label, member));
            off(count).abs() - off(count + more).abs()
        };
        gain(from, -1) + gain(to, 1)
    }

    /// Records the move of a partition, and returns its gain.
    pub(crate) fn shift(&mut self, label: Label, from: MemberRow, to: MemberRow) -> i32 {
        let mut gain = 0;
        for (member, more) in [(from, -1), (to, 1)] {
            let off = self.off(label, member);
            let count = self.counts[member].entry(label).or_default();
            let (before, after) = (off(*count), off(*count + more));
            *count += more;
            gain += before.abs() - after.abs();
            if before == 0 && after != 0 {
                self.uneven(member, after).insert(label);
            } else if before != 0 && after == 0 {
                self.uneven(member, before).remove(&label);
            }
        }
        gain
    }

    /// Returns 1 if the member has more than its share of the label, −1 if less, and otherwise 0.
    pub(crate) fn side(&self, label: Label, member: MemberRow) -> i32 {
        self.off(label, member)(self.count(label, member)).signum()
    }

    fn count(&self, label: Label, member: MemberRow) -> i32 {
        self.counts[member].get(&label).copied().unwrap_or(0)
    }

    /// Returns a function that tells by how much a count exceeds the member's share. Its result is
    /// negative for a count below the share.
    fn off(&self, label: Label, member: MemberRow) -> impl Fn(i32) -> i32 + use<> {
        let exact = self.totals[label] * self.parts[member];
        let (least, most) = match label {
            Label::NONE => (0, i32::MAX),
            _ => ((exact + EPSILON) as i32, (exact + 1.0 - EPSILON) as i32),
        };
        move |count| count - count.max(least).min(most)
    }

    fn uneven(&mut self, member: MemberRow, side: i32) -> &mut BTreeSet<Label> {
        match side > 0 {
            true => &mut self.over[member],
            false => &mut self.under[member],
        }
    }
}
