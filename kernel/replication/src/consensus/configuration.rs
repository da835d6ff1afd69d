//! The servers of the cluster, and the majorities that decide.

use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::servers::Servers;
use folkmoot_proto::{LogIndex, ServerId};

use crate::mutation::{self, Mutation};

/// The servers as of one entry (rule R45). All counting of votes, acknowledgements and heartbeat
/// rounds uses [`Configuration::has_quorum`] and [`Configuration::quorum_value`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Configuration {
    /// Empty while a server with a new data directory lacks entry 1.
    servers: Servers,
    voters: Vec<ServerId>,
    /// The voters from before a change that is in progress; otherwise equal to `voters`.
    former_voters: Vec<ServerId>,
}

/// The reason why an entry does not list the servers.
#[derive(Debug)]
pub(super) struct BadServers;

impl Configuration {
    pub(super) fn new(servers: Servers) -> Self {
        Self {
            voters: servers.voters(),
            former_voters: servers.former_voters(),
            servers,
        }
    }

    pub(super) fn from_bootstrap(bootstrap: &Bootstrap) -> Self {
        Self::new(Servers::from_bootstrap(bootstrap))
    }

    /// Returns the servers that an entry defines, or none if it leaves them as they are.
    pub(super) fn from_entry(entry: &Entry) -> Result<Option<Self>, BadServers> {
        match entry.kind {
            EntryKind::Bootstrap => match Bootstrap::from_bytes(&entry.payload) {
                Ok(bootstrap) => Ok(Some(Self::from_bootstrap(&bootstrap))),
                Err(_) => Err(BadServers),
            },
            EntryKind::Servers => match Servers::from_bytes(&entry.payload) {
                Ok(servers) => Ok(Some(Self::new(servers))),
                Err(_) => Err(BadServers),
            },
            EntryKind::NoOp | EntryKind::Batch => Ok(None),
        }
    }

    /// Returns the servers of a checkpoint or snapshot.
    pub(super) fn from_state(meta: &StateMeta) -> Result<Self, BadServers> {
        if !meta.members.is_empty() {
            let servers = Servers::from_bytes(&meta.members).map_err(|_| BadServers)?;
            return Ok(Self::new(servers));
        }
        let bootstrap = Bootstrap::from_bytes(&meta.bootstrap).map_err(|_| BadServers)?;
        Ok(Self::from_bootstrap(&bootstrap))
    }

    pub(super) fn servers(&self) -> &Servers {
        &self.servers
    }

    pub(super) fn voters(&self) -> &[ServerId] {
        &self.voters
    }

    /// Returns whether the server counts for a majority.
    pub(super) fn is_voter(&self, server: ServerId) -> bool {
        self.voters.contains(&server) || self.former_voters.contains(&server)
    }

    /// Returns whether the server still votes after a change that is in progress.
    pub(super) fn stays_voter(&self, server: ServerId) -> bool {
        self.voters.contains(&server)
    }

    pub(super) fn is_single_voter(&self, server: ServerId) -> bool {
        self.voters == [server] && self.former_voters == [server]
    }

    /// Returns whether the voters for which `agrees` returns true form a quorum: a majority, or two
    /// of them while the voters change (Raft §6).
    pub(super) fn has_quorum(&self, agrees: impl Fn(ServerId) -> bool) -> bool {
        self.quorum_value(|server| agrees(server).then_some(()))
            .is_some()
    }

    /// Like [`Configuration::has_quorum`], but either majority suffices while `mutation` is on.
    pub(super) fn has_quorum_unless(
        &self,
        mutation: Mutation,
        agrees: impl Fn(ServerId) -> bool,
    ) -> bool {
        let has_majority =
            |voters| majority_value(voters, &|server| agrees(server).then_some(())).is_some();
        match mutation::is_on(mutation) {
            true => has_majority(&self.voters) || has_majority(&self.former_voters),
            false => self.has_quorum(&agrees),
        }
    }

    /// Returns the highest value that a quorum has reached, or none if too few voters have a value.
    pub(super) fn quorum_value<T: Ord>(&self, value: impl Fn(ServerId) -> Option<T>) -> Option<T> {
        let of_voters = majority_value(&self.voters, &value)?;
        if self.voters == self.former_voters || mutation::is_on(Mutation::OneMajority) {
            return Some(of_voters);
        }
        Some(of_voters.min(majority_value(&self.former_voters, &value)?))
    }
}

fn majority_value<T: Ord>(
    voters: &[ServerId],
    value: &impl Fn(ServerId) -> Option<T>,
) -> Option<T> {
    let mut values: Vec<T> = voters.iter().filter_map(|voter| value(*voter)).collect();
    values.sort_unstable_by(|left, right| right.cmp(left));
    values.into_iter().nth(voters.len() / 2)
}

/// The servers as of the end of the log, and those that a truncation could restore.
#[derive(Debug, Default)]
pub(super) struct Configurations {
    latest: Configuration,
    /// The entry that defines the latest servers.
    latest_at: LogIndex,
    /// In ascending order of their entries. At most the first one is committed.
    earlier: Vec<(LogIndex, Configuration)>,
}

impl Configurations {
    /// Returns the servers as of the end of the log (rule R45).
    pub(super) fn latest(&self) -> &Configuration {
        &self.latest
    }

    pub(super) fn latest_at(&self) -> LogIndex {
        self.latest_at
    }

