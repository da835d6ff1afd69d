//! The latest installation under each name of a component (rule R71). The `mzxid` of the component's node
//! cannot serve for this, because the names of other teams change it too.

use folkmoot_proto::Digest;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::plugin_history::Installation;
use folkmoot_proto::reply::Refusal;

use super::TransactionBuilder;
use crate::state::kernel_nodes;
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
    let node = kernel_nodes::installations(digest);
    let mut all = node.read(builder.view())?.unwrap_or_default();
    all.insert(name, now);
    node.update(builder, Some(&all))
}

/// Gives a component exactly these names, and drops the installations of others. Without a name, the
/// component is removed.
pub(super) fn set_names(
    builder: &mut TransactionBuilder,
    digest: Digest,
    names: Vec<String>,
) -> Result<(), Refusal> {
    let node = kernel_nodes::installations(digest);
    let kept = match node.read(builder.view()) {
        // A removal does not need the value, so a bad one cannot keep the component (rule R76).
        _ if names.is_empty() => None,
        read => read?.map(|mut all| {
            all.retain(|name, _| names.contains(name));
            all
        }),
    };
    node.update(builder, kept.filter(|all| !all.is_empty()).as_ref())?;
    builder.effect(match names.is_empty() {
        true => Effect::RemoveComponent { digest },
        false => Effect::NameComponent { digest, names },
    })
}
