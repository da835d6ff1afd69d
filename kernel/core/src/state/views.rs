//! Consistent views: a part of the committed state as of the moment at which the view was opened.
//! It is read in chunks while the state changes.
//!
//! An open view costs memory only for what changes meanwhile: the old value of a changed record is
//! kept until the view has read it.

use core::ops::Bound;
use std::collections::BTreeMap;

use bytes::Bytes;
use folkmoot_proto::access::Team;
use folkmoot_proto::record::StateMeta;

use super::committed::State;
use super::key::{Key, PathKey};
use super::record::{encode_node, encode_value};
use super::size::record_bytes;
use super::tree::NodeId;
use super::value::{Node, Value};
use super::view::View;
use crate::fairness::Pool;

/// The id of an open view, never reused by the same state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ViewId(u64);

/// The part of the state that a view covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Span {
    /// All records, for a snapshot.
    Everything,
    /// A single node.
    Node(String),
    /// A node and everything below it.
    Subtree(String),
    /// A node and its children.
    Children(String),
    /// The children of a node whose names are after the given one.
    ChildrenAfter(String, Option<String>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{limit} views are already open")]
pub struct TooManyViews {
    pub limit: usize,
}

/// Records of a view, in ascending order of their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ViewRecords {
    pub records: Vec<(Bytes, Bytes)>,
    /// Whether the view has no further records.
    pub last: bool,
}

#[derive(Debug)]
pub(super) struct Views {
    open: BTreeMap<ViewId, OpenView>,
    next: u64,
    /// The views of listings and watches, which have a limit.
    limited: Pool,
}

#[derive(Debug)]
struct OpenView {
    span: Span,
    meta: StateMeta,
    /// The last key that was read.
    passed: Option<Key>,
    /// The old values of records that changed after the view was opened and before it read them.
    /// `None` for a record that did not exist.
    kept: BTreeMap<Key, Option<Value>>,
    /// The size of these values and their keys.
    kept_bytes: u64,
    team: Option<Team>,
}

impl Views {
    pub(super) fn new() -> Self {
        Self {
            open: BTreeMap::new(),
            next: 1,
            limited: Pool::default(),
        }
    }

    pub(super) fn any_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Keeps the current value of a record that is about to change, for each view that has yet to
    /// read it.
    pub(super) fn keep(&mut self, key: &Key, before: impl Fn() -> Option<Value>) {
        for view in self.open.values_mut() {
            let is_ahead = view.passed.as_ref().is_none_or(|passed| passed < key);
            if is_ahead && view.span.has(key) && !view.kept.contains_key(key) {
                let before = before();
                view.kept_bytes += kept_bytes(key, before.as_ref());
                view.kept.insert(key.clone(), before);
            }
        }
    }

    /// Forgets a deleted record in the views that it is too new for. Each request adds a reply and
    /// deletes one, so a view would otherwise grow with their number.
    pub(super) fn deleted(&mut self, key: &Key) {
        for view in self.open.values_mut() {
            if view.kept.get(key).is_some_and(Option::is_none) {
                view.kept.remove(key);
                view.kept_bytes -= kept_bytes(key, None);
            }
        }
    }

    /// Returns the size of the old values that a view keeps.
    pub(super) fn kept_bytes(&self, view: ViewId) -> u64 {
        self.open.get(&view).map_or(0, |view| view.kept_bytes)
    }
}

fn kept_bytes(key: &Key, value: Option<&Value>) -> u64 {
    record_bytes(key, value.unwrap_or(&Value::Present))
}

impl Span {
    /// Only the server reads everything, and clients must not be able to prevent that.
    fn is_limited(&self) -> bool {
        *self != Self::Everything
    }

    fn has(&self, key: &Key) -> bool {
        let path = match (self, key) {
            (Self::Everything, _) => return key.is_record(),
            (_, Key::Node(path)) => path,
            _ => return false,
        };
        let is_child_of =
            |parent: &str| path.split_last().is_some_and(|(above, _)| above == parent);
        match self {
            Self::Everything => true,
            Self::Node(at) => path.as_str() == at,
            Self::Subtree(top) => path.is_within(top),
            Self::Children(parent) => path.as_str() == parent || is_child_of(parent),
            Self::ChildrenAfter(parent, after) => {
                is_child_of(parent) && after.as_deref().is_none_or(|after| path.name() > after)
            }
        }
    }
}

impl State {
    /// Opens a view of the current state.
    ///
    /// # Errors
    ///
    /// If the cluster's limit of open views is reached. It does not apply to [`Span::Everything`].
    pub fn open_view(&mut self, span: Span) -> Result<ViewId, TooManyViews> {
        self.open_view_for(None, span)
    }

