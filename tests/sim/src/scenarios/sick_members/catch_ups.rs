//! Members that return with many outdated replicas, and the moves beside their copies (rule R88).

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{ReplicaState, Waiting, waiting_path};

use super::replicas::{POLICIES, move_to, patient, set_health, with_members};
use super::*;

/// The prepare timeout of members whose copies take time, in steps.
const TIMEOUT_STEPS: u64 = 20;

/// Returns the catch-ups of a member that are in progress, with their ids.
pub(super) fn copying(shards: &Shards, name: &str) -> Vec<(PartitionId, Zxid)> {
    let live = shards.leader.state().incarnation(GROUP, name);
    let all = shards.assignments().into_iter();
    all.filter_map(|(partition, assignment)| {
        let mut replicas = assignment.replicas.iter();
        let prepares = replicas.any(|it| Some(it.incarnation) == live && !it.is_ready());
        prepares.then_some((partition, assignment.movement?.id))
    })
    .collect()
}

fn placement(shards: &Shards) -> Vec<BTreeSet<MemberIndex>> {
    let members = |it: Assignment| it.replicas.iter().map(|it| it.member).collect();
    let all = shards.assignments().into_iter();
    all.map(|(_, it)| members(it)).collect()
}

pub(super) fn are_all_ready(shards: &Shards) -> bool {
    let all = shards.assignments();
    all.iter()
        .all(|(_, it)| it.replicas.iter().all(|it| it.is_ready()))
}

/// Restarts a member within its delay. It then sends no reports by itself.
fn restart(shards: &mut Shards, name: &str) -> Outcome {
    shards.report(name, true, Some(600_000))?;
    shards.crash(name)?;
    shards.pass(200)?;
    shards.join(name, Health::NeverReady)
}

/// Lets a member catch up. One copy alone takes `steps`, and those that run together share the bandwidth.
/// `check` gets the number of copies in each step.
fn catch_up(
    shards: &mut Shards,
    name: &str,
    steps: u64,
    check: impl Fn(&Shards, usize) -> Outcome,
) -> Outcome {
    const WORK: u64 = 1_000_000;
    let mut done = BTreeMap::<(PartitionId, Zxid), u64>::new();
    for _ in 0..2_000 {
        shards.pass(STEP_MS)?;
        let copies = copying(shards, name);
        check(shards, copies.len())?;
        if are_all_ready(shards) {
            return Ok(());
        }
        for &(partition, movement) in &copies {
            let work = done.entry((partition, movement)).or_default();
            *work += WORK.div_ceil(copies.len() as u64);
            if *work >= steps * WORK {
                let ready = vec![PartitionReport::Ready {
                    partition,
                    movement,
                }];
                let reply = shards.members.report(&mut shards.leader, name, ready);
                reply.transpose()?;
            }
        }
    }
    expect(false, shards, "it never catches up")
}

fn copying_slowly(replicas: u32, limit: u32) -> MapConfig {
    MapConfig {
        prepare_timeout_ms: TIMEOUT_STEPS * STEP_MS,
        member_moves_in_flight_max: limit,
        ..config(replicas)
    }
}

/// With the higher limit, the first copies share the bandwidth, and all time out.
pub(in super::super) fn a_restart_copies_within_the_limit_and_replaces_nothing() -> Outcome {
    for policy in POLICIES {
        for (limit, steps) in [(8, 1), (32, 3)] {
            let names = ["a", "b", "c", "d"];
            let mut shards = with_members(policy, 120, copying_slowly(2, limit), &names)?;
            shards.pass(3_000)?;
            let before = placement(&shards);
            restart(&mut shards, "a")?;
            // A policy can give a replica that has caught up back to its former owner.
            catch_up(&mut shards, "a", steps, |shards, copies| {
                expect(copies <= limit as usize, shards, "too many copy")?;
                expect(placement(shards) == before, shards, "a replica has moved")
            })?;
        }
    }
    Ok(())
}

/// No member could replace them, so their copies must not be cancelled for ever.
pub(in super::super) fn catch_ups_that_outlast_their_timeout_still_end() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 4, copying_slowly(2, 8), &["a", "b"])?;
    restart(&mut shards, "a")?;
    catch_up(&mut shards, "a", 2 * TIMEOUT_STEPS, |_, _| Ok(()))
}

