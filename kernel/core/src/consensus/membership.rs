//! Changes of the servers while the cluster runs (rules R45, R46; Raft §6, thesis §4).
//!
//! Each change is an entry with all servers, which applies from the moment at which it is appended.
//! The leader continues a change by itself: it makes learners voters once they have caught up, and
//! ends the phase in which two majorities decide. A new leader continues where the last one
//! stopped.

use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_proto::servers::{ChangeRefused, ServerChange, ServerRole, Servers};
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term, Tick};

use super::configuration::Configuration;
use super::progress::Progress;
use super::replication::Leader;
use super::role_change::Cause;
use super::{Action, Consensus, RoleState};
use crate::log::LogRecord;
use crate::mutation::{self, Mutation};

/// Election timeouts for which a server must be silent before another data directory can take its
/// place. Until then, two processes with the same certificate could displace each other.
const SILENT_TIMEOUTS: u64 = 2;

/// The time after which a server that was added and has never started is removed again. Its
/// certificate is then worthless.
const FIRST_START_MS: u64 = 3_600_000;

impl Consensus {
    /// Begins a change of the servers. Returns the servers as of the new entry. The leader
    /// completes the change by itself.
    ///
    /// # Errors
    ///
    /// Returns the reason why the change is refused; the log is unchanged.
    pub fn change_members(
        &mut self,
        now: Tick,
        change: &ServerChange,
    ) -> Result<Servers, ChangeRefused> {
        self.begin(now);
        let RoleState::Leader(leader) = &self.role else {
            let leader = self.leader();
            return Err(ChangeRefused::NotLeading { leader });
        };
        let leaves = match change {
            ServerChange::Add { replaces, .. } => *replaces,
            ServerChange::Remove { server, .. } => Some(*server),
            ServerChange::Move { .. } => None,
        };
        if let Some(server) = self.outdated_peer(leaves) {
            return Err(ChangeRefused::Outdated { server });
        }
        let needs_answers = matches!(change, ServerChange::Remove { .. });
        if !self.may_change_members() || (needs_answers && self.awaits_first_answers(leader)) {
            return Err(ChangeRefused::InProgress);
        }
        let members = self.configurations.latest().members();
        let members = members.changed(change, |server| self.is_up(leader, server))?;
        self.append_members(members.clone());
        Ok(members)
    }

    /// Returns the servers as of the end of the log.
    #[must_use]
    pub fn members(&self) -> &Servers {
        self.configurations.latest().members()
    }

    /// Returns the servers that the last committed entry with servers lists. After a start, there
    /// are none until something is committed.
    #[must_use]
    pub fn committed_members(&self) -> Option<&Servers> {
        let committed = self.configurations.committed(self.commit);
        let members = committed.map(Configuration::members);
        members.filter(|members| !members.servers.is_empty())
    }

    /// Returns how many further servers can fail before writes stop, or none if this server does
    /// not lead.
    #[must_use]
    pub fn failures_survived(&self) -> Option<u32> {
        let RoleState::Leader(leader) = &self.role else {
            return None;
        };
        self.members()
            .failures_survived(|id| self.is_up(leader, id))
    }

    /// Returns whether a server has answered this leader within the last election timeout.
    fn is_up(&self, leader: &Leader, server: ServerId) -> bool {
        let is_recent = |at| self.now.millis_since(at) < self.config.election_timeout_ms;
        let contact = leader.peers.get(&server).and_then(|of| of.contact);
        server == self.config.server || contact.is_some_and(is_recent)
    }

    /// Returns whether the leader is too new to tell a voter that is down from one that is slow.
    fn awaits_first_answers(&self, leader: &Leader) -> bool {
        let voters = self.configurations.latest().voters();
        self.now.millis_since(leader.since) < self.config.election_timeout_ms
            && voters.iter().any(|voter| !self.is_up(leader, *voter))
    }

    /// Handles a message from a peer with this data directory, like [`Consensus::handle_message`].
    /// If another directory has taken its place, its votes and acknowledgements do not count (rule
    /// R46). The peer still receives entries, and thus learns that it was replaced.
    pub fn handle_message_of(
        &mut self,
        now: Tick,
        (from, incarnation): (ServerId, Incarnation),
        mut message: ConsensusMessage,
    ) {
        if self.is_replaced(from, incarnation) {
            match &mut message {
                // As a refusal, the reply to a pre-vote would raise this server's term.
                ConsensusMessage::VoteReply { granted: true, .. } => return,
                ConsensusMessage::AppendReply { is_voting, .. }
                | ConsensusMessage::HeartbeatReply { is_voting, .. } => *is_voting = false,
                ConsensusMessage::ReadRequest { is_voting, .. } => *is_voting = Some(false),
                _ => {}
            }
        }
        self.handle_message(now, from, message);
    }

    /// Returns whether another data directory has taken the place of this one (rule R46).
    #[must_use]
    pub fn is_replaced(&self, server: ServerId, incarnation: Incarnation) -> bool {
        let member = self.members().get(server);
        let known = member.and_then(|member| member.incarnation);
        known.is_some_and(|known| known != incarnation) && !mutation::is_on(Mutation::ReplacedVotes)
    }

