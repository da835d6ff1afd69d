//! Clients take turns at large reads, so that the replies neither fill the server's memory nor keep
//! execution from its other work.
//!
//! The size of a reply is unknown until it is read. So each read is first tried with a low limit. If
//! the kernel refuses it, the client waits for a turn, in which the read has no limit.

use std::collections::VecDeque;

use folkmoot_core::execution::StreamId;
use folkmoot_proto::Tick;

/// The expected size of the replies that execution copies at a time. No turn begins beyond it.
pub(crate) const READING_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The size of the replies that are being written to clients. No turn begins beyond it.
const WRITING_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The turn of one client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Turn {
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
pub(crate) struct Turns {
    queue: VecDeque<StreamId>,
    reading_bytes: usize,
    writing_bytes: usize,
}

impl Turns {
    /// Changes the turn of a client.
    pub(crate) fn change(&mut self, client: StreamId, turn: &mut Turn, to: Turn) {
        match core::mem::replace(turn, to) {
            Turn::None | Turn::Wanted => {}
            Turn::Reading { bytes } => self.reading_bytes -= bytes,
            Turn::Writing { bytes, .. } => self.writing_bytes -= bytes,
        }
        match to {
            Turn::None => {}
            Turn::Wanted => self.queue.push_back(client),
            Turn::Reading { bytes } => self.reading_bytes += bytes,
            Turn::Writing { bytes, .. } => self.writing_bytes += bytes,
        }
    }

    /// Returns the next client in the queue, if there is room for its turn. It can have left.
    pub(crate) fn next(&mut self, reply_bytes_max: usize) -> Option<StreamId> {
        let has_room = self.reading_bytes < READING_BYTES_MAX
            && self.writing_bytes < WRITING_BYTES_MAX.min(reply_bytes_max);
        self.queue.pop_front_if(|_| has_room)
    }
}
