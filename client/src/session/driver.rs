//! The task that runs a session: it connects [`SessionCore`] to the network and to the handles.

mod command;
mod denials;
mod grants;
mod moves;
mod reads;
mod sink;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use folkmoot_client_core::{
    Grants, LeaseView, MapEvent, MapKey, Output, OwnerEvent, OwnershipTracker, SessionCore,
    WatchEvent,
};
use folkmoot_proto::client::{ClientFrame, Closure, MOVING, Query, ReadOutcome, ServerFrame};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::{ConnEpoch, RequestId, SessionId, Tick, WatchId, Zxid};
use rustc_hash::FxHashMap;
use tokio::runtime;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use tokio::time::Instant;

pub(crate) use self::command::{Command, Holding};
use self::denials::Denials;
pub(crate) use self::grants::Following;
use self::reads::Readers;
pub(crate) use self::sink::{WatchSink, event_bytes};
use crate::error::{ConnectError, NoResponse, ReadError, Unreachable, WriteError};
use crate::gate::Gate;
use crate::partitions::map_watch::MapState;
use crate::session::clock::{self, Alarm};
use crate::session::pending::{FollowUp, PendingRequest};
use crate::transport::link::{Link, Notice};
use crate::transport::links::Links;
use crate::transport::silence::{Awaited, Waiting};
use crate::transport::stream::{FrameStream, StreamLost};

/// The maximum number of requests and reads without a reply. Handles hold back further ones.
pub(crate) const BACKLOG_MAX: usize = 8192;

/// The number of bytes in the write buffer at which no more frames are encoded.
const WRITE_BUFFER_BYTES: usize = 256 * 1024;

/// The time that the task has to send the submitted requests after the last handle is dropped.
const LINGER: Duration = Duration::from_secs(1);

/// The reply to a request.
pub(crate) type RequestResult = Result<(Zxid, Outcome), WriteError>;
/// The reply to a read.
pub(crate) type ReadResult = Result<(Zxid, ReadOutcome), ReadError>;

/// The channel for the reply to a read, and the read's permit.
pub(crate) type PendingRead = (oneshot::Sender<ReadResult>, OwnedSemaphorePermit);

/// Identifies a call, a watch or a map in the commands from a handle to the task.
pub(crate) type Key = u64;

/// The result of opening a session.
#[derive(Clone, Debug)]
pub(crate) struct Opened {
    pub(crate) session: SessionId,
    pub(crate) timeout: Duration,
    /// The reason why the servers refuse the session at present.
    pub(crate) denial: watch::Receiver<Option<String>>,
    /// See [`SessionCore::behind_since`].
    pub(crate) behind_since: watch::Receiver<Option<Tick>>,
    /// The runtime of the session's task.
    pub(crate) runtime: Option<runtime::Id>,
}

/// Returns the runtime of the caller.
pub(crate) fn current_runtime() -> Option<runtime::Id> {
    runtime::Handle::try_current().ok().map(|its| its.id())
}

struct Attachment {
    link: Arc<Link>,
    stream: FrameStream,
    registered: Option<(SessionId, ConnEpoch)>,
    /// The beginning, or the last time at which an overdue answer came.
    since: Instant,
    /// A watch was sent, and no frame has arrived since.
    awaits_watch: bool,
    waiting: Option<Waiting>,
    /// The reason why the session looks for another server meanwhile.
    overdue: Option<String>,
}

impl Attachment {
    fn is_attached(&self) -> bool {
        self.registered.is_some_and(|(_, epoch)| epoch != MOVING)
    }
}

type Connecting =
    Pin<Box<dyn Future<Output = Result<(Arc<Link>, FrameStream), Unreachable>> + Send>>;

