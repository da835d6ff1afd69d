//! Records which side owns a subtree, and what ZooKeeper had at its import (rule R75).

use std::borrow::Borrow;
use std::collections::BTreeMap;

use folkmoot_proto::access::Denial;
use folkmoot_proto::client::SnapshotNode;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::import::{CopiedNode, IMPORTS, MARKS_MAX, Original, Side, Transfer};
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::split_last;
use folkmoot_proto::zookeeper::{Life, ROOT};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::bad_arguments;
use super::ledger::upwards;
use crate::mutation::{self, Mutation};
use crate::state::kernel_nodes::{self, BadNode, KernelNode};
pub use crate::state::kernel_nodes::{Closing, Sides};
use crate::state::{LEVEL_OF_TRANSFERS, View, is_within};
use crate::transaction::revocations::check_level;
use crate::transaction::{TransactionBuilder, tree};

/// The parent of a node for each imported top, with the [`Transfer`] of its last import.
const ORIGINALS: &str = "/folkmoot/imports/originals";
/// The nodes of ZooKeeper and of the gateway themselves, which never move.
const OWN: &str = "/zk/zookeeper";

/// Returns the closings of all subtrees.
///
/// # Errors
///
/// Their value is bad. Any subtree can then be closed, so none counts as open (rule R76).
pub fn sides(view: &impl View) -> Result<Sides, BadNode> {
    match kernel_nodes::sides().read(view) {
        Err(_) if mutation::is_on(Mutation::BadSidesAreOpen) => Ok(Sides::new()),
        read => read.map(Option::unwrap_or_default),
    }
}

/// Does the same as [`sides`], for a client that has read the children of [`IMPORTS`].
///
/// # Errors
///
/// The value is bad.
pub fn sides_among(nodes: &[SnapshotNode]) -> Result<Sides, BadNode> {
    let sides = kernel_nodes::sides();
    let node = nodes.iter().find(|node| node.path == sides.path());
    node.map_or_else(|| Ok(Sides::new()), |node| sides.decode(&node.data))
}

/// Returns the closing since which no client has written to a path.
#[must_use]
pub fn closing_at(sides: &Sides, path: &str) -> Option<Closing> {
    let nearest = upwards(path).find_map(|path| sides.get(path).copied())?;
    nearest.filter(|_| !is_within(path, OWN))
}

/// Returns the last transfer with an original for each imported top.
///
/// # Errors
///
/// One of them is bad. An export without it would overwrite the subtrees that it leaves to ZooKeeper.
pub fn arrivals(view: &impl View) -> Result<Vec<Transfer>, BadNode> {
    let names = view.children(ORIGINALS, None, usize::MAX).into_iter();
    names
        .filter_map(|name| kernel_nodes::original(name).read(view).transpose())
        .collect()
}

pub(crate) fn transfer(
    builder: &mut TransactionBuilder,
    call: Transfer,
) -> Result<Outcome, Refusal> {
    check_level(builder.view(), LEVEL_OF_TRANSFERS)?;
    let root = call.root.as_str();
    for (path, top) in call
        .except
        .iter()
        .map(|path| (path.as_str(), root))
        .chain([(root, ROOT)])
    {
        if !is_within(tree::parse(path)?.as_str(), tree::parse(top)?.as_str()) {
            return Err(bad_arguments(format!("{path} is outside {top}")));
        }
    }
    let Some(to) = call.to else {
        return Ok(Outcome::Invoked(Vec::new()));
    };
    let before = sides(builder.view())?;
    let mut wanted = before.clone();
    for top in call.except.iter().chain([&call.root]) {
        wanted.insert(top.clone(), closing_at(&before, top));
    }
    let now = (builder.stamp().zxid.0, builder.stamp().wall_time.0);
    let mut after = Sides::new();
    for (top, mut closing) in wanted {
        if is_within(&top, root) && !call.except.iter().any(|it| is_within(&top, it)) {
            closing = (to == Side::ZooKeeper).then_some(closing.unwrap_or(now));
        }
        if closing_at(&after, &top) != closing && !is_within(&top, OWN) {
            after.insert(top, closing);
        }
    }
    if !after.is_empty() {
        put(builder, &kernel_nodes::sides(), &after)?;
    } else if !before.is_empty() {
        tree::delete_unchecked(builder, kernel_nodes::sides().path())?;
    }
    if let Some(original) = &call.original {
        tree::check_count("hashes of an import", original.hashes.len(), MARKS_MAX)?;
        let node = kernel_nodes::original(format!("{:x}", path_hash(root)));
        put(builder, &node, &call)?;
    }
    Ok(Outcome::Invoked(Vec::new()))
}

