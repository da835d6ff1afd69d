//! The status that a server reports on the control stream.

use crate::servers::{ConsensusRole, Reported};
use crate::{ClusterId, Digest, LogIndex, MountId, ServerId, Term, Zxid};

/// The state of one server, and of the cluster from that server's point of view.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct ServerStatus {
    pub cluster: ClusterId,
    pub server: ServerId,
    /// `leader`, `follower`, `candidate`, or `recovering` while the server cannot vote yet (rules
    /// R21, R23).
    pub role: String,
    pub term: Term,
    /// The current leader from this server's point of view.
    pub leader: Option<ServerId>,
    pub last_index: LogIndex,
    pub commit_index: LogIndex,
    pub applied_index: LogIndex,
    pub applied_zxid: Zxid,
    /// The hash of the whole state at `applied_zxid` (rule R27).
    pub state_hash: u64,
    /// The open sessions of the whole cluster.
    pub sessions: u64,
    pub nodes: u64,
    /// The watches that this server serves.
    pub watches: u64,
    /// Whether the disk is too full to accept writes of clients.
    pub disk_full: bool,
    pub voters: Vec<ServerId>,
    /// The replication state of the other servers; empty unless this server leads.
    pub peers: Vec<PeerStatus>,
    /// The state of the configured failure detectors; empty unless this server leads.
    pub detectors: Vec<DetectorStatus>,
    /// The use of each plugin that was called since this server was elected; `None` unless it
    /// leads.
    pub plugins: Option<Vec<PluginUsage>>,
    /// The version of the server's software, as `0.1.0` or with its commit as `0.1.1+1a2b3c4d`.
    pub version: String,
    /// All servers of the cluster, as far as this server knows them; `None` from a server that uses
    /// version 1.
    pub members: Option<Vec<ListedServer>>,
    /// How many further servers can fail before writes stop; `None` unless this server leads.
    pub failures_survived: Option<u32>,
    /// Milliseconds since the server's last regular backup; `None` if it has made none.
    pub last_backup_ms: Option<u64>,
}

impl ServerStatus {
    /// Returns [`role`](Self::role) as a value.
    #[must_use]
    pub fn consensus_role(&self) -> Reported<ConsensusRole> {
        self.role.as_str().into()
    }
}

/// A server of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct ListedServer {
    pub server: ServerId,
    /// The name of its [`ServerRole`](crate::servers::ServerRole).
    pub role: String,
    pub peer_address: String,
    pub client_address: String,
    /// The voter whose place it takes once it has caught up.
    pub replaces: Option<ServerId>,
}

/// The calls of a plugin since the leader's election, and what they have used.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    serde::Serialize,
)]
pub struct PluginUsage {
    #[serde(skip)]
    pub plugin: CalledPlugin,
    /// Calls for clients, or questions to a policy, without those that were refused because the
    /// mount is throttled.
    pub calls: u64,
    /// Delivered events. An event whose handler fails is delivered again.
    pub events: u64,
    /// Calls that the plugin rejected.
    pub rejections: u64,
    /// Calls and events that ended with a plugin fault.
    pub faults: u64,
    /// About the number of executed instructions; 0 for policies, whose instructions are not
    /// counted.
    pub fuel: u64,
    /// The execution time in nanoseconds. For a policy, the time from the question to the answer.
    pub nanos: u64,
    /// Whether calls are refused now (rule R7).
    pub throttled: bool,
}

/// A plugin that the leader calls.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub enum CalledPlugin {
    /// The recipe of a mount, which is the node `/folkmoot/mounts/ID`.
    Mount(MountId),
    /// A policy.
    Policy(Digest),
}

/// The state of a configured failure detector.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    serde::Serialize,
    serde::Deserialize,
)]
pub struct DetectorStatus {
    /// The group that it serves; empty for the default detector.
    pub group: String,
    /// Milliseconds since its last answer in this term. The leader calls a detector only while a
    /// session has been silent for a quarter of its timeout.
    pub answered_ms: Option<u64>,
    /// Consecutive faults. Until the next answer, sessions expire after their plain timeouts.
    pub faults: u32,
    /// The last of these faults; empty if there are none.
    pub problem: String,
}

/// The replication state of another server, as recorded by the leader.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    serde::Serialize,
    serde::Deserialize,
)]
pub struct PeerStatus {
    pub server: ServerId,
    /// The last entry that the server has acknowledged as durable.
    pub match_index: LogIndex,
    /// Milliseconds since its last answer; `None` if it has not answered in this term.
    pub last_contact_ms: Option<u64>,
    /// The last entry that the server has applied to its state. It stays behind `match_index` if
    /// execution is slow there. `None` if the server has not reported it in this term.
    pub applied_index: Option<LogIndex>,
    /// The version of the protocol on the connection to the server; `None` without a connection.
    pub protocol: Option<u32>,
}