/// The first timeout only lowers its limit.
pub(in super::super) fn a_member_that_returns_and_hangs_is_replaced_after_two_timeouts() -> Outcome
{
    for policy in POLICIES {
        let names = ["a", "b", "c"];
        let mut shards = with_members(policy, 60, copying_slowly(2, 8), &names)?;
        shards.pass(2_000)?;
        let held = shards.held("a");
        restart(&mut shards, "a")?;
        shards.pass(3 * TIMEOUT_STEPS * STEP_MS / 2)?;
        expect(shards.held("a") == held, &shards, "it is replaced early")?;
        shards.pass(2 * TIMEOUT_STEPS * STEP_MS)?;
        let is_replaced = shards.held("a") == 0 && are_all_ready(&shards);
        expect(is_replaced, &shards, "it is not replaced")?;
    }
    Ok(())
}

/// One replica of `c` copies for an hour, and its others are queued.
pub(in super::super) fn a_handover_waits_for_no_catch_up() -> Outcome {
    for policy in POLICIES {
        let config = MapConfig {
            member_moves_in_flight_max: 1,
            ..patient(3)
        };
        let mut shards = with_members(policy, 6, config, &["a", "b", "c"])?;
        shards.pass(3_000)?;
        restart(&mut shards, "c")?;
        shards.pass(500)?;
        if policy == Policy::Kernel {
            for name in ["b", "a"] {
                move_to(&mut shards, &[name])?;
                shards.pass(200)?;
                expect(shards.owners()[0] == name, &shards, "the move waits")?;
            }
        }
        shards.act("a", GroupOperation::Drain { drain: true })?;
        shards.pass(3_000)?;
        expect(shards.owners() == ["b"; 6], &shards, "the drain waits")?;
        let held = ["a", "b", "c"].map(|name| shards.held(name));
        expect(held == [6; 3], &shards, "a copy is dropped")?;
        set_health(&mut shards, "c", Health::Well);
        shards.pass(2_000)?;
        expect(are_all_ready(&shards), &shards, "it does not catch up")?;
    }
    Ok(())
}

/// Both followers are outdated when the owner is drained. The first one catches up, and the second hangs.
pub(in super::super) fn a_drained_owner_hands_over_to_the_first_follower_that_catches_up() -> Outcome
{
    let names = ["a", "b", "c"];
    let mut shards = with_members(Policy::Kernel, 1, patient(3), &names)?;
    let owner = shards.owners().concat();
    let followers = Vec::from_iter(names.into_iter().filter(|it| *it != owner));
    for name in &followers {
        restart(&mut shards, name)?;
        shards.pass(200)?;
    }
    shards.act(&owner, GroupOperation::Drain { drain: true })?;
    shards.pass(2_000)?;
    let first = followers[0];
    let is_set_up = copying(&shards, first).len() == 1 && shards.owners().concat() == owner;
    expect(is_set_up, &shards, "the first follower does not copy")?;
    set_health(&mut shards, first, Health::Well);
    shards.pass(2_000)?;
    expect(shards.owners() == [first], &shards, "the drain waits")
}

/// One member leaves or is drained, while another one hangs.
pub(in super::super) fn a_hanging_member_delays_only_its_own_partitions() -> Outcome {
    let names = ["a", "b", "c", "d", "e", "f", "going", "hanging"];
    for is_drained in [false, true] {
        let mut shards = with_members(Policy::Sticky, 4_000, patient(1), &names)?;
        set_health(&mut shards, "hanging", Health::NeverReady);
        let owned = |shards: &Shards, name| shards.owners().iter().filter(|it| *it == name).count();
        expect(owned(&shards, "going") == 500, &shards, "no balance")?;
        match is_drained {
            true => shards.act("going", GroupOperation::Drain { drain: true })?,
            false => shards.leave("going")?,
        }
        shards.pass(7_000)?;
        let delayed = owned(&shards, "going") + owned(&shards, "");
        if !(1..=500_usize.div_ceil(7)).contains(&delayed) {
            return Err(format!("{delayed} partitions wait; drained: {is_drained}"));
        }
        for (partition, assignment) in shards.assignments() {
            let is_delayed = shards.owner(&assignment).is_none_or(|it| it == "going");
            let mut target = assignment.movement.iter().flat_map(|it| &it.target);
            if is_delayed && target.any(|it| shards.name(*it).as_deref() != Some("hanging")) {
                return Err(format!(
                    "partition {partition} waits for a healthy member: {assignment:?}"
                ));
            }
        }
        let note = shards.leader.state().node(&waiting_path(GROUP));
        let note = note.ok_or("there is no note of waits")?;
        let waits: Vec<Waiting> =
            serde_json::from_slice(note.data).map_err(|error| error.to_string())?;
        if waits.is_empty() || waits.iter().any(|it| it.detail != "hanging") {
            return Err(format!("the note has {waits:?}; drained: {is_drained}"));
        }
    }
    Ok(())
}

