//! A gateway must survive any frames that a ZooKeeper client sends. The first byte of each frame is
//! its length.
#![no_main]

use std::net::Ipv4Addr;

use folkmoot_core::execution::{ConnectionId, ExecutionAction, StreamId};
use folkmoot_proto::client::{ClientFrame, ReadOutcome, ReadRefusal, ServerFrame};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::zookeeper::{AclStat, Found};
use folkmoot_proto::{ConnEpoch, RequestId, SessionId, Tick, Zxid};
use folkmoot_zookeeper::{Action, Gateway, GatewayConfig};
use libfuzzer_sys::fuzz_target;

const CLIENT: StreamId = StreamId(2);

fuzz_target!(|data: &[u8]| {
    let now = Tick(1_000_000);
    let mut gateway = Gateway::new(GatewayConfig::new(ConnectionId(1)), now);
    gateway.connected(now, CLIENT, (Ipv4Addr::LOCALHOST, 1).into(), None);
    gateway.received(now, CLIENT, &[0; 44], || [1; 16]);
    answer(&mut gateway, now);
    let mut rest = data;
    while let Some((length, after)) = rest.split_first() {
        let (frame, after) = after.split_at(usize::from(*length).min(after.len()));
        gateway.received(now, CLIENT, frame, || [1; 16]);
        answer(&mut gateway, now);
        rest = after;
    }
    gateway.disconnected(CLIENT);
});

/// Carries out the gateway's actions, in place of the kernel.
fn answer(gateway: &mut Gateway, now: Tick) {
    while let Some(action) = gateway.poll_action() {
        let Action::ToKernel { frame, .. } = action else {
            continue;
        };
        let zxid = Zxid(5);
        let frame = match frame {
            ClientFrame::Open { timeout_ms, .. } => ServerFrame::Attached {
                session: SessionId(3),
                epoch: ConnEpoch(1),
                timeout_ms,
                last_id: RequestId::ZERO,
                zxid,
            },
            ClientFrame::Request(request) => ServerFrame::Reply {
                id: request.id,
                zxid,
                reply: Err(Refusal::NoNode {
                    path: String::new(),
                }),
            },
            ClientFrame::Read(read) => ServerFrame::ReadReply {
                id: read.id,
                zxid,
                result: match read.id.0 % 2 {
                    1 => Ok(ReadOutcome::ZooKeeper(Box::new(Found::Stat(
                        AclStat::default(),
                    )))),
                    _ => Err(ReadRefusal::NoNode {
                        path: String::new(),
                    }),
                },
            },
            _ => continue,
        };
        let stream = CLIENT;
        gateway.handle_execution(now, ExecutionAction::ToStream { stream, frame });
    }
}
