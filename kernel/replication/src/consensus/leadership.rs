//! The decisions of a leader about the cluster: changes of the servers, which `membership` decides,
//! and leadership transfer (thesis §3.10), requested by an operator or caused by the leader's health (rule
//! R69) or its full disk.

use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_proto::redundancy::Redundancy;
use folkmoot_proto::servers::{ChangeRefused, ServerChange, Servers};
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term, Tick};

use super::membership::{Leading, Step};
use super::progress::Progress;
use super::role_change::{Cause, Change, Handicap};
use super::{Consensus, ConsensusEvent, RoleState};
use crate::mutation::{self, Mutation};

/// Election timeouts for which a server must have led before a full disk makes it transfer its
/// leadership. By then, its followers have reported their room.
const LEADERSHIP_TIMEOUTS_MIN: u64 = 4;

/// The round trips of a transfer, beyond an election timeout: for the last entries, and for the election.
const TRANSFER_ROUND_TRIPS: u64 = 3;

/// The state of consensus, for the judgement of this server's health.
#[derive(Clone, Debug, Default)]
pub(crate) struct Vitals {
    pub(crate) leader: Option<ServerId>,
    pub(crate) voters: Vec<ServerId>,
    /// The voters that answer this leader, each with whether its disk has room.
    pub(crate) followers: Vec<(ServerId, bool)>,
    pub(crate) election_timeout_ms: u64,
    /// The age of the newest round that a quorum has answered, if this server leads.
    pub(crate) lateness_ms: u64,
    pub(crate) commit: LogIndex,
    /// Whether the log has later entries than `commit`.
    pub(crate) awaits_commit: bool,
    /// Whether an entry is committed that is not on this server's disk.
    pub(crate) is_overtaken: bool,
    pub(crate) is_disk_full: bool,
    /// The time of the oldest record that is not durable, and the beginning of its write.
    pub(crate) unwritten_since: Option<Tick>,
    pub(crate) writing_since: Option<Tick>,
    /// The beginning and the end of each write since the last time.
    pub(crate) written: Vec<(Tick, Tick)>,
}

/// A transfer in progress. The leader appends no entries until it ends.
#[derive(Debug)]
pub(super) struct Transfer {
    target: ServerId,
    /// The time at which the transfer is abandoned.
    deadline: Tick,
    is_requested: bool,
    /// Whether the election is requested at the deadline, even if the target lacks entries.
    is_forced: bool,
}

impl Consensus {
    /// Begins a change of the servers. Returns the servers as of the new entry. The leader
    /// completes the change by itself.
    ///
    /// # Errors
    ///
    /// Returns the reason why the change is refused; the log is unchanged.
    pub fn change_servers(
        &mut self,
        now: Tick,
        change: &ServerChange,
    ) -> Result<Servers, ChangeRefused> {
        self.begin(now);
        let leader = self.leader();
        let leading = self.leading().ok_or(ChangeRefused::NotLeading { leader })?;
        let servers = self.membership.changed(change, leading)?;
        self.append_servers(&self.membership.with_own_directory(servers.clone()));
        Ok(servers)
    }

    /// Returns the redundancy of the voters that answer, given their `links`. Returns none if this
    /// server does not lead.
    #[must_use]
    pub fn redundancy(
        &self,
        links: impl Fn(ServerId) -> Option<Vec<ServerId>>,
    ) -> Option<Redundancy> {
        Some(self.membership.redundancy(self.leading()?, links))
    }

    /// Records the links of the servers, and returns the missing ones for which a promotion waits.
    pub(crate) fn review_promotion(
        &mut self,
        links: impl Fn(ServerId) -> Option<Vec<ServerId>>,
    ) -> Vec<(ServerId, ServerId)> {
        self.membership.set_links(links);
        let leading = self.leading();
        leading.map_or_else(Vec::new, |it| self.membership.promotion(it).awaited)
    }

