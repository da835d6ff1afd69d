//! The state machine of a session, without I/O: frames go in and out, and the time is an argument.
//!
//! The client library runs [`SessionCore`] in a task, and the simulator runs it in virtual time, so
//! that the simulator tests the code that users link. Inputs are passed to `handle_*` and
//! `submit*`; frames and outputs are taken from `poll_*`.
//!
//! This crate keeps a session correct while connections are lost. It repeats requests (rules R2,
//! R10), and tracks waits (rule R11), watches (rule R29), partition maps and the leases of
//! partitions (rule R35), and the lease of the session (rule R16).

mod backoff;
mod copies;
mod followers;
mod grants;
mod guards;
mod heartbeats;
mod holder;
mod invariants;
mod lease;
mod leaving;
mod maps;
mod output;
mod reads;
mod renamed;
mod replicas;
mod requests;
mod revocation;
mod sampler;
#[cfg(test)]
mod tests;
mod watches;

use std::collections::VecDeque;

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::client::{
    AttachRefused, ClientFrame, Closure, Guard, NO_SESSION, NotAdmitted, Operation, Query,
    ServerFrame, Watch,
};
use folkmoot_proto::group::GroupOperation;
use folkmoot_proto::{
    ConnEpoch, ReadId, RequestId, ServerId, SessionId, SessionSecret, Tick, WatchId, Zxid,
};

use backoff::Backoff;
pub use copies::{FullMap, MapCopy, MapHistory, Routed, RoutingMap, SharedCopy};
pub use followers::{
    Admission, BadTicket, CopyTicket, Follower, Followers, Replication, ReplicationStep,
};
pub use grants::{GrantEvent, GrantKey, Grants, grant_lease};
pub use guards::Guards;
pub use heartbeats::{Heartbeat, Heartbeats};
pub use holder::{
    DataState, Grant, HolderEnd, OwnerEvent, OwnershipTracker, Preparing, SharedTable, Source,
    Table,
};
use invariants::Checked;
use lease::Lease;
pub use lease::{CLOCK_DRIFT_PERMILLE, LeaseView, SessionState};
pub use leaving::Leaving;
pub use maps::{HolderKey, MapEvent, MapKey};
use maps::{MapFrame, MapOutput, Maps};
pub use output::{Output, Violation};
pub use reads::ReadAnswer;
use reads::{ReadFrame, Reads};
pub use requests::Answer;
use requests::{FirstReply, Requests};
#[doc(hidden)]
pub use revocation::remaining_servers;
pub use sampler::KeySampler;
pub use watches::{WatchError, WatchEvent};
use watches::{WatchFrame, WatchOutput, Watches};

/// The servers that the client can connect to.
pub type Servers = Vec<ServerId>;

#[derive(Debug)]
enum Phase {
    /// There is no stream.
    Detached,
    /// A stream is open, and the first frame was sent at this time. Heartbeats begin if the answer is late.
    Attaching { since: Tick, beats: bool },
    /// The server accepts requests.
    Attached { since: Tick },
    /// The session has ended, or was refused.
    Over,
}

/// The reason why trackers end when the session is being closed.
const CLOSED: HolderEnd = HolderEnd::Session { expired: false };

/// The state machine of one session.
#[derive(Debug)]
pub struct SessionCore {
    secret: SessionSecret,
    /// The requested timeout, then the one that the cluster granted.
    timeout_ms: u32,
    session: Option<SessionId>,
    /// The cluster has no such session, so no heartbeat is overdue.
    only_reads: bool,
    phase: Phase,
    /// The latest transaction that the client has received completely.
    last_seen: Zxid,
    /// The time at which the first `Open` was sent. The cluster may count the timeout from then.
    opened_at: Option<Tick>,
    requests: Requests,
    reads: Reads,
    watches: Watches,
    maps: Maps,
    lease: Option<Lease>,
    published: Option<LeaseView>,
    servers: Servers,
    greeting: Option<ClientFrame>,
    outputs: VecDeque<Output>,
    /// The session is being closed.
    closing: bool,
    /// The reason for the last [`Output::Move`] on this stream, while it applies.
    leaving: Option<Leaving>,
    /// See [`SessionCore::rely_on_server`].
    relies_on_server: bool,
    /// The server waits for the notification that all watches were resumed.
    resuming: bool,
    /// The last renewal of the lease before the session lost a stream on which it had caught up.
    last_current_at: Option<Tick>,
    checked: Checked,
}

