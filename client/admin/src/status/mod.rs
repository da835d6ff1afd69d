//! The status of a cluster's servers.

mod advice;
mod checks;
mod classes;
mod headline;
mod state;
mod stop;
mod upgrade;
mod wait;

use std::collections::BTreeMap;

#[cfg(feature = "_schemas")]
use folkmoot_client::schemas;
use folkmoot_client::{
    ChangeError, ClusterId, DetectorStatus, Digest, EndpointReport, ListedServer, LogIndex,
    PeerStatus, Problem, ServerHealth, ServerId, ServerStatus, Term, Zxid, cluster_report,
};
pub use folkmoot_proto::servers::{ConsensusRole, Reported, ServerRole};
use serde::{Deserialize, Serialize};

pub use self::advice::{Advice, Topic};
pub use self::checks::Check;
pub use self::classes::ProblemClass;
pub use self::headline::{Assessment, Headline, Verdict};
pub use self::stop::{Standing, Stop};
pub use self::upgrade::PlannedRestart;
pub use self::wait::{Observation, SETTLE};
use crate::{Admin, Code, Failure};

/// The answers of all servers of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct ClusterStatus {
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::ByHand"))]
    pub endpoints: Vec<Endpoint>,
    /// The endpoints that were asked, but whose servers have left the cluster.
    pub former: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Endpoint {
    pub endpoint: String,
    #[serde(flatten)]
    pub answer: Answer,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Answer {
    Server(Box<Server>),
    Unreachable { error: String },
}

/// The report of one server. [`ServerStatus`] describes its fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
pub struct Server {
    #[cfg_attr(feature = "_schemas", schemars(with = "String"))]
    pub cluster: ClusterId,
    #[cfg_attr(feature = "_schemas", schemars(with = "u64"))]
    pub server: ServerId,
    /// `leader`, `follower`, `candidate` or `recovering`.
    #[cfg_attr(feature = "_schemas", schemars(with = "String"))]
    pub role: Reported<ConsensusRole>,
    #[cfg_attr(feature = "_schemas", schemars(with = "u64"))]
    pub term: Term,
    #[cfg_attr(feature = "_schemas", schemars(with = "Option<u64>"))]
    pub leader: Option<ServerId>,
    #[cfg_attr(feature = "_schemas", schemars(with = "u64"))]
    pub last_index: LogIndex,
    #[cfg_attr(feature = "_schemas", schemars(with = "u64"))]
    pub commit_index: LogIndex,
    #[cfg_attr(feature = "_schemas", schemars(with = "u64"))]
    pub applied_index: LogIndex,
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Large"))]
    pub applied_zxid: Zxid,
    /// In hexadecimal digits, because such a number is not exact in JSON.
    pub state_hash: String,
    /// Of the whole cluster.
    pub sessions: u64,
    pub nodes: u64,
    /// Of this server.
    pub watches: u64,
    pub disk_full: bool,
    #[cfg_attr(feature = "_schemas", schemars(with = "Vec<u64>"))]
    pub voters: Vec<ServerId>,
    /// All servers of the cluster. Version 1 of the protocol reports none, and cannot change them.
    pub servers: Vec<Listed>,
    /// Only the leader reports it.
    pub failures_survived: Option<u32>,
    /// The age of its last backup.
    pub last_backup_ms: Option<u64>,
    /// Only the leader reports them.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::ByHand"))]
    pub peers: Vec<Peer>,
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::ByHand"))]
    pub detectors: Vec<DetectorStatus>,
    /// Without the commit.
    pub version: String,
    /// The commit from which the program was built. `None` if the server reports none.
    pub commit: Option<String>,
    /// The hash of its key. `None` if the server reports none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "_schemas", schemars(skip))]
    pub key: Option<Digest>,
    /// The hashes of the keys of the authorities in its chain.
    #[serde(skip)]
    pub issuers: Vec<Digest>,
    /// `None` from a release that reports no health.
    #[serde(flatten)]
    #[cfg_attr(feature = "_schemas", schemars(skip))]
    pub health: Option<ServerHealth>,
    /// The conditions that become problems unless they pass soon.
    #[serde(default)]
    #[cfg_attr(feature = "_schemas", schemars(with = "Vec<schemas::ServerProblem>"))]
    pub pending: Vec<Problem>,
    /// The class of each code in `problems` and `pending`: `stop`, `operator` or `team`.
    #[serde(default)]
    #[cfg_attr(feature = "_schemas", schemars(with = "BTreeMap<String, String>"))]
    pub classes: BTreeMap<String, ProblemClass>,
    /// The deprecated names of `server` and `servers`.
    #[cfg_attr(feature = "_schemas", schemars(skip))]
    member: ServerId,
    #[cfg_attr(feature = "_schemas", schemars(skip))]
    members: Vec<Listed>,
}

/// An entry in the list of a cluster's servers. [`ListedServer`] describes its fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Listed {
    #[cfg_attr(feature = "_schemas", schemars(with = "u64"))]
    pub server: ServerId,
    /// `voter`, `learner`, `observer`, `joining`, `leaving` or `demoted`.
    #[cfg_attr(feature = "_schemas", schemars(with = "String"))]
    pub role: Reported<ServerRole>,
    pub peer_address: String,
    pub client_address: String,
    #[cfg_attr(feature = "_schemas", schemars(with = "Option<u64>"))]
    pub replaces: Option<ServerId>,
    /// The hash of its last key, if the reporting server has been connected to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "_schemas", schemars(skip))]
    pub key: Option<Digest>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    #[serde(flatten)]
    pub status: PeerStatus,
    /// The deprecated name of `server`.
    member: ServerId,
}

