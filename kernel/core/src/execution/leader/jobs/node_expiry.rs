//! Nodes that are deleted without a request: containers that have lost their last child, and nodes
//! whose time to live has passed.
//!
//! A periodic search finds both. The leader also keeps a deadline for each node with a time to live,
//! from its first search and from the applied transactions, so that these need not wait for a search.

use core::ops::ControlFlow;
use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::client::ChangeKind;
use folkmoot_proto::entry::Entry;
use folkmoot_proto::zookeeper::Life;
use folkmoot_proto::{Tick, WallTime, split_last};

use super::Job;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::execution::leader::executor::LeaderTurn;
use crate::plugin::PluginRuntime;
use crate::state::{AppliedTxn, Key, PathKey, State, Value, View};
use crate::transaction::{below_mounts, tree};
use crate::turn::{Turn, Work};

/// The number of nodes that one step searches, and the number of deadlines that it handles.
const EXAMINED_MAX: usize = 1000;

/// The nodes whose life can end.
#[derive(Debug, Default)]
pub(super) struct NodeExpiry {
    /// The end of the last search.
    searched: Option<Tick>,
    /// The last path that the present search has examined.
    after: Option<PathKey>,
    deadlines: BTreeMap<PathKey, WallTime>,
    /// The same deadlines, the next one first.
    queue: BTreeSet<(WallTime, PathKey)>,
}

impl Job for NodeExpiry {
    const WORK: Option<Work> = Some(Work::Nodes);

    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        let (now, interval_ms) = (cx.now().wall, cx.config.container_check_ms);
        let turn = &mut LeaderTurn::new(cx, &mut leader.executor);
        leader.jobs.node_expiry.delete_due(turn, now, interval_ms);
    }

    fn is_ready(&self, _: &Leader, cx: &Context, _: &dyn PluginRuntime) -> bool {
        let now = cx.now().wall;
        self.after.is_some() || self.queue.first().is_some_and(|(end, _)| *end <= now)
    }

    fn due(&self, _: &Leader, cx: &Context) -> Option<Tick> {
        let (tick, now, interval_ms) = (cx.tick(), cx.now().wall, cx.config.container_check_ms);
        let search = self
            .searched
            .filter(|_| cx.overlay().counters().attributes > 0);
        let search = search.map(|searched| searched.plus_millis(interval_ms));
        let left = self
            .queue
            .first()
            .map(|(end, _)| end.0.saturating_sub(now.0));
        let deadline = left.map(|left| tick.plus_millis(left.clamp(1, interval_ms.max(1))));
        search.into_iter().chain(deadline).min()
    }

    fn applied(&mut self, state: &State, _: &Entry, txns: &[AppliedTxn]) {
        if state.counters().attributes == 0 && self.deadlines.is_empty() {
            return;
        }
        for change in txns.iter().flat_map(|txn| &txn.changes) {
            self.schedule(&change.path, expiry(state, &change.path));
            if change.kind == ChangeKind::Deleted
                && let Some((parent, _)) = split_last(&change.path)
            {
                self.schedule(parent, expiry(state, parent));
            }
        }
    }

    fn restart(&mut self, cx: &Context, work: &Work) {
        match work {
            // It comes after all that are due. A new search after each panic would keep these waiting.
            Work::Node { path } => {
                self.schedule(path, Some(WallTime(cx.now().wall.0.saturating_add(1))))
            }
            Work::Nodes => self.reset(cx.overlay()),
            _ => {}
        }
    }
}

impl NodeExpiry {
    /// Continues the search if it is due, and deletes the nodes whose life has ended.
    fn delete_due(&mut self, turn: &mut impl Turn, now: WallTime, interval_ms: u64) {
        let tick = turn.tick();
        let is_due = |searched| tick.millis_since(searched) >= interval_ms;
        if self.searched.is_none_or(is_due) && turn.may_execute() {
            self.search(turn, now);
        }
        for _ in 0..EXAMINED_MAX {
            let next = self.queue.first().filter(|(end, _)| *end <= now);
            let Some((_, path)) = next.filter(|_| turn.may_execute()).cloned() else {
                return;
            };
            // A write that is not applied yet can have moved the deadline.
            let end = expiry(turn.view(), path.as_str());
            self.schedule(path.as_str(), end.filter(|end| *end > now));
            if end.is_some_and(|end| end <= now) || is_empty_container(turn.view(), path.as_str()) {
                delete(turn, path.as_str());
            }
        }
    }

    fn search(&mut self, turn: &impl Turn, now: WallTime) {
        let after = self.after.take();
        let from = Key::Attributes(after.clone().unwrap_or_else(|| PathKey::new("/")));
        let mut examined = 0;
        let view = turn.view();
        view.scan(&from, &mut |key, value| {
            let (Key::Attributes(path), Value::Attributes(attributes)) = (key, value) else {
                return ControlFlow::Break(());
            };
            if after.as_ref() == Some(path) {
                return ControlFlow::Continue(());
            }
            match attributes.life {
                Life::TimeToLive { .. } => {
                    self.schedule(path.as_str(), expiry(view, path.as_str()))
                }
                Life::Container if is_emptied(view, path.as_str()) => {
                    self.schedule(path.as_str(), Some(now))
                }
                Life::Container | Life::Unlimited => {}
            }
            examined += 1;
            if examined == EXAMINED_MAX {
                self.after = Some(path.clone());
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        if self.after.is_none() {
            self.searched = Some(turn.tick());
        }
    }

    /// Replaces the deadline of a node.
    fn schedule(&mut self, path: &str, end: Option<WallTime>) {
        if end.is_none() && self.deadlines.is_empty() {
            return;
        }
        let path = PathKey::new(path);
        if let Some(former) = self.deadlines.remove(&path) {
            self.queue.remove(&(former, path.clone()));
        }
        if let Some(end) = end {
            self.queue.insert((end, path.clone()));
            self.deadlines.insert(path, end);
        }
    }
}

/// Returns the first time at which a node has expired. A node with children has none.
fn expiry(view: &impl View, path: &str) -> Option<WallTime> {
    let Life::TimeToLive { millis } = view.attributes(path)?.life else {
        return None;
    };
    let stat = view.node(path)?.stat;
    let end = stat.mtime.0.saturating_add(millis).saturating_add(1);
    (stat.num_children == 0).then_some(WallTime(end))
}

fn is_empty_container(view: &impl View, path: &str) -> bool {
    let life = view.attributes(path).map(|attributes| attributes.life);
    life == Some(Life::Container) && is_emptied(view, path)
}

fn is_emptied(view: &impl View, path: &str) -> bool {
    let node = view.node(path);
    node.is_some_and(|node| node.stat.num_children == 0 && node.stat.cversion > 0)
}

fn delete(turn: &mut impl Turn, path: &str) {
    if !turn.attempt(Work::Node {
        path: path.to_owned(),
    }) {
        return;
    }
    // It is refused only if the node has become a mount.
    turn.transact(|builder| {
        tree::delete(builder, path, None)?;
        below_mounts::notify(builder, &[])
    });
    turn.attempt(Work::Nodes);
}
