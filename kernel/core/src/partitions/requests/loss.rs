//! The operator's decisions about partitions whose newest data is missing (rule R38).

use folkmoot_proto::Zxid;
use folkmoot_proto::group_call::{AcceptLoss, Partitions, SetOnLoss};
use folkmoot_proto::limits::MAP_NAMED_MAX;
use folkmoot_proto::partition::{MapConfig, MapRecord, OnLoss, PartitionRecord};
use folkmoot_proto::reply::Refusal;

use super::operations::{bad, known_map, known_partition, run};
use crate::partitions::assignment::replica_on;
use crate::partitions::transition::Event;
use crate::state::View;
use crate::state::kernel_nodes::{self, BadNode};
use crate::transaction::TransactionBuilder;
use crate::transaction::maps::put_map;
use crate::transaction::tree::check_count;

pub(crate) fn setting(view: &impl View, group: &str) -> Result<OnLoss, BadNode> {
    Ok(kernel_nodes::on_loss(group).read(view)?.unwrap_or_default())
}

/// Checks that a map can do what the setting demands.
pub(in crate::partitions) fn check(on_loss: OnLoss, config: &MapConfig) -> Result<(), Refusal> {
    match on_loss == OnLoss::Wait && !config.readiness {
        true => Err(bad(
            "a map without readiness cannot wait for its data: use `--readiness true` or `--on-loss continue`",
        )),
        false => Ok(()),
    }
}

pub(crate) fn set(builder: &mut TransactionBuilder, call: &SetOnLoss) -> Result<(), Refusal> {
    let (map, record) = known_map(builder, &call.group)?;
    check(call.on_loss, &record.config)?;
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

/// Ends the wait of those partitions that still wait as the operator saw them, and returns them.
pub(crate) fn accept(
    builder: &mut TransactionBuilder,
    call: &AcceptLoss,
) -> Result<Partitions, Refusal> {
    check_count(
        "partitions of a request",
        call.partitions.len(),
        MAP_NAMED_MAX,
    )?;
    let (map, record) = known_map(builder, &call.group)?;
    let (mut run, mut partitions) = (run(builder, map), Vec::new());
    for &partition in &call.partitions {
        let before = known_partition(builder, (map, &record), partition)?;
        if holder_changed(builder.view(), &record, &before) <= call.seen
            && run.change(builder, partition, &Event::AcceptLoss)?.is_taken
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
