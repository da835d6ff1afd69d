//! Tests of the gateway with replies in place of a kernel.

use std::net::Ipv4Addr;

use folkmoot_proto::client::{
    ClientFrame, Operation, ReadOutcome, ReadRefusal, Request, ServerFrame,
};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::zookeeper::{AclStat, Found, WriteOperation, Written};
use folkmoot_proto::{ConnEpoch, ReadId, RequestId, Ticket};

use super::*;

const NOW: Tick = Tick(1_000_000);
const CLIENT: StreamId = StreamId(2);

/// Returns the requests and reads that the gateway has sent to the kernel.
fn sent(gateway: &mut Gateway) -> (Vec<Request>, usize) {
    let (mut requests, mut reads) = (Vec::new(), 0);
    while let Some(action) = gateway.poll_action() {
        match action {
            Action::Event(ClientEvent::Frame { frame, .. }) => match frame {
                ClientFrame::Request(request) => requests.push(request),
                ClientFrame::Read(_) => reads += 1,
                _ => {}
            },
            Action::Event(ClientEvent::Reads(at_once)) => reads += at_once.reads.len(),
            _ => {}
        }
    }
    (requests, reads)
}

/// Returns a gateway that has attached a resumed session at request 5, and its first write.
fn resumed() -> (Gateway, Request) {
    let mut gateway = Gateway::new(GatewayConfig::new(ConnectionId(1)), NOW);
    gateway.connected(NOW, CLIENT, (Ipv4Addr::LOCALHOST, 1).into(), None);
    let mut hello = vec![0; 44];
    hello[23] = 7;
    gateway.received(NOW, CLIENT, &hello, || [1; 16]);
    let kernel = |gateway: &mut Gateway, frame| from_kernel(gateway, NOW, frame);
    let attached = ServerFrame::Attached {
        session: SessionId(7),
        epoch: ConnEpoch(1),
        timeout_ms: 4400,
        last_id: RequestId(5),
        zxid: Zxid(20),
    };
    kernel(&mut gateway, attached);
    let (mut requests, reads) = sent(&mut gateway);
    assert_eq!(
        (requests[0].id, requests.len(), reads),
        (RequestId(6), 1, 0)
    );

    // The result of an earlier call waits, since its node also needs an id that nobody has used.
    let completion = ServerFrame::Completion {
        ticket: Ticket(15),
        id: RequestId(4),
        zxid: Zxid(16),
        reply: Ok(Outcome::Invoked(b"{}".to_vec())),
    };
    kernel(&mut gateway, completion);
    assert_eq!(sent(&mut gateway), (Vec::new(), 0));
    (gateway, requests.remove(0))
}

fn first_reply(reply: Reply) -> ServerFrame {
    let (id, zxid) = (RequestId(6), Zxid(21));
    ServerFrame::Reply { id, zxid, reply }
}

/// Otherwise, the client's first write would get the reply to an earlier request, and not be executed.
/// Or the gateway would write the result of a call again that the client has deleted.
#[test]
fn a_resumed_session_is_not_served_if_its_earlier_connection_has_further_requests() {
    let (mut gateway, _) = resumed();
    let of_earlier_connection = Ok(Outcome::Written(vec![Written::Deleted]));
    from_kernel(&mut gateway, NOW, first_reply(of_earlier_connection));
    assert_eq!(sent(&mut gateway), (Vec::new(), 0));
    assert!(gateway.clients.get(&CLIENT).is_none_or(|it| it.is_closed()));
}

#[test]
fn only_the_text_of_its_own_first_write_confirms_a_resumed_session() {
    for is_own in [true, false] {
        let (mut gateway, first) = resumed();
        let Operation::ZooKeeper(write) = &first.operation else {
            panic!("not a write: {first:?}");
        };
        let text = match is_own {
            true => write.probe_text().expect("a probe"),
            false => "the text of an earlier connection",
        };
        let echo = Ok(Outcome::Invoked(text.as_bytes().to_vec()));
        from_kernel(&mut gateway, NOW, first_reply(echo));
        let (_, reads) = sent(&mut gateway);
        assert_eq!(reads > 0, is_own);
    }
}

