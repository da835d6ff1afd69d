//! Partitions that wait for their data, and moves that wait for permits, for room and for each other, with
//! each policy (rules R37, R38, R41, R42).

use folkmoot_proto::group_call::{AcceptLoss, SetOnLoss};
use folkmoot_proto::partition::{OnLoss, Waiting, waiting_path};

use super::replicas::{POLICIES, move_to, patient, roles, set_health, with_members};
use super::*;

/// Returns the reasons and details of the moves that wait.
fn waits(shards: &Shards) -> Vec<String> {
    let note = shards.leader.state().node(&waiting_path(GROUP));
    let note: Option<Vec<Waiting>> = note.and_then(|it| serde_json::from_slice(it.data).ok());
    note.iter()
        .flatten()
        .map(|it| format!("{}: {}", it.reason, it.detail))
        .collect()
}

fn request(shards: &mut Shards, call: KernelOperation) -> Outcome {
    shards.leader.call_ok(&mut shards.operator, call.into())
}

pub(in super::super) fn only_an_operator_gives_up_the_data_of_a_store() -> Outcome {
    for policy in POLICIES {
        for (replicas, ending) in [1, 2]
            .into_iter()
            .flat_map(|it| [(it, "absent"), (it, "stuck"), (it, "failed")])
        {
            let mut shards = with_members(policy, 1, config(replicas), &["a", "b"])?;
            let (group, on_loss) = (GROUP.to_owned(), OnLoss::Wait);
            request(
                &mut shards,
                KernelOperation::SetOnLoss(SetOnLoss { group, on_loss }),
            )?;
            let (holder, other) = roles(&shards);
            shards.crash(other)?;
            if ending == "failed" {
                let token = shards.assignments()[0].1.owner.map(|it| it.token);
                shards.decline(holder, 0, DeclineKind::Failed, token)?;
            }
            shards.report(holder, true, Some(300_000))?;
            shards.crash(holder)?;
            if ending == "stuck" {
                shards.join(holder, Health::NeverReady)?;
            }
            shards.join(other, Health::Well)?;
            shards.pass(2_000)?;
            shards.leader.elect()?;
            shards.pass(2_000)?;
            let waits = shards.owners() == [""] && move_to(&mut shards, &[other]).is_err();
            expect(
                waits,
                &shards,
                &format!("the data of the {ending} holder is given up"),
            )?;
            let (group, partitions) = (GROUP.to_owned(), vec![PartitionId(0)]);
            request(
                &mut shards,
                KernelOperation::AcceptLoss(AcceptLoss {
                    group,
                    partitions,
                    seen: folkmoot_proto::Zxid(u64::MAX),
                }),
            )?;
            shards.pass(700)?;
            expect(
                shards.owners() == [other],
                &shards,
                &format!("it still waits for the {ending} holder"),
            )?;
        }
    }
    Ok(())
}

pub(in super::super) fn a_late_follower_keeps_its_copy_until_another_is_ready() -> Outcome {
    for policy in POLICIES {
        let mut shards = with_members(policy, 1, config(2), &["a", "b"])?;
        let (_, follower) = roles(&shards);
        shards.crash(follower)?;
        shards.pass(2_000)?;
        shards.join(follower, Health::NeverReady)?;
        shards.pass(2_000)?;
        shards.join("new", Health::NeverReady)?;
        shards.pass(500)?;
        let held = |shards: &Shards| [follower, "new"].map(|name| shards.held(name));
        expect(
            held(&shards) == [1, 1],
            &shards,
            "no replacement prepares beside it",
        )?;
        set_health(&mut shards, "new", Health::Well);
        shards.pass(500)?;
        expect(held(&shards) == [0, 1], &shards, "it is not replaced")?;
    }
    Ok(())
}

pub(in super::super) fn a_flapping_member_hands_its_data_over() -> Outcome {
    for policy in POLICIES {
        let config = MapConfig {
            offline_delay_ms: 3_600_000,
            ..config(1)
        };
        let mut shards = with_members(policy, 1, config, &["a", "b"])?;
        let (holder, other) = roles(&shards);
        for _ in 0..3 {
            placement::kill(&mut shards, holder)?;
            shards.pass(500)?;
            expect(shards.held(other) == 0, &shards, "an empty member has it")?;
            shards.join(holder, Health::Well)?;
            shards.pass(1_000)?;
        }
        expect(
            shards.owners() == [other],
            &shards,
            "it stays with the flapping member",
        )?;
    }
    Ok(())
}

pub(in super::super) fn a_drain_waits_for_permits_and_a_failover_does_not() -> Outcome {
    for (policy, fails) in POLICIES
        .into_iter()
        .flat_map(|it| [(it, false), (it, true)])
    {
        let mut shards = with_members(policy, 1, config(1), &["a", "b"])?;
        let (owner, other) = roles(&shards);
        let (members, ttl_ms) = (vec![other.to_owned()], 5_000);
        shards.operate(MapOperation::Permit { members, ttl_ms })?;
        shards.act(owner, GroupOperation::Drain { drain: true })?;
        shards.pass(2_000)?;
        let is_held = shards.held(other) == 0 && waits(&shards) == ["permit: "];
        expect(is_held, &shards, "the drain ignores the permit")?;
        if fails {
            shards.leave(owner)?;
        }
        shards.pass(if fails { 500 } else { 4_000 })?;
        expect(shards.owners() == [other], &shards, "it still waits")?;
    }
    Ok(())
}

