//! One stream, and the calls that wait on it. The session leaves the cache with its stream.

use std::collections::BTreeMap;

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::client::{
    AttachRefused, ClientFrame, Closure, NotAdmitted, ReadOutcome, ReadRefusal, ServerFrame,
};
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::{RequestId, SessionId, Tick, Zxid};

use crate::attached::Attached;
use crate::beat::Beat;
use crate::sync::{Follows, Lookout};
use crate::task::{Check, Pending, Task};
use crate::wire::Wire;
use crate::writes::Writes;
use crate::{Answer, CallId, Failure, Name, Outbox, Response, StreamKey, Unavailable};

/// Heartbeats of one session that can wait. A client sends one at a time.
const HEARTBEATS_MAX: usize = 8;
/// The session timeouts for which an idle stream stays. Behind a load balancer with seven servers, only each
/// seventh heartbeat comes here.
const IDLE_TIMEOUTS: u64 = 2;

/// The highest number that an attachment can state. No session reaches it, and counting on from it
/// cannot overflow.
pub(crate) const LAST_ID_MAX: RequestId = RequestId(u64::MAX / 2);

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
        self.attached.as_ref().map_or(0, Attached::bytes)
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
        (now, limit_ms): (Tick, u64),
    ) {
        self.used = now;
        let heartbeats = self.calls.iter().filter(|call| call.task.is_heartbeat());
        if task.is_heartbeat() && heartbeats.count() >= HEARTBEATS_MAX {
            return outbox.respond(id, Err(Unavailable::Busy.into()));
        }
        if matches!(task, Task::Sync(_)) {
            for call in &mut self.calls {
                if let Task::Sync(earlier) = &mut call.task {
                    earlier.replace();
                }
            }
        }
        self.calls.push(Pending {
            id,
            task,
            arrived: now,
            limit_ms,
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

    pub(crate) fn handle_frame(&mut self, now: Tick, outbox: &mut Outbox, frame: ServerFrame) {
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
                    wire: Wire::new(self.stream),
                    id: session,
                    epoch,
                    timeout_ms,
                    zxid,
                    is_streaming: false,
                    writes: Writes::after(last_id),
                    maps: BTreeMap::new(),
                    lookout: Lookout::default(),
                    follows: Follows::default(),
                    stirs: 0,
                });
                attached.wire.send(outbox, ClientFrame::WatchesResumed);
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
            frame => self.handle_attached_frame(now, outbox, frame),
        }
    }

    fn handle_attached_frame(&mut self, now: Tick, outbox: &mut Outbox, frame: ServerFrame) {
        let Some(attached) = &mut self.attached else {
            return;
        };
        if let ServerFrame::Reply { .. }
        | ServerFrame::Completion { .. }
        | ServerFrame::Map(_)
        | ServerFrame::MapRefused { .. } = frame
        {
            attached.stirs += 1;
        }
        if let ServerFrame::Reply { zxid, .. } | ServerFrame::ReadReply { zxid, .. } = frame {
            attached.follows.handle_applied(zxid);
        }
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
                let is_refused = |call: &mut Pending| match &mut call.task {
                    Task::Write(write) => write.number == id,
                    Task::Sync(sync) => sync.not_admitted(now, reason),
                    task => matches!(task, Task::Close { .. }),
                };
                for mut call in self.calls.extract_if(.., is_refused) {
                    forget_heartbeat(outbox, &mut call);
                    outbox.respond(call.id, Err(Unavailable::NotAdmitted(reason).into()));
                }
            }
            ServerFrame::ReadReply { id, zxid, result } => {
                if attached.lookout.handle_read((id, zxid), &result)
                    || attached.follows.handle_read((id, zxid), &result)
                    || attached.writes.handle_read(now, id, &result)
                {
                    attached.stirs += 1;
                }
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
            frame => attached.handle_watch(outbox, frame),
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
        if let Some(attached) = &mut self.attached {
            let needed = self.calls.iter().filter_map(|call| match &call.task {
                Task::Sync(sync) => sync.first_needed(),
                _ => None,
            });
            attached.writes.keep_replies_from(needed.min());
        }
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
