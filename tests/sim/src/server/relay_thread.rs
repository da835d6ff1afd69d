//! The thread of the relay for HTTP clients. Its connection to its own server is like that of any
//! client: the control stream and the streams of the sessions overtake each other.

use std::collections::{BTreeMap, VecDeque};

use folkmoot_core::execution::{ClientEvent, ConnectionId, StreamId};
use folkmoot_proto::access::Credential;
use folkmoot_proto::client::Closure;
use folkmoot_proto::client::{ClientFrame, ControlRequest, ReadOutcome, ServerFrame};
use folkmoot_proto::frame::to_bytes;
use folkmoot_proto::{ServerId, SessionId, Tick};
use folkmoot_relay::{Ask, Call, CallId, Failure, Limits, Output, Relay, StreamKey, Unavailable};

use super::{Server, Thread};
use crate::ctx::Ctx;
use crate::http::{Answer, CLIENTS_MAX};
use crate::invariants::renewals::Renewals;
use crate::seen::Event;
use crate::time::Moment;
use crate::violation::Checked;
use crate::wires::{Down, Up};

/// Input of the relay.
#[derive(Debug)]
pub(crate) enum ToRelay {
    Request(CallId, Call),
    /// The client has closed the connection of a request.
    Abandon(CallId),
    /// From the relay's server.
    Down(ConnectionId, Down),
    /// The streams of the sessions deliver nothing until then, while heartbeats continue.
    Stall(Moment),
    /// The server closes the relay's connection.
    Disconnect,
}

/// The relay of a process. All HTTP clients have the same credential, so they share it.
#[derive(Debug)]
pub(super) struct RelayThread {
    relay: Relay,
    inputs: VecDeque<ToRelay>,
    connection: Option<ConnectionId>,
    streams: BTreeMap<StreamKey, StreamId>,
    /// The sessions that streams have resumed.
    sessions: BTreeMap<StreamKey, SessionId>,
    renewals: Renewals,
}

