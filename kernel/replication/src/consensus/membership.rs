//! Changes of the servers while the cluster runs (rules R45, R46; Raft §6, thesis §4).
//!
//! Each change is an entry with all servers, which applies from the moment at which it is appended.
//! The leader continues a change by itself: it makes learners voters once they have caught up, and
//! ends the phase in which two majorities decide. A new leader continues where the last one
//! stopped.

use std::collections::BTreeMap;

use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_proto::redundancy::{Promotion, Redundancy};
use folkmoot_proto::servers::{ChangeRefused, ServerChange, ServerRecord, ServerRole, Servers};
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Tick};

use super::configuration::{Configuration, Configurations};
use super::outbox::Outbox;
use super::progress::Progress;
use super::replication::Leadership;
use super::round_trips::RoundTrips;
use super::{Action, ConsensusConfig, RecoverError};
use crate::log::RecoveredLog;
use crate::mutation::{self, Mutation};

/// Election timeouts for which a server must be silent before another data directory can take its
/// place. Until then, two processes with the same certificate could displace each other.
const SILENT_TIMEOUTS: u64 = 2;

/// The time after which a server that was added and has never started is removed again. Its
/// certificate is then worthless.
const FIRST_START_MS: u64 = 3_600_000;

/// The servers as the log lists them, and the decisions of a leader to change them.
#[derive(Debug)]
pub(super) struct Membership {
    config: ConsensusConfig,
    configurations: Configurations,
    /// The highest feature level that each peer supports.
    feature_levels: BTreeMap<ServerId, u32>,
    /// The servers whose messages arrive at each one that reports them.
    links: BTreeMap<ServerId, Vec<ServerId>>,
}

/// The facts on which a leader decides about a change.
#[derive(Clone, Copy)]
pub(super) struct Leading<'a> {
    pub(super) leader: &'a Leadership,
    pub(super) now: Tick,
    pub(super) commit: LogIndex,
    pub(super) round_trips: &'a RoundTrips,
}

/// The next step of a change.
pub(super) enum Step {
    Append(Servers),
    /// The leader leaves the cluster, and could not commit its last entry. The next leader ends the
    /// change.
    Transfer,
}

impl Membership {
    /// Returns the servers as of a recovered log, and the voters of its bootstrap entry. This
    /// server must be one of those voters, unless it has joined the cluster later.
    pub(super) fn recover(
        config: &ConsensusConfig,
        log: &RecoveredLog,
    ) -> Result<(Self, Vec<ServerId>), RecoverError> {
        let mut membership = Self {
            config: config.clone(),
            configurations: Configurations::default(),
            feature_levels: BTreeMap::new(),
            links: BTreeMap::new(),
        };
        if log.bootstrap.is_empty() && log.wiped {
            return Ok((membership, Vec::new()));
        }
        let bootstrap = Configuration::from_bootstrap(&Bootstrap::from_bytes(&log.bootstrap)?);
        let founders = bootstrap.voters().to_vec();
        if !founders.contains(&config.server) && !log.wiped {
            return Err(RecoverError::UnknownServer {
                server: config.server,
                voters: founders,
            });
        }
        let bad = |_| RecoverError::Inconsistent {
            what: "an entry does not list the servers",
        };
        let configurations = &mut membership.configurations;
        match &log.base {
            Some(meta) => {
                configurations.append(meta.index, Configuration::from_state(meta).map_err(bad)?)
            }
            None => configurations.append(LogIndex(1), bootstrap),
        }
        for entry in &log.servers {
            if let Some(configuration) = Configuration::from_entry(entry).map_err(bad)? {
                configurations.append(entry.index, configuration);
            }
        }
        Ok((membership, founders))
    }

    /// Returns the majorities as of the end of the log (rule R45).
    pub(super) fn latest(&self) -> &Configuration {
        self.configurations.latest()
    }