/// The releases that the servers of a cluster run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Versions {
    pub versions: BTreeMap<ServerId, String>,
}

impl Admin<'_> {
    /// Asks all servers for their status. Works without a leader.
    pub async fn status(&self) -> Result<ClusterStatus, Failure> {
        let reports = cluster_report(self.config.clone()).await?;
        check_admitted(&reports)?;
        Ok(reports.into())
    }
}

/// Fails if a server has refused the identity, and no other one has answered.
pub(crate) fn check_admitted(reports: &[EndpointReport]) -> Result<(), ChangeError> {
    let errors = reports
        .iter()
        .map(|report| report.endpoint.status.as_ref().err());
    let mut errors = errors.collect::<Option<Vec<_>>>().into_iter().flatten();
    let denial = errors.find(|error| error.denial().is_some());
    denial.map_or(Ok(()), |denial| Err(denial.clone().into()))
}

impl ClusterStatus {
    /// Returns the size of the state, and the size that a majority of the voters has room for. If that
    /// is unknown, or servers cannot stop by themselves, it returns the room of the smallest one.
    pub fn room(&self) -> Option<(u64, u64)> {
        let size = self.healths().map(|(_, health)| health.state_bytes).max()?;
        let least = self.healths().map(|(_, own)| own.state_bytes_max).min()?;
        let voters = self.leader().map_or(&[][..], |leader| &leader.voters);
        // A server that still receives the state has a lower level. The leader does not count on it either.
        let of_voters = self
            .healths()
            .filter(|(own, health)| voters.contains(&own.server) && health.feature_level >= 3);
        let mut rooms = Vec::from_iter(of_voters.map(|(_, own)| own.state_bytes_max));
        rooms.sort_unstable_by(|one, other| other.cmp(one));
        let of_majority = rooms.get(voters.len() / 2);
        Some((size, of_majority.copied().unwrap_or(least)))
    }

    /// Returns the servers that have answered.
    pub fn servers(&self) -> impl Iterator<Item = &Server> {
        self.endpoints.iter().filter_map(Endpoint::server)
    }

    pub fn leader(&self) -> Option<&Server> {
        let leaders = self
            .servers()
            .filter(|server| server.role == ConsensusRole::Leader);
        // A deposed leader may not have noticed it yet.
        leaders.max_by_key(|leader| leader.term)
    }

    /// Returns the hash of each server's key: as it reports it, or else as another server has last seen it.
    pub fn keys(&self) -> BTreeMap<ServerId, Digest> {
        let listed = self
            .servers()
            .chain(self.leader())
            .flat_map(|own| &own.servers);
        let seen = listed.filter_map(|listed| Some((listed.server, listed.key?)));
        let reported = self
            .servers()
            .filter_map(|own| Some((own.server, own.key?)));
        seen.chain(reported).collect()
    }

