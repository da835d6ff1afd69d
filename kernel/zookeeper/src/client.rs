//! One client: the session behind its connection, and its requests in their order.
//!
//! ZooKeeper answers the requests of a connection one after the other. Here, several writes or
//! several reads can be under way, but not both: a read must see earlier writes, and no later ones.
//! Pings are outside this order.

mod attachment;
mod calls;
mod local;
mod output;
mod read_only;
mod reads;
mod writes;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use folkmoot_core::execution::{ClientEvent, StreamId};
use folkmoot_proto::access::Credential;
use folkmoot_proto::client::{AttachRefused, ClientFrame, Closure, Operation, ServerFrame};
use folkmoot_proto::zookeeper::Identities;
use folkmoot_proto::{ConnEpoch, ReadId, RequestId, SessionId, Tick};

use self::attachment::session_identity;
use self::calls::{CallResult, Pending};
use self::reads::{Reading, ReadsUnderWay};
use crate::backlog::Backlog;
use crate::errors;
use crate::identity::Login;
use crate::jute::{Malformed, Reader};
use crate::large_reads::ReadPhase;
use crate::lease::{Due, Lease};
use crate::records::{self, Change, Hello, Local, Purpose, Request};
use crate::sasl::Exchange;
use crate::statistics::Traffic;
use crate::words::Connection;
use crate::{Action, Shared};

/// The time within which a client must send its hello, in milliseconds.
const HELLO_MS: u64 = 10_000;
/// The least time for which a client can wait for its session, in milliseconds. With a longer timeout, it can
/// wait that long: another server would need the same commits, and one that is unfit disconnects it (rule R69).
const ATTACH_MS: u64 = 2000;
/// The pause before something that was not possible is tried again, in milliseconds.
const RETRY_MS: u64 = 50;
/// The number of writes without a reply. The kernel keeps at least four times as many replies.
const WRITES_MAX: usize = 1024;

#[derive(Debug)]
pub(crate) struct Client {
    id: StreamId,
    pub(crate) address: SocketAddr,
    /// Those that match entries of lists: `named`, the session, and the other hashes of passwords.
    pub(crate) identities: Identities,
    /// Those for `whoAmI` and `auth`, with one hash for each password.
    named: Identities,
    /// Its identity for the cluster's roles. The others are for access control lists.
    pub(crate) credential: Arc<Credential>,
    /// Whether its certificate gets another identity at feature level 3.
    pub(crate) has_former_name: bool,
    login: Option<Box<Login>>,
    /// Whether this connection has opened the session, which has had no role so far and thus holds nothing.
    is_unused: bool,
    phase: Phase,
    /// Whether its hello has an answer. For a slow move, that comes before the attachment.
    is_greeted: bool,
    pub(crate) is_read_only: bool,
    sasl: Exchange,
    pub(crate) traffic: Traffic,
    /// The session, once the kernel has attached it, or has accepted its secret.
    session: Option<(SessionId, ConnEpoch)>,
    password: [u8; 16],
    lease: Lease,
    /// The time of the last frame from the client.
    pub(crate) heard: Tick,
    /// The highest zxid in its hello, or in a reply to a request.
    last_seen: u64,
    /// The number of pings without a reply.
    pings: usize,
    /// The number of replies to pings that have not arrived yet.
    early_replies: usize,
    /// Replies to requests that came before the client had a session.
    early: Vec<u8>,
    /// Whether authentication has failed. The connection ends after the refusal.
    is_refused: bool,
    /// Requests that wait for earlier ones, with their sizes.
    waiting: VecDeque<(i32, usize, Request)>,
    /// Requests whose replies are next, in order.
    under_way: VecDeque<UnderWay>,
    /// The calls that wait or have an unread grant, by the paths of their results.
    pending: BTreeMap<String, Pending>,
    /// The read that finds the waits of earlier connections.
    waits_read: Option<ReadId>,
    /// The results of calls that are being written to nodes, by the request that writes them.
    results: BTreeMap<RequestId, CallResult>,
    /// Those that cannot be written yet: the client is not served, or there was no room. The latter
    /// are written after the client's next write, or at `keep_again`.
    postponed: Vec<CallResult>,
    keep_again: Option<Tick>,
    /// The size of the requests without a reply.
    outstanding_bytes: usize,
    /// The size in the last [`Action::Keeps`].
    pub(crate) reported_bytes: usize,
    reading: Reading,
    backlog: Backlog,
    /// The write that shows whether requests of an earlier connection are left, and a text that only
    /// its own reply contains.
    probe: Option<(RequestId, String)>,
    /// The read that shows whether the root exists.
    root_read: Option<ReadId>,
    /// The time at which a read is repeated: that of the root, or a `sync`.
    read_again: Option<Tick>,
    writes: Writes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The client has not sent its hello.
    New,
    /// The client has no session yet, and is disconnected at this time.
    Attaching(Hello, Tick),
    Open,
    Ended,
}

