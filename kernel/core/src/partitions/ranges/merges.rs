//! Merges of neighbouring ranges (rule R66).
//!
//! An ordinary move brings one range to the replicas of the other, while a replicated note names both.
//! The note holds back only moves for balance. After any other change, the merge is abandoned.

use folkmoot_proto::MapId;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::group_call::MergeRanges;
use folkmoot_proto::partition::{
    Assignment, Declined, MapRecord, Merging, Move, MovePhase, MoveReason, Origin, PartitionId,
    PartitionKey, PartitionRecord,
};
use folkmoot_proto::reply::Refusal;

use super::notes::{self, RangeNotes, is_merging};
use super::{merged_weight, succeed};
use crate::mutation::{self, Mutation};
use crate::partitions::assignment::owner_first;
use crate::partitions::moves::run::Run;
use crate::partitions::moves::slots::MoveSlots;
use crate::partitions::moves::urgency::Members;
use crate::partitions::plan::check::same_members;
use crate::partitions::requests::operations::{bad, busy, known_map, known_partition, run};
use crate::partitions::transition::Event;
use crate::state::kernel_nodes;
use crate::state::{LEVEL_OF_REPLICA_STATES, View};
use crate::transaction::TransactionBuilder;
use crate::transaction::tree::check_count;

/// The most merges that wait in one map. One transaction can end them all.
pub(super) const MERGING_MAX: usize = 64;

/// A range that cannot be merged at the moment, and the reason.
type Obstacle = (PartitionId, &'static str);

/// The two ranges of a merge.
pub(in crate::partitions) struct Pair<'a> {
    merge: &'a Merging,
    pub(in crate::partitions) moved: PartitionRecord,
    pub(in crate::partitions) kept: PartitionRecord,
}

impl<'a> Pair<'a> {
    /// Returns none if a range is gone.
    pub(in crate::partitions) fn find(
        view: &impl View,
        map: MapId,
        merge: &'a Merging,
    ) -> Option<Self> {
        let moved = view.partition(map, merge.partition)?.clone();
        let kept = view.partition(map, merge.into)?.clone();
        Some(Self { merge, moved, kept })
    }

    fn both(&self) -> [(PartitionId, &PartitionRecord); 2] {
        [
            (self.merge.partition, &self.moved),
            (self.merge.into, &self.kept),
        ]
    }

    /// Returns the merged range and the ids in the order of their hashes, if the ranges are neighbours.
    pub(super) fn union(&self) -> Option<(PartitionKey, Vec<PartitionId>)> {
        let [one, other] = self.both().map(|(id, record)| match record.key {
            PartitionKey::Range { first, last } => Some((first, last, id)),
            PartitionKey::Name(_) => None,
        });
        let ((first, end, lower), (next, last, upper)) = (one.min(other)?, one.max(other)?);
        (end.checked_add(1) == Some(next))
            .then(|| (PartitionKey::Range { first, last }, vec![lower, upper]))
    }

    /// Returns whether both have the same owner and followers, so that no move is needed.
    pub(in crate::partitions) fn is_aligned(&self) -> bool {
        let [moved, kept] = self.both().map(|(_, it)| owner_first(&it.assignment));
        same_members(&moved, &kept)
            || mutation::is_on(Mutation::MergeAcrossOwners)
            || (moved.first() == kept.first() && mutation::is_on(Mutation::MergeHalfReady))
    }

    /// Checks that the merge can begin.
    pub(super) fn check_new(
        &self,
        members: &mut Members<'_, impl View>,
        notes: &RangeNotes,
    ) -> Result<(), Obstacle> {
        for (id, _) in self.both() {
            require(
                !is_merging(&notes.merging, id),
                id,
                "it already waits for a merge",
            )?;
        }
        self.check(members, &notes.declined, false)?;
        let (spec, target) = (&self.moved.spec, owner_first(&self.kept.assignment));
        let counts = self.moved.assignment.replicas.len()..=members.record.config.replicas as usize;
        let fits = counts.contains(&target.len())
            && spec.pin.is_none_or(|pin| target.first() == Some(&pin))
            && (spec.allowed.is_empty() || target.iter().all(|it| spec.allowed.contains(it)));
        require(
            fits || self.is_aligned(),
            self.merge.into,
            "its replicas are not as its settings demand",
        )
    }

