//! The kinds of findings of both directions: first the losses, then the conflicts, then the warnings.

use std::str::FromStr;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    Unreadable,
    BadPath,
    LargeValue,
    LargeAcl,
    BadZxid,
    Mounted,
    EphemeralHere,
    HiddenAcl,
    UnknownScheme,
    UnknownDigest,
    ReservedPath,
    LostSetting,
    DoubtfulServer,
    MissingLogs,
    CutLog,
    Changed,
    StillRunning,
    ZookeeperRuns,
    StaleFiles,
    OldFiles,
    MissingExport,
    UnfinishedImport,
    DeletedThere,
    BadLife,
    BadAcl,
    MixedDigests,
    LostLife,
    Memory,
    Newer,
    InUse,
    Ephemeral,
    ReplacedFile,
    OtherServers,
    Running,
    Setting,
    OtherDigest,
    Sasl,
    Quota,
    Reserved,
    HiddenLife,
    AssumedContainer,
    ClosedAncestor,
    OpenAncestor,
    LargeRequest,
    OnlyHere,
    Removed,
    OtherPath,
    Unhashed,
    Unasked,
}

impl FromStr for Kind {
    type Err = serde_json::Error;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        serde_json::from_value(name.into())
    }
}

impl Kind {
    /// Returns whether the node is not copied, and neither are those below it.
    pub fn leaves_out(self) -> bool {
        self <= Self::EphemeralHere
    }

    /// Returns whether the command needs `--accept-loss`.
    pub fn is_loss(self) -> bool {
        self <= Self::Memory
    }

    /// Returns whether an export needs `--overwrite`.
    pub fn is_conflict(self) -> bool {
        matches!(self, Self::Newer | Self::InUse)
    }

    /// Returns the name in JSON, and for `--accept-loss`.
    pub fn name(self) -> String {
        let name = serde_json::to_value(self).unwrap_or_default();
        name.as_str().unwrap_or_default().to_owned()
    }

