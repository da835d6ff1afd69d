//! Collects the reports of the workers that own partitions, and finds overlaps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::partition_worker::Event;
use crate::workers::Report;

#[derive(Debug, Default)]
pub(crate) struct Ownership {
    ready: BTreeSet<String>,
    lost_sessions: BTreeSet<String>,
    /// The time of each ownership, by partition, token and worker.
    intervals: BTreeMap<(u32, u64, String), (Duration, Duration)>,
    /// The tokens of the writes that took effect, by partition and zxid.
    writes: BTreeMap<u32, BTreeMap<u64, u64>>,
    pub(crate) refused: u64,
}

impl Ownership {
    pub(crate) fn add(&mut self, reports: Vec<Report<Event>>) {
        for report in reports {
            self.add_event(report.worker, report.event);
        }
    }

    fn add_event(&mut self, worker: String, event: Event) {
        match event {
            Event::Ready => {
                self.ready.insert(worker);
            }
            Event::SessionLost => {
                self.lost_sessions.insert(worker);
            }
            Event::Wrote {
                partition,
                token,
                zxid,
            } => {
                let writes = self.writes.entry(partition).or_default();
                writes.insert(zxid, token);
            }
            Event::Refused => self.refused += 1,
            Event::Owned {
                partition,
                token,
                from,
                to,
            } => {
                let key = (partition, token, worker);
                let known = self.intervals.entry(key).or_insert((from, to));
                known.1 = known.1.max(to);
            }
        }
    }

    pub(crate) fn is_ready(&self, worker: &str) -> bool {
        self.ready.contains(worker)
    }

    pub(crate) fn has_lost_its_session(&self, worker: &str) -> bool {
        self.lost_sessions.contains(worker)
    }

    pub(crate) fn intervals(&self) -> usize {
        self.intervals.len()
    }

    pub(crate) fn writes(&self) -> usize {
        self.writes.values().map(BTreeMap::len).sum()
    }

    /// Returns how often two workers owned a partition at the same time.
    pub(crate) fn double_owners(&self) -> usize {
        let mut by_partition: BTreeMap<u32, Vec<(Duration, Duration, &str)>> = BTreeMap::new();
        for ((partition, _, worker), (from, to)) in &self.intervals {
            // An interval that was reported once is empty, and cannot overlap.
            if from < to {
                let intervals = by_partition.entry(*partition).or_default();
                intervals.push((*from, *to, worker));
            }
        }
        by_partition.values_mut().map(|spans| overlaps(spans)).sum()
    }

    /// Returns the number of writes that took effect with an older token than an earlier write.
    pub(crate) fn writes_out_of_turn(&self) -> usize {
        let out_of_turn = |writes: &BTreeMap<u64, u64>| {
            let mut newest = 0;
            let older = writes.values().filter(|token| {
                let is_older = **token < newest;
                newest = newest.max(**token);
                is_older
            });
            older.count()
        };
        self.writes.values().map(out_of_turn).sum()
    }
}

/// Returns the number of overlapping intervals of different workers.
fn overlaps(intervals: &mut [(Duration, Duration, &str)]) -> usize {
    intervals.sort_unstable();
    let mut pairs = 0;
    for (place, (_, to, worker)) in intervals.iter().enumerate() {
        let later = intervals.iter().skip(place + 1);
        let within = later.take_while(|(from, _, _)| from < to);
        pairs += within.filter(|(_, _, other)| other != worker).count();
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn collect(events: &[(&str, Event)]) -> Ownership {
        let mut ownership = Ownership::default();
        for (worker, event) in events {
            ownership.add_event((*worker).to_owned(), event.clone());
        }
        ownership
    }

    fn owned(partition: u32, token: u64, from: u64, to: u64) -> Event {
        Event::Owned {
            partition,
            token,
            from: Duration::from_micros(from),
            to: Duration::from_micros(to),
        }
    }

    #[test]
    fn overlapping_ownerships_are_counted() {
        let in_turn = [
            ("a", owned(1, 5, 0, 10)),
            ("b", owned(1, 6, 10, 20)),
            ("b", owned(2, 7, 0, 30)),
        ];
        assert_eq!(collect(&in_turn).double_owners(), 0);
        let mut overlapping = in_turn.to_vec();
        // A second report extends the interval.
        overlapping.push(("a", owned(1, 5, 0, 11)));
        let ownership = collect(&overlapping);
        assert_eq!((ownership.intervals(), ownership.double_owners()), (3, 1));
    }

    #[test]
    fn writes_with_an_older_token_are_counted() {
        let wrote = |token, zxid| Event::Wrote {
            partition: 1,
            token,
            zxid,
        };
        let reports = [
            ("b", wrote(6, 30)),
            ("a", wrote(5, 20)),
            ("b", wrote(6, 40)),
        ];
        assert_eq!(collect(&reports).writes_out_of_turn(), 0);
        let late = [("b", wrote(6, 30)), ("a", wrote(5, 35))];
        assert_eq!(collect(&late).writes_out_of_turn(), 1);
    }
}