impl SessionCore {
    /// Creates the state of a session that is not open yet.
    pub fn new(secret: SessionSecret, timeout_ms: u32) -> Self {
        Self {
            secret,
            timeout_ms,
            session: None,
            only_reads: false,
            phase: Phase::Detached,
            last_seen: Zxid::ZERO,
            opened_at: None,
            requests: Requests::default(),
            reads: Reads::default(),
            watches: Watches::default(),
            maps: Maps::default(),
            lease: None,
            published: None,
            servers: Vec::new(),
            greeting: None,
            outputs: VecDeque::new(),
            closing: false,
            leaving: None,
            relies_on_server: false,
            resuming: false,
            last_current_at: None,
            checked: Checked::default(),
        }
    }

    /// Creates the state of a client that only reads, at a server without a leader. See [`NO_SESSION`].
    pub fn without_session() -> Self {
        Self {
            only_reads: true,
            ..Self::new(NO_SESSION.1, 0)
        }
    }

    /// Adds a write to the session's order. A request to leave a group or to close the session ends
    /// the ownership of partitions here, before it is sent: the cluster then assigns them to other
    /// members without waiting for the lease.
    pub fn submit(&mut self, operation: Operation, guards: Vec<Guard>) -> RequestId {
        let closes = operation == Operation::CloseSession;
        let leaves = match &operation {
            Operation::Group {
                group,
                member,
                operation: GroupOperation::Leave,
            } => Some((group.clone(), member.clone())),
            _ => None,
        };
        let id = self.requests.submit(operation, guards);
        if closes {
            self.closing = true;
            self.revoke_lease();
            let events = self.maps.end_trackers(|_| true, &CLOSED);
            self.notify_owners(events);
        }
        if let Some((group, member)) = leaves {
            let events = self.maps.leave(id, group, member);
            self.notify_owners(events);
        }
        id
    }

    /// Adds a read. It reflects all requests that were submitted before it.
    pub fn submit_read(&mut self, linearizable: bool, query: Query) -> ReadId {
        self.reads
            .submit(self.requests.last_submitted(), linearizable, query)
    }

    /// Adds a read that does not wait for requests. It reflects those that have a reply.
    pub fn submit_read_at_once(&mut self, linearizable: bool, query: Query) -> ReadId {
        self.reads.submit(RequestId::ZERO, linearizable, query)
    }

    /// Adds a watch, and returns its id.
    pub fn submit_watch(&mut self, watch: Watch) -> WatchId {
        self.watches.submit(watch)
    }

    /// Cancels the wait of a request. Returns the id of the cancellation, or `None` if the request
    /// has already ended.
    pub fn cancel(&mut self, id: RequestId) -> Option<RequestId> {
        self.requests.cancel(id)
    }

    /// Cancels the wait of a request whose caller has given up.
    pub fn abandon(&mut self, id: RequestId) {
        if !self.closing {
            self.requests.abandon(id);
        }
    }

    /// Ends a watch.
    pub fn end_watch(&mut self, id: WatchId) {
        self.watches.end(id);
    }

    /// Watches a partition map. Returns its copy and, if the map was already watched, the last
    /// transaction that the copy reflects.
    pub fn submit_map(&mut self, map: MapKey) -> (SharedCopy, Option<Zxid>) {
        self.maps.submit(map)
    }

    /// Ends the watch of a partition map.
    pub fn end_map(&mut self, map: &MapKey) {
        self.maps.end(map);
    }