    /// Returns the last servers that an entry up to `commit` defines.
    pub(super) fn committed(&self, commit: LogIndex) -> Option<&Configuration> {
        if self.latest_at <= commit {
            return Some(&self.latest);
        }
        let mut earlier = self.earlier.iter().rev();
        let found = earlier.find(|(at, _)| *at <= commit);
        found.map(|(_, configuration)| configuration)
    }

    /// Adds the servers of a new entry at the end of the log.
    pub(super) fn append(&mut self, at: LogIndex, configuration: Configuration) {
        let former = core::mem::replace(&mut self.latest, configuration);
        let former_at = core::mem::replace(&mut self.latest_at, at);
        self.earlier.push((former_at, former));
    }

    /// Continues after a snapshot, whose last entry is at `at`.
    pub(super) fn restart(&mut self, at: LogIndex, configuration: Configuration) {
        *self = Self {
            latest: configuration,
            latest_at: at,
            earlier: Vec::new(),
        };
    }

    /// Returns to the servers as of the entry `last`, because the entries after it were truncated.
    /// Returns whether they are others.
    pub(super) fn truncate(&mut self, last: LogIndex) -> bool {
        let mut has_changed = false;
        while self.latest_at > last
            && let Some((at, configuration)) = self.earlier.pop()
        {
            (self.latest_at, self.latest) = (at, configuration);
            has_changed = true;
        }
        has_changed
    }

    /// Forgets servers that no truncation can restore, because later ones are committed. Returns
    /// whether there were any.
    pub(super) fn forget(&mut self, commit: LogIndex) -> bool {
        let committed = self.earlier.partition_point(|(at, _)| *at <= commit);
        let forgotten = match self.latest_at <= commit {
            true => self.earlier.len(),
            false => committed.saturating_sub(1),
        };
        self.earlier.drain(..forgotten).next().is_some()
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::servers::{ServerRecord, ServerRole};
    use folkmoot_proto::{Incarnation, Tick};

    use super::*;
    use crate::consensus::{ConsensusConfig, Leadership};

    fn with_roles(roles: &[ServerRole]) -> Configuration {
        let record = |(id, role): (u64, &ServerRole)| ServerRecord {
            id: ServerId(id),
            peer_address: String::new(),
            client_address: String::new(),
            role: *role,
            incarnation: None,
            replaces: None,
        };
        Configuration::new(Servers {
            last_id: ServerId(roles.len() as u64),
            servers: (1..).zip(roles).map(record).collect(),
            feature_level: None,
        })
    }

    fn with_voters(voters: usize) -> Configuration {
        with_roles(&vec![ServerRole::Voter; voters])
    }

    #[test]
    fn a_majority_is_a_quorum() {
        for (voters, enough) in [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3)] {
            let configuration = with_voters(voters);
            assert!(configuration.has_quorum(|server| server.0 <= enough));
            assert!(!configuration.has_quorum(|server| server.0 < enough));
        }
    }

    #[test]
    fn no_voters_form_no_quorum() {
        assert!(!with_voters(0).has_quorum(|_| true));
        assert_eq!(with_voters(0).quorum_value(|server| Some(server.0)), None);
    }

    #[test]
    fn the_quorum_value_is_reached_by_a_majority() {
        assert_eq!(with_voters(1).quorum_value(|_| Some(7)), Some(7));
        assert_eq!(
            with_voters(3).quorum_value(|server| Some(server.0 * 10)),
            Some(20)
        );
        assert_eq!(
            with_voters(5).quorum_value(|server| Some(server.0 * 10)),
            Some(30)
        );
        let two_of_five = with_voters(5).quorum_value(|server| (server.0 <= 2).then_some(9));
        assert_eq!(two_of_five, None);
    }

    #[test]
    fn r45_a_voter_without_progress_does_not_count_as_the_leader() {
        let config = ConsensusConfig::new(ServerId(1), Incarnation(1), 1);
        let leader = Leadership::new(&config, LogIndex(2), &[], Tick::ZERO);
        assert_eq!(leader.quorum_value(&with_voters(1), 9, |_| 9), Some(9));
        assert_eq!(leader.quorum_value(&with_voters(3), 9, |_| 9), None);
    }

    /// Rule R45: servers 1 to 3 are replaced by 3 to 5.
    #[test]
    fn r45_a_change_needs_both_majorities() {
        use ServerRole::{Joining, Learner, Leaving, Observer, Voter};
        let change = with_roles(&[Leaving, Leaving, Voter, Joining, Joining, Learner, Observer]);
        let agree = |servers: &[u64]| change.has_quorum(|server| servers.contains(&server.0));
        assert!(!agree(&[1, 2, 3]));
        assert!(!agree(&[3, 4, 5, 6, 7]));
        assert!(agree(&[2, 3, 4]));
        let value = |server: ServerId| Some(if server.0 <= 3 { 10 } else { server.0 });
        assert_eq!(change.quorum_value(value), Some(5));
    }

    #[test]
    fn a_truncation_restores_the_servers() {
        let mut servers = Configurations::default();
        for (at, voters) in [(1, 1), (5, 2), (9, 3)] {
            servers.append(LogIndex(at), with_voters(voters));
        }
        assert_eq!(servers.committed(LogIndex(8)), Some(&with_voters(2)));
        assert!(!servers.truncate(LogIndex(9)));
        assert!(servers.truncate(LogIndex(8)));
        assert_eq!(
            (servers.latest(), servers.latest_at()),
            (&with_voters(2), LogIndex(5))
        );
        servers.forget(LogIndex(4));
        assert!(servers.truncate(LogIndex(4)));
        assert_eq!(servers.latest(), &with_voters(1));
    }
}
