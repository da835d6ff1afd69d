//! The reasons for a partition's location and for its move, in sentences.

use std::collections::BTreeSet;

use folkmoot_client::{
    Explanation, MapChanges, MapError, MapView, MemberInfo, MovePhase, MoveReason, PartitionId,
    PartitionMap, PartitionView, Session,
};
use serde::Serialize;

use super::awaited::awaited;
use super::delays::Delays;
use super::groups;
use super::maps::{key, named_members};
use super::outdated::successions;
use super::ranges::{merging_text, origin_text};
use super::replicas;
use crate::Failure;

/// The number of members that are examined, beside those that the partition names.
const CANDIDATES_MAX: u32 = 100;

#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Explained {
    #[serde(flatten)]
    pub explanation: Explanation,
    pub members_total: u64,
    /// The keys of the partition, as text.
    pub keys: String,
    pub why_here: Vec<String>,
    /// Empty unless it moves, or has a replica that catches up or waits to.
    pub why_moving: Vec<String>,
}

pub async fn explain(
    session: &Session,
    map: &MapChanges,
    id: PartitionId,
) -> Result<Explained, Failure> {
    let view = map.read(|full| MapView::with_partitions(full, full.partitions.range(id..=id)))?;
    let group = &view.group;
    let missing = || MapError::NoPartition {
        group: group.clone(),
        partition: id,
    };
    let partition = view.partition(id).ok_or_else(missing)?;
    let mut ids: BTreeSet<String> = named_members(partition).cloned().collect();
    let (first, _) = groups::member_ids(session, group, None, CANDIDATES_MAX).await?;
    ids.extend(first);
    let members = groups::members(session, group, Vec::from_iter(ids)).await?;
    let size = groups::size(session, group).await?;
    let mut why_here = why_here(&view, partition, &members, map.holds_data()?);
    let mut why_moving = why_moving(&view, partition);
    let notes = PartitionMap::new(session, group);
    let on_loss = notes.on_loss().await?;
    let waits = map.read(|full| awaited(full, id..=id, &members, on_loss))?;
    if let Some((first, wait)) = why_here.first_mut().zip(waits.first()) {
        *first = format!("It has no owner, and waits for {}.", wait.text);
    }
    let delays = Delays::read(session, map, &members).await?;
    for order in map.read(|full| successions(full, full.partitions.range(id..=id), &delays))? {
        why_here.push(format!(
            "Its outdated copies take over in this order: {}.",
            order.text()
        ));
        why_here.extend(order.warning.map(|it| format!("Warning: {it}.")));
    }
    let report = map.read(|full| replicas::report(full, full.partitions.range(id..=id)))?;
    if !report.partitions_below_minimum.is_empty() {
        let min = report.min_replicas;
        why_here.push(format!(
            "Its owner must refuse writes until {min} replicas are ready."
        ));
    }
    let queued = partition
        .replicas
        .iter()
        .filter(|it| view.is_queued(partition, it));
    why_moving.extend(queued.map(|it| {
        format!(
            "The replica on {} keeps its data, and waits for its turn to catch up.",
            it.member
        )
    }));
    if let Some(origin) = notes.origin(id).await? {
        why_here.push(format!("It was {}.", origin_text(&origin)));
    }
    for merge in notes.merging().await? {
        if merge.partition == id || merge.into == id {
            why_moving.push(format!("The range of {}.", merging_text(&merge)));
        }
    }
    Ok(Explained {
        explanation: view.explain(id, &members).ok_or_else(missing)?,
        members_total: size.map_or(0, |size| size.members_total),
        keys: key(&partition.key),
        why_here,
        why_moving,
    })
}

fn because(reason: MoveReason) -> &'static str {
    match reason {
        MoveReason::Recovery => "it had no owner",
        MoveReason::Rejoin => "its owner returned after a restart, or could not serve",
        MoveReason::Drain => "its owner was drained",
        MoveReason::Balance => "that was planned for balance, or to replace a replica",
        MoveReason::Request => "an operator requested it",
        MoveReason::Split => "the partition was created by a split or a merge",
    }
}