pub(in super::super) fn a_move_waits_for_room_and_a_cycle_is_reported() -> Outcome {
    let config = MapConfig {
        approval_percent: 100,
        ..patient(1)
    };
    let mut shards = Shards::new(Policy::Sticky, 2, config)?;
    let small = |name| MemberSpec {
        capacity: vec![1],
        ..MemberSpec::at(name)
    };
    for name in ["a", "b"] {
        shards.join_as(name, Health::Well, small(name))?;
    }
    shards.pass(2_000)?;
    shards.join_as("c", Health::NeverReady, small("c"))?;
    let (first, second) = roles(&shards);
    for (next, expected) in [
        (first, "room-cycle: a,b".to_owned()),
        ("c", format!("room: {second}")),
    ] {
        for (partition, member) in [(0, second), (1, next)] {
            let change = PartitionChange {
                allowed: Some(vec![member.to_owned()]),
                ..PartitionChange::default()
            };
            shards.operate(MapOperation::Change {
                partitions: vec![PartitionId(partition)],
                change,
            })?;
        }
        shards.pass(2_500)?;
        let is_held = shards.held(second) == 1 && waits(&shards) == [expected];
        expect(
            is_held,
            &shards,
            &format!("the waits are {:?}", waits(&shards)),
        )?;
    }
    set_health(&mut shards, "c", Health::Well);
    shards.pass(1_000)?;
    expect(
        shards.owners() == [second, "c"],
        &shards,
        "the room is not used",
    )
}

/// Returns the moves that are in progress.
fn moves(shards: &Shards) -> Vec<(PartitionId, Zxid)> {
    let all = shards.assignments().into_iter();
    all.filter_map(|(id, it)| Some((id, it.movement?.id)))
        .collect()
}

pub(in super::super) fn copies_that_time_out_together_are_tried_fewer_at_a_time() -> Outcome {
    // Further moves wait for the places that the timeouts free.
    let config = MapConfig {
        member_moves_in_flight_max: 16,
        ..config(1)
    };
    let mut shards = with_members(Policy::Sticky, 64, config, &["a"])?;
    shards.join("slow", Health::NeverReady)?;
    let mut attempts = Vec::new();
    for _ in 0..340 {
        shards.pass(STEP_MS)?;
        attempts.extend(Some(moves(&shards)).filter(|it| !it.is_empty()));
    }
    attempts.dedup();
    let attempts = Vec::from_iter(attempts.iter().map(Vec::len));
    expect(
        attempts == [16, 4, 1],
        &shards,
        &format!("the attempts have {attempts:?} copies"),
    )
}

pub(in super::super) fn quick_copies_lift_the_limit_of_an_owner() -> Outcome {
    let config = MapConfig {
        min_residence_ms: 0,
        balance_per_minute: 1_000,
        ..config(1)
    };
    let mut shards = with_members(Policy::Sticky, 24, config, &["a"])?;
    // Their copies time out at different times.
    for name in ["b", "c"] {
        shards.join(name, Health::NeverReady)?;
        shards.pass(400)?;
    }
    shards.pass(1_500)?;
    shards.join("d", Health::NeverReady)?;
    shards.pass(200)?;
    expect(
        (1..=4).contains(&shards.held("d")),
        &shards,
        "the owner is not slowed",
    )?;
    set_health(&mut shards, "d", Health::Well);
    shards.pass(2_000)?;
    set_health(&mut shards, "d", Health::NeverReady);
    shards.act("a", GroupOperation::Drain { drain: true })?;
    shards.pass(500)?;
    expect(
        moves(&shards).len() == 12,
        &shards,
        "the owner is still slowed",
    )
}

pub(in super::super) fn copies_from_one_owner_are_tried_fewer_at_a_time() -> Outcome {
    // Each gets a single copy, so that only the owner's limit can fall.
    let names = ["b", "c", "d", "e", "f", "g", "h", "i"];
    for policy in [Policy::Kernel, Policy::Sticky] {
        let mut shards = with_members(policy, 8, config(1), &["a"])?;
        shards.operate(MapOperation::Freeze { frozen: true })?;
        for name in names {
            shards.join(name, Health::NeverReady)?;
        }
        shards.act("a", GroupOperation::Drain { drain: true })?;
        let mut attempts = Vec::new();
        for _ in 0..150 {
            shards.pass(STEP_MS)?;
            let copies: usize = names.iter().map(|it| shards.held(it)).sum();
            attempts.extend(Some(copies).filter(|it| *it > 0));
        }
        attempts.dedup();
        expect(
            attempts == [8, 2, 1],
            &shards,
            &format!("the attempts have {attempts:?} copies"),
        )?;
    }
    Ok(())
}

pub(in super::super) fn a_sick_receiver_does_not_slow_the_owner() -> Outcome {
    let mut shards = with_members(Policy::Sticky, 16, config(1), &["a"])?;
    shards.join("sick", Health::NeverReady)?;
    shards.pass(700)?;
    // Its first copies are in progress at the timeout.
    shards.join("next", Health::NeverReady)?;
    shards.pass(900)?;
    expect(
        shards.held("sick") == 0 && shards.held("next") == 8,
        &shards,
        "few copies have begun",
    )
}
