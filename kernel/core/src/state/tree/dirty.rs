//! The nodes that checkpoints lack.

use super::{NodeId, Tree};

/// Distinguishes the next delta from the one that is being copied. A delta thus begins without
/// touching its nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Mark(bool);

impl Tree {
    /// Marks a node for the next delta.
    pub(in crate::state) fn mark_dirty(&mut self, id: NodeId) {
        let mark = self.mark;
        let former = self.slot_mut(id).dirty.replace(mark);
        match former {
            None => self.dirty.push(id),
            Some(former) => assert!(former == mark, "a node changed before its delta copied it"),
        }
    }

    /// Returns whether a node is marked for the next delta.
    pub(in crate::state) fn is_dirty(&self, id: NodeId) -> bool {
        self.slot(id).dirty == Some(self.mark)
    }

    /// Begins a delta, and returns its nodes. These include freed slots, and reused ones twice.
    pub(in crate::state) fn begin_delta(&mut self) -> Vec<NodeId> {
        self.mark = Mark(!self.mark.0);
        core::mem::take(&mut self.dirty)
    }

    /// Returns true, once, for each node of the delta that has begun.
    pub(in crate::state) fn take_for_delta(&mut self, id: NodeId) -> bool {
        let next = self.mark;
        let slot = self.slot_mut(id);
        let is_taken = slot.dirty.take_if(|mark| *mark != next).is_some();
        slot.is_stored |= is_taken;
        is_taken
    }

    /// Returns whether a checkpoint has the node.
    pub(in crate::state) fn is_stored(&self, id: NodeId) -> bool {
        self.slot(id).is_stored
    }
}
