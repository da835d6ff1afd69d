//! The inputs of a leader by which sessions live and expire: heartbeats, quorum rounds and
//! elections.

use folkmoot_core::state::View;
use folkmoot_proto::peer::{ExecutionMessage, LeaderMessage};
use folkmoot_proto::{ServerId, SessionId, Tick};
use folkmoot_replication::consensus::ConsensusEvent;

use super::{SERVER, Server};

/// A client's heartbeat, which another server forwards to the leader.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Heartbeat {
    /// The client's session.
    pub session: SessionId,
    /// The number of the other server, from 0.
    pub server: u64,
    /// The time of its arrival there, in milliseconds on that server's clock.
    pub arrived_ms: u64,
}

impl Server {
    /// Takes a turn of the leader after `millis`: it receives the heartbeats, and completes the
    /// quorum rounds that began before.
    ///
    /// A round accepts heartbeats, and lets silent sessions expire (rule R16). A leader takes a turn
    /// every 50 ms. The kernel counts a longer interval as a delay of its own process.
    pub fn take_turn(&mut self, millis: u64, heartbeats: &[Heartbeat]) {
        self.testbed.advance_clock(millis);
        for heartbeat in heartbeats {
            let Some(session) = self.state().session(heartbeat.session) else {
                continue;
            };
            let touch = ExecutionMessage::ToLeader(LeaderMessage::Touch {
                sequence: 0,
                arrived: Tick::ZERO.plus_millis(heartbeat.arrived_ms),
                rtt_micros: 0,
                sessions: vec![(heartbeat.session, session.epoch)],
            });
            let from = ServerId(SERVER.0 + 1 + heartbeat.server);
            self.testbed.peer(SERVER, from, touch);
        }
        self.testbed.answer_barriers();
        self.run();
    }

    /// Elects the server again, after `millis` without a leader. Like any new leader, it has only
    /// the replicated state.
    pub fn elect_after(&mut self, millis: u64) {
        let term = self.testbed.term();
        self.testbed
            .consensus(SERVER, ConsensusEvent::Deposed { term });
        self.testbed.barriers.clear();
        self.testbed.advance_clock(millis);
        self.testbed.begin_term(SERVER);
        self.run();
    }
}