    /// Records the highest feature level that a peer supports; `None` if it cannot even read entries
    /// with servers. The servers then do not change before it is upgraded.
    pub fn set_feature_level(&mut self, peer: ServerId, level: Option<u32>) {
        self.feature_levels.insert(peer, level.unwrap_or(0));
    }

    /// Returns the servers with a higher feature level, if all of them work and support it (rule
    /// R5). A server that is down could come back with its former version.
    fn with_more_features(&self) -> Option<Servers> {
        let RoleState::Leader(leader) = &self.role else {
            return None;
        };
        let members = self.members();
        let others = members.servers.iter().map(|member| member.id);
        let supported = others
            .filter(|server| *server != self.config.server)
            .map(|server| match self.is_up(leader, server) {
                true => self.feature_levels.get(&server).copied().unwrap_or(0),
                false => 0,
            });
        let own = self.config.feature_level;
        let level = match mutation::is_on(Mutation::RaiseLevelAlone) {
            true => own,
            false => supported.min().unwrap_or(own).min(own),
        };
        (level > members.feature_level()).then(|| Servers {
            feature_level: Some(level),
            ..members.clone()
        })
    }

    /// Returns a server, other than the one that `leaves`, that could not read the first entry with
    /// servers. After this entry, it cannot follow anyway.
    fn outdated_peer(&self, leaves: Option<ServerId>) -> Option<ServerId> {
        let members = self.members();
        let levels = self.feature_levels.iter();
        let mut outdated = levels.filter_map(|(peer, level)| (*level == 0).then_some(*peer));
        outdated.find(|peer| {
            !members.has_changed() && members.get(*peer).is_some() && Some(*peer) != leaves
        })
    }

    /// Returns whether this leader may append other servers: the last ones are committed, and so is
    /// an entry of this term. Otherwise, the log of a later leader could have neither of two
    /// successive changes, and decide with voters that have no majority in common with the present
    /// ones.
    fn may_change_members(&self) -> bool {
        let RoleState::Leader(leader) = &self.role else {
            return false;
        };
        let is_committed = self.configurations.latest_at() <= self.commit
            || mutation::is_on(Mutation::ChangeBeforeCommit);
        let has_own_entry =
            self.commit >= leader.first_index || mutation::is_on(Mutation::ChangeBeforeOwnEntry);
        is_committed && has_own_entry && leader.transfer.is_none()
    }

    fn append_members(&mut self, members: Servers) {
        // From now on, a directory that is created in place of the leader's own has no vote.
        self.append_servers(&members.named(self.config.server, self.config.incarnation));
    }

    fn append_servers(&mut self, members: &Servers) {
        self.append_own(Entry {
            index: self.log.last_index().next(),
            term: self.term,
            last_zxid: self.log.last_zxid(),
            kind: EntryKind::Servers,
            payload: members.to_bytes().into(),
        });
        // A server that leaves does not receive this entry. If it alone had it, it could not be
        // elected, and would refuse its vote to the others.
        self.update_peers();
        self.send_appends_to_all();
    }

    /// Records the servers of an entry that is appended to the log.
    pub(super) fn follow_members(&mut self, at: LogIndex, configuration: Configuration) {
        if at == LogIndex(1) {
            self.founders = configuration.voters().to_vec();
        }
        self.configurations.append(at, configuration);
        self.out.push(Action::ServersChanged);
    }

    /// Makes the leader send to exactly the present servers.
    pub(super) fn update_peers(&mut self) {
        let peers = self.peers();
        let next = self.log.last_index().next();
        if let RoleState::Leader(leader) = &mut self.role {
            leader.peers.retain(|peer, _| peers.contains(peer));
            for peer in peers {
                let new = || Progress::new(next, self.now);
                leader.peers.entry(peer).or_insert_with(new);
            }
        }
    }

    /// Continues the change that is in progress, or begins one that is due.
    pub(super) fn continue_change(&mut self) {
        let caught_up = self.learners_caught_up();
        if !self.may_change_members() || self.outdated_peer(None).is_some() {
            return;
        }
        let members = self.members();
        if let Some(settled) = members.settled() {
            let stays = self.configurations.latest().stays_voter(self.config.server);
            return match stays {
                true => self.append_members(settled),
                // The next leader ends the change. This one could not commit its last entry.
                false => self.begin_transfer(None, Cause::Leaves),
            };
        }
        let started_anew = self.started_anew();
        let next = started_anew
            .and_then(|(server, incarnation)| members.started_anew(server, incarnation))
            .map(without_demotion_if_mutated)
            .or_else(|| members.promoted(&caught_up))
            .or_else(|| self.without_absent());
        if let Some(next) = next {
            self.append_members(next);
        } else if let Some(raised) = self.with_more_features() {
            // The servers stay the same, so that founders are still admitted by rule R21.
            self.append_servers(&raised);
        }
    }

