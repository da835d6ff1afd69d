//! Requests of clients about partition maps.

use folkmoot_proto::access::Target;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::group::{check_name, live_path};
use folkmoot_proto::limits::{MAP_NAMED_MAX, MAP_REPLICAS_MAX, PARTITIONS_MAX};
use folkmoot_proto::partition::{
    Breaker, MapConfig, MapOperation, MapRecord, MemberIndex, MovePhase, MoveReason, PartitionId,
    PartitionRecord, PartitionReport, PolicyConfig,
};
use folkmoot_proto::plugin_history::PluginUser;
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::{MapId, RequestId, SessionId, Zxid};

use super::{creation, loss, permits, settings};
use crate::partitions::assignment::timeout_ms;
use crate::partitions::check_map;
use crate::partitions::moves::run::Run;
use crate::partitions::moves::slots::MoveSlots;
use crate::partitions::plan::preview;
use crate::partitions::ranges;
use crate::partitions::ranges::{merges, notes};
use crate::partitions::roster::{MemberCache, MemberView};
use crate::partitions::transition::Event;
use crate::policy::PolicyWorld;
use crate::state::kernel_nodes;
use crate::state::{LEVEL_OF_GROUP_CHANGES, View};
use crate::transaction::groups::{change_offline_delay, shifted};
use crate::transaction::maps::{number, put_map};
use crate::transaction::shares::Demand;
use crate::transaction::tree::{check_count, check_limit};
use crate::transaction::{TransactionBuilder, components, group_pool, policies, previous};

/// Maximum number of partitions for a preview of the kernel's own plan, which is made immediately
/// while other requests wait.
const OWN_PLAN_PARTITIONS_MAX: usize = 16 * 1024;

/// Executes a client's operation on a group's map. After a refusal, the caller rolls the transaction
/// back.
pub(crate) fn execute(
    builder: &mut TransactionBuilder,
    (session, request): (SessionId, RequestId),
    group: &str,
    operation: MapOperation,
) -> Result<Outcome, Refusal> {
    check_name("group", group).map_err(bad)?;
    if let MapOperation::Create { config, layout } = operation {
        return creation::create(builder, (session, request), group, config, layout);
    }
    let (map, record) = known_map(builder, group)?;
    match operation {
        MapOperation::Create { .. } => {}
        MapOperation::Configure { config } => configure(builder, map, record, config)?,
        MapOperation::Remove => remove(builder, map, &record)?,
        MapOperation::Change { partitions, change } => {
            settings::change(builder, (map, record), &partitions, &change)?;
        }
        MapOperation::Move { partition, members } => {
            move_partition(builder, (map, &record), partition, &members)?;
        }
        MapOperation::CancelMove { partition } => cancel(builder, (map, &record), partition)?,
        MapOperation::Freeze { frozen } => {
            let record = MapRecord { frozen, ..record };
            put_map(builder, map, record)?;
        }
        MapOperation::Approve => {
            let record = MapRecord {
                approved: true,
                breaker: None,
                ..record
            };
            put_map(builder, map, record)?;
        }
        MapOperation::Split { partition } => ranges::halve(builder, (map, &record), partition)?,
        MapOperation::Plan { policy } => {
            return preview(builder, (session, request), (map, &record), policy);
        }
        MapOperation::Permit { members, ttl_ms } => {
            return permits::permit(builder, (map, &record), &members, ttl_ms);
        }
        MapOperation::Report { member, reports } => {
            return report(builder, session, (map, &record), &member, &reports);
        }
        MapOperation::Label { partitions, label } => {
            settings::label(builder, (map, &record), &partitions, &label)?;
        }
    }
    Ok(Outcome::MapChanged)
}

pub(in crate::partitions) fn known_map(
    builder: &TransactionBuilder,
    group: &str,
) -> Result<(MapId, MapRecord), Refusal> {
    let Some((map, record)) = builder.view().map_of(group) else {
        return Err(Refusal::UnknownMap {
            group: group.to_owned(),
        });
    };
    // The record is copied, including a name for each member.
    builder.charge(record.members.len());
    Ok((map, record.clone()))
}

