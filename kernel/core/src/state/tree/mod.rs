//! The tree of nodes in memory.
//!
//! A node takes a slot of 72 bytes in a chunk, and one allocation for its name and value. Fields
//! that only directories and ephemeral nodes need are in a side table. Nodes are found by parent
//! and name in hash tables that are never iterated; each directory keeps its children sorted.

mod children;
mod dirty;
mod index;
mod recount;
mod restore;
mod walk;

use core::hint::black_box;

use folkmoot_proto::client::Stat;
use folkmoot_proto::import::History;
use folkmoot_proto::{SessionId, WallTime, Zxid, split_last};

use self::children::Children;
use self::dirty::Mark;
use self::index::Index;
pub(super) use self::walk::Below;
use super::apply::Stamp;
use super::value::{Directory, Node, NodeFixed};

/// Slots in a chunk: large enough that a million nodes need few chunks, small enough that
/// allocating one causes no pause.
const CHUNK_SLOTS: usize = 1 << CHUNK_BITS;
const CHUNK_BITS: u32 = 12;

const CACHE_LINE_BYTES: usize = 64;
/// The processor loads the rest of a larger node ahead by itself.
const PREFETCHED_LINES: usize = 4;

/// Identifies a node of a tree for as long as the node exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NodeId(u32);

const ROOT: NodeId = NodeId(0);

/// Marks a slot without a row in the side table.
const NO_EXTRA: u32 = u32::MAX;

#[derive(Debug, Default)]
pub(super) struct Tree {
    chunks: Vec<Vec<Slot>>,
    free_slots: Vec<NodeId>,
    extras: Vec<Extra>,
    free_extras: Vec<u32>,
    index: Index,
    nodes: u64,
    /// The directory last written to, because the next write is often to the same one.
    recent: Option<(String, NodeId)>,
    /// The nodes that the next checkpoint writes.
    dirty: Vec<NodeId>,
    /// The mark of these nodes.
    mark: Mark,
}

#[derive(Debug)]
struct Slot {
    /// The name, followed by the value.
    bytes: Box<[u8]>,
    czxid: Zxid,
    mzxid: Zxid,
    ctime: WallTime,
    mtime: WallTime,
    version: u64,
    parent: NodeId,
    /// The row in the side table, or [`NO_EXTRA`].
    extra: u32,
    name_len: u16,
    /// The delta that lacks this node.
    dirty: Option<Mark>,
    /// Whether a checkpoint has this node, so that its removal must be written, too.
    is_stored: bool,
    /// Whether the node has a record of attributes. Few have one, and each write looks for it.
    has_attributes: bool,
}

const _: () = assert!(
    size_of::<Slot>() == 72,
    "every further byte costs 1 MB for a million nodes"
);

#[derive(Debug)]
enum Extra {
    Free,
    Owner(SessionId),
    Directory(Box<DirectoryExtra>),
}

#[derive(Debug)]
struct DirectoryExtra {
    pzxid: Zxid,
    cversion: u64,
    sequence: u64,
    /// The number of children in the node's record. It is updated after the child was added or
    /// removed.
    count: u64,
    /// The number of nodes below this one.
    below: u64,
    children: Children,
}

impl Slot {
    fn name(&self) -> &[u8] {
        self.bytes.split_at(usize::from(self.name_len)).0
    }

    fn data(&self) -> &[u8] {
        self.bytes.split_at(usize::from(self.name_len)).1
    }
}

impl Tree {
    /// Returns the time of the last creation or change of a node. It visits all slots.
    pub(super) fn last_write(&self) -> WallTime {
        let last = self.chunks.iter().flatten().max_by_key(|slot| slot.mzxid);
        last.map_or(WallTime(0), |slot| slot.mtime)
    }

    pub(super) fn find(&self, path: &str) -> Option<NodeId> {
        if self.nodes == 0 {
            return None;
        }
        if let Some((recent, id)) = &self.recent {
            if recent == path {
                return Some(*id);
            }
            if let Some((parent, name)) = split_last(path)
                && recent == parent
            {
                return self.child(*id, name.as_bytes());
            }
        }
        let names = path.as_bytes().split(|&byte| byte == b'/');
        let mut at = ROOT;
        for name in names.filter(|name| !name.is_empty()) {
            at = self.child(at, name)?;
        }
        Some(at)
    }

