//! Holds back frames of a stream that would overtake the events of a watch that has not caught up
//! (rule R28).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use folkmoot_proto::WatchId;
use folkmoot_proto::access::Team;
use folkmoot_proto::client::ServerFrame;
use folkmoot_proto::limits::Limits;

use super::WatcherKey;
use crate::execution::StreamId;
use crate::fairness::Pool;
use crate::mutation::{self, Mutation};
use crate::state::reply_bytes;

/// The approximate memory of a held frame, in addition to its texts and values.
const FRAME_BYTES: usize = 256;

/// The streams whose frames are held back. All frames of a stream are held back together, so that
/// they keep their order.
#[derive(Debug)]
pub(super) struct HeldFrames {
    streams: BTreeMap<StreamId, Hold>,
    bytes_max: usize,
    /// The charged bytes of all streams.
    bytes: Pool,
}

#[derive(Debug, Default)]
struct Hold {
    /// Whether the client has yet to register watches that it resumes.
    is_announced: bool,
    /// Watches that have not caught up.
    behind: BTreeSet<WatchId>,
    /// Whether an update of a partition map waits for its turn.
    awaits_map: bool,
    frames: VecDeque<ServerFrame>,
    bytes: usize,
    /// The bytes beyond `owed`, and the team that they are charged to. What is owed is never refused,
    /// so it could fill the shares of others.
    charged: usize,
    team: Option<Team>,
    /// The size of the replies and completions that the session was owed when it was attached.
    owed: usize,
}

impl HeldFrames {
    /// The limit covers everything that a session can be owed when it is attached: its
    /// unacknowledged replies and completions. A client that acknowledges only what it has received
    /// cannot exceed it.
    pub(super) fn new(limits: &Limits) -> Self {
        let owed = limits.session_replies_max as usize + limits.session_waits_max as usize;
        Self {
            streams: BTreeMap::new(),
            bytes: Pool::default(),
            bytes_max: 2 * limits.session_reply_bytes_max as usize + owed * FRAME_BYTES,
        }
    }

    pub(super) fn set_limits(&mut self, limits: &Limits) {
        self.bytes_max = Self::new(limits).bytes_max;
    }

    /// Holds back a stream whose client is about to register the watches that it resumes. `owed` is
    /// added to the limit, because completions can exceed the session's limit of bytes.
    pub(super) fn announce(&mut self, stream: StreamId, owed: usize) {
        let hold = self.streams.entry(stream).or_default();
        (hold.is_announced, hold.owed) = (true, owed);
    }

    /// Holds back the stream of a watch that is behind.
    pub(super) fn begin(&mut self, (stream, watch): WatcherKey) {
        self.streams.entry(stream).or_default().behind.insert(watch);
    }

    /// Returns whether the frames of a stream are held back.
    pub(super) fn has(&self, stream: StreamId) -> bool {
        self.streams.contains_key(&stream) && !mutation::is_on(Mutation::AnswersOvertakeWatches)
    }

    /// Returns the frame if it can be sent now, or `None` if it is held back.
    ///
    /// # Errors
    ///
    /// If more would be held back than a session can be owed, or than the team's share of
    /// `pool_bytes`.
    pub(super) fn hold(
        &mut self,
        stream: StreamId,
        frame: ServerFrame,
        (team, pool_bytes): (Option<&Team>, u64),
    ) -> Result<Option<ServerFrame>, BufferFull> {
        let Some(hold) = self.streams.get_mut(&stream) else {
            return Ok(Some(frame));
        };
        if mutation::is_on(Mutation::AnswersOvertakeWatches) {
            return Ok(Some(frame));
        }
        if hold.bytes == 0 {
            hold.team = team.cloned();
        }
        hold.bytes += frame_bytes(&frame);
        let team = hold.team.as_ref();
        let bytes = (hold.bytes - hold.charged).saturating_sub(hold.owed);
        hold.charged += bytes;
        self.bytes.add(team, bytes as u64);
        // A single session fits into the share, also on a small server.
        let pool_bytes = pool_bytes.max(2 * self.bytes_max as u64);
        let has_room = team.is_none() || self.bytes.room(team, pool_bytes) > 0;
        let beyond_owed = if has_room { self.bytes_max } else { 0 };
        if hold.bytes > beyond_owed.saturating_add(hold.owed) {
            return Err(BufferFull);
        }
        hold.frames.push_back(frame);
        Ok(None)
    }

    /// Called when the client has registered all watches that it resumes. Returns the frames to
    /// send now.
    pub(super) fn announced(&mut self, stream: StreamId) -> VecDeque<ServerFrame> {
        if let Some(hold) = self.streams.get_mut(&stream) {
            hold.is_announced = false;
        }
        self.release(stream)
    }

    /// Called when a watch has caught up or ended. Returns the frames to send now.
    pub(super) fn end(&mut self, (stream, watch): WatcherKey) -> VecDeque<ServerFrame> {
        if let Some(hold) = self.streams.get_mut(&stream) {
            hold.behind.remove(&watch);
        }
        self.release(stream)
    }

    /// Records whether a stream waits for a partition map. Returns the frames to send now.
    pub(super) fn await_map(&mut self, stream: StreamId, waits: bool) -> VecDeque<ServerFrame> {
        self.streams.entry(stream).or_default().awaits_map = waits;
        self.release(stream)
    }

    pub(super) fn forget(&mut self, stream: StreamId) {
        self.remove(stream);
    }

    fn remove(&mut self, stream: StreamId) -> Option<Hold> {
        let hold = self.streams.remove(&stream)?;
        self.bytes.remove(hold.team.as_ref(), hold.charged as u64);
        Some(hold)
    }

    /// Returns the watches of a stream that have not caught up.
    pub(super) fn behind(&self, stream: StreamId) -> Vec<WatchId> {
        let hold = self.streams.get(&stream);
        let behind = hold.map(|hold| hold.behind.iter().copied().collect());
        behind.unwrap_or_default()
    }

    fn release(&mut self, stream: StreamId) -> VecDeque<ServerFrame> {
        let is_over =
            |hold: &Hold| !hold.is_announced && !hold.awaits_map && hold.behind.is_empty();
        if self.streams.get(&stream).is_some_and(is_over)
            && let Some(hold) = self.remove(stream)
        {
            return hold.frames;
        }
        VecDeque::new()
    }
}

/// More frames would be held back than a session can be owed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::execution) struct BufferFull;

fn frame_bytes(frame: &ServerFrame) -> usize {
    let variable = match frame {
        ServerFrame::Reply { reply, .. } | ServerFrame::Completion { reply, .. } => {
            usize::try_from(reply_bytes(reply)).unwrap_or(usize::MAX)
        }
        _ => 0,
    };
    FRAME_BYTES.saturating_add(variable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r55_what_a_team_is_owed_takes_no_room_from_others() {
        let mut held = HeldFrames::new(&Limits::default());
        held.bytes_max = 2 * FRAME_BYTES;
        for (stream, team, owed) in [(StreamId(1), "pay", 8), (StreamId(2), "shop", 0)] {
            let team = Team::from(team);
            held.announce(stream, owed * FRAME_BYTES);
            for _ in 0..owed.max(1) {
                let frame = ServerFrame::SessionEnded { expired: false };
                assert_eq!(held.hold(stream, frame, (Some(&team), 0)), Ok(None));
            }
        }
        held.forget(StreamId(1));
        assert_eq!(held.announced(StreamId(2)).len(), 1);
        assert_eq!(held.bytes, Pool::default());
    }
}
