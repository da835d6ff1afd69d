//! `folkmoot partition explain`.

use std::collections::BTreeMap;

use folkmoot_admin::inspect::awaited::{AwaitedData, awaited};
use folkmoot_admin::inspect::delays::Delays;
use folkmoot_admin::inspect::maps::{FullMap, key};
use folkmoot_admin::inspect::outdated::{Succession, successions};
use folkmoot_admin::inspect::ranges::{RangeNotes, Ranges, hashes};
use folkmoot_admin::inspect::replicas::{self, ReplicaReport};
use folkmoot_client::{
    Explanation, Group, MapError, PartitionId, PartitionMap, PartitionView, Session,
};
use folkmoot_proto::partition::ReplicaState;
use serde::Serialize;

use super::backlog::Backlog;
use super::choice::{self, Choice};
use super::waits::{self, Wait};
use super::{picture, range_text, replica_text};
use crate::commands::session::suspended;
use crate::failure::Failure;
use crate::renamed::with_former_key;
use crate::ui::Output;

const NO_REASON: &str = "no reason in this server's recent history, which a restart clears";

#[derive(Serialize)]
struct Explained {
    #[serde(flatten)]
    explanation: Explanation,
    /// The policy's own words for the move in progress, or else for the place.
    policy_reason: Option<String>,
    /// What the partition waits for, and the options that limit the wait.
    waits: Vec<String>,
    awaited: Vec<AwaitedData>,
    /// By member.
    replica_states: BTreeMap<String, ReplicaState>,
    #[serde(flatten)]
    report: ReplicaReport,
    outdated_copies: Vec<Succession>,
    #[serde(flatten)]
    ranges: Ranges,
}

pub(super) async fn explain(
    session: &Session,
    group: &str,
    chosen: Choice,
    out: Output,
) -> Result<(), Failure> {
    let map = PartitionMap::new(session, group);
    let changes = map.watch().await?;
    let view = changes.view()?;
    let partition = choice::id(&view, chosen)?;
    let members = Group::new(session, group).members().await?;
    let backlog = Backlog::read(session, group).await?;
    let mut explanation = view.explain(partition, &members).ok_or_else(|| {
        let group = group.to_owned();
        MapError::NoPartition { group, partition }
    })?;
    for entry in backlog
        .declined
        .iter()
        .filter(|it| it.partition == partition)
    {
        let reason = if entry.failed {
            "it has just failed at it"
        } else {
            "it has either given it back or not answered its owner"
        };
        let mut candidates = explanation.members.iter_mut();
        if let Some(candidate) = candidates.find(|it| it.member == entry.member) {
            candidate.reasons_against.push(reason.to_owned());
        }
    }
    suspended::warn_for_map(session, group, &view).await;
    let delays = Delays::read(session, &changes, &members).await?;
    let (awaited, report, outdated_copies) = changes.read(|full| {
        let own = || full.partitions.range(partition..=partition);
        Some((
            awaited(full, partition..=partition, &members, backlog.on_loss)?,
            replicas::report(full, own())?,
            successions(full, own(), &delays)?,
        ))
    })?;
    let absent = waits::absent(&view, &members, report.holds_data);
    let mut waits = match Wait::find(&explanation.partition, &absent) {
        _ if !awaited.is_empty() => awaited
            .iter()
            .map(|it| format!("for {}", it.text))
            .collect(),
        Some(wait) => vec![format!("for {}", wait.text()), wait.limit(&view)],
        None if explanation.partition.live_owner().is_some() => Vec::new(),
        None => Some(backlog.for_recovery().waits(&view))
            .filter(|it| !it.is_empty())
            .unwrap_or_else(|| {
                vec![format!(
                    "for a plan that places it: see `folkmoot partition plan {group}`"
                )]
            }),
    };
    let queued = Vec::from_iter(report.queued_replicas.iter().map(|it| it.member.as_str()));
    if !queued.is_empty() {
        waits.push(format!(
            "for the turn of {} to catch up",
            queued.join(" and ")
        ));
        waits.push(replica_text::QUEUE_LIMIT.to_owned());
    }
    let mut ranges = Ranges::default();
    if let Some(hashes) = hashes(&explanation.partition.key) {
        let notes = RangeNotes::read(&map).await?;
        ranges = changes.read(|full| Some(notes.ranges(full, hashes, 1)))?;
    }
    let explained = Explained {
        explanation,
        policy_reason: map.policy_reason(partition).await?,
        waits,
        awaited,
        report,
        outdated_copies,
        replica_states: changes.read(|full| Some(states(full, partition).unwrap_or_default()))?,
        ranges,
    };
    let document = with_former_key(&explained, "reasons_against", "not");
    let has_policy = changes.read(|full| Some(full.map.as_ref()?.config.policy.is_some()))?;
    out.print_lines(explanation_text(group, &explained, has_policy), &document)
}

