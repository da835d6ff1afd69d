//! The report on everything that a copy cannot keep.

use std::collections::BTreeMap;

use serde::Serialize;

use super::paths::shown;
use super::tree::Last;
use crate::args::Format;
use crate::commands::migration::finding_kind::Kind;
use crate::failure::{Code, Failure, report_json};
use crate::ui::{Output, note};

/// The number of paths in a warning for people. JSON has all of them.
const EXAMPLES: usize = 5;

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
