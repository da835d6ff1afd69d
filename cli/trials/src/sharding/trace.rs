//! The load of each key over time.

use core::f64::consts::TAU;

use folkmoot_sdk::rebalancer::mix;

use super::controller::REPORT_S;
use crate::detection::dice::Dice;
use crate::rebalancing::Options;

const KEYS: usize = 50_000;
/// The mean number of requests per second and member.
const RATE: f64 = 1_000.0;
/// The exponent of Zipf's law. The first key gets 5 % of the requests.
const ZIPF: f64 = 0.9;
/// The time in seconds for which a hot spot stays.
const STAY_S: u64 = 180;
/// The time in seconds from which the load does not change. It is also the length of a day.
const CHANGES_S: u64 = 4 * STAY_S;
/// The steady phase begins here, after some time to settle.
pub(super) const STEADY_S: u64 = CHANGES_S + STAY_S;
pub(super) const END_S: u64 = STEADY_S + 300;

/// The time in seconds between two members that join in turn.
const JOIN_S: u64 = 5;
/// The number of sequential keys that are hot at the same time, and the seconds for which each one is.
const NEWEST: u64 = 10;
const NEW_S: u64 = 2;

/// The kind of a trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// The popularity of keys follows Zipf's law.
    Zipf,
    /// The same, but other keys become popular from time to time.
    ShiftingZipf,
    /// A five-hundredth of the hashes has 40 % of the load, and jumps from time to time.
    MovingSpot,
    /// Three regions of different size have their own popular keys, and their peaks at different times.
    DailyWave,
    /// One key has a quarter of the load.
    HotKey,
    /// The load is even, each range has two replicas, and the members join in turn.
    Joins,
    /// The newest keys have 40 % of the load, also in the steady phase. The rest is even.
    SequentialKeys,
}

/// The traces, by name.
pub const TRACES: [(&str, Shape); 7] = [
    ("zipf", Shape::Zipf),
    ("shifting-zipf", Shape::ShiftingZipf),
    ("moving-spot", Shape::MovingSpot),
    ("daily-wave", Shape::DailyWave),
    ("hot-key", Shape::HotKey),
    ("joins", Shape::Joins),
    ("sequential-keys", Shape::SequentialKeys),
];

/// A group, and the requests for its keys.
#[derive(Debug)]
pub struct Trace {
    pub name: &'static str,
    shape: Shape,
    pub(super) members: usize,
    pub(super) partitions: usize,
    pub(super) seed: u64,
    /// The hashes of the keys, in ascending order.
    pub(super) hashes: Vec<u64>,
    /// Each key's part of the requests under Zipf's law.
    popularity: Vec<f64>,
}

impl Trace {
    #[must_use]
    pub fn new((name, shape): (&'static str, Shape), options: &Options) -> Self {
        let key = |rank: usize| (mix(options.seed, rank as u64), (rank as f64).powf(-ZIPF));
        let mut keys = Vec::from_iter((1..=KEYS).map(key));
        keys.sort_unstable_by_key(|(hash, _)| *hash);
        let sum: f64 = keys.iter().map(|(_, weight)| weight).sum();
        let (hashes, popularity) = keys
            .into_iter()
            .map(|(hash, weight)| (hash, weight / sum))
            .unzip();
        Self {
            name,
            shape,
            members: options.members,
            partitions: options.partitions,
            seed: options.seed,
            hashes,
            popularity,
        }
    }

    pub(super) fn replicas(&self) -> u32 {
        if self.shape == Shape::Joins { 2 } else { 1 }
    }

    /// Returns the number of members that have joined. A large group is complete long before the steady phase.
    pub(super) fn members_at(&self, at_s: u64) -> usize {
        let joined = (at_s / JOIN_S).max(at_s * self.members as u64 / STAY_S);
        match self.shape {
            Shape::Joins => self.members.min(1 + joined as usize),
            _ => self.members,
        }
    }

    /// Returns the expected requests per second for each key, during one report.
    pub(super) fn rates(&self, at_s: u64) -> Vec<f64> {
        const SPOT: usize = KEYS / 500;
        let newest = at_s * NEWEST / NEW_S..(at_s + REPORT_S) * NEWEST / NEW_S;
        let at_s = at_s.min(CHANGES_S);
        let place = |draw: u64| Dice::new(self.seed, draw + 1).below((KEYS - SPOT) as u64) as usize;
        let mut rates = vec![0.0; KEYS];
        let total = RATE * self.members as f64;
        let mut add_zipf = |shift: usize, part: f64| {
            for (rate, popularity) in rates
                .iter_mut()
                .zip(self.popularity.iter().cycle().skip(shift))
            {
                *rate += total * part * popularity;
            }
        };
        let (spot, keys, part) = match self.shape {
            Shape::MovingSpot => (place(at_s / STAY_S), SPOT, 0.4),
            Shape::HotKey => (place(0), 1, 0.25),
            _ => (0, 0, 0.0),
        };
        match self.shape {
            Shape::Zipf | Shape::MovingSpot | Shape::HotKey => add_zipf(0, 1.0 - part),
            Shape::ShiftingZipf => add_zipf(place(at_s / STAY_S), 1.0),
            Shape::Joins => rates.fill(total / KEYS as f64),
            Shape::SequentialKeys => {
                rates.fill(0.6 * total / KEYS as f64);
                let each = 0.4 * total / (newest.end - newest.start) as f64;
                for number in newest {
                    if let Some(rate) =
                        rates.get_mut((mix(self.seed, number) % KEYS as u64) as usize)
                    {
                        *rate += each;
                    }
                }
            }
            Shape::DailyWave => {
                for (region, size) in [(0, 0.6), (1, 0.25), (2, 0.15)] {
                    let hour = at_s as f64 / CHANGES_S as f64 + region as f64 / 3.0;
                    add_zipf(place(region), size * (1.0 + 0.9 * (TAU * hour).sin()));
                }
            }
        }
        for rate in rates.iter_mut().skip(spot).take(keys) {
            *rate += total * part / keys as f64;
        }
        rates
    }
}
