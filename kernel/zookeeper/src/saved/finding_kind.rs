//! The kinds of findings of a move between ZooKeeper and a cluster, and which of them stop the command.
//!
//! An *import* copies ZooKeeper's nodes into the cluster, whose *gateway* then serves ZooKeeper's clients. An
//! *export* writes the cluster's nodes as ZooKeeper's files, and can *merge* them into existing files. A *finding*
//! is a fact that one of these commands reports to the operator. It is one of three things:
//!
//! - A *loss* means that data or access can be missing after the move. The command refuses it, unless the
//!   operator passes `--accept-loss`.
//! - A *conflict* means that an export would replace something that ZooKeeper has. It needs `--overwrite`.
//! - A *warning* needs no consent.

use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The kind of a finding.
///
/// Reports list findings in the order of these variants: losses, conflicts, and warnings. The order decides
/// nothing else. Scripts pass the names to `--accept-loss` and read them in JSON, so a name never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// ZooKeeper does not let the import read the node, so it is lost.
    Unreadable,
    /// The destination refuses the node's path, so the node is lost.
    BadPath,
    /// The node is too large for the cluster's limits, so it is lost.
    LargeValue,
    /// The node's access control list has more entries than the cluster stores, so the node is lost.
    LargeAcl,
    /// The node has a negative zxid, which the cluster cannot continue from, so the node is lost.
    BadZxid,
    /// A plugin owns this path in the cluster. An import cannot write the node, and an export cannot take the
    /// plugin along.
    Mounted,
    /// A session of the cluster has an ephemeral node at this path, so ZooKeeper's node is lost. The nodes
    /// below it in ZooKeeper are lost with it.
    EphemeralHere,
    /// ZooKeeper hides the password hashes in the node's access control list. The node is copied, but those
    /// users lose their access.
    HiddenAcl,
    /// An entry of the node's access control list has a scheme or an address that the gateway cannot match. Its
    /// clients lose their access.
    UnknownScheme,
    /// A password in the node's access control list has a hash that the gateway cannot compute. Its user loses
    /// access.
    UnknownDigest,
    /// The gateway needs this path for itself, so ZooKeeper's node is lost. The paths below it are reserved
    /// too, so each node there gets a finding of its own.
    ReservedPath,
    /// A setting of ZooKeeper has no equivalent, so clients that depend on it can lose their access.
    LostSetting,
    /// The files of another ZooKeeper server are incomplete, or seem unrelated. Writes that only they have
    /// would be lost.
    DoubtfulServer,
    /// Transaction logs of ZooKeeper are missing or not read, and their writes are lost.
    MissingLogs,
    /// A transaction log ends within a transaction. That is harmless after a crash, but a truncated copy looks
    /// the same, and lacks the later writes.
    CutLog,
    /// Nodes have changed in ZooKeeper while the import ran, and the copy can lack those writes.
    Changed,
    /// The subtree's application seems to be running on the source, and its later writes would be lost.
    StillRunning,
    /// A ZooKeeper server answers, or writes to the files, so its later writes are lost. [`Kind::Running`] is
    /// only a suspicion of that.
    ZookeeperRuns,
    /// The files are behind a running server, or are not those of a majority, so acknowledged writes can be
    /// lost.
    StaleFiles,
    /// The files that an export merges into are older than an earlier import from ZooKeeper, so they lack
    /// writes that ZooKeeper had.
    OldFiles,
    /// The files that an export merges into lack an earlier export of another subtree. Installing the result
    /// would lose that subtree's exported writes.
    MissingExport,
    /// The subtree's import never finished, so its export can lack nodes that ZooKeeper has.
    UnfinishedImport,
    /// ZooKeeper has deleted nodes that an import has copied. They stay in the cluster, so their deletion is
    /// lost.
    DeletedThere,
    /// ZooKeeper cannot store the node as a container or with its time to live. The exported node is permanent,
    /// and never expires.
    BadLife,
    /// ZooKeeper cannot use an entry of the node's access control list, so its clients can lose their access.
    BadAcl,
    /// The exported lists have password hashes of two algorithms. ZooKeeper matches only one, so the other
    /// users lose their access.
    MixedDigests,
    /// The node has expired in the cluster, and a running ZooKeeper does not show its time to live. Its new
    /// copy would never expire.
    LostLife,
    /// The servers have too little memory for all nodes, so they can refuse a part of the import.
    Memory,
    /// ZooKeeper has changed the node since its import. The export would undo that change.
    Newer,
    /// A session of ZooKeeper has an ephemeral node in the subtree that the export replaces, so its client can
    /// still be at work there.
    InUse,
    /// An ephemeral node is not copied. It would end with its session anyway, and its client creates it again.
    /// The sign of a running client is reported as [`Kind::StillRunning`].
    Ephemeral,
    /// A file is damaged or missing, but other files have the same writes.
    ReplacedFile,
    /// The files of a ZooKeeper server are not used, but they have no acknowledged write that the used ones
    /// lack.
    OtherServers,
    /// ZooKeeper's process id file exists. A crash also leaves that file, so it does not prove that writes are
    /// missing.
    Running,
    /// A setting of ZooKeeper is not copied, but the operator can configure an equivalent, or needs none.
    Setting,
    /// A password has a hash other than SHA-1. The gateway supports it, so the password keeps working.
    OtherDigest,
    /// An access control list names a SASL user. The entry is copied, and works once the servers have that
    /// user.
    Sasl,
    /// A node describes one of ZooKeeper's quotas. It is copied, but the cluster does not enforce the quota.
    Quota,
    /// The value of `/zookeeper/config` is not copied. It describes the former ensemble, and is no data of an
    /// application.
    Reserved,
    /// A running ZooKeeper does not show which nodes are containers or have a time to live, so all copies are
    /// permanent. Their data is complete, and every import from a running ZooKeeper has this finding.
    HiddenLife,
    /// Only the cluster has an empty node, which can be a container that ZooKeeper has removed. It has no value
    /// that could be lost.
    AssumedContainer,
    /// The import creates a parent of the subtree that admits fewer clients than its original. The subtree
    /// itself is complete.
    ClosedAncestor,
    /// A parent of the subtree already exists, and can admit more clients than its original. The subtree itself
    /// is complete.
    OpenAncestor,
    /// The node's value is larger than clients may write by default. It is copied, and a setting lifts that
    /// limit.
    LargeRequest,
    /// Only the cluster has this node, and the import keeps it.
    OnlyHere,
    /// The export leaves out a node of ZooKeeper, because the cluster no longer has it. ZooKeeper has not
    /// changed it, or it would be [`Kind::Newer`].
    Removed,
    /// The export goes to another path than the import came from, so ZooKeeper also keeps the outdated
    /// original.
    OtherPath,
    /// The import has recorded no hash of the subtree, so the export can miss ZooKeeper's changes of access
    /// control lists. It has found no such change.
    Unhashed,
    /// The command has no address at which to ask whether ZooKeeper runs. Nothing shows that it does.
    Unasked,
}

