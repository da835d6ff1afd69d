//! The numbers of nodes below each node, which the tree keeps beside its records (rule R62).

use super::{NodeId, ROOT, Tree};
use crate::state::progress;

impl Tree {
    /// Returns whether the count of the nodes below a node agrees with those of its children.
    pub(in crate::state) fn is_counted(&self, id: NodeId) -> bool {
        self.count_below(id) == self.count_from_children(id)
    }

    /// Recounts each node's descendants, and clears the attribute marks.
    pub(in crate::state) fn derive_anew(&mut self) {
        let (mut nodes, mut done) = (vec![ROOT], 0);
        while let Some(&id) = nodes.get(done) {
            nodes.extend(self.children_after(id, None));
            done += 1;
            progress::report(done);
        }
        // Children come after their parent in this list.
        for id in nodes.into_iter().rev() {
            self.slot_mut(id).has_attributes = false;
            if !self.is_counted(id) {
                self.directory_of(id).below = self.count_from_children(id);
            }
        }
    }

    fn count_from_children(&self, id: NodeId) -> u64 {
        let children = self.children_after(id, None);
        children.map(|child| 1 + self.count_below(child)).sum()
    }

    #[cfg(test)]
    pub(in crate::state) fn miscount(&mut self, id: NodeId) {
        self.directory_of(id).below += 1;
    }
}
