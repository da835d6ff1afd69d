//! Builds the tree from the records of a checkpoint.

use folkmoot_proto::split_last;

use super::{Extra, Index, NodeId, Tree, key_of};
use crate::state::value::{Directory, NodeRecord};

impl Tree {
    /// Adds a node from a checkpoint, before its children. Adds nothing and returns false if its
    /// parent does not exist or cannot have children, or if an ephemeral node has any.
    ///
    /// Until [`Tree::index_restored`], only nodes with children can be found.
    pub(in crate::state) fn restore(
        &mut self,
        path: &str,
        record: &NodeRecord,
        data: &[u8],
    ) -> bool {
        let Directory {
            pzxid,
            cversion,
            sequence,
            children,
        } = record.directory;
        let is_directory = pzxid != record.fixed.czxid || cversion + sequence + children > 0;
        if is_directory && record.fixed.owner.is_some() {
            return false;
        }
        let id = match split_last(path) {
            None if self.nodes == 0 => self.insert(path, record.fixed, data),
            None => return false,
            Some((above, name)) => {
                let is_persistent =
                    |id: &NodeId| !matches!(self.extra(self.slot(*id)), Some(Extra::Owner(_)));
                let Some(parent) = self.find(above).filter(is_persistent) else {
                    return false;
                };
                self.note_recent(above, parent);
                let id = self.insert_child(parent, name, record.fixed, data);
                if children > 0 {
                    self.index.insert(id, |id| key_of(&self.chunks, id));
                }
                id
            }
        };
        let slot = self.slot_mut(id);
        slot.mzxid = record.mzxid;
        slot.mtime = record.mtime;
        slot.version = record.version;
        slot.is_stored = true;
        if is_directory {
            let directory = self.directory_of(id);
            directory.pzxid = pzxid;
            directory.cversion = cversion;
            directory.sequence = sequence;
            directory.count = children;
        }
        true
    }

    /// Adds all restored nodes to the index.
    pub(in crate::state) fn index_restored(&mut self) {
        let children = self.restored().skip(1);
        self.index = Index::build(children, |id| key_of(&self.chunks, id));
    }

    /// Returns all nodes from the root on, as long as none was removed.
    fn restored(&self) -> impl Iterator<Item = NodeId> + Clone + use<> {
        (0..).map(NodeId).take(self.nodes as usize)
    }

    /// Returns a node whose number of children differs from its record.
    pub(in crate::state) fn miscounted(&self) -> Option<NodeId> {
        self.restored().find(|&id| match self.extra(self.slot(id)) {
            Some(Extra::Directory(directory)) => directory.count != directory.children.len() as u64,
            _ => false,
        })
    }
}
