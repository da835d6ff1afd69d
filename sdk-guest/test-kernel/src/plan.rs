//! Checks of the plans of rebalancers: the kernel's own invariants, and what users expect beyond
//! them.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_core::partitions::invariants::{Invariants, MemberFacts, PartitionFacts, Placement};
use folkmoot_proto::partition::{MemberIndex, PartitionId, PartitionSpec, SPLIT_POINTS_MAX};
use folkmoot_sdk::rebalancer::{
    Input, Intent, Liveness, Member, MemberRow, Partition, PartitionRow, Plan,
};

/// Returns the violations in a plan. It is empty only if the kernel would accept the plan.
///
/// The kernel rejects a plan at the first broken invariant, so that at most one of them is returned.
/// Beyond these invariants,
///
/// - a partition without a pin is owned by an available member with a ready replica, if there is
///   one;
/// - a member holds at most the number of replicas that it allows;
/// - a partition that lacks replicas, or stays on a draining member, is reported as unplaced;
/// - splits and merges keep the limits of the map, and concern only ranges that can change.
#[must_use]
pub fn violations(input: &Input, plan: &Plan) -> Vec<String> {
    let mut found = Vec::from_iter(check_invariants(input, plan).err());
    let mut targets: BTreeMap<PartitionRow, &[MemberRow]> = BTreeMap::new();
    for assignment in plan.assignments() {
        targets.insert(assignment.partition, assignment.members);
    }
    let unplaced: BTreeSet<PartitionRow> = plan.unplaced().map(|it| it.partition).collect();
    let mut counts: BTreeMap<MemberRow, u32> = BTreeMap::new();
    for partition in input.partitions() {
        let target = targets.get(&partition.row).copied();
        let reported = unplaced.contains(&partition.row);
        let problem = match target {
            Some(target) if has_unavailable_owner(input, &partition, target) => {
                Some("is owned by an unavailable member")
            }
            _ if reported => None,
            _ if lacks_replicas(input, &partition, target) => {
                Some("lacks replicas, and is not reported as unplaced")
            }
            None if stays_on_draining_member(input, &partition) => {
                Some("stays on a draining member")
            }
            _ => None,
        };
        found.extend(problem.map(|what| format!("partition {}: {what}", partition.row.0)));
        for member in target.into_iter().flatten() {
            *counts.entry(*member).or_default() += 1;
        }
    }
    let over = counts.iter().filter_map(|(row, count)| {
        let member = &input.members()[*row];
        let is_over = member.max.is_some_and(|max| *count > max);
        is_over.then(|| format!("{} gets too many replicas", member.name))
    });
    found.extend(over);
    found.extend(futile_proposal(input, plan));
    found
}

/// Checks a plan as the kernel does.
///
/// # Errors
///
/// The first broken invariant, for which the kernel would refuse the whole plan.
pub fn check_invariants(input: &Input, plan: &Plan) -> Result<(), String> {
    let mut placement = Placed { input, replicas: 0 };
    let members = input.members().iter();
    let mut invariants = Invariants::new(members.map(|(_, member)| facts(member)));
    let mut seen = BTreeSet::new();
    for assignment in plan.assignments() {
        let partition = input.partition(assignment.partition);
        let id = PartitionId(partition.row.0);
        if !seen.insert(id) {
            return Err(format!("partition {id} is assigned twice"));
        }
        placement.replicas = partition.copies as usize;
        let holders: Vec<MemberIndex> = partition
            .replicas
            .iter()
            .map(|it| index(it.member))
            .collect();
        let owner = partition.owner().filter(|row| is_live(input, *row));
        let spec = spec_of(&partition);
        let members: Vec<MemberIndex> = assignment.members.iter().copied().map(index).collect();
        let facts = PartitionFacts {
            partition: id,
            spec: &spec,
            members: &holders,
            owner: owner.map(index),
        };
        let checked = invariants.check(&mut placement, facts, &members);
        checked.map_err(|broken| broken.to_string())?;
        for member in members.iter().filter(|member| !holders.contains(member)) {
            invariants.gets_partitions(*member);
        }
    }
    for partition in input.partitions() {
        let holders = Vec::from_iter(partition.replicas.iter().map(|it| index(it.member)));
        invariants.holds(PartitionId(partition.row.0), &spec_of(&partition), &holders);
    }
    if input.range_limits().is_some() {
        check_proposals(input, plan, seen)?;
    }
    let checked = invariants.check_capacities(&mut placement);
    checked.map_err(|broken| broken.to_string())
}

/// Returns the ranges that a plan splits or merges.
fn proposed(plan: &Plan) -> impl Iterator<Item = PartitionRow> {
    let merged = plan.merges().flat_map(|it| [it.partition, it.into]);
    plan.splits().map(|it| it.partition).chain(merged)
}

