//! Surveys the cluster for the kernel's planner, and sends the steps of its plan (rule R65).

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use folkmoot_client::{Session, WatchOptions};
use folkmoot_core::ImportLedger;
use folkmoot_core::import_plan::{Extra, Fate, Plan, Survey};
use folkmoot_proto::client::KernelOperation::{ImportAdvance, ImportApply};
use folkmoot_proto::import::{Apply, CopiedNode, History, IMPORTS, Present, Record, Step};
use folkmoot_proto::{WallTime, Zxid, split_last};

use super::check::Checked;
use super::target::{Calls, Target, compare};
use super::tree::find;
use crate::failure::{Code, Failure, bad_node, kernel_call_failure};
use crate::ui::progress::Progress;

/// Returns whether the leader has refused a step because a node has changed since the survey.
pub(super) fn is_race(failure: &Failure) -> bool {
    [
        Code::BadVersion,
        Code::NodeExists,
        Code::NoNode,
        Code::NoParent,
        Code::NotEmpty,
    ]
    .contains(&failure.code)
}

pub(super) struct Writer<'a> {
    session: &'a Session,
    root: String,
    ledger: ImportLedger,
    /// The last zxid of the source.
    zxid: Zxid,
    /// The nodes whose copy is confirmed, once the command follows changes.
    confirmed: Option<BTreeSet<String>>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(session: &'a Session, root: String) -> Self {
        Self {
            session,
            root,
            ledger: ImportLedger::default(),
            zxid: Zxid::ZERO,
            confirmed: None,
        }
    }

    async fn read_ledger(&self) -> Result<ImportLedger, Failure> {
        let read = |path: &str| {
            self.session
                .snapshot(WatchOptions::children(path).with_data())
        };
        let mut ledger = ImportLedger::default();
        let nodes = read(IMPORTS).await?.nodes;
        for record in ImportLedger::records_among(&nodes).map_err(bad_node)? {
            if record.overlaps(&self.root) {
                ledger
                    .add(&read(&record.path()).await?.nodes)
                    .map_err(bad_node)?;
            }
        }
        Ok(ledger)
    }

    /// Returns the cluster's node for each node of the source, without the higher numbers that its
    /// import has had to keep. A missing node gets the life of its former copy, if the source hides it.
    pub(super) async fn discounted(
        &self,
        checked: &mut Checked,
        target: &Target,
    ) -> Result<Vec<Option<Present>>, Failure> {
        let mut ledger = match self.read_ledger().await {
            // A comparison needs only the right to read the copy.
            Err(failure) if failure.code == Code::AccessDenied => ImportLedger::default(),
            ledger => ledger?,
        };
        let survey = survey(self.session, &self.root, checked, target, true).await?;
        ledger.recognise(&survey);
        let here = survey.here;
        for (node, here) in checked.nodes.iter_mut().zip(&here) {
            if here.is_none() {
                node.life = node.life.or(ledger.former_life(node));
            }
        }
        let pairs = checked.nodes.iter().zip(here);
        Ok(pairs
            .map(|(node, here)| Some(ledger.discount(node, here?, checked.zxid)))
            .collect())
    }

    /// Plans the copy of the whole source, or of its changes. `extra` has the other nodes of the
    /// cluster, in the order of their paths.
    pub(super) async fn plan(
        &mut self,
        checked: &Checked,
        target: &Target,
        extra: Vec<(String, Fate)>,
        is_whole: bool,
    ) -> Result<Plan, Failure> {
        let mut survey = survey(self.session, &self.root, checked, target, is_whole).await?;
        let probes = Vec::from_iter(extra.iter().map(|(path, _)| probe(path, None)));
        let found = compare(self.session, &probes, |_| true).await?;
        for ((path, fate), here) in extra.into_iter().zip(found) {
            survey
                .extra
                .extend(here.map(|here| Extra { path, here, fate }));
        }
        survey.copied = self.confirmed.as_ref();
        if is_whole {
            self.ledger = self.read_ledger().await?;
            self.ledger.recognise(&survey);
        } else {
            survey.zxid = survey.zxid.max(self.zxid);
        }
        self.zxid = survey.zxid;
        Ok(survey.plan(&self.ledger))
    }

    pub(super) async fn advance(&self, floor: Zxid) -> Result<(), Failure> {
        let advanced = self.session.kernel_operation(ImportAdvance(floor)).await;
        advanced.map(drop).map_err(kernel_call_failure)
    }

    pub(super) async fn write(&mut self, checked: &Checked, plan: &Plan) -> Result<(), Failure> {
        let [mut first_marks, last_marks] = plan
            .marks
            .each_ref()
            .map(|marks| (!plan.has_same_marks).then(|| marks.clone()));
        let call = |record: &Record, marks, steps| {
            ImportApply(Box::new(Apply {
                record: Some(record.clone()),
                marks,
                steps,
            }))
        };
        let mut calls = Calls::new(self.session, |steps| {
            call(&plan.record, first_marks.take(), steps)
        });
        let ancestors = checked.ancestors.iter().cloned();
        let ancestors = ancestors.map(|node| Step::Create {
            node,
            is_revived: false,
        });
        let mut progress = Progress::new();
        for (done, step) in ancestors.chain(plan.steps(&checked.nodes)).enumerate() {
            if let (Step::Delete { path, .. }, Some(confirmed)) = (&step, &mut self.confirmed) {
                confirmed.remove(path);
            }
            let bytes = transaction_bytes(&step, checked);
            calls.add(step, bytes).await?;
            progress.show(|| format!("wrote {done} of {} changes", plan.outline().len()));
        }
        calls.finish().await?;
        let record = Record {
            finished: plan.finished,
            ..plan.record.clone()
        };
        let finished = self
            .session
            .kernel_operation(call(&record, last_marks, Vec::new()));
        finished.await.map_err(super::target::call_failure)?;
        self.ledger
            .update(record, &plan.marks[1], self.session.sync().await?);
        Ok(())
    }

    /// Notes the nodes that were written while following, and those that the source has deleted.
    pub(super) fn confirm(&mut self, checked: &Checked, removed: &BTreeSet<String>) {
        let confirmed = self.confirmed.get_or_insert_default();
        confirmed.extend(checked.nodes.iter().map(|node| node.path.clone()));
        for path in removed {
            confirmed.remove(path);
        }
    }
}

