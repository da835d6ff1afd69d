//! The nodes of either source, under the kernel's paths.

use folkmoot_proto::import::{CopiedNode, ZXID_MAX, floor_above};
use folkmoot_proto::{WallTime, Zxid};
use folkmoot_zookeeper::saved::export::closed::Markers;
use folkmoot_zookeeper::saved::{self, Kind, next_children};
use serde::Serialize;

use super::scope::{Scope, placeholder};
use crate::commands::migration::files::Server;
use crate::commands::session::time;
use crate::failure::{Code, Failure};

/// The end of the source's history, by which an operator recognizes stale files.
#[derive(Serialize)]
pub(super) struct Last {
    last_zxid: i64,
    /// Since 1970. Only a log has the time of every transaction.
    last_time_ms: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    servers: Vec<Server>,
    #[serde(skip)]
    pub(super) text: String,
}

/// All nodes of the source, or those that have changed.
#[derive(Clone, Debug, Default)]
pub(super) struct Tree {
    /// The last transaction of the source.
    pub(super) zxid: i64,
    /// The zxid and the time of the last transaction whose time is known.
    dated: (i64, u64),
    /// The servers whose files were read.
    pub(super) servers: Vec<Server>,
    /// What is wrong with the source's files.
    pub(super) findings: Vec<(Kind, String)>,
    /// In the order of their paths, so that parents come first.
    pub(super) nodes: Vec<CopiedNode>,
    /// Placeholders for the nodes above the copy, parents first.
    pub(super) ancestors: Vec<CopiedNode>,
    pub(super) markers: Markers,
    /// The finding if these files open a closed subtree.
    pub(super) doubt: Option<(Kind, &'static str)>,
    pub(super) ephemeral: Vec<String>,
    pub(super) unreadable: Vec<String>,
    /// Nodes that were listed or reported, and do not exist any more.
    pub(super) gone: Vec<String>,
    /// The last transaction of a running source before its nodes were read.
    pub(super) began: i64,
    /// Whether the nodes are of different moments.
    pub(super) has_changed: bool,
}

impl Tree {
    pub(super) fn at(zxid: i64) -> Self {
        Self {
            zxid: zxid.max(0),
            ..Self::default()
        }
    }

    pub(super) fn see(&mut self, zxid: i64) {
        self.zxid = self.zxid.max(zxid);
    }

    pub(super) fn see_time(&mut self, zxid: i64, millis: u64) {
        self.dated = self.dated.max((zxid, millis));
    }

    pub(super) fn last(&self) -> Last {
        let (zxid, millis) = self.dated;
        let is_exact = zxid == self.zxid && millis > 0;
        let when = match millis {
            0 => "at an unknown time".to_owned(),
            _ if is_exact => format!("at {}", time(WallTime(millis))),
            _ => format!("at {} or later", time(WallTime(millis))),
        };
        Last {
            last_zxid: self.zxid,
            servers: self.servers.clone(),
            last_time_ms: is_exact.then_some(millis),
            text: format!("the source's last zxid is {:#x}, written {when}", self.zxid),
        }
    }

    pub(super) fn push(&mut self, node: CopiedNode) {
        self.see(node.history.last_zxid().0.cast_signed());
        self.see_time(node.history.mzxid.0.cast_signed(), node.history.mtime.0);
        self.nodes.push(node);
    }

    pub(super) fn sorted(mut self) -> Self {
        self.nodes.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        self
    }

    /// Returns the zxid above which the cluster continues. It is the same throughout an epoch, so
    /// that a repeated import skips no further zxids.
    pub(super) fn floor(&self) -> Result<Zxid, Failure> {
        let zxid = self.zxid.cast_unsigned();
        let floor = floor_above(Zxid(zxid));
        if floor > ZXID_MAX {
            let text = format!("ZooKeeper's zxid {zxid:#x} leaves too few for the cluster");
            return Err(Code::Zookeeper.because(text));
        }
        Ok(floor)
    }

    /// Returns the part of ZooKeeper's files that is copied.
    pub(super) fn cut(saved: saved::Tree, scope: &Scope) -> Result<Self, Failure> {
        let top = saved.nodes.get(&scope.from);
        if top.is_none_or(|top| top.ephemeral_owner != 0) {
            return Err(scope.missing());
        }
        let mut tree = Self::at(saved.zxid);
        tree.markers = Markers::read(&saved);
        for (path, model) in scope.ancestors() {
            let model = saved.nodes.get(model).ok_or_else(|| scope.missing())?;
            tree.ancestors.push(placeholder(path, model.acl.clone()));
        }
        for (next, (path, node)) in next_children(&saved.nodes).into_iter().zip(saved.nodes) {
            let Some(target) = scope.target(&path) else {
                tree.see_time(node.mzxid, node.mtime.cast_unsigned());
                continue;
            };
            if node.ephemeral_owner != 0 {
                tree.ephemeral.push(target);
                continue;
            }
            tree.push(node.into_copy(target, next));
        }
        Ok(tree)
    }
}

/// Returns a node among those that are in the order of their paths.
pub(super) fn find<'a>(nodes: &'a [CopiedNode], path: &str) -> Option<&'a CopiedNode> {
    nodes.get(nodes.binary_search_by(|node| (*node.path).cmp(path)).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_number_survives_a_wrapped_cversion() {
        let imported = |stored: i32, children: i32| {
            let cversion = stored.wrapping_mul(2).wrapping_sub(children);
            saved::next_child(cversion.cast_unsigned(), children.cast_unsigned()).cast_signed()
        };
        for (stored, children) in [(0, 1), (7, 3), (1 << 30, 0), (i32::MAX, 5)] {
            assert_eq!(imported(stored, children), stored);
        }
    }

    #[test]
    fn the_floor_changes_only_with_the_epoch() {
        let floor = |zxid| Tree::at(zxid).floor().ok();
        assert_eq!(floor(3 << 32), floor((4 << 32) - 1));
        assert!(floor(4 << 32) > floor(3 << 32));
        assert!(floor(3 << 32) > Some(Zxid(4 << 32)));
        assert_eq!(floor(i64::MAX), None);
    }
}