    /// Returns the servers as of the end of the log.
    pub(super) fn servers(&self) -> &Servers {
        self.latest().servers()
    }

    /// Returns the last servers that an entry up to `commit` lists.
    pub(super) fn committed(&self, commit: LogIndex) -> Option<&Servers> {
        let committed = self.configurations.committed(commit);
        committed.map(Configuration::servers)
    }

    /// Returns all servers except this one, with or without a vote.
    pub(super) fn peers(&self) -> Vec<ServerId> {
        let ids = self.servers().servers.iter().map(|server| server.id);
        ids.filter(|id| *id != self.config.server).collect()
    }

    /// Records the servers of an entry that is appended to the log.
    pub(super) fn append(&mut self, at: LogIndex, servers: Configuration, out: &mut Outbox) {
        self.configurations.append(at, servers);
        out.push(Action::ServersChanged);
    }

    /// Continues with the servers of a snapshot, whose last entry is at `at`.
    pub(super) fn install(&mut self, at: LogIndex, servers: Configuration, out: &mut Outbox) {
        if !mutation::is_on(Mutation::SnapshotKeepsServers) {
            self.configurations.restart(at, servers);
        }
        out.push(Action::ServersChanged);
    }

    /// Returns to the servers as of the entry `last`, after which the log was truncated.
    pub(super) fn truncate(&mut self, last: LogIndex, out: &mut Outbox) {
        if self.configurations.truncate(last) {
            out.push(Action::ServersChanged);
        }
    }

    /// Handles a new commit index. `votes` is set if this server is admitted and undamaged; it must
    /// then stop once the committed servers name another data directory (rule R46).
    pub(super) fn commit(&mut self, commit: LogIndex, votes: bool, out: &mut Outbox) {
        if self.configurations.forget(commit) {
            out.push(Action::ServersChanged);
        }
        let is_latest = self.configurations.latest_at() <= commit;
        if votes && is_latest && self.is_replaced(self.config.server, self.config.incarnation) {
            out.push(Action::Replaced);
        }
    }

    /// Returns whether another data directory has taken the place of this one (rule R46).
    pub(super) fn is_replaced(&self, server: ServerId, incarnation: Incarnation) -> bool {
        let record = self.servers().get(server);
        let known = record.and_then(|record| record.incarnation);
        known.is_some_and(|known| known != incarnation) && !mutation::is_on(Mutation::ReplacedVotes)
    }

    /// Returns what counts of a message. The votes and acknowledgements of a replaced data
    /// directory do not (rule R46).
    pub(super) fn discount(
        &self,
        (from, incarnation): (ServerId, Incarnation),
        mut message: ConsensusMessage,
    ) -> Option<ConsensusMessage> {
        if self.is_replaced(from, incarnation) {
            match &mut message {
                // As a refusal, the reply to a pre-vote would raise this server's term.
                ConsensusMessage::VoteReply { granted: true, .. } => return None,
                ConsensusMessage::AppendReply { is_voting, .. }
                | ConsensusMessage::HeartbeatReply { is_voting, .. } => *is_voting = false,
                ConsensusMessage::ReadRequest { is_voting, .. } => *is_voting = Some(false),
                _ => {}
            }
        }
        Some(message)
    }

    pub(super) fn set_feature_level(&mut self, peer: ServerId, level: u32) {
        self.feature_levels.insert(peer, level);
    }

    pub(super) fn set_links(&mut self, links: impl Fn(ServerId) -> Option<Vec<ServerId>>) {
        let all = self.servers().servers.iter();
        self.links = all.filter_map(|it| Some((it.id, links(it.id)?))).collect();
    }

    pub(super) fn promotion(&self, leading: Leading) -> Promotion {
        Promotion::new(
            self.servers(),
            &self.learners_caught_up(leading),
            |server| self.is_up(leading, server),
            |server| self.links.get(&server).cloned(),
        )
    }

