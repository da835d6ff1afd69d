//! Visits the nodes below one node, in the order of [`PathKey`](crate::state::PathKey).

use core::ops::{Bound, ControlFlow};

use super::{NodeId, Tree};
use crate::state::value::Node;

/// The nodes of a walk.
#[derive(Clone, Copy, Debug)]
pub(in crate::state) struct Below<'a> {
    pub(in crate::state) parent: &'a str,
    /// The name at which the children begin.
    pub(in crate::state) from: Bound<&'a str>,
    /// Whether the nodes below these children count too.
    pub(in crate::state) is_recursive: bool,
}

impl Tree {
    /// Visits these nodes with their paths. `passed` must be below the parent, and replaces
    /// [`Below::from`]: the walk begins after it, whether a node exists there or not.
    pub(in crate::state) fn walk<'t, B>(
        &'t self,
        below: Below<'_>,
        passed: Option<&str>,
        visit: &mut dyn FnMut(&str, Node<'t>) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let mut path = below.parent.trim_end_matches('/').to_owned();
        let rest = passed.and_then(|passed| passed.strip_prefix(path.as_str()));
        let names = rest.unwrap_or_default().split('/');
        // For each level, the children that are left and the length of their parent's path.
        let mut levels = Vec::new();
        let mut deepest = self.find(below.parent);
        for name in names.filter(|name| !name.is_empty()) {
            let Some(parent) = deepest else {
                break;
            };
            levels.push((
                self.children_from(parent, Bound::Excluded(name)),
                path.len(),
            ));
            deepest = self.child(parent, name.as_bytes());
            deepest = deepest.filter(|_| below.is_recursive);
            path.extend(["/", name]);
        }
        if let Some(parent) = deepest {
            let from = match levels.is_empty() {
                true => below.from,
                false => Bound::Unbounded,
            };
            levels.push((self.children_from(parent, from), path.len()));
        }
        while let Some((children, parent_length)) = levels.last_mut() {
            let Some(id) = children.next() else {
                levels.pop();
                continue;
            };
            path.truncate(*parent_length);
            path.extend(["/", self.name(id)]);
            visit(&path, self.node(id))?;
            if below.is_recursive && self.children(id).is_some() {
                levels.push((self.children_from(id, Bound::Unbounded), path.len()));
            }
        }
        ControlFlow::Continue(())
    }

    fn children_from(&self, id: NodeId, from: Bound<&str>) -> impl Iterator<Item = NodeId> {
        let (first, after) = match from {
            Bound::Included(name) => (self.child(id, name.as_bytes()), Some(name)),
            Bound::Excluded(name) => (None, Some(name)),
            Bound::Unbounded => (None, None),
        };
        first.into_iter().chain(self.children_after(id, after))
    }
}
