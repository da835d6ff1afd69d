//! Records which side owns a subtree, and what ZooKeeper had at its import (rule R75).

use std::borrow::Borrow;
use std::collections::BTreeMap;

use folkmoot_proto::access::Denial;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::import::{CopiedNode, IMPORTS, MARKS_MAX, Original, Side, Transfer};
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::split_last;
use folkmoot_proto::zookeeper::{Life, ROOT};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::bad_arguments;
use super::ledger::upwards;
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_TRANSFERS, View, is_within};
use crate::transaction::revocations::check_level;
use crate::transaction::{TransactionBuilder, groups, tree};

/// The tops of the subtrees that have another closing than their parents. The node exists only while
/// one is closed, because each write below [`ROOT`] decodes it.
pub const SIDES: &str = "/folkmoot/imports/sides";
/// The parent of a node for each imported top, with the [`Transfer`] of its last import.
const ORIGINALS: &str = "/folkmoot/imports/originals";
/// The nodes of ZooKeeper and of the gateway themselves, which never move.
const OWN: &str = "/zk/zookeeper";

/// The zxid and the time at which a subtree was closed. The time tells clusters apart.
pub type Closing = (u64, u64);
/// The value of [`SIDES`]. An open subtree has no closing.
pub type Sides = BTreeMap<String, Option<Closing>>;

#[must_use]
pub fn decode_sides(value: Option<&[u8]>) -> Sides {
    let sides = value.and_then(|value| serde_json::from_slice(value).ok());
    sides.unwrap_or_default()
}

#[must_use]
pub fn sides(view: &impl View) -> Sides {
    decode_sides(view.node(SIDES).map(|node| node.data))
}

/// Returns the closing since which no client has written to a path.
#[must_use]
pub fn closing_at(sides: &Sides, path: &str) -> Option<Closing> {
    let nearest = upwards(path).find_map(|path| sides.get(path).copied())?;
    nearest.filter(|_| !is_within(path, OWN))
}

/// Returns the last transfer with an original for each imported top.
#[must_use]
pub fn arrivals(view: &impl View) -> Vec<Transfer> {
    let read = |name: String| {
        let node = view.node(&format!("{ORIGINALS}/{name}"))?;
        serde_json::from_slice::<Transfer>(node.data).ok()
    };
    view.children(ORIGINALS, None, usize::MAX)
        .into_iter()
        .filter_map(read)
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
    let before = sides(builder.view());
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
        put(builder, SIDES, groups::json(&after))?;
    } else if !before.is_empty() {
        tree::delete_unchecked(builder, SIDES)?;
    }
    if let Some(original) = &call.original {
        tree::check_count("hashes of an import", original.hashes.len(), MARKS_MAX)?;
        let path = format!("{ORIGINALS}/{:x}", path_hash(root));
        put(builder, &path, groups::json(&call))?;
    }
    Ok(Outcome::Invoked(Vec::new()))
}

fn put(builder: &mut TransactionBuilder, path: &str, data: Vec<u8>) -> Result<(), Refusal> {
    for above in [IMPORTS, ORIGINALS] {
        if is_within(path, above) && builder.view().node(above).is_none() {
            tree::put(builder, above, Vec::new(), None)?;
        }
    }
    tree::put(builder, path, data, None)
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
            && closing_at(decoded.get_or_insert_with(|| sides(builder.view())), path).is_some()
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