    pub(super) fn redundancy(
        &self,
        leading: Leading,
        links: impl Fn(ServerId) -> Option<Vec<ServerId>>,
    ) -> Redundancy {
        let (servers, is_up) = (self.servers(), |server| self.is_up(leading, server));
        Redundancy::new(servers.voters(), servers.former_voters(), is_up, links)
    }

    /// Returns the servers with which a requested change begins.
    pub(super) fn changed(
        &self,
        change: &ServerChange,
        leading: Leading,
    ) -> Result<Servers, ChangeRefused> {
        let leaves = match change {
            ServerChange::Add { replaces, .. } => *replaces,
            ServerChange::Remove { server, .. } => Some(*server),
            ServerChange::Move { .. } => None,
        };
        if let Some(server) = self.outdated_peer(leaves) {
            return Err(ChangeRefused::Outdated { server });
        }
        if matches!(change, ServerChange::Add { .. }) && self.servers().last_id.0 == u64::MAX {
            return Err(ChangeRefused::TooMany);
        }
        let needs_answers = matches!(change, ServerChange::Remove { .. });
        if !self.may_change(leading) || (needs_answers && self.awaits_first_answers(leading)) {
            return Err(ChangeRefused::InProgress);
        }
        let is_up = |server| self.is_up(leading, server);
        self.servers().changed(change, is_up)
    }

    /// Names this server's data directory, so that one that is created in its place has no vote.
    pub(super) fn with_own_directory(&self, servers: Servers) -> Servers {
        servers.named(self.config.server, self.config.incarnation)
    }

    /// Returns the step that continues the change in progress, or begins one that is due.
    pub(super) fn next_step(&self, leading: Leading) -> Option<Step> {
        if !self.may_change(leading) || self.outdated_peer(None).is_some() {
            return None;
        }
        let servers = self.servers();
        let settled = servers.settled();
        if settled.is_some() && !self.latest().stays_voter(self.config.server) {
            return Some(Step::Transfer);
        }
        settled
            .or_else(|| self.with_new_directory(leading))
            .or_else(|| self.promotion(leading).servers)
            .or_else(|| self.without_absent(leading))
            .map(|next| self.with_own_directory(next))
            // The servers stay the same, so that founders are still admitted by rule R21.
            .or_else(|| self.with_more_features(leading))
            .map(Step::Append)
    }

    /// Returns whether a server answers this leader.
    fn is_up(&self, leading: Leading, server: ServerId) -> bool {
        let patience_ms = leading.round_trips.patience_ms(server);
        let answers = |peer: &Progress| peer.is_up(leading.now, patience_ms);
        server == self.config.server || leading.leader.peers.get(&server).is_some_and(answers)
    }

    /// Returns whether the leader is too new to tell a voter that is down from one that is slow.
    fn awaits_first_answers(&self, leading: Leading) -> bool {
        let led_ms = leading.now.millis_since(leading.leader.since);
        let is_awaited = |voter: &ServerId| {
            led_ms < leading.round_trips.patience_ms(*voter) && !self.is_up(leading, *voter)
        };
        self.latest().voters().iter().any(is_awaited)
    }

    /// Returns the servers with a higher feature level, if all of them work and support it (rule
    /// R5). A server that is down could come back with its former version.
    fn with_more_features(&self, leading: Leading) -> Option<Servers> {
        let supported = |server| match self.is_up(leading, server) {
            true => self.feature_levels.get(&server).copied().unwrap_or(0),
            false => 0,
        };
        let own = self.config.feature_level;
        let level = match mutation::is_on(Mutation::RaiseLevelAlone) {
            true => own,
            false => self.peers().into_iter().map(supported).fold(own, u32::min),
        };
        (level > self.servers().feature_level()).then(|| Servers {
            feature_level: Some(level),
            ..self.servers().clone()
        })
    }

