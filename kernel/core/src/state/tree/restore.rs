//! Builds the tree from the records of a checkpoint.

use folkmoot_proto::split_last;

use super::{CHUNK_BITS, Extra, NodeId, Tree};
use crate::state::value::{Directory, NodeRecord};

impl Tree {
    /// Adds a node from a checkpoint, before its children. Adds nothing and returns false if its
    /// parent does not exist or cannot have children, or if an ephemeral node has any.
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
        let parent = split_last(path).map(|(parent, _)| self.find(parent));
        let fits = match parent {
            None => self.nodes == 0,
            Some(None) => false,
            Some(Some(parent)) => !matches!(self.extra(self.slot(parent)), Some(Extra::Owner(_))),
        };
        if !fits {
            return false;
        }
        let id = self.insert(path, record.fixed, data);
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

    /// Returns a node whose number of children differs from its record.
    pub(in crate::state) fn miscounted(&self) -> Option<NodeId> {
        let ids = self
            .chunks
            .iter()
            .zip(0_u32..)
            .flat_map(|(chunk, chunk_at)| {
                let first = chunk_at << CHUNK_BITS;
                (first..).take(chunk.len()).map(NodeId)
            });
        { ids }.find(|&id| match self.extra(self.slot(id)) {
            Some(Extra::Directory(directory)) => directory.count != directory.children.len() as u64,
            _ => false,
        })
    }
}
