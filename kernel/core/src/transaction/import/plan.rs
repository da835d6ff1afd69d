//! Decides what an import writes, and what it refuses (rule R65). The command runs this, and the
//! leader checks that the nodes are still as in the survey.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::import::{CopiedNode, History, MARKS_MAX, Present, Record, Step, floor_above};
use folkmoot_proto::zookeeper::{GATEWAY_NODES, Life};
use folkmoot_proto::{WallTime, Zxid, split_last};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::apply::{is_ahead, later, merge};
use super::ledger::{Ledger, Mark, has_children_after, is_same_node, upwards};
use crate::mutation::{self, Mutation};

/// The number of nodes, from the top down, by which a source is recognised after their deletion.
const WITNESSES_MAX: usize = 1024;

/// The source and the cluster, as a whole or where the source has changed.
#[derive(Debug)]
pub struct Survey<'a> {
    /// The top of the copy.
    pub root: &'a str,
    /// See [`Record::run`].
    pub run: u64,
    /// The last zxid of the source.
    pub zxid: Zxid,
    /// See [`Record::checked`].
    pub checked: Zxid,
    pub now: WallTime,
    /// The nodes of the source, in the order of their paths.
    pub nodes: &'a [CopiedNode],
    /// The cluster's node for each of them.
    pub here: Vec<Option<Present>>,
    /// The other nodes of the cluster, in the order of their paths.
    pub extra: Vec<Extra>,
    /// Those of the gateway's nodes that have a value.
    pub filled: &'a [String],
    /// The nodes that this command has copied, once it follows changes.
    pub copied: Option<&'a BTreeSet<String>>,
    pub is_whole: bool,
}

/// A node that only the cluster has.
#[derive(Debug)]
pub struct Extra {
    pub path: String,
    pub here: Present,
    pub fate: Fate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Kept,
    /// The last pass deletes it, so a conflict is reported before the command follows changes.
    DeletedLater,
    Deleted,
}

/// The reason why a node needs `--overwrite`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Conflict {
    /// A client has changed the copy.
    Changed,
    /// A client has deleted the copy.
    Deleted,
    /// A client or an import of another source has created the node.
    Foreign,
    /// The cluster has a later state of the same source.
    Newer,
}

/// The changes of one pass, including those that have conflicts.
#[derive(Debug, Default)]
pub struct Plan {
    pub conflicts: BTreeMap<String, Conflict>,
    /// The nodes that have expired in the cluster, and return without their time to live.
    pub lost_lives: Vec<String>,
    /// The unchanged copies that stay, although the source has deleted their originals.
    pub outdated: Vec<String>,
    /// The record during the steps.
    pub record: Record,
    /// The marks to store with the first steps, and after all steps have succeeded.
    pub marks: [Vec<u64>; 2],
    /// Whether the record has these marks already.
    pub has_same_marks: bool,
    /// The value for [`Record::finished`] after the steps.
    pub finished: Zxid,
    /// The steps without values and lists, each with the position of the node that has these.
    steps: Vec<(Step, usize)>,
}

impl Plan {
    /// Returns the steps in their order, without values and access control lists.
    pub fn outline(&self) -> impl ExactSizeIterator<Item = &Step> {
        self.steps.iter().map(|(step, _)| step)
    }

    /// Returns the complete steps for the nodes of the survey.
    pub fn steps(&self, nodes: &[CopiedNode]) -> impl Iterator<Item = Step> {
        self.steps.iter().cloned().map(|(mut step, index)| {
            if let Step::Create { node, .. } | Step::Change { node, .. } = &mut step
                && let Some(whole) = nodes.get(index)
            {
                (node.data, node.acl) = (whole.data.clone(), whole.acl.clone());
            }
            step
        })
    }
}

impl Survey<'_> {
    /// Returns the id for a new record. One run can import several subtrees.
    pub(super) fn new_id(&self) -> u64 {
        xxh3_64_with_seed(self.root.as_bytes(), self.run)
    }

    pub(super) fn pairs(&self) -> impl Iterator<Item = (&CopiedNode, Option<Present>)> {
        self.nodes.iter().zip(self.here.iter().copied())
    }

    pub(super) fn pair(&self, path: &str) -> Option<(&CopiedNode, Option<Present>)> {
        let index = self
            .nodes
            .binary_search_by(|node| (*node.path).cmp(path))
            .ok()?;
        Some((self.nodes.get(index)?, *self.here.get(index)?))
    }

    /// Returns the plan. The ledger must have recognised the source.
    #[must_use]
    pub fn plan(&self, ledger: &Ledger) -> Plan {
        let mut planner = Planner {
            survey: self,
            ledger,
            plan: Plan::default(),
            last_steps: Vec::new(),
            changed_parents: BTreeSet::new(),
            emptied_parents: BTreeSet::new(),
            kept_parents: BTreeSet::new(),
            foreign: BTreeSet::new(),
        };
        let deletions = planner.extra_nodes();
        // Children come first, because they decide about their parents.
        for (index, (node, here)) in self.nodes.iter().zip(&self.here).enumerate().rev() {
            match here {
                Some(here) => planner.existing(index, node, here),
                None => planner.missing(index, node),
            }
        }
        planner.plan.steps.reverse();
        planner.plan.steps.extend(deletions);
        planner.plan.steps.append(&mut planner.last_steps);
        planner.finish()
    }
}