/// The state of the task.
pub(crate) struct Driver {
    core: SessionCore,
    /// The name under which the session opens, in place of that of this program.
    program: Option<&'static str>,
    links: Links,
    commands: mpsc::UnboundedReceiver<Command>,
    commands_gate: Gate,
    attachment: Option<Attachment>,
    connecting: Option<Connecting>,
    notices: (
        mpsc::UnboundedSender<Notice>,
        mpsc::UnboundedReceiver<Notice>,
    ),
    notices_gate: Gate,
    pending: FxHashMap<RequestId, PendingRequest>,
    /// Requests that the task itself will submit, with the time for each.
    later: Vec<(Instant, FollowUp)>,
    calls: FxHashMap<Key, RequestId>,
    reads: Readers,
    alarm: Alarm,
    watches: FxHashMap<WatchId, (WatchSink, Key)>,
    watch_keys: FxHashMap<Key, WatchId>,
    /// The watched maps by key, each with the channel for its updates, if there is one.
    maps: FxHashMap<Key, (MapKey, Option<watch::Sender<MapState>>)>,
    owners: FxHashMap<Key, mpsc::UnboundedSender<OwnerEvent>>,
    grants: Grants,
    denials: Denials,
    followed: FxHashMap<Key, Following>,
    lease: watch::Sender<LeaseView>,
    behind_since: watch::Sender<Option<Tick>>,
    opened: Option<oneshot::Sender<Result<Opened, ConnectError>>>,
    /// The generation of the last connection that failed.
    avoid: Option<u64>,
    /// The number of attachments that have failed in a row.
    failures: u32,
    began: Instant,
    /// Both clocks after the last event. One reading serves until the task waits again.
    now: (Tick, Instant),
    /// The deadline for sending the remaining requests. It is set when the last handle is dropped.
    deadline: Option<Instant>,
}

impl Driver {
    /// Creates the task for a new session.
    pub(crate) fn new(
        core: SessionCore,
        links: Links,
        commands: mpsc::UnboundedReceiver<Command>,
        lease: watch::Sender<LeaseView>,
        opened: oneshot::Sender<Result<Opened, ConnectError>>,
    ) -> Self {
        Self {
            core,
            program: None,
            reads: Readers::new(links.config().request_timeout),
            links,
            commands,
            commands_gate: Gate::default(),
            attachment: None,
            connecting: None,
            notices: mpsc::unbounded_channel(),
            notices_gate: Gate::default(),
            pending: FxHashMap::default(),
            later: Vec::new(),
            calls: FxHashMap::default(),
            alarm: Alarm::default(),
            watches: FxHashMap::default(),
            watch_keys: FxHashMap::default(),
            maps: FxHashMap::default(),
            owners: FxHashMap::default(),
            grants: Grants::default(),
            denials: Denials::default(),
            followed: FxHashMap::default(),
            lease,
            behind_since: watch::Sender::default(),
            opened: Some(opened),
            avoid: None,
            failures: 0,
            began: Instant::now(),
            now: (clock::now(), Instant::now()),
            deadline: None,
        }
    }

    pub(crate) fn with_program(self, program: Option<&'static str>) -> Self {
        Self { program, ..self }
    }

    /// Runs until the session has ended or every handle was dropped.
    pub(crate) async fn run(mut self) {
        loop {
            self.carry_out(self.now.0);
            self.publish_behind_since();
            if self.core.is_over() || self.is_done() {
                break;
            }
            self.connect_if_needed();
            if let Err(lost) = self.fill_write_buffer() {
                self.detach(&lost.to_string());
                continue;
            }
            self.turn().await;
        }
        self.leave();
    }