    /// Returns the hash of the key of the server at an endpoint, even if it has not answered.
    pub fn key_at(&self, asked: &Endpoint) -> Option<Digest> {
        let listed = self
            .listed()
            .iter()
            .find(|listed| listed.client_address == asked.endpoint);
        let server = asked.server().map(|own| own.server);
        self.keys()
            .remove(&server.or(listed.map(|listed| listed.server))?)
    }

    /// Returns the answer of one server.
    fn answer_of(&self, server: ServerId) -> Option<&Server> {
        self.servers().find(|answer| answer.server == server)
    }

    /// Returns all servers as the leader lists them, or else the server with the longest log.
    fn listed(&self) -> &[Listed] {
        let lister = self.leader().or_else(|| self.longest());
        lister.map_or(&[], |server| &server.servers)
    }

    /// Checks that a further server may stop. Each has to apply the `expected` entry, which was
    /// committed before: only then is it known to store new entries.
    fn check_spare_server(&self, leader: &Server, expected: LogIndex) -> Result<Versions, Failure> {
        let (mut obstacles, mut versions) = (Vec::new(), BTreeMap::new());
        for Endpoint { endpoint, answer } in &self.endpoints {
            let obstacle = match answer {
                Answer::Unreachable { error } => error.clone(),
                Answer::Server(server) if server.disk_full => "the disk is full".to_owned(),
                Answer::Server(server) if server.role == ConsensusRole::Recovering => {
                    "it does not vote yet".to_owned()
                }
                Answer::Server(server) if server.applied_index < expected => {
                    format!(
                        "it is {} entries behind",
                        expected.0 - server.applied_index.0
                    )
                }
                Answer::Server(server) => {
                    versions.insert(server.server, server.version.clone());
                    continue;
                }
            };
            obstacles.push(format!("{endpoint}: {obstacle}"));
        }
        if leader.voters.len() < 3 {
            let text = "the cluster has fewer than three voters, and needs each of them";
            obstacles.push(text.to_owned());
        }
        // The standings would repeat the obstacles above for each server.
        if obstacles.is_empty() {
            for Standing { server, stop, .. } in self.standings(expected) {
                let reasons = stop.reasons.join("; ");
                obstacles
                    .extend((!stop.safe).then(|| format!("server {server} must stay: {reasons}")));
            }
        }
        let refusal = Code::NotReady.because("do not stop a server now:");
        match obstacles.is_empty() {
            true => Ok(Versions { versions }),
            false => Err(refusal.and_all(obstacles)),
        }
    }
}

impl From<Vec<EndpointReport>> for ClusterStatus {
    fn from(reports: Vec<EndpointReport>) -> Self {
        let mut status = Self::default();
        for EndpointReport {
            endpoint, health, ..
        } in reports
        {
            let answer = match endpoint.status.map_err(|error| error.to_string()) {
                Ok(status) => Answer::Server(Box::new(Server::new(status, health))),
                Err(error) => Answer::Unreachable { error },
            };
            let endpoint = endpoint.endpoint;
            status.endpoints.push(Endpoint { endpoint, answer });
        }
        let listed = status.leader().map(|leader| leader.servers.clone());
        if let Some(listed) = listed.filter(|listed| !listed.is_empty()) {
            let former = status.endpoints.extract_if(.., |asked| {
                let is_listed = listed
                    .iter()
                    .any(|server| server.client_address == asked.endpoint);
                asked.server().is_none() && !is_listed
            });
            status.former = former.map(|asked| asked.endpoint).collect();
        }
        status
    }
}

impl Endpoint {
    pub fn server(&self) -> Option<&Server> {
        match &self.answer {
            Answer::Server(server) => Some(server),
            Answer::Unreachable { .. } => None,
        }
    }
}