fn why_here(
    map: &MapView,
    partition: &PartitionView,
    members: &[MemberInfo],
    holds_data: Option<bool>,
) -> Vec<String> {
    let mut lines = vec![match &partition.owner {
        None if members.is_empty() => {
            "It has no owner, because the group has no members.".to_owned()
        }
        None => "It has no owner yet.".to_owned(),
        Some(owner) if owner.lives => {
            let (member, token, why) = (&owner.member, owner.token, because(partition.why));
            format!("{member} got it with token {token}, because {why}.")
        }
        Some(owner) => {
            let last = members.iter().find(|member| member.id == owner.member);
            format!(
                "It has no owner: {}",
                absence(map, &owner.member, last, holds_data)
            )
        }
    }];
    if let Some(pin) = &partition.pin {
        lines.push(format!("It is pinned to {pin}."));
    }
    if !partition.allowed.is_empty() {
        let allowed = partition.allowed.join(", ");
        lines.push(format!("Only these members can have it: {allowed}."));
    }
    if partition.frozen {
        lines.push("It is frozen, so it does not move for balance.".to_owned());
    }
    if map.frozen {
        lines.push("The map is frozen, so nothing moves for balance.".to_owned());
    } else if let Some(breaker) = &map.breaker {
        lines.push(format!("The policy is stopped: {breaker}."));
    } else if map.config.policy.is_none() {
        lines.push("The map has no policy, so nothing moves for balance.".to_owned());
    }
    lines
}

/// Describes the end of a partition's last owner.
fn absence(
    map: &MapView,
    id: &str,
    member: Option<&MemberInfo>,
    holds_data: Option<bool>,
) -> String {
    match member.map(|member| &member.record) {
        None => format!("{id} was removed."),
        Some(record) if record.incarnation.is_some() => format!("{id} has restarted."),
        Some(record) if record.why == "left" => format!("{id} has left."),
        Some(record) if holds_data == Some(false) => format!("{id} has gone ({}).", record.why),
        Some(record) => {
            let delay = record
                .restart_delay_ms
                .unwrap_or(map.config.offline_delay_ms);
            let (why, seconds) = (&record.why, delay as f64 / 1000.0);
            format!("{id} has gone ({why}). Its partitions wait up to {seconds} s for its return.")
        }
    }
}

fn why_moving(map: &MapView, partition: &PartitionView) -> Vec<String> {
    let Some(movement) = &partition.movement else {
        return Vec::new();
    };
    if movement.is_catch_up() {
        let late = partition.replicas.iter().filter(|it| it.lives && !it.ready);
        let line = |member| format!("The replica on {member} catches up, which moves nothing.");
        return late.map(|it| line(&it.member)).collect();
    }
    let is_ready = |id: &&str| {
        let mut replicas = partition.replicas.iter();
        replicas.any(|replica| replica.member == *id && replica.ready && replica.lives)
    };
    let target = movement.target.iter().map(String::as_str);
    let preparing: Vec<_> = target.filter(|id| !is_ready(id)).collect();
    let owner = partition
        .owner
        .as_ref()
        .map_or("the owner", |it| &it.member);
    let seconds = |millis: u64| millis as f64 / 1000.0;
    let waits = match movement.phase {
        MovePhase::Preparing if preparing.is_empty() => "The new replicas are ready.".to_owned(),
        MovePhase::Preparing => format!(
            "The move waits up to {} s for a ready replica on {}.",
            seconds(map.config.prepare_timeout_ms),
            preparing.join(" and ")
        ),
        MovePhase::Revoking => format!(
            "The move waits until {owner} releases it. After {} s and the end of its lease, the \
             cluster takes it by force.",
            seconds(map.config.revoke_timeout_ms)
        ),
    };
    if partition.is_dropping() {
        return vec!["It is being dropped.".to_owned(), waits];
    }
    let (to, why) = (movement.target.join(", "), because(movement.reason));
    vec![format!("It moves to {to}, because {why}."), waits]
}
