//! The recent times of this server's writes to its log, and of the stalls of its execution.

use std::collections::VecDeque;

use folkmoot_proto::Tick;

use super::SlowDisk;

/// The number of writes that the mean covers, and how many of them can be spikes.
const WINDOW: usize = 32;
const SPIKES: usize = 3;
/// A longer stall is a hang. Its end gives no reason to wait for the next one.
const SPIKE_MS_MAX: u64 = 8_000;
/// A disk is slow for the operator if so many writes take longer than this, and one in a hundred does.
const SLOW_MIN: u64 = 10;
const SLOW_MS: u64 = 100;

#[derive(Clone, Copy, Debug, Default)]
struct Minute {
    writes: u64,
    slow: u64,
    spike_ms: u64,
}

#[derive(Debug)]
pub(super) struct Writes {
    /// The newest last.
    recent_ms: VecDeque<u64>,
    written_at: Tick,
    /// The present one first.
    minutes: [Minute; 6],
    minute_began: Tick,
}

impl Writes {
    pub(super) fn new(now: Tick) -> Self {
        Self {
            recent_ms: VecDeque::from([0; WINDOW]),
            minutes: Default::default(),
            minute_began: now,
            written_at: now,
        }
    }

    pub(super) fn advance(&mut self, now: Tick) {
        if now.millis_since(self.minute_began) >= 60_000 {
            self.minutes.rotate_right(1);
            (self.minutes[0], self.minute_began) = (Minute::default(), now);
        }
    }

    pub(super) fn add(&mut self, millis: u64, ended: Tick) {
        self.written_at = ended;
        self.recent_ms.pop_front();
        self.recent_ms.push_back(millis);
        self.minutes[0].writes += 1;
        self.minutes[0].slow += u64::from(millis > SLOW_MS);
        self.add_stall(millis);
    }

    pub(super) fn add_stall(&mut self, millis: u64) {
        if millis <= SPIKE_MS_MAX {
            self.minutes[0].spike_ms = self.minutes[0].spike_ms.max(millis);
        }
    }

    /// Returns the time of the last write. A leader that hangs causes no further one, so a write counts only
    /// for as long again as it has taken, unless the previous one was slow too.
    pub(super) fn last_ms(&self, now: Tick) -> u64 {
        let [previous, last] =
            [2, 1].map(|back| self.recent_ms.get(WINDOW - back).copied().unwrap_or(0));
        match now.millis_since(self.written_at) <= last.min(SPIKE_MS_MAX) {
            true => last,
            false => last.min(previous).min(SPIKE_MS_MAX),
        }
    }

    pub(super) fn mean_ms(&self) -> u64 {
        self.recent_ms.iter().sum::<u64>() / WINDOW as u64
    }

    /// Returns the mean without the slowest few.
    pub(super) fn usual_ms(&self) -> u64 {
        let mut sorted = Vec::from(self.recent_ms.clone());
        sorted.sort_unstable();
        sorted.iter().take(WINDOW - SPIKES).sum::<u64>() / (WINDOW - SPIKES) as u64
    }

    /// Returns the longest stall that has ended in this minute or the previous one.
    pub(super) fn spike_ms(&self) -> u64 {
        self.minutes[0].spike_ms.max(self.minutes[1].spike_ms)
    }

    pub(super) fn slow_disk(&self) -> Option<SlowDisk> {
        let sum = |count: fn(&Minute) -> u64| self.minutes[1..].iter().map(count).sum::<u64>();
        let (slow, all) = (sum(|it| it.slow), sum(|it| it.writes));
        (slow >= SLOW_MIN && 100 * slow > all).then_some(SlowDisk { slow, all })
    }
}
