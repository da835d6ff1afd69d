//! The parts of the state that views cover, and their records in the present state.

use core::ops::{Bound, ControlFlow};
use std::collections::BTreeSet;
use std::sync::Arc;

use super::committed::State;
use super::key::{Key, PathKey, is_within};
use super::tree::Below;
use super::value::{Node, Value};
use super::view::View;

/// The part of the state that a view covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Span {
    /// All records, for a snapshot.
    Everything,
    /// A single node.
    Node(String),
    /// The nodes at these paths.
    Paths(Arc<BTreeSet<PathKey>>),
    /// A node and everything below it.
    Subtree(String),
    /// A node and its children.
    Children(String),
    /// The children of a node whose names are after the given one.
    ChildrenAfter(String, Option<String>),
    /// The children of a node whose names begin with a prefix, and possibly everything below them.
    Prefixed {
        parent: String,
        prefix: String,
        is_recursive: bool,
    },
}

/// The value of a record.
pub(super) enum Found<'a> {
    Node(Node<'a>),
    Value(&'a Value),
}

/// Takes the next record, or stops the walk.
pub(super) type Visitor<'v, 's> = &'v mut dyn FnMut(Key, Found<'s>) -> ControlFlow<()>;

impl Span {
    /// Only the server reads everything, and clients must not be able to prevent that.
    pub(super) fn is_limited(&self) -> bool {
        *self != Self::Everything
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        match key {
            Key::Node(path) => self.has_node(path),
            _ => *self == Self::Everything && key.is_record(),
        }
    }

    pub(super) fn has_node(&self, path: &PathKey) -> bool {
        let is_child_of =
            |parent: &str| path.split_last().is_some_and(|(above, _)| above == parent);
        match self {
            Self::Everything => true,
            Self::Node(at) => path.as_str() == at,
            Self::Paths(paths) => paths.contains(path),
            Self::Subtree(top) => path.is_within(top),
            Self::Children(parent) => path.as_str() == parent || is_child_of(parent),
            Self::ChildrenAfter(parent, after) => {
                is_child_of(parent) && after.as_deref().is_none_or(|after| path.name() > after)
            }
            Self::Prefixed {
                parent,
                prefix,
                is_recursive,
            } => {
                let has_prefix = first_name_below(parent, path.as_str())
                    .is_some_and(|name| name.starts_with(prefix));
                has_prefix && (*is_recursive || is_child_of(parent))
            }
        }
    }
}

/// Returns the name of the child of `parent` that is at or above a path.
fn first_name_below<'a>(parent: &str, path: &'a str) -> Option<&'a str> {
    let rest = path.strip_prefix(parent.trim_end_matches('/'))?;
    let name = rest.strip_prefix('/')?.split('/').next();
    name.filter(|name| !name.is_empty())
}

impl State {
    /// Visits the present records of a span that follow `passed`, in the order of their keys. `passed` can
    /// be any key.
    pub(super) fn visit_present<'s>(
        &'s self,
        span: &Span,
        passed: Option<&Key>,
        visit: Visitor<'_, 's>,
    ) -> ControlFlow<()> {
        match passed {
            None => self.visit_nodes(span, None, visit)?,
            Some(Key::Node(path)) => self.visit_nodes(span, Some(path), visit)?,
            Some(_) => {}
        }
        if *span != Span::Everything {
            return ControlFlow::Continue(());
        }
        let mut last = passed.filter(|key| !matches!(key, Key::Node(_))).cloned();
        while let Some(key) = self.record_after(last.as_ref()) {
            if let Some(value) = self.value(&key) {
                visit(key.clone(), Found::Value(value))?;
            }
            last = Some(key);
        }
        ControlFlow::Continue(())
    }

    fn visit_nodes<'s>(
        &'s self,
        span: &Span,
        passed: Option<&PathKey>,
        visit: Visitor<'_, 's>,
    ) -> ControlFlow<()> {
        let (parent, from, is_recursive) = match span {
            Span::Node(at) => return self.visit_one(PathKey::new(at), passed, visit),
            Span::Paths(paths) => {
                let from = passed.map_or(Bound::Unbounded, Bound::Excluded);
                let mut left = paths.range::<PathKey, _>((from, Bound::Unbounded));
                return left.try_for_each(|path| self.visit_one(path.clone(), None, visit));
            }
            Span::Everything => ("/", Bound::Unbounded, true),
            Span::Subtree(top) => (top.as_str(), Bound::Unbounded, true),
            Span::Children(parent) => (parent.as_str(), Bound::Unbounded, false),
            Span::ChildrenAfter(parent, after) => {
                let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
                (parent.as_str(), from, false)
            }
            Span::Prefixed {
                parent,
                prefix,
                is_recursive,
            } => (
                parent.as_str(),
                Bound::Included(prefix.as_str()),
                *is_recursive,
            ),
        };
        let top = PathKey::new(parent);
        if span.has_node(&top) {
            self.visit_one(top.clone(), passed, visit)?;
        }
        let passed = passed.filter(|passed| **passed > top).map(PathKey::as_str);
        if passed.is_some_and(|passed| !is_within(passed, parent)) {
            return ControlFlow::Continue(());
        }
        let has_begun = |passed: &&str| match (from, first_name_below(parent, passed)) {
            (Bound::Included(first), Some(name)) => name >= first,
            (Bound::Excluded(before), Some(name)) => name > before,
            (Bound::Unbounded, _) | (_, None) => true,
        };
        let below = Below {
            parent,
            from,
            is_recursive,
        };
        let is_prefixed = matches!(span, Span::Prefixed { .. });
        let walked = self
            .tree
            .walk(below, passed.filter(has_begun), &mut |path, node| {
                let path = PathKey::new(path);
                // The names with a prefix are consecutive, so the first other one ends the span.
                if is_prefixed && !span.has_node(&path) {
                    return ControlFlow::Break(ControlFlow::Continue(()));
                }
                visit(Key::Node(path), Found::Node(node)).map_break(ControlFlow::Break)
            });
        walked.break_value().unwrap_or(ControlFlow::Continue(()))
    }

    fn visit_one<'s>(
        &'s self,
        path: PathKey,
        passed: Option<&PathKey>,
        visit: Visitor<'_, 's>,
    ) -> ControlFlow<()> {
        match self.node(path.as_str()) {
            Some(node) if passed.is_none_or(|passed| *passed < path) => {
                visit(Key::Node(path), Found::Node(node))
            }
            _ => ControlFlow::Continue(()),
        }
    }

    /// Returns the key of the next record that is no node.
    fn record_after(&self, after: Option<&Key>) -> Option<Key> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut records = self.records.range((from, Bound::Unbounded));
        let record = records.next().map(|(key, _)| key.clone());
        let next = record.into_iter().chain(self.replies.key_after(after));
        next.filter(Key::is_record).min()
    }
}