/// A request that was sent to the kernel, or waits for the reply to an earlier one.
#[derive(Debug)]
struct UnderWay {
    xid: i32,
    bytes: usize,
    kind: Kind,
    /// The request to the kernel, if it is a write.
    write: RequestId,
    reply: Option<Answer>,
}

impl UnderWay {
    /// Takes the reply if the kernel has provided it.
    fn take_answer(&mut self, zxid: u64) -> Option<Answer> {
        match &mut self.kind {
            Kind::Reads(reads) => reads.take_answer(zxid),
            _ => self.reply.take(),
        }
    }
}

#[derive(Debug)]
enum Kind {
    Write(Change),
    Reads(ReadsUnderWay),
    Local(Local),
    /// A call of a recipe, with the creation that the client asked for.
    Call(Change),
    /// The same, if it was refused under this id. The refusal is being written to a node.
    RefusedCall(Change, RequestId),
    /// The cancellation of a wait, with the deletion that the client asked for.
    Withdrawal(Change),
    /// The end of the session.
    Close,
    /// The creation of the root.
    CreateRoot,
}

/// The content of a reply.
#[derive(Debug)]
struct Answer {
    zxid: u64,
    error: i32,
    body: Vec<u8>,
}

/// Writes without a reply. They are sent again after a change of the leader, and executed once.
#[derive(Debug, Default)]
struct Writes {
    last: RequestId,
    unanswered: VecDeque<(RequestId, Operation)>,
    /// The first one to send again, and when.
    again: Option<(Tick, RequestId)>,
}

impl Client {
    pub(crate) fn new(
        id: StreamId,
        address: SocketAddr,
        identities: Identities,
        credential: Credential,
        now: Tick,
    ) -> Self {
        Self {
            id,
            address,
            named: identities.clone(),
            identities,
            credential: Arc::new(credential),
            has_former_name: false,
            login: None,
            is_unused: false,
            phase: Phase::New,
            is_greeted: false,
            is_read_only: false,
            sasl: Exchange::default(),
            traffic: Traffic::new(now),
            session: None,
            password: [0; 16],
            lease: Lease::new(now),
            heard: now,
            last_seen: 0,
            pings: 0,
            early_replies: 0,
            early: Vec::new(),
            is_refused: false,
            waiting: VecDeque::new(),
            under_way: VecDeque::new(),
            pending: BTreeMap::new(),
            waits_read: None,
            results: BTreeMap::new(),
            postponed: Vec::new(),
            keep_again: None,
            outstanding_bytes: 0,
            reported_bytes: 0,
            reading: Reading::default(),
            backlog: Backlog::default(),
            probe: None,
            root_read: None,
            read_again: None,
            writes: Writes::default(),
        }
    }

    /// Returns the session, if heartbeats can renew it.
    pub(crate) fn session(&self) -> Option<(SessionId, ConnEpoch)> {
        self.session
    }

    /// Returns the number and the size of the requests that the client waits for.
    pub(crate) fn outstanding(&self) -> (usize, usize) {
        let count = self.waiting.len() + self.under_way.len() + self.pings;
        (count, self.outstanding_bytes + self.lease.held_bytes())
    }

    /// Returns the size of the replies and events that have not left the gateway. A team's large requests
    /// count too, because they can wait long for its rate.
    pub(crate) fn kept_bytes(&self, cx: &Shared) -> usize {
        let counts = self.outstanding_bytes >= crate::KEPT_BYTES_STEP
            && cx.watches.team(&self.credential.identity).is_some();
        let requests = if counts { self.outstanding_bytes } else { 0 };
        self.backlog.kept() + self.lease.held_bytes() + requests
    }

    /// Returns whether large replies are being read or written for the client.
    pub(crate) fn has_large_reads(&self) -> bool {
        self.reading.is_held_up() || self.backlog.has_large()
    }

