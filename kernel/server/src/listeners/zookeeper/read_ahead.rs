//! The search for pings behind requests that the listener does not accept yet.
//!
//! Writes can wait long for a rate or a slow disk. Without its pings, the client would lose first its
//! connection and then its session. If the pings are too far behind to be read, the gateway learns that the
//! client is held back.

use std::future::ready;
use std::io;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use folkmoot_core::execution::StreamId;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Instant, sleep_until};

use super::{Connection, PING, READ_BYTES, Shared, WAITING_BYTES_MAX};
use crate::clock;

/// The time between two searches.
const PAUSE: Duration = Duration::from_millis(250);
/// Maximum bytes that are read ahead, while the server's buffers have room.
const AHEAD_BYTES_MAX: usize = 1024 * 1024;
/// The most pings that one search passes on. They have no permit, so a flood of them must wait.
const PINGS_MAX: usize = 16;

pub(super) struct ReadAhead<'a> {
    shared: &'a Shared,
    id: StreamId,
    connection: &'a Connection,
    /// The bytes that follow the listener's buffer. They enter it in the usual parts, each with a permit.
    ahead: BytesMut,
    next_search: Instant,
}

impl<'a> ReadAhead<'a> {
    pub(super) fn new(shared: &'a Shared, id: StreamId, connection: &'a Connection) -> Self {
        Self {
            shared,
            id,
            connection,
            ahead: BytesMut::new(),
            next_search: Instant::now() + PAUSE,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.ahead.len()
    }

    /// Appends about `wanted` further bytes of the connection to `buffer`, and returns their number.
    pub(super) async fn read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        buffer: &mut BytesMut,
        wanted: usize,
    ) -> io::Result<usize> {
        if self.ahead.is_empty() {
            // An empty buffer would keep its memory.
            self.ahead = BytesMut::new();
            buffer.reserve(wanted);
            return stream.read_buf(buffer).await;
        }
        let length = wanted.min(self.ahead.len());
        buffer.extend_from_slice(&self.ahead.split_to(length));
        Ok(length)
    }

    /// Passes the pings in and behind `buffer` to the gateway. It never returns, and is safe to cancel.
    pub(super) async fn pass_pings(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        buffer: &mut BytesMut,
    ) {
        loop {
            sleep_until(self.next_search).await;
            self.next_search = Instant::now() + PAUSE;
            if self.can_answer() {
                let is_full = self.read_available(stream).await;
                self.search(buffer, is_full);
            }
        }
    }

    /// Returns whether a reply would reach the client soon. It must first read large replies.
    fn can_answer(&self) -> bool {
        let state = self.shared.state();
        self.connection.unread.bytes() <= WAITING_BYTES_MAX
            && state.gateway.answers_pings(self.id)
            && !state.gateway.has_large_reads(self.id)
    }

    /// Reads without waiting, and returns whether no further byte fits. [`ReadAhead::read`] finds the end of
    /// the stream again.
    async fn read_available(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> bool {
        let buffers = &self.shared.services.buffers;
        let spare = (buffers.bytes_max() / 4).saturating_sub(buffers.bytes());
        let bytes_max = (self.ahead.len() + spare).clamp(READ_BYTES.0, AHEAD_BYTES_MAX);
        let room = bytes_max.saturating_sub(self.ahead.len());
        let mut limited = AsyncReadExt::take(stream, room as u64);
        loop {
            let length = tokio::select! {
                biased;
                read = limited.read_buf(&mut self.ahead) => read.unwrap_or(0),
                () = ready(()) => 0,
            };
            if length == 0 {
                return limited.limit() == 0;
            }
        }
    }

    fn search(&mut self, buffer: &mut BytesMut, is_full: bool) {
        let pings = take_pings(buffer, &mut self.ahead);
        let unfinished = &self.connection.unfinished;
        unfinished.resize(unfinished.bytes(), buffer.len() + self.ahead.len());
        let [_, _, _, _, frame @ ..] = PING;
        let (shared, now) = (self.shared, clock::tick());
        let mut state = shared.state();
        for _ in 0..pings {
            state
                .gateway
                .received(now, self.id, &frame, || shared.password());
        }
        if is_full {
            state.gateway.held_back(now, self.id);
        }
        shared.carry_out(&mut state);
    }
}

/// Removes pings from the frames that begin in `first` and continue in `second`. Returns their number.
fn take_pings(first: &mut BytesMut, second: &mut BytesMut) -> usize {
    let pings = find_pings(first, second);
    if !pings.is_empty() {
        *second = without(second, first.len(), &pings);
        *first = without(first, 0, &pings);
    }
    pings.len()
}

/// Returns the offsets of the first pings.
fn find_pings(first: &[u8], second: &[u8]) -> Vec<usize> {
    let (mut pings, mut offset) = (Vec::new(), 0_usize);
    while pings.len() < PINGS_MAX && offset.saturating_add(PING.len()) <= first.len() + second.len()
    {
        let (mut rest, mut head) = (Buf::chain(first, second), [0_u8; PING.len()]);
        rest.advance(offset);
        rest.copy_to_slice(&mut head);
        if head == PING {
            pings.push(offset);
        }
        offset = (offset + 4).saturating_add(head.as_slice().get_u32() as usize);
    }
    pings
}

/// Copies the part that begins at the offset `start`, except the bytes of the pings.
fn without(part: &[u8], start: usize, pings: &[usize]) -> BytesMut {
    let within = |offset: usize| offset.saturating_sub(start).min(part.len());
    let (mut kept, mut from) = (BytesMut::with_capacity(part.len()), 0_usize);
    for &ping in pings {
        kept.extend_from_slice(part.get(from..within(ping)).unwrap_or_default());
        from = within(ping + PING.len());
    }
    kept.extend_from_slice(part.get(from..).unwrap_or_default());
    kept
}

#[cfg(test)]
mod tests {
    use super::{BytesMut, PING, PINGS_MAX, take_pings};

    #[test]
    fn only_whole_pings_are_taken_wherever_the_parts_meet() {
        // The content of this request looks like a ping.
        let request = [&[0_u8, 0, 0, 12][..], &PING[..]].concat();
        let all = [
            &PING[..],
            &request[..],
            &PING[..],
            &request[..],
            &PING[..11],
        ]
        .concat();
        let expected = [&request[..], &request[..], &PING[..11]].concat();
        for middle in 0..=all.len() {
            let mut first = BytesMut::from(&all[..]);
            let mut second = first.split_off(middle);
            assert_eq!(take_pings(&mut first, &mut second), 2);
            assert_eq!([&first[..], &second[..]].concat(), expected);
        }
    }

    #[test]
    fn a_flood_of_pings_takes_several_searches() {
        let mut flood = BytesMut::from(&PING.repeat(PINGS_MAX + 1)[..]);
        for expected in [PINGS_MAX, 1, 0] {
            assert_eq!(take_pings(&mut flood, &mut BytesMut::new()), expected);
        }
    }
}
