//! One stream, and the calls that wait on it. The session leaves the cache with its stream.

use std::collections::BTreeMap;

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::client::{
    AttachRefused, ClientFrame, Closure, ControlRequest, NotAdmitted, Query, Read, ReadOutcome,
    ReadRefusal, SHARED, ServerFrame,
};
use folkmoot_proto::group::check_name;
use folkmoot_proto::limits::{MAP_NAMED_MAX, STREAM_MAPS_MAX};
use folkmoot_proto::partition::{
    MapDetail, PartitionLoad, RangeSamples, SAMPLED_RANGES_MAX, SAMPLES_MAX,
};
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::session::SessionQuery;
use folkmoot_proto::{ConnEpoch, ReadId, RequestId, SessionId, SessionSecret, Tick, Zxid};

use crate::beat::Beat;
use crate::maps::MapCopy;
use crate::writes::{Numbered, Progress, Writes};
use crate::{Ask, CallId, Failure, Name, Outbox, Output, Response, StreamKey, Terms, Unavailable};

/// Heartbeats of one session that can wait. A client sends one at a time.
const HEARTBEATS_MAX: usize = 8;
/// The session timeouts for which an idle stream stays. Behind a load balancer with seven servers, only each
/// seventh heartbeat comes here.
const IDLE_TIMEOUTS: u64 = 2;

/// The highest number that an attachment can state. No session reaches it, and counting on from it
/// cannot overflow.
const LAST_ID_MAX: RequestId = RequestId(u64::MAX / 2);

type Answer = Result<Response, Failure>;

/// The work for one call.
#[derive(Debug)]
pub(crate) enum Task {
    /// With the secret and a heartbeat, if a client gets the session.
    Open(Option<(SessionSecret, Beat)>),
    Heartbeat(Beat),
    Write(Numbered),
    Wait {
        number: RequestId,
        until: Tick,
    },
    Loads(String, Vec<PartitionLoad>),
    Samples(String, Vec<RangeSamples>),
    /// A watch or a paged read, whose frames the driver takes.
    Stream {
        unsent: Option<ClientFrame>,
    },
    Close {
        tried: Option<RequestId>,
    },
}

impl Task {
    /// Checks a request. The server would close the stream for some of these faults.
    pub(crate) fn new(now: Tick, ask: Ask) -> Result<Self, Failure> {
        Ok(match ask {
            Ask::Write { number, write } => Self::Write(Numbered::new(number, write)?),
            Ask::Heartbeat(interests) => Self::Heartbeat(Beat::new(interests)?),
            Ask::Wait { number, block_ms } => Self::Wait {
                number,
                until: now.plus_millis(block_ms),
            },
            Ask::Loads { loads, .. } if loads.len() > MAP_NAMED_MAX => {
                return Err(Failure::Invalid(format!(
                    "a request can report at most {MAP_NAMED_MAX} loads: send several"
                )));
            }
            Ask::Loads { group, loads } => {
                check_name("group", &group)?;
                Self::Loads(group, loads)
            }
            Ask::Samples { ranges, .. } if !RangeSamples::are_valid(&ranges) => {
                return Err(Failure::Invalid(format!(
                    "the samples are invalid: send at most {SAMPLED_RANGES_MAX} ranges, each with at \
                     most {SAMPLES_MAX} different hashes in ascending order"
                )));
            }
            Ask::Samples { group, ranges } => {
                check_name("group", &group)?;
                Self::Samples(group, ranges)
            }
            Ask::Watch(watch) => Self::Stream {
                unsent: Some(ClientFrame::Watch(watch)),
            },
            Ask::PagedRead(read) => Self::Stream {
                unsent: Some(ClientFrame::Read(read)),
            },
            Ask::Close => Self::Close { tried: None },
        })
    }

    pub(crate) fn is_heartbeat(&self) -> bool {
        matches!(self, Self::Open(_) | Self::Heartbeat(_))
    }