fn parent(path: &str) -> &str {
    split_last(path).map_or("/", |(parent, _)| parent)
}

fn outline(node: &CopiedNode) -> CopiedNode {
    CopiedNode {
        path: node.path.clone(),
        data: None,
        acl: Vec::new(),
        ..*node
    }
}

fn limited_life(node: &CopiedNode) -> Option<Life> {
    node.life.filter(|life| *life != Life::Unlimited)
}

struct Planner<'a> {
    survey: &'a Survey<'a>,
    ledger: &'a Ledger,
    plan: Plan,
    /// The steps after which the cluster can delete a node by itself.
    last_steps: Vec<(Step, usize)>,
    /// The nodes that get or lose children.
    changed_parents: BTreeSet<&'a str>,
    /// The nodes that have lost a child at the end of its life.
    emptied_parents: BTreeSet<&'a str>,
    /// The nodes that keep a child which the source lacks. Its sequence number must not return.
    kept_parents: BTreeSet<&'a str>,
    /// The nodes of others that remain.
    foreign: BTreeSet<&'a str>,
}

impl<'a> Planner<'a> {
    fn refuse(&mut self, path: &str, conflict: Option<Conflict>) {
        if let Some(conflict) = conflict
            && !mutation::is_on(Mutation::ImportIgnoresWriters)
        {
            self.plan.conflicts.insert(path.to_owned(), conflict);
        }
    }

    /// Records a node as the import's own, from the first step on, or only after the last one.
    fn mark(&mut self, is_late: bool, path: &str, node: &Present, is_raised: bool) {
        let marks = [
            (node.acl_version != 0).then_some(Mark::List(node.acl_version)),
            is_raised.then_some(Mark::Raised(node.history.version)),
            (node.life != Life::Unlimited).then_some(Mark::Mortal),
        ];
        let [early, late] = &mut self.plan.marks;
        let list = if is_late { late } else { early };
        list.extend(marks.iter().flatten().map(|mark| mark.at(path)));
    }

    fn keep_marks(&mut self, path: &str, here: &Present) {
        let is_raised = self
            .ledger
            .own(path)
            .any(|entry| entry.has_raised(path, here.history));
        self.mark(false, path, here, is_raised);
    }

    /// Returns the deletions.
    fn extra_nodes(&mut self) -> Vec<(Step, usize)> {
        let (survey, mut needed, mut steps) = (self.survey, BTreeSet::new(), Vec::new());
        // The nodes above those of others. The remains of an earlier import are no conflict.
        let mut used = BTreeSet::new();
        for Extra { path, here, fate } in survey.extra.iter().rev() {
            let conflict = self.ledger.conflict(path, here, None, survey.zxid);
            let is_newer = conflict == Some(Conflict::Newer);
            if conflict.is_none() || is_newer {
                self.keep_marks(path, here);
            } else {
                self.foreign.insert(path);
            }
            if *fate == Fate::Kept {
                self.kept_parents.insert(parent(path));
                if conflict.is_none()
                    && here.life == Life::Unlimited
                    && here.history.czxid > Zxid::ZERO
                {
                    self.plan.outdated.push(path.clone());
                }
            }
            let is_needed = needed.contains(path.as_str());
            if *fate != Fate::Kept || is_newer {
                let has_children = used.contains(path.as_str()) && *fate == Fate::Deleted;
                self.refuse(path, conflict.or(has_children.then_some(Conflict::Changed)));
            }
            if *fate == Fate::Deleted && !is_needed {
                self.changed_parents.insert(parent(path));
                let (path, seen) = (path.clone(), here.seen());
                steps.push((Step::Delete { path, seen }, 0));
            } else {
                needed.insert(parent(path));
                if conflict.is_some() || used.contains(path.as_str()) {
                    used.insert(parent(path));
                }
            }
        }
        steps
    }