    /// Tracks the partitions of a member. The map must have been submitted before. If the member
    /// has left, or its request to leave was submitted, it owns nothing.
    pub fn hold(&mut self, now: Tick, key: HolderKey, holder: OwnershipTracker) {
        if self.closing || self.maps.has_left(&holder) {
            let why = if self.closing {
                CLOSED
            } else {
                HolderEnd::Left
            };
            self.notify_owners(vec![(key, OwnerEvent::Ended(why))]);
            return;
        }
        let group = holder.group.clone();
        self.maps.hold(key, holder);
        self.maps.apply_copy(&group);
        self.settle_maps(now);
    }

    /// Stops tracking the partitions of a member.
    pub fn end_hold(&mut self, key: HolderKey) {
        self.maps.end_tracker(key);
    }

    /// Returns the number of requests and reads without a reply.
    pub fn backlog(&self) -> usize {
        self.requests.unanswered() + self.reads.pending()
    }

    pub fn is_over(&self) -> bool {
        matches!(self.phase, Phase::Over)
    }

    fn is_attached(&self) -> bool {
        matches!(self.phase, Phase::Attached { .. })
    }

    fn has_caught_up(&self) -> bool {
        self.is_attached() && self.watches.have_caught_up() && self.maps.have_caught_up()
    }

    /// After the loss of a stream, returns the time from which the watches and maps can lack changes,
    /// until all of them have caught up. The lease does not show this, because a new server renews it first.
    pub fn behind_since(&self) -> Option<Tick> {
        self.last_current_at.filter(|_| !self.has_caught_up())
    }

    /// Handles a new stream to a server.
    pub fn handle_connected(&mut self, now: Tick, servers: Servers) {
        if self.is_over() {
            return;
        }
        self.servers = servers;
        (self.leaving, self.relies_on_server) = (None, false);
        self.phase = Phase::Attaching {
            since: now,
            beats: false,
        };
        let session = self.session.or(self.only_reads.then_some(NO_SESSION.0));
        self.greeting = Some(match session {
            None => {
                let first = self.opened_at.get_or_insert(now);
                if mutation::is_on(Mutation::LeaseFromLastOpen) {
                    *first = now;
                }
                ClientFrame::Open {
                    secret: self.secret,
                    timeout_ms: self.timeout_ms,
                }
            }
            Some(session) => ClientFrame::Resume {
                session,
                secret: self.secret,
                last_seen: self.last_seen,
            },
        });
    }

    /// Ends a session that no server accepts or closes any more.
    pub fn give_up(&mut self) {
        if !self.is_over() {
            self.end(!self.closing);
        }
    }

    /// Handles the loss of the stream.
    pub fn handle_disconnected(&mut self) {
        if self.has_caught_up() {
            self.last_current_at = self.lease.as_ref().map(Lease::renewed);
        }
        if !self.is_over() {
            self.phase = Phase::Detached;
            self.greeting = None;
        }
    }

    /// Handles the acknowledgement of the heartbeat that was sent at `sent`. If it has a position,
    /// it also extends the leases of partitions once their map has been applied up to there
    /// (rule R35).
    pub fn handle_heartbeat_ack(&mut self, now: Tick, sent: Tick, position: Option<Zxid>) {
        let sent = match mutation::is_on(Mutation::LeaseFromReceipt) {
            true => now,
            false => sent,
        };
        if let Some(lease) = &mut self.lease {
            lease.renew(sent);
        }
        self.publish_lease(now);
        self.maps.handle_acknowledgement(now, sent, position);
        self.settle_maps(now);
    }

