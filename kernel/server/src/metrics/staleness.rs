//! Staleness: the age of the newest read barrier that this server has applied (rule R20).
//!
//! Comparing the applied entry with the committed one cannot replace it: a server that is cut off
//! would look current. A barrier writes nothing, and is the same as that of a linearizable read.

use std::collections::VecDeque;

use folkmoot_proto::peer::ReadContext;
use folkmoot_proto::{LogIndex, ServerId, Tick};

/// The time between two barriers, in milliseconds.
const ASK_EVERY_MS: u64 = 1000;
/// The same after a barrier that was lost, so that a server is ready soon after an election.
const ASK_AGAIN_MS: u64 = 100;
/// The barriers that wait for their entries. Beyond it, the newest one is replaced.
const WAITING_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Staleness {
    /// The id of the last barrier. Its `run` differs from that of execution's own barriers.
    last: ReadContext,
    /// The time of that barrier's request, until consensus has answered it.
    asked: Option<Tick>,
    due: Tick,
    /// The entry of each barrier and the time of its request, oldest first.
    waiting: VecDeque<(LogIndex, Tick)>,
    current_at: Option<Tick>,
}

impl Staleness {
    /// `run` is that of execution.
    pub(super) fn new(server: ServerId, run: u64) -> Self {
        Self {
            last: ReadContext {
                server,
                run: !run,
                sequence: 0,
            },
            asked: None,
            due: Tick::ZERO,
            waiting: VecDeque::new(),
            current_at: None,
        }
    }

    /// Returns a barrier to request, if one is due.
    pub(super) fn ask(&mut self, now: Tick) -> Option<ReadContext> {
        if self.asked.is_some() || now < self.due {
            return None;
        }
        (self.asked, self.due) = (Some(now), now.plus_millis(ASK_EVERY_MS));
        self.last.sequence += 1;
        Some(self.last)
    }

    /// Handles a barrier that holds at `index`, or was lost. Returns false if it is not its own.
    pub(super) fn answered(&mut self, context: ReadContext, index: Option<LogIndex>) -> bool {
        let Some(asked) = self.asked.take_if(|_| context == self.last) else {
            return false;
        };
        match index {
            Some(index) => {
                self.waiting.truncate(WAITING_MAX - 1);
                self.waiting.push_back((index, asked));
            }
            None => self.due = asked.plus_millis(ASK_AGAIN_MS),
        }
        true
    }

    /// Returns the last time at which the state with these entries was current.
    pub(super) fn current_at(&mut self, applied: LogIndex) -> Option<Tick> {
        while let Some(&(index, asked)) = self.waiting.front()
            && index <= applied
        {
            self.current_at = Some(asked);
            self.waiting.pop_front();
        }
        self.current_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(second: u64) -> Tick {
        Tick::ZERO.plus_millis(1000 * second)
    }

    #[test]
    fn a_barrier_counts_from_its_request_once_its_entry_is_applied() {
        let mut staleness = Staleness::new(ServerId(1), 7);
        for at in 1..=200 {
            let context = staleness.ask(second(at)).expect("due");
            assert!(staleness.answered(context, Some(LogIndex(10 * at))));
            assert_eq!(staleness.ask(second(at).plus_millis(999)), None);
        }
        assert_eq!(staleness.waiting.len(), WAITING_MAX);
        assert_eq!(staleness.current_at(LogIndex(9)), None);
        assert_eq!(staleness.current_at(LogIndex(29)), Some(second(2)));
        assert_eq!(staleness.current_at(LogIndex(2000)), Some(second(200)));
    }

    #[test]
    fn lost_barriers_and_those_of_clients_do_not_count() {
        let mut staleness = Staleness::new(ServerId(1), 7);
        let own = staleness.ask(second(1)).expect("due");
        assert!(!staleness.answered(ReadContext { run: 7, ..own }, Some(LogIndex(1))));
        assert_eq!(staleness.ask(second(9)), None, "one at a time");
        assert!(staleness.answered(own, None));
        assert_eq!(staleness.current_at(LogIndex(1)), None);
        assert!(staleness.ask(second(9)).is_some_and(|next| next != own));
    }
}
