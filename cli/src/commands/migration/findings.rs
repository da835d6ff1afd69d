//! The report of an import from ZooKeeper or of an export to it, and the decision whether its losses stop the
//! command.
//!
//! A *finding* is a fact for the operator, such as a node that is too large. Its [`Kind`] decides what it is. A
//! *loss* needs `--accept-loss`, a *conflict* needs `--overwrite`, and a *warning* needs nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use folkmoot_zookeeper::client_path;
use folkmoot_zookeeper::saved::Kind;
use serde::{Serialize, Serializer};

use crate::args::Format;
use crate::failure::{Code, Failure, report_json};
use crate::ui::{Output, note};

/// The number of paths in a warning or a conflict for people. JSON has all of them.
const EXAMPLES: usize = 10;

/// Returns whether a kind is a loss that the operator has not accepted. `accepted` has the names that were passed
/// to `--accept-loss`, and is none without that option.
pub(super) fn is_refused(kind: Kind, accepted: Option<&[Kind]>) -> bool {
    let is_accepted = match accepted {
        None => false,
        // The option without names accepts all losses.
        Some([]) => true,
        Some(names) => names.contains(&kind),
    };
    kind.is_loss() && !is_accepted
}

/// The findings by their kinds and messages. The order of the kinds puts the losses first in a report.
#[derive(Debug, Default)]
pub(super) struct Findings(BTreeMap<(Kind, String), Finding>);

/// One message of a report, with all the nodes and files that it concerns.
#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) kind: Kind,
    /// Whether it needs `--accept-loss`.
    loss: bool,
    message: String,
    /// Empty if it concerns the whole tree.
    pub(super) paths: Vec<String>,
    /// Facts other than paths of nodes, such as the name of a damaged file.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    details: Vec<String>,
}

/// The JSON of a command that has stopped.
#[derive(Serialize)]
struct Refused<'a, T> {
    #[serde(flatten)]
    failure: &'a Failure,
    #[serde(flatten)]
    more: T,
    findings: &'a Findings,
}

impl Serialize for Findings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.values())
    }
}

impl Findings {
    /// Adds a finding about one node. The report shows its path as ZooKeeper's clients see it.
    pub(super) fn add(&mut self, kind: Kind, path: &str) {
        self.add_for_all(kind)
            .paths
            .push(client_path(path).to_owned());
    }

    /// Adds a finding without a path, with the usual message of its kind. Returns it, so that the caller can add
    /// paths.
    pub(super) fn add_for_all(&mut self, kind: Kind) -> &mut Finding {
        self.add_message(kind, kind.message().to_owned())
    }

    /// Returns the finding with this kind and message. It adds one only if none exists, so that a report has each
    /// message once.
    pub(super) fn add_message(&mut self, kind: Kind, message: String) -> &mut Finding {
        self.0.entry((kind, message.clone())).or_insert(Finding {
            kind,
            loss: kind.is_loss(),
            message,
            paths: Vec::new(),
            details: Vec::new(),
        })
    }

    /// Adds a finding with a line that is shown below the usual message of its kind.
    pub(super) fn add_detail(&mut self, kind: Kind, text: String) {
        self.add_for_all(kind).details.push(text);
    }

    /// Returns the number of paths in the first finding of a kind. It suits kinds that have only one message.
    pub(super) fn count(&self, kind: Kind) -> usize {
        let found = self.0.values().find(|found| found.kind == kind);
        found.map_or(0, |found| found.paths.len())
    }

    /// Returns all findings, in the order of the report.
    pub(super) fn list(&self) -> Vec<&Finding> {
        self.0.values().collect()
    }

    /// Returns the failure of `command` if there are losses that `--accept-loss` does not cover. It names them, so
    /// that the operator can accept only these, and still be stopped by any other.
    pub(super) fn loss(&self, command: &str, accepted: Option<&[Kind]>) -> Option<Failure> {
        let kinds = BTreeSet::from_iter(self.0.keys().map(|(kind, _)| *kind));
        let refused = kinds.iter().filter(|kind| is_refused(**kind, accepted));
        let names = Vec::from_iter(refused.map(|kind| kind.name())).join(",");
        let text = format!(
            "the {command} cannot keep everything: remove the causes, or pass --accept-loss={names}"
        );
        (!names.is_empty()).then(|| Code::ImportLoses.because(text))
    }

    /// Adds the report to a failure. As JSON, it also has the keys of `more`, and is printed here.
    pub(super) fn refusal(&self, failure: Failure, more: impl Serialize, out: Output) -> Failure {
        let mut failure = failure.and_all(self.lines(|_| true));
        if out.format == Format::Json {
            report_json(&Refused {
                failure: &failure,
                more,
                findings: self,
            });
            // The caller prints any failure that has a message, which would show this one twice.
            failure.message.clear();
        }
        failure
    }

    /// Prints all findings to stderr.
    pub(super) fn warn(&self) {
        self.lines(|_| true).into_iter().for_each(note);
    }

    /// Prints only the losses to stderr.
    pub(super) fn warn_of_loss(&self) {
        self.lines(Kind::is_loss).into_iter().for_each(note);
    }

    /// Returns the report for people, with the findings whose kinds are wanted.
    fn lines(&self, is_wanted: impl Fn(Kind) -> bool) -> Vec<String> {
        let mut lines = Vec::new();
        for found in self.0.values().filter(|found| is_wanted(found.kind)) {
            // The operator must see each node that would be lost, and the name with which to accept that.
            let (label, listed) = match found.kind {
                kind if kind.is_loss() => (format!("loss: {}", kind.name()), usize::MAX),
                kind if kind.is_conflict() => ("conflict".to_owned(), EXAMPLES),
                _ => ("warning".to_owned(), EXAMPLES),
            };
            lines.push(format!("{label}: {}", found.message));
            lines.extend(listing(&found.details, usize::MAX));
            lines.extend(listing(&found.paths, listed));
        }
        lines
    }
}

/// Returns indented lines for the first `most` texts, and one more that counts the others.
pub(super) fn listing(texts: &[impl Display], most: usize) -> Vec<String> {
    let mut lines = Vec::from_iter(texts.iter().take(most).map(|text| format!("  {text}")));
    if let more @ 1.. = texts.len().saturating_sub(most) {
        lines.push(format!("  and {more} more, which --output json lists"));
    }
    lines
}
