//! A client's session: the client library's own state machine, and what the program behind it has
//! requested, seen and acquired.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_client_core::{Grants, Guards, LeaseView, SessionCore, SessionState};
use folkmoot_core::execution::{ConnectionId, StreamId};
use folkmoot_proto::client::{ClientFrame, Guard, Operation, Query, Request, Watch};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::{
    ConnEpoch, ReadId, RequestId, ServerId, SessionId, SessionSecret, Tick, WatchId, Zxid,
};

use super::watcher::Watcher;
use super::worker::Worker;
use crate::ctx::Ctx;
use crate::runtime::Known;
use crate::seen::Event;
use crate::wires::Up;

/// The purpose of a request, where its outcome matters to the program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Plain,
    /// A write to a register: the register, and the position in its history.
    Register(usize, usize),
    /// The same for a compare-and-set.
    Swap(usize, usize),
    Acquire(Wanted),
    Release(Hold),
    /// Taking items of a queue.
    Take,
    Setup,
    Join,
    /// Leaving the group, from this incarnation.
    Leave(Zxid),
    Report,
}

/// A request without an outcome.
#[derive(Clone, Debug)]
pub(crate) struct Asked {
    pub(crate) operation: Operation,
    pub(crate) guards: Vec<Guard>,
    pub(crate) purpose: Purpose,
    /// The request was answered with a ticket, and waits.
    pub(crate) waits: bool,
}

/// A request that was sent and has no reply.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    /// The newest zxid that any client had seen when the request was first sent.
    pub(super) floor: Zxid,
    pub(super) times: u32,
}

/// A read without a result.
#[derive(Clone, Debug)]
pub(crate) struct AskedRead {
    pub(crate) query: Query,
    pub(crate) linearizable: bool,
    pub(crate) floor: Zxid,
    /// The registers that it reads, each with the position in its history.
    pub(crate) registers: Vec<(usize, usize)>,
}

/// A request of a session to a recipe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub(crate) recipe: Known,
    pub(crate) name: String,
    /// The part of what the recipe can grant: see [`Known::shares`].
    pub(crate) shares: u64,
}

/// A grant of a recipe to a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hold {
    pub(crate) wanted: Wanted,
    pub(crate) guard: Guard,
    /// The reply of `acquire`, which `release` takes.
    pub(crate) grant: Vec<u8>,
}

impl Hold {
    /// Returns what identifies a grant. One transaction can make several with the same token.
    pub(crate) fn key(&self) -> (String, Zxid) {
        (self.guard.path.clone(), self.guard.token)
    }

    /// Returns the request that releases it.
    pub(crate) fn release(&self) -> Operation {
        let (_, release) = self.wanted.recipe.grants_by();
        Operation::Invoke {
            mount: self.wanted.recipe.mount().to_owned(),
            operation: release.to_owned(),
            payload: self.grant.clone(),
        }
    }
}

/// The stream that carries a session.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attachment {
    pub(super) connection: ConnectionId,
    pub(super) stream: StreamId,
    /// The epoch that heartbeats carry. None until they begin.
    pub(super) epoch: Option<ConnEpoch>,
    /// Some watches were not requested again yet.
    resuming: bool,
    /// The newest request and read that were sent on the stream.
    newest: (RequestId, ReadId),
}

#[derive(Debug)]
pub(crate) struct Session {
    pub(super) core: SessionCore,
    pub(crate) secret: SessionSecret,
    pub(crate) id: Option<SessionId>,
    pub(super) attachment: Option<Attachment>,
    /// The connection to a server that did not serve the session.
    pub(super) avoid: Option<ConnectionId>,
    lease: Option<LeaseView>,
    /// It is opened as by a client of version 3 or later.
    pub(super) names_process: bool,
    /// The program has requested the session's end.
    pub(crate) closing: bool,
    pub(crate) asked: BTreeMap<RequestId, Asked>,
    pub(super) sent: BTreeMap<RequestId, Sent>,
    /// Every request up to this one has its reply.
    pub(super) answered: RequestId,
    pub(crate) last_seen: Zxid,
    pub(crate) reads: BTreeMap<ReadId, AskedRead>,
    /// For each read, the request that must be answered before it.
    pub(super) read_after: BTreeMap<ReadId, RequestId>,
    /// The reads of several nodes that were replaced, because the protocol of their server lacks them.
    pub(super) replaced_reads: BTreeSet<ReadId>,
    /// The zxid of each read of which the stream has delivered some pages, but not the last.
    pub(super) pages: BTreeMap<ReadId, Zxid>,
    pub(crate) watches: BTreeMap<WatchId, Watcher>,
    pub(crate) holds: Vec<Hold>,
    pub(super) grants: Grants,
    /// The keys and leases of all grants that were followed. Their positions are their keys in
    /// `grants`.
    pub(super) followed: Vec<((String, Zxid), LeaseView)>,
    /// The keys of released grants. A reply that still contains one was sent before the release.
    pub(crate) released: BTreeSet<(String, Zxid)>,
    /// The session's role in the group, if it has one.
    pub(crate) worker: Option<Worker>,
}

