//! The operations of `folkmoot import`, which [`folkmoot_proto::import`] describes.
//!
//! A copy is an ordinary creation or write, so that watches report it under the zxid of its
//! transaction. Another effect then replaces the stat.

mod apply;
pub(crate) mod ledger;
pub mod plan;
pub mod sides;

use folkmoot_proto::client::{KernelOperation, Operation, Request, Stat};
use folkmoot_proto::codec::Compact;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::import::{CopiedNode, Difference, History, Present, ZXID_MAX};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::reply::{KernelRefusal, Outcome, Refusal};
use folkmoot_proto::zookeeper::{Attributes, GATEWAY_NODES, ROOT};
use folkmoot_proto::{NodePath, Zxid};

pub(crate) use self::apply::apply;
use super::TransactionBuilder;
use super::bounds::Bounds;
use super::revocations::check_level;
use super::tree;
use super::zookeeper::{change_attributes, check_entries, children_ever};
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_IMPORTS, View, is_within};

/// Returns whether a cluster with these limits accepts the size of an imported node.
#[must_use]
pub fn can_import(node: &CopiedNode, limits: &Limits) -> bool {
    let bounds = Bounds::zookeeper(limits);
    node.data.as_ref().map_or(0, Vec::len) <= bounds.value_bytes
        && node.transaction_bytes() <= bounds.txn_bytes
}

/// Returns the zxid that the transaction of a request must exceed, if it is a valid `ImportAdvance`.
pub(crate) fn floor_of(request: &Request, view: &impl View) -> Option<Zxid> {
    let Operation::Kernel(operation) = &request.operation else {
        return None;
    };
    let KernelOperation::ImportAdvance(floor) = **operation else {
        return None;
    };
    // Guards are checked within the transaction, when it is too late to refuse the jump.
    let is_valid = request.guards.is_empty() && view.feature_level() >= LEVEL_OF_IMPORTS;
    (is_valid && floor <= ZXID_MAX).then_some(floor)
}

fn begin(builder: &mut TransactionBuilder) -> Result<(), Refusal> {
    check_level(builder.view(), LEVEL_OF_IMPORTS)?;
    builder.bounds = Bounds::zookeeper(builder.view().limits());
    Ok(())
}

pub(crate) fn advance(builder: &mut TransactionBuilder, floor: Zxid) -> Result<Outcome, Refusal> {
    begin(builder)?;
    if floor >= builder.stamp().zxid {
        let message = format!("this takes a zxid of at most {ZXID_MAX}, and no guards");
        return Err(bad_arguments(message));
    }
    Ok(Outcome::Invoked(Vec::new()))
}

pub(crate) fn copy_nodes(
    builder: &mut TransactionBuilder,
    nodes: Vec<CopiedNode>,
) -> Result<Outcome, Refusal> {
    begin(builder)?;
    check_unrecorded(builder.view(), nodes.iter().map(|node| &node.path))?;
    nodes.into_iter().try_for_each(|node| copy(builder, node))?;
    Ok(Outcome::Invoked(Vec::new()))
}

pub(crate) fn remove_nodes(
    builder: &mut TransactionBuilder,
    paths: &[String],
) -> Result<Outcome, Refusal> {
    begin(builder)?;
    check_unrecorded(builder.view(), paths.iter())?;
    paths.iter().try_for_each(|path| remove(builder, path))?;
    Ok(Outcome::Invoked(Vec::new()))
}

pub(crate) fn compare(
    builder: &mut TransactionBuilder,
    nodes: &[CopiedNode],
) -> Result<Outcome, Refusal> {
    begin(builder)?;
    let mut reply = Vec::new();
    for (index, node) in (0..).zip(nodes) {
        tree::parse(&node.path)?;
        let present = present(builder.view(), node);
        if !present.is_some_and(|present| is_same(&present, node)) {
            Difference { index, present }.encode(&mut reply);
        }
    }
    Ok(Outcome::Invoked(reply))
}

/// Keeps the commands of earlier releases, which check nothing, away from recorded copies (rule R65).
fn check_unrecorded<'a>(
    view: &impl View,
    mut paths: impl Iterator<Item = &'a String>,
) -> Result<(), Refusal> {
    let roots = apply::records(view).map(|read| read.map(|(record, _)| record.root));
    let roots: Vec<String> = roots.collect::<Result<_, _>>()?;
    let recorded = paths.find(|path| roots.iter().any(|root| is_within(path, root)));
    recorded.map_or(Ok(()), |path| {
        Err(needs_later_command(tree::parse(path)?.as_str()))
    })
}

fn needs_later_command(path: &str) -> Refusal {
    bad_arguments(format!(
        "this import could undo changes of {path}: use the program of the servers' release"
    ))
}