    /// Loads nodes into the processor's cache. Finding a node takes three cache misses in a row. In
    /// separate loops, those of different nodes overlap.
    pub(super) fn prefetch<'a>(&self, expected: usize, paths: impl Iterator<Item = &'a str>) {
        let mut names = Vec::with_capacity(expected);
        names.extend(paths.filter_map(|path| {
            let (parent, name) = split_last(path)?;
            Some((self.find(parent)?, name.as_bytes()))
        }));
        let candidate = |(parent, name): &(NodeId, &[u8])| self.index.find(*parent, name, |_| true);
        let ids: Vec<_> = names.iter().map(candidate).collect();
        let slots = ids.iter().map(|id| self.slot(id.unwrap_or(ROOT)));
        let contents: Vec<_> = slots.map(|slot| (&*slot.bytes, slot.dirty)).collect();
        for (bytes, _) in black_box(contents) {
            for byte in bytes
                .iter()
                .step_by(CACHE_LINE_BYTES)
                .take(PREFETCHED_LINES)
            {
                black_box(*byte);
            }
        }
    }

    /// Remembers a directory that is being written to.
    fn note_recent(&mut self, path: &str, id: NodeId) {
        match &mut self.recent {
            Some((recent, _)) if recent == path => {}
            Some((recent, recent_id)) => {
                recent.clear();
                recent.push_str(path);
                *recent_id = id;
            }
            None => self.recent = Some((path.to_owned(), id)),
        }
    }

    /// Returns the node at a path, for a write.
    pub(super) fn find_to_change(&mut self, path: &str) -> Option<NodeId> {
        let id = self.find(path)?;
        if let Some((parent, _)) = split_last(path) {
            self.note_recent(parent, self.slot(id).parent);
        }
        Some(id)
    }

    pub(super) fn node(&self, id: NodeId) -> Node<'_> {
        let slot = self.slot(id);
        let mut stat = Stat {
            czxid: slot.czxid,
            mzxid: slot.mzxid,
            pzxid: slot.czxid,
            ctime: slot.ctime,
            mtime: slot.mtime,
            version: slot.version,
            data_length: u32::try_from(slot.data().len()).unwrap_or(u32::MAX),
            ..Stat::default()
        };
        let mut sequence = 0;
        match self.extra(slot) {
            Some(Extra::Directory(directory)) => {
                stat.pzxid = directory.pzxid;
                stat.cversion = directory.cversion;
                stat.num_children = directory.count;
                sequence = directory.sequence;
            }
            Some(Extra::Owner(owner)) => stat.ephemeral_owner = Some(*owner),
            Some(Extra::Free) | None => {}
        }
        Node {
            data: slot.data(),
            stat,
            sequence,
        }
    }

    /// Returns the last component of a node's path.
    pub(super) fn name(&self, id: NodeId) -> &str {
        match core::str::from_utf8(self.slot(id).name()) {
            Ok(name) => name,
            Err(error) => panic!("a node's name is not valid UTF-8: {error}"),
        }
    }

    pub(super) fn path(&self, id: NodeId) -> String {
        let mut names = Vec::new();
        let mut at = id;
        while at != ROOT {
            names.push(self.name(at));
            at = self.slot(at).parent;
        }
        if names.is_empty() {
            return "/".to_owned();
        }
        let mut path = String::with_capacity(names.iter().map(|name| name.len() + 1).sum());
        for name in names.iter().rev() {
            path.push('/');
            path.push_str(name);
        }
        path
    }

    /// Adds a node without children. Its parent must exist, and the node itself must not.
    pub(super) fn insert(&mut self, path: &str, fixed: NodeFixed, data: &[u8]) -> NodeId {
        let Some((parent_path, name)) = split_last(path) else {
            assert!(self.nodes == 0, "the root already exists");
            return self.add_slot(ROOT, "", fixed, data);
        };
        let Some(parent) = self.find(parent_path) else {
            panic!("the parent of {path} does not exist");
        };
        self.note_recent(parent_path, parent);
        let id = self.insert_child(parent, name, fixed, data);
        self.index.insert(id, |id| key_of(&self.chunks, id));
        id
    }

    /// Adds a child, but not to the index. The parent must exist and have no child with this name.
    fn insert_child(
        &mut self,
        parent: NodeId,
        name: &str,
        fixed: NodeFixed,
        data: &[u8],
    ) -> NodeId {
        let id = self.add_slot(parent, name, fixed, data);
        let directory = directory_mut(
            &mut self.chunks,
            &mut self.extras,
            &mut self.free_extras,
            parent,
        );
        let mut children = core::mem::take(&mut directory.children);
        children.insert(name.as_bytes(), id, |id| self.slot(id).name());
        self.directory_of(parent).children = children;
        self.count_in_ancestors(parent, 1);
        id
    }

    pub(super) fn set_data(&mut self, id: NodeId, data: &[u8], version: u64, stamp: Stamp) {
        let slot = self.slot_mut(id);
        let name_len = usize::from(slot.name_len);
        if slot.bytes.len() == name_len + data.len() {
            slot.bytes.split_at_mut(name_len).1.copy_from_slice(data);
        } else {
            slot.bytes = [slot.name(), data].concat().into();
        }
        slot.version = version;
        slot.mzxid = stamp.zxid;
        slot.mtime = stamp.wall_time;
    }

    pub(super) fn set_history(&mut self, id: NodeId, history: &History) {
        let slot = self.slot_mut(id);
        (slot.czxid, slot.mzxid) = (history.czxid, history.mzxid);
        (slot.ctime, slot.mtime) = (history.ctime, history.mtime);
        slot.version = history.version.into();
        // A node that has never had a child needs no row in the side table.
        if slot.extra != NO_EXTRA || history.pzxid != history.czxid || history.cversion != 0 {
            let directory = self.directory_of(id);
            (directory.pzxid, directory.cversion) = (history.pzxid, history.cversion.into());
        }
    }

    /// Sets the fields of a node that depend on its children. `children` must be their actual
    /// number.
    pub(super) fn set_directory(&mut self, id: NodeId, directory: Directory) {
        let extra = self.directory_of(id);
        assert!(
            extra.children.len() as u64 == directory.children,
            "a node has {} children, but its record counts {}",
            extra.children.len(),
            directory.children
        );
        extra.pzxid = directory.pzxid;
        extra.cversion = directory.cversion;
        extra.sequence = directory.sequence;
        extra.count = directory.children;
    }

    /// Removes a node that has no children and is not the root.
    pub(super) fn remove(&mut self, id: NodeId) {
        assert!(id != ROOT, "the root cannot be removed");
        let slot = self.slot(id);
        let (parent, extra) = (slot.parent, slot.extra);
        if let Some(Extra::Directory(directory)) = self.extra(slot) {
            assert!(
                directory.children.len() == 0,
                "a node with children cannot be removed"
            );
        }
        let chunks = &self.chunks;
        let name_of = |id: NodeId| slot_of(chunks, id).name();
        self.index.remove(parent, name_of(id), id);
        let mut children = core::mem::take(&mut self.directory_of(parent).children);
        children.remove(self.slot(id).name(), |id| self.slot(id).name());
        self.directory_of(parent).children = children;
        self.count_in_ancestors(parent, -1);
        if let Some(row) = self.extras.get_mut(extra as usize) {
            *row = Extra::Free;
            self.free_extras.push(extra);
        }
        if self
            .recent
            .as_ref()
            .is_some_and(|(_, recent)| *recent == id)
        {
            self.recent = None;
        }
        let slot = self.slot_mut(id);
        slot.bytes = Box::default();
        slot.name_len = 0;
        slot.extra = NO_EXTRA;
        slot.dirty = None;
        self.free_slots.push(id);
        self.nodes -= 1;
    }

    /// Returns the children whose names are after `after`, sorted by name.
    pub(super) fn children_after(
        &self,
        id: NodeId,
        after: Option<&str>,
    ) -> impl Iterator<Item = NodeId> {
        let children = self.children(id).into_iter();
        let after = after.map(str::as_bytes);
        children.flat_map(move |children| children.after(after, |id| self.slot(id).name()))
    }

    /// Returns the number of nodes below a node.
    pub(super) fn count_below(&self, id: NodeId) -> u64 {
        match self.extra(self.slot(id)) {
            Some(Extra::Directory(directory)) => directory.below,
            _ => 0,
        }
    }

    /// Counts a child that was added to a node, or removed from it.
    fn count_in_ancestors(&mut self, mut id: NodeId, change: i64) {
        loop {
            let directory = self.directory_of(id);
            // The next recount finds a count that is too low (rule R62).
            directory.below = directory.below.saturating_add_signed(change);
            if id == ROOT {
                return;
            }
            id = self.slot(id).parent;
        }
    }

    pub(super) fn has_attributes(&self, id: NodeId) -> bool {
        self.slot(id).has_attributes
    }

    /// Records whether the node at a path has attributes.
    pub(super) fn mark_attributes(&mut self, path: &str, has_attributes: bool) {
        if let Some(id) = self.find(path) {
            self.slot_mut(id).has_attributes = has_attributes;
        }
    }

    pub(super) fn child(&self, parent: NodeId, name: &[u8]) -> Option<NodeId> {
        self.index.find(parent, name, |id| {
            let slot = self.slot(id);
            slot.parent == parent && slot.name() == name
        })
    }

    fn children(&self, id: NodeId) -> Option<&Children> {
        match self.extra(self.slot(id))? {
            Extra::Directory(directory) => Some(&directory.children),
            _ => None,
        }
    }

    fn slot(&self, id: NodeId) -> &Slot {
        slot_of(&self.chunks, id)
    }

    fn slot_mut(&mut self, id: NodeId) -> &mut Slot {
        slot_of_mut(&mut self.chunks, id)
    }

    fn extra(&self, slot: &Slot) -> Option<&Extra> {
        self.extras.get(slot.extra as usize)
    }

    fn directory_of(&mut self, id: NodeId) -> &mut DirectoryExtra {
        directory_mut(
            &mut self.chunks,
            &mut self.extras,
            &mut self.free_extras,
            id,
        )
    }

    fn add_slot(&mut self, parent: NodeId, name: &str, fixed: NodeFixed, data: &[u8]) -> NodeId {
        let Ok(name_len) = u16::try_from(name.len()) else {
            panic!("a name of {} bytes is longer than any path", name.len());
        };
        let extra = match fixed.owner {
            Some(owner) => add_extra(&mut self.extras, &mut self.free_extras, Extra::Owner(owner)),
            None => NO_EXTRA,
        };
        let slot = Slot {
            bytes: [name.as_bytes(), data].concat().into(),
            czxid: fixed.czxid,
            mzxid: fixed.czxid,
            ctime: fixed.ctime,
            mtime: fixed.ctime,
            version: 0,
            parent,
            extra,
            name_len,
            dirty: None,
            is_stored: false,
            has_attributes: false,
        };
        self.nodes += 1;
        if let Some(id) = self.free_slots.pop() {
            *self.slot_mut(id) = slot;
            return id;
        }
        // All slots are in use, so that the next slot's number equals the previous number of nodes.
        let Ok(id) = u32::try_from(self.nodes - 1) else {
            panic!("the tree is full: it can have at most 2^32 nodes");
        };
        match self.chunks.last_mut() {
            Some(chunk) if chunk.len() < CHUNK_SLOTS => chunk.push(slot),
            _ => {
                let mut chunk = Vec::with_capacity(CHUNK_SLOTS);
                chunk.push(slot);
                self.chunks.push(chunk);
            }
        }
        NodeId(id)
    }
}

