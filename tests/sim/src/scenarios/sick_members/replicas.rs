//! Members that decline replicas or are late with them, and what policies learn of that.

use folkmoot_proto::group_call::CordonMember;
use folkmoot_proto::partition::{MoveReason, Waiting, waiting_path};
use folkmoot_sdk::rebalancer::{MemberRow, MoveState, PartitionRow};

use super::*;

pub(super) const POLICIES: [Policy; 5] = [
    Policy::Kernel,
    Policy::Sticky,
    Policy::Rendezvous,
    Policy::BoundedLoad,
    Policy::LoadAware,
];

/// The time after a takeover in which the former process loses its lease.
const AFTER_FENCE_MS: u64 = 12_000;

pub(super) fn patient(replicas: u32) -> MapConfig {
    MapConfig {
        prepare_timeout_ms: 3_600_000,
        ..config(replicas)
    }
}

pub(super) fn with_members(
    policy: Policy,
    partitions: u32,
    config: MapConfig,
    names: &[&str],
) -> Outcome<Shards> {
    let mut shards = Shards::new(policy, partitions, config)?;
    for name in names {
        shards.join(name, Health::Well)?;
    }
    shards.pass(3_000)?;
    Ok(shards)
}

/// Returns the owner and the follower of the first partition, among `a` and `b`.
pub(super) fn roles(shards: &Shards) -> (&'static str, &'static str) {
    if shards.owners()[0] == "a" {
        ("a", "b")
    } else {
        ("b", "a")
    }
}

pub(super) fn set_health(shards: &mut Shards, name: &str, health: Health) {
    shards
        .members
        .entry(name.to_owned())
        .and_modify(|it| it.health = health);
}

pub(in super::super) fn no_partition_waits_an_hour_for_a_member_that_never_gets_ready() -> Outcome {
    for policy in POLICIES {
        let config = MapConfig {
            moves_in_flight_max: 2,
            ..patient(1)
        };
        let mut shards = with_members(policy, 12, config, &["a", "b"])?;
        shards.join("slow", Health::NeverReady)?;
        shards.pass(1_000)?;
        shards.leave("b")?;
        shards.pass(14_000)?;
        expect(
            shards.owners() == ["a"; 12],
            &shards,
            "a partition has no owner",
        )?;
    }
    Ok(())
}

/// The late member keeps its move, and so becomes the owner as soon as it is ready.
pub(in super::super) fn a_late_member_can_still_be_first() -> Outcome {
    let mut shards = Shards::new(Policy::Kernel, 1, patient(1))?;
    shards.join("late", Health::NeverReady)?;
    shards.pass(500)?;
    let id = |shards: &Shards| shards.assignments()[0].1.movement.as_ref().map(|it| it.id);
    let first = id(&shards);
    shards.join("later", Health::NeverReady)?;
    shards.pass(11_000)?;
    expect(
        shards.held("later") == 1 && id(&shards) == first,
        &shards,
        "no second member prepares",
    )?;
    set_health(&mut shards, "late", Health::Well);
    shards.pass(500)?;
    expect(
        shards.owners() == ["late"] && shards.held("later") == 0,
        &shards,
        "the first is not the owner",
    )
}

/// More moves wait for one member than a transaction examines.
pub(in super::super) fn moves_that_wait_for_one_member_delay_no_others() -> Outcome {
    let mut shards = Shards::new(Policy::Kernel, 1_400, patient(1))?;
    shards.join("sick", Health::NeverReady)?;
    shards.join("well", Health::Well)?;
    shards.pass(6_000)?;
    let owned = shards.owners().iter().filter(|it| *it == "well").count();
    let note = shards
        .leader
        .state()
        .node(&waiting_path(GROUP))
        .ok_or("there is no note of waits")?;
    let note: Vec<Waiting> =
        serde_json::from_slice(note.data).map_err(|error| error.to_string())?;
    let waits = Vec::from_iter(
        note.iter()
            .map(|it| (&*it.reason, &*it.detail, it.partitions as usize)),
    );
    match owned >= 690 && waits == [("max-moves-per-member", "sick", 1_400 - owned - 32)] {
        true => Ok(()),
        false => Err(format!(
            "the healthy member owns {owned} partitions, and the note has {waits:?}"
        )),
    }
}

