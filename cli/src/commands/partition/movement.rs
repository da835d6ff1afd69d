//! `folkmoot partition move`.

use std::time::Duration;

use folkmoot_client::{MapChanges, MapError, MapView, PartitionId, PartitionMap, Session, Zxid};
use serde::Serialize;

use super::choice::{self, Choice};
use crate::failure::Failure;
use crate::ui::Output;

/// The time for which the command waits until its copy of the map has the move.
const MAP_ARRIVES: Duration = Duration::from_secs(10);

#[derive(Serialize)]
struct Begun<'a> {
    group: &'a str,
    /// The members that were not named, and keep their replicas. `None` if the map has not arrived.
    kept: Option<Vec<String>>,
}

pub(super) async fn begin(
    session: &Session,
    group: &str,
    chosen: Choice,
    members: Vec<String>,
    out: Output,
) -> Result<(), Failure> {
    let map = PartitionMap::new(session, group);
    let mut changes = map.watch().await?;
    let before = changes.view()?;
    let partition = choice::id(&before, chosen)?;
    let zxid = map.move_to(partition, members.clone()).await?;
    // The move has begun, so a failure to observe it is not the command's.
    let places = tokio::time::timeout(MAP_ARRIVES, places(&mut changes, partition, zxid));
    let places = places.await.ok().and_then(Result::ok);

    let mut text = format!(
        "{group}: moving partition {partition} to {}",
        members.join(", ")
    );
    let others = before
        .partition(partition)
        .into_iter()
        .flat_map(|it| &it.replicas);
    let others = others
        .map(|it| it.member.clone())
        .filter(|it| !members.contains(it));
    let kept = places.map(|places| {
        let (kept, replaced): (Vec<_>, Vec<_>) = others.partition(|it| places.contains(it));
        if !kept.is_empty() {
            text += &format!("; it keeps its replicas on {}", kept.join(", "));
        }
        if !replaced.is_empty() {
            text += &format!(
                "; the move replaces its replicas on {}",
                replaced.join(", ")
            );
        }
        kept
    });
    out.print_at(&text, zxid, Begun { group, kept })
}

/// Returns the members that have the partition after the move that began at `zxid`.
async fn places(
    changes: &mut MapChanges,
    id: PartitionId,
    zxid: Zxid,
) -> Result<Vec<String>, MapError> {
    while changes.read(|full| Some(full.through < zxid))? {
        changes.changed().await?;
    }
    let view =
        changes.read(|full| MapView::with_partitions(full, full.partitions.range(id..=id)))?;
    let Some(partition) = view.partition(id) else {
        return Ok(Vec::new());
    };
    let movement = partition.movement.as_ref().filter(|it| !it.is_catch_up());
    let replicas = partition.replicas.iter().filter(|replica| {
        // An absent member keeps its place for its delay, although no target can name it.
        let is_absent = !replica.lives && !view.is_queued(partition, replica);
        let has_room = |target: &[String]| target.len() < view.config.replicas as usize;
        movement.is_none_or(|it| {
            it.target.contains(&replica.member) || (is_absent && has_room(&it.target))
        })
    });
    Ok(replicas.map(|it| it.member.clone()).collect())
}
