//! `folkmoot import FILE`: creates the nodes of an [`export`](super::export).
//!
//! The command checks the [`file`](mod@file), compares it with the cluster in a [`plan`], and only then writes what
//! differs. So it can be repeated after an interruption.

mod file;
mod plan;

use std::path::Path;

use folkmoot_admin::multi::places;
use folkmoot_client::{Session, TreeOutcome, Zxid};
use folkmoot_proto::client::{Operation, TreeOperation};
use folkmoot_proto::limits::REQUEST_BYTES_MAX;
use serde::Serialize;

use self::file::Tree;
use self::plan::{Counts, Plan, has_missed_a_node};
use super::input;
use super::subtree::{self, batches, operation_failure, value_bytes};
use crate::args::Global;
use crate::commands::migration::files::is_config;
use crate::commands::migration::import::Load;
use crate::connect::{Interrupts, with_session};
use crate::failure::{Code, Failure};
use crate::input::Bound;
use crate::ui::progress::Progress;
use crate::ui::{Output, nodes, note};

const EXAMPLE: &str = r#"{"path": "/a", "nodes": [{"path": "/a/b", "data": "1"}]}"#;
/// The number of times that the file is compared and written, while other clients change its nodes.
const ROUNDS_MAX: usize = 10;

#[derive(Serialize)]
struct Imported<'a> {
    path: &'a str,
    dry_run: bool,
    #[serde(flatten)]
    counts: Counts,
    transactions: usize,
    /// The writes of a dry run with `--delete`.
    #[serde(skip_serializing_if = "Option::is_none")]
    operations: Option<Vec<Planned<'a>>>,
}

#[derive(Serialize)]
struct Planned<'a> {
    op: &'static str,
    path: &'a str,
}

pub(super) async fn run(
    global: &Global,
    file: &Path,
    load: &Load,
    deletes: bool,
    out: Output,
) -> Result<(), Failure> {
    let export = input::document(file, Bound::Export, EXAMPLE).map_err(|failure| {
        if is_config(file) {
            input::invalid(
                file,
                "the file is a configuration of ZooKeeper: pass it with --from-config",
            )
        } else if file.is_dir() {
            failure.and("pass ZooKeeper's dataDir with --from-snapshot")
        } else {
            failure
        }
    });
    let tree = Tree::from_export(export?, load.to.as_ref().map(|to| to.path.clone()));
    let tree = tree.map_err(|mistake| input::invalid(file, mistake))?;
    if deletes {
        check_replaceable(file, &tree, load)?;
    }
    let mut importer = Importer {
        tree: &tree,
        load,
        deletes,
        counts: Counts::default(),
        transactions: 0,
        last_write: Zxid::ZERO,
    };
    let body = async |session: &Session| {
        // All later reads of the session are at least as recent as this one.
        session.linearizable().exists(tree.top.as_str()).await?;
        importer.run(session).await
    };
    let plan = with_session(global, Interrupts::End, body).await?;
    importer.print(plan, out)
}

/// Refuses the mistakes with which `--delete` would remove much more than was meant.
fn check_replaceable(file: &Path, tree: &Tree, load: &Load) -> Result<(), Failure> {
    let top = &tree.top;
    if top.is_root() {
        let text = "--delete cannot replace /: import the subtrees one by one";
        return Err(Code::Undeletable.because(text));
    }
    if load.to.as_ref().is_some_and(|to| to.has_last_slash) {
        return Err(Failure::configuration(format!(
            "--to {top}/ ends with a slash, as it does after an empty variable: with --delete, \
             pass the exact path"
        )));
    }
    if tree.nodes.is_empty() {
        let mistake = format!("the file has no nodes: to delete {top}, use `folkmoot delete -r`");
        return Err(input::invalid(file, mistake));
    }
    Ok(())
}

struct Importer<'a> {
    tree: &'a Tree,
    load: &'a Load,
    deletes: bool,
    /// It counts the writes of all rounds.
    counts: Counts,
    transactions: usize,
    last_write: Zxid,
}

enum Stopped {
    /// Another client has changed a node since the comparison.
    ByChange(Failure),
    Failed(Failure),
}

impl From<Failure> for Stopped {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl Importer<'_> {
    /// Returns the plan of the last round.
    async fn run(&mut self, session: &Session) -> Result<Plan, Failure> {
        let mut rounds = 1;
        let failure = loop {
            match self.round(session).await {
                Ok(plan) => return Ok(plan),
                Err(Stopped::ByChange(_)) if rounds < ROUNDS_MAX => rounds += 1,
                Err(Stopped::ByChange(failure)) => {
                    break failure.and("Other clients keep changing these nodes: stop them first");
                }
                Err(Stopped::Failed(failure)) => break failure,
            }
        };
        Err(match self.written() {
            0 => failure,
            written => failure.and(format!(
                "The command has written {}: repeat it for the rest",
                nodes(written)
            )),
        })
    }