pub(in super::super) fn a_partition_that_is_given_back_stays_away() -> Outcome {
    for policy in POLICIES {
        let mut shards = with_members(policy, 4, config(1), &["a", "b"])?;
        let (giver, other) = roles(&shards);
        shards.decline(giver, 0, DeclineKind::GiveBack, None)?;
        shards.pass(5_000)?;
        expect(
            shards.owners()[0] == other,
            &shards,
            "it has not moved, or is back",
        )?;
        shards.leave(other)?;
        shards.pass(1_000)?;
        expect(
            shards.owners() == [giver; 4],
            &shards,
            "the last member does not get it",
        )?;
    }
    Ok(())
}

/// A follower's report crosses its promotion. It may serve by then, so only its token takes the partition.
pub(in super::super) fn an_owner_fails_only_with_its_token() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, config(2), &["a", "b"])?;
    let (owner, follower) = roles(&shards);
    shards.decline(owner, 0, DeclineKind::Failed, None)?;
    expect(
        shards.owners() == [owner],
        &shards,
        "an owner that may serve has lost it",
    )?;
    let token = shards.assignments()[0].1.owner.map(|it| it.token);
    shards.decline(owner, 0, DeclineKind::Failed, token)?;
    let is_avoided = shards
        .member(owner)
        .is_some_and(|it| it.why == "avoided-failed");
    expect(
        shards.owners() == [follower] && is_avoided,
        &shards,
        "the follower has not taken over",
    )
}

/// It is not promoted while it lags, and no empty member takes its place while it catches up.
pub(in super::super) fn a_lagging_follower_catches_up_before_it_owns() -> Outcome {
    for policy in [Policy::Kernel, Policy::Sticky] {
        let mut shards = with_members(policy, 1, patient(2), &["a", "b"])?;
        let (owner, follower) = roles(&shards);
        set_health(&mut shards, follower, Health::NeverReady);
        shards.decline(follower, 0, DeclineKind::Unready, None)?;
        shards.leave(owner)?;
        shards.join("empty", Health::Well)?;
        shards.pass(12_000)?;
        expect(
            shards.owners() == [""],
            &shards,
            "a stale or empty member owns it",
        )?;
        set_health(&mut shards, follower, Health::Well);
        shards.pass(200)?;
        expect(
            shards.owners() == [follower],
            &shards,
            "the follower does not own it",
        )?;
    }
    Ok(())
}

pub(in super::super) fn a_cordoned_member_keeps_what_it_has_and_gets_no_more() -> Outcome {
    let mut shards = with_members(Policy::Sticky, 6, config(1), &["a", "b", "c"])?;
    for (cordoned, held) in [(true, 2), (false, 3)] {
        let (group, member) = (GROUP.to_owned(), "a".to_owned());
        let call = KernelOperation::CordonMember(CordonMember {
            group,
            member,
            cordoned,
        });
        shards.leader.call_ok(&mut shards.operator, call.into())?;
        if cordoned {
            shards.leave("c")?;
        }
        shards.pass(2_000)?;
        expect(
            shards.held("a") == held,
            &shards,
            "the cordon does not hold or end",
        )?;
    }
    Ok(())
}

pub(in super::super) fn a_policy_sees_metadata_times_and_failures() -> Outcome {
    let mut shards = with_members(Policy::Sticky, 2, config(1), &["a"])?;
    let mut spec = MemberSpec::at("sick");
    spec.meta.insert("version".to_owned(), "2".to_owned());
    shards.join_as("sick", Health::NeverReady, spec)?;
    shards.pass(2_000)?;
    let (input, sick) = (
        shards.input.as_ref().ok_or("the policy was not called")?,
        MemberRow(1),
    );
    let (details, joined) = (input.member_details(sick), input.members()[sick].since_ms);
    let moves = Vec::from_iter(input.moves().iter().map(|it| (it.to, it.state)));
    let sees = input.meta(sick, "version") == Some("2")
        && (details.failures, moves) == (1, vec![(sick, MoveState::Failed)])
        && (1..joined).contains(&input.partition_details(PartitionRow(0)).since_ms)
        && (joined + TIMEOUT_MS..=input.request.now_ms).contains(&details.failed_ms);
    sees.then_some(())
        .ok_or_else(|| format!("the policy sees {input:?}"))
}

pub(in super::super) fn a_follower_that_lags_during_a_move_keeps_its_data() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, patient(2), &["a", "b"])?;
    let (owner, follower) = roles(&shards);
    shards.join("new", Health::NeverReady)?;
    move_to(&mut shards, &[owner, "new"])?;
    shards.decline(follower, 0, DeclineKind::Unready, None)?;
    shards.leave(owner)?;
    shards.pass(500)?;
    expect(
        shards.owners() == [follower],
        &shards,
        "the last copy is dropped",
    )
}

