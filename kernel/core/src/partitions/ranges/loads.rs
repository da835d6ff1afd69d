//! The loads of ranges, kept by their hashes and not by their ids.
//!
//! A report replaces the load of its hashes. The load of any range follows from the reports that
//! overlap it, so the ranges that a split or a merge creates have their loads at once.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::Tick;
use folkmoot_proto::partition::{KeySample, SAMPLES_MAX};

/// The age from which samples do not apply to a new load, in milliseconds.
const SAMPLES_MS: u64 = 30_000;

/// The number of earlier reports that a load keeps.
pub(in crate::partitions) const EARLIER: usize = 5;
/// Only the last report of each such period is kept, in milliseconds. It is shorter than the interval of
/// a client's reports, so that a delay loses none of them.
const PERIOD_MS: u64 = 4_000;
/// Earlier loads expire after this time without a report, in milliseconds. It is long, because HTTP
/// members choose their own interval.
pub(in crate::partitions) const PAUSE_MS: u64 = 300_000;

/// The first and the last hash of a range.
pub(in crate::partitions) type Hashes = (u64, u64);

#[derive(Clone, Copy, Debug)]
pub(in crate::partitions) struct Load {
    pub(in crate::partitions) load: f64,
    /// When it arrived, on the leader's active clock.
    pub(in crate::partitions) at: Tick,
    /// The reports before it, the newest first. A missing one is NaN, and so is each sum with it.
    pub(in crate::partitions) earlier: [f32; EARLIER],
}

impl Load {
    pub(in crate::partitions) fn new(load: f64, at: Tick) -> Self {
        let earlier = [f32::NAN; EARLIER];
        Self { load, at, earlier }
    }

    /// Returns whether the earlier loads still count.
    pub(in crate::partitions) fn is_recent(&self, active: Tick) -> bool {
        active.millis_since(self.at) <= PAUSE_MS
    }

    /// Returns this load as the successor of another one.
    pub(in crate::partitions) fn after(mut self, last: Self) -> Self {
        if !last.is_recent(self.at) {
            return self;
        }
        let period = |it: Self| it.at.millis_since(Tick::ZERO) / PERIOD_MS;
        self.earlier = last.earlier;
        if period(self) != period(last) {
            self.earlier.rotate_right(1);
            self.earlier[0] = last.load as f32;
        }
        self
    }
}

/// A [`KeySample`] in the unit of loads.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::partitions) struct Sample {
    pub(in crate::partitions) hash: u64,
    pub(in crate::partitions) load: f64,
    pub(in crate::partitions) before: f64,
}

/// The load of consecutive hashes.
#[derive(Clone, Debug)]
pub(in crate::partitions) struct Span {
    last: u64,
    pub(in crate::partitions) load: Load,
    /// They add up to the load. Without any, the load counts as even.
    pub(in crate::partitions) samples: Vec<Sample>,
    sampled_at: Tick,
}

impl Span {
    /// Scales the samples to the load.
    fn scale(&mut self) {
        let total = sum(&self.samples);
        if !total.is_normal() || self.load.load <= 0.0 {
            self.samples = Vec::new();
        }
        for sample in &mut self.samples {
            sample.load = sample.load / total * self.load.load;
            sample.before = sample.before / total * self.load.load;
        }
    }

    /// Appends the samples for the hashes that a range shares with this span, which begins at `from`.
    fn cut(&self, mut from: u64, (first, last): Hashes, out: &mut Vec<Sample>) {
        let even = Sample {
            hash: self.last,
            load: 0.0,
            before: self.load.load,
        };
        let even = self.samples.is_empty().then_some(&even);
        for sample in self.samples.iter().chain(even) {
            let (start, hash) = (from.max(first), sample.hash.min(last));
            if start <= hash {
                out.push(Sample {
                    hash,
                    load: if hash == sample.hash {
                        sample.load
                    } else {
                        0.0
                    },
                    before: sample.before * (width(start, hash) / width(from, sample.hash)),
                });
            }
            from = sample.hash.saturating_add(1);
        }
    }

    /// Returns the span's place in [`RangeLoads::sampled`].
    fn rank(&self, first: u64) -> (u64, u64) {
        (self.load.load as u64, first)
    }
}

fn width(first: u64, last: u64) -> f64 {
    (last - first) as f64 + 1.0
}

fn sum(samples: &[Sample]) -> f64 {
    samples
        .iter()
        .fold(0.0, |sum, it| sum + it.load + it.before)
}

/// The loads of a map of ranges.
#[derive(Clone, Debug, Default)]
pub(in crate::partitions) struct RangeLoads {
    /// By their first hashes. They do not overlap.
    spans: BTreeMap<u64, Span>,
    /// The load and the first hash of each span with samples.
    sampled: BTreeSet<(u64, u64)>,
}

