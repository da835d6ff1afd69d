//! The cache of a session whose stream is attached, and the frames that its calls need.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::client::{ClientFrame, ControlRequest, Query, SHARED, ServerFrame};
use folkmoot_proto::limits::STREAM_MAPS_MAX;
use folkmoot_proto::partition::MapDetail;
use folkmoot_proto::session::SessionQuery;
use folkmoot_proto::{ConnEpoch, SessionId, Tick, Zxid};

use crate::beat::Beat;
use crate::maps::MapCopy;
use crate::sync::{Follows, Lookout};
use crate::task::{Check, Pending, Task};
use crate::wire::Wire;
use crate::writes::{Progress, Writes, replied};
use crate::{Answer, Failure, Outbox, Output, Response, Terms, Unavailable};

/// The cache of an attached session.
#[derive(Debug)]
pub(crate) struct Attached {
    pub(crate) wire: Wire,
    pub(crate) id: SessionId,
    pub(crate) epoch: ConnEpoch,
    pub(crate) timeout_ms: u32,
    pub(crate) zxid: Zxid,
    pub(crate) is_streaming: bool,
    pub(crate) writes: Writes,
    pub(crate) maps: BTreeMap<String, MapCopy>,
    pub(crate) lookout: Lookout,
    pub(crate) follows: Follows,
    /// Counts the frames that can bring news for a [`Task::Sync`].
    pub(crate) stirs: u64,
}

impl Attached {
    pub(crate) fn terms(&self) -> Terms {
        Terms::for_timeout(self.timeout_ms)
    }

    pub(crate) fn bytes(&self) -> usize {
        let maps: usize = self.maps.values().map(MapCopy::bytes).sum();
        self.writes.bytes() + self.follows.bytes() + self.lookout.bytes() + maps
    }

    /// Handles a frame of a watch.
    pub(crate) fn handle_watch(&mut self, outbox: &mut Outbox, frame: ServerFrame) {
        match frame {
            ServerFrame::Events { watch, .. } if self.lookout.handle_events(watch) => {}
            ServerFrame::Events {
                watch,
                zxid,
                changes,
                last,
            } => {
                if let Some(unwatch) = self.follows.handle_events((watch, zxid), changes, last) {
                    self.wire.send(outbox, unwatch);
                }
            }
            // Each watch gets one with each heartbeat, and none is news.
            ServerFrame::Progress { watch, zxid } => {
                return self.follows.handle_progress(watch, zxid);
            }
            ServerFrame::WatchEnded { watch, reason } => {
                self.lookout.handle_end(watch);
                self.follows.handle_end(watch, reason);
            }
            _ => return,
        }
        self.stirs += 1;
    }

    /// Follows the maps of these groups, for these members.
    pub(crate) fn follow_maps(
        &mut self,
        outbox: &mut Outbox,
        groups: BTreeMap<String, BTreeSet<String>>,
    ) {
        for (group, ids) in groups {
            if self.maps.entry(group.clone()).or_default().follow(ids) {
                let watch = ClientFrame::FollowMap {
                    group,
                    detail: MapDetail::Full,
                    since: None,
                };
                self.wire.send(outbox, watch);
            }
        }
    }

    /// Returns whether the maps of former memberships leave no room. They end only with the
    /// stream, because a position could otherwise refer to a copy that gets no more updates.
    pub(crate) fn has_excess_maps(&self) -> bool {
        self.maps.len() > STREAM_MAPS_MAX
    }

