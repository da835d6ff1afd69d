//! The servers of a cluster and their roles (rule R45).
//!
//! A new cluster has the voters of the bootstrap entry. Each change appends an entry with all
//! servers. Like the bootstrap entry it is JSON, so that operators can read it.
//!
//! A change of the voters takes two entries (Raft §6). From the first one on, every decision needs
//! two majorities: one of the former voters, and one of the new ones. The second entry ends this.

use serde::de::value::StrDeserializer;

use crate::bootstrap::Bootstrap;
use crate::redundancy::Redundancy;
use crate::{Incarnation, ServerId};

/// The path of the node of a join token, before the id of its server. Clients cannot write below
/// `/folkmoot`, and a parent of their own would outlast the tokens.
pub const JOIN_SECRET_PREFIX: &str = "/folkmoot-join-";

/// Maximum number of voters. Each write waits for a majority of them.
pub const VOTERS_MAX: usize = 7;
/// Maximum number of servers, which all receive every write from the leader.
pub const SERVERS_MAX: usize = 32;

/// The latest feature level that this release supports, and the level of the clusters that it creates.
/// A level stands for what the log and the state can contain, and is equal on all servers.
pub const FEATURE_LEVEL: u32 = 5;
/// The feature level of a cluster whose bootstrap file names none.
pub const FIRST_FEATURE_LEVEL: u32 = 1;

/// All servers of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Servers {
    /// The highest id that a server of this cluster has had. Ids are not used again.
    pub last_id: ServerId,
    /// In ascending order of their ids.
    pub servers: Vec<ServerRecord>,
    /// The feature level; `None` for the first one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature_level: Option<u32>,
}

/// A server of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ServerRecord {
    pub id: ServerId,
    /// The address for other servers, `host:port`.
    pub peer_address: String,
    /// The address for clients, `host:port`.
    pub client_address: String,
    #[serde(default)]
    pub role: ServerRole,
    /// The identity of the server's data directory. `None` for a server that has not started yet,
    /// and for a voter of the bootstrap entry whose first data directory still exists (rule R21).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<Incarnation>,
    /// The voter whose place this learner takes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<ServerId>,
}

/// The part that a server has in decisions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServerRole {
    #[default]
    Voter,
    /// Receives all entries, and becomes a voter once it has caught up.
    Learner,
    /// Receives all entries, serves clients, and never votes.
    Observer,
    /// Becomes a voter: counts for the majority of the new voters.
    Joining,
    /// Leaves the cluster: counts for the majority of the former voters.
    Leaving,
    /// Becomes a learner, because it has lost its data: counts for the majority of the former
    /// voters.
    Demoted,
}

impl ServerRole {
    /// Returns whether the server counts for the majority of the new voters. Without a change in
    /// progress, this is the only majority.
    #[must_use]
    pub const fn is_voter(self) -> bool {
        matches!(self, Self::Voter | Self::Joining)
    }

    /// Returns whether the server counts for the majority of the former voters.
    #[must_use]
    pub const fn was_voter(self) -> bool {
        matches!(self, Self::Voter | Self::Leaving | Self::Demoted)
    }

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
            Self::Observer => "observer",
            Self::Joining => "joining",
            Self::Leaving => "leaving",
            Self::Demoted => "demoted",
        }
    }
}

/// The part that a server has in the present term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConsensusRole {
    Leader,
    Follower,
    Candidate,
    /// Cannot vote yet (rules R21, R23).
    Recovering,
}

impl ConsensusRole {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Recovering => "recovering",
        }
    }
}

/// A role that a server has reported by its name.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(untagged)]
pub enum Reported<Role> {
    Known(Role),
    /// A role of a later release.
    Other(String),
}

impl<Role: serde::de::DeserializeOwned> From<&str> for Reported<Role> {
    fn from(name: &str) -> Self {
        Role::deserialize(StrDeserializer::<serde::de::value::Error>::new(name))
            .map_or_else(|_| Self::Other(name.to_owned()), Self::Known)
    }
}

impl<Role: PartialEq> PartialEq<Role> for Reported<Role> {
    fn eq(&self, role: &Role) -> bool {
        matches!(self, Self::Known(known) if known == role)
    }
}

