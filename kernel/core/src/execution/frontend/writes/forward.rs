//! Forwards requests to the leader. A server stores none of them: if requests are lost or refused,
//! the client resends them, beginning with the first one that has no reply (rule R2).

use folkmoot_proto::client::{NotAdmitted, Request, ServerFrame, request_bytes};
use folkmoot_proto::peer::{ExecutionMessage, LeaderMessage};
use folkmoot_proto::{ConnEpoch, RequestId, SessionId, Tick};

use crate::execution::context::Context;
use crate::execution::frontend::Frontend;
use crate::state::{LEVEL_OF_NODE_WRITES, View};

/// The time without progress after which a session's requests are considered lost, in milliseconds.
/// Broken streams are noticed immediately; this covers all other cases.
const LOST_AFTER_MS: u64 = 3000;
const REQUESTS_PER_MESSAGE: usize = 256;
/// Requests are joined in one message up to this size. A larger request travels alone.
const MESSAGE_BYTES_TARGET: usize = 64 * 1024;

impl Frontend {
    /// Handles a client's request. Only the session's next one is accepted: an earlier one is in
    /// progress or has its reply, and a later one follows a refused request. A request that was
    /// already executed gets its stored reply (rule R10). All others go to the leader.
    pub(in crate::execution::frontend) fn take_request(
        &mut self,
        cx: &mut Context,
        session: SessionId,
        request: Request,
    ) {
        let Some(last_id) = cx.state().session(session).map(|open| open.last_id) else {
            return;
        };
        let Some(attachment) = self.streams.attachment_mut(session) else {
            return;
        };
        let id = request.id;
        if attachment.answered.is_none() && id > RequestId::ZERO && id <= attachment.expected {
            attachment.expected = id;
            attachment.answered = Some(RequestId(id.0 - 1));
        }
        if id != attachment.expected {
            return;
        }
        if id <= last_id {
            attachment.expected = id.next();
            attachment.answered = Some(id);
            self.answer_again(cx, session, id);
            return self.serve_reads(cx);
        }
        if id == last_id.next() {
            attachment.moved_at = cx.tick();
        }
        self.forward(cx, session, request);
    }

    pub(in crate::execution::frontend) fn answer_again(
        &mut self,
        cx: &mut Context,
        session: SessionId,
        id: RequestId,
    ) {
        let Some(kept) = cx.state().reply(session, id) else {
            return;
        };
        let frame = ServerFrame::Reply {
            id,
            zxid: kept.zxid,
            reply: kept.reply(),
        };
        self.send_to_session(cx, session, frame);
    }

    fn forward(&mut self, cx: &mut Context, session: SessionId, mut request: Request) {
        if cx.state().feature_level() < LEVEL_OF_NODE_WRITES {
            request.operation.refuse_node_writes();
        }
        let leader = self.known_leader;
        let Some(attachment) = self.streams.attachment_mut(session) else {
            return;
        };
        let (id, epoch) = (request.id, attachment.epoch);
        let Some(leader) = leader else {
            return self.not_admitted(cx, session, epoch, id, NotAdmitted::NoLeader);
        };
        attachment.refused = false;
        attachment.expected = id.next();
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

    /// Handles a request that was refused without consuming its id, like all behind it. The client
    /// resends them.
    pub(in crate::execution::frontend) fn not_admitted(
        &mut self,
        cx: &mut Context,
        session: SessionId,
        epoch: ConnEpoch,
        id: RequestId,
        reason: NotAdmitted,
    ) {
        let Some(attachment) = self.streams.attachment_mut(session) else {
            return;
        };
        let is_stale = attachment.epoch != epoch || id < attachment.first_unanswered();
        if is_stale || attachment.expected < id {
            return;
        }
        attachment.expected = id;
        attachment.refused = true;
        self.send_to_session(cx, session, ServerFrame::NotAdmitted { id, reason });
    }

    /// Asks the client to resend from `next` on, because a request before the latest one did not
    /// arrive.
    pub(in crate::execution::frontend) fn rewound(
        &mut self,
        cx: &mut Context,
        session: SessionId,
        epoch: ConnEpoch,
        next: RequestId,
    ) {
        let Some(attachment) = self.streams.attachment(session) else {
            return;
        };
        // A delayed message may name requests that have been answered since.
        let next = next.max(attachment.first_unanswered());
        if attachment.epoch == epoch && attachment.expected > next {
            self.send_rewind(cx, session, next);
        }
    }

    /// Asks a client to resend the requests that may have been lost.
    pub(in crate::execution::frontend) fn rewind(&mut self, cx: &mut Context, session: SessionId) {
        let Some(open) = cx.state().session(session) else {
            return;
        };
        let next = open.last_id.next();
        let Some(attachment) = self.streams.attachment(session) else {
            return;
        };
        if attachment.expected > next || attachment.refused {
            // Requests that were executed through another server, and not resent on this stream
            // yet, must not be skipped.
            self.send_rewind(cx, session, next.min(attachment.expected));
        }
    }

    fn send_rewind(&mut self, cx: &mut Context, session: SessionId, next: RequestId) {
        if let Some(attachment) = self.streams.attachment_mut(session) {
            attachment.expected = next;
            attachment.refused = false;
            attachment.moved_at = cx.tick();
        }
        self.send_to_session(cx, session, ServerFrame::Rewind { next });
    }

    /// Rewinds all sessions, because the leader changed or a stream to it broke.
    pub(in crate::execution::frontend) fn rewind_all(&mut self, cx: &mut Context) {
        for session in self.streams.sessions().collect::<Vec<_>>() {
            self.rewind(cx, session);
        }
    }

    /// Rewinds sessions whose requests have made no progress for too long.
    pub(in crate::execution::frontend) fn rewind_lost(&mut self, cx: &mut Context) {
        let stuck = |session: &SessionId| {
            let attachment = self.streams.attachment(*session);
            let open = cx.state().session(*session);
            attachment.zip(open).is_some_and(|(attachment, open)| {
                attachment.expected > open.last_id.next() && is_lost(attachment.moved_at, cx.tick())
            })
        };
        for session in self.streams.sessions().filter(stuck).collect::<Vec<_>>() {
            self.rewind(cx, session);
        }
    }
}

fn is_lost(since: Tick, now: Tick) -> bool {
    now.millis_since(since) >= LOST_AFTER_MS
}