/// Checks that all maps together can have this many more partitions: each server keeps them in
/// memory.
pub(in crate::partitions) fn check_partitions(
    builder: &TransactionBuilder,
    group: &str,
    more: usize,
) -> Result<(), Refusal> {
    let view = builder.view();
    let hidden = view.hidden_maps();
    let reserved: u64 = hidden.iter().map(|(_, it)| u64::from(it.reserved)).sum();
    let demand = Demand {
        measure: "partitions",
        limit: PARTITIONS_MAX as u64,
        total: view.counters().partitions + reserved,
        more: more as u64,
    };
    let (limit, actual) = (demand.limit, demand.total + demand.more);
    if actual > limit {
        return Err(Refusal::TooManyPartitions { limit, actual });
    }
    demand.check_target(view, Target::Group(group), |is_own| {
        let maps = view.maps().into_iter().filter_map(|map| view.map(map));
        let own = maps.filter(|map| is_own(Target::Group(&map.group)));
        let hidden = hidden
            .iter()
            .filter(|(_, it)| is_own(Target::Group(&it.group)));
        let hidden = hidden.map(|(_, it)| (it.partitions + it.reserved) as usize);
        own.map(|map| map.partitions as usize).chain(hidden).sum()
    })
}

pub(super) fn check_config(
    builder: &TransactionBuilder,
    config: &MapConfig,
) -> Result<(), Refusal> {
    config.validate().map_err(bad)?;
    match &config.policy {
        Some(choice) => check_policy(builder, choice),
        None => Ok(()),
    }
}

fn check_policy(builder: &TransactionBuilder, choice: &PolicyConfig) -> Result<(), Refusal> {
    components::check_policy(builder, choice.digest, PolicyWorld::Rebalancer)
}

pub(super) fn configure(
    builder: &mut TransactionBuilder,
    map: MapId,
    record: MapRecord,
    config: MapConfig,
) -> Result<(), Refusal> {
    check_config(builder, &config)?;
    loss::check(
        loss::setting(builder.view(), &record.group)?,
        &config,
        record.data,
    )?;
    let (present, next) = (record.config.policy.as_ref(), config.policy.as_ref());
    previous::remember_policy(builder, PluginUser::Map(&record.group), present, next)?;
    let swapped = config.policy != record.config.policy;
    if swapped {
        notes::forget_hot_keys(builder, &record.group)?;
    }
    let applies_to_waits = builder.view().feature_level() >= LEVEL_OF_GROUP_CHANGES;
    let before = record.config.clone();
    // A plan that waits for approval is made again, and compared with the new percentage.
    let is_plan_outdated = |breaker: &Breaker| {
        applies_to_waits
            && breaker.awaits_approval
            && config.approval_percent > before.approval_percent
    };
    let breaker = record.breaker.clone();
    let record = MapRecord {
        approved: record.approved && !swapped,
        breaker: breaker.filter(|breaker| !swapped && !is_plan_outdated(breaker)),
        config,
        ..record
    };
    put_map(builder, map, record.clone())?;
    if applies_to_waits {
        shift_deadlines(builder, (map, &record), &before);
    }
    Ok(())
}

/// Applies changed timeouts and delays to the waits in progress, each from its beginning. If the
/// transaction is full, steps only shorten the remaining waits of moves to the new timeout.
fn shift_deadlines(
    builder: &mut TransactionBuilder,
    (map, record): (MapId, &MapRecord),
    before: &MapConfig,
) {
    let config = &record.config;
    let delays = (before.offline_delay_ms, config.offline_delay_ms);
    if delays.0 != delays.1 {
        change_offline_delay(builder, &record.group, delays);
    }
    let is_same = |phase| timeout_ms(before, phase) == timeout_ms(config, phase);
    if is_same(MovePhase::Preparing) && is_same(MovePhase::Revoking) {
        return;
    }
    let moving = builder.view().moving(map);
    let _ = builder.as_far_as_fits(moving, |builder, partition| {
        let mut assignment = known_partition(builder, (map, record), partition)?.assignment;
        let Some(movement) = &mut assignment.movement else {
            return Ok(());
        };
        let timeouts = [before, config].map(|config| timeout_ms(config, movement.phase));
        let deadline = shifted(movement.deadline, timeouts.into());
        if core::mem::replace(&mut movement.deadline, deadline) == deadline {
            return Ok(());
        }
        builder.effect(Effect::Assign {
            map,
            partition,
            assignment: Box::new(assignment),
        })
    });
}

/// Removes a group with its map. Returns false if the request must be repeated for further members.
pub(crate) fn remove_group(builder: &mut TransactionBuilder, group: &str) -> Result<bool, Refusal> {
    group_pool::check_removable(builder, group)?;
    if let Ok((map, record)) = known_map(builder, group) {
        remove(builder, map, &record)?;
    }
    group_pool::remove_nodes(builder, group)
}

