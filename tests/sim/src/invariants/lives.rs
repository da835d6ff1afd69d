//! The kernel deletes a node without a request only when its life has ended: its time to live has
//! passed on the leader's wall clock, or it is a container that has had a child. It then does so.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::batch::Txn;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::path::split_last;
use folkmoot_proto::zookeeper::Life;
use folkmoot_proto::{WallTime, Zxid};

use crate::oracle::Oracle;
use crate::oracle::tree::NodeAt;
use crate::seen::Event;
use crate::violation::{Violation, violation};
use crate::yard::{LOCKS, YARD};

/// The `cversion` of the nodes in the yard.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lives(BTreeMap<String, u64>);

impl Lives {
    /// Checks `txn`, which is about to be applied. The leader's wall clock has not been beyond `wall`.
    pub(crate) fn check(
        &mut self,
        oracle: &Oracle,
        (zxid, wall): (Zxid, WallTime),
        txn: &Txn,
    ) -> Result<Option<Event>, Violation> {
        let mut event = None;
        for effect in &txn.effects {
            let (path, parent_cversion) = match effect {
                Effect::CreateNode {
                    path,
                    parent_cversion,
                    ..
                }
                | Effect::DeleteNode {
                    path,
                    parent_cversion,
                } if path.starts_with(YARD) && !path.starts_with(LOCKS) => (path, parent_cversion),
                Effect::SetHistory { path, history } => {
                    self.0.insert(path.clone(), history.cversion.into());
                    continue;
                }
                _ => continue,
            };
            let node = oracle.tree.now(path).filter(|_| txn.origin.is_none());
            if let Some(node) = node.filter(|node| !goes_with_session(oracle, txn, node)) {
                let ended = self.ended(path, node, wall).ok_or_else(|| {
                    violation!("lives", "zxid {zxid} deletes {path} by {wall:?}: {node:?}")
                });
                event = Some(ended?);
            }
            self.0.remove(path);
            let parent = split_last(path).map_or("/", |(parent, _)| parent);
            self.0.insert(parent.to_owned(), *parent_cversion);
        }
        Ok(event)
    }

    /// Returns the reason why a node without children must be deleted, if there is one.
    fn ended(&self, path: &str, node: &NodeAt, wall: WallTime) -> Option<Event> {
        match node.attributes.life {
            Life::Unlimited => None,
            Life::Container => (self.0.get(path) > Some(&0)).then_some(Event::ContainerDeleted),
            Life::TimeToLive { millis } => {
                (node.mtime.0 + millis < wall.0).then_some(Event::TimeToLivePassed)
            }
        }
    }

    /// Returns the nodes whose life has ended, each with its last write.
    pub(crate) fn overdue(&self, oracle: &Oracle) -> BTreeSet<(String, Zxid)> {
        let is_overdue = |(path, node): &(&str, &NodeAt)| {
            self.ended(path, node, oracle.wall_time).is_some()
                && !oracle.tree.has_children(path)
                && !oracle.mounted.contains_key(*path)
        };
        let overdue = oracle.tree.below_at(YARD, oracle.zxid).filter(is_overdue);
        overdue
            .map(|(path, node)| (path.to_owned(), node.mzxid))
            .collect()
    }
}

fn goes_with_session(oracle: &Oracle, txn: &Txn, node: &NodeAt) -> bool {
    node.owner
        .is_some_and(|owner| super::endings::ends(oracle, txn, owner))
}
