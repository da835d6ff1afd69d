//! Visitors: clients of ZooKeeper, which use the gateway. They take one lock in turn, by Curator's
//! recipe: each creates a sequential ephemeral node, and waits until the one before its own is
//! deleted. The first one has the lock. On the same connections, they use a [`register`].

pub(crate) mod register;

use std::collections::BTreeMap;

use folkmoot_core::execution::StreamId;
use folkmoot_proto::{ServerId, Tick, Zxid};

use self::register::Register;
use crate::clock::Clock;
use crate::ctx::{Ctx, Happening};
use crate::dice::Dice;
use crate::seen::Event;
use crate::server::gateway_thread::{GATEWAY, ToGateway};
use crate::time::{Fifo, Moment};
use crate::violation::{Checked, Violation};

/// The timeout of all sessions.
pub(crate) const TIMEOUT_MS: u32 = 4000;
const LOCK: &str = "/lock";

// The ids of events, of pings, and of the requests for the lock and for the register.
const EVENT_ID: i32 = -1;
const PING_ID: i32 = -2;
const LOCK_ID: i32 = 1;
const REGISTER_ID: i32 = 2;

const CREATE: i32 = 1;
const DELETE: i32 = 2;
const EXISTS: i32 = 3;
const LIST: i32 = 8;
const PING: i32 = 11;
const NO_NODE: i64 = -101;
const NO_AUTH: i64 = -102;
const NODE_EXISTS: i64 = -110;
const QUOTA_EXCEEDED: i64 = -125;

/// The connections of visitors. Each direction keeps its order.
#[derive(Debug)]
pub(crate) struct Roads {
    dice: Dice,
    delay: u64,
    last: u64,
    open: BTreeMap<StreamId, Road>,
}

#[derive(Debug)]
struct Road {
    visitor: usize,
    server: ServerId,
    life: u64,
    fifos: [Fifo; 2],
}

impl Roads {
    pub(crate) fn new(seed: u64) -> Self {
        let mut dice = Dice::new(seed, "roads");
        Self {
            delay: dice.pick(&[100, 500, 2_000]).copied().unwrap_or(500),
            dice,
            last: GATEWAY.first_id(),
            open: BTreeMap::new(),
        }
    }
}

impl Ctx {
    fn send_to_gateway(&mut self, stream: StreamId, input: ToGateway) {
        let roads = &mut self.roads;
        let delay = roads.dice.delay(roads.delay);
        let Some(road) = roads.open.get_mut(&stream) else {
            return;
        };
        let at = road.fifos[0].arrival(self.now.plus_micros(delay));
        let (server, life) = (road.server, road.life);
        let arrives = Happening::ToGateway {
            server,
            life,
            stream,
            input,
        };
        self.queue.push(at, arrives);
    }

    /// Sends bytes to a visitor, or closes its connection.
    pub(crate) fn send_to_visitor(&mut self, stream: StreamId, bytes: Option<Vec<u8>>) {
        let roads = &mut self.roads;
        let delay = roads.dice.delay(roads.delay);
        let Some(road) = roads.open.get_mut(&stream) else {
            return;
        };
        let at = road.fifos[1].arrival(self.now.plus_micros(delay));
        let visitor = road.visitor;
        let arrives = Happening::ToVisitor {
            visitor,
            stream,
            bytes,
        };
        self.queue.push(at, arrives);
    }
}

fn text(text: impl AsRef<[u8]>) -> Vec<u8> {
    let text = text.as_ref();
    let length = u32::try_from(text.len()).expect("a short text");
    [&length.to_be_bytes(), text].concat()
}

/// Returns the body of a request that creates a node which is open to all.
fn new_node(path: &str, data: Option<&[u8]>, flags: i32) -> Vec<u8> {
    let mut body = text(path);
    body.extend(data.map_or_else(|| (-1_i32).to_be_bytes().to_vec(), text));
    body.extend([1_i32, 31].iter().flat_map(|number| number.to_be_bytes()));
    body.extend(text("world"));
    body.extend(text("anyone"));
    body.extend(flags.to_be_bytes());
    body
}

/// Returns the signed number in these bytes of a frame.
fn number(frame: &[u8], at: usize, length: usize) -> i64 {
    let bytes = &frame[at..at + length];
    let first = if bytes[0] >= 128 { -1 } else { 0 };
    bytes
        .iter()
        .fold(first, |number, byte| (number << 8) | i64::from(*byte))
}