/// The reply is that of a leader of 0.1.2.
#[test]
fn a_resumed_session_is_served_after_the_reply_to_its_own_first_write() {
    let (mut gateway, first) = resumed();
    let kernel = |gateway: &mut Gateway, frame| from_kernel(gateway, NOW, frame);
    let Operation::ZooKeeper(write) = &first.operation else {
        panic!("not a write: {first:?}");
    };
    let [WriteOperation::Refused(refusal)] = write.operations.as_slice() else {
        panic!("not refused: {write:?}");
    };
    let refused = Err(Refusal::MultiRefused {
        index: 0,
        reason: refusal.to_string(),
        code: refusal.code().to_owned(),
    });
    kernel(&mut gateway, first_reply(refused));
    let (requests, reads) = sent(&mut gateway);
    assert_eq!((requests.len(), reads), (0, 2));

    // The gateway reads the session's waits, and then the root.
    let result = Ok(ReadOutcome::ZooKeeper(Box::new(Found::Paths(Vec::new()))));
    let (id, zxid) = (ReadId(1), Zxid(22));
    kernel(&mut gateway, ServerFrame::ReadReply { id, zxid, result });
    kernel(&mut gateway, found(2));
    let (requests, _) = sent(&mut gateway);
    assert_eq!((requests[0].id, requests.len()), (RequestId(7), 1));
}

#[test]
fn a_client_can_wait_one_timeout_for_a_slow_commit() {
    let mut gateway = Gateway::new(GatewayConfig::new(ConnectionId(1)), NOW);
    gateway.connected(NOW, CLIENT, (Ipv4Addr::LOCALHOST, 1).into(), None);
    let mut hello = vec![0; 44];
    hello[12..16].copy_from_slice(&20_000_u32.to_be_bytes());
    gateway.received(NOW, CLIENT, &hello, || [1; 16]);
    let attached = ServerFrame::Attached {
        session: SessionId(7),
        epoch: ConnEpoch(1),
        timeout_ms: 22_000,
        last_id: RequestId::ZERO,
        zxid: Zxid(20),
    };
    from_kernel(&mut gateway, NOW, attached);
    gateway.confirmed(NOW, SessionId(7), NOW);
    assert!(
        gateway.heard.contains(&CLIENT),
        "its session needs further touches"
    );
    for (millis, is_closed) in [(19_999, false), (20_000, true)] {
        gateway.handle_timeout(NOW.plus_millis(millis));
        assert_eq!(
            gateway.clients.get(&CLIENT).is_none_or(|it| it.is_closed()),
            is_closed
        );
    }
}

#[test]
fn a_slow_move_keeps_its_client_while_the_session_is_confirmed() {
    let mut gateway = Gateway::new(GatewayConfig::new(ConnectionId(1)), NOW);
    gateway.connected(NOW, CLIENT, (Ipv4Addr::LOCALHOST, 1).into(), None);
    let mut hello = vec![0; 44];
    hello[23] = 7;
    gateway.received(NOW, CLIENT, &hello, || [1; 16]);
    let (stream, timeout_ms) = (CLIENT, 9_900);
    gateway.handle_execution(NOW, ExecutionAction::Resuming { stream, timeout_ms });
    // The timeout in the answer to a hello, or the id of a reply.
    let answers = |gateway: &mut Gateway, at: usize| -> Vec<i32> {
        let number = |action| match action {
            Action::Send { bytes, .. } => Some(i32::from_be_bytes(*bytes[at..].first_chunk()?)),
            _ => None,
        };
        std::iter::from_fn(|| gateway.poll_action())
            .filter_map(number)
            .collect()
    };
    for (millis, expected) in [(0, vec![]), (1_000, vec![9_000]), (2_000, vec![])] {
        let now = NOW.plus_millis(millis);
        gateway.confirmed(now, SessionId(7), now);
        assert_eq!(answers(&mut gateway, 8), expected);
    }
    let ping = [-2_i32, 11].map(i32::to_be_bytes).concat();
    for (millis, expected) in [(3_000, vec![-2]), (5_000, vec![])] {
        gateway.received(NOW.plus_millis(millis), CLIENT, &ping, || [1; 16]);
        assert_eq!(answers(&mut gateway, 4), expected);
    }
    // The client would take a second answer to its hello for a reply.
    let ended = ServerFrame::AttachRefused(folkmoot_proto::client::AttachRefused::UnknownSession);
    from_kernel(&mut gateway, NOW.plus_millis(5_000), ended);
    assert!(answers(&mut gateway, 8).is_empty() && gateway.clients[&CLIENT].is_closed());
}

