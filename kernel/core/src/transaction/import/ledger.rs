//! Finds out from the records of earlier imports who has written a node (rule R65).
//!
//! The cluster continues above the zxid of a record, so a higher zxid in a stat is a client's. Marks
//! list the exceptions. A mark that does not fit into a record makes later imports refuse more.

use std::collections::BTreeSet;
use std::iter::successors;

use folkmoot_proto::client::SnapshotNode;
use folkmoot_proto::import::{CopiedNode, History, Present, Record, floor_above};
use folkmoot_proto::zookeeper::{Life, ROOT};
use folkmoot_proto::{Zxid, split_last};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::apply::{decode_record, is_ahead, records};
use super::plan::{Conflict, Survey};
use crate::state::kernel_nodes::{self, BadNode};
use crate::state::{View, is_within};

/// A fact about a path. Records store its hash, which must therefore never change.
#[derive(Clone, Copy)]
pub(super) enum Mark {
    /// The source has a node with this creation, by which it is recognised.
    Witness(History),
    /// The import has not written this node, nor those below it.
    Foreign,
    /// There are too many foreign nodes to list.
    Crowded,
    /// The import has left this version of the access control list, whose changes have no zxid.
    List(u32),
    /// The import has left this version of the value, with other numbers than the source's.
    Raised(u32),
    /// The cluster can delete the node by itself.
    Mortal,
    /// The import has not written all its steps.
    Unfinished,
    /// The node with this `czxid` is a container, which a running ZooKeeper does not show.
    Container(Zxid),
    /// The node with this `czxid` has a time to live.
    Timed(Zxid),
}

impl Mark {
    pub(super) fn at(self, path: &str) -> u64 {
        let numbers: [u64; 3] = match self {
            Self::Witness(history) => [1, history.czxid.0, history.ctime.0],
            Self::Foreign => [2, 0, 0],
            Self::Crowded => [3, 0, 0],
            Self::List(version) => [4, version.into(), 0],
            Self::Raised(version) => [5, version.into(), 0],
            Self::Mortal => [6, 0, 0],
            Self::Unfinished => [7, 0, 0],
            Self::Container(czxid) => [16, czxid.0, 0],
            Self::Timed(czxid) => [17, czxid.0, 0],
        };
        let seed = xxh3_64_with_seed(numbers.map(u64::to_le_bytes).as_flattened(), 0);
        xxh3_64_with_seed(path.as_bytes(), seed)
    }
}

/// Returns a path and those above it.
pub(super) fn upwards(path: &str) -> impl Iterator<Item = &str> {
    successors(Some(path), |path| Some(split_last(path)?.0))
}

/// Returns whether two stats have the same creation. The roots of all ensembles have none.
pub(super) fn is_same_node(one: History, other: History) -> bool {
    one.czxid > Zxid::ZERO && (one.czxid, one.ctime) == (other.czxid, other.ctime)
}

/// Returns whether the cluster has created or deleted a child after this zxid. An import puts the
/// beginning of an epoch into the parents of the nodes that it leaves out.
pub(super) fn has_children_after(history: History, zxid: Zxid) -> bool {
    history.pzxid > zxid && !history.pzxid.0.is_multiple_of(1 << 32)
}

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) record: Record,
    pub(super) marks: BTreeSet<u64>,
    /// The zxid of the import's last call.
    pub(super) written: Zxid,
    is_same_source: bool,
}

impl Entry {
    pub(super) fn has(&self, mark: Mark, path: &str) -> bool {
        self.marks.contains(&mark.at(path))
    }

    pub(super) fn has_raised(&self, path: &str, history: History) -> bool {
        history.mzxid <= self.written && self.has(Mark::Raised(history.version), path)
    }
}

/// The records of the imports that overlap a subtree, the latest one first.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    entries: Vec<Entry>,
    /// Whether the cluster and the source have a node in common.
    pub(super) is_related: bool,
}

impl Ledger {
    /// Returns the records of all imports.
    ///
    /// # Errors
    ///
    /// A record or its marks are bad. Without marks, nodes of clients would count as copies (rule R76).
    pub fn read(view: &impl View) -> Result<Self, BadNode> {
        let mut ledger = Self::default();
        for read in records(view) {
            let (record, written) = read?;
            let marks = kernel_nodes::import_marks(record.id).read(view)?;
            ledger.insert(record, marks.unwrap_or_default(), written, false);
        }
        Ok(ledger)
    }

    /// Returns the records among nodes that a client has read.
    ///
    /// # Errors
    ///
    /// One of them is bad.
    pub fn records_among(nodes: &[SnapshotNode]) -> Result<Vec<Record>, BadNode> {
        let decode = |node: &SnapshotNode| decode_record(&node.path, &node.data).transpose();
        nodes.iter().filter_map(decode).collect()
    }

    /// Returns the records, the latest one first.
    pub fn records(&self) -> impl Iterator<Item = &Record> {
        self.entries.iter().map(|entry| &entry.record)
    }

