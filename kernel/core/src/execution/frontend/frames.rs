//! Checks the rights for each frame of a client, and routes it to the part that handles it.

use folkmoot_proto::SessionId;
use folkmoot_proto::client::{
    ClientFrame, Closure, NO_SESSION, Query, Read, Request, SHARED, request_bytes,
};
use folkmoot_proto::limits::REQUEST_BYTES_MAX;

use super::connections::Client;
use super::maps::Watcher;
use super::maps::loads::CheckedReport;
use super::writes::NotForwarded;
use super::{Frontend, reads};
use crate::access::{self, Asker, Permitted};
use crate::execution::StreamId;
use crate::execution::context::Context;
use crate::mutation::{self, Mutation};
use crate::state::View;

impl Frontend {
    pub(super) fn handle_frame(
        &mut self,
        cx: &mut Context,
        client: Client,
        stream: StreamId,
        frame: ClientFrame,
    ) {
        let (connections, parts) = (&mut self.connections, &mut self.parts);
        let Some(known) = connections.streams().stream(stream) else {
            return self.first_frame(cx, client, stream, frame);
        };
        let (session, asker) = match known.session() {
            Some(session) => (session, Asker::Session(session)),
            None if known.is_reading() && reads::needs_no_session(&frame) => {
                (SessionId::ZERO, Asker::Stream(&known.credential))
            }
            None => {
                return connections.close_stream(
                    cx,
                    parts,
                    stream,
                    "the session is not attached yet",
                );
            }
        };
        let identity = &known.credential.identity;
        if let Err(denial) = access::joins::frame(cx.state(), session, identity, &frame) {
            return connections.close_stream_for(cx, parts, stream, Closure::AccessDenied(denial));
        }
        match access::frame(cx.state(), asker, frame) {
            Ok(frame) => self.session_frame(cx, (stream, session), frame),
            Err(Some(refusal)) => cx.send_frame(stream, *refusal),
            Err(None) => {}
        }
    }

    fn first_frame(
        &mut self,
        cx: &mut Context,
        client: Client,
        stream: StreamId,
        frame: ClientFrame,
    ) {
        let (connections, parts) = (&mut self.connections, &mut self.parts);
        match frame {
            ClientFrame::Open { secret, timeout_ms } => {
                connections.open_stream(
                    cx,
                    parts,
                    client,
                    stream,
                    (secret.hash(), timeout_ms),
                    None,
                );
            }
            ClientFrame::OpenFor {
                secret,
                timeout_ms,
                process,
            } => {
                let session = (secret.hash(), timeout_ms);
                connections.open_stream(cx, parts, client, stream, session, Some(process));
            }
            ClientFrame::Resume {
                session,
                secret,
                last_seen,
            } if (session, secret) == NO_SESSION && last_seen < SHARED => {
                connections.admit_reader(cx, parts, client, stream, last_seen)
            }
            ClientFrame::Resume {
                session,
                secret,
                last_seen,
            } => {
                let shown = (session, secret.hash());
                connections.resume_stream(cx, parts, client, stream, shown, last_seen);
                if let Some(timeout_ms) = cx.state().session(session).map(|open| open.timeout_ms)
                    && connections.streams().resuming(session).contains(&stream)
                {
                    self.subscriptions.report_resuming(cx, stream, timeout_ms);
                }
            }
            _ => connections.close_stream(
                cx,
                parts,
                stream,
                "the first frame must open or resume a session",
            ),
        }
    }

