//! Sends the results of applied transactions to the clients of this server: events, replies,
//! completions and ends of sessions, in one order for each session (rule R28).

use std::collections::BTreeSet;

use folkmoot_proto::batch::{Completion, Origin};
use folkmoot_proto::client::ServerFrame;
use folkmoot_proto::reply::{Outcome, Reply};
use folkmoot_proto::{ConnEpoch, RequestId, SessionId, Zxid};

use super::writes::announcements;
use crate::execution::context::Context;
use crate::execution::frontend::Frontend;
use crate::mutation::{self, Mutation};
use crate::state::{AppliedTxn, Notice, View};

/// An attachment to this server. The session is served at the end of the entry, because its stored
/// replies and completions are complete only then.
pub(in crate::execution::frontend) type AttachedHere = (SessionId, ConnEpoch);

impl Frontend {
    /// Sends everything that clients of this server get because of an applied entry.
    pub(in crate::execution) fn applied(&mut self, cx: &mut Context, txns: Vec<AppliedTxn>) {
        let mut attached: Vec<AttachedHere> = Vec::new();
        let mut acknowledged = BTreeSet::new();
        if txns
            .iter()
            .any(|txn| txn.notices.contains(&Notice::AccessChanged))
        {
            self.check_again(cx);
            self.count_anew(cx);
            self.subscriptions.report_access(cx);
        }
        self.activity.applied(cx, &txns);
        self.maps.publish(cx, &txns);
        self.hold_for_maps(cx);
        for txn in txns {
            let late_events = mutation::is_on(Mutation::ReplyBeforeEvents).then(|| txn.clone());
            if late_events.is_none() {
                self.publish_events(cx, &txn);
            }
            self.subscriptions.report(cx, txn.zxid, txn.changes);
            if let Some(origin) = txn.origin {
                let (session, request) = (origin.session, origin.request);
                if origin.reply == Ok(Outcome::Acknowledged) {
                    acknowledged.insert(session);
                }
                // A login has this reply, and moves its session to another team.
                if matches!(&origin.reply, Ok(Outcome::Invoked(reply)) if reply.is_empty())
                    && cx.state().access().is_some()
                    && let Some(stream) = self.streams.serving(session)
                {
                    self.assign_team(cx, stream);
                }
                self.publish_reply(cx, txn.zxid, origin);
                self.reads.executed(session, request);
            }
            for completion in txn.completions {
                self.publish_completion(cx, txn.zxid, completion);
            }
            if let Some(txn) = &late_events {
                self.publish_events(cx, txn);
            }
            for notice in txn.notices {
                match notice {
                    Notice::Happened(happened) => self.chronicle.add(*happened),
                    notice => self.notice(cx, &notice, &mut attached),
                }
            }
        }
        for session in acknowledged {
            // The reply does not say which results another server's request has deleted (rule R64).
            if self
                .streams
                .attachment(session)
                .is_some_and(|it| it.is_shared)
            {
                self.send_completions(cx, session);
            }
        }
        for (session, epoch) in attached {
            self.attached_here(cx, session, epoch);
        }
        self.review_streams(cx);
        self.serve_reads(cx);
    }

    fn publish_reply(&mut self, cx: &mut Context, zxid: Zxid, origin: Origin) {
        let Some(attachment) = self.streams.attachment_mut(origin.session) else {
            return;
        };
        attachment.moved_at = cx.tick();
        if attachment.is_shared {
            attachment.expected = attachment.expected.max(origin.request.next());
        }
        if attachment.answered.is_none() || attachment.expected <= origin.request {
            // The request was sent on another stream, or before a rewind. It gets its reply when
            // the client resends it on this stream.
            return;
        }
        assert_eq!(
            attachment.answered.map(RequestId::next),
            Some(origin.request),
            "session {} must receive its replies in order",
            origin.session
        );
        attachment.answered = Some(origin.request);
        self.send_to_session(
            cx,
            origin.session,
            ServerFrame::Reply {
                id: origin.request,
                zxid,
                reply: origin.reply,
            },
        );
    }

    fn publish_completion(&mut self, cx: &mut Context, zxid: Zxid, completion: Completion) {
        self.send_to_session(
            cx,
            completion.session,
            ServerFrame::Completion {
                ticket: completion.ticket,
                id: completion.request,
                zxid,
                reply: completion.reply,
            },
        );
    }

    fn notice(&mut self, cx: &mut Context, notice: &Notice, attached: &mut Vec<AttachedHere>) {
        let me = cx.server();
        match *notice {
            Notice::SessionOpened { session, server } if server == me => {
                attached.push((session, ConnEpoch(1)));
            }
            Notice::SessionAttached {
                session,
                epoch,
                server,
            } if server == me => attached.push((session, epoch)),
            Notice::SessionOpened { .. } => {}
            Notice::SessionDescribed(ref session) => {
                let known = cx.state().access().zip(session.identity.as_deref());
                let team = known.and_then(|(access, identity)| access.team_of(identity));
                self.ended.add(team, (**session).clone());
            }
            Notice::Announced { id } if id == announcements::own(cx, id.number) => {
                match self.recordings.announced(id.number) {
                    Some(read) => self.send_to_leader(cx, read),
                    None if self.announcements.refusals.confirm(id.number) => {}
                    None => self.announcements.applied.push(id.number),
                }
            }
            Notice::SessionAttached { session, .. } => {
                let before = attached.len();
                attached.retain(|(other, _)| *other != session);
                self.attached_elsewhere(cx, session, attached.len() < before);
            }
            Notice::SessionEnding { session } => {
                // The client must not work with the remaining nodes. It learns of the end when it
                // resumes the session.
                if let Some(stream) = self.streams.serving(session) {
                    self.close_stream(cx, stream, "the session is ending");
                }
            }
            Notice::SessionClosed { session, expired } => {
                if let Some(stream) = self.streams.serving(session) {
                    self.finish_watches(cx, stream);
                    cx.send_frame(stream, ServerFrame::SessionEnded { expired });
                    self.end_stream(cx, stream);
                }
                attached.retain(|(other, _)| *other != session);
                self.review_closed(cx, session);
            }
            _ => {}
        }
    }

    /// Sends a refusal that was not logged, for the mutation `RefusalsUnlogged`.
    pub(in crate::execution) fn reply_unlogged(
        &mut self,
        cx: &mut Context,
        session: SessionId,
        id: RequestId,
        reply: Reply,
    ) {
        let zxid = cx.state().zxid();
        self.send_to_session(cx, session, ServerFrame::Reply { id, zxid, reply });
    }
}
