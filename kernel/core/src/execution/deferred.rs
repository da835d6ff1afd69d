//! Reads for which a turn has no time wait here, so that other inputs pass them (rule R55).
//!
//! The later frames of their streams wait behind them, as if the network had delayed all of these.
//! Teams take turns, and so do the streams of a team.

use core::fmt::Debug;
use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::Now;
use folkmoot_proto::access::Team;
use folkmoot_proto::client::ClientFrame;

use super::{ClientEvent, ConnectionId, Execution, StreamId};
use crate::fairness::FairQueue;

/// An event's room in the server's queue. Keeping it slows the client down, and limits what waits.
type Permit = Box<dyn Debug + Send + Sync>;

#[derive(Debug, Default)]
pub(super) struct Deferred {
    /// Each has an event, and one place in `order`.
    streams: BTreeMap<StreamId, Queue>,
    order: FairQueue<Option<Team>, StreamId>,
}

#[derive(Debug, Default)]
struct Queue {
    team: Option<Team>,
    connection: Option<ConnectionId>,
    events: VecDeque<(ClientEvent, Permit)>,
}

impl Deferred {
    /// Returns the stream in whose queue an event must wait while reads are deferred.
    fn place_of(&self, event: &ClientEvent) -> Option<StreamId> {
        match event {
            ClientEvent::Reads(reads) => Some(reads.stream),
            ClientEvent::Frame {
                stream,
                frame:
                    ClientFrame::Read(_)
                    | ClientFrame::More { .. }
                    | ClientFrame::Watch(_)
                    | ClientFrame::WatchMap { .. }
                    | ClientFrame::FollowMap { .. },
                ..
            } => Some(*stream),
            ClientEvent::Frame { stream, .. }
            | ClientEvent::Open { stream, .. }
            | ClientEvent::StreamClosed { stream, .. } => {
                self.streams.contains_key(stream).then_some(*stream)
            }
            ClientEvent::ConnectionClosed { connection } => {
                let mut streams = self.streams.iter();
                // Two reports of the same end must not wait for each other.
                let found = streams.find(|(_, queue)| {
                    queue.connection == Some(*connection)
                        && queue.events.iter().any(|(waiting, _)| waiting != event)
                });
                found.map(|(stream, _)| *stream)
            }
            ClientEvent::Heartbeat { .. } | ClientEvent::Drained { .. } => None,
        }
    }

    fn pop(&mut self) -> Option<(ClientEvent, Permit)> {
        let stream = self.order.pop()?;
        let queue = self.streams.get_mut(&stream)?;
        let next = queue.events.pop_front();
        if queue.events.is_empty() {
            self.streams.remove(&stream);
        } else {
            self.order.push(queue.team.clone(), stream);
        }
        next
    }
}

impl Execution {
    /// Handles a client's event and returns true, or defers it.
    pub(crate) fn offer_client(
        &mut self,
        now: Now,
        event: ClientEvent,
        permit: impl Debug + Send + Sync + 'static,
    ) -> bool {
        if (self.has_deferred() || self.cx.has_read_enough())
            && let Some(stream) = self.deferred.place_of(&event)
        {
            self.defer(stream, event, Box::new(permit));
            return false;
        }
        self.handle_client(now, event);
        true
    }

    fn defer(&mut self, stream: StreamId, event: ClientEvent, permit: Permit) {
        let queue = self.deferred.streams.entry(stream).or_default();
        if queue.events.is_empty() {
            (queue.team, queue.connection) = self.frontend.source_of(stream);
            self.deferred.order.push(queue.team.clone(), stream);
        }
        if let ClientEvent::Frame { connection, .. } | ClientEvent::Open { connection, .. } = &event
        {
            queue.connection = Some(*connection);
        }
        queue.events.push_back((event, permit));
    }

    pub(crate) fn has_deferred(&self) -> bool {
        !self.deferred.streams.is_empty()
    }

    /// Handles as many deferred events as one turn has time for.
    pub(crate) fn handle_deferred(&mut self, now: Now) {
        if self.has_deferred() {
            self.cx.forget_reads();
        }
        let mut spent = 0;
        while spent < self.cx.config.turn_bytes_max
            && let Some((event, permit)) = self.deferred.pop()
        {
            let before = self.cx.read_work();
            // The end of a connection follows the events of all its streams.
            if matches!(event, ClientEvent::ConnectionClosed { .. })
                && let Some(stream) = self.deferred.place_of(&event)
            {
                self.defer(stream, event, permit);
            } else {
                self.handle_client(now, event);
            }
            spent += self.deferred.order.charge(self.cx.read_work() - before);
        }
    }
}
