//! The operator's decisions about partitions whose newest data is missing (rule R38).

use folkmoot_proto::Zxid;
use folkmoot_proto::group_call::{AcceptLoss, Partitions, SetOnLoss};
use folkmoot_proto::limits::MAP_NAMED_MAX;
use folkmoot_proto::partition::{MapConfig, MapData, MapRecord, OnLoss, PartitionRecord};
use folkmoot_proto::reply::Refusal;

use super::operations::{bad, known_map, known_partition, run};
use crate::partitions::assignment::replica_on;
use crate::partitions::transition::Event;
use crate::state::View;
use crate::state::kernel_nodes::{self, BadNode};
use crate::transaction::TransactionBuilder;
use crate::transaction::maps::{number, put_map};
use crate::transaction::tree::check_count;

pub(crate) fn setting(view: &impl View, group: &str) -> Result<OnLoss, BadNode> {
    Ok(kernel_nodes::on_loss(group).read(view)?.unwrap_or_default())
}

/// Checks that a map can do what its settings demand.
pub(in crate::partitions) fn check(
    on_loss: OnLoss,
    config: &MapConfig,
    data: MapData,
) -> Result<(), Refusal> {
    let waits = on_loss == OnLoss::Wait;
    if data.holds_data == Some(true) && !config.readiness {
        Err(bad(
            "members that hold data must report when they are ready: use `--readiness true` or `--holds-data false`",
        ))
    } else if waits && !config.readiness {
        Err(bad(
            "a map without readiness cannot wait for its data: use `--readiness true` or `--on-loss continue`",
        ))
    } else if waits && data.is_stateless() {
        Err(bad(
            "a map without data cannot wait for it: use `--holds-data true` or `--on-loss continue`",
        ))
    } else {
        Ok(())
    }
}

pub(crate) fn set(builder: &mut TransactionBuilder, call: &SetOnLoss) -> Result<(), Refusal> {
    let (map, record) = known_map(builder, &call.group)?;
    check(call.on_loss, &record.config, record.data)?;
    put(builder, &call.group, call.on_loss)?;
    // The map's controller and its watchers notice only its record.
    put_map(builder, map, record)
}

pub(super) fn put(
    builder: &mut TransactionBuilder,
    group: &str,
    on_loss: OnLoss,
) -> Result<(), Refusal> {
    let stored = Some(&on_loss).filter(|it| **it != OnLoss::default());
    kernel_nodes::on_loss(group).update(builder, stored)
}

/// Ends the wait of those partitions that still wait as the operator saw them, and returns them. With
/// `chosen`, the outdated replicas of that member take over, and partitions without one continue to wait.
pub(crate) fn accept(
    builder: &mut TransactionBuilder,
    call: &AcceptLoss,
    chosen: Option<&str>,
) -> Result<Partitions, Refusal> {
    check_count(
        "partitions of a request",
        call.partitions.len(),
        MAP_NAMED_MAX,
    )?;
    let (map, record) = known_map(builder, &call.group)?;
    let chosen = chosen.map(|name| number(&record, name)).transpose()?;
    let event = chosen.map_or(Event::AcceptLoss, |member| Event::Choose { member });
    let (mut run, mut partitions) = (run(builder, map), Vec::new());
    for &partition in &call.partitions {
        let before = known_partition(builder, (map, &record), partition)?;
        if holder_changed(builder.view(), &record, &before) <= call.seen
            && run.change(builder, partition, &event)?.is_taken
        {
            partitions.push(partition);
        }
    }
    run.finish(builder)?;
    Ok(Partitions { partitions })
}

/// Returns when the holder of the newest data was last promoted or returned. Other replicas do not count,
/// because an operator often starts their members at the same time.
fn holder_changed(view: &impl View, map: &MapRecord, partition: &PartitionRecord) -> Zxid {
    let Some(holder) = partition.assignment.owner else {
        // A failed replica leaves no token.
        return partition.changed;
    };
    let name = map.members.get(holder.member.0 as usize);
    let joined = name.and_then(|it| view.incarnation(&map.group, it));
    let recorded = replica_on(&partition.assignment, holder.member).map(|it| it.incarnation);
    holder.token.max(joined.or(recorded).unwrap_or(Zxid::ZERO))
}