impl RelayThread {
    pub(super) fn new() -> Self {
        Self {
            relay: Relay::new(Limits {
                // The sessions of dead clients and of late requests fill the cache.
                sessions_max: CLIENTS_MAX,
                call_ms: 1_000,
                open_ms: 1_000,
                ..Limits::default()
            }),
            inputs: VecDeque::new(),
            connection: None,
            streams: BTreeMap::new(),
            sessions: BTreeMap::new(),
            renewals: Renewals::default(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.relay.is_empty() && self.inputs.is_empty()
    }

    pub(super) fn has_sent(&self, event: &ClientEvent) -> bool {
        matches!(event, ClientEvent::Frame { connection, .. } if Some(*connection) == self.connection)
    }

    fn handle(&mut self, ctx: &mut Ctx, now: Tick, input: ToRelay) {
        match (input, self.connection) {
            (ToRelay::Request(id, call), _) => {
                self.renewals
                    .requested(now, id, &call, ctx.checks.real_time.floor());
                self.relay.submit(now, id, call);
            }
            (ToRelay::Abandon(id), _) => {
                self.renewals.abandoned(id);
                self.relay.abandon(now, id);
            }
            (ToRelay::Down(connection, down), Some(own)) if connection == own => {
                self.receive(ctx, now, connection, down);
            }
            (ToRelay::Stall(until), Some(connection)) => ctx.wires.stall(connection, until),
            (ToRelay::Disconnect, Some(connection)) => ctx.cut_wire(connection),
            _ => {}
        }
    }

    fn receive(&mut self, ctx: &mut Ctx, now: Tick, connection: ConnectionId, down: Down) {
        let key_of = |stream| {
            let mut streams = self.streams.iter();
            streams.find_map(|(key, id)| (*id == stream).then_some(*key))
        };
        match down {
            Down::Frame(stream, frame) => {
                if let Some(bytes) = metered_bytes(&frame) {
                    ctx.send_up(connection, Up::Drained(stream, bytes));
                }
                if let Some(key) = key_of(stream) {
                    self.relay.handle_frame(now, key, frame);
                }
            }
            Down::StreamClosed(stream) => {
                if let Some(key) = key_of(stream) {
                    self.relay
                        .handle_stream_lost(now, key, &Closure::Other("closed".to_owned()));
                }
            }
            Down::Control(reply) => {
                self.renewals.received(&reply);
                self.relay.handle_control(now, reply);
            }
            Down::Lost => {
                self.connection = None;
                self.streams.clear();
                self.relay
                    .handle_connection_lost(now, &Closure::Other("lost".to_owned()));
            }
        }
    }

    fn carry_out(&mut self, ctx: &mut Ctx, now: Tick, (server, life): (ServerId, u64)) -> Checked {
        while let Some(output) = self.relay.poll_output() {
            let connect = || {
                ctx.wires
                    .connect((None, Credential::client()), server, life)
            };
            let connection = *self.connection.get_or_insert_with(connect);
            let up = match output {
                Output::Open(key, frame) => {
                    let stream = ctx.wires.open_stream(connection);
                    self.streams.insert(key, stream);
                    if let ClientFrame::Resume { session, .. } = frame {
                        self.sessions.insert(key, session);
                    }
                    Up::Frame(stream, frame)
                }
                Output::Send(key, frame) => {
                    if let (Some(session), ClientFrame::Request(request)) =
                        (self.sessions.get(&key), &frame)
                    {
                        ctx.checks.steps.sent(*session, request);
                    }
                    Up::Frame(self.streams[&key], frame)
                }
                Output::Close(key) => {
                    self.sessions.remove(&key);
                    match self.streams.remove(&key) {
                        Some(stream) => Up::StreamClosed(stream),
                        None => continue,
                    }
                }
                Output::Control(ControlRequest::Heartbeat { sequence, sessions }) => {
                    self.renewals.sent(now, sequence);
                    Up::Heartbeat(sequence, sessions)
                }
                Output::Control(other) => panic!("the relay sends {other:?}"),
                Output::Respond(id, answer) => {
                    if let Some(position) =
                        self.renewals.responded(&ctx.checks.oracle, id, &answer)?
                    {
                        ctx.exchanges.note_position(id, position);
                    }
                    event_of(&answer).inspect(|event| ctx.seen.count(*event));
                    ctx.send_response(id, answer);
                    continue;
                }
            };
            ctx.send_up(connection, up);
        }
        Ok(())
    }
}

/// Returns the size of a frame whose successors the server sends only at the pace of the reader.
fn metered_bytes(frame: &ServerFrame) -> Option<usize> {
    match frame {
        ServerFrame::Map(update) => Some(update.body.len()),
        ServerFrame::Events { .. }
        | ServerFrame::Progress { .. }
        | ServerFrame::WatchEnded { .. }
        | ServerFrame::ReadReply {
            result: Ok(ReadOutcome::Nodes(_)),
            ..
        } => to_bytes(frame).ok().map(|bytes| bytes.len()),
        _ => None,
    }
}

fn event_of(answer: &Answer) -> Option<Event> {
    match answer.as_ref().err()? {
        Failure::WrongNumber { .. } => Some(Event::HttpLateWriteRefused),
        Failure::Unavailable(Unavailable::Detached(_)) => Some(Event::HttpDetached),
        Failure::Unavailable(Unavailable::NotRenewed(_)) => Some(Event::HttpNotRenewed),
        _ => None,
    }
}

impl Server {
    /// Gives an unused relay the limits of a real server.
    pub(crate) fn widen_relay(&mut self) {
        if let Some(process) = &mut self.process {
            process.relay.relay = Relay::default();
        }
    }

    /// Queues an input. A process that is down, unfit or still loads its data refuses requests.
    pub(crate) fn give_relay(&mut self, ctx: &mut Ctx, input: ToRelay) {
        let is_unfit = ctx.services.get(&self.id).is_some_and(|it| it.refuses());
        let is_refused = is_unfit && matches!(input, ToRelay::Request(..));
        let serving = self
            .process
            .as_mut()
            .filter(|of| of.engine.is_some() && !is_refused);
        if let Some(process) = serving {
            process.relay.inputs.push_back(input);
            self.wake(ctx, Thread::Relay);
        } else if let ToRelay::Request(id, _) = input {
            let refused = Unavailable::Detached("connection refused".to_owned());
            ctx.send_response(id, Err(refused.into()));
        }
    }

    /// Handles the relay's input, and carries out its actions.
    pub(super) fn relay_turn(&mut self, ctx: &mut Ctx) -> Checked {
        let now = self.clock.tick(ctx.now);
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        let thread = &mut process.relay;
        while let Some(mut input) = thread.inputs.pop_front() {
            if let ToRelay::Request(_, Call::Session(_, Ask::Sync(wishes))) = &mut input {
                wishes.clock_ms = self.clock.now(ctx.now).wall.0;
            }
            thread.handle(ctx, now, input);
            thread.carry_out(ctx, now, (self.id, self.life))?;
        }
        thread.relay.handle_timeout(now);
        thread.carry_out(ctx, now, (self.id, self.life))?;
        if let Some(due) = thread.relay.poll_timeout() {
            self.wake_at(ctx, Thread::Relay, self.clock.moment_of(due));
        }
        Ok(())
    }
}
