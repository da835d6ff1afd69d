//! The kinds of findings about ZooKeeper's files and nodes, with the losses first.

use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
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
    LostLife,
    Memory,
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
    OnlyHere,
}

impl Kind {
    /// Returns whether the node is not copied, and neither are those below it.
    pub(super) fn leaves_out(self) -> bool {
        self <= Self::EphemeralHere
    }

    /// Returns whether the import needs `--accept-loss`.
    pub(crate) fn is_loss(self) -> bool {
        self <= Self::Memory
    }

    pub(super) fn message(self) -> &'static str {
        match self {
            Self::Unreadable => {
                "ZooKeeper does not permit reading the node: pass --auth with its superuser, or use \
                 --from-snapshot"
            }
            Self::BadPath => "the path is too long, or has characters that the cluster refuses",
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
                "the subtree has ephemeral nodes, so its application can still write to ZooKeeper: \
                 stop it, and wait until its sessions have ended"
            }
            Self::ClosedAncestor => {
                "a new parent of the subtree admits fewer clients than its original, whose access \
                 control list is hidden or unusable: set its list as the superuser if they need it"
            }
            Self::AssumedContainer => {
                "only the cluster has these empty nodes, which are taken for removed containers: \
                 --from-snapshot shows whether they are"
            }
            Self::OnlyHere => "nodes exist only here: pass --delete to delete them",
        }
    }
}