fn slot_of(chunks: &[Vec<Slot>], id: NodeId) -> &Slot {
    let chunk = chunks.get((id.0 >> CHUNK_BITS) as usize);
    let slot = chunk.and_then(|chunk| chunk.get(id.0 as usize & (CHUNK_SLOTS - 1)));
    let Some(slot) = slot else {
        panic!("node slot {} does not exist", id.0);
    };
    slot
}

/// Returns the parent and the name of a node.
fn key_of(chunks: &[Vec<Slot>], id: NodeId) -> (NodeId, &[u8]) {
    let slot = slot_of(chunks, id);
    (slot.parent, slot.name())
}

fn slot_of_mut(chunks: &mut [Vec<Slot>], id: NodeId) -> &mut Slot {
    let chunk = chunks.get_mut((id.0 >> CHUNK_BITS) as usize);
    let slot = chunk.and_then(|chunk| chunk.get_mut(id.0 as usize & (CHUNK_SLOTS - 1)));
    let Some(slot) = slot else {
        panic!("node slot {} does not exist", id.0);
    };
    slot
}

fn add_extra(extras: &mut Vec<Extra>, free: &mut Vec<u32>, extra: Extra) -> u32 {
    if let Some(row) = free.pop()
        && let Some(place) = extras.get_mut(row as usize)
    {
        *place = extra;
        return row;
    }
    extras.push(extra);
    match u32::try_from(extras.len() - 1) {
        Ok(row) => row,
        Err(_) => panic!("the side table is full: it can have at most 2^32 rows"),
    }
}

/// Returns a directory's row in the side table, and adds it if there is none.
fn directory_mut<'a>(
    chunks: &mut [Vec<Slot>],
    extras: &'a mut Vec<Extra>,
    free: &mut Vec<u32>,
    id: NodeId,
) -> &'a mut DirectoryExtra {
    let slot = slot_of_mut(chunks, id);
    if slot.extra == NO_EXTRA {
        let directory = DirectoryExtra {
            pzxid: slot.czxid,
            cversion: 0,
            sequence: 0,
            count: 0,
            below: 0,
            children: Children::default(),
        };
        slot.extra = add_extra(extras, free, Extra::Directory(Box::new(directory)));
    }
    match extras.get_mut(slot.extra as usize) {
        Some(Extra::Directory(directory)) => directory,
        _ => panic!("an ephemeral node cannot have children"),
    }
}