impl Session {
    pub(crate) fn new(secret: SessionSecret, timeout_ms: u32, name: Option<Worker>) -> Self {
        let mut session = Self {
            core: SessionCore::new(secret, timeout_ms),
            secret,
            id: None,
            attachment: None,
            avoid: None,
            lease: None,
            names_process: true,
            closing: false,
            asked: BTreeMap::new(),
            sent: BTreeMap::new(),
            answered: RequestId::ZERO,
            last_seen: Zxid::ZERO,
            reads: BTreeMap::new(),
            read_after: BTreeMap::new(),
            replaced_reads: BTreeSet::new(),
            pages: BTreeMap::new(),
            watches: BTreeMap::new(),
            holds: Vec::new(),
            grants: Grants::default(),
            followed: Vec::new(),
            released: BTreeSet::new(),
            worker: name,
        };
        if let Some(worker) = &mut session.worker {
            worker.follow_maps(&mut session.core);
        }
        session
    }

    pub(super) fn stream(&self) -> Option<StreamId> {
        self.attachment.map(|attachment| attachment.stream)
    }

    /// Returns whether the program can use the session: it was opened, and its end was not
    /// requested.
    pub(crate) fn is_open(&self) -> bool {
        self.id.is_some() && !self.closing && !self.core.is_over()
    }

    /// Returns whether every request and read has its outcome.
    pub(crate) fn is_settled(&self) -> bool {
        self.core.is_over() || (self.asked.is_empty() && self.reads.is_empty())
    }

    /// Returns the number of unanswered requests, without those that wait.
    pub(crate) fn in_flight(&self) -> usize {
        self.asked.values().filter(|asked| !asked.waits).count()
    }

    /// Submits a request of the program.
    pub(crate) fn ask(&mut self, operation: Operation, guards: Vec<Guard>, purpose: Purpose) {
        if operation == Operation::CloseSession {
            self.closing = true;
            self.holds.clear();
        }
        // The guards are added through a handle of the session, as a program does it.
        let handle = guards.iter().cloned();
        let handle = handle.fold(Guards::default(), |handle, guard| handle.with(guard));
        let id = self
            .core
            .submit(operation.clone(), handle.followed_by(Vec::new()));
        let asked = Asked {
            operation,
            guards,
            purpose,
            waits: false,
        };
        self.asked.insert(id, asked);
    }

    /// Submits a read. Its result must reflect at least the read's `floor`.
    pub(crate) fn read(&mut self, read: AskedRead) {
        let id = match read.query.clone() {
            // The leader serves it, beside the order of the session.
            query @ Query::Recording(_) => self.core.submit_read_at_once(false, query),
            query => self.core.submit_read(read.linearizable, query),
        };
        self.reads.insert(id, read);
    }

    /// Submits a watch.
    pub(crate) fn watch(&mut self, watcher: Watcher) {
        let id = self.core.submit_watch(Watch {
            id: WatchId::ZERO,
            path: watcher.path.clone(),
            scope: watcher.scope,
            from: watcher.position,
            with_snapshot: watcher.wants_snapshot,
            with_data: true,
        });
        self.watches.insert(id, watcher);
    }

    /// Continues the session on a new stream.
    pub(super) fn connected(
        &mut self,
        tick: Tick,
        (connection, stream): (ConnectionId, StreamId),
        servers: usize,
    ) {
        let servers = (1..=servers as u64).map(ServerId);
        self.core.handle_connected(tick, servers.collect());
        self.core.rely_on_server();
        self.attachment = Some(Attachment {
            connection,
            stream,
            epoch: None,
            resuming: self.id.is_some(),
            newest: (self.answered, ReadId::ZERO),
        });
    }

