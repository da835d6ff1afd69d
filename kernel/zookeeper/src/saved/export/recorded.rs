//! Compares ZooKeeper's subtree with the records of its imports (rule R75).

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_core::ImportLedger;
use folkmoot_core::import_sides::{hashes, path_hash};
use folkmoot_core::state::{View, is_within};
use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::import::{Original, Record, Transfer};
use folkmoot_proto::zookeeper::Life;

use super::excluded::{covers, is_shared, stays};
use super::{Export, Kind, Node, OWN, OWN_NODES, Route, Stored, parent};

impl Export {
    /// Returns the paths at which `zookeeper` has something that `subtree` has never had.
    pub(super) fn changes(
        &mut self,
        cluster: &impl View,
        ledger: &ImportLedger,
        arrivals: &[Transfer],
        route: Route<'_>,
        zookeeper: &Stored,
        subtree: &Stored,
    ) -> BTreeSet<String> {
        let imported = |path: &str| {
            import_of(ledger, arrivals, path).filter(|_| !stays(cluster, ledger, arrivals, path))
        };
        let persistent = || {
            zookeeper
                .iter()
                .filter(|(path, old)| old.ephemeral_owner == 0 && !is_own(path))
        };
        let is_related = persistent().any(|(path, old)| {
            old.czxid != 0 && subtree.get(path).is_some_and(|new| is_same_node(old, new))
        });
        let (mut changed, mut unhashed) = (BTreeSet::new(), BTreeSet::new());
        let mut verdicts = BTreeMap::new();
        for arrival in arrivals {
            let root = arrival.root.as_str();
            let top = if is_within(route.from, root) {
                route.from
            } else {
                root
            };
            let Some(original) = arrival
                .original
                .as_ref()
                .filter(|_| is_within(top, route.from))
            else {
                continue;
            };
            verdicts.insert(root, compare(arrival, original, route, zookeeper));
            // The deletion of a top shows in no hash. Without hashes, all nodes can have expired.
            let path = route.target(top);
            let back = Route {
                from: root,
                to: &original.path,
            };
            if let (Some(new), Some(record)) = (subtree.get(&path), imported(top))
                && new.life == Life::Unlimited
                && new.czxid.cast_unsigned() <= record.begun.0
                && !original.hashes.is_empty()
                && path == back.target(top)
                && !zookeeper.contains_key(&path)
            {
                changed.insert(path);
            }
            // Without the types, no hash tells a client's deletion from the end of a container.
            for (path, new) in subtree.iter().filter(|_| !original.shows_life) {
                let here = route.source(path);
                if !zookeeper.contains_key(path)
                    && new.cversion != 0
                    && new.data.as_ref().is_none_or(Vec::is_empty)
                    && *path == back.target(&here)
                    && imported(&here).is_some_and(|it| {
                        it.root == arrival.root && new.czxid.cast_unsigned() <= it.begun.0
                    })
                {
                    self.report(Kind::AssumedContainer, &here);
                }
            }
        }
        for (path, old) in persistent() {
            let (here, new) = (route.source(path), subtree.get(path));
            let is_unchanged = if let Some(record) = imported(&here) {
                let is_copied = |zxid: i64| zxid.cast_unsigned() <= record.begun.0;
                let is_covered = is_copied(old.mzxid)
                    && new.filter(|new| is_same_node(old, new)).is_none_or(|new| {
                        old.cversion <= new.cversion
                            && (old.aversion == 0
                                || old.acl == new.acl
                                || old.aversion < new.aversion)
                    });
                if let Some(verdicts) = verdicts.get(record.root.as_str()) {
                    verdicts.get(path.as_str()).copied().unwrap_or(is_covered)
                } else {
                    unhashed.insert(record.root.as_str());
                    is_related && is_covered && is_copied(old.pzxid)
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
        for root in unhashed {
            self.report(Kind::Unhashed, root);
        }
        changed.retain(|_| !mutation::is_on(Mutation::ExportOverNewer));
        changed
    }
}

/// Returns the record of an import that has covered a path.
fn import_of<'a>(
    ledger: &'a ImportLedger,
    arrivals: &[Transfer],
    path: &str,
) -> Option<&'a Record> {
    let has_skipped = |record: &Record| {
        arrivals
            .iter()
            .any(|it| it.root == record.root && !covers(it, path))
    };
    ledger
        .records()
        .find(|it| is_within(path, &it.root) && !has_skipped(it))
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

/// Returns whether each node is as an import has read it, unless it has a hash neither then nor now.
fn compare<'a>(
    arrival: &Transfer,
    original: &Original,
    route: Route<'_>,
    zookeeper: &'a Stored,
) -> BTreeMap<&'a str, bool> {
    let nodes = zookeeper.iter().filter(|(path, old)| {
        old.ephemeral_owner == 0 && !is_within(path, OWN) && covers(arrival, &route.source(path))
    });
    let found = hashes(nodes.clone().map(|(path, old)| {
        let mut copy = old
            .clone()
            .into_copy(route.source(path), old.cversion.cast_unsigned());
        copy.life = copy.life.filter(|_| original.shows_life);
        copy.next_child.take_if(|_| is_shared(arrival, &copy.path));
        copy
    }));
    let known = BTreeSet::from_iter(original.hashes.iter().copied());
    let (mut verdicts, mut intact) = (BTreeMap::new(), BTreeSet::<&str>::new());
    for (path, _) in nodes {
        let (here, path) = (route.source(path), path.as_str());
        if let Some(found) = found.get(&here) {
            let is_intact = parent(path).is_some_and(|above| intact.contains(above))
                || known.contains(&found.subtree)
                || mutation::is_on(Mutation::ExportIgnoresHash);
            intact.extend(is_intact.then_some(path));
            verdicts.insert(path, is_intact || known.contains(&found.node));
        } else if known.contains(&path_hash(&here)) {
            verdicts.insert(path, false);
        }
    }
    verdicts
}
