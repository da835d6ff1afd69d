//! Forwards requests to the leader. A server stores none of them: if requests are lost or refused,
//! the client resends them, beginning with the first one that has no reply (rule R2).

pub(super) mod announcements;
mod forwarded;
mod refusals;

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::batch::Origin;
use folkmoot_proto::client::{NotAdmitted, Request, ServerFrame, request_bytes};
use folkmoot_proto::peer::{ExecutionMessage, LeaderMessage};
use folkmoot_proto::{ConnEpoch, RequestId, ServerId, SessionId, Tick, Zxid};

use self::forwarded::Forwarded;
use crate::execution::context::Context;
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_NODE_WRITES, View};

/// The time without progress after which a session's requests may be lost, in milliseconds.
/// Broken streams are noticed immediately; this covers all other cases.
const PROBE_AFTER_MS: u64 = 3000;
/// The least time that requests get after the answer to a probe, in milliseconds. The answer of a leader before
/// protocol 6 does not name them.
const COMMIT_MS: u64 = 1000;
const REQUESTS_PER_MESSAGE: usize = 256;
/// Requests are joined in one message up to this size. A larger request travels alone.
const MESSAGE_BYTES_TARGET: usize = 64 * 1024;

/// The requests in progress. Methods return the frames for clients, because sending one can close
/// its stream.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// A session has a window exactly while a stream serves it here.
    windows: BTreeMap<SessionId, RequestWindow>,
    /// The size of the requests in the last message to the leader.
    joined_bytes: usize,
    pub(super) forwarded: Forwarded,
    /// The numbers of the probes without an answer.
    probes: BTreeSet<u64>,
    /// The number of the last probe that the leader has answered in this round, and the answer.
    last_answer: Option<(u64, Answer)>,
}

/// The leader's answer to a probe.
#[derive(Clone, Copy, Debug)]
struct Answer {
    arrived: Tick,
    /// The last transaction that the leader had executed. The earlier requests have their replies once this is
    /// applied, except those that wait for a rate or a busy mount. These are sent again.
    executed: Zxid,
}

impl Answer {
    fn shows_loss(self, cx: &Context) -> bool {
        let is_applied =
            cx.state().zxid() >= self.executed || mutation::is_on(Mutation::RewindUncommitted);
        is_applied && cx.tick().millis_since(self.arrived) >= COMMIT_MS
    }
}

/// The ids of a session's requests that were accepted on its stream, and have no reply yet.
#[derive(Debug)]
struct RequestWindow {
    /// The next request that is accepted from the client. A later one follows a request that was
    /// refused or rewound, and an earlier one is already in progress. Both are ignored, so that one
    /// refusal does not cause another for each request behind it.
    expected: RequestId,
    /// The last request that was answered on this stream, or `None` until the client has sent a
    /// request. The first one can have any id up to `expected`, because the client resends requests
    /// that have no reply.
    answered: Option<RequestId>,
    /// Whether streams at other servers can have the same epoch (rule R64).
    is_shared: bool,
    /// Whether a request was not admitted, and the client has not resent it.
    refused: bool,
    progress: Progress,
}

/// The steps by which a lost request is distinguished from a delayed one. A probe follows the
/// request in its stream and in the leader's queue, so its answer shows that the request is no longer on its way
/// (rule R2).
#[derive(Clone, Copy, Debug)]
enum Progress {
    /// The session made progress at this time, or the client was asked to resend.
    Moved(Tick),
    /// The number of the first probe since then.
    Probed(u64),
    /// The leader's answer to that probe, or to a later one.
    Answered(Answer),
}

/// The reason why a request is answered without the leader.
#[derive(Clone, Copy, Debug)]
pub(super) enum NotForwarded {
    /// It gets its stored reply, unless that is acknowledged (rule R10).
    AlreadyExecuted,
    /// A stream that shares its session asks for an earlier reply. If that is acknowledged, the request is a late
    /// copy, which must not end the stream (rule R64).
    AskedAgain,
    NotAdmitted(NotAdmitted),
}

impl Writes {
    /// Begins to accept the requests of a session. `last_id` is its last executed one.
    pub(super) fn attach(&mut self, session: SessionId, last_id: RequestId, now: Tick) {
        let window = RequestWindow {
            expected: last_id.next(),
            answered: None,
            is_shared: false,
            refused: false,
            progress: Progress::Moved(now),
        };
        self.windows.insert(session, window);
    }