    /// Detaches the session from its stream.
    pub(super) fn detach(&mut self) -> Option<Attachment> {
        self.core.handle_disconnected();
        self.pages.clear();
        self.watches.values_mut().for_each(Watcher::detach);
        self.worker.iter_mut().for_each(Worker::detach);
        self.attachment.take()
    }

    /// Sends the frames that the session has ready.
    pub(super) fn send(&mut self, ctx: &mut Ctx, tick: Tick) {
        while let Some(attachment) = self.attachment
            && let Some(mut frame) = self.core.poll_frame(tick)
        {
            self.note(ctx, &mut frame);
            ctx.send_up(attachment.connection, Up::Frame(attachment.stream, frame));
        }
    }

    /// Records what later replies to an outgoing frame are checked against.
    fn note(&mut self, ctx: &mut Ctx, frame: &mut ClientFrame) {
        let Some(attachment) = &mut self.attachment else {
            return;
        };
        if self.names_process {
            frame.name_process(|process| process.at(([10, 0, 0, 1], 1).into()));
        }
        match frame {
            ClientFrame::Request(request) => {
                attachment.newest.0 = attachment.newest.0.max(request.id);
                let first = Sent {
                    floor: ctx.checks.real_time.floor(),
                    times: 0,
                };
                let sent = self.sent.entry(request.id).or_insert(first);
                sent.times += 1;
                if sent.times == 1
                    && let Some(id) = self.id
                {
                    ctx.checks.asked(id, &self.meant(request));
                }
            }
            ClientFrame::Read(read) => {
                attachment.newest.1 = attachment.newest.1.max(read.id);
                self.read_after.insert(read.id, read.after);
                self.replaced_reads.remove(&read.id);
                let version = ctx.version_of_connection(attachment.connection);
                // The client library also sends a read that every release has.
                if matches!(read.query, Query::Nodes(_)) && version < Some(Version::V6) {
                    let path = "/reg".to_owned();
                    read.query = Query::Exists { path };
                    self.replaced_reads.insert(read.id);
                }
            }
            ClientFrame::Watch(watch) => {
                if let Some(watcher) = self.watches.get_mut(&watch.id) {
                    if std::mem::replace(&mut watcher.sent, true) {
                        ctx.seen.count(Event::WatchResumed);
                    }
                    let (request, read) = attachment.newest;
                    watcher.begun = Some((request.next(), read.next()));
                    watcher.in_place = attachment.resuming && watch.from.is_some();
                }
            }
            ClientFrame::WatchesResumed => attachment.resuming = false,
            ClientFrame::Loads { loads, .. } => {
                // Now and then a load arrives late, with a token by which the member no longer owns
                // the partition.
                if let Some(load) = loads.first_mut().filter(|_| ctx.dice.chance(300)) {
                    load.token = Zxid(load.token.0 - 1);
                }
            }
            _ => {}
        }
    }

    /// Returns a request as the program meant it, to compare it with the committed log.
    fn meant(&self, sent: &Request) -> Request {
        match self.asked.get(&sent.id) {
            Some(asked) => Request {
                guards: asked.guards.clone(),
                operation: asked.operation.clone(),
                ..sent.clone()
            },
            // The client library sent it on its own.
            None => sent.clone(),
        }
    }

    pub(super) fn lease_changed(&mut self, ctx: &mut Ctx, view: LeaseView) {
        let stood = self.lease.map_or(SessionState::Active, |view| view.state);
        if stood == SessionState::Active && view.state == SessionState::Jeopardy {
            ctx.seen.count(Event::Jeopardy);
        }
        self.lease = Some(view);
    }

    /// Returns whether the client still relies on the session.
    pub(crate) fn has_lease(&self, tick: Tick) -> bool {
        let lives = |view: LeaseView| view.state_at(tick) < SessionState::LeaseExpired;
        self.lease.is_some_and(lives)
    }

    /// Returns the partitions that the session considers its own, with their tokens.
    pub(crate) fn partitions(&self, tick: Tick) -> Vec<(PartitionId, Zxid)> {
        let worker = self.worker.as_ref().filter(|_| self.has_lease(tick));
        worker.map_or_else(Vec::new, |worker| worker.claims(tick))
    }
}
