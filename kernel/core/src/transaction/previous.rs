//! The previous plugin and configuration of each mount, map and detector (rule R71).

use folkmoot_proto::Digest;
use folkmoot_proto::partition::PolicyConfig;
use folkmoot_proto::plugin_history::{PREVIOUS, PluginUser, PreviousPlugin};
use folkmoot_proto::reply::Refusal;

use super::tree::{delete_unchecked, put};
use super::{TransactionBuilder, capabilities};
use crate::mutation::{self, Mutation};
use crate::state::kernel_nodes;
use crate::state::{LEVEL_OF_PLUGIN_HISTORY, Mount, View};

/// Records the plugin of a mount that is about to become `next`.
pub(crate) fn remember_mount(
    builder: &mut TransactionBuilder,
    next: &Mount,
) -> Result<(), Refusal> {
    let Some(present) = builder.view().mount(next.id) else {
        return Ok(());
    };
    let change = [present, next].map(|it| PreviousPlugin::new(it.digest, &it.config));
    let has_other_change = capabilities::have_changed(builder, next.id);
    remember(
        builder,
        PluginUser::Mount(next.id),
        change,
        has_other_change,
    )
}

/// Returns whether these are the previous plugin and configuration of the mount at `path`. No configuration
/// stands for the present one.
pub(crate) fn restores(
    view: &impl View,
    path: &str,
    digest: Digest,
    config: Option<&[u8]>,
) -> bool {
    view.mount_at(path).is_some_and(|mount| {
        let record = view.node(&PluginUser::Mount(mount.id).previous_path());
        let record = record.filter(|it| PreviousPlugin::digest_in(it.data) == Some(digest));
        let config = config.unwrap_or(&mount.config);
        record.is_some_and(|it| PreviousPlugin::decode(it.data).configuration == config)
    })
}

/// Records the policy that a map or a detector replaces.
pub(crate) fn remember_policy(
    builder: &mut TransactionBuilder,
    user: PluginUser<'_>,
    present: Option<&PolicyConfig>,
    next: Option<&PolicyConfig>,
) -> Result<(), Refusal> {
    remember(
        builder,
        user,
        [present, next].map(PreviousPlugin::from_policy),
        false,
    )
}

/// Records `present`, unless the request changes nothing, not even the capabilities of a mount.
fn remember(
    builder: &mut TransactionBuilder,
    user: PluginUser<'_>,
    [present, next]: [PreviousPlugin; 2],
    has_other_change: bool,
) -> Result<(), Refusal> {
    let is_repeated =
        present == next && !has_other_change && !mutation::is_on(Mutation::RepeatErasesPrevious);
    if is_repeated || builder.view().feature_level() < LEVEL_OF_PLUGIN_HISTORY {
        return Ok(());
    }
    if builder.view().node(PREVIOUS).is_none() {
        put(builder, PREVIOUS, Vec::new(), None)?;
    }
    let path = user.previous_path();
    let recorded = builder
        .view()
        .node(&path)
        .map(|it| PreviousPlugin::decode(it.data));
    builder.restores_plugin =
        recorded == Some(next) && !mutation::is_on(Mutation::QuotaRefusesRollback);
    let name = path.rsplit('/').next().unwrap_or_default();
    kernel_nodes::previous_plugin(name).write_encoded(builder, present.encode(), None)
}

/// Deletes the record of a user that ends. A mount must still exist, because its path decides the quota.
pub(crate) fn forget(
    builder: &mut TransactionBuilder,
    user: PluginUser<'_>,
) -> Result<(), Refusal> {
    let path = user.previous_path();
    if builder.view().node(&path).is_some() {
        delete_unchecked(builder, &path)?;
    }
    Ok(())
}

/// Returns the components to which a rollback can return, each with the name of its record.
pub(super) fn components(view: &impl View) -> Vec<(Digest, String)> {
    if mutation::is_on(Mutation::RemovePrevious) {
        return Vec::new();
    }
    let names = view.children(PREVIOUS, None, usize::MAX).into_iter();
    Vec::from_iter(names.filter_map(|name| {
        let digest = PreviousPlugin::digest_in(view.node(&format!("{PREVIOUS}/{name}"))?.data)?;
        Some((digest, name))
    }))
}