/// What a visitor waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// The parent of the nodes must be created.
    Prepare,
    /// The visitor's own node must be created.
    Enter,
    /// The visitor must look for the one before its own.
    Look,
    /// The node before the visitor's own exists.
    Wait,
    /// The visitor has the lock until this time.
    Hold(Tick),
    Leave,
}

#[derive(Debug)]
pub(crate) struct Visitor {
    id: usize,
    dice: Dice,
    clock: Clock,
    turn: u64,
    stream: Option<StreamId>,
    session: i64,
    password: [u8; 16],
    /// The gateway has confirmed the session on this connection.
    is_connected: bool,
    /// The last zxid that it has seen.
    zxid: i64,
    received_at: Tick,
    sent_at: Tick,
    received: Vec<u8>,
    step: Step,
    /// The name of its node.
    own: String,
    /// Distinguishes the nodes of this visitor, because the reply to their creation can be lost.
    attempt: u64,
    /// The kind of the request whose reply is expected.
    asked: Option<i32>,
    register: Register,
    /// The subject of its certificate.
    subject: Option<String>,
    /// A request has met a right or a quota, and the next one waits for a turn.
    pauses: bool,
}

impl Visitor {
    pub(crate) fn new(seed: u64, id: usize) -> Self {
        let mut dice = Dice::new(seed, &format!("visitor {id}"));
        Self {
            id,
            clock: Clock::new(&mut dice, Moment::START),
            dice,
            turn: 0,
            stream: None,
            session: 0,
            password: [0; 16],
            is_connected: false,
            zxid: 0,
            received_at: Tick(0),
            sent_at: Tick(0),
            received: Vec::new(),
            step: Step::Prepare,
            own: String::new(),
            attempt: 0,
            asked: None,
            register: Register::new(seed, id),
            subject: None,
            pauses: false,
        }
    }

    /// Gives all visitors but the first a certificate. Returns the identity.
    pub(crate) fn take_certificate(&mut self) -> String {
        if self.id > 0 {
            let subject = self.subject.insert(format!("CN=v{}", self.id));
            self.register.identity = format!("zookeeper:{subject}");
        }
        self.register.identity.clone()
    }

    /// Returns whether the visitor relies on the lock. As Curator recommends, it does so only while
    /// it is connected.
    pub(crate) fn has_lock(&self, now: Moment) -> bool {
        matches!(self.step, Step::Hold(_)) && self.trusts(self.clock.tick(now))
    }

    /// Returns whether the visitor considers itself connected: it has received something within two
    /// thirds of the timeout.
    fn trusts(&self, tick: Tick) -> bool {
        let silence = tick.millis_since(self.received_at);
        self.is_connected && silence < u64::from(TIMEOUT_MS) * 2 / 3
    }

    pub(crate) fn turn_in(&mut self, ctx: &mut Ctx, micros: u64) {
        self.turn += 1;
        let at = ctx.now.plus_micros(self.dice.delay(micros));
        let (visitor, turn) = (self.id, self.turn);
        ctx.queue.push(at, Happening::VisitorTurn { visitor, turn });
    }

    /// Connects, sends what is due, and gives up a connection that is silent.
    pub(crate) fn turn(&mut self, ctx: &mut Ctx, turn: u64, reach: &[Option<u64>]) {
        if turn != self.turn {
            return;
        }
        self.pauses = false;
        let tick = self.clock.tick(ctx.now);
        let silence = tick.millis_since(self.received_at);
        let is_lost = self.stream.is_some() && silence >= u64::from(TIMEOUT_MS) * 2 / 3;
        if is_lost || (self.is_connected && self.dice.chance(3)) {
            self.disconnect(ctx);
        }
        if self.stream.is_none() {
            self.connect(ctx, tick, reach);
        } else if self.is_connected {
            if let Step::Hold(until) = self.step
                && until <= tick
            {
                self.step = Step::Leave;
            }
            self.go_on(ctx, tick);
            if tick.millis_since(self.sent_at) >= u64::from(TIMEOUT_MS / 3) {
                self.send(ctx, tick, PING_ID, PING, &[]);
            }
            self.use_register(ctx, tick);
        }
        self.turn_in(ctx, 50_000);
    }

