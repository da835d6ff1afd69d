//! A client that sends its wishes through a relay to the leader.

use std::collections::BTreeMap;

use folkmoot_core::execution::{ClientEvent, ConnectionId, StreamId};
use folkmoot_core::state::View as _;
use folkmoot_proto::client::{ControlRequest, Operation};
use folkmoot_proto::frame::to_bytes;
use folkmoot_relay::{
    Ask, Call, CallId, News, Output, Relay, Response, SessionKey, StreamKey, Synced, WishState,
};

use crate::http::Answer;
use crate::http::sync::wish_list::WishList;
use crate::runtime::Known;
use crate::scenarios::leader::{Client, Leader};

/// The time after which a request counts as unanswered, in milliseconds.
const PATIENCE_MS: u64 = 6_000;
/// The requests after which a wish counts as stuck.
const REQUESTS_MAX: usize = 12;

pub(super) struct Rig {
    pub(super) leader: Leader,
    /// A native client, which competes for locks and plays the operator.
    pub(super) other: Client,
    pub(super) list: WishList,
    /// The latest news of each wish.
    pub(super) news: BTreeMap<u64, News>,
    key: SessionKey,
    relay: Relay,
    streams: BTreeMap<StreamKey, StreamId>,
    calls: u64,
    response: Option<Answer>,
}

impl Rig {
    /// Starts a leader with a mounted lock. All rigs begin with the same history.
    pub(super) fn new() -> Result<Self, String> {
        let mut leader = Leader::containing_panics()?;
        leader.raise_feature_level()?;
        let mut other = leader.open(1)?;
        leader.mount(&mut other, Known::Lock)?;
        let own = leader.open(2)?;
        Ok(Self {
            leader,
            other,
            list: WishList::default(),
            news: BTreeMap::new(),
            key: SessionKey {
                id: own.session,
                secret: own.secret,
            },
            relay: Relay::default(),
            streams: BTreeMap::new(),
            calls: 0,
            response: None,
        })
    }

    /// Executes a write of the other client, which must succeed.
    pub(super) fn call(&mut self, operation: impl Into<Operation>) -> Result<(), String> {
        self.leader.call_ok(&mut self.other, operation.into())
    }

    /// Returns the token of the holder of the lock `l`.
    pub(super) fn token(&self) -> Option<u64> {
        let node = self.leader.state().node(&holder_path())?;
        Some(node.stat.czxid.0)
    }

    pub(super) fn state(&self, id: u64) -> Option<WishState> {
        self.news.get(&id).map(|it| it.state)
    }

    /// Continues with a relay that has no cache, as at another server.
    pub(super) fn change_relay(&mut self) {
        self.relay = Relay::default();
        self.streams.clear();
    }

    /// Sends a request, and lets no time pass.
    pub(super) fn send(&mut self, wait_ms: u64) {
        self.list.number();
        self.calls += 1;
        let mut wishes = self.list.request(Some(wait_ms));
        wishes.clock_ms = self.leader.testbed.now().wall.0;
        let ask = Ask::Sync(Box::new(wishes));
        let now = self.leader.testbed.now;
        let call = Call::Session(self.key, ask);
        self.relay.submit(now, CallId(self.calls), call);
        self.deliver();
    }

    pub(super) fn pass(&mut self, millis: u64) {
        for _ in 0..millis / 10 {
            self.leader.testbed.advance_clock(10);
            self.deliver();
        }
    }

    /// Waits for the response, which the client does not apply.
    pub(super) fn receive(&mut self) -> Result<Synced, String> {
        for _ in 0..PATIENCE_MS / 10 {
            self.deliver();
            match self.response.take() {
                Some(Ok(Response::Synced(synced))) => return Ok(*synced),
                Some(other) => return Err(format!("the response is {other:?}")),
                None => self.leader.testbed.advance_clock(10),
            }
        }
        Err("the request has no response".to_owned())
    }

    /// Sends a request, and applies its response.
    pub(super) fn sync(&mut self, wait_ms: u64) -> Result<Synced, String> {
        self.send(wait_ms);
        let synced = self.receive()?;
        self.list.apply(&synced);
        self.news
            .extend(synced.wishes.iter().map(|it| (it.id, it.clone())));
        Ok(synced)
    }

    /// Repeats the request until a wish has a state.
    pub(super) fn sync_until(&mut self, id: u64, state: WishState) -> Result<(), String> {
        for _ in 0..REQUESTS_MAX {
            self.sync(600)?;
            if self.state(id) == Some(state) {
                return Ok(());
            }
        }
        let news = self.news.get(&id);
        Err(format!("wish {id} is never {state:?}: {news:?}"))
    }

    /// Repeats the request until no wish has news or an unanswered version.
    pub(super) fn settle(&mut self) -> Result<(), String> {
        for _ in 0..REQUESTS_MAX {
            if self.sync(0)?.wishes.is_empty() && !self.list.has_unanswered() {
                return Ok(());
            }
        }
        Err(format!("the steps never end: {:?}", self.list))
    }

    /// Passes frames in both directions, until neither side has one.
    fn deliver(&mut self) {
        let now = self.leader.testbed.now;
        self.relay.handle_timeout(now);
        loop {
            self.leader.testbed.run();
            for (key, stream) in &self.streams {
                for frame in self.leader.frames(*stream) {
                    let bytes = to_bytes(&frame).map_or(0, |bytes| bytes.len());
                    let stream = *stream;
                    self.leader
                        .client_event(ClientEvent::Drained { stream, bytes });
                    self.relay.handle_frame(now, *key, frame);
                }
            }
            for (_, _, reply) in self.leader.testbed.controls.drain(..) {
                self.relay.handle_control(now, reply);
            }
            let outputs = Vec::from_iter(std::iter::from_fn(|| self.relay.poll_output()));
            if outputs.is_empty() {
                return;
            }
            for output in outputs {
                self.carry_out(output);
            }
        }
    }

    fn carry_out(&mut self, output: Output) {
        match output {
            Output::Open(key, frame) => {
                let stream = self.leader.testbed.new_stream();
                self.streams.insert(key, stream);
                self.leader.frame(stream, frame);
            }
            Output::Send(key, frame) => self.leader.frame(self.streams[&key], frame),
            Output::Close(key) => _ = self.streams.remove(&key),
            Output::Control(ControlRequest::Heartbeat { sequence, sessions }) => {
                // Each stream of the testbed has a connection of its own.
                let stream = self.streams.values().max().expect("an open stream");
                self.leader.client_event(ClientEvent::Heartbeat {
                    connection: ConnectionId(stream.0),
                    sequence,
                    arrived: self.leader.testbed.now,
                    rtt_micros: 0,
                    sessions,
                });
            }
            Output::Control(other) => panic!("the relay sends {other:?}"),
            Output::Respond(_, answer) => self.response = Some(answer),
        }
    }
}

/// Returns the path of the holder of the lock `l`.
pub(super) fn holder_path() -> String {
    format!("{}/holders/l", Known::Lock.mount())
}