fn put<T: serde::Serialize>(
    builder: &mut TransactionBuilder,
    node: &KernelNode<T>,
    value: &T,
) -> Result<(), Refusal> {
    for above in [IMPORTS, ORIGINALS] {
        if is_within(node.path(), above) && builder.view().node(above).is_none() {
            tree::put(builder, above, Vec::new(), None)?;
        }
    }
    node.write(builder, value)
}

/// Refuses a client's transaction that has written to a subtree of ZooKeeper's side.
pub(crate) fn check_open(builder: &TransactionBuilder) -> Result<(), Refusal> {
    let mut decoded = None;
    for effect in builder.written().0 {
        if let Effect::CreateNode { path, .. }
        | Effect::SetNode { path, .. }
        | Effect::DeleteNode { path, .. }
        | Effect::SetAttributes { path, .. } = effect
            && is_within(path, ROOT)
            && is_closed(decoded.get_or_insert_with(|| sides(builder.view())), path)?
            && !mutation::is_on(Mutation::ClosedSubtreeWritable)
        {
            let text = format!(
                "the node {path} has moved to ZooKeeper: write there, or open its subtree with `folkmoot export --reopen`"
            );
            return Err(Denial::new(text).into());
        }
    }
    Ok(())
}

fn is_closed(sides: &Result<Sides, BadNode>, path: &str) -> Result<bool, BadNode> {
    match sides {
        Ok(sides) => Ok(closing_at(sides, path).is_some()),
        // These nodes are never closed, so the gateway does not need the value for them.
        Err(_) if is_within(path, OWN) => Ok(false),
        Err(bad) => Err(bad.clone()),
    }
}

/// The hashes of a node of ZooKeeper. Records store them, so they must never change.
#[derive(Clone, Copy, Debug, Default)]
pub struct Hashes {
    /// Covers the node, and the names of its children.
    pub node: u64,
    pub subtree: u64,
    /// Whether only its children keep the node alive.
    is_mortal: bool,
}

/// Returns the hash that records that a container or a TTL node has had lasting children.
#[must_use]
pub fn path_hash(path: &str) -> u64 {
    xxh3_64(path.as_bytes())
}

/// Hashes nodes that are in the order of their paths. It leaves out all that changes without a client:
/// nodes that can end by themselves, and the `pzxid` and `cversion` of their parents.
#[must_use]
pub fn hashes<N: Borrow<CopiedNode>>(
    nodes: impl DoubleEndedIterator<Item = N>,
) -> BTreeMap<String, Hashes> {
    let (mut all, mut sums) = (BTreeMap::new(), BTreeMap::<String, (u64, u64)>::new());
    for node in nodes.rev() {
        let node: &CopiedNode = node.borrow();
        let is_mortal = match node.life {
            Some(life) => life != Life::Unlimited,
            // A container that can expire has had children, and recipes give it no value.
            None => node.next_child > Some(0) && node.data.as_ref().is_none_or(Vec::is_empty),
        };
        let children = sums.remove(&node.path);
        if is_within(&node.path, OWN) || (is_mortal && children.is_none()) {
            continue;
        }
        let (names, below) = children.unwrap_or_default();
        // A running ZooKeeper can hide parts of an access control list, but not its version.
        let numbers: [u64; 7] = [
            node.history.czxid.0,
            node.history.ctime.0,
            node.history.mzxid.0,
            node.acl_version.into(),
            node.next_child.unwrap_or_default().into(),
            xxh3_64(node.data.as_deref().unwrap_or_default()),
            names,
        ];
        let name = path_hash(&node.path);
        let own = xxh3_64_with_seed(numbers.map(u64::to_le_bytes).as_flattened(), name);
        let subtree = own.wrapping_add(below);
        if let Some((parent, _)) = split_last(&node.path) {
            let sum = sums.entry(parent.to_owned()).or_default();
            *sum = (sum.0.wrapping_add(name), sum.1.wrapping_add(subtree));
        }
        all.insert(
            node.path.clone(),
            Hashes {
                node: own,
                subtree,
                is_mortal,
            },
        );
    }
    all
}

/// Describes the nodes that were copied from `path`. The hash of the top shows every change. The others
/// locate it, and serve the export of a part.
#[must_use]
pub fn original(path: &str, nodes: &[CopiedNode]) -> Original {
    let mut all = Vec::from_iter(hashes(nodes.iter()));
    all.sort_by_cached_key(|(path, it)| (it.node == it.subtree, path.matches('/').count()));
    let numbers = all.iter().flat_map(|(path, it)| {
        let node = (it.node != it.subtree).then_some(it.node);
        [
            Some(it.subtree),
            node,
            it.is_mortal.then(|| path_hash(path)),
        ]
    });
    let shows_life = nodes.iter().any(|node| node.life.is_some());
    Original::new(
        path,
        numbers.flatten().take(MARKS_MAX).collect(),
        shows_life,
    )
}
