//! The operator's settings for partitions.

use folkmoot_proto::MapId;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::group::check_text;
use folkmoot_proto::limits::{GROUP_MEMBERS_MAX, MAP_NAMED_MAX, PARTITION_ALLOWED_MAX};
use folkmoot_proto::partition::{
    MapRecord, MemberIndex, PartitionChange, PartitionId, PartitionRecord,
};
use folkmoot_proto::reply::Refusal;

use super::operations::{bad, known_partition};
use crate::transaction::TransactionBuilder;
use crate::transaction::maps::{number_or_new, put_map};
use crate::transaction::tree::check_count;

pub(in crate::partitions) fn change(
    builder: &mut TransactionBuilder,
    (map, mut record): (MapId, MapRecord),
    partitions: &[PartitionId],
    change: &PartitionChange,
) -> Result<(), Refusal> {
    check_count("partitions of a request", partitions.len(), MAP_NAMED_MAX)?;
    change.validate().map_err(bad)?;
    let allowed = change.allowed.as_deref().unwrap_or_default();
    check_count(
        "allowed members of a partition",
        allowed.len(),
        PARTITION_ALLOWED_MAX,
    )?;
    let known = record.members.len();
    let mut allowed: Vec<MemberIndex> = allowed
        .iter()
        .map(|name| number_or_new(&mut record, name))
        .collect();
    allowed.sort_unstable();
    allowed.dedup();
    let pin = change.pin.as_ref().map(|pin| {
        let pin = pin.as_ref();
        pin.map(|name| number_or_new(&mut record, name))
    });
    // The request can name members that never join.
    check_count("members of a map", record.members.len(), GROUP_MEMBERS_MAX)?;
    if record.members.len() > known || change.pin.is_some() || change.allowed.is_some() {
        put_map(builder, map, record.clone())?;
    }
    for &partition in partitions {
        let mut changed = known_partition(builder, (map, &record), partition)?;
        if let Some(weights) = &change.weights {
            changed.spec.weights.clone_from(weights);
        }
        changed.spec.move_cost = change.move_cost.unwrap_or(changed.spec.move_cost);
        changed.spec.frozen = change.frozen.unwrap_or(changed.spec.frozen);
        changed.spec.pin = pin.unwrap_or(changed.spec.pin);
        if change.allowed.is_some() {
            changed.spec.allowed.clone_from(&allowed);
        }
        if let Some(pin) = changed.spec.pin
            && !changed.spec.allowed.is_empty()
            && !changed.spec.allowed.contains(&pin)
        {
            return Err(bad(format!(
                "partition {partition} is pinned to a member that is not allowed to have it"
            )));
        }
        put(builder, map, partition, changed)?;
    }
    Ok(())
}

pub(in crate::partitions) fn label(
    builder: &mut TransactionBuilder,
    (map, record): (MapId, &MapRecord),
    partitions: &[PartitionId],
    label: &str,
) -> Result<(), Refusal> {
    check_count("partitions of a request", partitions.len(), MAP_NAMED_MAX)?;
    check_text("a label", label).map_err(bad)?;
    for &partition in partitions {
        let mut changed = known_partition(builder, (map, record), partition)?;
        label.clone_into(&mut changed.spec.label);
        put(builder, map, partition, changed)?;
    }
    Ok(())
}

fn put(
    builder: &mut TransactionBuilder,
    map: MapId,
    partition: PartitionId,
    mut record: PartitionRecord,
) -> Result<(), Refusal> {
    record.changed = builder.stamp().zxid;
    builder.effect(Effect::PutPartition {
        map,
        partition,
        record: Box::new(record),
    })
}
