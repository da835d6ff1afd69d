//! Scenarios of the gateway for ZooKeeper's clients.

use std::net::Ipv4Addr;

use folkmoot_core::execution::{
    ClientEvent, ConnectionId, ExecutionAction, ListenerId, ReadsAtOnce, StreamId,
};
use folkmoot_core::state::NodeChange;
use folkmoot_proto::client::{ChangeKind, ControlReply, ReadOutcome, ServerFrame, TreeOperation};
use folkmoot_proto::zookeeper::{AclStat, Found, ROOT};
use folkmoot_proto::{ConnEpoch, RequestId, SessionId, Tick, Zxid};
use folkmoot_zookeeper::{Action, Gateway, GatewayConfig};
use serde_json::json;

use super::access::{replace, with_document};
use super::leader::{Leader, create};
use crate::server::gateway_thread::GATEWAY;

const CLIENT: StreamId = StreamId(1);
const CONNECTION: ConnectionId = ConnectionId(1);
const SESSION: SessionId = SessionId(7);
const EXISTS: i32 = 3;

pub(super) fn at(millis: u64) -> Tick {
    Tick(1_000_000).plus_millis(millis)
}

/// Returns the bytes of integers of different sizes.
fn bytes(parts: &[&[u8]]) -> Vec<u8> {
    parts.concat()
}

/// Returns the version, the last zxid, the timeout, the session and its password.
pub(super) fn hello() -> Vec<u8> {
    let password = [&16_i32.to_be_bytes()[..], &[0; 16]].concat();
    bytes(&[&[0; 12], &9000_i32.to_be_bytes(), &[0; 8], &password])
}

/// A gateway with a client whose timeout is 9 s.
struct Connected {
    gateway: Gateway,
    /// The last touch of the session.
    touch: u64,
    sent: Vec<u8>,
    is_closed: bool,
}

impl Connected {
    fn new() -> Self {
        Self::after(|_| ())
    }

    /// Calls `early` between the client's hello and its session.
    fn after(early: impl FnOnce(&mut Self)) -> Self {
        let mut gateway = Gateway::new(GatewayConfig::new(CONNECTION), at(0));
        gateway.connected(at(0), CLIENT, (Ipv4Addr::LOCALHOST, 1).into(), None);
        gateway.received(at(0), CLIENT, &hello(), || [1; 16]);
        let mut this = Self {
            gateway,
            touch: 0,
            sent: Vec::new(),
            is_closed: false,
        };
        this.run(at(0));
        early(&mut this);
        this.frame(
            at(0),
            ServerFrame::Attached {
                session: SESSION,
                epoch: ConnEpoch(1),
                timeout_ms: 9900,
                last_id: RequestId::ZERO,
                zxid: Zxid(7),
            },
        );
        this
    }

    fn frame(&mut self, now: Tick, frame: ServerFrame) {
        let stream = CLIENT;
        let action = ExecutionAction::ToStream { stream, frame };
        self.gateway.handle_execution(now, action);
        self.run(now);
    }

    /// Carries out the gateway's actions. Every node exists.
    fn run(&mut self, now: Tick) {
        while let Some(action) = self.gateway.poll_action() {
            match action {
                Action::Send { bytes, .. } => self.sent.extend(bytes),
                Action::Close { .. } => self.is_closed = true,
                Action::Event(ClientEvent::Heartbeat { sequence, .. }) => self.touch = sequence,
                Action::Event(ClientEvent::Reads(ReadsAtOnce { first: id, .. })) => {
                    let found = Found::Stat(AclStat::default());
                    let result = Ok(ReadOutcome::ZooKeeper(Box::new(found)));
                    let zxid = Zxid(7);
                    self.frame(now, ServerFrame::ReadReply { id, zxid, result });
                }
                _ => {}
            }
        }
    }

