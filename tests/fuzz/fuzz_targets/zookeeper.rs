//! A gateway and the kernel behind it must survive anything that ZooKeeper's clients send.
//!
//! The input is a script for four clients. Each step connects, disconnects, advances the clock, or
//! sends a frame. A frame is either arbitrary or a request on a few known paths, so that writes
//! succeed and trigger the watches of other clients.
#![no_main]

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use bytes::Bytes;
use folkmoot_core::consensus::ConsensusEvent;
use folkmoot_core::execution::{
    ConnectionId, Execution, ExecutionAction, ExecutionConfig, ListenerId, Progress, StreamId,
};
use folkmoot_core::plugin::{CallResult, Discard, GuestCall, InstanceKey, PluginRuntime, TxnView};
use folkmoot_core::state::State;
use folkmoot_proto::bootstrap::{Bootstrap, BootstrapServer};
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::zookeeper::ROOT;
use folkmoot_proto::{ClusterId, Digest, LogIndex, Now, ServerId, Term, Tick, WallTime, Zxid};
use folkmoot_zookeeper::{Action, Gateway, GatewayConfig};
use libfuzzer_sys::fuzz_target;

const SERVER: ServerId = ServerId(1);
const CONNECTION: ConnectionId = ConnectionId(1);
const TERM: Term = Term(2);
/// The number of rounds after which a server that still has work is considered to be in a loop.
const ROUNDS_MAX: usize = 100_000;

const PATHS: [&str; 8] = [
    "/",
    "/a",
    "/a/b",
    "/a/b/c",
    "/b",
    "/a/call:add",
    "/zookeeper",
    "/zookeeper/calls",
];
const IDENTITIES: [(&str, &str); 4] = [
    ("world", "anyone"),
    ("auth", ""),
    ("digest", "ann:hash"),
    ("ip", "127.0.0.0/31"),
];

/// A field of a request.
#[derive(Clone, Copy)]
enum Field {
    Path,
    Paths,
    Value,
    Acl,
    Flag,
    Int,
    Long,
    Credentials,
    /// The parts of a `multi`, which are some of these operations.
    Parts(&'static [i32]),
}

/// Returns the fields of an operation.
fn fields(operation: i32) -> &'static [Field] {
    use Field::*;
    match operation {
        1 | 15 | 19 => &[Path, Value, Acl, Int],
        21 => &[Path, Value, Acl, Int, Long],
        2 | 13 | 17 | 18 | 106 => &[Path, Int],
        3 | 4 | 8 | 12 => &[Path, Flag],
        5 => &[Path, Value, Int],
        6 | 9 | 103 | 104 => &[Path],
        7 => &[Path, Acl, Int],
        14 => &[Parts(&[1, 2, 5, 13, 15, 19, 21])],
        22 => &[Parts(&[4, 8])],
        100 => &[Int, Credentials],
        101 => &[Long, Paths, Paths, Paths],
        105 => &[Long, Paths, Paths, Paths, Paths, Paths],
        _ => &[],
    }
}

const OPERATIONS: [i32; 27] = [
    1, 2, 3, 4, 5, 6, 7, 8, 9, 11, 12, 14, 15, 17, 18, 19, 21, 22, 100, 101, 102, 103, 104, 105,
    106, 107, -11,
];

fuzz_target!(|data: &[u8]| {
    let mut script = Script(data);
    let mut server = Server::start(script.byte());
    let mut clients = [(); 4].map(|()| server.connect(&hello(&[0; 28])));
    server.run();
    while !script.0.is_empty() {
        let step = script.byte();
        let client = &mut clients[usize::from(step % 4)];
        match step / 4 % 16 {
            0 => server.disconnect(*client),
            // The earlier connection stays open.
            1 => *client = server.connect(script.bytes()),
            2 => *client = server.connect(&hello(&[0; 28])),
            3 if !server.sessions.is_empty() => {
                let place = usize::from(script.byte()) % server.sessions.len();
                *client = server.connect(&hello(&server.sessions[place]));
            }
            4 => server.advance(u64::from(script.byte()).pow(2)),
            5 | 6 => server.receive(*client, script.bytes()),
            _ => {
                let operation = script.pick(&OPERATIONS);
                let mut frame = [1, operation].map(i32::to_be_bytes).concat();
                script.write_request(operation, &mut frame);
                server.receive(*client, &frame);
            }
        }
        // Otherwise, the next step finds requests in flight.
        if step < 192 {
            server.advance(5);
            server.run();
        }
    }
    server.run();
    for client in 1..=server.last_client {
        server.disconnect(StreamId(client));
    }
    server.run();
});

/// Returns a hello with the id of a session, the length of its password and the password. Zeros
/// request a new session.
fn hello(session: &[u8; 28]) -> Vec<u8> {
    [&[0; 16][..], session].concat()
}

/// The rest of the input. It continues with zeros.
struct Script<'a>(&'a [u8]);

impl<'a> Script<'a> {
    fn byte(&mut self) -> u8 {
        self.0.split_off_first().copied().unwrap_or(0)
    }