    /// Opens a view within the share of a team (rule R55).
    pub(crate) fn open_view_for(
        &mut self,
        team: Option<&Team>,
        span: Span,
    ) -> Result<ViewId, TooManyViews> {
        if span.is_limited() && !self.has_view_for(team) {
            let limit = self.limits().views_max as usize;
            return Err(TooManyViews { limit });
        }
        Ok(self.add_view(span, team))
    }

    /// Returns the use of the views that have a limit.
    pub(crate) fn limited_views(&self) -> &Pool {
        &self.views.limited
    }

    pub(crate) fn has_view_for(&self, team: Option<&Team>) -> bool {
        self.views
            .limited
            .room(team, self.limits().views_max.into())
            > 0
    }

    /// Returns the views that must end, so that the old values of each team fit into its share of
    /// `bytes_max`. The largest team loses its largest view first.
    pub(crate) fn views_beyond_share(&self, bytes_max: u64) -> Vec<ViewId> {
        let (mut kept, mut views, mut beyond) = (Pool::default(), Vec::new(), Vec::new());
        for (&id, view) in &self.views.open {
            if let Some(team) = view.team.as_ref().filter(|_| view.kept_bytes > 0) {
                kept.add(Some(team), view.kept_bytes);
                views.push((team, view.kept_bytes, id));
            }
        }
        loop {
            views.sort_by_key(|&(team, bytes, _)| (kept.held_by(team), bytes));
            match views.pop() {
                Some((team, bytes, id)) if kept.room(Some(team), bytes_max) == 0 => {
                    kept.remove(Some(team), bytes);
                    beyond.push(id);
                }
                _ => return beyond,
            }
        }
    }

    pub(super) fn add_view(&mut self, span: Span, team: Option<&Team>) -> ViewId {
        self.views.limited.add(team, span.is_limited().into());
        let id = ViewId(self.views.next);
        self.views.next += 1;
        let view = OpenView {
            span,
            meta: self.meta(),
            passed: None,
            kept: BTreeMap::new(),
            kept_bytes: 0,
            team: team.cloned(),
        };
        self.views.open.insert(id, view);
        id
    }

    /// Returns the state's position and hash as of the opening of the view, or `None` if the view
    /// is not open.
    #[must_use]
    pub fn view_meta(&self, view: ViewId) -> Option<&StateMeta> {
        self.views.open.get(&view).map(|view| &view.meta)
    }

    /// Closes a view. Does nothing if it is not open.
    pub fn close_view(&mut self, view: ViewId) {
        if let Some(OpenView { span, team, .. }) = self.views.open.remove(&view) {
            self.views
                .limited
                .remove(team.as_ref(), span.is_limited().into());
        }
    }

    /// Reads the next records of a view: at least one, if there is any, and then until `bytes_max`
    /// is reached. A view that is not open has no records.
    pub fn read_view(&mut self, view: ViewId, bytes_max: usize) -> ViewRecords {
        let mut records = Vec::new();
        let mut bytes = 0;
        let last = self.walk_view(view, &mut |_, key, value| {
            let (mut key_bytes, mut value_bytes) = (Vec::new(), Vec::new());
            key.encode(&mut key_bytes);
            match value {
                Found::Node(node) => encode_node(&node, &mut value_bytes),
                Found::Value(value) => encode_value(value, &mut value_bytes),
            }
            bytes += key_bytes.len() + value_bytes.len();
            records.push((key_bytes.into(), value_bytes.into()));
            bytes < bytes_max
        });
        ViewRecords { records, last }
    }