    /// Compares and writes once.
    async fn round(&mut self, session: &Session) -> Result<Plan, Stopped> {
        let plan = match self.deletes {
            true => Plan::to_replace(session, self.tree, self.load).await?,
            false => Plan::to_add(session, self.tree, self.load).await?,
        };
        if self.load.dry_run {
            self.counts = plan.counts;
            return Ok(plan);
        }
        let written_earlier = self.counts.created + self.counts.changed;
        self.counts.unchanged = plan.counts.unchanged.saturating_sub(written_earlier);
        self.counts.kept = plan.counts.kept;
        if plan.writes.is_empty() {
            return Ok(plan);
        }
        if !self.deletes {
            self.write_in_batches(session, &plan.writes).await?;
            return Ok(plan);
        }
        if !self.write_at_once(session, &plan).await? {
            note("the changes do not fit into one transaction, so readers can see a part of them");
            self.write_in_batches(session, &plan.writes).await?;
        }
        if has_missed_a_node(session, self.tree, self.last_write).await? {
            let text = format!("{} has nodes that the file lacks", self.tree.top);
            return Err(Stopped::ByChange(Code::NotEmpty.because(text)));
        }
        Ok(plan)
    }

    /// Writes a plan in one transaction. Returns `false` if it does not fit, which changes nothing.
    async fn write_at_once(&mut self, session: &Session, plan: &Plan) -> Result<bool, Stopped> {
        // An attempt copies the values.
        if plan.writes.iter().map(value_bytes).sum::<usize>() > REQUEST_BYTES_MAX {
            return Ok(false);
        }
        // A small change of a huge subtree fits only without the checks.
        for checks in [plan.checks.as_slice(), &[]] {
            match self.write(session, &[checks, &plan.writes].concat()).await {
                Err(Stopped::Failed(failure)) if failure.code == Code::TooLarge => {}
                written => return written.map(|()| true),
            }
        }
        Ok(false)
    }

    async fn write_in_batches(
        &mut self,
        session: &Session,
        writes: &[TreeOperation],
    ) -> Result<(), Stopped> {
        let all = self.written() + writes.len();
        let mut progress = Progress::new();
        for batch in batches(writes) {
            self.write(session, batch).await?;
            progress.show(|| format!("wrote {} of {all} nodes", self.written()));
        }
        Ok(())
    }

    async fn write(&mut self, session: &Session, batch: &[TreeOperation]) -> Result<(), Stopped> {
        let written = subtree::execute(session, batch, self.load.guards.clone()).await;
        let (zxid, outcomes) = written.map_err(|error| match operation_failure(error) {
            failure if is_race(&failure.code) => Stopped::ByChange(failure),
            failure => Stopped::Failed(failure),
        })?;
        for outcome in outcomes {
            match outcome {
                TreeOutcome::Checked => {}
                TreeOutcome::Created { .. } => self.counts.created += 1,
                TreeOutcome::Set { .. } => self.counts.changed += 1,
                TreeOutcome::Deleted => self.counts.deleted += 1,
            }
        }
        self.transactions += 1;
        self.last_write = zxid;
        Ok(())
    }

    fn written(&self) -> usize {
        self.counts.created + self.counts.changed + self.counts.deleted
    }

    fn print(&self, plan: Plan, out: Output) -> Result<(), Failure> {
        if let Some(spared) = plan::list(plan.spared.iter().map(String::as_str)) {
            note(format!("left in place as ephemeral or as mounts: {spared}"));
        }
        let path = self.tree.top.as_str();
        let dry_run = self.load.dry_run;
        let Counts {
            created,
            changed,
            deleted,
            unchanged,
            kept,
        } = self.counts;
        let verb = if dry_run { "would import" } else { "imported" };
        let mut summary =
            format!("{verb} {path}: {created} created, {changed} changed, {unchanged} unchanged");
        if self.load.keep_existing {
            summary += &format!(", {kept} kept");
        }
        if self.deletes {
            summary += &format!(", {deleted} deleted");
        }
        let writes = Operation::Multi(plan.writes);
        let operations = (dry_run && self.deletes).then(|| {
            let places = places(&writes).into_iter();
            Vec::from_iter(places.map(|place| Planned {
                op: place.op,
                path: place.path,
            }))
        });
        let imported = Imported {
            path,
            dry_run,
            counts: self.counts,
            transactions: self.transactions,
            operations,
        };
        let planned = imported.operations.iter().flatten();
        let lines = planned.map(|planned| format!("{} {}", planned.op, planned.path));
        out.print_lines(lines.chain([summary]), &imported)
    }
}

fn is_race(code: &Code) -> bool {
    matches!(
        code,
        Code::NodeExists | Code::NoNode | Code::NoParent | Code::BadVersion | Code::NotEmpty
    )
}