    /// Returns whether the server keeps the client's reads waiting. Its pings can be behind them.
    pub(crate) fn awaits_turn(&self) -> bool {
        self.reading.awaits_turn()
    }

    /// Returns whether the client waits for the answer to its hello. It sends no pings meanwhile.
    pub(crate) fn awaits_greeting(&self) -> bool {
        matches!(self.phase, Phase::Attaching(..)) && !self.is_greeted
    }

    /// Describes the connection for operators.
    pub(crate) fn describe(&self) -> Connection<'_> {
        Connection {
            address: self.address,
            session: self.session.map(|(session, _)| session),
            timeout_ms: self.lease.timeout_ms(),
            outstanding: self.outstanding().0,
            traffic: &self.traffic,
        }
    }

    /// Frees the memory of empty queues. Most clients are idle most of the time.
    pub(crate) fn shrink(&mut self) {
        if self.outstanding().0 == 0 {
            self.traffic.shrink();
            self.waiting.shrink_to_fit();
            self.under_way.shrink_to_fit();
            self.writes.unanswered.shrink_to_fit();
        }
    }

    /// Returns whether the gateway has closed the connection.
    pub(crate) fn is_closed(&self) -> bool {
        self.phase == Phase::Ended
    }

    /// Returns whether the session should be touched soon.
    pub(crate) fn is_urgent(&self, now: Tick) -> bool {
        self.lease.is_urgent(now)
    }

    /// Returns when [`Client::handle_timeout`] has something to do.
    pub(crate) fn timeout(&self) -> Option<Tick> {
        let phase = match self.phase {
            Phase::Ended => return None,
            Phase::New => return Some(self.heard.plus_millis(HELLO_MS)),
            Phase::Attaching(_, until) => {
                let lease = self.lease.timeout().filter(|_| self.is_greeted);
                Some(lease.map_or(until, |at| at.min(until)))
            }
            Phase::Open if self.is_read_only => Some(self.read_only_deadline()),
            Phase::Open => self.lease.timeout(),
        };
        let again = self.writes.again.map(|(at, _)| at);
        let times = [
            phase,
            again,
            self.keep_again,
            self.read_again,
            self.reading.timeout(),
        ];
        times.into_iter().flatten().min()
    }

    pub(crate) fn handle_timeout(&mut self, now: Tick, cx: &mut Shared) {
        match self.phase {
            Phase::Ended => return,
            Phase::New if self.heard.plus_millis(HELLO_MS) <= now => return self.close(cx),
            Phase::Attaching(hello, until) if until <= now => {
                if hello.is_new && self.session.is_some() {
                    // Nobody would use the session.
                    self.write(Operation::CloseSession, cx);
                }
                return self.close(cx);
            }
            Phase::Open if self.is_read_only && self.read_only_deadline() <= now => {
                return self.close(cx);
            }
            _ if self.is_greeted => match self.lease.take_due(now) {
                Some(Due::GivenUp) => return self.close(cx),
                Some(Due::Silence) => cx.act(Action::Silence { client: self.id }),
                None => {}
            },
            Phase::New | Phase::Attaching(..) | Phase::Open => {}
        }
        self.review_turn(now, cx);
        if let Some((at, from)) = self.writes.again
            && at <= now
        {
            self.repeat_writes(from, cx);
        }
        if self.keep_again.take_if(|at| *at <= now).is_some() && !self.postponed.is_empty() {
            let result = self.postponed.remove(0);
            self.keep(result, cx);
        }
        if self.read_again.take_if(|at| *at <= now).is_some() {
            if self.root_read.is_some() {
                return self.find_root(cx);
            }
            self.repeat_sync(cx);
        }
    }

    /// Handles a frame from the client. An error means that the connection must be closed.
    pub(crate) fn received(
        &mut self,
        now: Tick,
        bytes: &[u8],
        random: impl FnOnce() -> [u8; 16],
        cx: &mut Shared,
    ) -> Result<(), Malformed> {
        self.forget_early_replies_if_idle();
        let mut frame = Reader(bytes);
        self.heard = now;
        self.traffic.received(bytes.len(), &mut cx.totals);
        match self.phase {
            Phase::Ended => {}
            Phase::New => {
                let hello = Hello::read(frame)?;
                self.last_seen = hello.last_seen;
                self.attach(now, hello, random, cx);
            }
            Phase::Attaching(..) | Phase::Open => {
                let (xid, kind) = (frame.int()?, frame.int()?);
                if let Some(auth) = records::read_auth(kind, frame)? {
                    self.authenticate(now, xid, &auth, cx);
                    return Ok(());
                }
                if records::operations::is_sasl(kind) {
                    let token = frame.buffer()?.unwrap_or_default();
                    self.negotiate(now, xid, token, random, cx);
                    return Ok(());
                }
                if kind == records::operation::PING && !self.lacks_sasl(cx) {
                    self.pinged(now, cx);
                    return Ok(());
                }
                let request = records::read_request(kind, frame, &self.named);
                let malformed = Request::Local(Local::Fails(errors::MARSHALLING));
                let mut request = request.unwrap_or(malformed);
                if self.is_read_only {
                    request = read_only::restrict(request);
                }
                if self.lacks_sasl(cx) {
                    request = Request::Local(Local::LacksSasl);
                }
                self.traffic.requested(now, kind);
                // Entries for `auth` can make a write far larger than its frame.
                let size = bytes.len().max(request.written_bytes());
                self.outstanding_bytes += size;
                self.waiting.push_back((xid, size, request));
                self.proceed(now, cx);
            }
        }
        Ok(())
    }

    /// Sends the replies that are next, and the requests that need not wait.
    fn proceed(&mut self, now: Tick, cx: &mut Shared) {
        loop {
            self.answer(now, cx);
            if self.phase != Phase::Open {
                return;
            }
            self.review_turn(now, cx);
            if self.awaits_login(cx) || self.is_blocked() || self.acknowledge_before_read(cx) {
                return;
            }
            let Some((xid, bytes, request)) = self.waiting.pop_front() else {
                return;
            };
            let kind = self.begin(request, cx);
            self.under_way.push_back(UnderWay {
                xid,
                bytes,
                kind,
                write: self.writes.last,
                reply: None,
            });
        }
    }

    /// Sends the replies that are complete, up to the first one that is not.
    fn answer(&mut self, now: Tick, cx: &mut Shared) {
        while self.phase != Phase::Ended
            && let Some(next) = self.under_way.front()
        {
            let ready = match &next.kind {
                Kind::Local(local) => Some(self.answer_local(local, cx)),
                _ => None,
            };
            let ready = ready.or_else(|| self.under_way.front_mut()?.take_answer(cx.zxid));
            let Some(Answer { zxid, error, body }) = ready else {
                return;
            };
            let Some(done) = self.under_way.pop_front() else {
                return;
            };
            self.outstanding_bytes -= done.bytes;
            if matches!(done.kind, Kind::CreateRoot) {
                self.open(now, cx);
                continue;
            }
            let xid = done.xid;
            self.last_seen = self.last_seen.max(zxid);
            self.traffic.answered(now, xid, zxid, &mut cx.totals);
            self.is_refused |= matches!(done.kind, Kind::Local(Local::LacksSasl));
            let is_last = matches!(
                done.kind,
                Kind::Close | Kind::Local(Local::Close | Local::Unknown | Local::LacksSasl)
            );
            match done.kind {
                Kind::Reads(reads) if reads.purpose == Purpose::Several && error == 0 => {
                    self.send_several(now, (xid, zxid), reads, cx);
                }
                _ => self.send(now, records::reply(xid, zxid, error, &body), cx),
            }
            if is_last {
                self.close_after_reply(now, cx);
            }
        }
    }

    /// Returns whether the next request must wait for earlier ones.
    fn is_blocked(&self) -> bool {
        let is_alone = match self.under_way.back().map(|last| &last.kind) {
            // The next request may be about a node that the call creates.
            Some(Kind::Close | Kind::Call(_) | Kind::RefusedCall(..) | Kind::Withdrawal(_)) => true,
            // Later reads must see what it has waited for.
            Some(Kind::Reads(reads)) => reads.purpose == Purpose::Sync,
            _ => false,
        };
        is_alone
            || !self.backlog.is_empty()
            || match self.waiting.front() {
                Some((.., Request::Write(_) | Request::Call(_) | Request::Close)) => {
                    !self.reading.is_idle() || self.writes.unanswered.len() >= WRITES_MAX
                }
                Some((.., Request::Reads(reads))) => {
                    (reads.purpose == Purpose::Sync && !self.under_way.is_empty())
                        || !self.writes.unanswered.is_empty()
                        || self.reading.is_held_up()
                }
                _ => false,
            }
    }

    /// Sends a request to the kernel.
    fn begin(&mut self, request: Request, cx: &mut Shared) -> Kind {
        match request {
            Request::Write(change) => match self.withdrawn_by(&change) {
                Some(request) => {
                    self.write(Operation::CancelWait { request }, cx);
                    Kind::Withdrawal(change)
                }
                None => self.begin_change(change, cx),
            },
            Request::Call(call) => self.begin_call(call, cx),
            Request::Close => {
                self.write(Operation::CloseSession, cx);
                Kind::Close
            }
            Request::Local(local) => Kind::Local(local),
            Request::Reads(reads) => Kind::Reads(self.begin_reads(reads, cx)),
        }
    }

    /// Handles a frame of the kernel.
    pub(crate) fn handle_frame(&mut self, now: Tick, frame: ServerFrame, cx: &mut Shared) {
        if self.phase == Phase::Ended {
            return;
        }
        match frame {
            ServerFrame::Attached {
                session,
                epoch,
                timeout_ms,
                last_id,
                zxid,
            } => {
                cx.see(zxid);
                let Phase::Attaching(hello, _) = self.phase else {
                    return;
                };
                if !hello.is_new {
                    // The gateway has all watches, and the kernel none.
                    self.to_kernel(ClientFrame::WatchesResumed, cx);
                }
                self.session = Some((session, epoch));
                self.identities.to_mut().push(session_identity(session));
                self.lease.begin(timeout_ms);
                self.writes.last = last_id;
                match self.probe.take() {
                    Some((_, text)) => self.probe(text, cx),
                    None => self.find_root(cx),
                }
            }
            ServerFrame::AttachRefused(reason) => {
                if reason == AttachRefused::TooManySessions {
                    let reason = "the cluster's `sessions_max` or a role's `sessions` permits no further session";
                    self.report("sessions", reason.to_owned(), cx);
                }
                let has_ended = matches!(
                    reason,
                    AttachRefused::UnknownSession | AttachRefused::WrongSecret
                );
                if let Phase::Attaching(hello, _) = self.phase
                    && has_ended
                    && !self.is_greeted
                {
                    let bytes = hello.answer(0, 0, &[0; 16], false);
                    let client = self.id;
                    cx.act(Action::Send { client, bytes });
                }
                self.close(cx);
            }
            ServerFrame::Reply { id, zxid, reply } => {
                cx.see(zxid);
                self.handle_reply(now, id, zxid, reply, cx);
                self.proceed(now, cx);
            }
            ServerFrame::Completion {
                ticket, id, reply, ..
            } => {
                let result = CallResult {
                    ticket,
                    call: id,
                    reply,
                };
                match self.phase {
                    Phase::Open => self.keep(result, cx),
                    // The next ids may still belong to requests of an earlier connection.
                    _ => self.postponed.push(result),
                }
            }
            ServerFrame::ReadReply { id, zxid, result } => {
                cx.see(zxid);
                if self.waits_read == Some(id) {
                    return self.handle_waits(result, cx);
                }
                if self.root_read == Some(id) {
                    return self.handle_root(now, zxid, &result, cx);
                }
                self.handle_read(now, id, result, cx);
                self.proceed(now, cx);
            }
            ServerFrame::Rewind { next } => self.repeat_writes(next, cx),
            ServerFrame::NotAdmitted { id, .. } => {
                self.writes.again = Some((now.plus_millis(RETRY_MS), id));
            }
            ServerFrame::Closing {
                reason: denied @ Closure::AccessDenied(_),
            } => {
                self.report("access", denied.to_string(), cx);
                if self.phase != Phase::Open {
                    cx.act(Action::Denied {
                        credential: Box::new((*self.credential).clone()),
                        reason: denied.to_string(),
                    });
                }
                self.close(cx);
            }
            ServerFrame::SessionEnded { .. } | ServerFrame::Closing { .. } => self.close(cx),
            _ => {}
        }
    }

    fn to_kernel(&self, frame: ClientFrame, cx: &mut Shared) {
        cx.act(Action::Event(ClientEvent::Frame {
            connection: cx.config.connection,
            stream: self.id,
            credential: self.credential.clone(),
            frame,
        }));
    }

    /// Closes the connection after the bytes that were sent. The session stays open.
    pub(crate) fn close(&mut self, cx: &mut Shared) {
        if self.phase != Phase::Ended {
            self.phase = Phase::Ended;
            cx.watches.forget(self.id);
            self.change_turn(ReadPhase::None, cx);
            cx.act(Action::Close { client: self.id });
        }
    }
}
