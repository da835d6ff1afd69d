//! Sends the results of applied transactions to the clients of this server: events, replies,
//! completions and ends of sessions, in one order for each session (rule R28).

use std::collections::BTreeSet;

use folkmoot_proto::batch::Completion;
use folkmoot_proto::client::ServerFrame;
use folkmoot_proto::reply::{Outcome, Reply};
use folkmoot_proto::{ConnEpoch, RequestId, SessionId, Zxid};

use super::Frontend;
use super::writes::announcements;
use crate::execution::context::Context;
use crate::mutation::{self, Mutation};
use crate::state::{AppliedTxn, Notice, View};

/// An attachment to this server. The session is served at the end of the entry, because its stored
/// replies and completions are complete only then.
type AttachedHere = (SessionId, ConnEpoch);

impl Frontend {
    /// Sends everything that clients of this server get because of an applied entry.
    pub(in crate::execution) fn applied(&mut self, cx: &mut Context, txns: Vec<AppliedTxn>) {
        let mut attached: Vec<AttachedHere> = Vec::new();
        let mut acknowledged = BTreeSet::new();
        if txns
            .iter()
            .any(|txn| txn.notices.contains(&Notice::AccessChanged))
        {
            self.connections.check_again(cx, &mut self.parts);
            self.count_anew(cx);
            self.subscriptions.report_access(cx);
        }
        self.parts.watching.begin_entry(cx, &txns);
        for txn in txns {
            let late_events = mutation::is_on(Mutation::ReplyBeforeEvents).then(|| txn.clone());
            if late_events.is_none() {
                self.parts.watching.publish_events(cx, &txn);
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
                    && let Some(stream) = self.connections.streams().serving(session)
                {
                    self.connections
                        .assign_team(cx, &mut self.parts.watching, stream);
                }
                if let Some(reply) = self.parts.writes.reply(cx, txn.zxid, origin) {
                    self.connections
                        .send_to_session(cx, &mut self.parts, session, reply);
                }
                self.parts.reads.executed(session, request);
            }
            for completion in txn.completions {
                self.publish_completion(cx, txn.zxid, completion);
            }
            if let Some(txn) = &late_events {
                self.parts.watching.publish_events(cx, txn);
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
            if self.parts.writes.is_shared(session) {
                self.connections
                    .send_completions(cx, &mut self.parts, session);
            }
        }
        for (session, epoch) in attached {
            self.connections
                .attached_here(cx, &mut self.parts, session, epoch);
        }
        self.connections.review_streams(cx, &mut self.parts);
        self.serve_reads(cx);
    }

    /// Counts the activity for the roles of a new document. Watches beyond a new limit stay.
    fn count_anew(&mut self, cx: &Context) {
        self.parts.watching.reset_activity(cx.state());
        self.parts.loads.forget_teams();
        for id in self.connections.streams().all() {
            self.connections
                .assign_team(cx, &mut self.parts.watching, id);
            let streams = self.connections.streams();
            self.parts.watching.lacks_room_for_watch(cx, streams, id);
        }
    }

    fn publish_completion(&mut self, cx: &mut Context, zxid: Zxid, completion: Completion) {
        self.connections.send_to_session(
            cx,
            &mut self.parts,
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
                let team = known.and_then(|(access, identity)| access.identity_team(identity));
                self.parts.reads.record_ended(team, (**session).clone());
            }
            Notice::Announced { id } if id == announcements::own(cx, id.number) => {
                match self.parts.reads.announced(id.number) {
                    Some(read) => self.connections.send_to_leader(cx, read),
                    None => self.announcements.confirm(id.number),
                }
            }
            Notice::SessionAttached { session, .. } => {
                let before = attached.len();
                attached.retain(|(other, _)| *other != session);
                self.connections.attached_elsewhere(
                    cx,
                    &mut self.parts,
                    session,
                    attached.len() < before,
                );
            }
            Notice::SessionEnding { session } => {
                // The client must not work with the remaining nodes. It learns of the end when it
                // resumes the session.
                if let Some(stream) = self.connections.streams().serving(session) {
                    self.connections.close_stream(
                        cx,
                        &mut self.parts,
                        stream,
                        "the session is ending",
                    );
                }
            }
            Notice::SessionClosed { session, expired } => {
                if let Some(stream) = self.connections.streams().serving(session) {
                    self.parts.watching.finish(cx, stream);
                    cx.send_frame(stream, ServerFrame::SessionEnded { expired });
                    self.connections.end_stream(cx, &mut self.parts, stream);
                }
                attached.retain(|(other, _)| *other != session);
                self.connections.review_closed(cx, &mut self.parts, session);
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
        self.connections.send_to_session(
            cx,
            &mut self.parts,
            session,
            ServerFrame::Reply { id, zxid, reply },
        );
    }
}