    /// Handles a frame that arrived from `server` on the current stream.
    pub fn handle_frame(
        &mut self,
        now: Tick,
        server: ServerId,
        frame: ServerFrame,
    ) -> Result<(), Violation> {
        match (&self.phase, frame) {
            (Phase::Over | Phase::Detached, _) => Ok(()),
            (_, ServerFrame::SessionEnded { expired }) => {
                self.end(expired);
                Ok(())
            }
            (_, ServerFrame::Closing { reason }) => {
                self.request_move(reason);
                Ok(())
            }
            (
                Phase::Attaching { .. },
                ServerFrame::Attached {
                    session,
                    epoch,
                    timeout_ms,
                    last_id,
                    zxid,
                },
            ) => self.attach(now, (session, epoch), timeout_ms, last_id, zxid),
            (Phase::Attaching { .. }, ServerFrame::AttachRefused(refused)) => {
                self.refuse(refused);
                Ok(())
            }
            (Phase::Attached { .. }, frame) => self.handle_attached_frame(now, server, frame),
            (Phase::Attaching { .. }, _) => Err(Violation::Unexpected),
        }
    }

    fn attach(
        &mut self,
        now: Tick,
        (session, epoch): (SessionId, ConnEpoch),
        timeout_ms: u32,
        last_id: RequestId,
        zxid: Zxid,
    ) -> Result<(), Violation> {
        match self.session {
            Some(expected) if expected != session => {
                return Err(Violation::OtherSession {
                    expected,
                    actual: session,
                });
            }
            Some(_) => self.resuming = true,
            None => {
                self.session = Some(session);
                let opened_at = self.opened_at.unwrap_or(now);
                self.lease = Some(Lease::begin(opened_at, timeout_ms));
            }
        }
        self.requests.attached(last_id)?;
        self.reads.attached();
        self.watches.attached();
        self.maps.attached();
        self.timeout_ms = timeout_ms;
        self.last_seen = self.last_seen.max(zxid);
        self.phase = Phase::Attached { since: now };
        // `Attached` lets the application use the session, so the lease is published before it.
        self.publish_lease(now);
        self.outputs.push_back(Output::Attached {
            session,
            epoch,
            timeout_ms,
        });
        Ok(())
    }

    fn refuse(&mut self, refused: AttachRefused) {
        match (refused, self.session) {
            (AttachRefused::NoLeader, _) => {
                self.request_move(Closure::Other(AttachRefused::NoLeader.to_string()));
            }
            (AttachRefused::UnknownSession, Some(_)) => self.end(!self.closing),
            (refused, None) => {
                self.phase = Phase::Over;
                self.outputs.push_back(Output::OpenRefused(refused));
                self.drain(false);
            }
            // A correct server does not refuse an existing session for any of the other reasons.
            (refused, Some(_)) => self.request_move(Closure::Other(refused.to_string())),
        }
    }

