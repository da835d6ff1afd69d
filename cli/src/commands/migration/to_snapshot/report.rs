//! The report on everything that an export to ZooKeeper leaves out or undoes.

use std::collections::BTreeMap;

use folkmoot_zookeeper::saved::export::Finding;
use serde::Serialize;

use super::args::ToSnapshot;
use crate::args::Format;
use crate::commands::migration::finding_kind::Kind;
use crate::failure::{Code, Failure, report_json};
use crate::ui::{Output, note};

/// The number of paths of a finding that people see. JSON has all of them.
const LISTED_MAX: usize = 10;

#[derive(Default, Serialize)]
pub(super) struct Report(Vec<Entry>);

#[derive(Serialize)]
struct Entry {
    kind: Name,
    #[serde(skip)]
    weight: Weight,
    message: String,
    paths: Vec<String>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Name {
    Files(Kind),
    Nodes(&'static str),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Weight {
    Conflict,
    Loss,
    Warning,
}

#[derive(Serialize)]
struct Refused<'a> {
    #[serde(flatten)]
    failure: &'a Failure,
    findings: &'a Report,
}

impl Report {
    pub(super) fn add_files(&mut self, mut findings: Vec<(Kind, String)>) {
        // ZooKeeper keeps its settings.
        findings.retain(|(kind, _)| !matches!(kind, Kind::Setting | Kind::LostSetting));
        self.0
            .extend(findings.into_iter().map(|(kind, message)| Entry {
                kind: Name::Files(kind),
                weight: if kind.is_loss() {
                    Weight::Loss
                } else {
                    Weight::Warning
                },
                message,
                paths: Vec::new(),
            }));
    }

    pub(super) fn add_nodes(&mut self, findings: BTreeMap<Finding, Vec<String>>) {
        for (finding, paths) in findings {
            let (name, weight, message) = describe(finding);
            self.0.push(Entry {
                kind: Name::Nodes(name),
                weight,
                message: message.to_owned(),
                paths,
            });
        }
    }

    /// Fails with the report unless the options accept all of it. Otherwise prints it to stderr.
    pub(super) fn check(&self, options: &ToSnapshot, out: Output) -> Result<(), Failure> {
        let has = |weight| self.0.iter().any(|entry| entry.weight == weight);
        let failure = if has(Weight::Conflict) && !options.overwrite {
            Code::NodeExists.because(
                "the export would undo changes in ZooKeeper, and has written nothing: choose another \
                 path with --to, or pass --overwrite",
            )
        } else if has(Weight::Loss) && !options.accept_loss {
            Code::ImportLoses.because(
                "the export cannot keep everything, and has written nothing: remove the causes, or \
                 pass --accept-loss to export the rest",
            )
        } else {
            self.lines().into_iter().for_each(note);
            return Ok(());
        };
        if out.format == Format::Text {
            return Err(failure.and_all(self.lines()));
        }
        report_json(&Refused {
            failure: &failure,
            findings: self,
        });
        Err(failure.code.because(""))
    }

    fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for entry in &self.0 {
            let label = match entry.weight {
                Weight::Conflict => "conflict",
                Weight::Loss => "loss",
                Weight::Warning => "warning",
            };
            lines.push(format!("{label}: {}", entry.message));
            lines.extend(
                entry
                    .paths
                    .iter()
                    .take(LISTED_MAX)
                    .map(|path| format!("  {path}")),
            );
            if let more @ 1.. = entry.paths.len().saturating_sub(LISTED_MAX) {
                lines.push(format!("  and {more} more, which --output json lists"));
            }
        }
        lines
    }
}

fn describe(finding: Finding) -> (&'static str, Weight, &'static str) {
    use Weight::{Conflict, Loss, Warning};
    match finding {
        Finding::Unfinished => (
            "unfinished-import",
            Loss,
            "the import of these subtrees has not finished, so nodes can be missing: finish it, or keep ZooKeeper's own data",
        ),
        Finding::OldFiles => (
            "old-files",
            Loss,
            "the files of --merge are older than the import of these subtrees: pass those of the last leader",
        ),
        Finding::OtherPath => (
            "other-path",
            Warning,
            "ZooKeeper keeps the old original at this path: to replace it, export again with --to",
        ),
        Finding::Newer => (
            "newer",
            Conflict,
            "ZooKeeper has changes of these nodes or their children that the cluster lacks",
        ),
        Finding::InUse => (
            "in-use",
            Conflict,
            "sessions of ZooKeeper have ephemeral nodes here: check that their clients have stopped",
        ),
        Finding::Mounted => (
            "mounted",
            Loss,
            "ZooKeeper runs no plugins, so mounts and their nodes are left out",
        ),
        Finding::BadPath => (
            "bad-path",
            Loss,
            "ZooKeeper refuses these names, so the nodes and those below them are left out",
        ),
        Finding::BadLife => (
            "bad-life",
            Loss,
            "ZooKeeper cannot have this container or time to live, so the node becomes permanent",
        ),
        Finding::BadAcl => (
            "bad-acl",
            Loss,
            "clients can lose access: the list has an IPv6 address, or a character beyond U+FFFF",
        ),
        Finding::MixedDigests => (
            "mixed-digests",
            Loss,
            "ZooKeeper matches passwords with one algorithm, and these lists use a second one",
        ),
        Finding::Ephemeral => (
            "ephemeral",
            Warning,
            "ephemeral nodes are left out: if their clients still run, later writes are missing",
        ),
        Finding::Removed => (
            "removed",
            Warning,
            "these nodes of ZooKeeper are left out, because the cluster does not have them",
        ),
    }
}