fn from_kernel(gateway: &mut Gateway, now: Tick, frame: ServerFrame) {
    let stream = CLIENT;
    gateway.handle_execution(now, ExecutionAction::ToStream { stream, frame });
}

fn found(read: u64) -> ServerFrame {
    let stat = Box::new(Found::Stat(AclStat::default()));
    ServerFrame::ReadReply {
        id: ReadId(read),
        zxid: Zxid(22),
        result: Ok(ReadOutcome::ZooKeeper(stat)),
    }
}

/// Returns a gateway with a new client that accepts a read-only session.
fn greeted(read_only_mode: bool, has_replayed: bool, now: Tick) -> Gateway {
    let config = GatewayConfig {
        read_only_mode,
        ..GatewayConfig::new(ConnectionId(1))
    };
    let mut gateway = Gateway::new(config, NOW);
    gateway.set_replayed(has_replayed);
    gateway.connected(now, CLIENT, (Ipv4Addr::LOCALHOST, 1).into(), None);
    let hello = [&[0; 28][..], &[1]].concat();
    gateway.received(now, CLIENT, &hello, || [1; 16]);
    gateway
}

#[test]
fn r53_the_kernel_learns_which_side_closed_a_connection() {
    for by_client in [true, false] {
        let (mut gateway, stream) = (greeted(false, true, NOW), CLIENT);
        if !by_client {
            gateway.handle_execution(NOW, ExecutionAction::CloseStream { stream });
        }
        sent(&mut gateway);
        gateway.disconnected(stream);
        let closed = ClientEvent::StreamClosed { stream, by_client };
        assert_eq!(gateway.poll_action(), Some(Action::Event(closed)));
    }
}

/// Returns a gateway that serves one client.
fn serving() -> Gateway {
    let mut gateway = greeted(false, true, NOW);
    let attached = ServerFrame::Attached {
        session: SessionId(7),
        epoch: ConnEpoch(1),
        timeout_ms: 4400,
        last_id: RequestId::ZERO,
        zxid: Zxid(20),
    };
    from_kernel(&mut gateway, NOW, attached);
    from_kernel(&mut gateway, NOW, found(1));
    sent(&mut gateway);
    gateway
}

