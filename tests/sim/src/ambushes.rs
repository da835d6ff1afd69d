//! Faults at the moments at which consensus is most vulnerable. These last for milliseconds, so that
//! faults at random times rarely meet them.

use folkmoot_proto::ServerId;

use crate::dice::Dice;
use crate::disk::CrashKind;
use crate::faults::{Fault, Shape};
use crate::time::Moment;

/// How many of a thousand worlds have ambushes.
const AMBUSHED_WORLDS: u64 = 600;

/// A moment for an ambush.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Opening {
    /// A follower has committed an entry before this leader (rule R48).
    EarlyCommit { leader: ServerId },
    /// This leader has appended an entry with servers, which no other server has yet (rule R45).
    ServersAppended { leader: ServerId },
    /// This server has truncated an entry with servers.
    ServersTruncated(ServerId),
}

#[derive(Debug)]
pub(crate) struct Ambushes {
    dice: Dice,
    is_on: bool,
    /// Early commits are frequent, so that only the first one after this time is used.
    next_early_commit: Moment,
}

impl Ambushes {
    pub(crate) fn new(seed: u64) -> Self {
        let mut dice = Dice::new(seed, "ambushes");
        Self {
            is_on: dice.chance(AMBUSHED_WORLDS),
            next_early_commit: Moment::START,
            dice,
        }
    }

    /// Returns the faults for an opening and their ends, each with its delay in microseconds.
    pub(crate) fn draw(&mut self, now: Moment, opening: Opening) -> Vec<(u64, Fault)> {
        match opening {
            _ if !self.is_on => Vec::new(),
            Opening::EarlyCommit { .. } if now < self.next_early_commit => Vec::new(),
            Opening::EarlyCommit { leader } => {
                self.next_early_commit = now.plus_millis(self.dice.between(500, 6_000));
                let mut faults = self.after_early_commit(leader);
                faults.push((0, Fault::ReadEverywhere));
                faults
            }
            Opening::ServersAppended { leader } => {
                let mut faults = self.during_change(leader);
                let reads = [0, 2_000, 10_000, 40_000];
                faults.extend(reads.map(|after| (after, Fault::ReadEverywhere)));
                faults
            }
            Opening::ServersTruncated(server) => self.crash(server, 200_000),
        }
    }

    fn after_early_commit(&mut self, leader: ServerId) -> Vec<(u64, Fault)> {
        match self.dice.below(6) {
            // The leader does not learn of the commit.
            0 | 1 => self.partition(Shape::Deaf(leader), 300_000),
            // The follower has the only copy.
            2 => {
                let mut faults = self.crash(leader, 0);
                faults.push((10_000, Fault::Wipe(leader)));
                faults
            }
            // The followers receive announcements of entries that never arrive.
            3 | 4 => {
                let mut faults = self.crash(leader, 200_000);
                faults.push((0, Fault::StallAppends(leader, 200_000)));
                faults
            }
            _ => Vec::new(),
        }
    }

    fn during_change(&mut self, leader: ServerId) -> Vec<(u64, Fault)> {
        match self.dice.below(6) {
            // The next leader continues the change.
            0 | 1 => self.crash(leader, 40_000),
            // The next leader undoes it.
            2 => self.partition(Shape::Isolate(leader), 3_000_000),
            _ => Vec::new(),
        }
    }

    /// Returns a crash within this many microseconds, and the next start.
    fn crash(&mut self, server: ServerId, within: u64) -> Vec<(u64, Fault)> {
        let at = self.dice.between(0, within);
        let start = at + self.dice.between(50_000, 1_500_000);
        let crash = Fault::Crash(server, CrashKind::Machine);
        vec![(at, crash), (start, Fault::Start(server))]
    }

    fn partition(&mut self, shape: Shape, longest: u64) -> Vec<(u64, Fault)> {
        let end = self.dice.between(longest / 4, longest);
        vec![(0, Fault::Partition(shape)), (end, Fault::Mend)]
    }
}
