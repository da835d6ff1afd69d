//! The leader's part of rule R65: an import changes only nodes that are as it has seen them, and
//! lowers none of their numbers.

use std::collections::BTreeMap;

use folkmoot_proto::effect::Effect;
use folkmoot_proto::import::{
    Apply, CopiedNode, History, IMPORTS, MARKS_MAX, Present, Record, Seen, Step,
};
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::zookeeper::GATEWAY_NODES;
use folkmoot_proto::{WallTime, Zxid, split_last};

use super::ledger::has_children_after;
use super::{bad_arguments, begin, check_node, check_path, next_child, present};
use crate::mutation::{self, Mutation};
use crate::state::kernel_nodes::{self, BadNode};
use crate::state::{LEVEL_OF_IMPORT_RECORDS, View, is_within};
use crate::transaction::revocations::check_level;
use crate::transaction::zookeeper::{change_attributes, children_ever};
use crate::transaction::{TransactionBuilder, tree};

/// Returns whether a counter that wraps around is ahead of another one.
pub(super) fn is_ahead(one: u32, other: u32) -> bool {
    one.wrapping_sub(other).cast_signed() > 0
}

pub(super) fn later(one: u32, other: u32) -> u32 {
    if is_ahead(one, other) { one } else { other }
}

/// Returns an existing node after the copy of `node`. It has the numbers of the source where these
/// are ahead, and otherwise those of a write at `now`. Only a successor counts from the beginning.
pub(super) fn merge(
    here: &Present,
    node: &CopiedNode,
    is_successor: bool,
    now: (Zxid, WallTime),
) -> Present {
    let (old, new) = (here.history, node.history);
    let mut merged = Present {
        next_child: node.next_child.unwrap_or(here.next_child),
        ..node.as_present()
    };
    let history = &mut merged.history;
    history.pzxid = new.pzxid.max(old.pzxid);
    if mutation::is_on(Mutation::ImportLowersNumbers) {
        return merged;
    }
    let is_successor = is_successor && new.czxid > old.mzxid;
    // Clients that have used the children here rely on their counters, even those of a successor.
    if !is_successor || has_children_after(old, new.czxid) {
        history.cversion = later(new.cversion, old.cversion);
        merged.next_child = later(merged.next_child, here.next_child);
    }
    if is_successor {
        return merged;
    }
    if new.czxid < old.czxid {
        (history.czxid, history.ctime) = (old.czxid, old.ctime);
    }
    let raised = |new, old: u32, is_same: bool| later(new, old.wrapping_add((!is_same).into()));
    history.version = raised(new.version, old.version, here.has_same_value);
    if new.mzxid <= old.mzxid {
        let is_written = history.version != old.version;
        (history.mzxid, history.mtime) = if is_written {
            now
        } else {
            (old.mzxid, old.mtime)
        };
    }
    merged.acl_version = raised(node.acl_version, here.acl_version, here.has_same_acl);
    if node.life.is_none() && new.ctime == old.ctime {
        merged.life = here.life;
    }
    merged
}

/// Returns the records of all imports, each with the zxid of its last call.
pub(super) fn records(view: &impl View) -> impl Iterator<Item = Result<(Record, Zxid), BadNode>> {
    let names = view.children(IMPORTS, None, usize::MAX).into_iter();
    names.filter_map(|name| {
        let path = format!("{IMPORTS}/{name}");
        let node = view.node(&path)?;
        let record = decode_record(&path, node.data).transpose()?;
        Some(record.map(|record| (record, node.stat.mzxid)))
    })
}

/// Decodes a child of [`IMPORTS`]. Returns none for those that are no records, and have no number.
/// A bad record can cover any subtree, so no import or export may go on without it (rule R76).
pub(super) fn decode_record(path: &str, value: &[u8]) -> Result<Option<Record>, BadNode> {
    match split_last(path) {
        Some((IMPORTS, name)) if name.parse::<u64>().is_ok() => {
            kernel_nodes::import(name).decode(value).map(Some)
        }
        _ => Ok(None),
    }
}

pub(crate) fn apply(builder: &mut TransactionBuilder, call: Apply) -> Result<Outcome, Refusal> {
    check_level(builder.view(), LEVEL_OF_IMPORT_RECORDS)?;
    begin(builder)?;
    if let Some(record) = &call.record {
        put_record(builder, record, call.marks)?;
        let mut writer = Writer {
            builder,
            root: &record.root,
            stats: BTreeMap::new(),
        };
        call.steps
            .into_iter()
            .try_for_each(|step| writer.step(step))?;
        while let Some(path) = writer.stats.keys().next().cloned() {
            writer.restore(&path)?;
        }
    } else if !call.steps.is_empty() {
        return Err(bad_arguments(
            "the steps of an import need its record".to_owned(),
        ));
    }
    Ok(Outcome::Invoked(Vec::new()))
}

fn put_record(
    builder: &mut TransactionBuilder,
    record: &Record,
    marks: Option<Vec<u64>>,
) -> Result<(), Refusal> {
    tree::parse(&record.root)?;
    let is_rival = |(other, written): &(Record, Zxid)| {
        other.overlaps(&record.root) && other.run != record.run && *written > record.checked
    };
    let rival = records(builder.view()).find(|other| other.as_ref().map_or(true, is_rival));
    if let Some((rival, _)) = rival.transpose()?
        && !mutation::is_on(Mutation::ImportIgnoresRival)
    {
        return Err(Refusal::NodeExists { path: rival.path() });
    }
    if builder.view().node(IMPORTS).is_none() {
        tree::put(builder, IMPORTS, Vec::new(), None)?;
    }
    kernel_nodes::import(record.id).write(builder, record)?;
    let Some(marks) = marks else {
        return Ok(());
    };
    tree::check_count("marks of an import", marks.len(), MARKS_MAX)?;
    kernel_nodes::import_marks(record.id).write(builder, &marks)
}