    /// Returns the tops of the parts of a subtree whose last import has not ended.
    #[must_use]
    pub fn unfinished<'a>(&'a self, top: &'a str) -> Vec<&'a str> {
        let (mut later, mut found) = (Vec::new(), Vec::new());
        for entry in self.entries.iter().filter(|it| it.record.overlaps(top)) {
            let record = &entry.record;
            let part = if is_within(top, &record.root) {
                top
            } else {
                record.root.as_str()
            };
            // The zxids show a command that follows changes, but not a repetition from the same files.
            let is_open = record.finished < record.begun || entry.has(Mark::Unfinished, "");
            if is_open && !later.iter().any(|root: &&str| is_within(part, root)) {
                found.push(part);
            }
            later.push(part);
        }
        found
    }

    /// Returns the tops of the copies that were made from a later state of a source at `zxid`.
    /// `has_original` returns whether that source has a node with the same creation.
    pub fn ahead_of(
        &self,
        view: &impl View,
        zxid: Zxid,
        has_original: impl Fn(History) -> bool,
    ) -> Vec<&str> {
        let is_same_source = |entry: &&Entry| {
            let root = &entry.record.root;
            let names = view.children(root, None, usize::MAX).into_iter();
            let mut paths = names
                .map(|name| format!("{root}/{name}"))
                .chain([root.clone()]);
            paths.any(|path| {
                let history = view.node(&path).map(|node| History::from_stat(&node.stat));
                history.is_some_and(|it| entry.has(Mark::Witness(it), &path) && has_original(it))
            })
        };
        let ahead = self.entries.iter().filter(|it| zxid < it.record.begun);
        ahead
            .filter(is_same_source)
            .map(|it| it.record.root.as_str())
            .collect()
    }

    /// Adds the record at the first of these nodes, if it is one. Its marks can follow.
    ///
    /// # Errors
    ///
    /// The record or its marks are bad.
    pub fn add(&mut self, nodes: &[SnapshotNode]) -> Result<(), BadNode> {
        let Some((first, rest)) = nodes.split_first() else {
            return Ok(());
        };
        let Some(record) = decode_record(&first.path, &first.data)? else {
            return Ok(());
        };
        let node = kernel_nodes::import_marks(record.id);
        let marks = rest.iter().find(|it| it.path == node.path());
        let marks = marks.map(|it| node.decode(&it.data)).transpose()?;
        self.insert(record, marks.unwrap_or_default(), first.stat.mzxid, false);
        Ok(())
    }

    /// Takes over the record that this import has completed by the zxid `written`.
    pub fn update(&mut self, record: Record, marks: &[u64], written: Zxid) {
        self.insert(record, marks.to_vec(), written, true);
    }

    fn insert(&mut self, record: Record, marks: Vec<u64>, written: Zxid, is_same_source: bool) {
        let entry = Entry {
            record,
            marks: BTreeSet::from_iter(marks),
            written,
            is_same_source,
        };
        self.entries
            .retain(|other| other.record.id != entry.record.id);
        let place = self
            .entries
            .partition_point(|other| other.written > entry.written);
        self.entries.insert(place, entry);
    }

    /// Finds the records that have the same source as a survey of the whole subtree.
    pub fn recognise(&mut self, survey: &Survey<'_>) {
        for entry in &mut self.entries {
            let is_witness = |node: &CopiedNode| entry.has(Mark::Witness(node.history), &node.path);
            entry.is_same_source =
                entry.record.run == survey.run || survey.nodes.iter().any(is_witness);
        }
        let mut unrecorded = None;
        for (node, here) in survey.pairs() {
            let Some(here) = here.filter(|here| is_same_node(here.history, node.history)) else {
                continue;
            };
            self.is_related = true;
            let writer = self.writer(&node.path, here.history);
            if let Some(entry) = writer.and_then(|index| self.entries.get_mut(index)) {
                // An overwritten node can keep the creation that another source gave it.
                entry.is_same_source |= here.history.mzxid <= entry.record.begun
                    && !entry.has_raised(&node.path, here.history)
                    && !entry.has(Mark::Crowded, "");
            } else {
                unrecorded = unrecorded.max(Some(node.history.czxid));
            }
        }
        if let Some(floor) = unrecorded.map(floor_above)
            && floor < survey.checked
            && self.own(survey.root).next().is_none()
        {
            self.assume_record(survey, floor);
        }
    }

    /// Adds a record for an import at feature level 2, which has left none. It has advanced the
    /// cluster to `floor` or beyond.
    fn assume_record(&mut self, survey: &Survey<'_>, floor: Zxid) {
        let was_deleted_there = |path: &str, history: History| {
            let parent = upwards(path).find_map(|path| survey.pair(path));
            parent.is_some_and(|(node, here)| {
                node.path != ROOT
                    && node.history.ctime <= history.ctime
                    && here.is_some_and(|here| here.history.pzxid < node.history.pzxid)
            })
        };
        let replaced = survey.pairs().filter_map(|(node, here)| {
            let history = here?.history;
            (history.czxid != node.history.czxid && node.path != survey.root)
                .then_some((&node.path, history))
        });
        let extra = survey
            .extra
            .iter()
            .map(|extra| (&extra.path, extra.here.history));
        let foreign = replaced.chain(extra).filter(|(path, history)| {
            !split_last(path).is_some_and(|(parent, _)| was_deleted_there(parent, *history))
        });
        let zxid = survey.zxid.min(floor);
        self.entries.push(Entry {
            record: Record {
                id: survey.new_id(),
                run: survey.run,
                root: survey.root.to_owned(),
                begun: zxid,
                finished: zxid,
                checked: floor,
            },
            marks: foreign.map(|(path, _)| Mark::Foreign.at(path)).collect(),
            written: Zxid::ZERO,
            is_same_source: true,
        });
    }