/// Removes a map. No member can be alive, because owners may rely on their leases.
fn remove(builder: &mut TransactionBuilder, map: MapId, record: &MapRecord) -> Result<(), Refusal> {
    let mut members = record.members.iter();
    let lives = |name: &&String| builder.view().incarnation(&record.group, name).is_some();
    if let Some(name) = members.find(lives) {
        return Err(bad(format!(
            "{name} is alive: the map can be removed once no member of {} is alive",
            record.group
        )));
    }
    let mut roster = MemberCache::default();
    let now = builder.stamp().log_time;
    let fenced = |facts: &&MemberView| facts.fenced_until.is_some_and(|until| until > now);
    let members = roster.all(builder.view(), record);
    if let Some(facts) = members.values().find(fenced) {
        return Err(bad(format!(
            "{} was taken over, and the former process may still rely on its lease: try again later",
            facts.name
        )));
    }
    // A bad record can hide such a fence.
    roster.check()?;
    notes::remove(builder, &record.group)?;
    previous::forget(builder, PluginUser::Map(&record.group))?;
    kernel_nodes::declined(&record.group).remove(builder)?;
    kernel_nodes::waiting(&record.group).remove(builder)?;
    kernel_nodes::on_loss(&record.group).remove(builder)?;
    match creation::takes_steps(builder.view(), record.partitions as usize) {
        true => builder.effect(Effect::HideMap { map }),
        false => builder.effect(Effect::RemoveMap { map }),
    }
}

pub(in crate::partitions) fn known_partition(
    builder: &TransactionBuilder,
    (map, record): (MapId, &MapRecord),
    partition: PartitionId,
) -> Result<PartitionRecord, Refusal> {
    let known = builder.view().partition(map, partition).cloned();
    known.ok_or_else(|| Refusal::UnknownPartition {
        group: record.group.clone(),
        partition: partition.0,
    })
}

pub(in crate::partitions) fn busy(
    record: &MapRecord,
    partition: PartitionId,
    reason: impl Into<String>,
) -> Refusal {
    Refusal::PartitionBusy {
        group: record.group.clone(),
        partition: partition.0,
        reason: reason.into(),
    }
}

pub(in crate::partitions) fn run(builder: &TransactionBuilder, map: MapId) -> Run {
    let Some(run) = Run::new(builder, map, MoveSlots::default()) else {
        panic!("map {map} does not exist");
    };
    run
}

fn move_partition(
    builder: &mut TransactionBuilder,
    (map, record): (MapId, &MapRecord),
    partition: PartitionId,
    members: &[String],
) -> Result<(), Refusal> {
    let before = known_partition(builder, (map, record), partition)?;
    if before.assignment.is_dropping() {
        return Err(busy(record, partition, "it is being dropped"));
    }
    let mut run = run(builder, map);
    if run.members(builder.view()).is_moving(&before.assignment) {
        return Err(busy(record, partition, "it is already moving"));
    }
    check_limit("replicas", members.len() as u64, MAP_REPLICAS_MAX as u64)?;
    let wanted = record.config.replicas as usize;
    if members.is_empty() || members.len() > wanted {
        return Err(bad(format!(
            "a partition of this map has 1 to {wanted} replicas"
        )));
    }
    let mut target = Vec::with_capacity(members.len());
    for name in members {
        let member = number(record, name)?;
        let facts = run.roster().member(builder.view(), record, member);
        let is_unavailable = !facts.lives() || facts.draining;
        run.roster().check()?;
        if is_unavailable {
            return Err(busy(
                record,
                partition,
                format!("{name} is gone or draining"),
            ));
        }
        if target.contains(&member) {
            return Err(bad(format!("{name} is named twice")));
        }
        let allowed = &before.spec.allowed;
        if !allowed.is_empty() && !allowed.contains(&member) {
            return Err(busy(
                record,
                partition,
                format!("{name} is not allowed to have it"),
            ));
        }
        target.push(member);
    }
    if before
        .spec
        .pin
        .is_some_and(|pin| target.first() != Some(&pin))
    {
        return Err(busy(record, partition, "it is pinned to another member"));
    }
    if before.spec.frozen {
        return Err(busy(record, partition, "it is frozen"));
    }
    keep_other_replicas(builder, &mut run, (partition, &before), &mut target);
    MoveSlots::check_request(builder.view(), map)?;
    merges::forget(builder, &record.group, partition)?;
    let reason = MoveReason::Request;
    if !run
        .change(builder, partition, &Event::Begin { target, reason })?
        .is_taken
    {
        let holder = before
            .assignment
            .owner
            .and_then(|it| record.members.get(it.member.0 as usize));
        let holder = holder.map_or(String::new(), |name| format!(", which {name} has"));
        let reason = format!(
            "it has no owner to copy from, and waits for its data{holder}: wait too, or run `folkmoot partition accept-loss {} {partition}`",
            record.group
        );
        return Err(busy(record, partition, reason));
    }
    run.finish(builder)
}

