//! Clients take turns at large reads, so that the replies neither fill the server's memory nor keep
//! execution from its other work.
//!
//! The size of a reply is unknown until it is read. So each read is first tried with a low limit. If
//! the kernel refuses it, the client waits for a turn, in which the read has no limit.

use folkmoot_core::execution::StreamId;
use folkmoot_core::fairness::FairQueue;
use folkmoot_proto::Tick;
use folkmoot_proto::access::Team;

/// The expected size of the replies that execution copies at a time. No turn begins beyond it.
pub(crate) const READING_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The size of the replies that are being written to clients. No turn begins beyond it.
const WRITING_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The phase of one client's turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReadPhase {
    #[default]
    None,
    /// The client is in the queue.
    Wanted,
    /// The kernel has the client's reads, whose replies are expected to have this size.
    Reading { bytes: usize },
    /// The replies are being written. After `until`, they count only towards the server's budget for
    /// buffers, so that a client that reads nothing does not keep others waiting.
    Writing { bytes: usize, until: Tick },
}

/// The turns of all clients.
#[derive(Debug, Default)]
pub(crate) struct LargeReads {
    /// The waiting clients. Their teams take turns too (rule R55).
    queue: FairQueue<Option<Team>, StreamId>,
    reading_bytes: usize,
    writing_bytes: usize,
}

impl LargeReads {
    /// Changes the turn of a client.
    pub(crate) fn change(
        &mut self,
        client: StreamId,
        team: impl FnOnce() -> Option<Team>,
        turn: &mut ReadPhase,
        to: ReadPhase,
    ) {
        match core::mem::replace(turn, to) {
            ReadPhase::None | ReadPhase::Wanted => {}
            ReadPhase::Reading { bytes } => self.reading_bytes -= bytes,
            ReadPhase::Writing { bytes, .. } => self.writing_bytes -= bytes,
        }
        match to {
            ReadPhase::None => {}
            ReadPhase::Wanted => self.queue.push(team(), client),
            ReadPhase::Reading { bytes } => self.reading_bytes += bytes,
            ReadPhase::Writing { bytes, .. } => self.writing_bytes += bytes,
        }
    }

    /// Returns the next client in the queue, if there is room for its turn. It can have left.
    pub(crate) fn next(&mut self, reply_bytes_max: usize) -> Option<StreamId> {
        let has_room = self.reading_bytes < READING_BYTES_MAX
            && self.writing_bytes < WRITING_BYTES_MAX.min(reply_bytes_max);
        if has_room { self.queue.pop() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r55_teams_take_turns_at_large_reads() {
        let mut large_reads = LargeReads::default();
        for (id, team) in (1..).zip(["shop", "shop", "shop", "pay"]) {
            large_reads.change(
                StreamId(id),
                || Some(team.into()),
                &mut ReadPhase::None,
                ReadPhase::Wanted,
            );
        }
        let order = Vec::from_iter(std::iter::from_fn(|| large_reads.next(usize::MAX)));
        assert_eq!(order, [1, 4, 2, 3].map(StreamId));
    }
}