    fn leading(&self) -> Option<Leading<'_>> {
        let RoleState::Leader(leader) = &self.role else {
            return None;
        };
        let (now, commit) = (self.now, self.commit);
        Some(Leading {
            leader,
            now,
            commit,
            round_trips: &self.round_trips,
        })
    }

    /// Continues the change that is in progress, or begins one that is due.
    pub(super) fn continue_change(&mut self) {
        let leading = self.leading();
        match leading.and_then(|leading| self.membership.next_step(leading)) {
            Some(Step::Append(servers)) => self.append_servers(&servers),
            Some(Step::Transfer) => self.begin_transfer(None, Cause::Leaves),
            None => {}
        }
    }

    fn append_servers(&mut self, servers: &Servers) {
        self.append_own(Entry {
            index: self.log.last_index().next(),
            term: self.term,
            last_zxid: self.log.last_zxid(),
            kind: EntryKind::Servers,
            payload: servers.to_bytes().into(),
        });
        // A server that leaves does not receive this entry. If it alone had it, it could not be
        // elected, and would refuse its vote to the others.
        let (peers, next) = (self.membership.peers(), self.log.last_index().next());
        if let RoleState::Leader(leader) = &mut self.role {
            leader.peers.retain(|peer, _| peers.contains(peer));
            for peer in peers {
                let new = || Progress::new(next, self.now);
                leader.peers.entry(peer).or_insert_with(new);
            }
        }
        self.send_appends_to_all();
    }

    /// Reports whether the disk of this server has room for client writes.
    pub fn report_room(&mut self, now: Tick, has_room: bool) {
        self.begin(now);
        self.has_room = has_room;
        self.check_room();
    }

    /// Decides whether client writes are allowed. A leader with a full disk transfers leadership to
    /// a peer that has room, if a quorum has room, and only once it has led for a few election
    /// timeouts (rule R19).
    pub(super) fn check_room(&mut self) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        let (latest, timeout_ms) = (self.membership.latest(), self.config.election_timeout_ms);
        let has_room = |peer, progress: &Progress| {
            progress.has_room(leader.since, self.now, self.round_trips.patience_ms(peer))
        };
        let allowed = latest.has_quorum(|server| match leader.peers.get(&server) {
            Some(progress) => has_room(server, progress),
            None => server == self.config.server && self.has_room,
        });
        let is_settled =
            self.now.millis_since(leader.since) >= LEADERSHIP_TIMEOUTS_MIN * timeout_ms;
        let leaves = !self.has_room && allowed && is_settled;
        let target = leaves.then(|| leader.most_advanced(latest, has_room));
        if core::mem::replace(&mut leader.takes_writes, allowed) != allowed {
            let term = self.term;
            self.out
                .push(ConsensusEvent::WritesAllowed { term, allowed });
        }
        if let Some(Some(target)) = target {
            self.begin_transfer(Some(target), Cause::FullDisk);
        }
    }

    /// Transfers leadership to `target`, or to the most up-to-date peer. Proposals are refused
    /// until the transfer ends; it is abandoned if the target is not elected in time. Does nothing if this
    /// server does not lead, or is already transferring its leadership.
    pub fn transfer_leadership(&mut self, now: Tick, target: Option<ServerId>) {
        self.begin(now);
        self.begin_transfer(target, Cause::Requested);
    }

    /// Does the same, because `successor` would be the better leader.
    pub fn give_way(&mut self, now: Tick, successor: ServerId, handicap: Handicap) {
        self.begin(now);
        self.begin_transfer(Some(successor), Cause::Handicap(handicap));
    }

    /// Sets the peers that come last in a transfer without a target.
    pub(crate) fn avoid_successors(&mut self, peers: Vec<ServerId>) {
        if let RoleState::Leader(leader) = &mut self.role {
            leader.avoided = peers;
        }
    }

    pub(crate) fn take_vitals(&mut self) -> Vitals {
        let (latest, timeout_ms) = (self.membership.latest(), self.config.election_timeout_ms);
        let mut followers = Vec::new();
        let mut lateness_ms = 0;
        if let RoleState::Leader(leader) = &self.role {
            lateness_ms = leader.lateness_ms(latest, self.now);
            for (&peer, progress) in &leader.peers {
                let patience_ms = self.round_trips.patience_ms(peer);
                if latest.stays_voter(peer) && progress.is_up(self.now, patience_ms) {
                    followers.push((peer, progress.has_room(leader.since, self.now, patience_ms)));
                }
            }
        }
        Vitals {
            leader: self.leader(),
            voters: latest.voters().to_vec(),
            followers,
            election_timeout_ms: timeout_ms,
            lateness_ms,
            commit: self.commit,
            awaits_commit: self.log.last_index() > self.commit,
            is_overtaken: self.commit > self.out.durable(),
            is_disk_full: !self.has_room,
            unwritten_since: self.out.unwritten_since(),
            writing_since: self.out.writing_since(),
            written: self.out.take_written(),
        }
    }

    pub(super) fn begin_transfer(&mut self, target: Option<ServerId>, cause: Cause) {
        let Some(target) = target.or_else(|| self.most_up_to_date_peer()) else {
            return;
        };
        // The link of a late leader can need minutes for the log, and leases lapse meanwhile.
        let is_forced = cause == Cause::Handicap(Handicap::Network)
            && !mutation::is_on(Mutation::LateLeaderSendsAll);
        let travel_ms = match is_forced {
            true => 0,
            false => TRANSFER_ROUND_TRIPS.saturating_mul(self.round_trips.to_peer(target)),
        };
        let deadline =
            (self.now.plus_millis(self.config.election_timeout_ms)).plus_millis(travel_ms);
        if let RoleState::Leader(leader) = &mut self.role
            && leader.transfer.is_none()
            && leader.peers.contains_key(&target)
            && self.membership.latest().stays_voter(target)
        {
            leader.transfer = Some(Transfer {
                target,
                deadline,
                is_requested: false,
                is_forced,
            });
            self.note(Change::Transfers(target, cause));
            self.send_appends(target);
            self.finish_transfer();
        }
    }

    /// Returns the voter with the longest log, among those that answer.
    fn most_up_to_date_peer(&self) -> Option<ServerId> {
        let RoleState::Leader(leader) = &self.role else {
            return None;
        };
        let is_up = |peer, progress: &Progress| {
            progress.is_up(self.now, self.round_trips.patience_ms(peer))
        };
        leader.most_advanced(self.membership.latest(), is_up)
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

    /// Abandons a transfer if the target was not elected in time. A forced one then asks for the election anyway:
    /// the other voters can have what the target has, and elect it without the uncommitted entries.
    pub(super) fn end_overdue_transfer(&mut self) {
        if let RoleState::Leader(leader) = &mut self.role
            && let Some(transfer) = leader.transfer.take_if(|it| self.now >= it.deadline)
            && transfer.is_forced
            && !transfer.is_requested
            && let Some(successor) = self.electable_without_leader(transfer.target)
        {
            let request = ConsensusMessage::TimeoutNow { term: self.term };
            self.out.send(successor, request);
        }
    }

    /// Returns a voter that the others can elect although this leader refuses its shorter log, `preferred` if
    /// possible. The election of any other would depose this leader for nothing.
    fn electable_without_leader(&self, preferred: ServerId) -> Option<ServerId> {
        let RoleState::Leader(leader) = &self.role else {
            return None;
        };
        let latest = self.membership.latest();
        let log_end = |peer| {
            let progress = leader.peers.get(&peer)?;
            let is_up = progress.is_up(self.now, self.round_trips.patience_ms(peer));
            is_up.then_some(progress.counted_index)
        };
        let can_win = |candidate: &ServerId| {
            let grants = |voter| log_end(voter).is_some_and(|end| Some(end) <= log_end(*candidate));
            latest.stays_voter(*candidate) && latest.has_quorum(grants)
        };
        let mut candidates = core::iter::once(preferred).chain(leader.peers.keys().copied());
        candidates.find(can_win)
    }

    /// Starts an election immediately, because the leader requests it.
    pub(super) fn handle_timeout_now(&mut self, from: ServerId, term: Term) {
        let is_from_leader = term == self.term && self.leader() == Some(from);
        if is_from_leader && !self.leads() && self.is_electable() {
            self.note(Change::SeeksElection(Cause::Transfer));
            self.become_candidate(true);
        }
    }

    /// Returns the servers as of the end of the log.
    #[must_use]
    pub fn servers(&self) -> &Servers {
        self.membership.servers()
    }

    /// Returns the servers that the last committed entry with servers lists. After a start, there
    /// are none until something is committed.
    #[must_use]
    pub fn committed_servers(&self) -> Option<&Servers> {
        let committed = self.membership.committed(self.commit);
        committed.filter(|committed| !committed.servers.is_empty())
    }

    /// Returns whether another data directory has taken the place of this one (rule R46).
    #[must_use]
    pub fn is_replaced(&self, server: ServerId, incarnation: Incarnation) -> bool {
        self.membership.is_replaced(server, incarnation)
    }

    /// Records the highest feature level that a peer supports; `None` if it cannot even read entries
    /// with servers. The servers then do not change before it is upgraded.
    pub fn set_feature_level(&mut self, peer: ServerId, level: Option<u32>) {
        self.membership.set_feature_level(peer, level.unwrap_or(0));
    }

    /// Counts voters of a new cluster that have never started as if they had confirmed this server,
    /// so that the first start need not wait for them. The operator must be right: such a server
    /// has no record of an earlier incarnation.
    pub fn count_never_started(&mut self, servers: &[ServerId]) {
        self.admission.count_never_started(servers);
    }
}