/// The consequence of a finding for the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Severity {
    /// A loss of the whole node, and of all nodes below it, which cannot exist without their parent.
    LeftOut,
    /// Any other loss.
    Loss,
    Conflict,
    Warning,
}

/// Parses a name that the operator has passed to `--accept-loss`.
impl FromStr for Kind {
    type Err = serde_json::Error;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        serde_json::from_value(name.into())
    }
}

impl Kind {
    /// Decides what a finding of this kind means for the command. The documentation of each variant gives the
    /// reason. No arm is a default, so that a new kind cannot lose data without a decision here.
    fn severity(self) -> Severity {
        match self {
            Self::Unreadable
            | Self::BadPath
            | Self::LargeValue
            | Self::LargeAcl
            | Self::BadZxid
            | Self::Mounted
            | Self::EphemeralHere => Severity::LeftOut,
            Self::HiddenAcl
            | Self::UnknownScheme
            | Self::UnknownDigest
            | Self::ReservedPath
            | Self::LostSetting
            | Self::DoubtfulServer
            | Self::MissingLogs
            | Self::CutLog
            | Self::Changed
            | Self::StillRunning
            | Self::ZookeeperRuns
            | Self::StaleFiles
            | Self::OldFiles
            | Self::MissingExport
            | Self::UnfinishedImport
            | Self::DeletedThere
            | Self::BadLife
            | Self::BadAcl
            | Self::MixedDigests
            | Self::LostLife
            | Self::Memory => Severity::Loss,
            Self::Newer | Self::InUse => Severity::Conflict,
            Self::Ephemeral
            | Self::ReplacedFile
            | Self::OtherServers
            | Self::Running
            | Self::Setting
            | Self::OtherDigest
            | Self::Sasl
            | Self::Quota
            | Self::Reserved
            | Self::HiddenLife
            | Self::AssumedContainer
            | Self::ClosedAncestor
            | Self::OpenAncestor
            | Self::LargeRequest
            | Self::OnlyHere
            | Self::Removed
            | Self::OtherPath
            | Self::Unhashed
            | Self::Unasked => Severity::Warning,
        }
    }