/// The owner is fenced, and one of two targets crashes or is late, after the map went down to one replica.
pub(in super::super) fn a_cancelled_move_keeps_the_last_ready_replica() -> Outcome {
    for (policy, crashes) in POLICIES
        .into_iter()
        .flat_map(|it| [(it, true), (it, false)])
    {
        let mut shards = with_members(policy, 1, patient(2), &["a", "b"])?;
        let (owner, follower) = roles(&shards);
        shards.join("new", Health::NeverReady)?;
        move_to(&mut shards, &[follower, "new"])?;
        let mut config = shards.record()?.config.clone();
        config.replicas = 1;
        if !crashes {
            config.prepare_timeout_ms = 1_000;
        }
        shards.operate(MapOperation::Configure { config })?;
        shards.pass(600)?;
        // Without its replica, it would not get the data back.
        set_health(&mut shards, follower, Health::NeverReady);
        shards.take_over(owner, 1_000)?;
        if crashes {
            shards.crash("new")?;
        }
        shards.pass(600)?;
        if !crashes {
            shards.leave("new")?;
        }
        shards.pass(AFTER_FENCE_MS)?;
        expect(shards.held("new") == 0, &shards, "the move continues")?;
        let is_kept = shards.owners() == [follower];
        expect(is_kept, &shards, "the last ready replica is dropped")?;
        for name in [owner, follower] {
            set_health(&mut shards, name, Health::Well);
        }
        shards.pass(10_000)?;
        let held = shards.held(owner) + shards.held(follower);
        expect(held == 1, &shards, "the surplus replica stays")?;
    }
    Ok(())
}

/// The new process of a member cannot open the data, because the former one still has it open.
pub(in super::super) fn a_failure_after_a_takeover_waits_for_the_former_lease() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, patient(2), &["a", "b"])?;
    let (owner, follower) = roles(&shards);
    shards.join("new", Health::NeverReady)?;
    move_to(&mut shards, &[owner, "new"])?;
    shards.take_over(owner, 1_000)?;
    shards.pass(200)?;
    shards.decline(owner, 0, DeclineKind::Failed, None)?;
    shards.pass(200)?;
    expect(
        shards.owners() != [follower],
        &shards,
        "two members act as the owner",
    )
}

pub(in super::super) fn a_replica_that_nobody_can_take_is_not_given_back() -> Outcome {
    for policy in POLICIES {
        let mut shards = with_members(policy, 1, config(2), &["a", "b"])?;
        let (_, follower) = roles(&shards);
        shards.decline(follower, 0, DeclineKind::GiveBack, None)?;
        shards.pass(2_000)?;
        expect(
            shards.held(follower) == 1,
            &shards,
            "the partition has lost a replica",
        )?;
    }
    Ok(())
}

pub(super) fn move_to(shards: &mut Shards, members: &[&str]) -> Outcome {
    let members = members.iter().map(|it| (*it).to_owned()).collect();
    let partition = PartitionId(0);
    shards.operate(MapOperation::Move { partition, members })
}

pub(in super::super) fn an_owner_that_crashes_during_a_revoke_keeps_its_replica() -> Outcome {
    let config = MapConfig {
        offline_delay_ms: 3_600_000,
        revoke_timeout_ms: 3_600_000,
        ..patient(1)
    };
    let mut shards = with_members(Policy::Kernel, 1, config, &["a"])?;
    set_health(&mut shards, "a", Health::NeverReleases);
    shards.join("b", Health::Well)?;
    move_to(&mut shards, &["b"])?;
    shards.pass(500)?;
    set_health(&mut shards, "b", Health::NeverReady);
    shards.decline("b", 0, DeclineKind::Unready, None)?;
    shards.crash("a")?;
    shards.pass(500)?;
    shards.join("a", Health::Well)?;
    shards.pass(500)?;
    expect(
        shards.owners() == ["a"],
        &shards,
        "the last copy is dropped",
    )
}

