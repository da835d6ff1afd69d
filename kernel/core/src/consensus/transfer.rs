//! Leadership transfer (thesis §3.10), requested by an operator or caused by a stall of the leader
//! (rule R19).

use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_proto::{ServerId, Term, Tick};

use super::role_change::{Cause, Change};
use super::{Consensus, RoleState};

/// Election timeouts for which a server must have led before a stall makes it transfer its
/// leadership. If all servers stall, for example on a machine with too few cores, leadership would
/// otherwise move around without end, and no work would be done.
pub(super) const LEADERSHIP_TIMEOUTS_MIN: u64 = 4;

/// The factor by which a leader's disk must be slower than those of a quorum of the others before
/// leadership moves. Equal disks differ by up to a factor of two, because a write may have to wait
/// for the previous one.
const DISK_FACTOR_MIN: u64 = 4;

/// A transfer in progress. The leader appends no entries until it ends.
#[derive(Debug)]
pub(super) struct Transfer {
    target: ServerId,
    /// The time at which the transfer is abandoned.
    deadline: Tick,
    is_requested: bool,
}

impl Consensus {
    /// Transfers leadership to `target`, or to the most up-to-date peer. Proposals are refused
    /// until the transfer ends; it is abandoned after one election timeout. Does nothing if this
    /// server does not lead, or is already transferring its leadership.
    pub fn transfer_leadership(&mut self, now: Tick, target: Option<ServerId>) {
        self.begin(now);
        self.begin_transfer(target, Cause::Requested);
    }

    /// Reports that execution has stalled. A leader then transfers its leadership (rule R19), if it
    /// has led for four election timeouts. A slow disk needs no report, because consensus measures
    /// its own writes.
    pub fn report_stall(&mut self, now: Tick) {
        self.begin(now);
        self.transfer_on_stall(Cause::Stall);
    }

    /// Transfers leadership if this leader's writes take longer than an election timeout, and those
    /// of the others are faster. If all disks are slow, an election takes several slow writes, and
    /// the next leader would be no better.
    pub(super) fn watch_own_disk(&mut self) {
        let timeout_ms = self.config.election_timeout_ms;
        if self.out.is_outpaced(self.now, timeout_ms, DISK_FACTOR_MIN) {
            self.transfer_on_stall(Cause::SlowDisk);
        }
    }

    fn transfer_on_stall(&mut self, cause: Cause) {
        let patience_ms = LEADERSHIP_TIMEOUTS_MIN * self.config.election_timeout_ms;
        let is_settled = |since| self.now.millis_since(since) >= patience_ms;
        if let RoleState::Leader(leader) = &self.role
            && is_settled(leader.since)
        {
            self.begin_transfer(None, cause);
        }
    }

    pub(super) fn begin_transfer(&mut self, target: Option<ServerId>, cause: Cause) {
        let Some(target) = target.or_else(|| self.most_up_to_date_peer()) else {
            return;
        };
        let deadline = self.now.plus_millis(self.config.election_timeout_ms);
        if let RoleState::Leader(leader) = &mut self.role
            && leader.transfer.is_none()
            && leader.peers.contains_key(&target)
            && self.configurations.latest().stays_voter(target)
        {
            leader.transfer = Some(Transfer {
                target,
                deadline,
                is_requested: false,
            });
            self.note(Change::Transfers(target, cause));
            self.send_appends(target);
            self.finish_transfer();
        }
    }

    /// Returns the voter with the longest log, among those that have answered within one election
    /// timeout.
    fn most_up_to_date_peer(&self) -> Option<ServerId> {
        let RoleState::Leader(leader) = &self.role else {
            return None;
        };
        let is_reachable =
            |contact| self.now.millis_since(contact) < self.config.election_timeout_ms;
        let latest = self.configurations.latest();
        let voters = leader
            .peers
            .iter()
            .filter(|(id, _)| latest.stays_voter(**id));
        voters
            .filter(|(_, progress)| progress.contact.is_some_and(is_reachable))
            .max_by_key(|(_, progress)| progress.counted_index)
            .map(|(peer, _)| *peer)
    }

    /// Requests the target to start an election, once it has the whole log.
    pub(super) fn finish_transfer(&mut self) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(transfer) = &mut leader.transfer else {
            return;
        };
        let counted = leader
            .peers
            .get(&transfer.target)
            .map(|progress| progress.counted_index);
        if !transfer.is_requested && counted == Some(self.log.last_index()) {
            transfer.is_requested = true;
            self.out.send(
                transfer.target,
                ConsensusMessage::TimeoutNow { term: self.term },
            );
        }
    }

    /// Abandons a transfer if the target was not elected in time.
    pub(super) fn end_overdue_transfer(&mut self) {
        if let RoleState::Leader(leader) = &mut self.role
            && let Some(transfer) = &leader.transfer
            && self.now >= transfer.deadline
        {
            leader.transfer = None;
        }
    }

    /// Starts an election immediately, because the leader requests it.
    pub(super) fn handle_timeout_now(&mut self, from: ServerId, term: Term) {
        let is_from_leader = term == self.term && self.leader() == Some(from);
        if is_from_leader && !self.leads() && self.is_electable() {
            self.note(Change::SeeksElection(Cause::Transfer));
            self.become_candidate(true);
        }
    }
}
