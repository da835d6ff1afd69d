//! Decides whether ZooKeeper continues from the export of a closed subtree (rule R75).
//!
//! A closed copy stays as it was exported, and ZooKeeper continues many epochs above it. So each
//! difference must have a zxid of those epochs.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use folkmoot_core::state::{View, is_within};
use folkmoot_proto::Zxid;
use folkmoot_proto::import::{Present, Side};
use folkmoot_proto::zookeeper::Life;

use super::{EPOCHS_SKIPPED, Node, OWN, Route, Tree, client_path, convert, next_children, parent};

/// Persistent nodes by the cluster's paths.
pub type Stats = BTreeMap<String, Present>;

/// The tops of the subtrees that have another side than their parents.
#[derive(Debug, Default)]
pub struct Sides(BTreeMap<String, Side>);

impl Sides {
    pub const PATH: &str = "/folkmoot/imports/sides";

    /// Takes the value of the node at [`Self::PATH`].
    #[must_use]
    pub fn decode(value: &[u8]) -> Self {
        Self(serde_json::from_slice(value).unwrap_or_default())
    }

    fn read(cluster: &impl View) -> Self {
        let node = cluster.node(Self::PATH);
        node.map(|node| Self::decode(node.data)).unwrap_or_default()
    }

    /// Returns the top of the closed subtree that has a path.
    #[must_use]
    pub fn closed_top(&self, path: &str) -> Option<&str> {
        let (top, side) = upwards(path).find_map(|path| self.0.get_key_value(path))?;
        (*side == Side::ZooKeeper && !is_within(client_path(path), OWN)).then_some(top.as_str())
    }
}

fn upwards(path: &str) -> impl Iterator<Item = &str> {
    successors(Some(path), |path| parent(path))
}

/// Returns whether `source`, whose last transaction is `zxid`, continues from an export of `copy`.
#[must_use]
pub fn descends(source: &Stats, zxid: Zxid, copy: &Stats) -> bool {
    let follows = |new: Zxid, old: Zxid| (new.0 >> 32) >= (old.0 >> 32) + EPOCHS_SKIPPED;
    let rise = |new: u32, old: u32| new.wrapping_sub(old).cast_signed();
    let creation = |node: &Present| (node.history.czxid, node.history.ctime);
    let mut is_related = copy.values().all(|here| here.history.czxid == Zxid::ZERO);
    let has_writes = copy.iter().all(|(path, here)| {
        let old = here.history;
        match source.get(path) {
            Some(there) if creation(there) == creation(here) => {
                let new = there.history;
                is_related |= old.czxid != Zxid::ZERO && follows(zxid, old.czxid);
                // `--overwrite` can give a value the zxid of the export without a new version.
                let least = i32::from(!new.mzxid.0.is_multiple_of(1 << 32));
                let is_set =
                    follows(new.mzxid, old.mzxid) && rise(new.version, old.version) >= least;
                (new.mzxid == old.mzxid || is_set) && rise(there.acl_version, here.acl_version) >= 0
            }
            Some(there) => follows(there.history.czxid, old.mzxid),
            None => upwards(path)
                .find_map(|path| source.get(path))
                .is_some_and(|above| follows(above.history.pzxid, old.mzxid)),
        }
    });
    let written = copy
        .values()
        .map(|here| here.history.mzxid)
        .fold(Zxid::ZERO, Zxid::max);
    let revives = source.iter().any(|(path, node)| {
        let parents = parent(path).and_then(|path| source.get(path).zip(copy.get(path)));
        parents.is_some_and(|(there, here)| {
            let (czxid, pzxid) = (node.history.czxid, here.history.pzxid);
            // Nodes also end by themselves in a closed copy, which raises the `pzxid` of their parents.
            let is_new = czxid >= pzxid
                || (follows(czxid, written) && rise(there.next_child, here.next_child) > 0);
            node.life == Life::Unlimited
                && !copy.contains_key(path)
                && pzxid != there.history.pzxid
                && !is_new
        })
    });
    is_related && has_writes && !revives
}

/// Returns the tops of the closed subtrees, apart from `exported`, whose export `zookeeper` lacks.
#[must_use]
pub fn missing_exports(cluster: &impl View, exported: &str, zookeeper: &Tree) -> Vec<String> {
    let sides = Sides::read(cluster);
    let mut missing = Vec::new();
    for from in sides.0.keys().map(String::as_str) {
        let is_closed =
            |path: &str| sides.closed_top(path) == Some(from) && !is_within(path, exported);
        let Some(top) = convert(cluster, from).filter(|_| is_closed(from)) else {
            continue;
        };
        let stat = |path: String, node: Node, next: u32| {
            (node.ephemeral_owner == 0 && is_closed(&path))
                .then(|| (path, node.into_copy(String::new(), next).as_present()))
        };
        let copy: Stats = subtree(cluster, from)
            .filter_map(|(path, node)| {
                let next = node.cversion.cast_unsigned();
                stat(path, node, next)
            })
            .collect();
        // The export can have had `--to`.
        let has_export = zookeeper.nodes.iter().any(|(to, node)| {
            if (node.czxid, node.ctime) != (top.czxid, top.ctime) {
                return false;
            }
            let route = Route { from, to };
            let nodes = zookeeper
                .nodes
                .iter()
                .zip(next_children(&zookeeper.nodes))
                .filter(|((path, _), _)| is_within(path, to));
            let source: Stats = nodes
                .filter_map(|((path, node), next)| stat(route.source(path), node.clone(), next))
                .collect();
            descends(&source, Zxid(zookeeper.zxid.cast_unsigned()), &copy)
        });
        if !has_export {
            missing.push(from.to_owned());
        }
    }
    missing
}

/// Returns the open nodes that show the last request of an open session.
#[must_use]
pub fn in_use(cluster: &impl View, top: &str) -> Vec<String> {
    let last = cluster.sessions().into_iter().filter_map(|id| {
        let reply = cluster.reply(id, cluster.session(id)?.last_id)?;
        Some(reply.zxid.0.cast_signed())
    });
    let (last, sides) = (BTreeSet::from_iter(last), Sides::read(cluster));
    subtree(cluster, top)
        .filter(|(_, node)| last.contains(&node.mzxid) || last.contains(&node.pzxid))
        .map(|(path, _)| path)
        .filter(|path| sides.closed_top(path).is_none())
        .collect()
}

fn subtree(cluster: &impl View, top: &str) -> impl Iterator<Item = (String, Node)> {
    let mut pending = vec![top.to_owned()];
    std::iter::from_fn(move || {
        let path = pending.pop()?;
        let node = convert(cluster, &path)?;
        let names = cluster.children(&path, None, usize::MAX).into_iter();
        pending.extend(names.rev().map(|name| format!("{path}/{name}")));
        Some((path, node))
    })
}