    /// Returns up to 65,535 bytes.
    fn bytes(&mut self) -> &'a [u8] {
        let length = usize::from(u16::from_le_bytes([self.byte(), self.byte()]));
        let (bytes, rest) = self.0.split_at(length.min(self.0.len()));
        self.0 = rest;
        bytes
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[usize::from(self.byte()) % choices.len()]
    }

    /// Returns a known text, or in rare cases any bytes.
    fn text(&mut self, known: &[&'static str]) -> &'a [u8] {
        match self.byte() {
            240.. => self.bytes(),
            place => known[usize::from(place) % known.len()].as_bytes(),
        }
    }

    /// Returns a number from -1 to 6, or in rare cases any other.
    fn number(&mut self) -> i64 {
        match self.byte() {
            240.. => i64::from_le_bytes([(); 8].map(|()| self.byte())),
            small => i64::from(small % 8) - 1,
        }
    }

    fn write_request(&mut self, operation: i32, out: &mut Vec<u8>) {
        for field in fields(operation) {
            self.write_field(*field, out);
        }
    }

    fn write_field(&mut self, field: Field, out: &mut Vec<u8>) {
        match field {
            Field::Path => write_text(self.text(&PATHS), out),
            Field::Paths => {
                let count = self.pick(&[0_i32, 1, 2, 5]);
                out.extend(count.to_be_bytes());
                (0..count).for_each(|_| self.write_field(Field::Path, out));
            }
            Field::Value => match self.byte() % 4 {
                0 => out.extend((-1_i32).to_be_bytes()),
                _ => write_text(self.text(&["", "value"]), out),
            },
            Field::Acl => {
                let count = self.pick(&[1_i32, 1, 2, 0]);
                out.extend(count.to_be_bytes());
                for _ in 0..count {
                    out.extend((i32::from(self.byte()) ^ 31).to_be_bytes());
                    let (scheme, id) = self.pick(&IDENTITIES);
                    write_text(scheme.as_bytes(), out);
                    write_text(self.text(&[id]), out);
                }
            }
            Field::Flag => out.push(self.byte() % 2),
            Field::Int => out.extend((self.number() as i32).to_be_bytes()),
            Field::Long => out.extend(self.number().to_be_bytes()),
            Field::Credentials => {
                write_text(self.text(&["digest", "ip"]), out);
                write_text(self.text(&["ann:secret", "super:secret"]), out);
            }
            Field::Parts(operations) => {
                for _ in 0..self.byte() % 8 {
                    let operation = self.pick(operations);
                    out.extend(operation.to_be_bytes());
                    out.extend([0; 5]);
                    self.write_request(operation, out);
                }
                out.extend([255, 255, 255, 255, 1, 255, 255, 255, 255]);
            }
        }
    }
}

fn write_text(text: &[u8], out: &mut Vec<u8>) {
    out.extend((text.len() as u32).to_be_bytes());
    out.extend(text);
}

/// A cluster of one server, which commits each entry immediately.
struct Server {
    gateway: Gateway,
    execution: Execution,
    now: Now,
    last_index: LogIndex,
    last_client: u64,
    open: BTreeSet<StreamId>,
    /// Clients that have not received the answer to their hello.
    new: BTreeSet<StreamId>,
    /// The bytes that the last frame for each client lacks. A large one is sent in pieces.
    unfinished: BTreeMap<StreamId, usize>,
    /// The part of each answer to a hello that resumes its session.
    sessions: Vec<[u8; 28]>,
}

impl Server {
    fn start(settings: u8) -> Self {
        let now = Now {
            tick: Tick(1_000_000_000),
            wall: WallTime(1_700_000_000_000),
        };
        let bootstrap = Bootstrap {
            cluster: ClusterId([7; 16]),
            created: WallTime(1),
            servers: vec![BootstrapServer {
                id: SERVER,
                peer_address: String::new(),
                client_address: String::new(),
            }],
            limits: Limits::default(),
            restored: None,
            feature_level: None,
        };
        let bootstrap = Bytes::from(bootstrap.to_bytes());
        let state = State::new(bootstrap.clone()).expect("a valid bootstrap entry");
        let execution = ExecutionConfig {
            batch_linger_ms: 0,
            ..ExecutionConfig::new(SERVER, 1)
        };
        let gateway = GatewayConfig {
            // The hash of `super:secret`.
            super_digest: Some("super:lK75jTNcA+U9vtVEw5vB51mj/w4=".to_owned()),
            // From 4 watches to 1,000.
            watch_bytes_max: 1024 * (256 - usize::from(settings)),
            ..GatewayConfig::new(CONNECTION)
        };
        let mut server = Self {
            gateway: Gateway::new(gateway, now.tick),
            execution: Execution::new(execution, state, now),
            now,
            last_index: LogIndex(0),
            last_client: 0,
            open: BTreeSet::new(),
            new: BTreeSet::new(),
            unfinished: BTreeMap::new(),
            sessions: Vec::new(),
        };
        server.execution.subscribe(ListenerId(0), ROOT);
        let (term, leader, first_index) = (TERM, Some(SERVER), LogIndex(2));
        server.consensus(ConsensusEvent::Elected { term, first_index });
        server.consensus(ConsensusEvent::LeaderChanged { term, leader });
        server.commit(Term(1), EntryKind::Bootstrap, Zxid::ZERO, bootstrap);
        server.commit(TERM, EntryKind::NoOp, Zxid::ZERO, Bytes::new());
        server.run();
        server
    }

    fn connect(&mut self, hello: &[u8]) -> StreamId {
        self.last_client += 1;
        let client = StreamId(self.last_client);
        let address = (Ipv4Addr::new(127, 0, 0, (client.0 % 4) as u8), 1).into();
        self.gateway.connected(self.now.tick, client, address, None);
        self.open.insert(client);
        self.new.insert(client);
        self.receive(client, hello);
        client
    }

    fn receive(&mut self, client: StreamId, frame: &[u8]) {
        let password = || u128::from(client.0).to_le_bytes();
        self.gateway
            .received(self.now.tick, client, frame, password);
    }

    fn disconnect(&mut self, client: StreamId) {
        if self.open.remove(&client) {
            self.gateway.disconnected(client);
        }
    }

    fn advance(&mut self, millis: u64) {
        self.now.tick = self.now.tick.plus_millis(millis);
        self.now.wall.0 += millis;
        self.gateway.handle_timeout(self.now.tick);
    }

    /// Works until there is nothing left to do at this time.
    fn run(&mut self) {
        for _ in 0..ROUNDS_MAX {
            let mut is_busy = false;
            while let Some(action) = self.gateway.poll_action() {
                is_busy = true;
                self.carry_out_for_gateway(action);
            }
            is_busy |= self.execution.step(self.now, &mut NoPlugins) == Progress::More;
            while let Some(action) = self.execution.poll_action() {
                is_busy = true;
                self.carry_out_for_execution(action);
            }
            if !is_busy {
                let is_cut_off = |client| self.unfinished.get(client).is_some_and(|left| *left > 0);
                assert!(!self.open.iter().any(is_cut_off), "a frame is incomplete");
                return;
            }
        }
        panic!("the server does not become idle");
    }

    fn carry_out_for_gateway(&mut self, action: Action) {
        match action {
            Action::Send { client, bytes } => {
                skip_frames(&bytes, self.unfinished.entry(client).or_default());
                self.gateway.written(self.now.tick, client, bytes.len());
                if self.new.remove(&client) {
                    // The length, the version and the timeout come first.
                    let session = bytes[12..].first_chunk().expect("an answer to the hello");
                    self.sessions.push(*session);
                }
            }
            Action::Close { client } => self.disconnect(client),
            Action::Event(event) => self.execution.handle_client(self.now, event),
            Action::Silence { .. }
            | Action::Keeps { .. }
            | Action::Refused { .. }
            | Action::NotAuthenticated { .. } => {}
        }
    }

    fn carry_out_for_execution(&mut self, action: ExecutionAction) {
        match action {
            ExecutionAction::Propose { batch } => {
                self.commit(batch.term, EntryKind::Batch, batch.last_zxid, batch.payload);
            }
            ExecutionAction::ReadBarrier { context }
            | ExecutionAction::ConfirmLeadership { context } => {
                let index = self.last_index;
                self.consensus(ConsensusEvent::ReadReady { context, index });
            }
            ExecutionAction::Stop { reason } => panic!("the server stops: {reason}"),
            action => self.gateway.handle_execution(self.now.tick, action),
        }
    }

    fn commit(&mut self, term: Term, kind: EntryKind, last_zxid: Zxid, payload: Bytes) {
        self.last_index = self.last_index.next();
        let entries = vec![Entry {
            index: self.last_index,
            term,
            last_zxid,
            kind,
            payload,
        }];
        self.consensus(ConsensusEvent::Committed { entries });
    }

    fn consensus(&mut self, event: ConsensusEvent) {
        self.execution.handle_consensus(self.now, event);
    }
}

fn skip_frames(mut bytes: &[u8], unfinished: &mut usize) {
    while let Some(next) = bytes.get(*unfinished..).filter(|next| !next.is_empty()) {
        let (length, rest) = next.split_first_chunk().expect("the length of a frame");
        *unfinished = usize::try_from(i32::from_be_bytes(*length)).expect("a length");
        bytes = rest;
    }
    *unfinished -= bytes.len();
}

/// The plugin host of a server without mounts.
struct NoPlugins;

impl PluginRuntime for NoPlugins {
    fn is_ready(&self, _: Digest) -> bool {
        false
    }

    fn call(
        &mut self,
        _: InstanceKey,
        _: &[u8],
        _: GuestCall,
        _: TxnView,
    ) -> (TxnView, CallResult) {
        unreachable!("nothing is mounted")
    }

    fn discard(&mut self, _: Discard) {}
}
