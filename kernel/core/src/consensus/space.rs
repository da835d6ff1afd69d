//! Full disks. Clients can write while a quorum has room; a leader without room then transfers its
//! leadership. Otherwise execution refuses client writes, and the remaining space is kept for votes
//! and sessions.

use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_proto::{ServerId, Tick};

use super::progress::Progress;
use super::role_change::Cause;
use super::transfer::LEADERSHIP_TIMEOUTS_MIN;
use super::{Consensus, ConsensusEvent, RoleState};

impl Consensus {
    /// Reports whether the disk of this server has room for client writes.
    pub fn report_room(&mut self, now: Tick, has_room: bool) {
        self.begin(now);
        self.has_room = has_room;
        self.check_room();
    }

    /// Reports a full disk to the leader, with each answer to a heartbeat. The leader forgets the
    /// report after one election timeout.
    pub(super) fn send_no_room(&mut self, leader: ServerId) {
        if !self.has_room {
            let term = self.term;
            self.out.send(leader, ConsensusMessage::NoRoom { term });
        }
    }

    pub(super) fn handle_no_room(&mut self, from: ServerId, term: folkmoot_proto::Term) {
        if let RoleState::Leader(leader) = &mut self.role
            && term == self.term
            && let Some(progress) = leader.peers.get_mut(&from)
        {
            progress.no_room_at = Some(self.now);
        }
    }

    /// Decides whether client writes are allowed. A leader with a full disk transfers leadership to
    /// a peer that has room, if a quorum has room, and only once it has led for a few election
    /// timeouts (rule R19).
    pub(super) fn check_room(&mut self) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        let timeout_ms = self.config.election_timeout_ms;
        let (now, since) = (self.now, leader.since);
        let is_recent = |at: Tick| now.millis_since(at) < timeout_ms;
        let has_room = |progress: &Progress| {
            let is_reachable = is_recent(progress.last_contact(since));
            is_reachable && !progress.no_room_at.is_some_and(is_recent)
        };
        let (own, latest) = (self.has_room, self.configurations.latest());
        let takes_writes = leader.quorum_value(latest, own, has_room) == Some(true);
        if leader.takes_writes != takes_writes {
            leader.takes_writes = takes_writes;
            let term = self.term;
            self.out.push(ConsensusEvent::WritesAllowed {
                term,
                allowed: takes_writes,
            });
        }
        let is_settled = now.millis_since(since) >= LEADERSHIP_TIMEOUTS_MIN * timeout_ms;
        if !own && takes_writes && is_settled {
            let voters = leader
                .peers
                .iter()
                .filter(|(id, _)| latest.stays_voter(**id));
            let with_room = voters.filter(|(_, of)| has_room(of));
            let most_advanced = with_room.max_by_key(|(_, of)| of.counted_index);
            let target = most_advanced.map(|(peer, _)| *peer);
            if target.is_some() {
                self.begin_transfer(target, Cause::FullDisk);
            }
        }
    }
}
