//! Consistent views: a part of the committed state as of the moment at which the view was opened.
//! It is read in chunks while the state changes.
//!
//! An open view costs memory only for what changes meanwhile: the old value of a changed record is
//! kept until the view has read it.

use core::ops::ControlFlow;
use std::collections::BTreeMap;

use bytes::Bytes;
use folkmoot_proto::access::Team;
use folkmoot_proto::record::StateMeta;

use super::committed::State;
use super::key::{Key, PathKey};
use super::record::{encode_node, encode_value};
use super::size::record_bytes;
use super::span::{Found, Span};
use super::value::{Node, Value};
use super::view::View;
use crate::fairness::Pool;
use crate::mutation::{self, Mutation};

/// The id of an open view, never reused by the same state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ViewId(u64);

/// Takes the path, the node and its time to live in milliseconds. Returns whether it wants another node.
pub type NodeVisitor<'a> = &'a mut dyn FnMut(&str, Node<'_>, Option<u64>) -> bool;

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
    /// The same for the times to live of nodes, if the view shows them. They stay until it is closed.
    kept_ttls: Option<BTreeMap<PathKey, Option<u64>>>,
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
            if view.kept_ttls.is_some() && mutation::is_on(Mutation::ReadSeesLaterWrites) {
                continue;
            }
            let is_ahead = view.passed.as_ref().is_none_or(|passed| passed < key);
            if is_ahead && view.span.has(key) && !view.kept.contains_key(key) {
                let before = before();
                view.kept_bytes += kept_bytes(key, before.as_ref());
                view.kept.insert(key.clone(), before);
            }
            if let (Key::Attributes(path), Some(ttls)) = (key, &mut view.kept_ttls)
                && view.span.has_node(path)
                && !ttls.contains_key(path)
                && !mutation::is_on(Mutation::ReadSeesLaterTtl)
            {
                let ttl_ms = match before() {
                    Some(Value::Attributes(attributes)) => attributes.life.ttl_ms(),
                    _ => None,
                };
                view.kept_bytes += kept_bytes(key, None);
                ttls.insert(path.clone(), ttl_ms);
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
            if let (Key::Attributes(path), Some(ttls)) = (key, &mut view.kept_ttls)
                && ttls.get(path).is_some_and(Option::is_none)
            {
                ttls.remove(path);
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

    /// Does the same for a view that begins after a path, and that [`State::read_view_with_ttls`] reads.
    ///
    /// # Errors
    ///
    /// See [`State::open_view`].
    pub fn open_view_with_ttls(
        &mut self,
        team: Option<&Team>,
        span: Span,
        after: Option<PathKey>,
    ) -> Result<ViewId, TooManyViews> {
        let id = self.open_view_for(team, span)?;
        if let Some(view) = self.views.open.get_mut(&id) {
            view.passed = after.map(Key::Node);
            view.kept_ttls = Some(BTreeMap::new());
        }
        Ok(id)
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
            kept_ttls: None,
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

    /// Does the same, and also passes the time to live of each node.
    ///
    /// # Panics
    ///
    /// If the view is closed, or does not come from [`State::open_view_with_ttls`].
    pub fn read_view_with_ttls(&mut self, id: ViewId, visit: NodeVisitor<'_>) -> bool {
        let view = self.views.open.get_mut(&id);
        let Some(ttls) = view.and_then(|view| view.kept_ttls.take()) else {
            panic!("{id:?} is not open, or keeps no times to live");
        };
        let at_end = self.walk_view(id, &mut |state, key, found| match (key, found) {
            (Key::Node(path), Found::Node(node)) => {
                let present = || state.ttl_ms(path.as_str());
                let ttl_ms = ttls.get(path).copied().unwrap_or_else(present);
                visit(path.as_str(), node, ttl_ms)
            }
            _ => true,
        });
        if let Some(view) = self.views.open.get_mut(&id) {
            view.kept_ttls = Some(ttls);
        }
        at_end
    }

    /// Does the same in the present state, so that it needs no view.
    pub fn read_present(
        &self,
        span: &Span,
        after: Option<PathKey>,
        visit: NodeVisitor<'_>,
    ) -> bool {
        let mut wants_more = true;
        let passed = after.map(Key::Node);
        let walked = self.visit_present(span, passed.as_ref(), &mut |key, found| {
            if !wants_more {
                return ControlFlow::Break(());
            }
            if let (Key::Node(path), Found::Node(node)) = (key, found) {
                wants_more = visit(path.as_str(), node, self.ttl_ms(path.as_str()));
            }
            ControlFlow::Continue(())
        });
        walked.is_continue()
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
        let from = view.passed.clone();
        let mut merge = Merge {
            visit: &mut |key, found| visit(self, key, found),
            wants_more: true,
            passed: &mut view.passed,
            kept: &mut view.kept,
            kept_bytes: &mut view.kept_bytes,
        };
        let present = self.visit_present(&view.span, from.as_ref(), &mut |key, found| {
            merge.present(key, found)
        });
        let at_end = present.is_continue() && merge.kept_up_to(None).is_continue();
        self.views.open.insert(id, view);
        at_end
    }
}

/// Merges the present records with the old values that a view has kept. Once the visitor wants no more,
/// it stops at the next record. A view that has none is thus at its end.
struct Merge<'a> {
    visit: &'a mut dyn FnMut(&Key, Found<'_>) -> bool,
    wants_more: bool,
    passed: &'a mut Option<Key>,
    kept: &'a mut BTreeMap<Key, Option<Value>>,
    kept_bytes: &'a mut u64,
}

impl Merge<'_> {
    /// Visits the old values up to a present record, and then that record unless it has changed.
    fn present(&mut self, key: Key, found: Found<'_>) -> ControlFlow<()> {
        let has_changed = self.kept.contains_key(&key);
        self.kept_up_to(Some(&key))?;
        if !has_changed {
            if !self.wants_more {
                return ControlFlow::Break(());
            }
            self.wants_more = (self.visit)(&key, found);
            *self.passed = Some(key);
        }
        ControlFlow::Continue(())
    }

    /// Visits the old values up to and including a key, or all of them.
    fn kept_up_to(&mut self, last: Option<&Key>) -> ControlFlow<()> {
        while let Some(first) = self.kept.first_entry()
            && last.is_none_or(|last| first.key() <= last)
        {
            if first.get().is_some() && !self.wants_more {
                return ControlFlow::Break(());
            }
            let (key, value) = first.remove_entry();
            *self.kept_bytes -= kept_bytes(&key, value.as_ref());
            match &value {
                Some(Value::Node(node)) => {
                    self.wants_more = (self.visit)(&key, Found::Node(node.as_node()));
                }
                Some(value) => self.wants_more = (self.visit)(&key, Found::Value(value)),
                None => {}
            }
            *self.passed = Some(key);
        }
        ControlFlow::Continue(())
    }
}