    fn request(&mut self, now: Tick, kind: i32, body: &[u8]) {
        let frame = bytes(&[&1_i32.to_be_bytes(), &kind.to_be_bytes(), body]);
        self.gateway.received(now, CLIENT, &frame, || [0; 16]);
        self.run(now);
    }

    fn pass(&mut self, now: Tick) {
        self.gateway.handle_timeout(now);
        self.run(now);
    }
}

/// A server is cut off from the leader. A client that is connected to it gives up 6 s after the last
/// bytes, and its session can expire after 9 s. So nothing may be sent to it after 3 s without an
/// acknowledgement (rule R44).
pub(super) fn a_client_is_sent_nothing_without_its_leader() -> Result<(), String> {
    let mut client = Connected::new();
    if client.sent.is_empty() {
        return Err("the client gets no session".to_owned());
    }
    let watched = bytes(&[&2_i32.to_be_bytes(), b"/a", &[1]]);
    client.request(at(100), EXISTS, &watched);
    client.pass(at(400));
    let touched = client.touch;
    client.sent.clear();
    let change = NodeChange {
        path: "/zk/a".to_owned(),
        kind: ChangeKind::Set,
        data: Vec::new().into(),
        version: 1,
        acls: None,
    };
    let changed = ExecutionAction::NodesChanged {
        listener: ListenerId(0),
        zxid: Zxid(8),
        changes: vec![change],
        access: None,
    };
    client.gateway.handle_execution(at(3100), changed);
    client.run(at(3100));
    if !client.sent.is_empty() {
        return Err("the client gets an event although its session may have ended soon".to_owned());
    }
    let acknowledged = ExecutionAction::ToControl {
        connection: CONNECTION,
        reply: ControlReply::HeartbeatAck {
            sequence: touched,
            sessions: vec![(SESSION, None)],
        },
    };
    client.gateway.handle_execution(at(3200), acknowledged);
    client.run(at(3200));
    match client.sent.is_empty() {
        true => Err("the event is lost, although the session is open".to_owned()),
        false => Ok(()),
    }
}

/// A write waits for 20 s, and the server has no room for the client's further bytes. The client keeps its session
/// and its connection, and gets no more replies than it can have sent pings (rule R79).
pub(super) fn a_client_whose_pings_cannot_be_read_stays() -> Result<(), String> {
    const DELETE: i32 = 2;
    const PING: i32 = 11;
    let mut client = Connected::new();
    client.request(
        at(0),
        DELETE,
        &bytes(&[&2_i32.to_be_bytes(), b"/a", &[255; 4]]),
    );
    let mut replies_ms = Vec::new();
    for millis in (250..=20_000).step_by(250) {
        client.sent.clear();
        client.gateway.held_back(at(millis), CLIENT);
        client.pass(at(millis));
        let acknowledged = ExecutionAction::ToControl {
            connection: CONNECTION,
            reply: ControlReply::HeartbeatAck {
                sequence: client.touch,
                sessions: vec![(SESSION, None)],
            },
        };
        client.gateway.handle_execution(at(millis), acknowledged);
        client.run(at(millis));
        replies_ms.extend((!client.sent.is_empty()).then_some(millis));
    }
    client.sent.clear();
    client.request(at(20_000), PING, &[]);
    match replies_ms == [4_500, 9_000, 13_500, 18_000] && client.sent.is_empty() {
        true => Ok(()),
        false => Err(format!(
            "it gets replies after {replies_ms:?} ms, and then {:?}",
            client.sent
        )),
    }
}

/// Passes everything between a gateway and its server, and returns the actions for the clients.
pub(super) fn exchange(gateway: &mut Gateway, leader: &mut Leader) -> Result<Vec<Action>, String> {
    let mut actions = Vec::new();
    loop {
        leader.run()?;
        for action in leader.testbed.for_listener.drain(..) {
            gateway.handle_execution(at(0), action);
        }
        match gateway.poll_action() {
            Some(Action::Event(event)) => leader.client_event(event),
            Some(action @ (Action::Send { .. } | Action::Close { .. })) => actions.push(action),
            Some(_) => {}
            None => return Ok(actions),
        }
    }
}