fn check_node(builder: &TransactionBuilder, node: &CopiedNode) -> Result<(), Refusal> {
    check_entries(&node.acl)?;
    // A later node could otherwise get the same token (rule R13).
    if node.history.last_zxid() >= builder.stamp().zxid {
        let message = format!("{} has a zxid that the cluster has not reached", node.path);
        return Err(bad_arguments(message));
    }
    Ok(())
}

/// Returns whether a copy would take back a write of the value or of the access control list.
fn goes_back(before: &Present, node: &CopiedNode) -> bool {
    let (old, new) = (before.history, node.history);
    let is_blank = old.version == 0 && GATEWAY_NODES.contains(&&*node.path);
    let has_later_list =
        old.czxid == new.czxid && apply::is_ahead(before.acl_version, node.acl_version);
    (old.mzxid > new.mzxid && !is_blank) || has_later_list
}

fn copy(builder: &mut TransactionBuilder, node: CopiedNode) -> Result<(), Refusal> {
    let (path, history) = (&node.path, node.history);
    check_path(builder.view(), path)?;
    check_node(builder, &node)?;
    let before = present(builder.view(), &node);
    if before.is_some_and(|before| !before.is_ephemeral && goes_back(&before, &node)) {
        return Err(needs_later_command(path));
    }
    let is_null = node.data.is_none();
    let data = node.data.unwrap_or_default();
    let of_value = |history: History| (history.czxid, history.mzxid, history.version);
    let is_written = match before {
        Some(before) if before.is_ephemeral => {
            let message = format!("{path} belongs to a session of this cluster");
            return Err(bad_arguments(message));
        }
        Some(before) if before.has_same_value && of_value(before.history) == of_value(history) => {
            false
        }
        Some(_) => tree::set(builder, path, data, None).map(|_| true)?,
        None => tree::create(builder, path, data, None, false).map(|_| true)?,
    };
    if is_written || before.is_some_and(|before| before.history != history) {
        let (path, history) = (path.clone(), Box::new(history));
        builder.effect(Effect::SetHistory { path, history })?;
    }
    let same_node = before.filter(|before| before.history.czxid == history.czxid);
    let life = node.life.or(same_node.map(|before| before.life));
    let earlier_children = node.next_child.and_then(|next| {
        let stat = builder.view().node(path)?.stat;
        Some(next.wrapping_sub(children_ever(path, &stat)))
    });
    change_attributes(builder, path, |attributes| {
        *attributes = Attributes {
            acl: node.acl,
            acl_version: node.acl_version,
            is_null,
            life: life.unwrap_or_default(),
            earlier_children: earlier_children.unwrap_or(attributes.earlier_children),
        };
    })
}

fn remove(builder: &mut TransactionBuilder, path: &str) -> Result<(), Refusal> {
    check_path(builder.view(), path)?;
    match builder.view().node(path).map(|node| node.stat.num_children) {
        Some(0) => tree::delete(builder, path, None),
        _ => Ok(()),
    }
}

/// Describes the node at the valid path of `copied`.
fn present(view: &impl View, copied: &CopiedNode) -> Option<Present> {
    let node = view.node(&copied.path)?;
    let none = Attributes::default();
    let attributes = view.attributes(&copied.path).unwrap_or(&none);
    let is_null = attributes.is_null && node.data.is_empty();
    Some(Present {
        has_same_value: (!is_null).then_some(node.data) == copied.data.as_deref(),
        has_same_acl: attributes.acl == copied.acl,
        is_ephemeral: node.is_ephemeral(),
        acl_version: attributes.acl_version,
        history: History::from_stat(&node.stat),
        life: attributes.life,
        next_child: next_child(view, &copied.path, &node.stat),
    })
}

fn next_child(view: &impl View, path: &str, stat: &Stat) -> u32 {
    let earlier = view
        .attributes(path)
        .map_or(0, |node| node.earlier_children);
    children_ever(path, stat).wrapping_add(earlier)
}

fn is_same(present: &Present, node: &CopiedNode) -> bool {
    present.has_same_value
        && present.has_same_acl
        && !present.is_ephemeral
        && (present.history, present.acl_version) == (node.history, node.acl_version)
        && node.life.is_none_or(|life| life == present.life)
        && node
            .next_child
            .is_none_or(|next| next == present.next_child)
}

/// Checks that an import can change a node. The `czxid` of a plugin's node can be a fencing token,
/// which must not return once its grant has ended (rule R13).
fn check_path(view: &impl View, path: &str) -> Result<(), Refusal> {
    if NodePath::check(path).is_err() || !is_within(path, ROOT) {
        let path = tree::parse(path)?;
        return Err(bad_arguments(format!("{path} is outside {ROOT}")));
    }
    match view.mount_covering(path) {
        Some(mount) if !mutation::is_on(Mutation::ImportBelowMount) => Err(bad_arguments(format!(
            "{path} belongs to the plugin at {}",
            mount.path
        ))),
        _ => Ok(()),
    }
}

fn bad_arguments(reason: String) -> Refusal {
    KernelRefusal::BadArguments { reason }.into()
}