pub(in super::super) fn a_follower_that_restarts_during_a_move_keeps_the_last_copy() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, patient(2), &["a", "b"])?;
    let (owner, follower) = roles(&shards);
    shards.join("new", Health::NeverReady)?;
    move_to(&mut shards, &[owner, "new"])?;
    shards.crash(follower)?;
    shards.join(follower, Health::NeverReady)?;
    shards.pass(200)?;
    let token = shards.assignments()[0].1.owner.map(|it| it.token);
    shards.decline(owner, 0, DeclineKind::Failed, token)?;
    set_health(&mut shards, "new", Health::Well);
    shards.pass(500)?;
    expect(shards.owners() == [""], &shards, "an empty member owns it")?;
    set_health(&mut shards, follower, Health::Well);
    shards.pass(500)?;
    expect(shards.owners() == [follower], &shards, "it has no owner")
}

pub(in super::super) fn a_follower_that_lags_during_a_revoke_catches_up() -> Outcome {
    let config = MapConfig {
        revoke_timeout_ms: 3_600_000,
        ..patient(2)
    };
    let mut shards = with_members(Policy::Kernel, 1, config, &["a", "b"])?;
    let (owner, follower) = roles(&shards);
    set_health(&mut shards, owner, Health::NeverReleases);
    move_to(&mut shards, &[follower, owner])?;
    set_health(&mut shards, follower, Health::NeverReady);
    shards.decline(follower, 0, DeclineKind::Unready, None)?;
    set_health(&mut shards, owner, Health::Well);
    shards.pass(500)?;
    let reason = shards.assignments()[0]
        .1
        .movement
        .as_ref()
        .map(|it| it.reason);
    let catches_up = reason == Some(MoveReason::Rejoin) && shards.held(follower) == 1;
    expect(catches_up, &shards, "its replica was dropped")
}

pub(in super::super) fn a_next_owner_that_restarts_during_a_revoke_takes_over() -> Outcome {
    let config = MapConfig {
        revoke_timeout_ms: 3_600_000,
        ..patient(2)
    };
    let mut shards = with_members(Policy::Kernel, 1, config, &["a", "b"])?;
    let (owner, follower) = roles(&shards);
    set_health(&mut shards, owner, Health::NeverReleases);
    move_to(&mut shards, &[follower, owner])?;
    shards.crash(follower)?;
    shards.join(follower, Health::Well)?;
    shards.pass(500)?;
    set_health(&mut shards, owner, Health::Well);
    shards.pass(500)?;
    expect(shards.owners() == [follower], &shards, "the move is undone")
}

pub(in super::super) fn a_lag_during_a_revoke_voids_the_next_owners_report() -> Outcome {
    let config = MapConfig {
        revoke_timeout_ms: 3_600_000,
        ..patient(2)
    };
    let mut shards = with_members(Policy::Kernel, 1, config, &["a", "b"])?;
    let (owner, follower) = roles(&shards);
    set_health(&mut shards, owner, Health::NeverReleases);
    move_to(&mut shards, &[follower, owner])?;
    shards.decline(follower, 0, DeclineKind::Unready, None)?;
    shards.pass(500)?;
    let ready = shards.assignments()[0].1.replicas.clone();
    let ready = ready.iter().filter(|it| it.is_ready()).count();
    expect(ready == 1, &shards, "a report with the move's id counts")
}

pub(in super::super) fn a_member_that_gave_a_partition_back_rescues_it() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, patient(1), &["a", "b"])?;
    let (giver, other) = roles(&shards);
    shards.decline(giver, 0, DeclineKind::GiveBack, None)?;
    shards.pass(2_000)?;
    shards.join("late", Health::NeverReady)?;
    move_to(&mut shards, &["late"])?;
    shards.leave(other)?;
    shards.pass(14_000)?;
    expect(shards.owners() == [giver], &shards, "it has no owner")
}

pub(in super::super) fn recoveries_do_not_wait_for_the_followers_of_earlier_ones() -> Outcome {
    for policy in POLICIES {
        let config = MapConfig {
            member_moves_in_flight_max: 2,
            ..patient(2)
        };
        let mut shards = Shards::new(policy, 24, config)?;
        shards.join("sick", Health::NeverReady)?;
        shards.join("well", Health::Well)?;
        shards.pass(14_000)?;
        let is_bounded = shards.held("sick") <= 6;
        expect(is_bounded, &shards, "too many moves are in progress")?;
        let is_owned = shards.owners() == ["well"; 24];
        expect(is_owned, &shards, "a partition has no owner")?;
    }
    Ok(())
}