    pub fn message(self) -> &'static str {
        match self {
            Self::Unreadable => {
                "ZooKeeper does not permit reading the node: pass --auth with its superuser, or use \
                 --from-snapshot"
            }
            Self::BadPath => "the path is too long, or has characters that the other side refuses",
            Self::LargeValue => {
                "the node exceeds the cluster's value_bytes_max or txn_bytes_max: see `folkmoot \
                 cluster raise-limit`"
            }
            Self::LargeAcl => "the access control list has too many entries",
            Self::BadZxid => "the node has a negative zxid",
            Self::Mounted => "a plugin is mounted here: remove the mount",
            Self::EphemeralHere => "the cluster has an ephemeral node here: stop its client",
            Self::HiddenAcl => {
                "ZooKeeper hides the hashes in the access control list, so that its users would lose \
                 access: pass --auth with its superuser, or use --from-snapshot"
            }
            Self::UnknownScheme => {
                "no client can match an entry of the access control list: use the schemes world, \
                 digest, ip, x509 and sasl"
            }
            Self::UnknownDigest => {
                "no password can match a hash in the access control list: use SHA-1, SHA-256, \
                 SHA3-256, SHA-384 or SHA-512"
            }
            Self::ReservedPath => "the gateway needs this path, so the node is not copied: move it",
            Self::LostSetting => "settings of ZooKeeper have no equivalent",
            Self::DoubtfulServer => {
                "another server can have later changes than the chosen one: complete its files, or \
                 leave it out if the others are a majority"
            }
            Self::OtherServers => "the files of some servers are not used",
            Self::Running => "ZooKeeper seems to be running: its later changes are not copied",
            Self::Setting => "settings of ZooKeeper are not copied: check each server.toml",
            Self::OtherDigest => {
                "passwords have another hash than SHA-1, and keep working: for a way back, set \
                 digest_algorithm to ZooKeeper's digestAlg"
            }
            Self::MissingLogs => "transaction logs are missing, and with them the last changes",
            Self::CutLog => "a log ends within a transaction, so later changes can be missing",
            Self::ReplacedFile => "other files are read in place of a damaged or missing one",
            Self::Memory => "the servers have too little memory for all nodes: give them more",
            Self::Ephemeral => "ephemeral nodes are not copied: their clients create them again",
            Self::Sasl => {
                "access control lists name sasl users: configure these users on all servers \
                 (DIGEST-MD5 only, not Kerberos)"
            }
            Self::Quota => "quotas are copied, but not enforced",
            Self::Reserved => "the content of the gateway's own nodes is not copied",
            Self::HiddenLife => {
                "a running ZooKeeper does not show which nodes are containers or have a time to \
                 live, so their copies are permanent: --from-snapshot keeps them"
            }
            Self::Changed => {
                "nodes have changed in ZooKeeper while the command ran: stop their clients, and \
                 repeat the command"
            }
            Self::LostLife => {
                "the node has expired here, and a running ZooKeeper does not show its time to live, \
                 so that it would become permanent: use --from-snapshot"
            }
            Self::StillRunning => {
                "the subtree has ephemeral nodes, recent changes or writes of open sessions, so its \
                 application can still write: stop it, and wait until its sessions have ended"
            }
            Self::ClosedAncestor => {
                "a new parent of the subtree admits fewer clients than its original, whose access \
                 control list is hidden or unusable: set its list as the superuser if they need it"
            }
            Self::AssumedContainer => {
                "only the cluster has these empty nodes, which are taken for removed containers: \
                 --from-snapshot shows whether they are"
            }
            Self::ZookeeperRuns => {
                "ZooKeeper is running, so its later writes are lost: stop all its servers"
            }
            Self::StaleFiles => {
                "the files can lack acknowledged writes: pass those of a majority, or the zoo.cfg \
                 of the running leader"
            }
            Self::OldFiles => {
                "the files of --merge are older than the import of these subtrees: pass those of \
                 a majority"
            }
            Self::UnfinishedImport => {
                "the import of these subtrees has not finished, so nodes can be missing: finish \
                 it, or keep ZooKeeper's own data"
            }
            Self::DeletedThere => "ZooKeeper has deleted these copied nodes: pass --delete",
            Self::BadLife => {
                "ZooKeeper cannot have this container or time to live, so the node becomes \
                 permanent"
            }
            Self::BadAcl => {
                "clients can lose access: the list has an IPv6 address, or a character beyond \
                 U+FFFF"
            }
            Self::MixedDigests => {
                "ZooKeeper matches passwords with one algorithm, and these lists use a second one"
            }
            Self::Newer => {
                "ZooKeeper has a state of these nodes or their children that no import has \
                 recorded"
            }
            Self::InUse => {
                "sessions of ZooKeeper have ephemeral nodes here: check that their clients have \
                 stopped"
            }
            Self::OpenAncestor => {
                "an existing parent of the subtree keeps its access control list, which can admit \
                 more clients than that of its original: set the list"
            }
            Self::LargeRequest => {
                "clients cannot write such large values by default: raise request_bytes_max in \
                 [zookeeper]"
            }
            Self::Removed => {
                "these nodes of ZooKeeper are left out, because the cluster does not have them"
            }
            Self::OtherPath => {
                "ZooKeeper keeps the old original at this path: to replace it, export again with \
                 --to"
            }
            Self::Unhashed => {
                "an import below feature level 4 records no hash, so the way back can miss \
                 ZooKeeper's changes of access control lists"
            }
            Self::MissingExport => {
                "the files of --merge lack the export of these closed subtrees: pass that export to \
                 --merge, unless they have moved to another ensemble"
            }
            Self::Unasked => {
                "the command could not ask whether ZooKeeper runs: check that all its servers are \
                 stopped, or also pass its zoo.cfg"
            }
            Self::OnlyHere => "nodes exist only here: pass --delete to delete them",
        }
    }
}