    fn use_register(&mut self, ctx: &mut Ctx, tick: Tick) {
        // On a server that is cut off, a write blocks all later replies except those to pings.
        // So some holders send only pings.
        if matches!(self.step, Step::Hold(_)) && self.attempt.is_multiple_of(2) {
            return;
        }
        let requests = self.register.requests(ctx);
        for (kind, body) in &requests {
            self.send(ctx, tick, REGISTER_ID, *kind, body);
        }
        // The requests still arrive, but their replies and events are lost.
        if !requests.is_empty() && self.dice.chance(30) {
            self.disconnect(ctx);
        }
    }

    fn connect(&mut self, ctx: &mut Ctx, tick: Tick, reach: &[Option<u64>]) {
        let place = self.dice.below(reach.len() as u64) as usize;
        let Some(life) = reach[place] else {
            return;
        };
        ctx.roads.last += 1;
        let stream = StreamId(ctx.roads.last);
        let road = Road {
            visitor: self.id,
            server: ServerId(place as u64 + 1),
            life,
            fifos: [Fifo::default(); 2],
        };
        ctx.roads.open.insert(stream, road);
        ctx.send_to_gateway(stream, ToGateway::Connected(stream, self.subject.clone()));
        self.stream = Some(stream);
        self.received.clear();
        self.received_at = tick;
        self.asked = None;
        let mut hello = vec![0; 4];
        hello.extend(self.zxid.to_be_bytes());
        hello.extend(TIMEOUT_MS.to_be_bytes());
        hello.extend(self.session.to_be_bytes());
        hello.extend(16_i32.to_be_bytes());
        hello.extend(self.password);
        ctx.send_to_gateway(stream, ToGateway::Received(stream, hello));
    }

    pub(crate) fn disconnect(&mut self, ctx: &mut Ctx) {
        self.is_connected = false;
        self.register.disconnected();
        if let Some(stream) = self.stream.take() {
            ctx.send_to_gateway(stream, ToGateway::Disconnected(stream));
            ctx.roads.open.remove(&stream);
        }
    }

    /// Handles what arrives on a connection.
    pub(crate) fn receive(
        &mut self,
        ctx: &mut Ctx,
        stream: StreamId,
        bytes: Option<Vec<u8>>,
    ) -> Checked {
        if self.stream != Some(stream) {
            return Ok(());
        }
        let Some(bytes) = bytes else {
            self.disconnect(ctx);
            return Ok(());
        };
        let tick = self.clock.tick(ctx.now);
        self.received_at = tick;
        self.received.extend(bytes);
        while let Some((length, rest)) = self.received.split_first_chunk::<4>() {
            let length = u32::from_be_bytes(*length) as usize;
            let Some(frame) = rest.get(..length) else {
                break;
            };
            let frame = frame.to_vec();
            self.received.drain(..4 + length);
            match self.is_connected {
                true => self.answered(ctx, tick, &frame)?,
                false => self.greeted(ctx, tick, &frame),
            }
        }
        self.go_on(ctx, tick);
        Ok(())
    }

    /// Handles the answer to the hello.
    fn greeted(&mut self, ctx: &mut Ctx, tick: Tick, frame: &[u8]) {
        let timeout = number(frame, 4, 4);
        if timeout == 0 {
            // The session has expired, and with it the visitor's node.
            ctx.seen.count(Event::VisitorExpired);
            self.session = 0;
            self.password = [0; 16];
            self.step = Step::Prepare;
            self.register.expired();
            return self.disconnect(ctx);
        }
        self.session = number(frame, 8, 8);
        self.password.copy_from_slice(&frame[20..36]);
        self.is_connected = true;
        self.received_at = tick;
        if let Some((kind, body)) = self.register.resume(self.zxid) {
            self.send(ctx, tick, REGISTER_ID, kind, &body);
        }
        // A reply may be lost, so that the visitor looks where it stands.
        if matches!(self.step, Step::Wait) {
            self.step = Step::Look;
        }
    }

