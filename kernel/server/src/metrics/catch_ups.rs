//! Whether the catch-ups of a map make progress (rule R88).
//!
//! After a restart, a member's replicas can wait for hours for their turns, and nothing is wrong. The
//! leader blames a member whose copies are late, but no deadline applies to a replica that gets no turn.

use std::collections::BTreeMap;

use folkmoot_proto::LogTime;
use folkmoot_proto::partition::{MapConfig, MemberIndex};

/// The outdated replicas of each live member, whether they copy or wait.
pub(super) type Backlog = BTreeMap<MemberIndex, u64>;

/// The prepare timeouts in which a healthy queue completes a copy. Copies that time out beside each other
/// begin again, one at a time.
const TIMEOUTS_PER_COPY: u64 = 2;

/// The backlog of a map at the last count.
#[derive(Debug)]
pub(super) struct Progress {
    backlog: Backlog,
    /// When the backlog of a member last shrank, or the map's began.
    advanced: LogTime,
}

impl Progress {
    /// Compares a count with the one `before`. Returns none if no replica is outdated.
    pub(super) fn after(before: Option<&Self>, backlog: Backlog, now: LogTime) -> Option<Self> {
        // Members share the slots of the map, so one can wait long while the others advance.
        let has_shrunk = |(member, count): (&MemberIndex, &u64)| backlog.get(member) < Some(count);
        let unmoved = before.filter(|it| !it.backlog.iter().any(has_shrunk));
        let advanced = unmoved.map_or(now, |it| it.advanced);
        (!backlog.is_empty()).then_some(Self { backlog, advanced })
    }

    pub(super) fn is_stalled(&self, config: &MapConfig, now: LogTime) -> bool {
        now.millis_since(self.advanced) > TIMEOUTS_PER_COPY * config.prepare_timeout_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the queue is stalled at each count, with one count in each prepare timeout.
    fn stalls<const N: usize>(counts: [[u64; 2]; N]) -> [bool; N] {
        let (config, mut progress, mut now) = (MapConfig::default(), None, LogTime(0));
        counts.map(|counts| {
            now = now.plus_millis(config.prepare_timeout_ms);
            let backlog = (0..).map(MemberIndex).zip(counts).filter(|it| it.1 > 0);
            progress = Progress::after(progress.as_ref(), backlog.collect(), now);
            progress
                .as_ref()
                .is_some_and(|it| it.is_stalled(&config, now))
        })
    }

    #[test]
    fn a_queue_is_healthy_while_any_member_advances() {
        let counts = [
            [9, 2],
            [9, 2],
            [9, 1],
            [50, 1],
            [50, 1],
            [50, 0],
            [50, 0],
            [49, 0],
        ];
        assert_eq!(stalls(counts), [false; 8]);
    }

    #[test]
    fn a_queue_that_only_grows_stalls_until_it_advances() {
        let counts = [[9, 0], [9, 0], [9, 1], [10, 1], [9, 1]];
        assert_eq!(stalls(counts), [false, false, false, true, false]);
    }
}