    fn existing(&mut self, index: usize, node: &'a CopiedNode, here: &Present) {
        let survey = self.survey;
        let (path, old) = (node.path.as_str(), here.history);
        // The gateway, or the import of a subtree below it, has made this node as a mere parent.
        let is_blank = (old.czxid == Zxid::ZERO || GATEWAY_NODES.contains(&path))
            && (old.version, here.acl_version) == (0, 0)
            && !survey.filled.contains(&node.path);
        let is_equal = here.has_same_value
            && here.has_same_acl
            && self.ledger.discount(node, *here, survey.zxid).seen() == node.as_present().seen();
        let conflict = match is_blank || is_equal {
            true => None,
            false => self.ledger.conflict(path, here, Some(node), survey.zxid),
        };
        self.refuse(path, conflict);
        match conflict {
            None => self.keep_marks(path, here),
            Some(_) => _ = self.foreign.insert(path),
        }
        let is_known = conflict.is_none() || self.ledger.is_related;
        let is_successor = is_known && !is_blank && node.history.czxid > old.mzxid;
        let mut wanted = outline(node);
        let has_changes = self.changed_parents.contains(path);
        // The source's numbers would not show a client that the children have changed.
        let is_shared = has_children_after(old, node.history.pzxid)
            || is_ahead(old.cversion, node.history.cversion);
        if has_changes && is_shared && !is_successor {
            let history = &mut wanted.history;
            history.cversion = later(history.cversion, old.cversion.wrapping_add(1));
            if history.pzxid <= old.pzxid {
                history.pzxid = survey.checked;
            }
        }
        // A placeholder has no value that a client could have read, so it takes the source's version.
        let is_successor = is_successor || (is_blank && node.history.czxid > old.mzxid);
        if is_blank || self.kept_parents.contains(path) {
            wanted.history.cversion = later(wanted.history.cversion, old.cversion);
            wanted.next_child = wanted.next_child.map(|next| later(next, here.next_child));
        }
        let merged = merge(here, &wanted, is_successor, (Zxid(u64::MAX), survey.now));
        self.mark(
            true,
            path,
            &merged,
            merged.seen() != node.as_present().seen(),
        );
        if merged != *here {
            if has_changes {
                self.limit_later(&mut wanted, merged.history);
            }
            let step = Step::Change {
                node: wanted,
                seen: here.seen(),
                is_successor,
            };
            self.plan.steps.push((step, index));
        }
    }

    /// Keeps a node alive until its children have arrived.
    fn limit_later(&mut self, node: &mut CopiedNode, History { ctime, .. }: History) {
        if let Some(life) = limited_life(node) {
            node.life = Some(Life::Unlimited);
            let path = node.path.clone();
            self.last_steps.push((Step::Limit { path, ctime, life }, 0));
        }
    }

    fn missing(&mut self, index: usize, node: &'a CopiedNode) {
        let survey = self.survey;
        let (path, history) = (node.path.as_str(), node.history);
        let has_children = self.changed_parents.contains(path);
        let mut conflict = self.removal(node);
        let mut node = outline(node);
        match self
            .ledger
            .former_life(&node)
            .filter(|_| node.life.is_none())
        {
            Some(Life::TimeToLive { .. }) => self.plan.lost_lives.push(path.to_owned()),
            former => node.life = node.life.or(former),
        }
        if conflict.is_some() {
            let is_due = match node.life {
                Some(Life::Container) => {
                    history.cversion > 0 || self.emptied_parents.contains(path)
                }
                Some(Life::TimeToLive { millis }) => {
                    history.mtime.0.saturating_add(millis) < survey.now.0
                }
                Some(Life::Unlimited) | None => false,
            };
            if is_due && !has_children {
                self.emptied_parents.insert(parent(path));
                self.plan.marks[0].push(Mark::Mortal.at(path));
                return;
            }
            let mut own = self.ledger.own(path);
            let may_have_ended = match node.life {
                Some(Life::TimeToLive { .. }) => {
                    own.all(|entry| history.mzxid > entry.record.finished)
                }
                Some(_) => false,
                None => own.any(|entry| entry.has(Mark::Mortal, path)),
            };
            conflict = conflict.filter(|_| !is_due && !may_have_ended);
        }
        self.refuse(path, conflict);
        self.changed_parents.insert(parent(path));
        let is_revived = conflict.is_some();
        self.mark(is_revived, path, &node.as_present(), is_revived);
        if has_children {
            self.limit_later(&mut node, history);
        }
        let steps = match limited_life(&node) {
            Some(_) => &mut self.last_steps,
            None => &mut self.plan.steps,
        };
        steps.push((Step::Create { node, is_revived }, index));
    }

