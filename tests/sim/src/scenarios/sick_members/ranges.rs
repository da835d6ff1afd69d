//! Scenarios of splits and merges, by operators and by policies that never have enough (rules R39, R66).

use folkmoot_proto::group_call::{LimitRanges, MergeRanges, SplitRange};
use folkmoot_proto::partition::RangeLimits;
use folkmoot_sdk::rebalancer::prelude::{Plan, Rejection};

use super::*;

/// Halves or merges the lowest range, once all ranges have replicas.
pub(super) fn plan(policy: Policy, input: &Input) -> Result<Plan, Rejection> {
    if input.partitions().any(|it| it.replicas.is_empty()) {
        return StickyBalanced::default().plan(input);
    }
    let mut plan = Plan::new();
    match (policy, &input.ranges()[..]) {
        (Policy::Splitting, [(range, row), ..]) if range.last > 1 => {
            plan.split(*row, &[range.last / 2], "hot")
        }
        (Policy::Merging, [(_, row), (_, into), ..]) => plan.merge(*row, *into, "cold"),
        _ => {}
    }
    plan.again_ms = Some(1_000);
    Ok(plan)
}

/// Returns a map whose ranges have these replicas, with the owner first. No move times out.
fn placed(policy: Policy, ranges: &[&[&str]], balance_per_minute: u32) -> Outcome<Shards> {
    let config = MapConfig {
        replicas: ranges[0].len() as u32,
        approval_percent: 100,
        balance_per_minute,
        ..MapConfig::default()
    };
    let mut shards = Shards::new(policy, ranges.len() as u32, config)?;
    for name in ranges.concat() {
        if !shards.members.contains_key(name) {
            shards.join(name, Health::Well)?;
        }
    }
    shards.pass(3_000)?;
    for (partition, names) in (0..).map(PartitionId).zip(ranges) {
        let members = names.iter().map(|it| (*it).to_owned()).collect();
        shards.operate(MapOperation::Move { partition, members })?;
    }
    shards.pass(500)?;
    Ok(shards)
}

fn request(shards: &mut Shards, call: KernelOperation) -> Outcome {
    shards.leader.call_ok(&mut shards.operator, call.into())
}

fn limit(shards: &mut Shards, limits: Option<(u32, u32)>) -> Outcome {
    let (group, limits) = (
        GROUP.to_owned(),
        limits.map(|(min, max)| RangeLimits { min, max }),
    );
    request(
        shards,
        KernelOperation::LimitRanges(LimitRanges { group, limits }),
    )
}

fn set_health(shards: &mut Shards, health: Health) {
    shards
        .members
        .values_mut()
        .for_each(|it| it.health = health);
}

fn tokens(shards: &Shards) -> impl Iterator<Item = Option<Zxid>> {
    let all = shards.assignments().into_iter();
    all.map(|(_, it)| it.owner.map(|owner| owner.token))
}

fn settles_at(shards: &mut Shards, count: usize, otherwise: &str) -> Outcome {
    shards.pass(5_000)?;
    expect(shards.assignments().len() == count, shards, otherwise)
}

pub(in crate::scenarios) fn each_part_of_a_split_gets_a_higher_token() -> Outcome {
    let mut shards = placed(Policy::Kernel, &[&["a"]], 100)?;
    let before = tokens(&shards).max();
    let (group, partition, points) = (GROUP.to_owned(), PartitionId(0), vec![1, u64::MAX]);
    request(
        &mut shards,
        KernelOperation::SplitRange(SplitRange {
            group,
            partition,
            points,
        }),
    )?;
    settles_at(&mut shards, 3, "two points do not give three parts")?;
    expect(
        tokens(&shards).min() > before,
        &shards,
        "a token does not rise",
    )
}

pub(in crate::scenarios) fn a_merge_waits_for_its_move_and_raises_the_token() -> Outcome {
    for (kept, health) in [
        (["b", "a"], Health::NeverReleases),
        (["a", "c"], Health::NeverReady),
    ] {
        let mut shards = placed(Policy::Kernel, &[&["a", "b"], &kept], 100)?;
        let before = tokens(&shards).max();
        set_health(&mut shards, health);
        let (group, partition, into) = (GROUP.to_owned(), PartitionId(0), PartitionId(1));
        request(
            &mut shards,
            KernelOperation::MergeRanges(MergeRanges {
                group,
                partition,
                into,
            }),
        )?;
        settles_at(&mut shards, 2, "a merge does not wait for a member")?;
        set_health(&mut shards, Health::Well);
        settles_at(&mut shards, 1, "a merge does not end")?;
        expect(
            tokens(&shards).min() > before,
            &shards,
            "a token does not rise",
        )?;
    }
    Ok(())
}

pub(in crate::scenarios) fn a_policy_splits_and_merges_only_as_its_map_permits() -> Outcome {
    for (policy, bound) in [(Policy::Splitting, 6), (Policy::Merging, 2)] {
        let mut shards = placed(policy, &[&["a"][..]; 4], 100)?;
        settles_at(&mut shards, 4, "a map without limits changes")?;
        shards.operate(MapOperation::Freeze { frozen: true })?;
        limit(&mut shards, Some((2, 6)))?;
        settles_at(&mut shards, 4, "a frozen map changes")?;
        shards.operate(MapOperation::Freeze { frozen: false })?;
        settles_at(&mut shards, bound, "the map does not end at its limit")?;
    }
    Ok(())
}

pub(in crate::scenarios) fn splits_and_merges_use_up_the_budget() -> Outcome {
    for (policy, count) in [(Policy::Splitting, 6), (Policy::Merging, 2)] {
        let mut shards = placed(policy, &[&["a"][..]; 4], 2)?;
        limit(&mut shards, Some((1, 64)))?;
        settles_at(
            &mut shards,
            count,
            "a budget of two does not give two changes",
        )?;
    }
    Ok(())
}

pub(in crate::scenarios) fn a_policys_waiting_merge_ends_with_its_permission() -> Outcome {
    for (limits, frozen) in [(None, false), (Some((2, 2)), false), (Some((1, 2)), true)] {
        let mut shards = placed(Policy::Merging, &[&["a"], &["b"]], 100)?;
        set_health(&mut shards, Health::NeverReleases);
        limit(&mut shards, Some((1, 2)))?;
        settles_at(&mut shards, 2, "a merge does not wait for the release")?;
        expect(shards.held("b") == 2, &shards, "no merge has begun")?;
        limit(&mut shards, limits)?;
        shards.operate(MapOperation::Freeze { frozen })?;
        set_health(&mut shards, Health::Well);
        settles_at(&mut shards, 2, "the merge continues")?;
    }
    Ok(())
}