/// A client waits for the deletion of a node, and meanwhile may not read it. It is disconnected when
/// the right returns. Nothing that it receives shows whether it has missed the event (rule R54).
pub(super) fn a_client_that_may_have_missed_an_event_is_disconnected() -> Result<(), String> {
    let may = |right: &str| json!({"role": {"all": {"members": ["zookeeper"], right: [ROOT]}}});
    for is_deleted in [true, false] {
        let (mut leader, mut root) = with_document(&may("write"))?;
        leader.execution().subscribe(GATEWAY, ROOT);
        let client = StreamId(GATEWAY.first_id() + 1);
        let config = GatewayConfig::new(ConnectionId(GATEWAY.first_id()));
        let mut gateway = Gateway::new(config, at(0));
        gateway.connected(at(0), client, (Ipv4Addr::LOCALHOST, 1).into(), None);
        gateway.received(at(0), client, &hello(), || [1; 16]);
        exchange(&mut gateway, &mut leader)?;
        leader.call_ok(&mut root, create("/zk/a", false))?;
        let [id, kind, length] = [1, EXISTS, 2].map(i32::to_be_bytes);
        gateway.received(
            at(0),
            client,
            &bytes(&[&id, &kind, &length, b"/a", &[1]]),
            || [0; 16],
        );
        exchange(&mut gateway, &mut leader)?;

        leader.call_ok(&mut root, replace(1, &may("call")))?;
        if is_deleted {
            leader.call_ok(&mut root, TreeOperation::delete("/zk/a", None).into())?;
        }
        let hidden = exchange(&mut gateway, &mut leader)?;
        leader.call_ok(&mut root, replace(2, &may("write")))?;
        let later = exchange(&mut gateway, &mut leader)?;
        if !hidden.is_empty() || later != [Action::Close { client }] {
            return Err(format!("the client receives {hidden:?}, then {later:?}"));
        }
    }
    Ok(())
}

#[test]
fn the_last_reply_is_not_lost_before_a_session_or_behind_a_late_ping() {
    const PING: i32 = 11;
    const AUTH: i32 = 100;
    let scheme = bytes(&[&[0; 4], &4_i32.to_be_bytes(), b"none", &[0; 4]]);
    let early = Connected::after(|client| client.request(at(0), AUTH, &scheme));
    let refusal = (-115_i32).to_be_bytes();
    assert!(early.sent.ends_with(&refusal) && early.is_closed);
    for (last, body) in [(9999, Vec::new()), (AUTH, scheme)] {
        let mut client = Connected::new();
        let leader = Some(folkmoot_proto::ServerId(1));
        let reply = ControlReply::Leader { leader };
        let announced = ExecutionAction::ToAllControls { reply };
        client.gateway.handle_execution(at(0), announced);
        client.sent.clear();
        client.request(at(2990), PING, &[]);
        assert_eq!(client.sent, [0_u8; 0]);
        client.request(at(2995), last, &body);
        // Each reply has a length, a number, a zxid and an error.
        assert_eq!((client.sent.len(), client.is_closed), (2 * 20, true));
    }
}

/// The client has got a lock, and only watches the node of its result (rule R63).
#[test]
fn a_client_whose_result_meets_a_bug_is_disconnected() {
    use folkmoot_proto::Ticket;
    use folkmoot_proto::reply::{Outcome, Refusal};

    let mut connected = Connected::new();
    let (id, zxid) = (RequestId(1), Zxid(8));
    let completion = ServerFrame::Completion {
        ticket: Ticket(8),
        id,
        zxid,
        reply: Ok(Outcome::Invoked(Vec::new())),
    };
    connected.frame(at(0), completion);
    assert!(!connected.is_closed);
    let reply = Err(Refusal::internal_error());
    connected.frame(at(0), ServerFrame::Reply { id, zxid, reply });
    assert!(connected.is_closed);
}