    /// Returns why a missing node is gone, if the cluster has had it before.
    fn removal(&self, node: &CopiedNode) -> Option<Conflict> {
        let (survey, czxid) = (self.survey, node.history.czxid);
        if czxid == Zxid::ZERO {
            return None;
        }
        if let Some(copied) = survey.copied {
            return copied.contains(&node.path).then_some(Conflict::Deleted);
        }
        // The export of nodes that clients have created here is a source without a record.
        if self
            .ledger
            .own(&node.path)
            .all(|entry| entry.written == Zxid::ZERO)
            && let Some((above, Some(here))) = upwards(&node.path)
                .find_map(|path| survey.pair(path).filter(|(_, here)| here.is_some()))
            && is_same_node(above.history, here.history)
            && has_children_after(here.history, czxid)
        {
            return Some(Conflict::Deleted);
        }
        let mut records = self.ledger.own(&node.path).map(|entry| &entry.record);
        records.find_map(|record| {
            let above = upwards(&node.path).find_map(|path| survey.pair(path)?.1);
            // The steps of an import do not show in the parent, and those of a client do.
            let is_used = |since| above.map(|above| has_children_after(above.history, since));
            let is_deleted = if czxid <= record.finished {
                is_used(record.begun).unwrap_or(true)
            } else if czxid <= record.begun {
                is_used(record.checked).unwrap_or(record.root == survey.root)
            } else {
                // A client can have created the node here, before an export.
                czxid > floor_above(record.begun) && is_used(czxid) == Some(true)
            };
            let is_newer = survey.zxid < record.begun;
            is_deleted
                .then_some(Conflict::Deleted)
                .or(is_newer.then_some(Conflict::Newer))
        })
    }

    /// Returns the marks of the topmost foreign nodes.
    fn foreign_marks(&self) -> Vec<u64> {
        let tops = self
            .foreign
            .iter()
            .filter(|path| !self.foreign.contains(parent(path)));
        let marks: Vec<_> = tops.map(|path| Mark::Foreign.at(path)).collect();
        match marks.len() <= MARKS_MAX / 2 {
            true => marks,
            false => vec![Mark::Crowded.at("")],
        }
    }

    /// Returns the marks for [`Ledger::former_life`].
    fn life_marks(&self) -> Vec<u64> {
        let marks = self.survey.pairs().filter_map(|(node, here)| {
            let czxid = node.history.czxid;
            let same = here.filter(|here| here.history.czxid == czxid);
            let life = node.life.or(same.map(|here| here.life));
            match life.or_else(|| self.ledger.former_life(node))? {
                Life::Unlimited => None,
                Life::Container => Some(Mark::Container(czxid).at(&node.path)),
                Life::TimeToLive { .. } => Some(Mark::Timed(czxid).at(&node.path)),
            }
        });
        marks.collect()
    }

    fn finish(mut self) -> Plan {
        let (survey, ledger) = (self.survey, self.ledger);
        let former = ledger
            .own(survey.root)
            .find(|entry| entry.record.root == survey.root);
        let begun = ledger.own(survey.root).map(|entry| entry.record.begun);
        let record = Record {
            id: former.map_or(survey.new_id(), |entry| entry.record.id),
            run: survey.run,
            root: survey.root.to_owned(),
            begun: begun.fold(survey.zxid, Zxid::max),
            finished: former.map_or(Zxid::ZERO, |entry| entry.record.finished),
            checked: survey.checked,
        };
        let kept = former
            .filter(|_| !survey.is_whole)
            .map(|entry| &entry.marks);
        let mut witnesses = Vec::from_iter(
            survey
                .nodes
                .iter()
                .filter(|node| node.history.czxid > Zxid::ZERO),
        );
        witnesses.sort_by_cached_key(|node| (node.path.matches('/').count(), node.history.czxid));
        witnesses.truncate(WITNESSES_MAX.saturating_sub(kept.map_or(0, BTreeSet::len)));
        let witnesses = Vec::from_iter(
            witnesses
                .iter()
                .map(|node| Mark::Witness(node.history).at(&node.path)),
        );
        let lives = self.life_marks();
        let join = |parts: [&[u64]; 4]| {
            let mut marks = kept.cloned().unwrap_or_default();
            for mark in parts.into_iter().flatten().chain(&lives) {
                if marks.len() < MARKS_MAX {
                    marks.insert(*mark);
                }
            }
            Vec::from_iter(marks)
        };
        let [before, after] = std::mem::take(&mut self.plan.marks);
        let unfinished = survey.is_whole.then(|| Mark::Unfinished.at(""));
        let first = join([
            unfinished.as_slice(),
            &self.foreign_marks(),
            &witnesses,
            &before,
        ]);
        self.foreign.retain(|path| survey.pair(path).is_none());
        for step in self.plan.outline() {
            self.foreign.remove(step.path());
        }
        let marks = [
            first,
            join([&self.foreign_marks(), &witnesses, &after, &before]),
        ];
        Plan {
            has_same_marks: kept
                .is_some_and(|kept| marks.iter().all(|marks| marks.iter().eq(kept))),
            finished: if survey.is_whole {
                record.finished.max(survey.zxid)
            } else {
                record.finished
            },
            record,
            marks,
            ..self.plan
        }
    }
}
