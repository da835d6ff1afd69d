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
        let mut largest: Vec<Label> = counts.totals.rows().collect();
        largest.sort_by(|a, b| counts.totals[*b].total_cmp(&counts.totals[*a]));
        for member in shares.rows() {
            let due = |label: &&Label| counts.share(**label, member).0 > 0;
            let due = largest.iter().take_while(due);
            let all: Vec<Label> = due.chain(counts.counts[member].keys()).copied().collect();
            for label in all {
                counts.classify(label, member);
            }
        }
        counts
    }

    /// Returns by how much a move of one partition brings the two members nearer to their shares of
    /// its label: from −2 to 2.
    pub(crate) fn gain(&self, label: Label, from: MemberRow, to: MemberRow) -> i32 {
        let off = |member, more| self.off(label, member, more).abs();
        off(from, 0) - off(from, -1) + off(to, 0) - off(to, 1)
    }

    /// Records the move of a partition.
    pub(crate) fn shift(&mut self, label: Label, from: MemberRow, to: MemberRow) {
        for (member, more) in [(from, -1), (to, 1)] {
            *self.counts[member].entry(label).or_default() += more;
            self.classify(label, member);
        }
    }

    /// Returns by how much the member would exceed its share with `more` partitions, or a negative
    /// number if it would lack some.
    pub(crate) fn off(&self, label: Label, member: MemberRow, more: i32) -> i32 {
        if label == Label::NONE {
            return 0;
        }
        let count = self.counts[member].get(&label).copied().unwrap_or(0) + more;
        let (least, most) = self.share(label, member);
        count - count.max(least).min(most)
    }

    fn share(&self, label: Label, member: MemberRow) -> (i32, i32) {
        let exact = self.totals[label] * self.parts[member];
        ((exact + EPSILON) as i32, (exact - EPSILON).ceil() as i32)
    }

    fn classify(&mut self, label: Label, member: MemberRow) {
        let off = self.off(label, member, 0);
        for (labels, belongs) in [(&mut self.over, off > 0), (&mut self.under, off < 0)] {
            match belongs {
                true => labels[member].insert(label),
                false => labels[member].remove(&label),
            };
        }
    }
}
