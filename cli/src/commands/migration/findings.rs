//! The report on everything that a move cannot keep, in either direction.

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

/// Returns whether a kind is a loss that `--accept-loss` does not cover. Without names, it covers all.
pub(super) fn is_refused(kind: Kind, accepted: Option<&[Kind]>) -> bool {
    kind.is_loss() && !accepted.is_some_and(|names| names.is_empty() || names.contains(&kind))
}

/// The findings by their kinds and messages.
#[derive(Debug, Default)]
pub(super) struct Findings(BTreeMap<(Kind, String), Finding>);

#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) kind: Kind,
    /// Whether it needs `--accept-loss`.
    loss: bool,
    message: String,
    /// Empty if it concerns the whole tree.
    pub(super) paths: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    details: Vec<String>,
}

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
    pub(super) fn add(&mut self, kind: Kind, path: &str) {
        self.add_for_all(kind)
            .paths
            .push(client_path(path).to_owned());
    }

    pub(super) fn add_for_all(&mut self, kind: Kind) -> &mut Finding {
        self.add_message(kind, kind.message().to_owned())
    }

    pub(super) fn add_message(&mut self, kind: Kind, message: String) -> &mut Finding {
        self.0.entry((kind, message.clone())).or_insert(Finding {
            kind,
            loss: kind.is_loss(),
            message,
            paths: Vec::new(),
            details: Vec::new(),
        })
    }

    pub(super) fn add_detail(&mut self, kind: Kind, text: String) {
        self.add_for_all(kind).details.push(text);
    }

    pub(super) fn count(&self, kind: Kind) -> usize {
        let found = self.0.values().find(|found| found.kind == kind);
        found.map_or(0, |found| found.paths.len())
    }

    pub(super) fn list(&self) -> Vec<&Finding> {
        self.0.values().collect()
    }

    /// Returns the failure for the losses that are not accepted.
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
            failure.message.clear();
        }
        failure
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
        for found in self.0.values().filter(|found| is_wanted(found.kind)) {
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

/// Returns indented lines for the first `most` texts.
pub(super) fn listing(texts: &[impl Display], most: usize) -> Vec<String> {
    let mut lines = Vec::from_iter(texts.iter().take(most).map(|text| format!("  {text}")));
    if let more @ 1.. = texts.len().saturating_sub(most) {
        lines.push(format!("  and {more} more, which --output json lists"));
    }
    lines
}