impl Server {
    fn new(status: ServerStatus, mut health: Option<ServerHealth>) -> Self {
        let pending = health.iter_mut();
        let pending =
            pending.flat_map(|of| of.problems.extract_if(.., |problem| problem.count == 0));
        let pending: Vec<_> = pending.collect();
        let problems = health.iter().flat_map(|of| &of.problems).chain(&pending);
        let classify = |it: &Problem| (it.code.clone(), ProblemClass::from_problem(it));
        let classes = problems.map(classify).collect();
        let (mut keys, mut issuers) = (BTreeMap::new(), Vec::new());
        for (server, key) in health.iter_mut().flat_map(|of| of.keys.drain(..)) {
            if *keys.entry(server).or_insert(key) != key {
                issuers.push(key);
            }
        }
        let listed = |listed: ListedServer| Listed {
            key: keys.get(&listed.server).copied(),
            server: listed.server,
            role: listed.role.as_str().into(),
            peer_address: listed.peer_address,
            client_address: listed.client_address,
            replaces: listed.replaces,
        };
        let peer = |status: PeerStatus| Peer {
            member: status.server,
            status,
        };
        let role = status.consensus_role();
        let (version, commit) = split_version(&status.version);
        let servers: Vec<_> = status.members.into_iter().flatten().map(listed).collect();
        Self {
            cluster: status.cluster,
            server: status.server,
            role,
            term: status.term,
            leader: status.leader,
            last_index: status.last_index,
            commit_index: status.commit_index,
            applied_index: status.applied_index,
            applied_zxid: status.applied_zxid,
            state_hash: format!("{:016x}", status.state_hash),
            sessions: status.sessions,
            nodes: status.nodes,
            watches: status.watches,
            disk_full: status.disk_full,
            voters: status.voters,
            failures_survived: status.failures_survived,
            last_backup_ms: status.last_backup_ms,
            peers: status.peers.into_iter().map(peer).collect(),
            detectors: status.detectors,
            version,
            commit,
            key: keys.get(&status.server).copied(),
            issuers,
            health,
            pending,
            classes,
            member: status.server,
            members: servers.clone(),
            servers,
        }
    }

    /// Returns the entry of a server in this server's list.
    pub fn listed(&self, server: ServerId) -> Option<&Listed> {
        self.servers.iter().find(|listed| listed.server == server)
    }
}

/// Splits the version that a server reports into the release and the commit.
fn split_version(reported: &str) -> (String, Option<String>) {
    match reported.split_once('+') {
        Some((version, commit)) => (version.to_owned(), Some(commit.to_owned())),
        None => (reported.to_owned(), None),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::{from_value, json, to_value};

    use super::*;

    /// Returns the status of server 1, which leads servers with these roles. All are up to date.
    pub(crate) fn leader_of(roles: &[&str]) -> Server {
        let servers = (1..).zip(roles).map(|(id, role)| {
            json!({ "server": id, "role": role, "peer_address": "", "client_address": "" })
        });
        let servers: Vec<_> = servers.collect();
        let voters = (1..)
            .zip(roles)
            .filter(|(_, role)| ["voter", "joining"].contains(role));
        let peers = (2..=roles.len()).map(
            |id| json!({ "server": id, "member": id, "match_index": 10, "last_contact_ms": 0 }),
        );
        let leader = json!({
            "cluster": ClusterId([1; 16]), "server": 1, "member": 1, "role": "leader", "term": 1,
            "last_index": 10, "commit_index": 10, "applied_index": 10, "applied_zxid": 10,
            "state_hash": "0", "sessions": 0, "nodes": 0, "watches": 0, "disk_full": false,
            "voters": voters.map(|(id, _)| id).collect::<Vec<u64>>(), "failures_survived": 1,
            "servers": servers, "members": servers, "peers": peers.collect::<Vec<_>>(),
            "detectors": [], "version": "",
        });
        from_value(leader).unwrap()
    }

    #[test]
    fn json_keeps_health_errors_and_roles_of_later_releases() {
        let mut leader = leader_of(&["voter", "witness"]);
        assert_eq!(leader.servers[1].role.to_string(), "witness");
        leader.health = Some(ServerHealth::default());
        let error = "no answer".to_owned();
        for answer in [Answer::Server(leader.into()), Answer::Unreachable { error }] {
            let endpoint = "host:1".to_owned();
            let endpoint = Endpoint { endpoint, answer };
            let document = to_value(&endpoint).unwrap();
            assert_eq!(from_value::<Endpoint>(document).unwrap(), endpoint);
        }
    }
}