fn states(full: &FullMap, partition: PartitionId) -> Option<BTreeMap<String, ReplicaState>> {
    let assignment = &full.partitions.get(&partition)?.assignment;
    let states = assignment.replicas.iter().filter_map(|replica| {
        let member = full.members.get(&replica.member)?;
        Some((
            member.id.clone(),
            assignment.state(replica, member.incarnation),
        ))
    });
    Some(states.collect())
}

fn explanation_text(group: &str, explained: &Explained, has_policy: bool) -> Vec<String> {
    let (explanation, waits) = (&explained.explanation, &explained.waits);
    let (partition, members) = (&explanation.partition, &explanation.members);
    let (id, key) = (partition.partition, key(&partition.key));
    let mut lines = vec![format!("partition {id} of {group}: {key}")];
    lines.push(format!("owner     {}", owner(partition)));
    let report = &explained.report;
    let replicas = partition.replicas.iter().map(|replica| {
        let is_queued = report
            .queued_replicas
            .iter()
            .any(|it| it.member == replica.member);
        let is = match (replica.lives, replica.ready) {
            (false, _) if is_queued => "waits to catch up",
            (false, _) => "gone",
            (true, true) => "ready",
            (true, false) => "catching up",
        };
        let data = match explained.replica_states.get(&replica.member) {
            _ if report.holds_data == Some(false) => "",
            Some(ReplicaState::Empty) => " (empty)",
            Some(ReplicaState::Behind) => " (outdated)",
            Some(ReplicaState::Kept) => " (newest data)",
            Some(ReplicaState::Ready) | None => "",
        };
        format!("{} {is}{data}", replica.member)
    });
    let replicas = replicas.collect::<Vec<_>>().join(", ");
    lines.push(format!("replicas  {replicas}"));
    if !report.partitions_below_minimum.is_empty() {
        let min = report.min_replicas;
        lines.push(format!(
            "writes    none until {min} replicas are ready (--min-replicas)"
        ));
    }
    for succession in &explained.outdated_copies {
        lines.push(format!(
            "outdated  in the order of takeover: {}",
            succession.text()
        ));
        lines.extend(
            succession
                .warning
                .iter()
                .map(|it| format!("warning   {it}")),
        );
    }
    if let Some(movement) = partition.movement.as_ref().filter(|it| !it.is_catch_up()) {
        let (to, status) = (movement.target.join(", "), picture::status(movement));
        lines.push(match partition.is_dropping() {
            true => format!("dropping  {status}"),
            false => format!("moving    to {to}: {status}"),
        });
    }
    if let Some(reason) = &explained.policy_reason {
        lines.push(format!("policy    at the time of the placement: {reason}"));
    } else if has_policy {
        lines.push(format!("policy    {NO_REASON}"));
    }
    let headings = std::iter::once("waits")
        .chain(std::iter::repeat(""))
        .zip(waits);
    lines.extend(headings.map(|(heading, wait)| format!("{heading:10}{wait}")));
    let weights: Vec<String> = partition.weights.iter().map(u64::to_string).collect();
    let (weights, cost) = (weights.join(","), partition.move_cost);
    lines.push(format!("weight    {weights}, move cost {cost}"));
    lines.extend(range_text::explanation(&explained.ranges, has_policy));
    if !partition.label.is_empty() {
        lines.push(format!("label     {}", partition.label));
    }
    if let Some(pin) = &partition.pin {
        lines.push(format!("pinned    to {pin}"));
    }
    if !partition.allowed.is_empty() {
        lines.push(format!("allowed   {}", partition.allowed.join(", ")));
    }
    if partition.frozen {
        lines.push("frozen    the policy cannot move it".to_owned());
    }
    lines.extend(members.iter().map(|member| {
        let has = member.has.map_or(String::new(), |has| format!(" ({has})"));
        match member.reasons_against.as_slice() {
            [] => format!("  {}{has} can own it", member.member),
            not => format!("  {}{has} cannot own it: {}", member.member, not.join("; ")),
        }
    }));
    lines
}

fn owner(partition: &PartitionView) -> String {
    let why = partition.why.name();
    match &partition.owner {
        None => "none".to_owned(),
        Some(owner) if owner.lives => {
            format!("{}, token {}, reason {why}", owner.member, owner.token)
        }
        Some(owner) => format!(
            "none: {}, the last owner, is gone or has restarted",
            owner.member
        ),
    }
}
