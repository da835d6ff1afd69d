//! Nodes that are deleted without a request: containers that have lost their last child, and nodes
//! whose time to live has passed.

use core::ops::ControlFlow;

use folkmoot_proto::zookeeper::Life;
use folkmoot_proto::{Tick, WallTime};

use crate::state::{Key, Node, PathKey, Value, View};
use crate::transaction::tree;
use crate::turn::Turn;

/// The number of nodes with attributes that one step examines.
const EXAMINED_MAX: usize = 1000;

/// The search for nodes whose life has ended.
#[derive(Debug)]
pub(super) struct Lives {
    /// The end of the last search.
    searched: Tick,
    /// The last path that the present search has examined.
    after: Option<PathKey>,
}

impl Lives {
    pub(super) fn starting(now: Tick) -> Self {
        Self {
            searched: now,
            after: None,
        }
    }

    /// Returns when the next search is due.
    pub(super) fn timeout(&self, view: &impl View, interval_ms: u64) -> Option<Tick> {
        (view.counters().attributes > 0).then_some(self.searched.plus_millis(interval_ms))
    }

    /// Returns whether a search has begun, and needs more steps.
    pub(super) fn is_searching(&self) -> bool {
        self.after.is_some()
    }

    /// Examines the next nodes, and deletes those whose life has ended.
    pub(super) fn run(&mut self, turn: &mut impl Turn, now: WallTime, interval_ms: u64) {
        if turn.tick().millis_since(self.searched) < interval_ms || !turn.may_execute() {
            return;
        }
        let after = self.after.take();
        let from = Key::Attributes(after.clone().unwrap_or_else(|| PathKey::new("/")));
        let mut examined = 0;
        let mut ended = Vec::new();
        let view = turn.view();
        view.scan(&from, &mut |key, value| {
            let (Key::Attributes(path), Value::Attributes(attributes)) = (key, value) else {
                return ControlFlow::Break(());
            };
            if after.as_ref() == Some(path) {
                return ControlFlow::Continue(());
            }
            if attributes.life != Life::Unlimited
                && let Some(node) = view.node(path.as_str())
                && has_ended(attributes.life, &node, now)
            {
                ended.push(path.as_str().to_owned());
            }
            examined += 1;
            if examined == EXAMINED_MAX {
                self.after = Some(path.clone());
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        if self.after.is_none() {
            self.searched = turn.tick();
        }
        for path in ended {
            // It is refused only if the node has become a mount.
            turn.transact(|draft| tree::delete(draft, &path, None));
        }
    }
}

fn has_ended(life: Life, node: &Node<'_>, now: WallTime) -> bool {
    let is_empty = node.stat.num_children == 0;
    match life {
        Life::Unlimited => false,
        Life::Container => is_empty && node.stat.cversion > 0,
        Life::TimeToLive { millis } => is_empty && now.0.saturating_sub(node.stat.mtime.0) > millis,
    }
}