impl RangeLoads {
    pub(in crate::partitions) fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Returns the load of a range, if all its hashes have one. Its age is that of the oldest report.
    pub(in crate::partitions) fn get(&self, (first, last): Hashes) -> Option<Span> {
        let (&start, lowest) = self.spans.range(..=first).next_back()?;
        if (start, lowest.last) == (first, last) {
            return Some(lowest.clone());
        }
        let (mut samples, mut next) = (Vec::new(), start);
        let (mut at, mut sampled_at) = (lowest.load.at, None);
        let mut earlier = [0.0; EARLIER];
        for (&from, span) in self.spans.range(start..=last) {
            if from != next {
                break;
            }
            let begin = samples.len();
            span.cut(from, (first, last), &mut samples);
            // Earlier reports keep no samples, so they are divided like the last one.
            let part = if span.load.load > 0.0 {
                sum(samples.split_at(begin).1) / span.load.load
            } else if span.last >= first {
                width(from.max(first), span.last.min(last)) / width(from, span.last)
            } else {
                0.0
            };
            for (sum, load) in earlier.iter_mut().zip(span.load.earlier) {
                *sum += load * part as f32;
            }
            at = at.min(span.load.at);
            sampled_at = sampled_at.max(span.samples.first().map(|_| span.sampled_at));
            if span.last >= last {
                let load = Load {
                    load: sum(&samples),
                    at,
                    earlier,
                };
                if sampled_at.is_none() || samples.len() > 2 * SAMPLES_MAX {
                    samples = Vec::new();
                }
                let sampled_at = sampled_at.unwrap_or_default();
                return Some(Span {
                    last,
                    load,
                    samples,
                    sampled_at,
                });
            }
            next = span.last + 1;
        }
        None
    }

    /// Records the load of a range. Recent samples continue to apply.
    pub(in crate::partitions) fn report(&mut self, (first, last): Hashes, load: Load) {
        let known = self.spans.get_mut(&first);
        if let Some(span) = known.filter(|it| it.last == last && it.samples.is_empty()) {
            span.load = load.after(span.load);
            return;
        }
        let known = self.get((first, last));
        let load = known.as_ref().map_or(load, |it| load.after(it.load));
        let recent = known.filter(|it| load.at.millis_since(it.sampled_at) < SAMPLES_MS);
        let (samples, sampled_at) = recent
            .map(|it| (it.samples, it.sampled_at))
            .unwrap_or_default();
        self.replace(
            first,
            Span {
                last,
                load,
                samples,
                sampled_at,
            },
        );
    }

    /// Records samples, which are in ascending order. Returns false instead if the range has no load, or
    /// does not contain them all.
    pub(in crate::partitions) fn sample(
        &mut self,
        (first, last): Hashes,
        samples: &[KeySample],
        at: Tick,
    ) -> bool {
        let are_inside = samples.iter().all(|it| (first..=last).contains(&it.hash));
        let Some(mut span) = self.get((first, last)).filter(|_| are_inside) else {
            return false;
        };
        let samples = samples.iter().map(|it| Sample {
            hash: it.hash,
            load: it.weight.into(),
            before: it.before.into(),
        });
        (span.samples, span.sampled_at) = (samples.collect(), at);
        self.replace(first, span);
        true
    }

    /// Keeps the samples of only the `sampled` hottest spans, and at most `spans` spans.
    pub(in crate::partitions) fn limit(&mut self, spans: usize, sampled: usize) {
        while self.sampled.len() > sampled
            && let Some((_, first)) = self.sampled.pop_first()
        {
            if let Some(span) = self.spans.get_mut(&first) {
                span.samples = Vec::new();
            }
        }
        // Spans outnumber ranges only while merged ranges are not reported.
        if self.spans.len() > spans {
            *self = Self::default();
        }
    }

    /// Inserts a span, and cuts its hashes out of the others.
    fn replace(&mut self, first: u64, mut new: Span) {
        while let Some((&from, old)) = self.spans.range(..=new.last).next_back()
            && old.last >= first
        {
            let below = (from < first).then(|| (from, first - 1));
            let above = (new.last < old.last).then(|| (new.last + 1, old.last));
            let rests = [below, above].map(|rest| rest.and_then(|it| Some((it.0, self.get(it)?))));
            self.sampled.remove(&old.rank(from));
            self.spans.remove(&from);
            for (from, rest) in rests.into_iter().flatten() {
                self.insert(from, rest);
            }
        }
        new.scale();
        self.insert(first, new);
    }