    /// Returns whether the finding is a loss that keeps its node, and all nodes below it, out of the copy.
    pub fn leaves_out(self) -> bool {
        self.severity() == Severity::LeftOut
    }

    /// Returns whether the finding is a loss, so that the command needs `--accept-loss`.
    pub fn is_loss(self) -> bool {
        match self.severity() {
            Severity::LeftOut | Severity::Loss => true,
            Severity::Conflict | Severity::Warning => false,
        }
    }

    /// Returns whether the finding is a conflict, so that an export needs `--overwrite`. `--accept-loss` does not
    /// cover it.
    pub fn is_conflict(self) -> bool {
        self.severity() == Severity::Conflict
    }

    /// Returns the name in JSON and for `--accept-loss`, such as `cut-log`.
    pub fn name(self) -> String {
        // Serde derives the names, so they are those that `from_str` accepts. Each variant is a string.
        let name = serde_json::to_value(self).unwrap_or_default();
        name.as_str().unwrap_or_default().to_owned()
    }

    /// Returns the text that a report shows for this kind: the finding, and after a colon what to do about it.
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all kinds, in the order of reports. Serde's error for an unknown name lists their names, so a new
    /// kind cannot be missing.
    fn all() -> Vec<Kind> {
        let error = "?".parse::<Kind>().unwrap_err().to_string();
        let names = error.split('`').filter_map(|name| name.parse().ok());
        let mut kinds = Vec::from_iter(names);
        kinds.sort();
        kinds
    }

    fn names(is_wanted: impl Fn(Kind) -> bool) -> String {
        let wanted = all().into_iter().filter(|kind| is_wanted(*kind));
        Vec::from_iter(wanted.map(Kind::name)).join(" ")
    }

    #[test]
    fn each_kind_of_finding_keeps_its_name_and_its_severity() {
        assert_eq!(
            names(Kind::is_loss),
            "unreadable bad-path large-value large-acl bad-zxid mounted ephemeral-here hidden-acl \
             unknown-scheme unknown-digest reserved-path lost-setting doubtful-server \
             missing-logs cut-log changed still-running zookeeper-runs stale-files old-files \
             missing-export unfinished-import deleted-there bad-life bad-acl mixed-digests \
             lost-life memory"
        );
        assert_eq!(
            names(Kind::leaves_out),
            "unreadable bad-path large-value large-acl bad-zxid mounted ephemeral-here"
        );
        assert_eq!(names(Kind::is_conflict), "newer in-use");
        assert_eq!(
            names(|kind| !kind.is_loss() && !kind.is_conflict()),
            "ephemeral replaced-file other-servers running setting other-digest sasl quota \
             reserved hidden-life assumed-container closed-ancestor open-ancestor large-request \
             only-here removed other-path unhashed unasked"
        );
    }

    #[test]
    fn each_kind_of_finding_is_listed_before_the_less_severe_ones() {
        assert!(all().is_sorted_by_key(|kind| kind.severity() as u8));
    }
}