    fn answered(&mut self, ctx: &mut Ctx, tick: Tick, frame: &[u8]) -> Checked {
        let (xid, zxid, error) = (
            number(frame, 0, 4) as i32,
            number(frame, 4, 8),
            number(frame, 12, 4),
        );
        if zxid > 0 {
            if zxid < self.zxid {
                let facts = format!("visitor {} goes back from {} to {zxid}", self.id, self.zxid);
                return Err(Violation::new("visitor_order", facts));
            }
            // Client libraries ignore the zxid of a ping. It can be ahead of the next reply, if the
            // gateway has repeated a write that was already applied. Most also ignore that of an event,
            // because further events of its transaction can be lost with the connection.
            if xid != PING_ID && xid != EVENT_ID {
                self.zxid = zxid;
            }
        }
        if xid == EVENT_ID && frame.ends_with(&text(register::PATH)) {
            return self.register.notified(ctx);
        }
        if xid == EVENT_ID {
            // An event: the node before its own has changed.
            ctx.seen.count(Event::VisitorEvent);
            if self.step == Step::Wait {
                self.step = Step::Look;
            }
            return Ok(());
        }
        let zxid = Zxid(zxid.cast_unsigned());
        self.register.check_watch(ctx, zxid)?;
        if error == NO_AUTH {
            ctx.seen.count(Event::VisitorDenied);
        }
        self.pauses |= error == NO_AUTH || error == QUOTA_EXCEEDED;
        match xid {
            PING_ID => return Ok(()),
            REGISTER_ID => return self.register.answered(ctx, zxid, error, frame),
            _ => {}
        }
        let asked = self.asked.take();
        self.step = match (self.step.clone(), asked) {
            (Step::Prepare, _) if error == 0 || error == NODE_EXISTS => Step::Enter,
            (Step::Look, Some(LIST)) if error == 0 => {
                self.listed(ctx, tick, frame);
                return Ok(());
            }
            // The node before its own no longer exists.
            (Step::Wait, Some(EXISTS)) if error == NO_NODE || error == NO_AUTH => Step::Look,
            (Step::Leave, Some(DELETE)) if error == 0 || error == NO_NODE => Step::Enter,
            (step, _) => step,
        };
        Ok(())
    }

    /// Handles the list of nodes: the visitor has the lock, waits for the node before its own, or
    /// has none.
    fn listed(&mut self, ctx: &mut Ctx, tick: Tick, frame: &[u8]) {
        let mut at = 20;
        let mut names = Vec::new();
        for _ in 0..number(frame, 16, 4) {
            let length = number(frame, at, 4) as usize;
            let name = String::from_utf8_lossy(&frame[at + 4..at + 4 + length]).into_owned();
            names.push(name);
            at += 4 + length;
        }
        names.sort_by_key(|name| name[name.len() - 10..].to_owned());
        let prefix = self.prefix();
        let Some(place) = names.iter().position(|name| name.starts_with(&prefix)) else {
            self.step = Step::Enter;
            return;
        };
        self.own.clone_from(&names[place]);
        if place == 0 {
            ctx.seen.count(Event::VisitorLocked);
            ctx.visitor_locked_at = ctx.now;
            self.step = Step::Hold(tick.plus_millis(self.dice.between(1, 4_000)));
        } else {
            self.step = Step::Wait;
            let body = [&text(format!("{LOCK}/{}", names[place - 1]))[..], &[1]].concat();
            self.ask(ctx, tick, EXISTS, &body);
        }
    }

    fn prefix(&self) -> String {
        format!("v{}x{}-", self.id, self.attempt)
    }

    /// Sends the next request of the recipe, unless the visitor waits for a reply.
    fn go_on(&mut self, ctx: &mut Ctx, tick: Tick) {
        if self.asked.is_some() || self.pauses || !self.is_connected {
            return;
        }
        match self.step {
            Step::Prepare => self.ask(ctx, tick, CREATE, &new_node(LOCK, None, 0)),
            Step::Enter => {
                self.attempt += 1;
                let path = format!("{LOCK}/{}", self.prefix());
                // If the reply is lost, the visitor finds its node in the list.
                self.ask(ctx, tick, CREATE, &new_node(&path, None, 3));
                self.step = Step::Look;
            }
            Step::Look => self.ask(ctx, tick, LIST, &[&text(LOCK)[..], &[0]].concat()),
            Step::Leave => {
                let path = text(format!("{LOCK}/{}", self.own));
                let body = [path, (-1_i32).to_be_bytes().to_vec()].concat();
                self.ask(ctx, tick, DELETE, &body);
            }
            Step::Wait | Step::Hold(_) => {}
        }
    }

    fn ask(&mut self, ctx: &mut Ctx, tick: Tick, kind: i32, body: &[u8]) {
        self.asked = Some(kind);
        self.send(ctx, tick, LOCK_ID, kind, body);
    }

    fn send(&mut self, ctx: &mut Ctx, tick: Tick, xid: i32, kind: i32, body: &[u8]) {
        self.sent_at = tick;
        if let Some(stream) = self.stream {
            let frame = [&xid.to_be_bytes(), &kind.to_be_bytes(), body].concat();
            ctx.send_to_gateway(stream, ToGateway::Received(stream, frame));
        }
    }
}
