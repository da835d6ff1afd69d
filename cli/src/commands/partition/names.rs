//! `folkmoot partition add` and `folkmoot partition drop`.

use std::pin::pin;
use std::time::Duration;

use folkmoot_client::{ChangedPartitions, NewPartition, PartitionId, PartitionMap, Session};
use serde::Serialize;

use super::args::{Add, DropNames};
use crate::failure::Failure;
use crate::ui::{Output, note};

/// The time after which `drop` reports what it waits for.
const PATIENCE: Duration = Duration::from_secs(1);

#[derive(Serialize)]
struct Document<'a> {
    group: &'a str,
    partitions: Vec<Named<'a>>,
}

#[derive(Serialize)]
struct Named<'a> {
    partition: PartitionId,
    name: &'a str,
}

pub(super) async fn add(session: &Session, arguments: Add, out: Output) -> Result<(), Failure> {
    let label = arguments.label.unwrap_or_default();
    let new = |name: &String| NewPartition::named(name).with_label(&label);
    let map = PartitionMap::new(session, &arguments.group);
    let added = map.add_partitions(arguments.names.iter().map(new).collect());
    print(
        "added",
        &arguments.group,
        &arguments.names,
        &added.await?,
        out,
    )
}

pub(super) async fn drop(
    session: &Session,
    arguments: DropNames,
    out: Output,
) -> Result<(), Failure> {
    let DropNames { group, names, .. } = &arguments;
    let map = PartitionMap::new(session, group);
    let dropped = map.drop_partitions(names.clone()).await?;
    if arguments.no_wait {
        return print("dropping", group, names, &dropped, out);
    }
    let mut removed = pin!(map.until_dropped(&dropped));
    match tokio::time::timeout(PATIENCE, &mut removed).await {
        Ok(removed) => removed?,
        Err(_) => {
            note(format!(
                "waiting until the owners release the partitions or lose their leases: see \
                 `folkmoot partition map {group}`. The drop continues if you interrupt this"
            ));
            removed.await?;
        }
    }
    print("dropped", group, names, &dropped, out)
}

fn print(
    verb: &str,
    group: &str,
    names: &[String],
    changed: &ChangedPartitions,
    out: Output,
) -> Result<(), Failure> {
    let what = match names {
        [_, _, _, _, _, _, ..] => format!("{} partitions", names.len()),
        few => few.join(", "),
    };
    let partitions = changed.partitions.iter().zip(names);
    let partitions = partitions.map(|(&partition, name)| Named { partition, name });
    let partitions = partitions.collect();
    let text = format!("{group}: {verb} {what}");
    out.print_at(&text, changed.zxid, Document { group, partitions })
}
