//! The faults of a slow world, and the time that a write may take with them.

use super::{FAULTS_MS, STEP_MS};
use crate::dice::Dice;
use crate::disk::Delay;
use crate::links::Link;

/// The default limit of a value.
pub(super) const LARGE_BYTES: usize = 1 << 20;
/// The large values that a returning server has missed. The log no longer has the first ones.
pub(super) const MISSED_VALUES: usize = 12;
/// The clients that write large values again and again.
pub(super) const LARGE_WRITERS: usize = 2;

/// The writes of values of the largest size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LargeValues {
    #[default]
    Never,
    Once,
    Repeated,
}

/// The faults of a world. The servers count from the first leader.
#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) disks: Vec<Option<Delay>>,
    /// Without any, the size of a message delays nothing.
    pub(crate) links: Vec<Link>,
    pub(crate) large_values: LargeValues,
    /// The time of the first one.
    pub(crate) large_from_ms: u64,
    /// The follower that has missed large values, and starts again when the faults begin.
    pub(crate) returning: Option<usize>,
    /// Whether the disks count from each new leader.
    pub(crate) follows_lead: bool,
    /// The server that dies after 5 s.
    pub(crate) dead: Option<usize>,
    /// The servers that are paused again and again.
    pub(crate) paused: Vec<usize>,
    /// The length of each pause, and of the time between two.
    pub(crate) pause_ms: (u64, u64),
    pub(crate) transfer_every_ms: Option<u64>,
    /// Whether the writers rest.
    pub(crate) is_idle: bool,
}

impl Plan {
    pub(crate) fn draw_disks(seed: u64) -> Self {
        let mut dice = Dice::new(seed, "slow disks");
        let draw = |dice: &mut Dice| {
            let millis = dice.one_of(&[10, 40, 120, 300, 700, 1_000, 2_000, 3_000, 5_000]);
            Delay::spikes(millis, dice.one_of(&[10, 100, 1000, 1000]))
        };
        let (voters, share) = (dice.one_of(&[3, 3, 5]), dice.one_of(&[400, 700, 1000]));
        let common = dice.chance(500).then(|| draw(&mut dice));
        let disk = |_| {
            dice.chance(share)
                .then(|| common.unwrap_or_else(|| draw(&mut dice)))
        };
        Self {
            seed,
            disks: (0..voters).map(disk).collect(),
            dead: dice.chance(400).then(|| dice.below(voters) as usize),
            is_idle: dice.chance(150),
            ..Self::default()
        }
    }

    pub(crate) fn draw_links(seed: u64) -> Self {
        let mut dice = Dice::new(seed, "slow links");
        let voters = dice.one_of(&[3, 3, 5]);
        let common = dice.chance(600).then(|| Link::draw(&mut dice));
        let link = |_| common.unwrap_or_else(|| Link::draw(&mut dice));
        let links = (0..voters).map(link).collect();
        let dead = dice.chance(300).then(|| dice.below(voters) as usize);
        let returning = dice.between(1, voters - 1) as usize;
        let shares_pauses = dice.chance(250);
        Self {
            seed,
            disks: vec![None; voters as usize],
            links,
            large_values: dice.one_of(&[
                LargeValues::Never,
                LargeValues::Once,
                LargeValues::Repeated,
            ]),
            returning: (dice.chance(350) && dead != Some(returning)).then_some(returning),
            large_from_ms: 8_000,
            dead,
            paused: (0..voters as usize).filter(|_| shares_pauses).collect(),
            pause_ms: dice.one_of(&[(700, 4_000), (1_500, 6_000), (600, 1_000)]),
            ..Self::default()
        }
    }

    /// Returns the longest time for a write, on the links and on any disk that does not hang.
    pub(super) fn write_ms(&self) -> u64 {
        let longest = self.disks.iter().flatten().map(|it| it.millis.1);
        let disk_ms = longest
            .filter(|millis| *millis < FAULTS_MS)
            .fold(STEP_MS, u64::max);
        let large_values = match self.large_values {
            LargeValues::Never => 0,
            LargeValues::Once | LargeValues::Repeated => 1,
        };
        // Beside a dead server, commits can need the returning one.
        let is_catch_up_needed = self.returning.is_some() && self.dead.is_some();
        let missed = if is_catch_up_needed { MISSED_VALUES } else { 0 };
        disk_ms + self.transfer_ms((large_values + missed) * LARGE_BYTES)
    }

    /// Returns the time in which the slowest links carry so many bytes to all followers.
    pub(super) fn transfer_ms(&self, bytes: usize) -> u64 {
        let worst = |of: fn(&Link) -> u64| self.links.iter().map(of).max().unwrap_or(0);
        let Some(megabits) = self.links.iter().map(|it| it.megabits).min() else {
            return 0;
        };
        let followers = self.links.len() as u64 - 1;
        let round_trip_ms = worst(|it| it.round_trip_ms + 2 * it.crowded_ms);
        let by_rate_ms = bytes as u64 * 8 * followers / (megabits * 1000);
        // With random loss, a window has about the inverse of its square root in packets.
        let by_loss_ms = match worst(|it| it.loss) {
            0 => 0,
            loss => bytes as u64 / 1_400 * (round_trip_ms + STEP_MS) / (1000 / loss).isqrt(),
        };
        2 * round_trip_ms + by_rate_ms.max(by_loss_ms)
    }
}
