//! Compares ZooKeeper's subtree with the records of its imports (rule R75).

use std::collections::BTreeSet;

use folkmoot_core::ImportLedger;
use folkmoot_core::import_sides::{hashes, originals, path_hash};
use folkmoot_core::state::{View, is_within};
use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::import::{CopiedNode, History};
use folkmoot_proto::zookeeper::Life;
use folkmoot_proto::{WallTime, Zxid};

use super::{Export, Finding, Node, OWN, OWN_NODES, Route, Stored, parent};

impl Export {
    /// Returns the paths at which `zookeeper` has something that `subtree` has never had.
    pub(super) fn changes(
        &mut self,
        cluster: &impl View,
        route: Route<'_>,
        zookeeper: &Stored,
        subtree: &Stored,
    ) -> BTreeSet<String> {
        let (ledger, originals) = (ImportLedger::read(cluster), originals(cluster));
        let imported = |path: &str| ledger.records().find(|it| is_within(path, &it.root));
        let known =
            BTreeSet::from_iter(originals.values().flat_map(|it| it.hashes.iter().copied()));
        let is_known =
            |hash: u64| known.contains(&hash) || mutation::is_on(Mutation::ExportIgnoresHash);
        let persistent = || {
            zookeeper
                .iter()
                .filter(|(path, old)| old.ephemeral_owner == 0 && !is_own(path))
        };
        // An import from a running ZooKeeper has taken all nodes for lasting ones.
        let [lasting, all] = [true, false].map(|shows_life| {
            let nodes = persistent().filter(|(path, _)| !is_within(path, OWN));
            hashes(nodes.map(|(path, old)| as_copy(route.source(path), old, shows_life)))
        });
        let is_related = persistent().any(|(path, old)| {
            old.czxid != 0 && subtree.get(path).is_some_and(|new| is_same_node(old, new))
        });
        let (mut changed, mut intact, mut unhashed) =
            (BTreeSet::new(), BTreeSet::<&str>::new(), BTreeSet::new());
        for (path, old) in persistent() {
            let (here, new) = (route.source(path), subtree.get(path));
            let found = [lasting.get(&here), all.get(&here)];
            let is_intact = parent(path).is_some_and(|above| intact.contains(above))
                || found.iter().flatten().any(|it| is_known(it.subtree));
            if is_intact {
                intact.insert(path);
            }
            let is_unchanged = if let Some(record) = imported(&here) {
                let is_copied = |zxid: i64| zxid.cast_unsigned() <= record.begun.0;
                let is_covered = is_copied(old.mzxid)
                    && new.filter(|new| is_same_node(old, new)).is_none_or(|new| {
                        old.cversion <= new.cversion
                            && (old.aversion == 0
                                || old.acl == new.acl
                                || old.aversion < new.aversion)
                    });
                if !originals.contains_key(&record.root) {
                    unhashed.insert(record.root.as_str());
                    is_related && is_covered && is_copied(old.pzxid)
                } else if lasting.contains_key(&here) {
                    is_intact || found.iter().flatten().any(|it| is_known(it.node))
                } else {
                    is_covered && !known.contains(&path_hash(&here))
                }
            } else {
                // Both sides can have made the top, and the parents of copies, on their own.
                let is_parent = ledger.records().any(|it| is_within(&it.root, &here));
                (is_parent || (path == route.to && old.cversion == 0))
                    && new.is_some_and(|new| adds_nothing(old, new))
            };
            if !is_unchanged && new != Some(old) {
                changed.insert(path.clone());
            }
        }
        // The deletion of a top shows in no hash.
        for (root, original) in &originals {
            let top = if is_within(route.from, root) {
                route.from
            } else {
                root.as_str()
            };
            let (path, back) = (
                route.target(top),
                Route {
                    from: root,
                    to: &original.path,
                },
            );
            let is_copy = subtree
                .get(&path)
                .zip(imported(top))
                .is_some_and(|(new, record)| {
                    new.life == Life::Unlimited && new.czxid.cast_unsigned() <= record.begun.0
                });
            if is_within(top, route.from)
                && is_copy
                && path == back.target(top)
                && !zookeeper.contains_key(&path)
            {
                changed.insert(path);
            }
        }
        for root in unhashed {
            self.report(Finding::Unhashed, root);
        }
        changed.retain(|_| !mutation::is_on(Mutation::ExportOverNewer));
        changed
    }
}

/// Returns whether ZooKeeper writes this node without a transaction.
fn is_own(path: &str) -> bool {
    OWN_NODES.contains(&path)
        || (path.starts_with("/zookeeper/quota/") && path.ends_with("/zookeeper_stats"))
}

fn is_same_node(old: &Node, new: &Node) -> bool {
    (old.czxid, old.ctime) == (new.czxid, new.ctime)
}

fn adds_nothing(old: &Node, new: &Node) -> bool {
    (old.data.as_ref().is_none_or(Vec::is_empty) || old.data == new.data)
        && (old.acl.is_empty() || old.acl == new.acl)
        && old.version == 0
        && old.cversion <= new.cversion
}

/// Returns the hashed fields of a node, as an import reads them.
fn as_copy(path: String, node: &Node, shows_life: bool) -> CopiedNode {
    CopiedNode {
        path,
        data: node.data.clone(),
        acl: Vec::new(),
        acl_version: node.aversion.cast_unsigned(),
        history: History {
            czxid: Zxid(node.czxid.cast_unsigned()),
            mzxid: Zxid(node.mzxid.cast_unsigned()),
            ctime: WallTime(node.ctime.cast_unsigned()),
            ..History::default()
        },
        life: shows_life.then_some(node.life),
        next_child: Some(node.cversion.cast_unsigned()),
    }
}
