//! Members that restart, lag or cannot serve, and must keep their copies (rule R38).

use super::replicas::{POLICIES, move_to, patient, roles, set_health, with_members};
use super::*;

pub(in super::super) fn members_that_restart_together_keep_their_replicas() -> Outcome {
    let names = ["a", "b", "c"];
    let mut shards = with_members(Policy::Kernel, 1, patient(3), &names)?;
    names.iter().try_for_each(|name| shards.crash(name))?;
    for name in names {
        shards.join(name, Health::NeverReady)?;
        shards.pass(200)?;
    }
    // No plan can give them a replica back that they have lost.
    for name in ["b", "c"] {
        shards.report(name, false, None)?;
    }
    set_health(&mut shards, "a", Health::Well);
    shards.pass(500)?;
    let held = names.map(|name| shards.held(name));
    expect(
        held == [1; 3],
        &shards,
        "a member that has returned lost it",
    )
}

/// A database that all members need is down for a while.
pub(in super::super) fn owners_that_cannot_serve_lose_no_copy() -> Outcome {
    for policy in POLICIES {
        let names = ["a", "b", "c"];
        let mut shards = with_members(policy, 1, config(3), &names)?;
        for name in names {
            set_health(&mut shards, name, Health::NeverServes);
        }
        let mut owners = Vec::new();
        for _ in 0..50 {
            shards.pass(STEP_MS)?;
            owners.push(shards.owners());
            let held = names.map(|name| shards.held(name));
            expect(held == [1; 3], &shards, "a copy is dropped")?;
        }
        owners.dedup();
        let tries_each = (3..=5).contains(&owners.len());
        expect(tries_each, &shards, &format!("the owners are {owners:?}"))?;
    }
    Ok(())
}

/// Each process takes over from the one before it, so the member is never seen as absent.
pub(in super::super) fn a_member_that_keeps_replacing_itself_is_given_up() -> Outcome {
    let mut shards = Shards::new(Policy::Kernel, 1, config(1))?;
    shards.join("sick", Health::NeverReady)?;
    shards.pass(300)?;
    shards.join("well", Health::Well)?;
    for life in 0..10 {
        shards.take_over("sick", 1_000 + life)?;
        shards.pass(400)?;
    }
    expect(shards.owners() == ["well"], &shards, "it has no owner")
}

pub(in super::super) fn a_target_that_lags_and_restarts_during_a_revoke_is_awaited() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, patient(2), &["a", "b"])?;
    let (owner, follower) = roles(&shards);
    move_to(&mut shards, &[follower, owner])?;
    shards.decline(follower, 0, DeclineKind::Unready, None)?;
    shards.crash(follower)?;
    let token = shards.assignments()[0].1.owner.map(|it| it.token);
    shards.decline(owner, 0, DeclineKind::Failed, token)?;
    expect(
        shards.held(follower) == 1,
        &shards,
        "the last copy is dropped",
    )
}

pub(in super::super) fn a_partition_that_is_not_served_returns_to_its_giver() -> Outcome {
    for policy in POLICIES {
        let mut shards = with_members(policy, 1, config(1), &["a", "b"])?;
        let (giver, other) = roles(&shards);
        set_health(&mut shards, other, Health::NeverServes);
        shards.decline(giver, 0, DeclineKind::GiveBack, None)?;
        shards.pass(3_000)?;
        expect(shards.owners() == [giver], &shards, "nobody serves it")?;
    }
    Ok(())
}

pub(in super::super) fn slow_members_keep_their_copies_until_a_healthy_one_joins() -> Outcome {
    let names = ["a", "b"];
    let mut shards = with_members(Policy::Sticky, 2, config(1), &names)?;
    for name in names {
        shards.crash(name)?;
        shards.join(name, Health::NeverReady)?;
    }
    let moves = |shards: &Shards| {
        let all = shards.assignments().into_iter();
        Vec::from_iter(all.filter_map(|(_, it)| Some(it.movement?.id)))
    };
    let before = moves(&shards);
    let change = PartitionChange {
        allowed: Some(["a", "b", "well"].map(str::to_owned).to_vec()),
        ..PartitionChange::default()
    };
    let partitions = vec![PartitionId(0), PartitionId(1)];
    shards.operate(MapOperation::Change { partitions, change })?;
    shards.join("other", Health::Well)?;
    shards.pass(3_500)?;
    let continues = before.len() == 2 && moves(&shards) == before;
    expect(continues, &shards, "a last copy is dropped")?;
    shards.join("well", Health::Well)?;
    shards.pass(2_000)?;
    expect(shards.owners() == ["well"; 2], &shards, "it has no owner")
}

pub(in super::super) fn a_lagging_copy_outlasts_the_wait_for_its_owner() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, config(2), &["a", "b"])?;
    let (owner, follower) = roles(&shards);
    shards.join("empty", Health::Well)?;
    set_health(&mut shards, follower, Health::NeverReady);
    shards.decline(follower, 0, DeclineKind::Unready, None)?;
    shards.report(owner, true, Some(300_000))?;
    shards.crash(owner)?;
    shards.pass(3_200)?;
    shards.join(owner, Health::Well)?;
    shards.pass(100)?;
    set_health(&mut shards, follower, Health::Well);
    shards.pass(500)?;
    let is_as_before = shards.owners() == [owner] && shards.held(follower) == 1;
    expect(is_as_before, &shards, "the partition has moved")
}

/// The first partition is pinned, and the second has an allow list. Only the other three can move.
pub(in super::super) fn a_slow_member_loses_only_the_copies_that_another_one_takes() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 5, config(1), &["a"])?;
    let pinned = PartitionChange {
        pin: Some(Some("a".to_owned())),
        ..PartitionChange::default()
    };
    let listed = PartitionChange {
        allowed: Some(vec!["a".to_owned()]),
        ..PartitionChange::default()
    };
    for (partition, change) in [(0, pinned), (1, listed)] {
        let partitions = vec![PartitionId(partition)];
        shards.operate(MapOperation::Change { partitions, change })?;
    }
    shards.join("b", Health::Well)?;
    shards.crash("a")?;
    shards.join("a", Health::NeverReady)?;
    shards.pass(3_500)?;
    let is_right = shards.owners() == ["", "", "b", "b", "b"] && shards.held("a") == 2;
    expect(is_right, &shards, "a last copy is dropped for nothing")
}
