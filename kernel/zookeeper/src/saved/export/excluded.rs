//! The subtrees that imports have left to ZooKeeper (rule R75).
//!
//! Each exclusion has a record of its own, so that no import of another top replaces it.

use std::borrow::Cow;
use std::iter::successors;

use folkmoot_core::ImportLedger;
use folkmoot_core::import_sides::{original, path_hash};
use folkmoot_core::state::{View, is_within};
use folkmoot_proto::import::{CopiedNode, IMPORTS, Side, Transfer};

use super::{Export, Route, Stored, parent};

/// Returns the record of an import that has copied `nodes` from ZooKeeper's path `from`.
#[must_use]
pub fn arrival(from: &str, root: &str, except: &[String], nodes: &[CopiedNode]) -> Transfer {
    let mut call = Transfer::new(root, Some(Side::Cluster));
    call.except = except.to_vec();
    let mut hashed = Cow::Borrowed(nodes);
    if !except.is_empty() {
        for node in hashed.to_mut() {
            node.next_child.take_if(|_| is_shared(&call, &node.path));
        }
    }
    call.original = Some(original(from, &hashed));
    call
}

/// Returns the record that leaves a subtree to ZooKeeper. It neither opens nor closes a node.
#[must_use]
pub fn exclusion(from: &str, top: &str) -> Transfer {
    arrival(from, top, &[top.to_owned()], &[])
}

/// Returns whether both sides may create children of a node, so that no hash covers its counter.
pub(super) fn is_shared(arrival: &Transfer, path: &str) -> bool {
    arrival.except.iter().any(|top| parent(top) == Some(path))
}

pub(super) fn covers(arrival: &Transfer, path: &str) -> bool {
    is_within(path, &arrival.root) && !arrival.except.iter().any(|top| is_within(path, top))
}

/// Returns whether ZooKeeper owns a path: it is excluded, no import has copied it since, and it has
/// not moved by itself.
pub(super) fn stays(
    cluster: &impl View,
    ledger: &ImportLedger,
    arrivals: &[Transfer],
    path: &str,
) -> bool {
    let written = |it: &Transfer| {
        let record = format!("{IMPORTS}/originals/{:x}", path_hash(&it.root));
        cluster.node(&record).map(|node| node.stat.mzxid)
    };
    let has_copied = |it: &&Transfer| {
        covers(it, path) && it.original.as_ref().is_some_and(|it| !it.hashes.is_empty())
    };
    arrivals.iter().any(|left| {
        let mut copies = arrivals.iter().filter(has_copied);
        let mut roots = ledger.records().map(|it| it.root.as_str());
        left.except.contains(&left.root)
            && is_within(path, &left.root)
            && copies.all(|it| written(it) < written(left))
            && !roots.any(|root| is_within(path, root) && !is_within(&left.root, root))
    })
}

impl Export {
    /// Keeps the nodes that ZooKeeper owns, with their ancestors. Those whose path is taken remain in
    /// `replaced`.
    pub(super) fn keep_excluded(
        &mut self,
        cluster: &impl View,
        ledger: &ImportLedger,
        arrivals: &[Transfer],
        route: Route<'_>,
        replaced: &mut Stored,
        subtree: &mut Stored,
    ) {
        let mut kept = Stored::from_iter(replaced.extract_if(.., |path, _| {
            !subtree.contains_key(path) && stays(cluster, ledger, arrivals, &route.source(path))
        }));
        let mut restored = Stored::new();
        for path in kept.keys() {
            for above in successors(parent(path), |path| parent(path)) {
                if let Some(node) = subtree.get_mut(above) {
                    // To the cluster's clients, the child is new.
                    node.cversion = node.cversion.saturating_add(1);
                    break;
                }
                match replaced.get(above) {
                    Some(old) if !restored.contains_key(above) => {
                        restored.insert(above.to_owned(), old.clone());
                    }
                    _ => break,
                }
            }
        }
        for (path, old) in replaced.iter() {
            let here = route.source(path);
            if arrivals
                .iter()
                .any(|it| covers(it, &here) && is_shared(it, &here))
                && let Some(node) = subtree.get_mut(path)
            {
                node.cversion = node.cversion.max(old.cversion);
                node.pzxid = node.pzxid.max(old.pzxid);
            }
        }
        subtree.append(&mut restored);
        self.nodes.append(&mut kept);
    }
}