    /// Returns the records of this source that cover a path.
    pub(super) fn own(&self, path: &str) -> impl Iterator<Item = &Entry> {
        let entries = self.entries.iter();
        entries.filter(move |entry| entry.is_same_source && is_within(path, &entry.record.root))
    }

    /// Returns the limited life that an earlier copy of a node had. The length of a time to live is
    /// not recorded, and returned as 0.
    #[must_use]
    pub fn former_life(&self, node: &CopiedNode) -> Option<Life> {
        let (path, czxid) = (&node.path, node.history.czxid);
        let has = |mark| self.own(path).any(|entry| entry.has(mark, path));
        let timed = has(Mark::Timed(czxid)).then_some(Life::TimeToLive { millis: 0 });
        timed.or(has(Mark::Container(czxid)).then_some(Life::Container))
    }

    /// Returns the position of the last import that has copied a node.
    fn writer(&self, path: &str, history: History) -> Option<usize> {
        self.entries.iter().position(|entry| {
            is_within(path, &entry.record.root)
                && (history.czxid <= entry.record.begun || entry.has_raised(path, history))
                && !upwards(path).any(|path| entry.has(Mark::Foreign, path))
        })
    }

    /// Returns why a source at `zxid` may not replace a node by `node`, or delete it.
    pub(super) fn conflict(
        &self,
        path: &str,
        here: &Present,
        node: Option<&CopiedNode>,
        zxid: Zxid,
    ) -> Option<Conflict> {
        let old = here.history;
        let same =
            node.filter(|node| (node.history.czxid, node.history.ctime) == (old.czxid, old.ctime));
        let writer = self
            .writer(path, old)
            .and_then(|index| self.entries.get(index));
        let is_own = |entry: &&Entry| {
            entry.is_same_source && (same.is_some() || !entry.has(Mark::Crowded, ""))
        };
        let Some(entry) = writer.filter(is_own).filter(|_| !here.is_ephemeral) else {
            return Some(Conflict::Foreign);
        };
        let is_raised = entry.has_raised(path, old);
        let has_value =
            here.has_same_value && same.is_some_and(|node| node.history.mzxid == old.mzxid);
        let has_list =
            here.has_same_acl && same.is_some_and(|node| node.acl_version == here.acl_version);
        let is_own_value = has_value || is_raised || old.mzxid <= entry.record.begun;
        let is_own_list =
            has_list || here.acl_version == 0 || entry.has(Mark::List(here.acl_version), path);
        if !is_own_value || !is_own_list {
            return Some(Conflict::Changed);
        }
        let is_behind = match (same, node) {
            _ if is_raised => zxid < entry.record.begun,
            (Some(node), _) => {
                let new = node.history;
                let has_later_value = new.mzxid > old.mzxid && is_ahead(new.version, old.version);
                let has_later_list = is_ahead(node.acl_version, here.acl_version);
                // A list also differs if ZooKeeper had hidden its hashes.
                let is_reread = node.acl_version == here.acl_version && zxid >= entry.record.begun;
                !((has_value || has_later_value) && (has_list || has_later_list || is_reread))
            }
            (None, Some(node)) => node.history.czxid <= old.mzxid,
            (None, None) => zxid < old.mzxid,
        };
        is_behind.then_some(Conflict::Newer)
    }

    /// Returns a node without the differences that an import of a source at `zxid` has left, because
    /// it lowers no number.
    #[must_use]
    pub fn discount(&self, node: &CopiedNode, mut here: Present, zxid: Zxid) -> Present {
        let Some(entry) = self.own(&node.path).next() else {
            return here;
        };
        let (old, new) = (here.history, node.history);
        let is_left = |old: Zxid, new: Zxid| {
            (new..=entry.written).contains(&old) && (old <= zxid || old > entry.record.begun)
        };
        if is_left(old.mzxid, new.mzxid) && !is_ahead(new.version, old.version) {
            here.history = History {
                pzxid: old.pzxid,
                cversion: old.cversion,
                ..new
            };
        }
        let next_child = node.next_child.unwrap_or(here.next_child);
        if is_left(old.pzxid, new.pzxid)
            && !is_ahead(new.cversion, old.cversion)
            && !is_ahead(next_child, here.next_child)
        {
            (here.history.pzxid, here.history.cversion) = (new.pzxid, new.cversion);
            here.next_child = next_child;
        }
        if is_ahead(here.acl_version, node.acl_version)
            && entry.has(Mark::List(here.acl_version), &node.path)
        {
            here.acl_version = node.acl_version;
        }
        here
    }
}
