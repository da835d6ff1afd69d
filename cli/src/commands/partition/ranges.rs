//! `folkmoot partition split` and `folkmoot partition merge`, and the limits for a policy that does both.

use std::collections::BTreeSet;
use std::time::Duration;

use folkmoot_admin::inspect::ranges::hashes;
use folkmoot_client::{Group, MapView, Merging, PartitionId, PartitionMap, RangeLimits, Session};
use folkmoot_proto::limits::MAP_PARTITIONS_MAX;
use serde::Serialize;
use tokio::time::Instant;

use super::args::{Merge, Options, Split};
use super::waits::Wait;
use super::{choice, print_change};
use crate::failure::{Code, Failure};
use crate::ui::{Output, note};

const POLL_EVERY: Duration = Duration::from_millis(100);
const FIRST_NOTE: Duration = Duration::from_secs(1);
const NOTE_EVERY: Duration = Duration::from_secs(5);

#[derive(Serialize)]
struct Created<'a> {
    group: &'a str,
    /// The new ranges.
    partitions: &'a [PartitionId],
}

/// Returns the limits that a map has after `options`.
pub(super) fn limits(
    before: Option<RangeLimits>,
    options: &Options,
) -> Result<Option<RangeLimits>, Failure> {
    let min = options.min_partitions.or(before.map(|limits| limits.min));
    let max = options.max_partitions.or(before.map(|limits| limits.max));
    let policy = options.policy.policy.as_deref().unwrap_or_default();
    let problem = match (min, max) {
        _ if options.fixed_ranges => return Ok(None),
        (Some(min), Some(max)) if 1 <= min && min <= max && max as usize <= MAP_PARTITIONS_MAX => {
            return Ok(Some(RangeLimits { min, max }));
        }
        (Some(min), Some(max)) => format!(
            "--min-partitions {min} and --max-partitions {max} are invalid: use 1 to \
             {MAP_PARTITIONS_MAX}, and no minimum above the maximum"
        ),
        (Some(_), None) => "the map needs both limits: add --max-partitions".to_owned(),
        (None, Some(_)) => "the map needs both limits: add --min-partitions".to_owned(),
        (None, None) if policy.split('@').next() == Some("auto-shard") => {
            "auto-shard splits and merges only within limits: add --min-partitions and \
             --max-partitions, or --fixed-ranges to let it only move partitions"
                .to_owned()
        }
        (None, None) => return Ok(None),
    };
    Err(Failure::configuration(problem))
}

pub(super) async fn split(
    session: &Session,
    Split { chosen, at }: Split,
    out: Output,
) -> Result<(), Failure> {
    let group = &chosen.group;
    let map = PartitionMap::new(session, group);
    let before = map.view().await?;
    let partition = choice::id(&before, chosen.partition)?;
    let mut points = BTreeSet::from_iter(at.iter().map(|hash| hash.0));
    if at.is_empty() {
        // Without a middle, the leader reports why the partition cannot be split.
        let range = before.partition(partition).and_then(|it| hashes(&it.key));
        points.extend(range.and_then(|it| it.start().midpoint(*it.end()).checked_add(1)));
    }
    let split = map.split_at(partition, Vec::from_iter(points)).await;
    let split = match split.map_err(Failure::from) {
        Err(failure) if at.is_empty() && failure.code == Code::UpgradeNeeded => {
            let zxid = map.split(partition).await?;
            note("each half has the whole weight, because a server has an earlier release");
            return print_change(group, &format!("split partition {partition}"), zxid, out);
        }
        split => split?,
    };
    let partitions = &split.partitions;
    let parts = Vec::from_iter(partitions.iter().map(PartitionId::to_string)).join(", ");
    let text = format!("{group}: split partition {partition} into {parts}");
    out.print_at(&text, split.zxid, Created { group, partitions })
}

pub(super) async fn merge(session: &Session, arguments: Merge, out: Output) -> Result<(), Failure> {
    let group = &arguments.group;
    let (partition, into) = (
        PartitionId(arguments.partition),
        PartitionId(arguments.into),
    );
    let both = format!("partitions {partition} and {into}");
    let map = PartitionMap::new(session, group);
    let before = map.view().await?;
    let members = Group::new(session, group)
        .members()
        .await
        .unwrap_or_default();
    let zxid = map.merge(partition, into).await?;
    for member in members.iter().filter(|it| it.record.why == "cordoned") {
        let holds = |id| {
            before
                .partition(id)
                .is_some_and(|it| it.replicas.iter().any(|it| it.member == member.id))
        };
        let owns = |id| {
            let owner = before.partition(id).and_then(|it| it.owner.as_ref());
            owner.is_some_and(|it| it.member == member.id)
        };
        if (holds(into) && !holds(partition)) || (owns(into) && !owns(partition)) {
            note(format!(
                "partition {partition} moves to {}, which is cordoned",
                member.id
            ));
        }
    }
    if arguments.no_wait {
        return print_change(group, &format!("merging {both}"), zxid, out);
    }
    let (began, mut next_note) = (Instant::now(), FIRST_NOTE);
    let is_this = |merge: &Merging| (merge.partition, merge.into) == (partition, into);
    while map.merging().await?.iter().any(is_this) {
        if began.elapsed() >= next_note {
            next_note = began.elapsed() + NOTE_EVERY;
            let view = map.view().await?;
            let wait = view
                .partition(partition)
                .and_then(|it| Wait::find(it, &BTreeSet::new()));
            note(format!(
                "merging {both}: {} s so far, waiting for {}. The merge continues if you interrupt this",
                began.elapsed().as_secs(),
                wait.map_or_else(|| "the same ready replicas".to_owned(), |wait| wait.text()),
            ));
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
    let after = map.view().await?;
    match [partition, into].map(|id| successor(&before, id, &after)) {
        [Some(whole), Some(other)] if other == whole => {
            let text = format!("{group}: merged {both} into {whole}");
            let partitions = &[whole];
            out.print_at(&text, after.layout, Created { group, partitions })
        }
        _ => {
            let abandoned = map.abandoned_merges().await?;
            let cause = abandoned.iter().rfind(|(merge, _)| is_this(merge)).map_or(
                "a member was lost, a range has changed, or the move did not succeed",
                |(_, cause)| cause.as_str(),
            );
            Err(Code::PartitionBusy.because(format!(
                "the merge of {both} was abandoned ({cause}). Partition {partition} may still have \
                 moved: see `folkmoot partition map {group}`, and try again"
            )))
        }
    }
}

/// Returns the range of `after` with the first hash that `id` had `before`.
fn successor(before: &MapView, id: PartitionId, after: &MapView) -> Option<PartitionId> {
    let first = *hashes(&before.partition(id)?.key)?.start();
    let mut partitions = after.partitions.iter();
    let found = partitions.find(|it| hashes(&it.key).is_some_and(|hashes| hashes.contains(&first)));
    found.map(|it| it.partition)
}