    /// Waits for the next event, and passes it to [`SessionCore`].
    async fn turn(&mut self) {
        let (now, instant) = self.now;
        let due = [self.core.poll_timeout(now), self.grants.poll_timeout()];
        let wake = due
            .into_iter()
            .flatten()
            .min()
            .map(|tick| instant + Duration::from_micros(tick.0.saturating_sub(now.0)));
        let later = self.later.iter().map(|(at, _)| *at).min();
        let wake = [wake, self.deadline, later, self.reads.deadline()];
        let wake = wake.into_iter().flatten().min();
        tokio::select! {
            command = self.commands_gate.wait(|cx| self.commands.poll_recv(cx)), if self.deadline.is_none() => match command {
                Some(first) => self.handle_commands(first),
                None => self.deadline = Some(Instant::now() + LINGER),
            },
            connected = finished(&mut self.connecting) => self.handle_connected(connected),
            progress = progress(&mut self.attachment) => match progress {
                Ok(()) => self.handle_frames(),
                Err(lost) => self.detach(&lost.to_string()),
            },
            Some(Notice::Renewed { sent, position }) = self.notices_gate.wait(|cx| self.notices.1.poll_recv(cx)) => {
                self.core.handle_heartbeat_ack(clock::now(), sent, position);
            }
            () = self.alarm.by(wake) => {}
        }
        self.now = (clock::now(), Instant::now());
        let (now, instant) = self.now;
        self.core.handle_timeout(now);
        self.grants.handle_timeout(now, &mut self.core);
        self.reads.expire(instant);
        for (_, due) in self.later.extract_if(.., |(at, _)| *at <= instant) {
            let id = self.core.submit(due.operation, Vec::new());
            self.pending
                .insert(id, PendingRequest::detached(due.on_abandoned));
        }
    }

    /// Returns whether the task can end: the caller no longer waits for the session to open; or
    /// every handle was dropped, and the remaining requests have replies or cannot be sent soon.
    fn is_done(&self) -> bool {
        let Some(deadline) = self.deadline else {
            return self.opened.as_ref().is_some_and(oneshot::Sender::is_closed);
        };
        let nothing_left = self.core.backlog() == 0 && self.later.is_empty();
        nothing_left || self.attachment.is_none() || Instant::now() >= deadline
    }

    fn handle_frames(&mut self) {
        let now = clock::now();
        loop {
            let Some(attachment) = &mut self.attachment else {
                return;
            };
            let server = attachment.link.server;
            let lost = match attachment.stream.take::<ServerFrame>() {
                Ok(None) => return,
                Ok(Some(frame)) => {
                    // A further wait begins with short pauses between its probes.
                    (attachment.awaits_watch, attachment.waiting) = (false, None);
                    if let ServerFrame::ReadReply { id, .. } = frame
                        && frame.is_page_with_more()
                    {
                        self.reads.page_arrived(Instant::now(), id);
                    }
                    match self.core.handle_frame(now, server, frame) {
                        Ok(()) => {
                            self.carry_out(now);
                            continue;
                        }
                        Err(violation) => violation.to_string(),
                    }
                }
                Err(lost) => lost.to_string(),
            };
            self.detach(&lost);
            return;
        }
    }

    /// Encodes the frames that can be sent now, and records what the session waits for.
    fn fill_write_buffer(&mut self) -> Result<(), StreamLost> {
        let Some(attachment) = &mut self.attachment else {
            return Ok(());
        };
        let (now, _) = self.now;
        while attachment.stream.queued() < WRITE_BUFFER_BYTES {
            match self.core.poll_frame(now) {
                Some(mut frame) => {
                    adapt(&mut frame, attachment, self.program);
                    attachment.awaits_watch |= matches!(frame, ClientFrame::Watch(_));
                    attachment.stream.queue(&frame)?;
                }
                None => break,
            }
        }
        // A call that waits in the cluster has had its first reply.
        let is_attached = attachment.is_attached();
        let awaited = if !is_attached || self.core.backlog() > 0 || attachment.awaits_watch {
            Some(Awaited::Reply)
        } else if self.pending.is_empty() && self.watches.is_empty() && self.maps.is_empty() {
            None
        } else {
            Some(Awaited::Event)
        };
        if attachment.waiting.as_ref().map(Waiting::awaited) != awaited {
            attachment.waiting = awaited.map(|awaited| attachment.link.expect(awaited));
        }
        Ok(())
    }

    fn leave(&mut self) {
        self.detach("the session's task has ended");
        if let Some(opened) = self.opened.take() {
            let after = self.links.config().connect_timeout;
            let _ = opened.send(Err(ConnectError::NoLeader { after }));
        }
    }