    /// Checks the conditions that hold throughout a merge. Only the merge's own move `is_under_way`.
    fn check(
        &self,
        members: &mut Members<'_, impl View>,
        declined: &[Declined],
        is_under_way: bool,
    ) -> Result<(), Obstacle> {
        let [one, other] = self
            .both()
            .map(|(_, it)| (it.spec.pin, &it.spec.allowed, &it.spec.label));
        let differs =
            "its pin, its allowed members or its label differ from those of its neighbour";
        require(one == other, self.merge.partition, differs)?;
        for (
            id,
            PartitionRecord {
                spec, assignment, ..
            },
        ) in self.both()
        {
            let may_move = is_under_way && id == self.merge.partition;
            require(!spec.frozen, id, "it is frozen")?;
            require(
                may_move || assignment.movement.is_none(),
                id,
                "it is moving",
            )?;
            require(members.owner(assignment).is_some(), id, "it has no owner")?;
            for replica in &assignment.replicas {
                let facts = members.facts(replica.member);
                let lives = facts.incarnation == Some(replica.incarnation);
                require(
                    lives && (replica.is_ready() || may_move),
                    id,
                    "one of its replicas is not ready",
                )?;
                require(!facts.draining, id, "one of its members is draining")?;
                let objects = |it: &Declined| {
                    [id, self.merge.partition].contains(&it.partition) && it.member == facts.name
                };
                require(
                    !declined.iter().any(objects),
                    id,
                    "one of its members has declined one of the ranges",
                )?;
            }
        }
        Ok(())
    }

    /// Completes a checked merge if it needs no move, and otherwise begins that.
    pub(in crate::partitions) fn begin(
        &self,
        builder: &mut TransactionBuilder,
        run: &mut Run,
        group: &str,
    ) -> Result<(), Refusal> {
        if self.is_aligned() {
            return self.complete(builder, group);
        }
        let mut merging = notes::merging(builder.view(), group)?;
        merging.push(self.merge.clone());
        check_count("waiting merges of a map", merging.len(), MERGING_MAX)?;
        kernel_nodes::merging(group).update_entries(builder, merging)?;
        let (partition, reason) = (self.merge.partition, move_reason(self.merge));
        let target = owner_first(&self.kept.assignment);
        run.explain(
            partition,
            format!("to merge with partition {}", self.merge.into),
        );
        run.change(builder, partition, &Event::Begin { target, reason })
            .map(drop)
    }

    /// Replaces both ranges by one with a new token.
    fn complete(&self, builder: &mut TransactionBuilder, group: &str) -> Result<(), Refusal> {
        let (map, record) = known_map(builder, group)?;
        let (key, from) = self.union().ok_or_else(|| no_neighbours(self.merge))?;
        let (zxid, moved) = (builder.stamp().zxid, &self.moved);
        let mut whole = Box::new(PartitionRecord {
            key,
            created: zxid,
            changed: zxid,
            ..self.kept.clone()
        });
        let PartitionRecord {
            spec, assignment, ..
        } = &mut *whole;
        spec.weights
            .resize(spec.weights.len().max(moved.spec.weights.len()), 0);
        for (weight, other) in spec.weights.iter_mut().zip(&moved.spec.weights) {
            *weight = merged_weight(*weight, *other);
        }
        spec.move_cost = merged_weight(spec.move_cost, moved.spec.move_cost);
        assignment.since = assignment.since.max(moved.assignment.since);
        // Released clients have no reason for a merge.
        assignment.why = MoveReason::Split;
        if let Some(owner) = &mut assignment.owner
            && !mutation::is_on(Mutation::MergeKeepsToken)
        {
            owner.token = zxid;
        }
        let (partitions, reason) = (from.clone(), self.merge.reason.clone());
        let effect = Effect::MergePartitions {
            map,
            partitions,
            whole,
        };
        succeed(builder, &record, (effect, 1), &Origin { from, reason }).map(drop)
    }
}

fn require(holds: bool, id: PartitionId, otherwise: &'static str) -> Result<(), Obstacle> {
    if holds { Ok(()) } else { Err((id, otherwise)) }
}

fn no_neighbours(
    Merging {
        partition, into, ..
    }: &Merging,
) -> Refusal {
    bad(format!(
        "partitions {partition} and {into} are not neighbouring ranges: one must end where the other begins"
    ))
}

fn move_reason(merge: &Merging) -> MoveReason {
    match merge.reason {
        Some(_) => MoveReason::Balance,
        None => MoveReason::Request,
    }
}

/// Returns the move of a waiting merge. Any later move of its range has another reason.
fn own_move<'a>(merge: &Merging, moved: &'a Assignment) -> Option<&'a Move> {
    moved
        .movement
        .as_ref()
        .filter(|it| it.reason == move_reason(merge))
}