/// More replicas fail than the note can hold.
pub(in super::super) fn partitions_that_fail_everywhere_circle_slowly() -> Outcome {
    let mut shards = Shards::new(Policy::Kernel, 300, config(1))?;
    shards.join("a", Health::FailsAsOwner)?;
    shards.pass(2_000)?;
    let before = shards.assignments();
    shards.pass(500)?;
    let is_calm = before == shards.assignments();
    is_calm.then_some(()).ok_or("the partitions still circle")?;
    shards.join("b", Health::Well)?;
    shards.pass(2_000)?;
    let is_owned = shards.owners() == ["b"; 300];
    expect(is_owned, &shards, "the healthy member does not get them")
}

pub(in super::super) fn a_replica_that_is_given_back_blocks_no_drain() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, config(2), &["a", "b"])?;
    let (owner, follower) = roles(&shards);
    shards.join("c", Health::Well)?;
    shards.decline(owner, 0, DeclineKind::GiveBack, None)?;
    shards.act(follower, GroupOperation::Drain { drain: true })?;
    shards.pass(2_000)?;
    let held = [owner, follower, "c"].map(|name| shards.held(name));
    expect(held == [1, 0, 1], &shards, "the drain waits")
}

pub(in super::super) fn a_follower_that_keeps_lagging_hides_no_sick_member() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, config(3), &["a", "b", "sick"])?;
    let (_, follower) = roles(&shards);
    shards.crash("sick")?;
    shards.join("sick", Health::NeverReady)?;
    for _ in 0..5 {
        shards.pass(400)?;
        shards.decline(follower, 0, DeclineKind::Unready, None)?;
    }
    let avoided = [follower, "sick"].map(|name| {
        shards
            .member(name)
            .is_some_and(|it| it.why == "avoided-not-ready")
    });
    expect(
        avoided == [false, true],
        &shards,
        "the wrong member is avoided",
    )
}

pub(in super::super) fn a_policy_sees_names_and_the_follower_of_a_failed_repair() -> Outcome {
    let layout = Layout::Names(vec!["orders".to_owned()]);
    let mut shards = Shards::with_layout(Policy::Sticky, layout, config(2))?;
    shards.join("a", Health::Well)?;
    shards.pass(500)?;
    shards.join("sick", Health::NeverReady)?;
    shards.pass(2_000)?;
    let input = shards.input.as_ref().ok_or("the policy was not called")?;
    let moves = Vec::from_iter(input.moves().iter().map(|it| (it.to, it.state)));
    let sees = moves == [(MemberRow(1), MoveState::Failed)]
        && input.partition_details(PartitionRow(0)).name == "orders";
    sees.then_some(())
        .ok_or_else(|| format!("the policy sees {input:?}"))
}

pub(in super::super) fn frozen_partitions_are_repaired_and_drained_but_not_balanced() -> Outcome {
    for policy in POLICIES {
        let mut shards = with_members(policy, 4, config(2), &["a", "b"])?;
        let change = PartitionChange {
            frozen: Some(true),
            ..PartitionChange::default()
        };
        let partitions = (0..4).map(PartitionId).collect();
        shards.operate(MapOperation::Change { partitions, change })?;
        for name in ["c", "d"] {
            shards.join(name, Health::Well)?;
        }
        shards.pass(1_000)?;
        expect(shards.held("c") == 0, &shards, "one has moved for balance")?;
        shards.leave("a")?;
        shards.act("b", GroupOperation::Drain { drain: true })?;
        shards.pass(2_000)?;
        let held = ["c", "d"].map(|name| shards.held(name));
        expect(held == [4; 2], &shards, "a repair or a drain waits")?;
    }
    Ok(())
}

/// An avoided owner hands further partitions over, which changes no member.
pub(in super::super) fn owners_are_balanced_after_each_one_that_could_not_serve() -> Outcome {
    let mut shards = with_members(Policy::Sticky, 24, patient(3), &["a", "b", "sick"])?;
    while let Some(partition) = shards.owners().iter().position(|it| it == "sick") {
        shards.decline("sick", partition as u32, DeclineKind::Unserved, None)?;
        shards.pass(1_000)?;
        let owners = shards.owners();
        let mut counts = ["a", "b"].map(|name| owners.iter().filter(|it| *it == name).count());
        counts.sort_unstable();
        let is_even = owners[partition] != "sick" && counts[1] <= counts[0] + 1;
        expect(is_even, &shards, &format!("the members own {counts:?}"))?;
    }
    Ok(())
}