    fn hold(&mut self, key: Key, holding: Holding) {
        let map = MapKey {
            group: holding.group.clone(),
            detail: folkmoot_proto::partition::MapDetail::Full,
        };
        self.core.submit_map(map.clone());
        self.maps.insert(key, (map, None));
        self.owners.insert(key, holding.events);
        let Holding {
            group,
            member,
            incarnation,
            table,
            ..
        } = holding;
        let holder = OwnershipTracker::new(group, member, incarnation, table);
        self.core.hold(clock::now(), key, holder);
    }

    fn end_map(&mut self, key: Key) {
        if let Some((map, _)) = self.maps.remove(&key)
            && !self.maps.values().any(|(other, _)| *other == map)
        {
            self.core.end_map(&map);
        }
    }

    /// Carries out the outputs of [`SessionCore`].
    fn carry_out(&mut self, now: Tick) {
        self.notify_holders();
        while let Some(output) = self.core.poll_output() {
            let Some(output) = self.grants.filter(now, &mut self.core, output) else {
                self.notify_holders();
                continue;
            };
            match output {
                Output::Answer(answer) => {
                    let zxid = answer.zxid;
                    let result = answer.reply.map(|outcome| (zxid, outcome));
                    self.answer(answer.id, result.map_err(WriteError::from));
                }
                Output::Waits(id) => {
                    if let Some(pending) = self.pending.get_mut(&id) {
                        pending.wait();
                    }
                }
                Output::NoResponse { id, sent } => {
                    let ended = self.ended(sent);
                    self.answer(id, Err(WriteError::NoResponse(ended)));
                }
                Output::ReadAnswer(answer) => {
                    let zxid = answer.zxid;
                    let result = answer.result.map(|outcome| (zxid, outcome));
                    self.reads
                        .answer(answer.id, result.map_err(ReadError::from));
                }
                Output::ReadUnanswered { id, sent } => {
                    let ended = self.ended(sent);
                    self.reads.answer(id, Err(ReadError::NoResponse(ended)));
                }
                Output::Watch(id, event) => self.notify_watch(id, event),
                Output::Map(map, event) => self.notify_map(&map, &event),
                Output::Owner(key, event) => {
                    if let Some(owner) = self.owners.get(&key) {
                        let _ = owner.send(event);
                    }
                }
                Output::Attached {
                    session,
                    epoch,
                    timeout_ms,
                } => {
                    self.handle_attached(session, epoch, timeout_ms);
                }
                Output::Moving {
                    session,
                    timeout_ms,
                } => {
                    if let Some(attachment) = &mut self.attachment {
                        attachment.registered = Some((session, MOVING));
                    }
                    self.register(timeout_ms);
                }
                Output::Heartbeat { timeout_ms } => self.register(timeout_ms),
                Output::Lease(view) => {
                    self.lease.send_replace(view);
                }
                Output::Move { reason } => {
                    let (is_denied, reason) = (
                        matches!(reason, Closure::AccessDenied(_)),
                        reason.to_string(),
                    );
                    self.handle_refusal(is_denied.then_some(&reason));
                    self.handle_move(reason);
                }
                Output::OpenRefused(refused) => {
                    if let Some(opened) = self.opened.take() {
                        let _ = opened.send(Err(ConnectError::Refused(refused)));
                    }
                }
                Output::Ended { expired } => tracing::debug!(expired, "the session has ended"),
            }
        }
    }

    /// Follows [`Driver::carry_out`], so that a watch has its events before it counts as current.
    fn publish_behind_since(&self) {
        let since = self.core.behind_since();
        if *self.behind_since.borrow() != since {
            self.behind_since.send_replace(since);
        }
    }

    fn ended(&self, sent: bool) -> NoResponse {
        let state = self.lease.borrow().state;
        let expired = state == crate::SessionState::Ended { expired: true };
        NoResponse::SessionEnded { expired, sent }
    }

    fn answer(&mut self, id: RequestId, result: RequestResult) {
        let Some(pending) = self.pending.remove(&id) else {
            return;
        };
        if let Some(key) = pending.key {
            self.calls.remove(&key);
        }
        let follow_up = pending.answer(result);
        self.follow(follow_up);
    }

    fn follow(&mut self, follow_up: Option<FollowUp>) {
        if let Some(follow_up) = follow_up {
            let at = Instant::now() + follow_up.after;
            self.later.push((at, follow_up));
        }
    }