    fn beat(&mut self) -> Option<&mut Beat> {
        match self {
            Self::Open(Some((_, beat))) | Self::Heartbeat(beat) => Some(beat),
            _ => None,
        }
    }
}

/// A linearizable read after the arrival of a call. Its reply shows that the cache has
/// all that other servers have answered. Without it, a server that is cut off would report a right number
/// as wrong, or a result as missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    NotSent,
    Sent(ReadId),
    Passed { has_waits: bool },
    Refused(NotAdmitted),
}

#[derive(Debug)]
struct Pending {
    id: CallId,
    task: Task,
    deadline: Tick,
    check: Check,
}

impl Pending {
    /// Returns the time at which the call gets a response at the latest. A stream has none.
    fn due(&self) -> Option<Tick> {
        Some(match (&self.task, self.check) {
            (Task::Stream { unsent: None }, _) => return None,
            (Task::Wait { until, .. }, Check::Passed { .. }) => *until,
            (Task::Open(Some((_, beat))) | Task::Heartbeat(beat), _) => {
                beat.due().unwrap_or(self.deadline)
            }
            _ => self.deadline,
        })
    }
}

#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) stream: StreamKey,
    pub(crate) name: Name,
    /// The last time at which a call was in progress.
    pub(crate) used: Tick,
    /// The time of the next timeout.
    pub(crate) due: Tick,
    attached: Option<Attached>,
    calls: Vec<Pending>,
    /// The reason why the stream is of no more use.
    end: Option<Failure>,
}

/// The cache of an attached session.
#[derive(Debug)]
struct Attached {
    stream: StreamKey,
    id: SessionId,
    epoch: ConnEpoch,
    timeout_ms: u32,
    zxid: Zxid,
    is_streaming: bool,
    writes: Writes,
    maps: BTreeMap<String, MapCopy>,
    last_read: ReadId,
}

