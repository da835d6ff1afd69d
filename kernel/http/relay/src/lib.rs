//! Turns the requests of HTTP clients into the frames of their sessions (rule R58), without I/O.
//!
//! A [`Relay`] serves one caller, over one connection to its own server. Replies and the results of
//! waits are replicated, so it holds only a cache, and all servers can serve a session at once (rule R64).
//! It acts only for a request that is waiting: it sends no heartbeat of its own, and never attaches a
//! session again after it has lost it.
//!
//! Inputs are passed to `submit` and `handle_*`. After each, take everything from `poll_output`.
//! [`Leases`] is the part that clients implement.

mod attached;
mod beat;
mod call;
mod followers;
mod lease;
mod maps;
mod replicas;
mod roster;
mod session;
mod sync;
mod task;
#[cfg(test)]
mod tests;
mod wire;
mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use folkmoot_proto::client::{
    ClientFrame, Closure, ControlReply, ControlRequest, SHARED, ServerFrame,
};
use folkmoot_proto::{SecretHash, SessionId, Tick};

pub use beat::GRANTS_MAX;
pub use call::{
    Ask, Call, CallId, DataState, Duty, Failure, Holding, Interests, Member, PAGED_READ, Partition,
    Preparation, Renewal, Response, SessionKey, Source, Unavailable, Write,
};
pub use followers::Follower;
pub use lease::{Leases, Terms};
use session::Session;
pub use sync::{
    Difference, Hold, Mark, Membership, News, STEPS_MAX, SnapshotPart, Subject, Synced,
    WATCHES_MAX, WISHES_MAX, WatchMark, WatchNews, Watched, Wish, WishState, Wishes,
};
use task::Task;

type Answer = Result<Response, Failure>;

/// Identifies a stream of the connection. No key is used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamKey(pub u64);

/// An action for the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Open a stream, and send its first frame.
    Open(StreamKey, ClientFrame),
    Send(StreamKey, ClientFrame),
    /// Close a stream, if it is still open. Its session continues.
    Close(StreamKey),
    /// Send a frame on the control stream, on which the driver has sent the hello.
    Control(ControlRequest),
    /// Each call gets exactly one response, unless it was abandoned.
    Respond(CallId, Result<Response, Failure>),
}

/// The bounds of one relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Cached sessions. A new one displaces the one that has been idle for longest.
    pub sessions_max: usize,
    /// Calls in progress. Heartbeats have a limit for each session, so that others cannot crowd
    /// them out.
    pub calls_max: usize,
    /// Bytes of cached replies, results, events, paths and partitions. A single session can exceed
    /// this, within the limits of the kernel and of a request.
    pub cached_bytes_max: usize,
    /// The time after which a call fails with [`Unavailable::Timeout`], in milliseconds.
    pub call_ms: u64,
    /// The same for an opening, whose repetition needs another commit. An unfit server ends it earlier.
    pub open_ms: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            sessions_max: 8 * 1024,
            calls_max: 8 * 1024,
            cached_bytes_max: 64 * 1024 * 1024,
            call_ms: 5000,
            open_ms: 30_000,
        }
    }
}

/// The secret of a session, and its id unless it is being opened. Only a request with both finds a
/// cached session. Any other one gets a stream of its own, and the kernel decides. The stream of
/// an opening serves no [`Call::Session`].
type Name = (SecretHash, Option<SessionId>);

/// The outputs, and the books that all sessions share.
#[derive(Debug, Default)]
struct Outbox {
    outputs: VecDeque<Output>,
    calls: BTreeMap<CallId, StreamKey>,
    /// The heartbeats without an acknowledgement, by sequence number.
    heartbeats: BTreeMap<u64, StreamKey>,
    sequence: u64,
    entries: roster::Entries,
}

impl Outbox {
    fn respond(&mut self, call: CallId, result: Result<Response, Failure>) {
        let stream = self.calls.remove(&call);
        assert!(stream.is_some(), "{call:?} would get a second response");
        self.outputs.push_back(Output::Respond(call, result));
    }
}