    pub(crate) fn advance(
        &mut self,
        now: Tick,
        outbox: &mut Outbox,
        call: &mut Pending,
    ) -> Option<Answer> {
        let check = &mut call.check;
        if let Check::Refused(reason) = *check {
            return Some(Err(Unavailable::NotAdmitted(reason).into()));
        }
        let progress = match &mut call.task {
            Task::Open(beat) => {
                if let Some((secret, beat)) = beat {
                    if !beat.has_begun {
                        // The end of this stream must not count as the end of its client.
                        let share = ClientFrame::Resume {
                            session: self.id,
                            secret: *secret,
                            last_seen: SHARED,
                        };
                        self.wire.send(outbox, share);
                    }
                    self.beat(now, outbox, beat);
                    if let Err(failure) = beat.finish(now, self.timeout_ms, &self.maps)? {
                        return Some(Err(failure));
                    }
                }
                return Some(Ok(Response::Opened {
                    session: self.id,
                    timeout_ms: self.timeout_ms,
                    next: self.writes.next(),
                    zxid: self.zxid,
                    terms: self.terms(),
                }));
            }
            Task::Sync(sync) => return sync.advance(now, (self, outbox), (check, call.limit_ms)),
            Task::Heartbeat(beat) => {
                self.beat(now, outbox, beat);
                let renewal = beat.finish(now, self.timeout_ms, &self.maps)?;
                return Some(renewal.map(Response::Renewed));
            }
            Task::Wait { number, until } => {
                if let Some(result) = self.writes.result(*number) {
                    return Some(Ok(replied(result)));
                }
                let has_waits = self.check(outbox, check)?;
                if !has_waits || *number >= self.writes.next() {
                    return Some(Err(Failure::UnknownWait));
                }
                return (*until <= now).then_some(Ok(Response::Waiting));
            }
            Task::Loads(group, loads) => {
                let group = std::mem::take(group);
                let loads = std::mem::take(loads);
                self.wire.send(outbox, ClientFrame::Loads { group, loads });
                return Some(Ok(Response::Done));
            }
            Task::Samples(group, ranges) => {
                let group = std::mem::take(group);
                let ranges = std::mem::take(ranges);
                self.wire
                    .send(outbox, ClientFrame::Samples { group, ranges });
                return Some(Ok(Response::Done));
            }
            Task::Stream { unsent } => {
                self.is_streaming = true;
                self.wire.send(outbox, unsent.take()?);
                return None;
            }
            Task::Write(write) => {
                if mutation::is_on(Mutation::RenumberRepetition) {
                    self.writes.renumber(write);
                }
                if self.writes.lacks_result(write) {
                    self.check(outbox, check)?;
                }
                self.writes.advance(write)
            }
            Task::Close { tried } => self.writes.close(tried),
        };
        match progress {
            Progress::Send(frame) => self.wire.send(outbox, frame),
            Progress::InFlight => {}
            Progress::Done(answer) => return Some(answer),
            Progress::OutOfOrder => {
                if !mutation::is_on(Mutation::NumberFromCache) {
                    self.check(outbox, check)?;
                }
                let expected = self.writes.next();
                return Some(Err(Failure::WrongNumber { expected }));
            }
        }
        None
    }

    /// Begins the check of a call. Once it has passed, returns whether the session has waits.
    pub(crate) fn check(&mut self, outbox: &mut Outbox, check: &mut Check) -> Option<bool> {
        if *check == Check::NotSent {
            let query = Query::Sessions(Box::new(SessionQuery::One(self.id)));
            *check = Check::Sent(self.wire.read(outbox, true, query));
        }
        match *check {
            Check::Passed { has_waits } => Some(has_waits),
            _ => None,
        }
    }

    /// Sends a heartbeat for this request alone. The acknowledgement of an earlier one would not
    /// cover a lease that counts from this request.
    pub(crate) fn beat(&mut self, now: Tick, outbox: &mut Outbox, beat: &mut Beat) {
        if !std::mem::replace(&mut beat.has_begun, true) && !self.is_streaming {
            self.follow_maps(outbox, beat.interests.groups());
            let session = (self.id, self.timeout_ms);
            beat.begin(now, session, |linearizable, query| {
                self.wire.read(outbox, linearizable, query)
            });
        }
        beat.read(now, self.id, |query| self.wire.read(outbox, false, query));
        if beat.sequence.is_none() && beat.may_send(now) {
            outbox.sequence += 1;
            let sequence = outbox.sequence;
            let sessions = vec![(self.id, self.epoch)];
            beat.sequence = Some(sequence);
            beat.sent = now;
            outbox.heartbeats.insert(sequence, self.wire.stream);
            let heartbeat = ControlRequest::Heartbeat { sequence, sessions };
            outbox.outputs.push_back(Output::Control(heartbeat));
        }
    }
}
