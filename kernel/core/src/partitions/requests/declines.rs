//! Members that cannot keep a replica as it is: they have failed at it, give it back, or lag (rules R35,
//! R40, R41).

use folkmoot_proto::group_call::{Decline, DeclineKind, DeclinePartitions, Partitions};
use folkmoot_proto::limits::MAP_DECLINED_MAX;
use folkmoot_proto::partition::{
    Assignment, Declined, MapRecord, MemberIndex, PartitionId, ReplicaState,
};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{MapId, SessionId, Zxid};

use super::operations::{known_map, reporter, run};
use crate::partitions::assignment::replica_on;
use crate::partitions::moves::run::Run;
use crate::partitions::transition::Event;
use crate::state::View;
use crate::state::kernel_nodes::{self, BadNode};
use crate::transaction::TransactionBuilder;
use crate::transaction::failures::Failure;
use crate::transaction::tree::check_count;

/// The time for which a member does not get a partition at which it has failed, even if no other member
/// can have it. It keeps a partition that fails everywhere from circling at full speed.
const FAILED_MS: u64 = 10_000;
/// The time for which a member does not get a partition that it has given back, unless that lacks a replica.
const GIVEN_BACK_MS: u64 = 600_000;
/// The same for a follower whose withdrawal was refused. Its owner repeats the request while writes fail, so this is
/// short. Otherwise, a follower that was silent for a moment would lose its replicas after it has recovered.
const SILENT_MS: u64 = 10_000;

pub(in crate::partitions) fn read(view: &impl View, group: &str) -> Result<Vec<Declined>, BadNode> {
    Ok(kernel_nodes::declined(group)
        .read(view)?
        .unwrap_or_default())
}

/// Executes a member's declines. Those about replicas that it does not have are ignored.
pub(crate) fn execute(
    builder: &mut TransactionBuilder,
    session: SessionId,
    call: &DeclinePartitions,
) -> Result<Partitions, Refusal> {
    check_count("declined partitions", call.declines.len(), MAP_DECLINED_MAX)?;
    let (map, record) = known_map(builder, &call.group)?;
    let member = reporter(builder, session, &record, &call.member)?;
    let mut note = read(builder.view(), &call.group)?;
    let mut run = run(builder, map);
    let mut completed = completed(builder.view(), (map, &record), &note);
    let facts = run.roster().member(builder.view(), &record, member.0);
    // Without a healthy member, only the note keeps a partition from coming back at once.
    let needs_note = facts.failure_history.avoided_until().is_some() && facts.accepts_partitions();
    let mut partitions = Vec::new();
    for decline in &call.declines {
        let (partition, failed) = (decline.partition, decline.kind == DeclineKind::Failed);
        let fixed = match decline.kind {
            DeclineKind::Failed => note.iter().filter(|it| it.failed).count(),
            DeclineKind::Unserved => note.len(),
            _ => 0,
        };
        if needs_note && fixed >= MAP_DECLINED_MAX {
            // The member repeats this, until an entry has ended.
            continue;
        }
        let millis = if failed { FAILED_MS } else { GIVEN_BACK_MS };
        let entry = Declined {
            member: call.member.clone(),
            partition,
            failed,
            until: builder.stamp().log_time.plus_millis(millis),
        };
        let is_taken = match take(builder, (map, &mut run), member, decline)? {
            Taken::No => false,
            Taken::Done => true,
            Taken::ForPlans => remember(&mut note, &mut completed, entry, millis),
        };
        partitions.extend(is_taken.then_some(partition));
    }
    run.finish(builder)?;
    kernel_nodes::declined(&call.group).update_entries(builder, note)?;
    Ok(Partitions { partitions })
}

/// Lets plans move replicas away, as if their members had given them back.
pub(super) fn give_back_for(
    builder: &mut TransactionBuilder,
    (map, record): (MapId, &MapRecord),
    replicas: &[(PartitionId, &str)],
) -> Result<(), Refusal> {
    if replicas.is_empty() {
        return Ok(());
    }
    let mut note = read(builder.view(), &record.group)?;
    let mut completed = completed(builder.view(), (map, record), &note);
    for &(partition, member) in replicas {
        let entry = Declined {
            member: member.to_owned(),
            partition,
            failed: false,
            until: builder.stamp().log_time.plus_millis(SILENT_MS),
        };
        // A full note has room again when the owner repeats its request.
        remember(&mut note, &mut completed, entry, SILENT_MS);
    }
    kernel_nodes::declined(&record.group).update_entries(builder, note)
}

enum Taken {
    /// The decline is not about a present replica, or comes too early.
    No,
    Done,
    /// Plans must leave the member out.
    ForPlans,
}