    fn session_frame(
        &mut self,
        cx: &mut Context,
        (stream, session): (StreamId, SessionId),
        frame: Permitted<ClientFrame>,
    ) {
        let (connections, parts) = (&mut self.connections, &mut self.parts);
        match frame.into_inner() {
            ClientFrame::Resume {
                session: named,
                last_seen: SHARED,
                ..
            } if named == session => connections.share(cx, parts, session),
            ClientFrame::Open { .. } | ClientFrame::OpenFor { .. } | ClientFrame::Resume { .. } => {
                connections.close_stream(cx, parts, stream, "the stream already has a session");
            }
            ClientFrame::Request(request)
                if request_bytes(&request.operation, &request.guards) > REQUEST_BYTES_MAX =>
            {
                connections.close_stream(cx, parts, stream, "the request is too large");
            }
            ClientFrame::Request(request) => self.take_request(cx, (stream, session), request),
            ClientFrame::Read(Read {
                query: Query::Nodes(query),
                ..
            }) if query.check_size().is_err() => {
                connections.close_stream(cx, parts, stream, "the read names too many paths");
            }
            ClientFrame::Read(read) => {
                self.with_reads(|reads, env| reads.read(cx, env, stream, session, read))
            }
            ClientFrame::More { read } => parts.reads.next_page(cx, &parts.watching, stream, read),
            ClientFrame::Watch(watch) => {
                let streams = connections.streams();
                if parts.watching.watch(cx, streams, stream, &watch) {
                    self.serve_released(cx);
                }
            }
            ClientFrame::Unwatch { watch } => {
                parts.watching.unwatch(cx, stream, watch);
                self.serve_released(cx);
            }
            ClientFrame::WatchMap {
                group,
                detail,
                since,
            } => {
                let watcher = Watcher::within_layout(since);
                parts.watching.watch_map(
                    cx,
                    connections.streams(),
                    stream,
                    (group, detail),
                    watcher,
                );
            }
            ClientFrame::FollowMap {
                group,
                detail,
                since,
            } => {
                let watcher = Watcher::across_layouts(since);
                parts.watching.watch_map(
                    cx,
                    connections.streams(),
                    stream,
                    (group, detail),
                    watcher,
                );
            }
            ClientFrame::UnwatchMap { group, detail } => {
                parts.watching.unwatch_map(stream, &group, detail)
            }
            ClientFrame::WatchesResumed => {
                parts.watching.resumed(cx, stream);
                self.serve_released(cx);
            }
            ClientFrame::Samples { group, ranges } => {
                let team = connections.streams().team(stream);
                let report = parts.loads.check_samples(cx, session, team, group, ranges);
                self.forward_report(cx, stream, report);
            }
            ClientFrame::Loads { group, loads } => {
                let team = connections.streams().team(stream);
                let report = parts.loads.check_loads(cx, session, team, group, loads);
                self.forward_report(cx, stream, report);
            }
        }
    }

    fn take_request(
        &mut self,
        cx: &mut Context,
        (stream, session): (StreamId, SessionId),
        request: Request,
    ) {
        let (connections, parts) = (&mut self.connections, &mut self.parts);
        let Some(epoch) = connections.streams().epoch(session) else {
            return;
        };
        let (id, leader) = (request.id, connections.leader());
        match parts
            .writes
            .take_request(cx, leader, session, epoch, request)
        {
            None => {}
            // The stream's first id was outdated, because this server was replaying its log (rule R10).
            Some(NotForwarded::AlreadyExecuted)
                if cx.state().reply(session, id).is_none()
                    && !mutation::is_on(Mutation::AcknowledgedReplyAwaited) =>
            {
                let reason = "another stream has used this request id: attach the session again";
                connections.close_stream(cx, parts, stream, reason);
            }
            Some(NotForwarded::AlreadyExecuted | NotForwarded::AskedAgain) => {
                connections.answer_again(cx, parts, session, id);
                self.serve_reads(cx);
            }
            Some(NotForwarded::NotAdmitted(reason)) => {
                if let Some(frame) = parts.writes.not_admitted(session, id, reason) {
                    connections.send_to_session(cx, parts, session, frame);
                }
            }
        }
    }

    fn forward_report(&mut self, cx: &mut Context, stream: StreamId, report: CheckedReport) {
        let (connections, parts) = (&mut self.connections, &mut self.parts);
        match report {
            Ok(Some(message)) => connections.send_to_leader(cx, message),
            Ok(None) => {}
            Err(reason) => connections.close_stream(cx, parts, stream, reason),
        }
    }
}