    pub(super) fn forget(&mut self, session: SessionId) {
        self.windows.remove(&session);
    }

    /// Lets a session's stream follow all replies after `last_id` (rule R64). Returns whether that
    /// is a change.
    pub(super) fn share(&mut self, session: SessionId, last_id: RequestId) -> bool {
        let Some(window) = self.windows.get_mut(&session).filter(|it| !it.is_shared) else {
            return false;
        };
        window.is_shared = true;
        window.answered = Some(last_id);
        window.expected = window.expected.max(last_id.next());
        true
    }

    pub(super) fn is_shared(&self, session: SessionId) -> bool {
        self.windows.get(&session).is_some_and(|it| it.is_shared)
    }

    /// Returns the last request that was answered on a session's stream.
    pub(super) fn answered(&self, session: SessionId) -> Option<RequestId> {
        self.windows.get(&session)?.answered
    }

    /// Forwards a session's next request, and ignores all others: an earlier one is in progress or
    /// has its reply, and a later one follows a refused request. Returns a reason if this server
    /// must answer.
    pub(super) fn take_request(
        &mut self,
        cx: &mut Context,
        leader: Option<ServerId>,
        session: SessionId,
        epoch: ConnEpoch,
        request: Request,
    ) -> Option<NotForwarded> {
        let last_id = cx.state().session(session)?.last_id;
        let window = self.windows.get_mut(&session)?;
        let id = request.id;
        if window.answered.is_none() && id > RequestId::ZERO && id <= window.expected {
            window.expected = id;
            window.answered = Some(RequestId(id.0 - 1));
        }
        let is_answered = Some(id) <= window.answered;
        if window.is_shared && is_answered && !mutation::is_on(Mutation::KeptReplyWithheld) {
            return Some(NotForwarded::AskedAgain);
        }
        if id != window.expected {
            return None;
        }
        if id <= last_id {
            window.expected = id.next();
            window.answered = Some(id);
            return Some(NotForwarded::AlreadyExecuted);
        }
        if id == last_id.next() {
            window.progress = Progress::Moved(cx.tick());
        }
        let Some(leader) = leader else {
            return Some(NotForwarded::NotAdmitted(NotAdmitted::NoLeader));
        };
        let bytes = request_bytes(&request.operation, &request.guards);
        if leader != cx.server() && !self.forwarded.admit(bytes, id == last_id.next()) {
            return Some(NotForwarded::NotAdmitted(NotAdmitted::Overloaded));
        }
        window.refused = false;
        window.expected = id.next();
        self.forward(cx, leader, session, epoch, request);
        None
    }

    fn forward(
        &mut self,
        cx: &mut Context,
        leader: ServerId,
        session: SessionId,
        epoch: ConnEpoch,
        mut request: Request,
    ) {
        if cx.state().feature_level() < LEVEL_OF_NODE_WRITES {
            request.operation.refuse_node_writes();
        }
        let bytes = request_bytes(&request.operation, &request.guards);
        if let Some(ExecutionMessage::ToLeader(LeaderMessage::Requests {
            session: sender,
            epoch: at,
            requests,
        })) = cx.last_message(leader)
            && (*sender, *at) == (session, epoch)
            && self.joined_bytes + bytes <= MESSAGE_BYTES_TARGET
            && requests.len() < REQUESTS_PER_MESSAGE
        {
            self.joined_bytes += bytes;
            return requests.push(request);
        }
        self.joined_bytes = bytes;
        let requests = vec![request];
        cx.send_to_leader(
            leader,
            LeaderMessage::Requests {
                session,
                epoch,
                requests,
            },
        );
    }

    /// Returns the reply to an applied request, if a stream here waits for it.
    pub(super) fn reply(
        &mut self,
        cx: &Context,
        zxid: Zxid,
        origin: Origin,
    ) -> Option<ServerFrame> {
        let window = self.windows.get_mut(&origin.session)?;
        window.progress = Progress::Moved(cx.tick());
        if window.is_shared {
            window.expected = window.expected.max(origin.request.next());
        }
        if window.answered.is_none() || window.expected <= origin.request {
            // The request was sent on another stream, or before a rewind. It gets its reply when
            // the client resends it on this stream.
            return None;
        }
        assert_eq!(
            window.answered.map(RequestId::next),
            Some(origin.request),
            "session {} must receive its replies in order",
            origin.session
        );
        window.answered = Some(origin.request);
        Some(ServerFrame::Reply {
            id: origin.request,
            zxid,
            reply: origin.reply,
        })
    }