/// Changes the assignment, as far as that needs no plan.
fn take(
    builder: &mut TransactionBuilder,
    (map, run): (MapId, &mut Run),
    (member, incarnation): (MemberIndex, Zxid),
    decline: &Decline,
) -> Result<Taken, Refusal> {
    let partition = decline.partition;
    let is_own = |before: &Assignment| {
        replica_on(before, member).is_some_and(|replica| {
            // An outdated replica can wait long for its turn before it passes to this incarnation.
            replica.incarnation == incarnation || replica.state == ReplicaState::Behind
        })
    };
    let Some(before) = run.assignment(builder, partition).filter(is_own) else {
        return Ok(Taken::No);
    };
    let (event, taken, refused) = match decline.kind {
        DeclineKind::GiveBack => return Ok(Taken::ForPlans),
        DeclineKind::Failed => {
            let taken = if before.is_dropping() {
                Taken::Done
            } else {
                Taken::ForPlans
            };
            (
                Event::Failed {
                    member,
                    token: decline.token,
                },
                taken,
                Taken::No,
            )
        }
        DeclineKind::Unready => (Event::Unready { member }, Taken::Done, Taken::No),
        DeclineKind::Unserved => {
            if run.members(builder.view()).owner(&before) != Some(member) {
                return Ok(Taken::No);
            }
            run.blame(member, Failure::Failed);
            let stored = builder.view().partition(map, partition);
            if stored.is_some_and(|it| it.spec.pin == Some(member)) {
                return Ok(Taken::No);
            }
            (Event::Unserved { member }, Taken::Done, Taken::ForPlans)
        }
    };
    let step = run.change(builder, partition, &event)?;
    Ok(if step.is_taken { taken } else { refused })
}

/// Returns the partitions that members have given back, and no longer have.
fn completed(
    view: &impl View,
    (map, record): (MapId, &MapRecord),
    note: &[Declined],
) -> Vec<Declined> {
    let is_over = |it: &&Declined| {
        let stored = view.partition(map, it.partition);
        let mut replicas = stored.iter().flat_map(|it| &it.assignment.replicas);
        !replicas.any(|replica| record.members.get(replica.member.0 as usize) == Some(&it.member))
    };
    let given_back = note.iter().rev().filter(|it| !it.failed);
    given_back.filter(is_over).cloned().collect()
}

/// Adds an entry that lasts `millis`. A full note forgets the last of `completed`. If there is none, only a failure
/// takes the place of another entry: members repeat what they have given back.
fn remember(
    note: &mut Vec<Declined>,
    completed: &mut Vec<Declined>,
    entry: Declined,
    millis: u64,
) -> bool {
    let is_same = |it: &Declined| it.partition == entry.partition && it.member == entry.member;
    // A repetition changes the note only when that is due, because each change causes a plan.
    let is_recent = |it: &Declined| it.until.plus_millis(millis / 2) > entry.until;
    if !entry.failed && note.iter().any(|it| is_same(it) && is_recent(it)) {
        return true;
    }
    note.retain(|it| !is_same(it));
    if note.len() >= MAP_DECLINED_MAX {
        let over = completed.pop();
        let over = note.iter().position(|it| Some(it) == over.as_ref());
        let other = || note.iter().position(|it| !it.failed).unwrap_or(0);
        match over.or_else(|| entry.failed.then(other)) {
            Some(place) => _ = note.remove(place),
            None => return false,
        }
    }
    note.push(entry);
    true
}

/// Lets the entries of replaced ranges hold for their successors, as far as the note has room.
pub(in crate::partitions) fn pass_on(
    builder: &mut TransactionBuilder,
    group: &str,
    from: &[PartitionId],
    to: &[PartitionId],
) -> Result<(), Refusal> {
    let mut note = read(builder.view(), group)?;
    for entry in Vec::from_iter(note.extract_if(.., |it| from.contains(&it.partition))) {
        for &partition in to {
            remember(
                &mut note,
                &mut Vec::new(),
                Declined {
                    partition,
                    ..entry.clone()
                },
                GIVEN_BACK_MS,
            );
        }
    }
    kernel_nodes::declined(group).update_entries(builder, note)
}

/// Removes the entries that have ended.
pub(in crate::partitions) fn end(
    builder: &mut TransactionBuilder,
    group: &str,
) -> Result<(), Refusal> {
    let now = builder.stamp().log_time;
    let mut note = read(builder.view(), group)?;
    note.retain(|it| it.until > now);
    kernel_nodes::declined(group).update_entries(builder, note)
}