/// The sessions of one caller on one server.
#[derive(Debug, Default)]
pub struct Relay {
    limits: Limits,
    sessions: BTreeMap<StreamKey, Session>,
    names: BTreeMap<Name, StreamKey>,
    due: BTreeSet<(Tick, StreamKey)>,
    cached_bytes: usize,
    streams_opened: u64,
    outbox: Outbox,
}

impl Relay {
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            ..Self::default()
        }
    }

    /// Returns whether no session is cached, so that the connection is not needed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Begins to serve a request.
    ///
    /// # Panics
    ///
    /// Panics if a call with this id is in progress. The driver chooses ids, not the client.
    pub fn submit(&mut self, now: Tick, id: CallId, call: Call) {
        let stream = self.outbox.calls.get(&id);
        assert!(stream.is_none(), "{id:?} is in progress on {stream:?}");
        if let Err(failure) = self.admit(now, id, call) {
            let refusal = Output::Respond(id, Err(failure));
            self.outbox.outputs.push_back(refusal);
        }
    }

    fn admit(&mut self, now: Tick, id: CallId, call: Call) -> Result<(), Failure> {
        let needs_lease = matches!(call, Call::Open { .. });
        let (name, greeting, task) = match call {
            Call::Open {
                secret,
                timeout_ms,
                process,
            }
            | Call::OpenLocal {
                secret,
                timeout_ms,
                process,
            } => {
                let greeting = ClientFrame::OpenFor {
                    secret,
                    timeout_ms,
                    process: Box::new(process),
                };
                (
                    (secret.hash(), None),
                    Some(greeting),
                    Task::Open(needs_lease.then(|| (secret, Default::default()))),
                )
            }
            Call::Session(SessionKey { id, secret }, ask) => {
                let greeting = ClientFrame::Resume {
                    session: id,
                    secret,
                    last_seen: SHARED,
                };
                (
                    (secret.hash(), Some(id)),
                    Some(greeting),
                    Task::new(now, ask)?,
                )
            }
            Call::Local(secret, ask) => ((secret.hash(), None), None, Task::new(now, ask)?),
        };
        if self.outbox.calls.len() >= self.limits.calls_max && !task.is_heartbeat() {
            return Err(Unavailable::Busy.into());
        }
        let stream = match (self.names.get(&name), greeting) {
            (Some(stream), _) => *stream,
            (None, Some(greeting)) => self.attach(now, name, greeting)?,
            (None, None) => {
                return Err(Unavailable::Detached("the stream has ended".to_owned()).into());
            }
        };
        let limit_ms = match task {
            Task::Open(_) => self.limits.open_ms,
            _ => self.limits.call_ms,
        };
        self.outbox.calls.insert(id, stream);
        self.with(now, stream, |session, outbox| {
            session.add(outbox, id, task, (now, limit_ms));
        });
        self.make_room(now, stream);
        Ok(())
    }

    fn attach(&mut self, now: Tick, name: Name, frame: ClientFrame) -> Result<StreamKey, Failure> {
        if self.sessions.len() >= self.limits.sessions_max {
            let idle = self.least_used(Session::is_idle);
            self.evict(now, idle.ok_or(Unavailable::Busy)?);
        }
        self.streams_opened += 1;
        let stream = StreamKey(self.streams_opened);
        self.outbox.outputs.push_back(Output::Open(stream, frame));
        self.names.insert(name, stream);
        self.sessions.insert(stream, Session::new(stream, name));
        Ok(stream)
    }

    /// Forgets a request whose client has gone. A write can still take effect, and a wait continues.
    pub fn abandon(&mut self, now: Tick, id: CallId) {
        if let Some(stream) = self.outbox.calls.remove(&id) {
            self.with(now, stream, |session, outbox| session.abandon(outbox, id));
        }
    }

    /// Handles a frame on a session's stream. Frames of closed streams are ignored.
    pub fn handle_frame(&mut self, now: Tick, stream: StreamKey, frame: ServerFrame) {
        self.with(now, stream, |session, outbox| {
            session.handle_frame(now, outbox, frame);
        });
        self.make_room(now, stream);
    }

    /// Evicts other sessions while the cache is too large.
    fn make_room(&mut self, now: Tick, stream: StreamKey) {
        while self.cached_bytes > self.limits.cached_bytes_max
            && let Some(other) = self.least_used(|of| of.stream != stream && of.bytes() > 0)
        {
            self.evict(now, other);
        }
    }

    /// Handles a frame on the control stream.
    pub fn handle_control(&mut self, now: Tick, reply: ControlReply) {
        match reply {
            ControlReply::HeartbeatAck { sequence, sessions } => {
                if let Some(stream) = self.outbox.heartbeats.remove(&sequence) {
                    self.with(now, stream, |session, _| {
                        session.handle_ack(now, sequence, &sessions);
                    });
                }
            }
            // The server has dropped the heartbeats that were waiting.
            ControlReply::Leader { leader: Some(_) } => {
                let lost = std::mem::take(&mut self.outbox.heartbeats);
                for (sequence, stream) in lost {
                    self.with(now, stream, |session, _| session.heartbeat_lost(sequence));
                }
            }
            ControlReply::Closing { reason } => {
                self.handle_connection_lost(now, &Closure::Other(reason))
            }
            _ => {}
        }
    }

    /// Handles the end of a stream.
    pub fn handle_stream_lost(&mut self, now: Tick, stream: StreamKey, reason: &Closure) {
        self.with(now, stream, |session, _| session.lose(reason.clone()));
    }

    /// Handles the end of the connection. The relay is then empty, and can use a new one.
    pub fn handle_connection_lost(&mut self, now: Tick, reason: &Closure) {
        while let Some(&stream) = self.sessions.keys().next() {
            self.handle_stream_lost(now, stream, reason);
        }
    }

    /// Returns the time at which to call [`Relay::handle_timeout`].
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Tick> {
        self.due.first().map(|(at, _)| *at)
    }

    pub fn handle_timeout(&mut self, now: Tick) {
        let due = self.due.iter().take_while(|(at, _)| *at <= now);
        for stream in due.map(|(_, stream)| *stream).collect::<Vec<_>>() {
            self.with(now, stream, |_, _| ());
        }
    }

    pub fn poll_output(&mut self) -> Option<Output> {
        self.outbox.outputs.pop_front()
    }

    fn least_used(&self, is_candidate: impl Fn(&Session) -> bool) -> Option<StreamKey> {
        let candidates = self.sessions.values().filter(|of| is_candidate(of));
        let least = candidates.min_by_key(|of| (!of.is_idle(), of.used));
        least.map(|session| session.stream)
    }

    fn evict(&mut self, now: Tick, stream: StreamKey) {
        self.with(now, stream, |session, _| {
            session.end(Unavailable::Busy.into());
        });
    }

    /// Changes a session, lets its calls continue, and updates the books.
    fn with(
        &mut self,
        now: Tick,
        stream: StreamKey,
        change: impl FnOnce(&mut Session, &mut Outbox),
    ) {
        let Some(session) = self.sessions.get_mut(&stream) else {
            return;
        };
        self.due.remove(&(session.due, stream));
        self.cached_bytes -= session.bytes();
        change(session, &mut self.outbox);
        let stays = session.advance(now, &mut self.outbox);
        session.check(stays);
        if stays {
            self.due.insert((session.due, stream));
            self.cached_bytes += session.bytes();
        } else {
            self.names.remove(&session.name);
            self.sessions.remove(&stream);
            self.outbox.outputs.push_back(Output::Close(stream));
        }
        self.check();
    }

    /// Asserts that the books agree, in constant time. No request and no frame can make this fail.
    fn check(&self) {
        let (sessions, names, due) = (self.sessions.len(), self.names.len(), self.due.len());
        assert!(
            sessions == names && sessions == due && sessions <= self.limits.sessions_max,
            "{sessions} sessions have {names} names and {due} timeouts: {:?}",
            self.limits,
        );
        // Each heartbeat is that of a request that waits (rule R58).
        let (calls, heartbeats) = (self.outbox.calls.len(), self.outbox.heartbeats.len());
        let bytes = self.cached_bytes;
        assert!(
            heartbeats <= calls && (sessions > 0 || (calls, bytes) == (0, 0)),
            "{sessions} sessions have {calls} calls, {heartbeats} heartbeats and {bytes} bytes"
        );
    }
}