impl Session {
    pub(crate) fn new(stream: StreamKey, name: Name) -> Self {
        Self {
            stream,
            name,
            used: Tick::ZERO,
            due: Tick::ZERO,
            attached: None,
            calls: Vec::new(),
            end: None,
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.calls.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.attached.as_ref().map_or(0, |attached| {
            attached.writes.bytes() + attached.maps.values().map(MapCopy::bytes).sum::<usize>()
        })
    }

    /// Asserts that no call is left without a response, and that the writes are in order.
    pub(crate) fn check(&self, stays: bool) {
        let (stream, calls, end) = (self.stream, self.calls.len(), &self.end);
        assert!(
            if stays { end.is_none() } else { calls == 0 },
            "{stream:?} has {calls} calls, and the end {end:?}: it stays in the cache: {stays}"
        );
        if let Some(attached) = &self.attached {
            attached.writes.check();
        }
    }

    pub(crate) fn add(
        &mut self,
        outbox: &mut Outbox,
        id: CallId,
        task: Task,
        (now, deadline): (Tick, Tick),
    ) {
        self.used = now;
        let heartbeats = self.calls.iter().filter(|call| call.task.is_heartbeat());
        if task.is_heartbeat() && heartbeats.count() >= HEARTBEATS_MAX {
            return outbox.respond(id, Err(Unavailable::Busy.into()));
        }
        self.calls.push(Pending {
            id,
            task,
            deadline,
            check: Check::NotSent,
        });
    }

    pub(crate) fn abandon(&mut self, outbox: &mut Outbox, id: CallId) {
        for mut call in self.calls.extract_if(.., |call| call.id == id) {
            forget_heartbeat(outbox, &mut call);
        }
    }

    pub(crate) fn end(&mut self, failure: Failure) {
        self.end.get_or_insert(failure);
    }

    /// Handles the end of the stream. If the relay attached the session again for the calls that
    /// wait, two credentials would take it from each other.
    pub(crate) fn lose(&mut self, reason: Closure) {
        self.end(match reason {
            Closure::AccessDenied(_) => Failure::Denied(reason.to_string()),
            other => Unavailable::Detached(other.to_string()).into(),
        });
    }

    pub(crate) fn handle_frame(&mut self, outbox: &mut Outbox, frame: ServerFrame) {
        match frame {
            // A second attachment would replace the cache under the calls that wait.
            ServerFrame::Attached {
                session, last_id, ..
            } if self.attached.is_some()
                || self.name.1.is_some_and(|asked| asked != session)
                || last_id > LAST_ID_MAX =>
            {
                self.lose(Closure::Other(format!(
                    "the server attached session {session} at request {last_id} unexpectedly"
                )));
            }
            ServerFrame::Attached {
                session,
                epoch,
                timeout_ms,
                last_id,
                zxid,
            } => {
                let attached = self.attached.insert(Attached {
                    stream: self.stream,
                    id: session,
                    epoch,
                    timeout_ms,
                    zxid,
                    is_streaming: false,
                    writes: Writes::after(last_id),
                    maps: BTreeMap::new(),
                    last_read: ReadId::ZERO,
                });
                attached.send(outbox, ClientFrame::WatchesResumed);
            }
            ServerFrame::AttachRefused(refused) => self.end(match refused {
                AttachRefused::UnknownSession => Failure::Ended,
                AttachRefused::WrongSecret => Failure::WrongSecret,
                AttachRefused::NoLeader => Unavailable::NotAdmitted(NotAdmitted::NoLeader).into(),
                AttachRefused::BadTimeout { .. } | AttachRefused::TooManySessions => {
                    Failure::NotOpened(refused)
                }
            }),
            ServerFrame::SessionEnded { .. } => self.end(Failure::Ended),
            ServerFrame::Closing { reason } => self.lose(reason),
            frame => self.handle_attached_frame(outbox, frame),
        }
    }

    fn handle_attached_frame(&mut self, outbox: &mut Outbox, frame: ServerFrame) {
        let Some(attached) = &mut self.attached else {
            return;
        };
        match frame {
            // A close has no number of the client's, so no write may take this reply for its own.
            ServerFrame::Reply {
                reply: Ok(Outcome::SessionClosed),
                ..
            } => self.end(Failure::Ended),
            ServerFrame::Reply { id, zxid, reply } => attached.writes.handle_reply(id, zxid, reply),
            ServerFrame::Completion {
                ticket,
                id,
                zxid,
                reply,
            } => attached.writes.handle_completion((id, ticket), zxid, reply),
            ServerFrame::Rewind { next } => {
                attached.writes.rewind(next);
            }
            // The client chooses between waiting and another server.
            ServerFrame::NotAdmitted { id, reason } if attached.writes.rewind(id) => {
                let is_refused = |call: &mut Pending| match &call.task {
                    Task::Write(write) => write.number == id,
                    task => matches!(task, Task::Close { .. }),
                };
                for call in self.calls.extract_if(.., is_refused) {
                    outbox.respond(call.id, Err(Unavailable::NotAdmitted(reason).into()));
                }
            }
            ServerFrame::ReadReply { id, zxid, result } => {
                for call in &mut self.calls {
                    if call.check == Check::Sent(id) {
                        call.check = checked(&result);
                    } else if let Some(beat) = call.task.beat() {
                        beat.handle_read(attached.id, (id, zxid), &result);
                    }
                }
            }
            ServerFrame::Map(update) => {
                let map = attached.maps.get_mut(&update.group);
                if let Some(Err(reason)) = map.map(|map| map.apply(&mut outbox.entries, &update)) {
                    self.lose(Closure::Other(reason));
                }
            }
            ServerFrame::MapRefused { group, reason, .. } => {
                if let Some(map) = attached.maps.get_mut(&group) {
                    map.refuse(reason.to_string());
                }
            }
            _ => {}
        }
    }

    pub(crate) fn handle_ack(
        &mut self,
        now: Tick,
        sequence: u64,
        sessions: &[(SessionId, Option<Zxid>)],
    ) {
        let Some(attached) = &self.attached else {
            return;
        };
        let accepted = sessions.iter().find(|(id, _)| *id == attached.id);
        let (timeout_ms, accepted) = (attached.timeout_ms, accepted.map(|(_, at)| *at));
        if let Some(beat) = self.beat(sequence) {
            beat.handle_ack(now, timeout_ms, accepted);
        }
    }

    /// Repeats the heartbeat of a request that still waits.
    pub(crate) fn heartbeat_lost(&mut self, sequence: u64) {
        if let Some(beat) = self.beat(sequence) {
            beat.lose();
        }
    }

    fn beat(&mut self, sequence: u64) -> Option<&mut Beat> {
        let mut beats = self.calls.iter_mut().filter_map(|call| call.task.beat());
        beats.find(|beat| beat.sequence == Some(sequence))
    }

    /// Sends what the calls need, and answers those that are complete. Returns whether the session
    /// stays in the cache.
    pub(crate) fn advance(&mut self, now: Tick, outbox: &mut Outbox) -> bool {
        if !self.calls.is_empty() {
            self.used = now;
        }
        if mutation::is_on(Mutation::RelayKeepsSession)
            && let Some(attached) = &mut self.attached
            && self.used.plus_millis(u64::from(attached.timeout_ms) / 2) <= now
        {
            attached.beat(now, outbox, &mut Beat::default());
            self.used = now;
        }
        self.calls.retain_mut(|call| {
            let answer = match (&self.end, &mut self.attached) {
                (Some(end), _) => Some(ended(&call.task, end)),
                (None, Some(attached)) => attached.advance(now, outbox, call),
                (None, None) => None,
            };
            let timeout = || (call.due()? <= now).then(|| Err(Unavailable::Timeout.into()));
            let Some(answer) = answer.or_else(timeout) else {
                return true;
            };
            forget_heartbeat(outbox, call);
            outbox.respond(call.id, answer);
            false
        });
        if self.end.is_none()
            && self
                .attached
                .as_ref()
                .is_some_and(Attached::has_excess_maps)
        {
            let reason = "the stream has the maps of too many former groups";
            self.lose(Closure::Other(reason.to_owned()));
            return self.advance(now, outbox);
        }
        // Without a call, nothing needs the stream that is not attached yet.
        let Some(due) = self
            .calls
            .iter()
            .filter_map(Pending::due)
            .min()
            .or_else(|| {
                let attached = self.attached.as_ref()?;
                let timeout_ms = u64::from(attached.timeout_ms);
                let idle_ms = match mutation::is_on(Mutation::RelayKeepsSession) {
                    true => timeout_ms / 2,
                    false => timeout_ms * IDLE_TIMEOUTS,
                };
                Some(self.used.plus_millis(idle_ms))
            })
        else {
            return false;
        };
        self.due = due;
        self.end.is_none() && now < due
    }
}

impl Attached {
    fn send(&self, outbox: &mut Outbox, frame: ClientFrame) {
        outbox.outputs.push_back(Output::Send(self.stream, frame));
    }

