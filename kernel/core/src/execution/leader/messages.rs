//! Passes the messages of frontends to the parts of the leader.

use folkmoot_proto::ServerId;
use folkmoot_proto::peer::{FrontendMessage, LeaderMessage};

use super::requests::queue::{QueuedCommand, Sender};
use super::{Attempt, Leader};
use crate::detection::Arrival;
use crate::execution::context::Context;
use crate::state::View;

impl Leader {
    /// Handles a message from the frontend of a server.
    pub(in crate::execution) fn handle_message(
        &mut self,
        cx: &mut Context,
        from: ServerId,
        message: LeaderMessage,
    ) {
        self.jobs.detection.reported(from, self.executor.active());
        let attempt_of = |stream| Attempt {
            server: from,
            stream,
        };
        match message {
            LeaderMessage::OpenSession {
                secret,
                timeout_ms,
                attempt,
            } => self.requests.enqueue(
                cx,
                QueuedCommand::Open {
                    attempt: attempt_of(attempt),
                    secret,
                    timeout_ms,
                    process: None,
                    credential: None,
                },
            ),
            LeaderMessage::OpenSessionFor(open) => {
                let command = QueuedCommand::Open {
                    attempt: attempt_of(open.attempt),
                    secret: open.secret,
                    timeout_ms: open.timeout_ms,
                    process: open.process,
                    credential: Some(Box::new(open.credential)),
                };
                self.requests.enqueue(cx, command);
            }
            LeaderMessage::AttachSessionFor(attach) => {
                let (session, secret, attempt, credential) = *attach;
                let command = QueuedCommand::Attach {
                    attempt: attempt_of(attempt),
                    session,
                    secret,
                    credential: Some(Box::new(credential)),
                };
                self.requests.enqueue(cx, command);
            }
            LeaderMessage::IdentifySession(named) => {
                self.requests.enqueue(cx, QueuedCommand::Identify(named))
            }
            LeaderMessage::AnnounceRefusal(it) => {
                self.requests.enqueue(cx, QueuedCommand::Refusal(it))
            }
            LeaderMessage::Announce(request) => {
                self.requests.enqueue(cx, QueuedCommand::Announce(request))
            }
            LeaderMessage::AttachSession {
                session,
                secret,
                attempt,
            } => self.requests.enqueue(
                cx,
                QueuedCommand::Attach {
                    attempt: attempt_of(attempt),
                    session,
                    secret,
                    credential: None,
                },
            ),
            LeaderMessage::Requests {
                session,
                epoch,
                requests,
            } => {
                let sender = Sender {
                    server: from,
                    session,
                    epoch,
                };
                self.requests.pace(cx, Some((sender, requests)));
            }
            LeaderMessage::Touch { .. } if message == LeaderMessage::REPORT => {}
            LeaderMessage::Touch { sequence, .. } if message == LeaderMessage::probe(sequence) => {
                let server = from;
                self.requests
                    .enqueue(cx, QueuedCommand::Probe { server, sequence });
            }
            LeaderMessage::Touch {
                sequence,
                arrived,
                rtt_micros,
                sessions,
            } => {
                let arrival = Arrival {
                    server: from,
                    at: arrived,
                    rtt_micros,
                };
                self.touched(cx, sequence, arrival, sessions);
            }
            LeaderMessage::StreamEnded {
                session,
                epoch,
                by_client,
            } => {
                // The session may have been attached again since.
                let attached = cx.overlay().session(session).map(|open| open.epoch);
                if attached == Some(epoch) {
                    let active = self.executor.active();
                    self.jobs.detection.stream_ended(session, by_client, active);
                }
            }
            LeaderMessage::Loads {
                session,
                group,
                loads,
            } => {
                let active = self.executor.active();
                self.jobs
                    .maps
                    .loads_reported(cx.overlay(), active, session, &group, loads);
            }
            LeaderMessage::Samples {
                session,
                group,
                ranges,
            } => {
                let active = self.executor.active();
                self.jobs
                    .maps
                    .samples_reported(cx.overlay(), active, session, &group, &ranges);
            }
            LeaderMessage::Services(services) => self.jobs.servers.reported(from, services),
            LeaderMessage::Ceilings { term, sessions } => self.receive_ceilings(term, sessions),
            LeaderMessage::ReadLoads(read) => {
                let reply = self
                    .jobs
                    .maps
                    .read_loads(cx.state(), self.executor.active(), &read);
                cx.send_to_frontend(from, reply);
            }
            LeaderMessage::ReadPluginLog(read) => {
                let (reader, query) = *read;
                let reply = Box::new((reader, self.read_log(cx, reader.session, &query)));
                cx.send_to_frontend(from, FrontendMessage::Recording(reply));
            }
            LeaderMessage::ReadRecording(read) => {
                let recorder = &mut self.executor.recorder;
                if let Some(refusal) = recorder.queue_read(cx.overlay(), from, *read) {
                    cx.send_to_frontend(from, refusal);
                }
            }
        }
    }
}
