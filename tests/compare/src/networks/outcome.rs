//! The figures of one system in one row, and the verdict.

use std::time::Duration;

use super::{Row, TIME_MAX};
use crate::holders::{Contender, HOLDERS};
use crate::name;

/// Folkmoot keeps a dead holder's lock "much longer" if it needs this multiple of ZooKeeper's time.
const MUCH_LONGER: f64 = 1.5;

#[derive(Clone, Copy, Debug)]
pub(super) struct Outcome {
    pub(super) elections: u64,
    pub(super) stopped: u64,
    /// The time after which the lock of the killed holder was free.
    pub(super) freed: Option<Duration>,
    /// The longest time in which no small write succeeded.
    pub(super) pause: Duration,
    pub(super) large_writes: usize,
}

pub(super) const HEADINGS: [&str; 7] = [
    "network",
    "system",
    "elections",
    "stopped holders",
    "dead holder's lock is free after, s",
    "longest pause of small writes, s",
    "large writes",
];

impl Outcome {
    /// The yardstick of a run without ZooKeeper. That rounds a session's 10 s up to its tick of 2 s.
    pub(super) const UNDISTURBED: Self = Self {
        elections: 0,
        stopped: 0,
        freed: Some(Duration::from_secs(12)),
        pause: Duration::ZERO,
        large_writes: 0,
    };

    /// Returns each way in which this is worse than `other`. A slow network may cost speed, so writes
    /// do not count.
    pub(super) fn faults_beside(&self, other: &Self) -> Vec<&'static str> {
        let keeps_lock = other.freed.is_some_and(|yardstick| {
            let limit = yardstick.mul_f64(MUCH_LONGER);
            self.freed.is_none_or(|time| time > limit)
        });
        let faults = [
            (self.elections > other.elections, "holds more elections"),
            (self.stopped > other.stopped, "stops more holders"),
            (keeps_lock, "keeps a dead holder's lock much longer"),
        ];
        let found = faults.into_iter().filter(|(is_found, _)| *is_found);
        found.map(|(_, fault)| fault).collect()
    }
}

/// Returns the line of the table for the rounds of one system.
pub(super) fn cells(rounds: &[Outcome], row: Row, system: Contender) -> Vec<String> {
    let seconds = |time: Duration| match time {
        Duration::MAX => format!("over {}", TIME_MAX.as_secs()),
        _ => format!("{:.1}", time.as_secs_f64()),
    };
    let stopped = median(rounds, |one| one.stopped, |count| count.to_string());
    vec![
        name(&row),
        name(&system),
        median(rounds, |one| one.elections, |count| count.to_string()),
        format!("{stopped} of {HOLDERS}"),
        median(rounds, |one| one.freed.unwrap_or(Duration::MAX), seconds),
        median(rounds, |one| one.pause, seconds),
        match row.bulk().writers {
            0 => "–".to_owned(),
            _ => median(rounds, |one| one.large_writes, |count| count.to_string()),
        },
    ]
}

/// Returns the median of a figure, with its range. There must be a round.
fn median<T: Ord + Copy>(
    rounds: &[Outcome],
    figure: impl Fn(&Outcome) -> T,
    show: impl Fn(T) -> String,
) -> String {
    let mut values: Vec<_> = rounds.iter().map(figure).collect();
    values.sort_unstable();
    let last = values.len() - 1;
    let [lowest, median, highest] = [0, last / 2, last].map(|at| show(values[at]));
    if lowest == highest {
        return median;
    }
    format!("{median} ({lowest}–{highest})")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(elections: u64, stopped: u64, freed_seconds: Option<u64>) -> Outcome {
        Outcome {
            elections,
            stopped,
            freed: freed_seconds.map(Duration::from_secs),
            ..Outcome::UNDISTURBED
        }
    }

    #[test]
    fn a_line_has_the_median_and_the_range_of_each_figure() {
        let rounds = [
            outcome(0, 0, None),
            outcome(2, 0, Some(10)),
            outcome(0, 0, Some(11)),
        ];
        let line = cells(&rounds, Row::Regions, Contender::Folkmoot);
        assert_eq!(
            line[2..].join(" | "),
            "0 (0–2) | 0 of 6 | 11.0 (10.0–over 45) | 0.0 | –"
        );
    }

    #[test]
    fn a_row_of_networks_fails_only_by_a_worse_figure() {
        let other = outcome(1, 2, Some(10));
        let faults = |own: Outcome| own.faults_beside(&other);
        assert!(faults(outcome(1, 2, Some(15))).is_empty());
        assert_eq!(faults(outcome(2, 0, Some(9))), ["holds more elections"]);
        assert_eq!(faults(outcome(0, 3, Some(9))), ["stops more holders"]);
        for freed in [Some(16), None] {
            let keeps_lock = ["keeps a dead holder's lock much longer"];
            assert_eq!(faults(outcome(0, 0, freed)), keeps_lock);
        }
        let stuck = outcome(0, 0, None);
        assert!(stuck.faults_beside(&stuck).is_empty());
    }
}
