//! The thread of the gateway for ZooKeeper's clients.

use std::net::Ipv4Addr;

use folkmoot_core::driver::ExecutionInput;
use folkmoot_core::execution::{ConnectionId, ExecutionAction, ListenerId, StreamId};
use folkmoot_proto::Digest;
use folkmoot_zookeeper::{Action, Certificate, Gateway, GatewayConfig};

use super::{Server, Thread, ToExecution};
use crate::ctx::Ctx;
use crate::violation::Checked;
use crate::visitor::TIMEOUT_MS;

/// The gateway as a listener. The other clients have listener 0.
pub(crate) const GATEWAY: ListenerId = ListenerId(1);

/// Input of the gateway.
#[derive(Debug)]
pub(crate) enum ToGateway {
    /// From execution, in its order.
    Execution(ExecutionAction),
    /// With the subject of the client's certificate, if it has one.
    Connected(StreamId, Option<String>),
    /// A frame of a client.
    Received(StreamId, Vec<u8>),
    Disconnected(StreamId),
    Service(folkmoot_replication::health::Service),
}

pub(super) fn new_gateway() -> Gateway {
    Gateway::new(
        GatewayConfig {
            timeouts_ms: (TIMEOUT_MS, TIMEOUT_MS),
            ..GatewayConfig::new(ConnectionId(GATEWAY.first_id()))
        },
        folkmoot_proto::Tick::ZERO,
    )
}

impl Server {
    pub(crate) fn give_gateway(&mut self, ctx: &mut Ctx, input: ToGateway) {
        if let Some(process) = &mut self.process {
            process.to_gateway.push_back(input);
            self.wake(ctx, Thread::Gateway);
        }
    }

    /// Handles the gateway's input, and carries out its actions.
    pub(super) fn gateway_turn(&mut self, ctx: &mut Ctx) -> Checked {
        let now = self.clock.tick(ctx.now);
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        let gateway = &mut process.gateway;
        for input in process.to_gateway.drain(..) {
            match input {
                ToGateway::Execution(action) => gateway.handle_execution(now, action),
                ToGateway::Connected(stream, subject) => {
                    let certificate = subject.map(|subject| Certificate {
                        key: Digest::sha256(subject.as_bytes()),
                        subject,
                        name: None,
                    });
                    gateway.connected(now, stream, (Ipv4Addr::LOCALHOST, 1).into(), certificate);
                }
                ToGateway::Received(stream, frame) => {
                    let mut password = [0; 16];
                    let (id, random) = password.split_at_mut(8);
                    id.copy_from_slice(&stream.0.to_le_bytes());
                    random.copy_from_slice(&self.dice.bits().to_le_bytes());
                    gateway.received(now, stream, &frame, || password);
                }
                ToGateway::Service(it) => gateway.send_away(it.sends_away(), it.refuses()),
                ToGateway::Disconnected(stream) => gateway.disconnected(stream),
            }
        }
        gateway.handle_timeout(now);
        let mut actions = Vec::new();
        while let Some(action) = gateway.poll_action() {
            if let Action::Send { client, bytes } = &action {
                gateway.written(now, *client, bytes.len());
            }
            actions.push(action);
        }
        let due = gateway.poll_timeout();
        for action in actions {
            match action {
                Action::Send { client, bytes } => ctx.send_to_visitor(client, Some(bytes)),
                Action::Close { client } => ctx.send_to_visitor(client, None),
                // Nothing waits to be sent.
                Action::Silence { .. } | Action::Keeps { .. } => {}
                // Worlds fill disks, and change documents. Visitors stay within all other limits.
                Action::Refused {
                    limit: "disk" | "access" | "quota" | "sessions",
                    ..
                } => {}
                Action::Refused {
                    limit: "memory", ..
                } if self.personality.limits_memory => {}
                Action::Refused { reason, .. } => panic!("a client has met a limit: {reason}"),
                Action::Denied { .. } => {}
                Action::NotAuthenticated { .. } => panic!("simulated clients do not use SASL"),
                Action::Event(event) => {
                    self.give_execution(ctx, ToExecution::Input(ExecutionInput::Client(event)));
                }
            }
        }
        if let Some(due) = due {
            self.wake_at(ctx, Thread::Gateway, self.clock.moment_of(due));
        }
        Ok(())
    }
}