    /// Returns a server that asks to join with a new data directory, and whose former one is not
    /// used any more.
    fn started_anew(&self) -> Option<(ServerId, Incarnation)> {
        let RoleState::Leader(leader) = &self.role else {
            return None;
        };
        let silent_ms = SILENT_TIMEOUTS * self.config.election_timeout_ms;
        leader.peers.iter().find_map(|(server, progress)| {
            let (incarnation, asked_at) = progress.joins?;
            let is_recent = self.now.millis_since(asked_at) < self.config.election_timeout_ms;
            let member = self.members().get(*server)?;
            let is_new = member.incarnation.is_none() && !member.role.was_voter();
            let may_join = is_new || progress.is_silent(leader.since, self.now, silent_ms);
            let is_other = member.incarnation != Some(incarnation);
            (is_recent && may_join && is_other).then_some((*server, incarnation))
        })
    }

    /// Returns the learners that work, and have all entries on disk that were committed at most one
    /// election timeout ago (rule R46).
    fn learners_caught_up(&mut self) -> Vec<ServerId> {
        let timeout_ms = self.config.election_timeout_ms;
        let RoleState::Leader(leader) = &mut self.role else {
            return Vec::new();
        };
        if self.now.millis_since(leader.committed_before.0) >= timeout_ms {
            leader.committed_before = (self.now, self.commit);
        }
        let (since, now, committed) = (leader.since, self.now, leader.committed_before.1);
        let first_index = leader.first_index;
        let members = self.configurations.latest().members();
        let is_learner = |server: &ServerId| {
            let member = members.get(*server);
            member.is_some_and(|member| member.role == ServerRole::Learner)
        };
        let caught_up = |progress: &Progress| {
            let has_all = progress.counted_index >= committed.max(first_index)
                && !progress.is_silent(since, now, timeout_ms);
            has_all || mutation::is_on(Mutation::LearnerVotesEarly)
        };
        let peers = leader.peers.iter();
        peers
            .filter(|(server, progress)| is_learner(server) && caught_up(progress))
            .map(|(server, _)| *server)
            .collect()
    }

    /// Returns the servers without one that was added long ago and has never started.
    fn without_absent(&self) -> Option<Servers> {
        let RoleState::Leader(leader) = &self.role else {
            return None;
        };
        let is_absent = |server: ServerId| {
            let progress = leader.peers.get(&server);
            progress.is_some_and(|of| self.now.millis_since(of.since) >= FIRST_START_MS)
        };
        let members = self.members();
        let is_new = |of: &folkmoot_proto::servers::ServerRecord| {
            of.incarnation.is_none() && !of.role.was_voter() && is_absent(of.id)
        };
        let absent = members.servers.iter().find(|member| is_new(member))?.id;
        let mut remaining = members.clone();
        remaining.servers.retain(|member| member.id != absent);
        Some(remaining)
    }

    /// Asks the leader to make this server a part of the cluster, until its answers count.
    pub(super) fn ask_to_join(&mut self, leader: ServerId) {
        if !self.admission.is_admitted {
            let (term, incarnation) = (self.term, self.config.incarnation);
            self.out
                .send(leader, ConsensusMessage::Join { term, incarnation });
        }
    }

    pub(super) fn handle_join(&mut self, from: ServerId, term: Term, incarnation: Incarnation) {
        if let RoleState::Leader(leader) = &mut self.role
            && term == self.term
            && let Some(progress) = leader.peers.get_mut(&from)
        {
            progress.joins = Some((incarnation, self.now));
        }
    }

    /// Handles a new commit index: makes this server's answers count once committed servers name
    /// its data directory (rule R46).
    pub(super) fn members_committed(&mut self) {
        let commit = match mutation::is_on(Mutation::JoinUncommitted) {
            true => self.log.last_index(),
            false => self.commit,
        };
        if !self.admission.is_admitted
            && !self.admission.is_recorded
            && let Some(committed) = self.configurations.committed(commit)
            && let Some(own) = committed.members().get(self.config.server)
            && own.incarnation == Some(self.config.incarnation)
            && (own.role.is_voter() || !own.role.was_voter())
        {
            self.admission.is_recorded = true;
            self.persist(vec![LogRecord::Admitted]);
        }
        if self.configurations.forget(self.commit) {
            self.out.push(Action::ServersChanged);
        }
        let is_latest = self.configurations.latest_at() <= self.commit;
        let (server, incarnation) = (self.config.server, self.config.incarnation);
        let votes = self.admission.is_admitted && self.damage.is_none();
        if votes && is_latest && self.is_replaced(server, incarnation) {
            self.out.push(Action::Replaced);
        }
    }
}

fn without_demotion_if_mutated(mut members: Servers) -> Servers {
    for member in &mut members.servers {
        if member.role == ServerRole::Demoted && mutation::is_on(Mutation::JoinWithoutDemotion) {
            member.role = ServerRole::Voter;
        }
    }
    members
}
