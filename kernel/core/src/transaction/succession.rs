//! The recipes that can take over a mount that is in use (rule R70).

use folkmoot_proto::Digest;
use folkmoot_proto::reply::{KernelRefusal, Refusal};

use super::TransactionBuilder;
use super::tree::{delete_unchecked, put};
use crate::mutation::{self, Mutation};
use crate::state::kernel_nodes::{self, BadNode, KernelNode, RemovedRecipe, UNMOUNTED};
use crate::state::{Component, LEVEL_OF_UNMOUNTED, Mount, View, progress};

/// The number of removed mounts that are recorded. A further one replaces the oldest.
const REMOVALS_MAX: usize = 1024;

impl RemovedRecipe {
    /// Returns the record of a path, unless those nodes are gone. A bad record refuses the mount: any
    /// recipe could otherwise take over the nodes, and ignore their holders (rule R76).
    fn at(view: &impl View, path: &str) -> Result<Option<Self>, BadNode> {
        let unmounted = record_of(path);
        let Some(record) = view.node(unmounted.path()) else {
            return Ok(None);
        };
        let is_older = view
            .node(path)
            .is_some_and(|node| node.stat.czxid < record.stat.mzxid);
        let remain = is_older && has_nodes(view, path);
        remain.then(|| unmounted.decode(record.data)).transpose()
    }

    /// Refuses a related recipe with another layout, because only an existing mount migrates.
    fn check_layout(&self, path: &str, recipe: &Component) -> Result<(), Refusal> {
        let (name, from, to) = (
            &self.name,
            self.state_version,
            recipe.layout().state_version,
        );
        if from == to || mutation::is_on(Mutation::RemovalForgetsLayout) {
            return Ok(());
        }
        let reason = format!(
            "{path} still has nodes of {name:?} in state version {from}, not {to}: mount the former \
             version and upgrade it, delete the nodes, or add --force"
        );
        Err(KernelRefusal::MountInUse { reason }.into())
    }
}

/// Checks that a mount's next recipe honours the grants at its path, or that there are none.
pub(crate) fn check(view: &impl View, next: &Mount) -> Result<(), Refusal> {
    let (present, removed) = (
        recipe_at(view, &next.path),
        RemovedRecipe::at(view, &next.path)?,
    );
    let former = present.map(Component::described_name);
    let former = former.or_else(|| Some(removed.as_ref()?.name.clone()));
    let (Some(former), Some(recipe)) = (former, view.component(next.digest)) else {
        return Ok(());
    };
    let name = recipe.described_name();
    let is_related =
        name == former || recipe.succeeds(&former) || present.is_some_and(|it| it.succeeds(&name));
    if is_related || mutation::is_on(Mutation::AnyRecipeSucceeds) {
        return removed.map_or(Ok(()), |it| it.check_layout(&next.path, recipe));
    }
    let Some(users) = users(view, next) else {
        return Ok(());
    };
    let reason = format!(
        "{} has {users}, and {name:?} is neither a version nor a successor of {former:?}: wait until \
         the mount is unused, or add --force",
        next.path
    );
    Err(KernelRefusal::MountInUse { reason }.into())
}

/// Describes a sign that a mount is in use. A grant that is no ephemeral node needs a timer or a
/// followed session, or else it would outlast a holder that has died.
fn users(view: &impl View, mount: &Mount) -> Option<&'static str> {
    if !view.waits_of_mount(mount.id).is_empty() {
        Some("waiting requests")
    } else if has_ephemerals(view, &mount.path) {
        Some("holders")
    } else if mutation::is_on(Mutation::OnlyEphemeralsHold) {
        None
    } else if !view.timers_of_mount(mount.id, 1).is_empty() {
        Some("timers, which can stand for holders")
    } else {
        (!view.followed_by(mount.id).is_empty()).then_some("open sessions that can be holders")
    }
}

fn has_nodes(view: &impl View, path: &str) -> bool {
    view.node(path)
        .is_some_and(|node| node.stat.num_children > 0)
}

/// Searches by session, because a mount can have far more nodes than a cluster has sessions.
fn has_ephemerals(view: &impl View, path: &str) -> bool {
    has_nodes(view, path)
        && view
            .sessions()
            .into_iter()
            .enumerate()
            .any(|(done, session)| {
                progress::report(done);
                view.has_ephemeral_within(session, path)
            })
}

/// Records the recipe of a mount that is about to be removed, if it leaves nodes behind.
pub(crate) fn record_removal(builder: &mut TransactionBuilder, path: &str) -> Result<(), Refusal> {
    let view = builder.view();
    let is_needed = view.feature_level() >= LEVEL_OF_UNMOUNTED
        && has_nodes(view, path)
        && !mutation::is_on(Mutation::RemovalForgetsRecipe);
    let Some(recipe) = recipe_at(view, path).filter(|_| is_needed) else {
        return Ok(());
    };
    let removed = RemovedRecipe {
        name: recipe.described_name(),
        state_version: recipe.layout().state_version,
    };
    let records = view.children(UNMOUNTED, None, REMOVALS_MAX);
    let paths = records.iter().map(|record| format!("{UNMOUNTED}/{record}"));
    let oldest = paths.min_by_key(|record| view.node(record).map(|node| node.stat.czxid));
    if let Some(oldest) = oldest.filter(|_| records.len() == REMOVALS_MAX) {
        delete_unchecked(builder, &oldest)?;
    }
    if builder.view().node(UNMOUNTED).is_none() {
        put(builder, UNMOUNTED, Vec::new(), None)?;
    }
    record_of(path).write(builder, &removed)
}

/// Deletes that record, when the path gets a mount again.
pub(crate) fn forget_removal(builder: &mut TransactionBuilder, path: &str) -> Result<(), Refusal> {
    record_of(path).remove(builder)
}

fn recipe_at<'a>(view: &'a impl View, path: &str) -> Option<&'a Component> {
    view.component(view.mount_at(path)?.digest)
}

fn record_of(mount: &str) -> KernelNode<RemovedRecipe> {
    kernel_nodes::unmounted(Digest::sha256(mount.as_bytes()))
}
