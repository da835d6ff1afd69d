//! Pieces of ranges, and the places at which they can be cut.

use folkmoot_sdk::rebalancer::HashRange;
use folkmoot_sdk::rebalancer::prelude::*;

use crate::loads::{Loads, width};

/// The maximum number of steps between two samples.
const STEPS_MAX: u64 = 64;

/// A partition, or a part that a split of this plan creates.
#[derive(Clone, Debug)]
pub(crate) struct Piece {
    pub(crate) row: PartitionRow,
    pub(crate) load: f64,
    pub(crate) width: f64,
    /// The places at which it can be cut, and both of its ends. Empty until [`Piece::survey`].
    pub(crate) marks: Vec<Mark>,
}

/// A place between two hashes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    /// The hash behind it; 0 at the end of all hashes.
    pub(crate) hash: u64,
    /// The load and the width of the range up to here.
    pub(crate) load: f64,
    pub(crate) width: f64,
}

/// The indexes of two marks of a piece.
pub(crate) type Span = (usize, usize);

impl Piece {
    pub(crate) fn whole(input: &Input, loads: &Loads, row: PartitionRow) -> Self {
        Self {
            row,
            load: loads.partitions[row],
            width: width(input, row),
            marks: Vec::new(),
        }
    }

    /// Sets marks around each sampled key. The load between samples counts as even, and gets a mark
    /// after each `grain` of it.
    pub(crate) fn survey(&mut self, input: &Input, loads: &Loads, grain: f64) {
        let Some(range) = input.range(self.row).filter(|_| self.marks.is_empty()) else {
            return;
        };
        self.marks.push(Mark {
            hash: range.first,
            load: 0.0,
            width: 0.0,
        });
        let (mut next, mut sum) = (Some(range.first), 0.0);
        let mut extend = |last: u64, total: f64, is_key: bool| {
            let Some(first) = next.filter(|first| *first <= last) else {
                return;
            };
            let load = (total - sum).max(0.0);
            let steps = if is_key {
                1
            } else {
                ((load / grain) as u64)
                    .min(last - first)
                    .clamp(1, STEPS_MAX)
            };
            for left in (0..steps).rev() {
                let last = last - (last - first) / steps * left;
                sum += load / steps as f64;
                self.marks.push(Mark {
                    hash: last.wrapping_add(1),
                    load: sum,
                    width: HashRange { last, ..range }.width(),
                });
            }
            next = last.checked_add(1);
        };
        let (samples, scale) = (input.samples(self.row), loads.sample_scale[self.row]);
        // The load that the samples do not explain counts as even.
        let sampled: f64 = samples.iter().map(|it| (it.before + it.load) * scale).sum();
        let density = (self.load - sampled).max(0.0) / range.width();
        let even = |last| density * HashRange { last, ..range }.width();
        let mut total = 0.0;
        for sample in samples {
            total += sample.before * scale;
            if let Some(last) = sample.hash.checked_sub(1).filter(|_| sample.load > 0.0) {
                extend(last, total + even(last), false);
            }
            total += sample.load * scale;
            extend(sample.hash, total + even(sample.hash), sample.load > 0.0);
        }
        extend(range.last, self.load, false);
    }

    /// Returns the span of the whole piece.
    pub(crate) fn all(&self) -> Span {
        (0, self.marks.len().saturating_sub(1))
    }

    /// Returns the span of a sampled key.
    pub(crate) fn around(&self, hash: u64) -> Option<Span> {
        let from = self.marks.iter().position(|it| it.hash == hash)?;
        (from < self.all().1).then_some((from, from + 1))
    }

    /// Returns the points that separate a span from the rest of the piece.
    pub(crate) fn points(&self, (from, to): Span) -> impl Iterator<Item = u64> {
        let inner = [from, to]
            .into_iter()
            .filter(|at| (1..self.all().1).contains(at));
        inner.filter_map(|at| Some(self.marks.get(at)?.hash))
    }

    /// Returns the piece between two marks, unless they are the same.
    pub(crate) fn part(&self, (from, to): Span) -> Option<Self> {
        let marks @ [first, .., last] = self.marks.get(from..=to)? else {
            return None;
        };
        Some(Self {
            row: self.row,
            load: last.load - first.load,
            width: last.width - first.width,
            marks: marks.to_vec(),
        })
    }

    /// Returns the best span with at most the load `room`, and its worth. `worth` gets the load, the
    /// width and the number of points. Only some lengths are tried, each twice the one before.
    pub(crate) fn best_span(
        &self,
        room: f64,
        worth: impl Fn(f64, f64, usize) -> f64,
    ) -> (f64, Span) {
        let (mut best, end, mut longest) = ((0.0, self.all()), self.all().1, 0);
        for (from, first) in self.marks.iter().enumerate() {
            while self
                .marks
                .get(longest + 1)
                .is_some_and(|it| it.load - first.load <= room)
            {
                longest += 1;
            }
            let mut to = from;
            while to < longest {
                to = longest.min(to + (to - from).max(1));
                let points = usize::from(from > 0) + usize::from(to < end);
                let last = self.marks.get(to).unwrap_or(first);
                let worth = worth(last.load - first.load, last.width - first.width, points);
                if points > 0 && worth > best.0 {
                    best = (worth, (from, to));
                }
            }
        }
        best
    }
}
