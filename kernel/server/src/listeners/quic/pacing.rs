//! Sends events to a few streams in each turn of the loop of clients.
//!
//! Tasks run in the order in which they were woken. With all watchers of a change woken at once,
//! replies and heartbeats would wait for thousands of packets.

use std::collections::VecDeque;

use crate::transport::stream::Outgoing;

/// Their packets take about as long as a write.
const STREAMS_PER_TURN: usize = 24;

/// The streams whose writers are yet to be woken.
#[derive(Debug, Default)]
pub(super) struct Pacing(VecDeque<Outgoing>);

impl Pacing {
    /// Adds frames to a stream, and returns the bytes that wait there. A reply leaves at once, with
    /// all that is before it.
    pub(super) fn push(&mut self, stream: &Outgoing, frames: &[u8], has_reply: bool) -> usize {
        let waiting = stream.push_quietly(frames);
        if has_reply {
            stream.wake();
        } else if waiting == frames.len() {
            self.0.push_back(stream.clone());
        }
        waiting
    }

    /// Wakes the next writers. Returns whether others are left.
    pub(super) fn turn(&mut self) -> bool {
        let next = self.0.drain(..STREAMS_PER_TURN.min(self.0.len()));
        next.for_each(|stream| stream.wake());
        !self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_reply_overtakes_the_events_of_other_streams_and_no_event_is_left() {
        const LAST: usize = STREAMS_PER_TURN + 1;
        let streams: Vec<_> = (0..=LAST).map(|_| Outgoing::default()).collect();
        let written = RefCell::new(Vec::new());
        let write = async |(number, stream): (usize, &Outgoing)| {
            let record = |bytes| written.borrow_mut().push((number, bytes));
            stream.write_to(&mut Vec::new(), record).await
        };
        let writers = streams.iter().enumerate();
        let mut writers: Vec<_> = writers.map(|of| Box::pin(write(of))).collect();
        let mut run = || {
            for writer in &mut writers {
                let _ = writer
                    .as_mut()
                    .poll(&mut Context::from_waker(Waker::noop()));
            }
            written.take()
        };
        assert_eq!(run(), []);
        let mut pacing = Pacing::default();
        for stream in streams.iter().chain(&streams) {
            pacing.push(stream, b"e", false);
        }
        pacing.push(&streams[LAST], b"r", true);
        assert_eq!(run(), [(LAST, 3)]);
        assert!(pacing.turn());
        assert_eq!(run().len(), STREAMS_PER_TURN);
        assert!(!pacing.turn());
        assert_eq!(run(), [(LAST - 1, 2)]);
    }
}
