//! The request that creates or configures a map. Each replica of a service can send it at each start, so it
//! changes only what it names, and has no effect if the map is as requested (rule R68).

use folkmoot_proto::group::check_name;
use folkmoot_proto::partition::{
    EnsureMap, Ensured, Layout, MapConfig, MapData, MapRecord, MapSettings, PolicyConfig,
    RangeLimits,
};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{MapId, RequestId, SessionId};

use super::operations::{bad, configure, known_map};
use super::{creation, data_settings, loss};
use crate::mutation::{self, Mutation};
use crate::partitions::ranges::{has_ranges, notes, put_limits};
use crate::state::{LEVEL_OF_RANGES, LEVEL_OF_REPLICA_STATES, View};
use crate::transaction::TransactionBuilder;
use crate::transaction::maps::put_map;
use crate::transaction::revocations::check_level;

/// After a refusal, the caller rolls the transaction back.
pub(crate) fn execute(
    builder: &mut TransactionBuilder,
    creator: (SessionId, RequestId),
    mut call: EnsureMap,
    requested: MapData,
) -> Result<Ensured, Refusal> {
    let present = builder.view().map_of(&call.group).map(|(_, it)| it);
    let data = requested.applied_to(present.map(|it| it.data).unwrap_or_default());
    data_settings::imply(&mut call.settings, present, data);
    let (layout, group) = (call.layout.take(), call.group.as_str());
    check_name("group", group).map_err(bad)?;
    let before = builder
        .view()
        .map_of(group)
        .map(|(_, it)| it.config.clone());
    let creates = before.is_none() || call.only_new;
    let before = before.unwrap_or_default();
    let policy = before.policy.clone().unwrap_or_else(PolicyConfig::kernel);
    if call.if_policy.as_ref().is_some_and(|it| *it != policy)
        && call.policy.as_ref() != Some(&policy)
        && !mutation::is_on(Mutation::EnsureOverwritesPolicy)
    {
        return Ok(Ensured::OtherPolicy(policy));
    }
    let config = match mutation::is_on(Mutation::EnsureResetsSettings) {
        true => call.config(&MapConfig::default()),
        false => call.config(&before),
    };
    data_settings::check(requested, &config)?;
    let wants_ranges = layout.as_ref().map(|it| matches!(it, Layout::Ranges(_)));
    if let Some(layout) = layout.filter(|_| creates) {
        loss::check(call.settings.on_loss.unwrap_or_default(), &config, data)?;
        creation::create(builder, creator, group, config, layout)?;
        let (map, record) = known_map(builder, group)?;
        put_notes(builder, map, &call)?;
        if !data.is_unset() {
            put_map(builder, map, MapRecord { data, ..record })?;
        }
        return Ok(Ensured::Changed);
    }
    let (map, record) = known_map(builder, group)?;
    if wants_ranges.is_some_and(|wanted| wanted != has_ranges(builder.view(), map)) {
        return Err(bad(format!(
            "the map of {group} cannot change between ranges and names: remove it, or use another group"
        )));
    }
    if !put_notes(builder, map, &call)? && config == before && data == record.data {
        return Ok(Ensured::Unchanged);
    }
    configure(builder, map, MapRecord { data, ..record }, config)?;
    Ok(Ensured::Changed)
}

/// Writes the settings that the map's record lacks. Returns whether one has changed.
fn put_notes(
    builder: &mut TransactionBuilder,
    map: MapId,
    call: &EnsureMap,
) -> Result<bool, Refusal> {
    let (group, settings) = (call.group.as_str(), &call.settings);
    // A request that names the setting replaces a bad value, which is its repair (rule R76).
    let on_loss = settings
        .on_loss
        .filter(|it| Ok(*it) != loss::setting(builder.view(), group));
    if let Some(on_loss) = on_loss {
        check_level(builder.view(), LEVEL_OF_REPLICA_STATES)?;
        loss::put(builder, group, on_loss)?;
    }
    let names_limits = settings.fixed_ranges
        || settings
            .min_partitions
            .or(settings.max_partitions)
            .is_some();
    let before = match notes::limits(builder.view(), group) {
        // Each replica of a service sends this request at its start. Limits that it leaves alone must not refuse it.
        Err(_) if !names_limits => return Ok(on_loss.is_some()),
        read => read?,
    };
    let after = limits(before, settings)?;
    if after != before {
        check_level(builder.view(), LEVEL_OF_RANGES)?;
        put_limits(builder, (map, group), after)?;
    }
    Ok(on_loss.is_some() || after != before)
}

fn limits(
    before: Option<RangeLimits>,
    settings: &MapSettings,
) -> Result<Option<RangeLimits>, Refusal> {
    let kept = before.filter(|_| !settings.fixed_ranges);
    let min = settings.min_partitions.or(kept.map(|it| it.min));
    let max = settings.max_partitions.or(kept.map(|it| it.max));
    match (min, max) {
        (None, None) => Ok(None),
        _ if settings.fixed_ranges => Err(bad(
            "fixed ranges have no limits: omit fixed_ranges, or the limits",
        )),
        (Some(min), Some(max)) => Ok(Some(RangeLimits { min, max })),
        _ => Err(bad(
            "the map needs both limits: give min_partitions and max_partitions",
        )),
    }
}
