//! The latest installation under each name of a component (rule R71). The `mzxid` of the component's node
//! cannot serve for this, because the names of other teams change it too.

use folkmoot_proto::Digest;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::plugin_history::{Installation, Installations, installations_path};
use folkmoot_proto::reply::Refusal;

use super::TransactionBuilder;
use super::maps::{put_json, read_json};
use crate::state::{LEVEL_OF_PLUGIN_HISTORY, View};

/// Records that a component is installed once more, if it has this name.
pub(super) fn record(
    builder: &mut TransactionBuilder,
    digest: Digest,
    name: String,
) -> Result<(), Refusal> {
    let component = builder.view().component(digest);
    let has_name = component.is_some_and(|it| it.names().any(|known| known == name));
    if !has_name || builder.view().feature_level() < LEVEL_OF_PLUGIN_HISTORY {
        return Ok(());
    }
    let now = Installation::new(builder.stamp().zxid, builder.stamp().wall_time);
    change(builder, digest, |all| _ = all.insert(name, now))
}

/// Gives a component exactly these names, and drops the installations of others. Without a name, the
/// component is removed.
pub(super) fn set_names(
    builder: &mut TransactionBuilder,
    digest: Digest,
    names: Vec<String>,
) -> Result<(), Refusal> {
    change(builder, digest, |all| {
        all.retain(|name, _| names.contains(name))
    })?;
    builder.effect(match names.is_empty() {
        true => Effect::RemoveComponent { digest },
        false => Effect::NameComponent { digest, names },
    })
}

fn change(
    builder: &mut TransactionBuilder,
    digest: Digest,
    edit: impl FnOnce(&mut Installations),
) -> Result<(), Refusal> {
    let path = installations_path(digest);
    let mut all: Installations = read_json(builder.view(), &path).unwrap_or_default();
    edit(&mut all);
    put_json(builder, &path, (!all.is_empty()).then_some(&all))
}