    /// Handles a request that was refused without consuming its id, like all behind it. The client
    /// resends them.
    pub(super) fn not_admitted(
        &mut self,
        session: SessionId,
        id: RequestId,
        reason: NotAdmitted,
    ) -> Option<ServerFrame> {
        let window = self.windows.get_mut(&session)?;
        if id < window.first_unanswered() || window.expected < id {
            return None;
        }
        window.expected = id;
        window.refused = true;
        Some(ServerFrame::NotAdmitted { id, reason })
    }

    /// Asks the client to resend from `next` on, because a request before the latest one did not
    /// arrive.
    pub(super) fn rewound(
        &mut self,
        cx: &Context,
        session: SessionId,
        next: RequestId,
    ) -> Option<ServerFrame> {
        let window = self.windows.get_mut(&session)?;
        // A delayed message may name requests that have been answered since.
        let next = next.max(window.first_unanswered());
        (window.expected > next).then(|| window.rewind_to(next, cx.tick()))
    }

    /// Asks a client to resend the requests that may have been lost.
    pub(super) fn rewind(&mut self, cx: &Context, session: SessionId) -> Option<ServerFrame> {
        let next = cx.state().session(session)?.last_id.next();
        let window = self.windows.get_mut(&session)?;
        // Requests that were executed through another server, and not resent on this stream yet,
        // must not be skipped.
        let first = next.min(window.expected);
        (window.expected > next || window.refused).then(|| window.rewind_to(first, cx.tick()))
    }

    /// Forgets the requests that were on their way, because the stream to the leader is another one.
    pub(super) fn begin_stream(&mut self) {
        self.forwarded = Forwarded::default();
    }

    /// Returns the sessions that are served here, in ascending order.
    pub(super) fn sessions(&self) -> Vec<SessionId> {
        self.windows.keys().copied().collect()
    }

    /// Records the leader's answer to a probe. It ignores that to a heartbeat, which overtakes requests.
    pub(super) fn leader_answered(&mut self, number: u64, executed: Zxid, arrived: Tick) {
        if self.probes.contains(&number) {
            self.probes.retain(|probe| *probe > number);
            self.last_answer = Some((number, Answer { arrived, executed }));
        }
    }

    /// Returns the sessions whose requests count as lost. While any are in doubt, it calls `probe`
    /// once, which returns the probe's number, or `None` without a leader.
    pub(super) fn find_lost(
        &mut self,
        cx: &mut Context,
        mut probe: impl FnMut(&mut Context) -> Option<u64>,
    ) -> Vec<SessionId> {
        let now = cx.tick();
        let last_answer = self.last_answer.take();
        let mut sent: Option<u64> = None;
        let mut lost = Vec::new();
        for (&session, window) in &mut self.windows {
            let open = cx.state().session(session);
            if open.is_none_or(|open| window.expected <= open.last_id.next()) {
                continue;
            }
            if let (Progress::Probed(first), Some((number, answer))) =
                (window.progress, last_answer)
                && first <= number
            {
                window.progress = Progress::Answered(answer);
            }
            match window.progress {
                Progress::Moved(at) if now.millis_since(at) < PROBE_AFTER_MS => {}
                Progress::Answered(answer) if answer.shows_loss(cx) => lost.push(session),
                Progress::Answered(_) => {}
                // A probe can be lost too, so it is repeated.
                Progress::Moved(_) | Progress::Probed(_) => {
                    sent = sent.or_else(|| probe(cx));
                    match (sent, window.progress) {
                        (None, _) => lost.push(session),
                        (Some(number), Progress::Moved(_)) => {
                            window.progress = Progress::Probed(number);
                        }
                        (Some(_), _) => {}
                    }
                }
            }
        }
        match sent {
            Some(number) => _ = self.probes.insert(number),
            // No session waits for an answer.
            None => self.probes.clear(),
        }
        lost
    }
}

impl RequestWindow {
    /// Returns the first request that may have no reply on this stream.
    fn first_unanswered(&self) -> RequestId {
        self.answered.map_or(RequestId::ZERO, RequestId::next)
    }

    fn rewind_to(&mut self, next: RequestId, now: Tick) -> ServerFrame {
        self.expected = next;
        self.refused = false;
        self.progress = Progress::Moved(now);
        ServerFrame::Rewind { next }
    }
}