/// Fills an operator's target with present replicas, the owner's last. The end of the move would otherwise
/// delete copies that nothing replaces (rule R38).
fn keep_other_replicas(
    builder: &TransactionBuilder,
    run: &mut Run,
    (partition, before): (PartitionId, &PartitionRecord),
    target: &mut Vec<MemberIndex>,
) {
    let mut members = run.members(builder.view());
    let census = members.census(partition, &before.assignment, builder.stamp().log_time);
    let places = (members.record.config.replicas as usize).saturating_sub(census.awaited);
    let mut present = census.placed();
    present.sort_by_key(|it| (members.facts(*it).draining, Some(*it) == census.owner));
    let allowed = &before.spec.allowed;
    present.retain(|it| !target.contains(it) && (allowed.is_empty() || allowed.contains(it)));
    present.truncate(places.saturating_sub(target.len()));
    target.extend(present);
}

fn cancel(
    builder: &mut TransactionBuilder,
    (map, record): (MapId, &MapRecord),
    partition: PartitionId,
) -> Result<(), Refusal> {
    let before = known_partition(builder, (map, record), partition)?.assignment;
    if before.movement.is_none() {
        return Err(busy(record, partition, "it is not moving"));
    }
    if before.is_dropping() {
        let reason = "it is being dropped, which cannot be cancelled: add it again when it is gone";
        return Err(busy(record, partition, reason));
    }
    let mut run = run(builder, map);
    if !run.change(builder, partition, &Event::Cancel)?.is_taken {
        let reason = "its owner is already releasing it, so the move can no longer be cancelled";
        return Err(busy(record, partition, reason));
    }
    run.finish(builder)
}

/// Returns the plan that a policy would make. Without a policy, returns the kernel's own plan.
fn preview(
    builder: &mut TransactionBuilder,
    waiter: (SessionId, RequestId),
    (map, record): (MapId, &MapRecord),
    policy: Option<PolicyConfig>,
) -> Result<Outcome, Refusal> {
    check_map(builder.view(), &record.group)?;
    let choice = policy.or_else(|| record.config.policy.clone());
    let Some(choice) = choice.filter(|it| record.partitions > 0 && *it != PolicyConfig::kernel())
    else {
        let what = "partitions of a map without a policy in a preview";
        check_count(what, record.partitions as usize, OWN_PLAN_PARTITIONS_MAX)?;
        // Planning a partition and describing the plan cost more than reading it.
        builder.charge(4 * record.partitions as usize);
        let now = builder.stamp().log_time;
        let plan = preview::kernel_plan(builder.view(), map, record, now);
        return Ok(Outcome::Planned(plan));
    };
    check_policy(builder, &choice)?;
    builder.charge(4 * record.partitions as usize);
    policies::begin_preview(builder, waiter, record.group.clone(), choice)
}

/// Handles a member's reports on its partitions. Reports about another move, token or incarnation
/// are ignored (rule R36).
fn report(
    builder: &mut TransactionBuilder,
    session: SessionId,
    (map, record): (MapId, &MapRecord),
    member: &str,
    reports: &[PartitionReport],
) -> Result<Outcome, Refusal> {
    check_count("partitions of a report", reports.len(), MAP_NAMED_MAX)?;
    let (member, _) = reporter(builder, session, record, member)?;
    let mut run = run(builder, map);
    let mut current = 0;
    for report in reports {
        let (partition, event) = match *report {
            PartitionReport::Ready {
                partition,
                movement,
            } => (partition, Event::Ready { member, movement }),
            PartitionReport::Released {
                partition,
                movement,
                token,
            } => (
                partition,
                Event::Released {
                    member,
                    movement,
                    token,
                },
            ),
        };
        current += u32::from(run.change(builder, partition, &event)?.is_taken);
    }
    run.finish(builder)?;
    Ok(Outcome::Reported { current })
}

/// Returns the number and the incarnation of a member that lives with this session.
pub(super) fn reporter(
    builder: &TransactionBuilder,
    session: SessionId,
    record: &MapRecord,
    member: &str,
) -> Result<(MemberIndex, Zxid), Refusal> {
    let number = number(record, member)?;
    let live = format!("{}/{member}", live_path(&record.group));
    let live = builder.view().node(&live).map(|node| node.stat);
    let own = live.filter(|stat| stat.ephemeral_owner == Some(session));
    let own = own.ok_or_else(|| Refusal::UnknownMember {
        group: record.group.clone(),
        member: member.to_owned(),
    })?;
    Ok((number, own.czxid))
}

pub(in crate::partitions) fn bad(reason: impl ToString) -> Refusal {
    let reason = reason.to_string();
    Refusal::BadMap { reason }
}