#[test]
fn a_grant_without_room_is_written_later_although_its_client_only_waits() {
    let mut gateway = serving();
    let grant = ServerFrame::Completion {
        ticket: Ticket(15),
        id: RequestId(4),
        zxid: Zxid(22),
        reply: Ok(Outcome::Invoked(br#"{"guard":"holders/a"}"#.to_vec())),
    };
    from_kernel(&mut gateway, NOW, grant);
    let creation = sent(&mut gateway).0.remove(0);
    let (id, zxid, reply) = (creation.id, Zxid(23), Err(Refusal::DiskFull));
    from_kernel(&mut gateway, NOW, ServerFrame::Reply { id, zxid, reply });
    for (millis, expected) in [(1999, None), (2000, Some(creation.operation))] {
        gateway.handle_timeout(NOW.plus_millis(millis));
        let request = sent(&mut gateway).0.pop();
        assert_eq!(request.map(|request| request.operation), expected);
    }
}

#[test]
fn a_sync_shares_only_a_barrier_that_is_requested_after_its_arrival() {
    let mut gateway = serving();
    let sync = [0, 0, 0, 1, 0, 0, 0, 9, 0, 0, 0, 1, b'/'];
    for _ in 0..4 {
        gateway.received(NOW, CLIENT, &sync, || [0; 16]);
    }
    let reads_and_waiting =
        |gateway: &mut Gateway| (sent(gateway).1, gateway.outstanding(CLIENT).0);
    assert_eq!(reads_and_waiting(&mut gateway), (1, 4));
    from_kernel(&mut gateway, NOW, found(2));
    assert_eq!(reads_and_waiting(&mut gateway), (1, 3));

    // A refused read has not waited for a barrier.
    let refused = ServerFrame::ReadReply {
        id: ReadId(3),
        zxid: Zxid(22),
        result: Err(ReadRefusal::TooManyReads),
    };
    from_kernel(&mut gateway, NOW, refused);
    let later = NOW.plus_millis(100);
    gateway.handle_timeout(later);
    assert_eq!(reads_and_waiting(&mut gateway), (1, 3));
    from_kernel(&mut gateway, later, found(3));
    assert_eq!(reads_and_waiting(&mut gateway), (0, 0));
}

#[test]
fn a_read_only_session_needs_the_setting_and_ends_with_silence() {
    let later = NOW.plus_millis(READ_ONLY_AFTER_MS);
    let is_read_only = |gateway: &Gateway| gateway.clients[&CLIENT].is_read_only;
    assert!(!is_read_only(&greeted(false, true, later)));
    assert!(!is_read_only(&greeted(true, true, NOW)));
    assert!(!is_read_only(&greeted(true, false, later)));
    let mut gateway = greeted(true, true, later);
    assert!(is_read_only(&gateway));
    from_kernel(&mut gateway, later, found(1));
    sent(&mut gateway);
    assert_eq!(gateway.poll_timeout(), Some(later.plus_millis(4000)));
    gateway.handle_timeout(later.plus_millis(4000));
    assert_eq!(
        gateway.poll_action(),
        Some(Action::Close { client: CLIENT })
    );
}

const GET_DATA: [u8; 14] = [0, 0, 0, 1, 0, 0, 0, 4, 0, 0, 0, 1, b'/', 0];
const SET_DATA: [u8; 21] = *b"\0\0\0\x02\0\0\0\x05\0\0\0\x01/\0\0\0\0\0\0\0\0";

#[test]
fn r44_a_ping_overtakes_a_write_while_the_session_is_confirmed() {
    let mut gateway = serving();
    let replies = |gateway: &mut Gateway| -> Vec<Vec<u8>> {
        let bytes = |action| match action {
            Action::Send { bytes, .. } => Some(bytes),
            _ => None,
        };
        std::iter::from_fn(|| gateway.poll_action())
            .filter_map(bytes)
            .collect()
    };
    let ping = [-2_i32, 11].map(i32::to_be_bytes).concat();
    // The client has seen no zxid so far.
    let expected = [records::reply(records::PING, 0, 0, &[])];
    for frame in [&SET_DATA[..], &GET_DATA[..], &ping[..]] {
        gateway.received(NOW, CLIENT, frame, || [0; 16]);
    }
    assert_eq!(replies(&mut gateway), expected);

    let later = NOW.plus_millis(2000);
    gateway.received(later, CLIENT, &ping, || [0; 16]);
    assert!(replies(&mut gateway).is_empty());
    gateway.confirmed(later, SessionId(7), later);
    assert_eq!(replies(&mut gateway), expected);
    assert_eq!(gateway.outstanding(CLIENT).0, 2);
}

fn value(read: u64, bytes: Option<usize>) -> ServerFrame {
    let found = |bytes| Box::new(Found::Data(Some(vec![0; bytes]), AclStat::default()));
    let outcome = bytes.map(|bytes| ReadOutcome::ZooKeeper(found(bytes)));
    ServerFrame::ReadReply {
        id: ReadId(read),
        zxid: Zxid(22),
        result: outcome.ok_or(ReadRefusal::TooManyReads),
    }
}

#[test]
fn a_large_read_waits_for_its_client_and_is_overtaken_by_nothing() {
    const LARGE: usize = 1_000_000;
    let mut gateway = serving();
    let counts = |gateway: &mut Gateway| {
        let (writes, reads) = sent(gateway);
        (writes.len(), reads, gateway.outstanding(CLIENT).0)
    };
    for request in [&GET_DATA[..], &GET_DATA, &SET_DATA] {
        gateway.received(NOW, CLIENT, request, || [0; 16]);
    }
    assert_eq!(counts(&mut gateway), (0, 2, 3));

    // The second reply is older than the first one will be.
    from_kernel(&mut gateway, NOW, value(2, None));
    from_kernel(&mut gateway, NOW, value(3, Some(1)));
    assert_eq!(counts(&mut gateway), (0, 2, 3));
    from_kernel(&mut gateway, NOW, value(4, Some(LARGE)));
    from_kernel(&mut gateway, NOW, value(5, None));
    assert_eq!(counts(&mut gateway), (0, 0, 2));

    gateway.written(NOW, CLIENT, LARGE);
    assert_eq!(counts(&mut gateway), (0, 1, 2));
    from_kernel(&mut gateway, NOW, value(6, Some(LARGE)));
    assert_eq!(counts(&mut gateway), (1, 0, 1));
}

/// Its pings can wait behind its requests, and its session would expire.
#[test]
fn a_client_that_receives_a_large_reply_keeps_its_session() {
    let is_heard_after = |replies: &[(u64, Option<usize>)]| {
        let mut gateway = serving();
        gateway.received(NOW, CLIENT, &GET_DATA, || [0; 16]);
        for (read, bytes) in replies {
            from_kernel(&mut gateway, NOW, value(*read, *bytes));
            sent(&mut gateway);
        }
        let later = NOW.plus_millis(1000);
        gateway.written(later, CLIENT, 100);
        gateway.clients[&CLIENT].heard == later
    };
    assert!(is_heard_after(&[(2, None), (3, Some(1_000_000))]));
    assert!(!is_heard_after(&[(2, Some(1000))]));
}

#[test]
fn a_client_keeps_its_session_while_its_reads_wait_for_a_turn() {
    let mut gateway = serving();
    let is_touched_again = |gateway: &mut Gateway| {
        let (session, _) = gateway.clients[&CLIENT].session().expect("a session");
        gateway.confirmed(NOW, session, NOW);
        gateway.heard.contains(&CLIENT)
    };
    gateway.received(NOW, CLIENT, &GET_DATA, || [0; 16]);
    from_kernel(&mut gateway, NOW, value(2, None));
    sent(&mut gateway);
    assert!(is_touched_again(&mut gateway));
    from_kernel(&mut gateway, NOW, value(3, Some(1_000_000)));
    assert!(!is_touched_again(&mut gateway));
}

#[test]
fn a_request_costs_no_more_than_is_counted_for_it() {
    let text = |text: &[u8]| [&(text.len() as u32).to_be_bytes(), text].concat();
    let int = |number: i32| number.to_be_bytes().to_vec();
    let receive = |gateway: &mut Gateway, kind, body: &[Vec<u8>]| {
        let frame = [int(1), int(kind), body.concat()].concat();
        gateway.received(NOW, CLIENT, &frame, || [0; 16]);
        sent(gateway)
    };
    let node = |scheme: &[u8]| {
        let acl = [int(1), int(31), text(scheme), text(b"")].concat();
        [text(b"/a"), text(b""), acl, int(0)].concat()
    };

    let invalid = [int(1), vec![0], int(-1), node(b"none")].concat();
    let multi = [invalid.repeat(1000), int(-1), vec![1], int(-1)];
    let (requests, _) = receive(&mut serving(), 14, &multi);
    let operation = &requests[0].operation;
    assert!(matches!(operation, Operation::ZooKeeper(write) if write.operations.len() == 1));

    let mut gateway = serving();
    let user = [&[b'a'; 10_000][..], b":secret"].concat();
    receive(&mut gateway, 100, &[int(0), text(b"digest"), text(&user)]);
    receive(&mut gateway, 1, &[node(b"auth")]);
    assert!(gateway.outstanding(CLIENT).1 > 10_000);
}