impl<Role: serde::Serialize> std::fmt::Display for Reported<Role> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        serde::Serialize::serialize(self, f)
    }
}

/// A change that an operator requests.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum ServerChange {
    /// Adds a server, which gets the next id. It can start once it is part of the cluster.
    Add {
        peer_address: String,
        client_address: String,
        /// Whether the server becomes a voter once it has caught up. Otherwise, it is an observer.
        votes: bool,
        /// The voter that leaves the cluster when the new server becomes one.
        replaces: Option<ServerId>,
    },
    /// Removes a server.
    Remove {
        server: ServerId,
        /// Whether the cluster may survive fewer failures afterwards.
        accept_fewer_failures: bool,
    },
    /// Changes the addresses of a server.
    Move {
        server: ServerId,
        peer_address: String,
        client_address: String,
    },
}

/// The reason why the servers were not changed.
#[derive(
    Clone, Debug, PartialEq, Eq, thiserror::Error, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub enum ChangeRefused {
    #[error("this server does not lead the cluster")]
    NotLeading { leader: Option<ServerId> },
    #[error("another change of the servers is in progress: try again in a moment")]
    InProgress,
    #[error("the cluster has no server {server}")]
    UnknownServer { server: ServerId },
    #[error("server {server} does not vote: remove it, and add another one")]
    NotAVoter { server: ServerId },
    #[error("server {server} is the last voter")]
    LastVoter { server: ServerId },
    #[error("server {by} already has the address {address}")]
    AddressTaken { address: String, by: ServerId },
    #[error("{address:?} is not an address of the form HOST:PORT")]
    BadAddress { address: String },
    #[error("the cluster has {SERVERS_MAX} servers, which is the maximum")]
    TooMany,
    #[error(
        "too few of the remaining voters work and reach each other: without server {server}, the \
         cluster would stop"
    )]
    NoMajority { server: ServerId },
    #[error(
        "the cluster survives the failure of {before} more servers now, and would survive that of \
         {after}: add a server first, or pass --accept-fewer-failures"
    )]
    FewerFailures { before: u32, after: u32 },
    #[error("server {server} runs an older version: upgrade it first")]
    Outdated { server: ServerId },
    #[error(
        "server {by} is already replacing server {server}: let it finish, or remove server {by} first"
    )]
    AlreadyReplaced { server: ServerId, by: ServerId },
}

impl Servers {
    /// Returns the servers of a new cluster.
    #[must_use]
    pub fn from_bootstrap(bootstrap: &Bootstrap) -> Self {
        let record = |server: &crate::bootstrap::BootstrapServer| ServerRecord {
            id: server.id,
            peer_address: server.peer_address.clone(),
            client_address: server.client_address.clone(),
            role: ServerRole::Voter,
            incarnation: None,
            replaces: None,
        };
        let mut servers: Vec<_> = bootstrap.servers.iter().map(record).collect();
        servers.sort_unstable_by_key(|server| server.id);
        Self {
            last_id: servers.last().map_or(ServerId::ZERO, |server| server.id),
            servers,
            feature_level: bootstrap.feature_level,
        }
    }

    /// Returns the feature level, which stands for everything that the log and the state can
    /// contain. Every server supports it (rule R5).
    #[must_use]
    pub fn feature_level(&self) -> u32 {
        self.feature_level.unwrap_or(FIRST_FEATURE_LEVEL)
    }

