//! Named partitions that are added to a map, and dropped from it (rule R59).
//!
//! A drop is a move that revokes the partition and has no target. So every client that can own
//! partitions releases it, and the name stays taken until its owner has lost it.

use std::collections::BTreeSet;

use folkmoot_proto::MapId;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::group::{check_name, check_text};
use folkmoot_proto::group_call::{AddPartitions, DropPartitions, Partitions};
use folkmoot_proto::limits::{MAP_NAMED_MAX, MAP_PARTITIONS_MAX};
use folkmoot_proto::partition::{MapRecord, PartitionId, PartitionKey};
use folkmoot_proto::reply::Refusal;

use super::operations::{bad, busy, check_partitions, known_map, known_partition, run};
use crate::mutation::{self, Mutation};
use crate::partitions::transition::Event;
use crate::state::View;
use crate::transaction::TransactionBuilder;
use crate::transaction::maps::put_map;
use crate::transaction::tree::{check_count, check_limit};
use folkmoot_proto::reply::KernelRefusal;

/// Adds all of the partitions, or none.
pub(crate) fn add(
    builder: &mut TransactionBuilder,
    AddPartitions { group, partitions }: AddPartitions,
) -> Result<Partitions, Refusal> {
    let (map, record) = known_map(builder, &group)?;
    let names: Vec<&str> = partitions.iter().map(|new| new.name.as_str()).collect();
    for (new, known) in partitions
        .iter()
        .zip(find(builder, (map, &record), &names)?)
    {
        check_text("a label", &new.label).map_err(bad)?;
        let (name, Some(known)) = (&new.name, known) else {
            continue;
        };
        let assignment = known_partition(builder, (map, &record), known)?.assignment;
        if !assignment.is_dropping() {
            return Err(bad(format!(
                "{group} already has a partition {name}: nothing was added"
            )));
        }
        if !mutation::is_on(Mutation::AddWhileDropping) {
            let reason = format!("{name} is being dropped: add it again when it is gone");
            return Err(busy(&record, known, reason));
        }
    }
    let count = partitions.len();
    let total = record.partitions as usize + count;
    check_count("partitions of a map", total, MAP_PARTITIONS_MAX)?;
    check_partitions(builder, &record.group, count)?;
    let first = record.next_partition.0;
    let next = u64::from(first) + count as u64;
    check_limit("ids of a map's partitions", next, u32::MAX.into())?;
    builder.effect(Effect::AddPartitions { map, partitions })?;
    let partitions = (first..).take(count).map(PartitionId).collect();
    Ok(Partitions { partitions })
}

/// Begins to drop all of the partitions, or none. Those on which no owner can rely are removed
/// immediately.
pub(crate) fn drop(
    builder: &mut TransactionBuilder,
    DropPartitions { group, names }: &DropPartitions,
) -> Result<Partitions, Refusal> {
    let (map, record) = known_map(builder, group)?;
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut partitions = Vec::with_capacity(names.len());
    let mut run = run(builder, map);
    for (name, known) in names.iter().zip(find(builder, (map, &record), &names)?) {
        let Some(partition) = known else {
            let (group, name) = (group.clone(), (*name).to_owned());
            return Err(KernelRefusal::UnknownPartition { group, name }.into());
        };
        run.change(builder, partition, &Event::Drop)?;
        partitions.push(partition);
    }
    // Policies no longer see the partitions, which is a reason to move others.
    put_map(builder, map, record)?;
    run.finish(builder)?;
    Ok(Partitions { partitions })
}

/// Checks the names of a request, and returns the partition that has each one.
fn find(
    builder: &TransactionBuilder,
    (map, record): (MapId, &MapRecord),
    names: &[&str],
) -> Result<Vec<Option<PartitionId>>, Refusal> {
    if names.is_empty() {
        return Err(bad("name at least one partition".to_owned()));
    }
    check_count("partitions of a request", names.len(), MAP_NAMED_MAX)?;
    let mut seen = BTreeSet::new();
    for &name in names {
        check_name("partition", name).map_err(bad)?;
        if !seen.insert(name) {
            return Err(bad(format!("the partition {name} is named twice")));
        }
    }
    let view = builder.view();
    // A map has only names, or only ranges.
    let first = view.partitions_from(map, PartitionId(0), 1).pop();
    if first.is_some_and(|(_, it)| matches!(it.key, PartitionKey::Range { .. })) {
        return Err(bad(format!(
            "the map of {} consists of ranges, which cover all keys: split one, or create a map \
             of names",
            record.group
        )));
    }
    Ok(names
        .iter()
        .map(|name| view.partition_named(map, name))
        .collect())
}