    fn read(&mut self, outbox: &mut Outbox, linearizable: bool, query: Query) -> ReadId {
        self.last_read = self.last_read.next();
        let read = Read {
            id: self.last_read,
            after: RequestId::ZERO,
            linearizable,
            query,
        };
        self.send(outbox, ClientFrame::Read(read));
        self.last_read
    }

    /// Returns whether the maps of former memberships leave no room. They end only with the
    /// stream, because a position could otherwise refer to a copy that gets no more updates.
    fn has_excess_maps(&self) -> bool {
        self.maps.len() > STREAM_MAPS_MAX
    }

    fn advance(&mut self, now: Tick, outbox: &mut Outbox, call: &mut Pending) -> Option<Answer> {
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
                        self.send(outbox, share);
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
                    terms: Terms::for_timeout(self.timeout_ms),
                }));
            }
            Task::Heartbeat(beat) => {
                self.beat(now, outbox, beat);
                let renewal = beat.finish(now, self.timeout_ms, &self.maps)?;
                return Some(renewal.map(Response::Renewed));
            }
            Task::Wait { number, until } => {
                if let Some(result) = self.writes.result(*number) {
                    return Some(Ok(result));
                }
                let has_waits = self.check(outbox, check)?;
                if !has_waits || *number >= self.writes.next() {
                    return Some(Err(Failure::UnknownWait));
                }
                return (*until <= now).then_some(Ok(Response::Waiting));
            }
            Task::Loads(group, loads) => {
                let (group, loads) = (std::mem::take(group), std::mem::take(loads));
                self.send(outbox, ClientFrame::Loads { group, loads });
                return Some(Ok(Response::Done));
            }
            Task::Samples(group, ranges) => {
                let (group, ranges) = (std::mem::take(group), std::mem::take(ranges));
                self.send(outbox, ClientFrame::Samples { group, ranges });
                return Some(Ok(Response::Done));
            }
            Task::Stream { unsent } => {
                self.is_streaming = true;
                self.send(outbox, unsent.take()?);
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
            Progress::Send(frame) => self.send(outbox, frame),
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
    fn check(&mut self, outbox: &mut Outbox, check: &mut Check) -> Option<bool> {
        if *check == Check::NotSent {
            let query = Query::Sessions(Box::new(SessionQuery::One(self.id)));
            *check = Check::Sent(self.read(outbox, true, query));
        }
        match *check {
            Check::Passed { has_waits } => Some(has_waits),
            _ => None,
        }
    }

    /// Sends a heartbeat for this request alone. The acknowledgement of an earlier one would not
    /// cover a lease that counts from this request.
    fn beat(&mut self, now: Tick, outbox: &mut Outbox, beat: &mut Beat) {
        if !std::mem::replace(&mut beat.has_begun, true) && !self.is_streaming {
            for (group, ids) in beat.groups() {
                if self.maps.entry(group.clone()).or_default().follow(ids) {
                    let (detail, since) = (MapDetail::Full, None);
                    let watch = ClientFrame::FollowMap {
                        group,
                        detail,
                        since,
                    };
                    self.send(outbox, watch);
                }
            }
            let session = (self.id, self.timeout_ms);
            beat.begin(now, session, |linearizable, query| {
                self.read(outbox, linearizable, query)
            });
        }
        beat.read(now, self.id, |query| self.read(outbox, false, query));
        if beat.sequence.is_none() && beat.may_send(now) {
            outbox.sequence += 1;
            let (sequence, sessions) = (outbox.sequence, vec![(self.id, self.epoch)]);
            beat.sequence = Some(sequence);
            outbox.heartbeats.insert(sequence, self.stream);
            let heartbeat = ControlRequest::Heartbeat { sequence, sessions };
            outbox.outputs.push_back(Output::Control(heartbeat));
        }
    }
}

fn forget_heartbeat(outbox: &mut Outbox, call: &mut Pending) {
    if let Some(sequence) = call.task.beat().and_then(|beat| beat.sequence) {
        outbox.heartbeats.remove(&sequence);
    }
}

fn checked(result: &Result<ReadOutcome, ReadRefusal>) -> Check {
    match result {
        Ok(ReadOutcome::Sessions(sessions)) => Check::Passed {
            has_waits: sessions.iter().any(|session| session.waits > 0),
        },
        Err(ReadRefusal::NoLeader) => Check::Refused(NotAdmitted::NoLeader),
        _ => Check::Refused(NotAdmitted::Overloaded),
    }
}

/// Returns the response to a call whose stream has ended.
fn ended(task: &Task, end: &Failure) -> Answer {
    match (task, end) {
        (Task::Close { .. }, Failure::Ended) => Ok(Response::Done),
        // A repetition opens a new session.
        (Task::Open(_), Failure::Ended) => {
            Err(Unavailable::Detached("the session has ended".to_owned()).into())
        }
        _ => Err(end.clone()),
    }
}