    /// Returns the bytes of an entry with these servers.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Decodes and checks an entry.
    ///
    /// # Errors
    ///
    /// The bytes are not the encoding of servers with distinct ids, in ascending order.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        let listed: Self = serde_json::from_slice(bytes)?;
        let ids: Vec<_> = listed.servers.iter().map(|server| server.id).collect();
        let is_sorted = ids.is_sorted_by(|one, other| one < other);
        let last = ids.last().copied().unwrap_or_default();
        if !is_sorted || last > listed.last_id || ids.first() == Some(&ServerId::ZERO) {
            return Err(serde::de::Error::custom("the ids of the servers are wrong"));
        }
        Ok(listed)
    }

    #[must_use]
    pub fn get(&self, id: ServerId) -> Option<&ServerRecord> {
        let place = self.servers.binary_search_by_key(&id, |server| server.id);
        place.ok().and_then(|place| self.servers.get(place))
    }

    fn get_mut(&mut self, id: ServerId) -> Option<&mut ServerRecord> {
        let place = self.servers.binary_search_by_key(&id, |server| server.id);
        place.ok().and_then(|place| self.servers.get_mut(place))
    }

    /// Returns the voters; during a change, those that it leads to.
    #[must_use]
    pub fn voters(&self) -> Vec<ServerId> {
        self.with_role(ServerRole::is_voter)
    }

    /// Returns the voters from before a change, if one is in progress, and the voters otherwise.
    #[must_use]
    pub fn former_voters(&self) -> Vec<ServerId> {
        self.with_role(ServerRole::was_voter)
    }

    fn with_role(&self, has_it: impl Fn(ServerRole) -> bool) -> Vec<ServerId> {
        let servers = self.servers.iter().filter(|server| has_it(server.role));
        servers.map(|server| server.id).collect()
    }

    /// Returns whether these are no longer the servers of the bootstrap entry, all with their first
    /// data directories.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        self.servers
            .iter()
            .any(|server| server.incarnation.is_some())
    }

    /// Records the data directory of a server that has had no other one.
    #[must_use]
    pub fn named(mut self, server: ServerId, incarnation: Incarnation) -> Self {
        if let Some(record) = self.get_mut(server) {
            record.incarnation.get_or_insert(incarnation);
        }
        self
    }

    /// Returns whether decisions need two majorities, because the voters change.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        let mut servers = self.servers.iter();
        servers.any(|server| server.role.is_voter() != server.role.was_voter())
    }

    /// Returns how many further servers can fail before there is no majority, if `is_up` returns
    /// whether a server works. Returns `None` without a majority.
    #[must_use]
    pub fn failures_survived(&self, is_up: impl Fn(ServerId) -> bool) -> Option<u32> {
        Redundancy::new(self.voters(), self.former_voters(), is_up, |_| None).failures_survived()
    }

    /// Returns the servers after an operator's change, if it can begin now.
    ///
    /// # Errors
    ///
    /// Returns the reason why the change is refused.
    pub fn changed(
        &self,
        change: &ServerChange,
        is_up: impl Fn(ServerId) -> bool,
    ) -> Result<Self, ChangeRefused> {
        if self.is_joint() {
            return Err(ChangeRefused::InProgress);
        }
        let mut changed = self.clone();
        match change {
            ServerChange::Add {
                peer_address,
                client_address,
                votes,
                replaces,
            } => {
                if self.servers.len() >= SERVERS_MAX {
                    return Err(ChangeRefused::TooMany);
                }
                self.check_addresses(None, [peer_address, client_address])?;
                if let Some(server) = *replaces {
                    self.check_replaceable(server)?;
                }
                changed.last_id = ServerId(self.last_id.0 + 1);
                changed.servers.push(ServerRecord {
                    id: changed.last_id,
                    peer_address: peer_address.clone(),
                    client_address: client_address.clone(),
                    role: match votes {
                        true => ServerRole::Learner,
                        false => ServerRole::Observer,
                    },
                    incarnation: None,
                    replaces: *replaces,
                });
            }
            ServerChange::Remove {
                server,
                accept_fewer_failures,
            } => {
                if self.known(*server)?.role == ServerRole::Voter {
                    changed.leave(*server);
                    if changed.voters().is_empty() {
                        return Err(ChangeRefused::LastVoter { server: *server });
                    }
                    Redundancy::new(self.voters(), self.former_voters(), is_up, |_| None)
                        .check_removal(*server, *accept_fewer_failures)?;
                } else {
                    changed.servers.retain(|record| record.id != *server);
                }
            }
            ServerChange::Move {
                server,
                peer_address,
                client_address,
            } => {
                self.known(*server)?;
                self.check_addresses(Some(*server), [peer_address, client_address])?;
                if let Some(record) = changed.get_mut(*server) {
                    record.peer_address.clone_from(peer_address);
                    record.client_address.clone_from(client_address);
                }
            }
        }
        Ok(changed)
    }

    fn known(&self, server: ServerId) -> Result<&ServerRecord, ChangeRefused> {
        self.get(server)
            .ok_or(ChangeRefused::UnknownServer { server })
    }

    fn check_replaceable(&self, server: ServerId) -> Result<(), ChangeRefused> {
        if self.known(server)?.role != ServerRole::Voter {
            return Err(ChangeRefused::NotAVoter { server });
        }
        match self
            .servers
            .iter()
            .find(|record| record.replaces == Some(server))
        {
            Some(&ServerRecord { id: by, .. }) => {
                Err(ChangeRefused::AlreadyReplaced { server, by })
            }
            None => Ok(()),
        }
    }

    fn check_addresses(
        &self,
        own: Option<ServerId>,
        addresses: [&String; 2],
    ) -> Result<(), ChangeRefused> {
        for address in addresses {
            let port = address.rsplit_once(':');
            if !port.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok()) {
                let address = address.clone();
                return Err(ChangeRefused::BadAddress { address });
            }
            let has_it = |server: &&ServerRecord| {
                let taken = [&server.peer_address, &server.client_address];
                Some(server.id) != own && taken.contains(&address)
            };
            if let Some(server) = self.servers.iter().find(has_it) {
                let (address, by) = (address.clone(), server.id);
                return Err(ChangeRefused::AddressTaken { address, by });
            }
        }
        Ok(())
    }

    fn leave(&mut self, server: ServerId) {
        if let Some(record) = self.get_mut(server) {
            record.role = ServerRole::Leaving;
        }
    }

    /// Returns the servers after `server` has started with a new data directory, or `None` if it is
    /// not part of the cluster. A voter has forgotten its votes and acknowledgements. It therefore
    /// becomes a learner, like a new server.
    #[must_use]
    pub fn started_anew(&self, server: ServerId, incarnation: Incarnation) -> Option<Self> {
        let mut changed = self.clone();
        let record = changed.get_mut(server)?;
        record.incarnation = Some(incarnation);
        if record.role == ServerRole::Voter {
            record.role = ServerRole::Demoted;
        }
        Some(changed)
    }

    /// Returns the servers after as many of these learners as possible have begun to become voters,
    /// or `None` if nothing changes. The number of voters stays odd: a further voter would be one more
    /// server that can fail, and the cluster would survive no more failures.
    ///
    /// The server that such a learner replaces leaves, even if it has become a learner itself.
    #[must_use]
    pub fn promoted(&self, caught_up: &[ServerId]) -> Option<Self> {
        let mut changed = self.clone();
        let mut further = Vec::new();
        for learner in caught_up.iter().filter_map(|id| self.get(*id)) {
            match learner.replaces.and_then(|former| self.get(former)) {
                Some(former) if former.role == ServerRole::Voter => {
                    changed.leave(former.id);
                    changed.join(learner.id);
                }
                Some(former) => {
                    changed.servers.retain(|record| record.id != former.id);
                    further.push(learner.id);
                }
                None => further.push(learner.id),
            }
        }
        further.retain(|id| changed.get(*id).is_some());
        let voters = changed.voters().len();
        let room = VOTERS_MAX.saturating_sub(voters).min(further.len());
        let added = (0..=room).rev().find(|added| (voters + added) % 2 == 1);
        for id in further.into_iter().take(added.unwrap_or_default()) {
            changed.join(id);
        }
        (changed != *self).then_some(changed)
    }

    fn join(&mut self, server: ServerId) {
        if let Some(record) = self.get_mut(server) {
            record.role = ServerRole::Joining;
            record.replaces = None;
        }
    }

    /// Returns the servers after the change of the voters that is in progress, or `None` without
    /// one.
    #[must_use]
    pub fn settled(&self) -> Option<Self> {
        let mut changed = self.clone();
        changed
            .servers
            .retain(|server| server.role != ServerRole::Leaving);
        for server in &mut changed.servers {
            server.role = match server.role {
                ServerRole::Joining => ServerRole::Voter,
                ServerRole::Demoted => ServerRole::Learner,
                role => role,
            };
        }
        self.is_joint().then_some(changed)
    }
}

#[cfg(test)]
mod tests;