    /// Returns a server, other than the one that `leaves`, that could not read the first entry with
    /// servers. After this entry, it cannot follow anyway.
    fn outdated_peer(&self, leaves: Option<ServerId>) -> Option<ServerId> {
        let servers = self.servers();
        let levels = self.feature_levels.iter();
        let mut outdated = levels.filter_map(|(peer, level)| (*level == 0).then_some(*peer));
        outdated.find(|peer| {
            !servers.has_changed() && servers.get(*peer).is_some() && Some(*peer) != leaves
        })
    }

    /// Returns whether this leader may append other servers: the last ones are committed, and so is
    /// an entry of this term. Otherwise, the log of a later leader could have neither of two
    /// successive changes, and decide with voters that have no majority in common with the present
    /// ones.
    fn may_change(&self, Leading { leader, commit, .. }: Leading) -> bool {
        let is_committed = self.configurations.latest_at() <= commit
            || mutation::is_on(Mutation::ChangeBeforeCommit);
        let has_own_entry =
            commit >= leader.first_index || mutation::is_on(Mutation::ChangeBeforeOwnEntry);
        is_committed && has_own_entry && leader.transfer.is_none()
    }

    /// Returns the servers with the new data directory of one that asks to join, and whose former
    /// directory is not used any more.
    fn with_new_directory(
        &self,
        Leading {
            leader,
            now,
            round_trips,
            ..
        }: Leading,
    ) -> Option<Servers> {
        let (server, incarnation) = leader.peers.iter().find_map(|(server, progress)| {
            let (incarnation, asked_at) = progress.joins?;
            let patience_ms = round_trips.patience_ms(*server);
            let silent_ms = SILENT_TIMEOUTS * patience_ms;
            let is_recent = now.millis_since(asked_at) < patience_ms;
            let record = self.servers().get(*server)?;
            let may_join = is_new(record) || progress.is_silent(leader.since, now, silent_ms);
            let is_other = record.incarnation != Some(incarnation);
            (is_recent && may_join && is_other).then_some((*server, incarnation))
        })?;
        let mut servers = self.servers().started_anew(server, incarnation)?;
        for record in &mut servers.servers {
            if record.role == ServerRole::Demoted && mutation::is_on(Mutation::JoinWithoutDemotion)
            {
                record.role = ServerRole::Voter;
            }
        }
        Some(servers)
    }

    /// Returns the learners that work, and have all entries on disk that were committed at most one
    /// election timeout ago (rule R46).
    fn learners_caught_up(
        &self,
        Leading {
            leader,
            now,
            round_trips,
            ..
        }: Leading,
    ) -> Vec<ServerId> {
        let is_learner = |server: &ServerId| {
            let record = self.servers().get(*server);
            record.is_some_and(|record| record.role == ServerRole::Learner)
        };
        let needed = leader.committed_before.1.max(leader.first_index);
        let caught_up = |server, progress: &Progress| {
            let has_all = progress.counted_index >= needed
                && !progress.is_silent(leader.since, now, round_trips.patience_ms(server));
            has_all || mutation::is_on(Mutation::LearnerVotesEarly)
        };
        let peers = leader.peers.iter();
        peers
            .filter(|(server, progress)| is_learner(server) && caught_up(**server, progress))
            .map(|(server, _)| *server)
            .collect()
    }

    /// Returns the servers without one that was added long ago and has never started.
    fn without_absent(&self, Leading { leader, now, .. }: Leading) -> Option<Servers> {
        let is_absent = |record: &&ServerRecord| {
            let progress = leader.peers.get(&record.id);
            is_new(record)
                && progress.is_some_and(|peer| now.millis_since(peer.since) >= FIRST_START_MS)
        };
        let absent = self.servers().servers.iter().find(is_absent)?.id;
        let mut remaining = self.servers().clone();
        remaining.servers.retain(|record| record.id != absent);
        Some(remaining)
    }
}

/// Returns whether a server was added, and has not started yet.
fn is_new(record: &ServerRecord) -> bool {
    record.incarnation.is_none() && !record.role.was_voter()
}