async fn survey<'a>(
    session: &Session,
    root: &'a str,
    checked: &'a Checked,
    target: &'a Target,
    is_whole: bool,
) -> Result<Survey<'a>, Failure> {
    let may_exist = |path: &str| !is_whole || target.nodes.contains_key(path);
    Ok(Survey {
        root,
        run: session.id().0,
        zxid: checked.zxid,
        checked: target.zxid,
        nodes: &checked.nodes,
        here: compare(session, &checked.nodes, may_exist).await?,
        now: WallTime(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64),
        extra: Vec::new(),
        filled: &target.filled,
        copied: None,
        is_whole,
    })
}

/// Returns a node that equals none, so that a comparison describes the node at its path.
pub(super) fn probe(path: &str, data: Option<Vec<u8>>) -> CopiedNode {
    CopiedNode {
        path: path.to_owned(),
        data,
        history: History {
            czxid: Zxid(u64::MAX),
            ..History::default()
        },
        ..CopiedNode::default()
    }
}

/// Returns an upper bound for a step, which can also write the attributes of its node and its parent.
fn transaction_bytes(step: &Step, checked: &Checked) -> usize {
    let list_bytes = |path: &str| {
        find(&checked.nodes, path).map_or(0, |node| {
            node.acl.iter().map(|entry| entry.bytes()).sum::<usize>()
        })
    };
    let path = step.path();
    let lists = list_bytes(path) + split_last(path).map_or(0, |(parent, _)| list_bytes(parent));
    step.node().map_or(0, CopiedNode::transaction_bytes) + 256 + 4 * path.len() + lists
}