    /// Visits the next nodes of a view in the order of [`PathKey`], until `visit` returns false.
    /// Returns true at the end of the view, and if the view is not open.
    pub fn read_view_nodes(
        &mut self,
        view: ViewId,
        visit: &mut dyn FnMut(&str, Node<'_>) -> bool,
    ) -> bool {
        self.walk_view(view, &mut |_, key, value| match (key, value) {
            (Key::Node(path), Found::Node(node)) => visit(path.as_str(), node),
            _ => true,
        })
    }

    /// Visits the next records of a view, together with the present state.
    pub(super) fn walk_view(
        &mut self,
        id: ViewId,
        visit: &mut dyn FnMut(&Self, &Key, Found<'_>) -> bool,
    ) -> bool {
        // Taken out of the map while the state is borrowed. Nothing changes meanwhile.
        let Some(mut view) = self.views.open.remove(&id) else {
            return true;
        };
        let mut base = self.first_of(&view);
        let at_end = loop {
            let base_key = base.key(self);
            let kept_first = match (&base_key, view.kept.first_key_value()) {
                (None, None) => break true,
                (Some(base_key), Some((kept, _))) => kept <= base_key,
                (base_key, _) => base_key.is_none(),
            };
            let mut more = true;
            let passed = if kept_first && let Some((key, value)) = view.kept.pop_first() {
                view.kept_bytes -= kept_bytes(&key, value.as_ref());
                match &value {
                    Some(Value::Node(node)) => {
                        more = visit(self, &key, Found::Node(node.as_node()))
                    }
                    Some(value) => more = visit(self, &key, Found::Value(value)),
                    None => {}
                }
                if base_key.as_ref() == Some(&key) {
                    base = base.next(self, &view.span);
                }
                key
            } else if let Some(key) = base_key {
                if let Some(found) = base.found(self, &key) {
                    more = visit(self, &key, found);
                }
                base = base.next(self, &view.span);
                key
            } else {
                break true;
            };
            view.passed = Some(passed);
            if !more {
                break view.kept.is_empty() && matches!(base, Base::End);
            }
        };
        self.views.open.insert(id, view);
        at_end
    }

    /// Returns the first record of the current state that the view has not read.
    fn first_of(&self, view: &OpenView) -> Base {
        let passed = view.passed.as_ref();
        let node = match (&view.span, passed) {
            (Span::Everything | Span::Subtree(_), Some(Key::Node(path))) => {
                self.tree.first_after(path.as_str())
            }
            (Span::Everything, Some(_)) => None,
            (Span::Everything, None) => self.tree.find("/"),
            (Span::Subtree(top), _) => self.tree.find(top).or_else(|| self.tree.first_after(top)),
            (Span::Node(at) | Span::Children(at), None) => self.tree.find(at),
            (Span::Children(parent), Some(Key::Node(path))) => {
                let after = (path.as_str() != parent).then(|| path.name());
                self.child_after(parent, after)
            }
            (Span::ChildrenAfter(parent, after), None) => {
                self.child_after(parent, after.as_deref())
            }
            (Span::ChildrenAfter(parent, _), Some(Key::Node(path))) => {
                self.child_after(parent, Some(path.name()))
            }
            (Span::Node(_) | Span::Children(_) | Span::ChildrenAfter(..), Some(_)) => None,
        };
        match (node, &view.span) {
            (Some(id), span) => Base::node(self, id, span),
            (None, Span::Everything) => {
                let after = passed.filter(|key| !matches!(key, Key::Node(_)));
                Base::record_after(self, after)
            }
            (None, _) => Base::End,
        }
    }

    fn child_after(&self, parent: &str, after: Option<&str>) -> Option<NodeId> {
        self.tree.child_after(self.tree.find(parent)?, after)
    }
}

pub(super) enum Found<'a> {
    Node(Node<'a>),
    Value(&'a Value),
}

/// A position in the current state.
enum Base {
    Node(NodeId),
    Record(Key),
    End,
}

impl Base {
    fn node(state: &State, id: NodeId, span: &Span) -> Self {
        let is_inside = match span {
            Span::Subtree(top) => PathKey::new(&state.tree.path(id)).is_within(top),
            _ => true,
        };
        if is_inside { Self::Node(id) } else { Self::End }
    }

    fn record_after(state: &State, after: Option<&Key>) -> Self {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut records = state.records.range((from, Bound::Unbounded));
        let record = records.next().map(|(key, _)| key.clone());
        let next = record.into_iter().chain(state.replies.key_after(after));
        next.filter(Key::is_record)
            .min()
            .map_or(Self::End, Self::Record)
    }

    fn key(&self, state: &State) -> Option<Key> {
        match self {
            Self::Node(id) => Some(Key::Node(PathKey::new(&state.tree.path(*id)))),
            Self::Record(key) => Some(key.clone()),
            Self::End => None,
        }
    }

    fn found<'a>(&self, state: &'a State, key: &Key) -> Option<Found<'a>> {
        match self {
            Self::Node(id) => Some(Found::Node(state.tree.node(*id))),
            Self::Record(_) => state.value(key).map(Found::Value),
            Self::End => None,
        }
    }

    fn next(&self, state: &State, span: &Span) -> Self {
        match (self, span) {
            (Self::Node(id), Span::Everything) => match state.tree.next(*id) {
                Some(id) => Self::Node(id),
                None => Self::record_after(state, None),
            },
            (Self::Node(id), Span::Subtree(_)) => match state.tree.next(*id) {
                Some(id) => Self::node(state, id, span),
                None => Self::End,
            },
            (Self::Node(id), Span::Children(parent)) if state.tree.find(parent) == Some(*id) => {
                state
                    .tree
                    .child_after(*id, None)
                    .map_or(Self::End, Self::Node)
            }
            (Self::Node(id), Span::Children(_) | Span::ChildrenAfter(..)) => {
                state.tree.next_sibling(*id).map_or(Self::End, Self::Node)
            }
            (Self::Node(_), Span::Node(_)) | (Self::End, _) => Self::End,
            (Self::Record(key), _) => Self::record_after(state, Some(key)),
        }
    }
}