fn check_proposals(
    input: &Input,
    plan: &Plan,
    mut changed: BTreeSet<PartitionId>,
) -> Result<(), String> {
    if let Some(row) = proposed(plan).find(|row| !changed.insert(PartitionId(row.0))) {
        return Err(format!(
            "partition {} is assigned, split or merged twice",
            row.0
        ));
    }
    for split in plan.splits() {
        let (range, points) = (input.range(split.partition), split.points);
        let is_inside =
            |point: &u64| range.is_some_and(|it| it.first < *point && *point <= it.last);
        let ascend = points.is_sorted_by(|a, b| a < b) && points.iter().all(is_inside);
        if !ascend || !(1..=SPLIT_POINTS_MAX).contains(&points.len()) {
            return Err(format!(
                "the split of partition {} needs 1 to {SPLIT_POINTS_MAX} ascending points within it",
                split.partition.0
            ));
        }
    }
    for merge in plan.merges() {
        let ranges = input.range(merge.partition).zip(input.range(merge.into));
        if !ranges.is_some_and(|(one, other)| one.adjoins(other)) {
            return Err(format!(
                "partitions {} and {} are not neighbours",
                merge.partition.0, merge.into.0
            ));
        }
    }
    match plan.hot_keys().find(|it| it.load < 0.0) {
        Some(key) => Err(format!("the hot key {:016x} has a negative load", key.hash)),
        None => Ok(()),
    }
}

/// Returns why the kernel would leave out a split or a merge, as far as the policy can foresee that.
fn futile_proposal(input: &Input, plan: &Plan) -> Option<String> {
    proposed(plan).next()?;
    let Some(limits) = input.range_limits() else {
        return Some("the map has no limits, so its policy cannot split or merge".to_owned());
    };
    let (count, points) = (input.specs().len(), plan.splits().flat_map(|it| it.points));
    if points.count() > (limits.max as usize).saturating_sub(count) {
        return Some(format!(
            "the splits exceed the maximum of {} partitions",
            limits.max
        ));
    }
    if plan.merges().len() > count.saturating_sub(limits.min as usize) {
        return Some(format!(
            "the merges lead below the minimum of {} partitions",
            limits.min
        ));
    }
    let is_fixed =
        |it: &Partition<'_>| it.frozen || !it.owner().is_some_and(|owner| is_live(input, owner));
    if let Some(fixed) = proposed(plan)
        .map(|row| input.partition(row))
        .find(is_fixed)
    {
        return Some(format!(
            "partition {} is frozen or has no live owner",
            fixed.row.0
        ));
    }
    let settings = |row| {
        (
            input.spec(row).pin,
            input.partition(row).allowed,
            &input.spec(row).label,
        )
    };
    let unlike = plan
        .merges()
        .find(|it| settings(it.partition) != settings(it.into))?;
    Some(format!(
        "partitions {} and {} differ in their pins, allowed members or labels",
        unlike.partition.0, unlike.into.0
    ))
}

/// The placement that the input of a policy describes.
struct Placed<'a> {
    input: &'a Input,
    replicas: usize,
}

impl Placement for Placed<'_> {
    fn replicas(&self) -> usize {
        self.replicas
    }

    fn member(&mut self, member: MemberIndex) -> MemberFacts<'_> {
        facts(&self.input.members()[MemberRow(member.0)])
    }
}

fn facts(member: &Member) -> MemberFacts<'_> {
    MemberFacts {
        name: &member.name,
        zone: member.zone(),
        capacity: &member.capacity,
        lives: member.liveness == Liveness::Live,
        accepts_partitions: member.takes(),
    }
}

fn spec_of(partition: &Partition<'_>) -> PartitionSpec {
    PartitionSpec {
        weights: partition.weights.to_vec(),
        move_cost: 1,
        pin: partition.pin.map(index),
        allowed: partition.allowed.iter().copied().map(index).collect(),
        frozen: partition.frozen,
        label: partition.label.clone(),
    }
}

fn index(row: MemberRow) -> MemberIndex {
    MemberIndex(row.0)
}

fn is_live(input: &Input, member: MemberRow) -> bool {
    input.members()[member].liveness == Liveness::Live
}

fn has_unavailable_owner(input: &Input, partition: &Partition<'_>, target: &[MemberRow]) -> bool {
    let mut ready = partition.replicas.iter().filter(|replica| replica.ready);
    let stand_in = ready.any(|it| is_live(input, it.member) && target.contains(&it.member));
    let owner = target.first();
    stand_in && partition.pin.is_none() && owner.is_some_and(|owner| !is_live(input, *owner))
}

fn lacks_replicas(input: &Input, partition: &Partition<'_>, target: Option<&[MemberRow]>) -> bool {
    let exists = |row| input.members()[row].liveness != Liveness::Gone;
    let present = partition.replicas.iter().filter(|it| exists(it.member));
    let has = target.map_or_else(|| present.count(), <[_]>::len);
    has < partition.copies as usize && !(partition.frozen && has > 0)
}

/// Returns whether a replica is on a draining member, although another member could certainly have
/// it. Covers only simple partitions and members without limits.
fn stays_on_draining_member(input: &Input, partition: &Partition<'_>) -> bool {
    let drains = |row| {
        let member = &input.members()[row];
        member.liveness == Liveness::Live && member.intent == Intent::Drain
    };
    let is_unlimited = |member: &Member| {
        member.max.is_none() && member.capacity.iter().all(|limit| *limit == u64::MAX)
    };
    let is_simple = partition.copies == 1 && partition.pin.is_none() && !partition.frozen;
    let mut members = input.members().iter();
    is_simple
        && partition.replicas.iter().any(|it| drains(it.member))
        && members
            .any(|(row, member)| member.takes() && is_unlimited(member) && partition.allows(row))
}
