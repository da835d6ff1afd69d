//! The report on everything that a copy cannot keep.

use std::collections::BTreeMap;

use serde::Serialize;

use super::tree::{Last, shown};
use crate::args::Format;
use crate::failure::{Code, Failure, report_json};
use crate::ui::{Output, note};

/// The number of paths in a warning for people. JSON has all of them.
const EXAMPLES: usize = 5;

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
                "the node exceeds the cluster's value_bytes_max or txn_bytes_max: create a cluster \
                 with higher limits"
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

/// The affected paths for each kind. Some kinds concern the whole tree, and have none. The second
/// field has the details of those that concern files.
#[derive(Debug, Default)]
pub(super) struct Findings(BTreeMap<Kind, Vec<String>>, Vec<(Kind, String)>);

#[derive(Serialize)]
pub(super) struct Finding<'a> {
    pub(super) kind: Kind,
    /// Whether it needs `--accept-loss`.
    loss: bool,
    message: &'static str,
    /// As ZooKeeper's clients see them.
    pub(super) paths: &'a [String],
    #[serde(skip_serializing_if = "Vec::is_empty")]
    details: Vec<&'a str>,
}

#[derive(Serialize)]
struct Refused<'a> {
    #[serde(flatten)]
    failure: &'a Failure,
    #[serde(flatten)]
    last: &'a Last,
    findings: Vec<Finding<'a>>,
}

impl Findings {
    pub(super) fn add(&mut self, kind: Kind, path: &str) {
        self.0.entry(kind).or_default().push(shown(path).to_owned());
    }

    pub(super) fn add_for_all(&mut self, kind: Kind) {
        self.0.entry(kind).or_default();
    }

    pub(super) fn add_detail(&mut self, kind: Kind, text: String) {
        self.add_for_all(kind);
        self.1.push((kind, text));
    }

    fn details(&self, kind: Kind) -> impl Iterator<Item = &str> {
        let of_kind = self.1.iter().filter(move |detail| detail.0 == kind);
        of_kind.map(|detail| detail.1.as_str())
    }

    pub(super) fn count(&self, kind: Kind) -> usize {
        self.0.get(&kind).map_or(0, Vec::len)
    }

    pub(super) fn list(&self) -> Vec<Finding<'_>> {
        let finding = |(&kind, paths)| Finding {
            kind,
            loss: Kind::is_loss(kind),
            message: Kind::message(kind),
            paths: Vec::as_slice(paths),
            details: self.details(kind).collect(),
        };
        self.0.iter().map(finding).collect()
    }

    /// Fails with the whole report if something would be lost.
    pub(super) fn refuse_loss(&self, last: &Last, out: Output) -> Result<(), Failure> {
        if !self.0.keys().any(|kind| kind.is_loss()) {
            return Ok(());
        }
        let text = "the import cannot keep everything, and has not copied these changes: remove the \
                    causes, or pass --accept-loss to copy the rest";
        Err(self.refusal(Code::ImportLoses.because(text), last, out))
    }

    /// Adds the report to a failure. As JSON, it has further keys, and is printed here.
    pub(super) fn refusal(&self, failure: Failure, last: &Last, out: Output) -> Failure {
        let failure = failure.and(&last.text).and_all(self.lines(|_| true));
        match out.format {
            Format::Text => failure,
            Format::Json => {
                report_json(&Refused {
                    failure: &failure,
                    last,
                    findings: self.list(),
                });
                Failure {
                    message: String::new(),
                    ..failure
                }
            }
        }
    }

    /// Prints all findings to stderr.
    pub(super) fn warn(&self) {
        self.lines(|_| true).into_iter().for_each(note);
    }

    pub(super) fn warn_of_loss(&self) {
        self.lines(Kind::is_loss).into_iter().for_each(note);
    }

    fn lines(&self, is_wanted: impl Fn(Kind) -> bool) -> Vec<String> {
        let mut lines = Vec::new();
        for (kind, paths) in self.0.iter().filter(|(kind, _)| is_wanted(**kind)) {
            let label = if kind.is_loss() { "loss" } else { "warning" };
            lines.push(format!("{label}: {}", kind.message()));
            lines.extend(self.details(*kind).map(|text| format!("  {text}")));
            let listed = if kind.is_loss() { usize::MAX } else { EXAMPLES };
            lines.extend(paths.iter().take(listed).map(|path| format!("  {path}")));
            if paths.len() > listed {
                let more = paths.len() - listed;
                lines.push(format!("  and {more} more, which --output json lists"));
            }
        }
        lines
    }
}