/// Begins an operator's merge.
pub(crate) fn request(builder: &mut TransactionBuilder, call: &MergeRanges) -> Result<(), Refusal> {
    let (map, record) = known_map(builder, &call.group)?;
    let merge = &Merging {
        partition: call.partition,
        into: call.into,
        reason: None,
    };
    let moved = known_partition(builder, (map, &record), call.partition)?;
    let kept = known_partition(builder, (map, &record), call.into)?;
    let pair = Pair { merge, moved, kept };
    pair.union().ok_or_else(|| no_neighbours(merge))?;
    let (mut run, notes) = (
        run(builder, map),
        RangeNotes::try_read(builder.view(), &call.group)?,
    );
    let checked = pair.check_new(&mut run.members(builder.view()), &notes);
    checked.map_err(|(id, reason)| busy(&record, id, reason))?;
    if !pair.is_aligned() {
        MoveSlots::check_request(builder.view(), map)?;
    }
    pair.begin(builder, &mut run, &call.group)?;
    run.finish(builder)
}

/// Abandons the merge of a range whose move has ended, because an operator moves it again.
pub(in crate::partitions) fn forget(
    builder: &mut TransactionBuilder,
    group: &str,
    partition: PartitionId,
) -> Result<(), Refusal> {
    let mut merging = notes::merging(builder.view(), group)?;
    let ended = merging.extract_if(.., |it| it.partition == partition);
    let ended = ended.map(|it| (it, format!("an operator has moved partition {partition}")));
    note_abandoned(builder, group, ended.collect());
    kernel_nodes::merging(group).update_entries(builder, merging)
}

/// Records the causes of abandoned merges, and forgets the oldest ones.
fn note_abandoned(builder: &mut TransactionBuilder, group: &str, ended: Vec<(Merging, String)>) {
    if ended.is_empty() || builder.view().feature_level() < LEVEL_OF_REPLICA_STATES {
        return;
    }
    let node = kernel_nodes::abandoned_merges(group);
    // The note only explains the past, so a bad one is replaced (rule R76).
    let mut note = node.read(builder.view()).ok().flatten().unwrap_or_default();
    note.extend(ended);
    note.drain(..note.len().saturating_sub(MERGING_MAX));
    // A merge must end even if there is no room for its cause.
    let _ = builder.as_far_as_fits([note], |builder, note| node.update_entries(builder, note));
}

/// Completes the merges whose moves have arrived, and abandons those that cannot succeed. The moves have ended in
/// earlier transactions, so the tokens rise.
pub(in crate::partitions) fn advance(
    builder: &mut TransactionBuilder,
    map: MapId,
    group: &str,
) -> Result<(), Refusal> {
    let Some(mut run) = Run::new(builder, map, MoveSlots::default()) else {
        return Ok(());
    };
    let (notes, mut waiting) = (RangeNotes::read(builder.view(), group), Vec::new());
    let lets_policy_merge = |record: &MapRecord| {
        !record.frozen
            && notes
                .limits
                .is_some_and(|limits| record.partitions > limits.min)
    };
    let mut abandoned = Vec::new();
    for merge in &notes.merging {
        let (view, partition) = (builder.view(), merge.partition);
        let before = run.assignment(builder, partition).unwrap_or_default();
        let movement = own_move(merge, &before);
        let is_wanted = merge.reason.is_none()
            || view.map(map).is_some_and(lets_policy_merge)
            || mutation::is_on(Mutation::MergeOutlastsPermission);
        let pair = match Pair::find(view, map, merge) {
            None => Err("one of the ranges no longer exists".to_owned()),
            Some(_) if !is_wanted => Err("the map is frozen, or its limits forbid it".to_owned()),
            Some(pair) => pair
                .check(&mut run.members(view), &notes.declined, movement.is_some())
                .map(|()| pair)
                .map_err(|(id, cause)| format!("partition {id}: {cause}")),
        };
        let cause = match (pair, movement) {
            (Ok(pair), None) if pair.is_aligned() => {
                // A map that has no id left keeps both ranges.
                match builder.as_far_as_fits([pair], |builder, pair| pair.complete(builder, group))
                {
                    Ok(()) => continue,
                    Err(refusal) => refusal.to_string(),
                }
            }
            (Ok(pair), Some(it))
                if same_members(&it.target, &owner_first(&pair.kept.assignment)) =>
            {
                waiting.push(merge.clone());
                continue;
            }
            (Ok(_), Some(_)) => format!("the replicas of partition {} have changed", merge.into),
            (Ok(_), None) => format!("the move of partition {partition} failed or was cancelled"),
            (Err(cause), _) => cause,
        };
        if movement.is_some_and(|it| it.phase == MovePhase::Preparing) {
            run.change(builder, partition, &Event::Cancel)?;
        }
        abandoned.push((merge.clone(), cause));
    }
    kernel_nodes::merging(group).update_entries(builder, waiting)?;
    run.finish(builder)?;
    note_abandoned(builder, group, abandoned);
    Ok(())
}