    fn insert(&mut self, first: u64, span: Span) {
        if !span.samples.is_empty() {
            self.sampled.insert(span.rank(first));
        }
        self.spans.insert(first, span);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(loads: &mut RangeLoads, range: Hashes, load: f64, at_ms: u64) {
        let at = Tick::ZERO.plus_millis(at_ms);
        loads.report(range, Load::new(load, at));
    }

    /// Puts half of a range's load on one hash, and the other half before it.
    fn sample(loads: &mut RangeLoads, range: Hashes, hash: u64) -> bool {
        let (weight, before) = (u32::MAX, u32::MAX);
        loads.sample(
            range,
            &[KeySample {
                hash,
                weight,
                before,
            }],
            Tick::ZERO,
        )
    }

    fn load(loads: &RangeLoads, range: Hashes) -> Option<u64> {
        Some(loads.get(range)?.load.load.round() as u64)
    }

    #[test]
    fn parts_inherit_by_the_samples_until_each_is_reported() {
        let (mut loads, all) = (RangeLoads::default(), (0, u64::MAX));
        report(&mut loads, all, 200.0, 0);
        assert_eq!(load(&loads, (0, u64::MAX / 4)), Some(50));
        assert!(sample(&mut loads, all, 99));
        let parts = [(0, 49), (50, 98), (99, 99), (100, u64::MAX)];
        assert_eq!(parts.map(|it| load(&loads, it)), [50, 49, 101, 0].map(Some));
        report(&mut loads, (50, 98), 7.0, 1);
        assert_eq!(parts.map(|it| load(&loads, it)), [50, 7, 101, 0].map(Some));
        assert_eq!(load(&loads, all), Some(158));
    }

    #[test]
    fn a_merged_range_has_the_sum_and_the_older_age_unless_a_part_is_unknown() {
        let mut loads = RangeLoads::default();
        report(&mut loads, (10, 19), 3.0, 9);
        report(&mut loads, (30, 39), 4.0, 0);
        for range in [(0, 19), (10, 29), (20, 29), (20, 39), (10, 39)] {
            assert_eq!(load(&loads, range), None);
        }
        report(&mut loads, (20, 29), 5.0, 9);
        let merged = loads.get((10, 39)).unwrap().load;
        assert_eq!((merged.load, merged.at), (12.0, Tick::ZERO));
        report(&mut loads, (10, 39), 1.0, 9);
        assert_eq!((load(&loads, (10, 39)), loads.spans.len()), (Some(1), 1));
    }

    #[test]
    fn earlier_reports_follow_splits_and_merges() {
        let mut loads = RangeLoads::default();
        let earlier = |loads: &RangeLoads, range| {
            let all = loads.get(range).unwrap().load.earlier;
            Vec::from_iter(all.into_iter().filter(|it| !it.is_nan()))
        };
        report(&mut loads, (0, 39), 1.0, 0);
        report(&mut loads, (0, 39), 8.0, PERIOD_MS - 1);
        assert!(earlier(&loads, (0, 39)).is_empty());
        report(&mut loads, (0, 39), 4.0, PERIOD_MS);
        report(&mut loads, (0, 9), 0.0, 2 * PERIOD_MS);
        assert_eq!(earlier(&loads, (0, 9)), [1.0, 2.0]);
        assert_eq!(earlier(&loads, (0, 4)), [0.5, 1.0]);
        report(&mut loads, (10, 39), 9.0, 2 * PERIOD_MS);
        assert_eq!(earlier(&loads, (0, 39)), [4.0, 8.0]);
        for period in 3..7 {
            report(&mut loads, (0, 39), 2.0, period * PERIOD_MS);
        }
        assert_eq!(earlier(&loads, (0, 39)), [2.0, 2.0, 2.0, 9.0, 4.0]);
    }

    #[test]
    fn only_recent_samples_of_the_hottest_ranges_are_kept() {
        let (mut loads, ranges) = (RangeLoads::default(), [(0, 9), (10, 19), (20, 29)]);
        for (range, load) in ranges.into_iter().zip([5.0, 1.0, 9.0]) {
            assert!(!sample(&mut loads, range, range.1), "it has no load");
            report(&mut loads, range, load, 0);
            assert!(!sample(&mut loads, range, range.1 + 1));
            assert!(sample(&mut loads, range, range.1));
        }
        let sums = |loads: &RangeLoads| ranges.map(|it| sum(&loads.get(it).unwrap().samples));
        loads.limit(3, 2);
        assert_eq!(sums(&loads), [5.0, 0.0, 9.0]);
        report(&mut loads, ranges[0], 6.0, SAMPLES_MS - 1);
        report(&mut loads, ranges[2], 6.0, SAMPLES_MS);
        assert_eq!((sums(&loads), loads.sampled.len()), ([6.0, 0.0, 0.0], 1));
        loads.limit(2, 2);
        assert!(loads.is_empty());
    }
}
