//! Tests of the gateway with replies in place of a kernel.

use std::net::Ipv4Addr;

use folkmoot_proto::client::{Operation, ReadOutcome, Request, ServerFrame};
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
            Action::ToKernel {
                frame: ClientFrame::Request(request),
                ..
            } => requests.push(request),
            Action::ToKernel {
                frame: ClientFrame::Read(_),
                ..
            } => reads += 1,
            _ => {}
        }
    }
    (requests, reads)
}

/// Otherwise, the client's first write would get the reply to that request, and not be executed.
#[test]
fn a_resumed_session_is_served_after_the_last_request_of_its_earlier_connection() {
    let mut gateway = Gateway::new(GatewayConfig::new(ConnectionId(1)), NOW);
    gateway.connected(NOW, CLIENT, (Ipv4Addr::LOCALHOST, 1).into(), None);
    let mut hello = vec![0; 44];
    hello[23] = 7;
    gateway.received(NOW, CLIENT, &hello, || [1; 16]);
    let kernel = |gateway: &mut Gateway, frame| {
        let stream = CLIENT;
        gateway.handle_execution(NOW, ExecutionAction::ToStream { stream, frame });
    };
    let attached = ServerFrame::Attached {
        session: SessionId(7),
        epoch: ConnEpoch(1),
        timeout_ms: 4400,
        last_id: RequestId(5),
        zxid: Zxid(20),
    };
    kernel(&mut gateway, attached);
    let answer = |id, reply: Reply| ServerFrame::Reply {
        id: RequestId(id),
        zxid: Zxid(21),
        reply,
    };
    let (requests, reads) = sent(&mut gateway);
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

    let of_earlier_connection = Ok(Outcome::Written(vec![Written::Deleted]));
    kernel(&mut gateway, answer(6, of_earlier_connection));
    let (requests, reads) = sent(&mut gateway);
    assert_eq!(
        (requests[0].id, requests.len(), reads),
        (RequestId(7), 1, 0)
    );

    let Operation::ZooKeeper(write) = &requests[0].operation else {
        panic!("not a write: {requests:?}");
    };
    let [WriteOperation::Refused(refusal)] = write.operations.as_slice() else {
        panic!("not refused: {write:?}");
    };
    let refused = Err(Refusal::MultiRefused {
        index: 0,
        reason: refusal.to_string(),
        code: refusal.code().to_owned(),
    });
    kernel(&mut gateway, answer(7, refused));
    let (requests, reads) = sent(&mut gateway);
    assert_eq!((requests.len(), reads), (0, 1));

    let root = Found::Stat(AclStat::default());
    let exists = ServerFrame::ReadReply {
        id: ReadId(1),
        zxid: Zxid(22),
        result: Ok(ReadOutcome::ZooKeeper(Box::new(root))),
    };
    kernel(&mut gateway, exists);
    let (requests, _) = sent(&mut gateway);
    assert_eq!((requests[0].id, requests.len()), (RequestId(8), 1));
}