    fn handle_attached_frame(
        &mut self,
        now: Tick,
        server: ServerId,
        frame: ServerFrame,
    ) -> Result<(), Violation> {
        match frame {
            ServerFrame::Reply { id, zxid, reply } => {
                self.last_seen = self.last_seen.max(zxid);
                let executed = reply.is_ok().then_some(zxid);
                let stays_open = reply.is_err() && self.requests.awaits_close(id);
                let answer = self.requests.handle_reply(id, zxid, reply)?;
                self.maps.handle_answer(id, executed);
                self.outputs.extend(answer.map(|reply| match reply {
                    FirstReply::Answer(answer) => Output::Answer(answer),
                    FirstReply::Waits(id) => Output::Waits(id),
                }));
                // The program has given up its grants, and heartbeats would keep them for ever.
                if stays_open {
                    self.give_up();
                }
            }
            ServerFrame::Completion {
                ticket,
                id,
                zxid,
                reply,
            } => {
                self.last_seen = self.last_seen.max(zxid);
                let answer = self
                    .requests
                    .handle_completion(now, ticket, id, zxid, reply);
                self.outputs.extend(answer.map(Output::Answer));
                self.requests.acknowledge(now);
            }
            ServerFrame::ReadReply { id, zxid, result } => {
                self.last_seen = self.last_seen.max(zxid);
                let answer = self.reads.handle_reply(now, id, zxid, result)?;
                self.outputs.extend(answer.map(Output::ReadAnswer));
            }
            ServerFrame::NotAdmitted { id, reason } => {
                let (NotAdmitted::Overloaded | NotAdmitted::NoLeader | NotAdmitted::SessionFull) =
                    reason;
                self.requests.handle_not_admitted(now, id);
            }
            ServerFrame::Rewind { next } => self.requests.handle_rewind(next),
            ServerFrame::Events {
                watch,
                zxid,
                changes,
                last,
            } => {
                let output = self.watches.handle_events(watch, zxid, changes, last)?;
                self.emit_watch_output(output);
            }
            ServerFrame::WatchSnapshot {
                watch,
                zxid,
                nodes,
                last,
            } => {
                let output = self.watches.handle_snapshot(watch, zxid, nodes, last)?;
                self.emit_watch_output(output);
            }
            ServerFrame::Progress { watch, zxid } => {
                let output = self.watches.handle_progress(watch, zxid)?;
                self.emit_watch_output(output);
            }
            ServerFrame::WatchEnded { watch, reason } => {
                let servers = std::mem::take(&mut self.servers);
                let output = self.watches.handle_ended(watch, reason, server, &servers);
                self.servers = servers;
                self.emit_watch_output(output);
            }
            ServerFrame::Map(update) => {
                let output = self.maps.handle_update(&update)?;
                self.last_seen = self.last_seen.max(update.through);
                self.emit_map_output(output);
                self.settle_maps(now);
            }
            ServerFrame::MapRefused {
                group,
                detail,
                reason,
            } => {
                let map = MapKey { group, detail };
                let output = self.maps.handle_refused(map, reason.to_string());
                self.emit_map_output(output);
            }
            ServerFrame::Attached { .. }
            | ServerFrame::AttachRefused(_)
            | ServerFrame::SessionEnded { .. }
            | ServerFrame::Closing { .. } => return Err(Violation::Unexpected),
        }
        Ok(())
    }

    fn emit_watch_output(&mut self, output: WatchOutput) {
        self.last_seen = self.last_seen.max(output.seen.unwrap_or_default());
        let events = output.events.into_iter();
        self.outputs
            .extend(events.map(|(watch, event)| Output::Watch(watch, event)));
        if output.try_elsewhere {
            let reason = "the server no longer has the events that a watch needs";
            self.request_move(Closure::Other(reason.to_owned()));
        }
    }

    fn emit_map_output(&mut self, output: MapOutput) {
        let events = output.map_events.into_iter();
        self.outputs
            .extend(events.map(|(map, event)| Output::Map(map, event)));
        self.notify_owners(output.owner_events);
    }

    fn settle_maps(&mut self, now: Tick) {
        let events = self.maps.settle(now, self.timeout_ms);
        self.notify_owners(events);
        if self.maps.take_heartbeat(now) {
            let timeout_ms = self.timeout_ms;
            self.outputs.push_back(Output::Heartbeat { timeout_ms });
        }
    }

    fn notify_owners(&mut self, events: Vec<(HolderKey, OwnerEvent)>) {
        let events = events.into_iter();
        self.outputs
            .extend(events.map(|(holder, event)| Output::Owner(holder, event)));
    }

    /// Handles timeouts that are due. Call this at the time that [`SessionCore::poll_timeout`]
    /// returned.
    pub fn handle_timeout(&mut self, now: Tick) {
        if self.is_over() {
            return;
        }
        self.requests.acknowledge(now);
        self.publish_lease(now);
        if self.maps.timeout().is_some_and(|at| at <= now) {
            self.settle_maps(now);
        }
        self.review_server(now);
    }

    /// Returns the time at which to call [`SessionCore::handle_timeout`] and then
    /// [`SessionCore::poll_frame`].
    pub fn poll_timeout(&self, now: Tick) -> Option<Tick> {
        if self.is_over() {
            return None;
        }
        let lease = self.published.and_then(|view| match view.state {
            SessionState::Active => Some(view.jeopardy_at),
            SessionState::Jeopardy => Some(view.expires_at),
            SessionState::LeaseExpired | SessionState::Ended { .. } => None,
        });
        let sending = if self.is_attached() {
            [
                self.requests.timeout(now),
                self.reads.timeout(now),
                self.maps.loads_at(now),
            ]
        } else {
            [None; 3]
        };
        let next = sending
            .into_iter()
            .chain([
                lease,
                self.overdue_at().filter(|_| self.leaving.is_none()),
                self.beats_at(),
                self.maps.timeout(),
            ])
            .flatten()
            .min()?;
        Some(next.max(now))
    }

