//! Writes of clients to the nodes of a plugin (rule R50). The plugin gets an event, so that it can
//! grant what has become free.

use std::collections::BTreeMap;

use folkmoot_proto::client::Guard;
use folkmoot_proto::effect::{Effect, MountEvent};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{MountId, NodePath, Ticket};

use super::TransactionBuilder;
use super::sessions::below_mount;
use crate::mutation::{self, Mutation};
use crate::state::{Key, LEVEL_OF_REVOCATIONS, Value, View};

/// The number of paths in one event. A transaction that changes more nodes of a mount causes a
/// `resync`, which a plugin handles in several calls.
const PATHS_MAX: usize = 16;

/// Checks that a node does not represent a waiting request. Without the node, the plugin would
/// never answer that request.
pub(super) fn check_not_waiting(view: &impl View, path: &str) -> Result<(), Refusal> {
    if view.counters().waits == 0 || NodePath::check(path).is_err() {
        return Ok(());
    }
    let Some(stat) = view.node(path).map(|node| node.stat) else {
        return Ok(());
    };
    let Some(owner) = stat.ephemeral_owner else {
        return Ok(());
    };
    // The call that began the wait has created the node.
    let wait = view.wait(Ticket(stat.czxid.0));
    if wait.is_none_or(|wait| wait.session != owner) {
        return Ok(());
    }
    Err(Refusal::BadArguments {
        reason: format!(
            "{path} belongs to a request that waits: stop its client, or run `folkmoot session \
             expire {owner}`"
        ),
    })
}

/// Returns the paths of the guards that belong to no session. A holder ends such a grant by deleting
/// its node under its guard, as a worker does with the delivery of a queue.
pub(crate) fn receipts(view: &impl View, guards: &[Guard]) -> Vec<String> {
    let is_receipt = |guard: &&Guard| {
        view.node(&guard.path)
            .is_some_and(|node| !node.is_ephemeral())
    };
    let receipts = guards.iter().filter(is_receipt);
    receipts.map(|guard| guard.path.clone()).collect()
}

/// The nodes of one mount that a transaction has changed.
#[derive(Default)]
struct Changes {
    /// Relative to the mount.
    paths: Vec<String>,
    /// Whether the transaction has done more than delete its receipts.
    is_foreign: bool,
}

/// Queues an event for each mount whose nodes the transaction has changed. `receipts` are from before
/// its first write.
pub(crate) fn notify(builder: &mut TransactionBuilder, receipts: &[String]) -> Result<(), Refusal> {
    if builder.view().counters().mounts == 0 || mutation::is_on(Mutation::WriteNotQueued) {
        return Ok(());
    }
    let mut changed: BTreeMap<MountId, Changes> = BTreeMap::new();
    for effect in builder.written().0 {
        let (path, is_foreign) = match effect {
            Effect::CreateNode { path, .. } | Effect::SetNode { path, .. } => (path, true),
            Effect::DeleteNode { path, .. } => (path, !receipts.contains(path)),
            _ => continue,
        };
        if let Some((mount, relative)) = below_mount(builder, path) {
            let changes = changed.entry(mount).or_default();
            changes.paths.push(relative);
            changes.is_foreign |= is_foreign;
        }
    }
    for (mount, changes) in changed {
        if let Some(event) = event_of(builder.view(), mount, changes) {
            builder.queue_event(mount, event)?;
        }
    }
    Ok(())
}

/// Returns the event for a mount. Every recipe handles `resync`, but it can take long, so that the
/// deletion of a receipt never causes one.
fn event_of(view: &impl View, mount: MountId, changes: Changes) -> Option<MountEvent> {
    let Changes { paths, is_foreign } = changes;
    let can_list = paths.len() <= PATHS_MAX && view.feature_level() >= LEVEL_OF_REVOCATIONS;
    if can_list && (!is_foreign || handles_changed_nodes(view, mount)) {
        return Some(MountEvent::NodesChanged { paths });
    }
    let last = view.event_queue(mount).next.checked_sub(1);
    let last = last.and_then(|last| view.value(&Key::Event(mount, last)));
    let is_queued = matches!(last, Some(Value::Event(event)) if **event == MountEvent::Resync);
    (is_foreign && !is_queued).then_some(MountEvent::Resync)
}

/// Returns whether the description of a mount's recipe declares the event `nodes-changed`.
fn handles_changed_nodes(view: &impl View, mount: MountId) -> bool {
    let recipe = view
        .mount(mount)
        .and_then(|mount| view.component(mount.digest));
    recipe.is_some_and(|recipe| recipe.handles_event(MountEvent::NODES_CHANGED))
}
