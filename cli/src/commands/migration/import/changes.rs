//! The report on what an import changes, and on what it refuses to change.

use std::collections::BTreeSet;

use folkmoot_core::import_plan::{Conflict, Plan};
use folkmoot_proto::ErrorKind;
use folkmoot_proto::import::Step;
use serde::Serialize;

use super::check::Checked;
use super::paths::{OWN, QUOTA, shown};
use super::tree::Last;
use crate::commands::migration::findings::listing;
use crate::failure::{Code, Failure};
use crate::ui::{Output, note};

/// The number of paths of one kind in a report for people. JSON has all of them.
const LISTED_MAX: usize = 50;

#[derive(Default, Serialize)]
pub(super) struct Changes {
    dry_run: bool,
    created: usize,
    changed: usize,
    deleted: usize,
    /// Only in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    paths: Option<Paths>,
    conflicts: Vec<Conflicting>,
}

#[derive(Serialize)]
struct Paths {
    created: Vec<String>,
    changed: Vec<String>,
    deleted: Vec<String>,
}

#[derive(Serialize)]
struct Conflicting {
    path: String,
    reason: Conflict,
}

#[derive(Serialize)]
struct Refused<'a> {
    #[serde(flatten)]
    last: &'a Last,
    #[serde(flatten)]
    changes: &'a Changes,
}

impl Changes {
    pub(super) fn new(plan: &Plan, checked: &Checked, dry_run: bool) -> Self {
        let mut created = BTreeSet::from_iter(checked.ancestors.iter().map(|node| &*node.path));
        let (mut changed, mut deleted) = (BTreeSet::new(), BTreeSet::new());
        for step in plan
            .outline()
            .filter(|step| ![OWN, QUOTA].contains(&step.path()))
        {
            match step {
                Step::Create { .. } => created.insert(step.path()),
                Step::Change { .. } => changed.insert(step.path()),
                Step::Delete { .. } => deleted.insert(step.path()),
                Step::Limit { .. } => continue,
            };
        }
        let list =
            |paths: BTreeSet<&str>| Vec::from_iter(paths.iter().map(|path| shown(path).to_owned()));
        let conflicts = plan.conflicts.iter().map(|(path, &reason)| Conflicting {
            path: shown(path).to_owned(),
            reason,
        });
        Self {
            dry_run,
            created: created.len(),
            changed: changed.len(),
            deleted: deleted.len(),
            paths: dry_run.then(|| Paths {
                created: list(created),
                changed: list(changed),
                deleted: list(deleted),
            }),
            conflicts: conflicts.collect(),
        }
    }

    /// Returns the lines of a dry run.
    pub(super) fn preview(&self) -> Vec<String> {
        let kinds = self.paths.iter().flat_map(|all| {
            [
                ("create", &all.created),
                ("change", &all.changed),
                ("delete", &all.deleted),
            ]
        });
        let mut lines = Vec::new();
        for (verb, paths) in kinds {
            lines.push(format!("would {verb} {} nodes", paths.len()));
            lines.extend(listing(paths, LISTED_MAX));
        }
        lines
    }

    fn conflict_lines(&self, label: &str) -> Vec<String> {
        let mut lines = Vec::new();
        for reason in BTreeSet::from_iter(self.conflicts.iter().map(|one| one.reason)) {
            let text = match reason {
                Conflict::Changed => "clients have changed these nodes since their import",
                Conflict::Deleted => "clients have deleted these nodes since their import",
                Conflict::Foreign => {
                    "clients or the import of another source have written these nodes"
                }
                Conflict::Newer => "the cluster has a later state of these nodes than the source",
            };
            let found = self.conflicts.iter().filter(|one| one.reason == reason);
            let paths = Vec::from_iter(found.map(|one| &one.path));
            lines.push(format!("{label}: {text}"));
            lines.extend(listing(&paths, LISTED_MAX));
        }
        lines
    }

    /// Prints the conflicts that `--overwrite` has accepted.
    pub(super) fn warn(&self) {
        self.conflict_lines("overwrite").into_iter().for_each(note);
    }

    /// Fails with the whole report if there is a conflict. As JSON, it is printed here.
    pub(super) fn refuse(
        &self,
        checked: &Checked,
        last: &Last,
        out: Output,
    ) -> Result<(), Failure> {
        if self.conflicts.is_empty() {
            return Ok(());
        }
        let text = "the import would undo changes in the cluster: choose other nodes with --subtree or \
                    --to, or pass --overwrite to replace them";
        let failure = Code::from(ErrorKind::ImportConflicts)
            .because(text)
            .and(&last.text);
        let mut failure = failure.and_all(self.conflict_lines("conflict"));
        if self.dry_run {
            failure = failure
                .and("with --overwrite, the import")
                .and_all(self.preview());
        }
        let more = Refused {
            last,
            changes: self,
        };
        Err(checked.findings.refusal(failure, more, out))
    }
}