pub(in super::super) fn a_queued_replica_can_be_given_up() -> Outcome {
    let config = MapConfig {
        member_moves_in_flight_max: 1,
        ..patient(2)
    };
    let mut shards = with_members(Policy::Kernel, 2, config, &["a", "b"])?;
    restart(&mut shards, "a")?;
    shards.pass(500)?;
    let copies = copying(&shards, "a");
    let [(PartitionId(first), _)] = copies[..] else {
        return Err(format!("these copy: {copies:?}"));
    };
    shards.decline("a", 1 - first, DeclineKind::Failed, None)?;
    expect(shards.held("a") == 1, &shards, "the failure is ignored")
}

pub(in super::super) fn a_new_leader_continues_the_queue() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 12, copying_slowly(2, 2), &["a", "b"])?;
    restart(&mut shards, "a")?;
    shards.pass(300)?;
    shards.leader.elect()?;
    catch_up(&mut shards, "a", 1, |shards, copies| {
        expect(copies <= 2, shards, "too many copy")
    })?;
    let all = shards.assignments();
    let mut replicas = all.iter().flat_map(|(_, it)| &it.replicas);
    let is_plain = replicas.all(|it| it.state == ReplicaState::Ready && it.fell_behind().is_none());
    expect(is_plain, &shards, "a ready replica has an age")
}

/// The copies from `b` never end, and the member needs more than two timeouts for the others.
pub(in super::super) fn a_hanging_owner_costs_a_restarted_member_no_replica() -> Outcome {
    let names = ["a", "b", "c", "d"];
    let mut shards = with_members(Policy::Rendezvous, 240, copying_slowly(2, 4), &names)?;
    shards.pass(5_000)?;
    shards.operate(MapOperation::Freeze { frozen: true })?;
    let before = placement(&shards);
    restart(&mut shards, "a")?;
    let (mut owners, mut steps) = (shards.owners(), 0);
    let is_behind = |it: &Assignment| it.replicas.iter().any(|it| !it.is_ready());
    while (shards.assignments().iter().zip(&owners)).any(|((_, it), by)| by != "b" && is_behind(it))
    {
        shards.pass(STEP_MS)?;
        (owners, steps) = (shards.owners(), steps + 1);
        expect(
            placement(&shards) == before && steps < 500,
            &shards,
            "it is blamed",
        )?;
        let mut copies = copying(&shards, "a").into_iter();
        if let Some((partition, movement)) = copies.find(|(it, _)| owners[it.0 as usize] != "b") {
            let ready = vec![PartitionReport::Ready {
                partition,
                movement,
            }];
            let reply = shards.members.report(&mut shards.leader, "a", ready);
            reply.transpose()?;
        }
    }
    expect(steps > 2 * TIMEOUT_STEPS, &shards, "it is too quick")
}

/// Such a partition is the closest to taking no writes. A range cannot be split while it waits.
pub(in super::super) fn a_partition_with_an_unsound_follower_catches_up_first() -> Outcome {
    let config = MapConfig {
        member_moves_in_flight_max: 1,
        ..patient(3)
    };
    let mut shards = with_members(Policy::Kernel, 6, config, &["a", "b", "c"])?;
    restart(&mut shards, "c")?;
    shards.pass(500)?;
    let last = PartitionId(5);
    let is_refused = shards
        .operate(MapOperation::Split { partition: last })
        .is_err();
    expect(is_refused, &shards, "a queued replica is split")?;
    let follower = if shards.owners()[5] == "a" { "b" } else { "a" };
    shards.decline(follower, 5, DeclineKind::GiveBack, None)?;
    let (partition, movement) = copying(&shards, "c").pop().ok_or("no catch-up")?;
    let ready = vec![PartitionReport::Ready {
        partition,
        movement,
    }];
    let reply = shards.members.report(&mut shards.leader, "c", ready);
    reply.transpose()?;
    shards.pass(200)?;
    let is_next = copying(&shards, "c").iter().map(|it| it.0).eq([last]);
    expect(is_next, &shards, "it waits for others")
}
