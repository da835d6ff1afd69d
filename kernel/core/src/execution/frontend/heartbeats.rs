//! Heartbeats of clients. They are acknowledged once a quorum has confirmed the leader after it
//! received them (rule R16).

use std::collections::BTreeMap;

use folkmoot_proto::client::ControlReply;
use folkmoot_proto::peer::LeaderMessage;
use folkmoot_proto::{ConnEpoch, SessionId, Tick, Zxid};

use super::Frontend;
use super::streams::{Phase, Stream};
use crate::execution::context::Context;
use crate::execution::{ConnectionId, ExecutionAction};

/// Heartbeats that can wait for their acknowledgement. Beyond that, the oldest is dropped, as if it
/// had been lost.
const WAITING_MAX: usize = 16 * 1024;

/// The connection and sequence number of each heartbeat that waits for its acknowledgement, by the
/// number that the leader receives.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    waiting: BTreeMap<u64, (ConnectionId, u64)>,
    next: u64,
}

impl Heartbeats {
    fn push(&mut self, connection: ConnectionId, sequence: u64) -> u64 {
        self.next += 1;
        self.waiting.insert(self.next, (connection, sequence));
        if self.waiting.len() > WAITING_MAX {
            self.waiting.pop_first();
        }
        self.next
    }

    pub(super) fn forget(&mut self, connection: ConnectionId) {
        self.waiting.retain(|_, (other, _)| *other != connection);
    }

    /// Drops all waiting heartbeats, because they may be lost. The clients send new ones.
    pub(super) fn clear(&mut self) {
        self.waiting.clear();
    }
}

impl Frontend {
    /// Forwards a client's heartbeat to the leader. Leaves out the sessions that this connection
    /// does not serve with the epoch that the client named.
    pub(super) fn heartbeat(
        &mut self,
        cx: &mut Context,
        (connection, sequence): (ConnectionId, u64),
        (arrived, rtt_micros): (Tick, u32),
        sessions: &[(SessionId, ConnEpoch)],
    ) {
        let Some(leader) = self.known_leader else {
            return;
        };
        let served = sessions.iter().filter_map(|(session, epoch)| {
            let stream = self.streams.stream(self.streams.serving(*session)?)?;
            match stream {
                Stream {
                    connection: serving,
                    phase: Phase::Attached(attachment),
                    ..
                } if *serving == connection && attachment.client_epoch == *epoch => {
                    Some((*session, attachment.epoch))
                }
                _ => None,
            }
        });
        let sessions: Vec<_> = served.collect();
        let sequence = self.heartbeats.push(connection, sequence);
        let touch = LeaderMessage::Touch {
            sequence,
            arrived,
            rtt_micros,
            sessions,
        };
        cx.send_to_leader(leader, touch);
    }

    /// Handles the leader's acknowledgement. `revoked` is the last revoke that the leader had
    /// applied when the quorum round began.
    pub(super) fn handle_touch_ack(
        &mut self,
        cx: &mut Context,
        sequence: u64,
        sessions: Vec<SessionId>,
        revoked: Zxid,
    ) {
        let Some((connection, sequence)) = self.heartbeats.waiting.remove(&sequence) else {
            return;
        };
        let with_position = |session| (session, self.map_position(cx, session, revoked));
        let sessions = sessions.into_iter().map(with_position).collect();
        cx.act(ExecutionAction::ToControl {
            connection,
            reply: ControlReply::HeartbeatAck { sequence, sessions },
        });
    }
}
