//! The source's tree beside the cluster's, as one pass has read them.

use super::check::{Checked, LeftOut};
use super::paths::{OWN, QUOTA, is_reserved};
use super::scope::Scope;
use super::target::Target;

pub(super) struct Pass {
    pub(super) scope: Scope,
    pub(super) checked: Checked,
    pub(super) left_out: LeftOut,
    pub(super) target: Target,
}

impl Pass {
    /// Returns the cluster's nodes that are not among the copies, in the order of their paths.
    pub(super) fn extra(&self) -> impl Iterator<Item = &String> {
        let is_own = |path: &str| [OWN, QUOTA].contains(&path) || is_reserved(path);
        let paths = self.target.nodes.keys();
        paths.filter(move |path| !self.checked.has(path) && !is_own(path))
    }

    /// Returns whether the source lacks an extra node, so that it is not merely left out.
    pub(super) fn is_surplus(&self, path: &str) -> bool {
        !self.left_out.covers(path) && !self.scope.excludes(path)
    }

    pub(super) fn can_delete(&self, path: &str) -> bool {
        self.is_surplus(path) && !self.target.is_needed(path)
    }
}