    /// Includes the session in the heartbeats of its connection, which sends one immediately.
    fn register(&self, timeout_ms: u32) {
        if let Some(attachment) = &self.attachment
            && let Some((session, epoch)) = attachment.registered
            && session != SessionId::ZERO
        {
            attachment
                .link
                .register(session, epoch, timeout_ms, self.notices.0.clone());
        }
    }

    fn handle_attached(&mut self, session: SessionId, epoch: ConnEpoch, timeout_ms: u32) {
        if let Some(attachment) = &mut self.attachment {
            attachment.registered = Some((session, epoch));
        }
        self.register(timeout_ms);
        let timeout = Duration::from_millis(u64::from(timeout_ms));
        self.denials.clear();
        self.denials.is_attached = true;
        if let Some(opened) = self.opened.take() {
            let denial = self.denials.reason.subscribe();
            let _ = opened.send(Ok(Opened {
                session,
                timeout,
                denial,
                behind_since: self.behind_since.subscribe(),
                runtime: current_runtime(),
            }));
        }
    }

    fn notify_map(&mut self, map: &MapKey, event: &MapEvent) {
        let followers = self.maps.values().filter(|(followed, _)| followed == map);
        for updates in followers.filter_map(|(_, updates)| updates.as_ref()) {
            updates.send_modify(|state| state.apply(map, event));
        }
        if !matches!(event, MapEvent::Through(_)) {
            self.maps.retain(|_, (followed, _)| followed != map);
        }
    }

    fn notify_watch(&mut self, id: WatchId, event: WatchEvent) {
        let Some((sink, key)) = self.watches.get(&id) else {
            return;
        };
        if !sink.deliver(event) {
            self.watch_keys.remove(key);
            self.watches.remove(&id);
            self.core.end_watch(id);
        }
    }
}

/// Adapts a frame to the server that gets it.
fn adapt(frame: &mut ClientFrame, attachment: &Attachment, program: Option<&str>) {
    let version = attachment.stream.version();
    if version < Version::V4 {
        frame.replace_samples_and_reads_of_loads();
    }
    // An earlier release would close the connection. It answers this read for any identity.
    if let ClientFrame::Read(read) = frame
        && match read.query {
            Query::PluginLog(_) | Query::PolicyReason(_) => version < Version::V5,
            Query::Nodes(_) => version < Version::V6,
            _ => false,
        }
    {
        let path = "/".to_owned();
        read.query = Query::Exists { path };
    }
    match frame {
        _ if attachment.link.is_local() => frame.name_process(|mut process| {
            process.program = Some(folkmoot_proto::session::ClientProcess::HTTP_API.to_owned());
            process
        }),
        _ if version >= Version::V3 => frame.name_process(|_| {
            let mut process = crate::session::sessions::this_process();
            process.program = program.map(str::to_owned).or(process.program);
            process
        }),
        // An earlier release would close the connection. It refuses this read instead.
        ClientFrame::Read(read)
            if matches!(
                read.query,
                Query::Sessions(_) | Query::Access(_) | Query::Ttl(_)
            ) =>
        {
            let path = "/folkmoot/sessions".to_owned();
            read.query = Query::Get { path };
        }
        ClientFrame::Request(request) => request.operation.refuse_node_writes(),
        _ => {}
    }
}

async fn finished(
    connecting: &mut Option<Connecting>,
) -> Result<(Arc<Link>, FrameStream), Unreachable> {
    match connecting {
        Some(connecting) => connecting.as_mut().await,
        None => std::future::pending().await,
    }
}

/// Writes and reads, until bytes have arrived or a full write buffer has room.
async fn progress(attachment: &mut Option<Attachment>) -> Result<(), StreamLost> {
    let Some(Attachment { stream, .. }) = attachment else {
        return std::future::pending().await;
    };
    loop {
        let queued = stream.queued();
        stream.progress().await?;
        let has_read = stream.queued() == queued;
        if has_read || queued >= WRITE_BUFFER_BYTES {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests;