struct Writer<'a> {
    builder: &'a mut TransactionBuilder,
    root: &'a str,
    /// The stats and next sequence numbers with which nodes leave the transaction. A parent gets its
    /// final numbers before its children arrive, so these must not count a second time.
    stats: BTreeMap<String, (History, u32)>,
}

impl Writer<'_> {
    fn step(&mut self, step: Step) -> Result<(), Refusal> {
        check_path(self.builder.view(), step.path())?;
        self.restore(step.path())?;
        let stamp = self.builder.stamp();
        match step {
            Step::Create {
                mut node,
                is_revived,
            } => {
                check_node(self.builder, &node)?;
                if is_revived {
                    let history = &mut node.history;
                    (history.czxid, history.mzxid, history.pzxid) =
                        (stamp.zxid, stamp.zxid, stamp.zxid);
                }
                self.keep_parent(&node.path);
                let data = node.data.clone().unwrap_or_default();
                tree::create(self.builder, &node.path, data, None, false)?;
                self.finish(node)
            }
            Step::Change {
                node,
                seen,
                is_successor,
            } => {
                check_node(self.builder, &node)?;
                let here = present(self.builder.view(), &node);
                let Some(mut here) = here.filter(|here| !here.is_ephemeral) else {
                    return Err(self.replaced(node.path));
                };
                check_seen(&node.path, &here, seen)?;
                let data = node.data.clone().unwrap_or_default();
                // Servers differ in whether their own nodes are null or empty.
                here.has_same_value |= GATEWAY_NODES.contains(&&*node.path)
                    && self
                        .builder
                        .view()
                        .node(&node.path)
                        .is_some_and(|own| own.data == data);
                let merged = merge(&here, &node, is_successor, (stamp.zxid, stamp.wall_time));
                if !here.has_same_value || merged.history.mzxid != here.history.mzxid {
                    tree::set(self.builder, &node.path, data, None)?;
                }
                self.finish(CopiedNode {
                    acl_version: merged.acl_version,
                    history: merged.history,
                    life: Some(merged.life),
                    next_child: Some(merged.next_child),
                    ..node
                })
            }
            Step::Delete { path, seen } => {
                let node = CopiedNode {
                    path,
                    ..CopiedNode::default()
                };
                let Some(here) = present(self.builder.view(), &node) else {
                    return Ok(());
                };
                check_seen(&node.path, &here, seen)?;
                self.keep_parent(&node.path);
                tree::delete(self.builder, &node.path, None)
            }
            Step::Limit { path, ctime, life } => {
                let node = self.builder.view().node(&path);
                if !node.is_some_and(|node| node.stat.ctime == ctime && !node.is_ephemeral()) {
                    return Err(self.replaced(path));
                }
                change_attributes(self.builder, &path, |attributes| attributes.life = life)
            }
        }
    }

    /// Returns the refusal for a step whose node is gone. Another node can have its path.
    fn replaced(&self, path: String) -> Refusal {
        match self.builder.view().node(&path) {
            Some(_) => Refusal::NodeExists { path },
            None => Refusal::NoNode { path },
        }
    }

    /// Writes all of a node but its value.
    fn finish(&mut self, node: CopiedNode) -> Result<(), Refusal> {
        self.set_history(&node.path, node.history)?;
        change_attributes(self.builder, &node.path, |attributes| {
            (attributes.acl, attributes.acl_version) = (node.acl, node.acl_version);
            attributes.is_null = node.data.is_none();
            attributes.life = node.life.unwrap_or_default();
        })?;
        if let Some(next) = node.next_child {
            self.stats.insert(node.path, (node.history, next));
        }
        Ok(())
    }

    fn keep_parent(&mut self, path: &str) {
        let view = self.builder.view();
        if let Some((parent, _)) = split_last(path)
            && is_within(parent, self.root)
            && !self.stats.contains_key(parent)
            && let Some(node) = view.node(parent)
        {
            let kept = (
                History::from_stat(&node.stat),
                next_child(view, parent, &node.stat),
            );
            self.stats.insert(parent.to_owned(), kept);
        }
    }

    fn restore(&mut self, path: &str) -> Result<(), Refusal> {
        let Some((history, next)) = self.stats.remove(path) else {
            return Ok(());
        };
        self.set_history(path, history)?;
        let stat = tree::check(self.builder, path, None)?;
        let earlier = next.wrapping_sub(children_ever(path, &stat));
        change_attributes(self.builder, path, |node| node.earlier_children = earlier)
    }

    fn set_history(&mut self, path: &str, history: History) -> Result<(), Refusal> {
        if History::from_stat(&tree::check(self.builder, path, None)?) == history {
            return Ok(());
        }
        let (path, history) = (path.to_owned(), Box::new(history));
        self.builder.effect(Effect::SetHistory { path, history })
    }
}

fn check_seen(path: &str, here: &Present, seen: Seen) -> Result<(), Refusal> {
    if here.seen() == seen || mutation::is_on(Mutation::ImportTrustsItsCheck) {
        return Ok(());
    }
    if here.history.version == seen.version {
        // The node was created again, or has another access control list.
        let path = path.to_owned();
        return Err(Refusal::NodeExists { path });
    }
    Err(Refusal::BadVersion {
        path: path.to_owned(),
        expected: seen.version.into(),
        actual: here.history.version.into(),
    })
}