    /// Returns the next frame to send, if one can be sent now.
    pub fn poll_frame(&mut self, now: Tick) -> Option<ClientFrame> {
        self.check();
        if let Some(greeting) = self.greeting.take() {
            return Some(greeting);
        }
        if !self.is_attached() {
            return None;
        }
        if let Some(frame) = self.watches.poll(self.last_seen) {
            return Some(match frame {
                WatchFrame::Watch(watch) => ClientFrame::Watch(watch),
                WatchFrame::Unwatch(watch) => ClientFrame::Unwatch { watch },
            });
        }
        if let Some(frame) = self.maps.poll() {
            return Some(match frame {
                MapFrame::Watch { map, since } => ClientFrame::FollowMap {
                    group: map.group,
                    detail: map.detail,
                    since,
                },
                MapFrame::Unwatch(map) => ClientFrame::UnwatchMap {
                    group: map.group,
                    detail: map.detail,
                },
            });
        }
        if std::mem::take(&mut self.resuming) {
            return Some(ClientFrame::WatchesResumed);
        }
        if let Some(frame) = self.maps.take_loads(now) {
            return Some(frame);
        }
        if let Some(frame) = self.reads.poll(now, self.requests.next_to_send()) {
            return Some(match frame {
                ReadFrame::Read(read) => ClientFrame::Read(read),
                ReadFrame::More(read) => ClientFrame::More { read },
            });
        }
        self.requests.poll(now).map(ClientFrame::Request)
    }

    /// Returns the next action for the caller.
    pub fn poll_output(&mut self) -> Option<Output> {
        if !self.outputs.is_empty() {
            self.check();
        }
        self.outputs.pop_front()
    }

    /// Reports the lease as expired, because the session is about to end. Later acknowledgements do
    /// not extend it.
    fn revoke_lease(&mut self) {
        if let Some(mut view) = self.published {
            view.state = view.state.max(SessionState::LeaseExpired);
            self.published = Some(view);
            self.outputs.push_back(Output::Lease(view));
        }
    }

    fn publish_lease(&mut self, now: Tick) {
        let can_continue = !self.closing && !self.is_over();
        let Some(lease) = self.lease.as_ref().filter(|_| can_continue) else {
            return;
        };
        let view = lease.view(now);
        if self.published != Some(view) {
            self.published = Some(view);
            self.outputs.push_back(Output::Lease(view));
        }
    }

    fn end(&mut self, expired: bool) {
        // Otherwise, the copies would seem to be behind since a failover that has long been over.
        self.last_current_at = self.behind_since();
        self.phase = Phase::Over;
        let mut view = self.published.unwrap_or(LeaseView {
            state: SessionState::Active,
            jeopardy_at: Tick::ZERO,
            expires_at: Tick::ZERO,
        });
        view.state = SessionState::Ended { expired };
        self.published = Some(view);
        self.outputs.push_back(Output::Lease(view));
        self.drain(expired);
        self.outputs.push_back(Output::Ended { expired });
    }

    fn drain(&mut self, expired: bool) {
        for (id, sent) in self.requests.drain() {
            self.outputs.push_back(Output::NoResponse { id, sent });
        }
        for (id, sent) in self.reads.drain() {
            self.outputs.push_back(Output::ReadUnanswered { id, sent });
        }
        for watch in self.watches.drain() {
            let over = WatchEvent::Ended(WatchError::SessionEnded { expired });
            self.outputs.push_back(Output::Watch(watch, over));
        }
        let output = self.maps.drain(expired);
        self.emit_map_output(output);
    }
}
