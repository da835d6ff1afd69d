//! The copies of a store: which one takes over after a loss, which ones stay, and the followers that their
//! owner withdraws (rules R38, R89).

use folkmoot_proto::group_call::AcceptLoss;
use folkmoot_proto::partition::{
    ChooseReplica, DeclareMap, EnsureMap, MapData, WithdrawFollowers, Withdrawal, Withdrawals,
    Withdrawn, on_loss_path,
};
use folkmoot_proto::reply::Outcome as Replied;

use super::catch_ups::{are_all_ready, copying};
use super::placement::allow;
use super::replicas::{POLICIES, move_to, patient, roles, set_health, with_members};
use super::*;

fn request(shards: &mut Shards, call: KernelOperation) -> Outcome {
    shards.leader.call_ok(&mut shards.operator, call.into())
}

pub(super) fn declare(
    shards: &mut Shards,
    holds_data: Option<bool>,
    min_replicas: Option<u32>,
) -> Outcome {
    let (map, mut data) = (EnsureMap::new(GROUP), MapData::default());
    (data.holds_data, data.min_replicas) = (holds_data, min_replicas);
    let call = Box::new(DeclareMap { map, data });
    request(shards, KernelOperation::DeclareMap(call))
}

fn accept_loss(shards: &mut Shards, chosen: Option<&str>) -> Outcome {
    let loss = AcceptLoss {
        group: GROUP.to_owned(),
        partitions: vec![PartitionId(0)],
        seen: Zxid(u64::MAX),
    };
    let call = match chosen.map(str::to_owned) {
        Some(member) => KernelOperation::ChooseReplica(Box::new(ChooseReplica { loss, member })),
        None => KernelOperation::AcceptLoss(loss),
    };
    request(shards, call)
}

/// Stops the members of one partition in this order, so that the last one has the newest data.
fn stopped_in_turn(policy: Policy, names: [&str; 3]) -> Outcome<Shards> {
    let mut shards = with_members(policy, 1, patient(3), &names)?;
    declare(&mut shards, Some(true), None)?;
    for name in names {
        shards.report(name, true, Some(600_000))?;
        shards.crash(name)?;
        shards.pass(300)?;
    }
    Ok(shards)
}

/// The better copy is absent at first, and then slower to open.
pub(in super::super) fn the_least_outdated_copy_takes_over() -> Outcome {
    for policy in POLICIES {
        for names @ [worse, better, _] in [["a", "b", "c"], ["c", "b", "a"], ["b", "a", "c"]] {
            let mut shards = stopped_in_turn(policy, names)?;
            shards.join(worse, Health::Well)?;
            accept_loss(&mut shards, None)?;
            shards.pass(1_000)?;
            shards.leader.elect()?;
            shards.join(better, Health::NeverReady)?;
            shards.pass(1_000)?;
            expect(shards.owners() == [""], &shards, "a worse copy has won")?;
            set_health(&mut shards, better, Health::Well);
            shards.pass(200)?;
            expect(shards.owners() == [better], &shards, "it has no owner")?;
        }
    }
    Ok(())
}

pub(in super::super) fn an_operator_can_name_the_copy_that_takes_over() -> Outcome {
    for changes_mind in [false, true] {
        let mut shards = stopped_in_turn(Policy::Kernel, ["a", "b", "c"])?;
        shards.join("b", Health::Well)?;
        accept_loss(&mut shards, Some("a"))?;
        shards.pass(1_000)?;
        expect(shards.owners() == [""], &shards, "the choice is ignored")?;
        if changes_mind {
            accept_loss(&mut shards, None)?;
        }
        shards.join("a", Health::Well)?;
        shards.pass(300)?;
        let owner = if changes_mind { "b" } else { "a" };
        expect(shards.owners() == [owner], &shards, "another one owns it")?;
    }
    Ok(())
}

pub(in super::super) fn a_drain_keeps_each_copy_until_it_is_replaced() -> Outcome {
    for policy in POLICIES {
        let mut shards = with_members(policy, 6, patient(2), &["a", "b"])?;
        shards.act("b", GroupOperation::Drain { drain: true })?;
        shards.pass(2_000)?;
        let keeps_copies = shards.owners() == ["a"; 6] && shards.held("b") == 6;
        expect(keeps_copies, &shards, "a copy goes without a replacement")?;
        // An outdated copy is better than none, too.
        shards.crash("b")?;
        shards.join("b", Health::NeverReady)?;
        shards.join("c", Health::NeverReady)?;
        shards.pass(1_000)?;
        let held = ["b", "c"].map(|name| shards.held(name));
        expect(held == [6, 6], &shards, "no replacement copies beside it")?;
        set_health(&mut shards, "c", Health::Well);
        shards.pass(1_000)?;
        expect(shards.held("b") == 0, &shards, "the drain does not end")?;
    }
    Ok(())
}

/// The plan has left the place of an absent follower free. That one returns while the move waits for a
/// permit, and the policy is slow to answer again.
pub(in super::super) fn an_old_plan_deletes_no_copy_that_has_returned() -> Outcome {
    let mut shards = with_members(Policy::Sticky, 1, patient(2), &["a", "b"])?;
    let owner = shards.owners().concat();
    let follower = if owner == "a" { "b" } else { "a" };
    shards.report(follower, true, Some(600_000))?;
    shards.crash(follower)?;
    shards.join("c", Health::Well)?;
    let (members, ttl_ms) = (vec!["c".to_owned()], 1_500);
    shards.operate(MapOperation::Permit { members, ttl_ms })?;
    shards.act(&owner, GroupOperation::Drain { drain: true })?;
    shards.pass(500)?;
    shards.join(follower, Health::Well)?;
    for _ in 0..20 {
        shards.leader.pass(STEP_MS)?;
        shards.work()?;
        expect(shards.held(follower) == 1, &shards, "a copy is deleted")?;
    }
    shards.pass(2_000)?;
    let held = [&owner, follower, "c"].map(|name| shards.held(name));
    expect(held == [0, 1, 1], &shards, "the drain does not end")
}

pub(in super::super) fn a_move_to_one_member_keeps_the_number_of_copies() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, patient(3), &["a", "b", "c"])?;
    shards.join("d", Health::Well)?;
    for (name, expected) in [
        ("c", [1, 1, 1, 0]),
        ("b", [1, 1, 1, 0]),
        ("d", [1, 0, 1, 1]),
    ] {
        move_to(&mut shards, &[name])?;
        for _ in 0..5 {
            shards.pass(STEP_MS)?;
            let replicas = shards.assignments().remove(0).1.replicas;
            let ready = replicas.iter().filter(|it| it.is_ready()).count();
            expect(ready >= 3, &shards, "a copy is deleted")?;
        }
        let held = ["a", "b", "c", "d"].map(|name| shards.held(name));
        let has_moved = shards.owners() == [name] && held == expected;
        expect(has_moved, &shards, "other replicas have moved")?;
    }
    Ok(())
}

pub(in super::super) fn one_setting_selects_the_waits_for_data() -> Outcome {
    let mut shards = with_members(Policy::Sticky, 4, MapConfig::default(), &["a", "b"])?;
    let settings = |shards: &Shards| -> Outcome<_> {
        let config = &shards.record()?.config;
        let waits = shards.leader.state().node(&on_loss_path(GROUP)).is_some();
        Ok((config.offline_delay_ms, config.prepare_timeout_ms, waits))
    };
    declare(&mut shards, Some(true), None)?;
    let is_store = settings(&shards)? == (300_000, 300_000, true);
    expect(is_store, &shards, "a store does not wait")?;

    // Neither a service that starts again nor another value undoes an operator's change.
    let config = MapConfig {
        prepare_timeout_ms: 7_000,
        ..shards.record()?.config.clone()
    };
    shards.operate(MapOperation::Configure { config })?;
    declare(&mut shards, Some(true), None)?;
    declare(&mut shards, Some(false), None)?;
    let is_stateless = settings(&shards)? == (0, 7_000, false);
    expect(is_stateless, &shards, "the settings differ")?;
    for min in [0, 2] {
        let is_refused = declare(&mut shards, None, Some(min)).is_err();
        expect(is_refused, &shards, "an impossible minimum is accepted")?;
    }

    shards.report("a", true, Some(600_000))?;
    shards.crash("a")?;
    shards.pass(500)?;
    expect(shards.owners() == ["b"; 4], &shards, "it waits for data")
}

/// Sends the withdrawal of a follower of one partition, with the present token unless one is given.
fn withdraw(
    shards: &mut Shards,
    partition: u32,
    follower: &str,
    token: Option<Zxid>,
) -> Outcome<Withdrawn> {
    let (partition, assignment) = shards.assignments().remove(partition as usize);
    let member = shards.owner(&assignment).ok_or("it has no owner")?;
    let live = shards.leader.state().incarnation(GROUP, follower);
    let withdrawals = vec![Withdrawal {
        partition,
        token: token
            .or(assignment.owner.map(|it| it.token))
            .ok_or("no token")?,
        follower: follower.to_owned(),
        incarnation: live.ok_or("the follower is gone")?,
    }];
    let client = &mut shards.members.get_mut(&member).ok_or("no process")?.client;
    let call = KernelOperation::WithdrawFollowers(Box::new(WithdrawFollowers {
        group: GROUP.to_owned(),
        member,
        withdrawals,
    }));
    match shards.leader.call(client, call.into())? {
        Ok(Replied::Invoked(json)) => {
            let reply: Withdrawals = serde_json::from_slice(&json).map_err(|it| it.to_string())?;
            Ok(reply.results[0])
        }
        other => Err(format!("the withdrawal has the reply {other:?}")),
    }
}

/// Returns the members among `a`, `b` and `c` that do not own the first partition.
fn followers(shards: &Shards) -> Vec<&'static str> {
    let owner = shards.owners().remove(0);
    Vec::from_iter(["a", "b", "c"].into_iter().filter(|it| *it != owner))
}

pub(in super::super) fn no_withdrawal_goes_below_the_minimum() -> Outcome {
    use Withdrawn::{NotOwner, Recorded, TooFewReplicas};
    let mut shards = with_members(Policy::Kernel, 1, patient(3), &["a", "b", "c"])?;
    let others = followers(&shards);
    let results = [
        withdraw(&mut shards, 0, others[0], Some(Zxid(1)))?,
        withdraw(&mut shards, 0, others[0], None)?,
        withdraw(&mut shards, 0, others[0], None)?,
        withdraw(&mut shards, 0, others[1], None)?,
    ];
    let are_right = results == [NotOwner, Recorded, Recorded, TooFewReplicas];
    expect(are_right, &shards, &format!("the results are {results:?}"))?;
    declare(&mut shards, None, Some(1))?;
    let is_recorded = withdraw(&mut shards, 0, others[1], None)? == Recorded;
    expect(is_recorded, &shards, "the minimum is not lowered")?;
    // No withdrawn follower takes over.
    shards.crash(&shards.owners().remove(0))?;
    expect(shards.owners() == [""], &shards, "it has an owner")
}

pub(in super::super) fn a_follower_that_cannot_be_withdrawn_is_replaced() -> Outcome {
    for policy in POLICIES {
        let mut shards = with_members(policy, 1, patient(2), &["a", "b"])?;
        let (_, follower) = roles(&shards);
        shards.operate(MapOperation::Freeze { frozen: true })?;
        shards.join("spare", Health::Well)?;
        let result = withdraw(&mut shards, 0, follower, None)?;
        shards.pass(1_000)?;
        let held = [follower, "spare"].map(|name| shards.held(name));
        let is_replaced = result == Withdrawn::TooFewReplicas && held == [0, 1];
        expect(is_replaced, &shards, "the partition stays blocked")?;
    }
    Ok(())
}

/// No member can replace it at first. When one can, only a follower that still blocks writes goes.
pub(in super::super) fn a_follower_that_answers_again_keeps_its_replica() -> Outcome {
    for is_still_silent in [false, true] {
        let mut shards = with_members(Policy::Kernel, 1, patient(2), &["a", "b"])?;
        let (_, follower) = roles(&shards);
        shards.operate(MapOperation::Freeze { frozen: true })?;
        withdraw(&mut shards, 0, follower, None)?;
        for _ in 0..6 {
            shards.pass(2_000)?;
            if is_still_silent {
                withdraw(&mut shards, 0, follower, None)?;
            }
        }
        shards.join("spare", Health::Well)?;
        shards.pass(1_000)?;
        let is_replaced = shards.held(follower) == 0;
        expect(
            is_replaced == is_still_silent,
            &shards,
            "the wrong member has the replica",
        )?;
    }
    Ok(())
}

pub(in super::super) fn a_withdrawal_voids_the_followers_earlier_reports() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, patient(3), &["a", "b", "c"])?;
    let follower = followers(&shards)[0];
    set_health(&mut shards, follower, Health::NeverReady);
    shards.decline(follower, 0, DeclineKind::Unready, None)?;
    shards.pass(200)?;
    let (partition, movement) = copying(&shards, follower).pop().ok_or("no catch-up")?;
    withdraw(&mut shards, 0, follower, None)?;
    // The report arrives before and after the next catch-up has begun.
    for _ in 0..2 {
        let late = vec![PartitionReport::Ready {
            partition,
            movement,
        }];
        let reply = shards.members.report(&mut shards.leader, follower, late);
        reply.transpose()?;
        expect(!are_all_ready(&shards), &shards, "the report counts")?;
        shards.pass(1_500)?;
    }
    set_health(&mut shards, follower, Health::Well);
    shards.pass(200)?;
    expect(are_all_ready(&shards), &shards, "it does not catch up")
}

/// The owners withdraw it from each partition half a second after it has become a follower there.
pub(in super::super) fn a_hanging_follower_rarely_blocks_a_partition_again() -> Outcome {
    for has_spare in [false, true] {
        let config = MapConfig {
            offline_delay_ms: 10_000,
            ..patient(3)
        };
        let mut shards = with_members(Policy::Kernel, 12, config, &["a", "b"])?;
        shards.join("hanging", Health::Well)?;
        shards.pass(2_000)?;
        if has_spare {
            shards.join("spare", Health::Well)?;
        }
        set_health(&mut shards, "hanging", Health::NeverReady);
        for partition in 0..12 {
            withdraw(&mut shards, partition, "hanging", None)?;
        }
        let mut blocked = 0;
        for round in 0..60 {
            shards.pass(500)?;
            let keeps_replicas = round >= 18 || shards.held("hanging") == 12;
            expect(keeps_replicas, &shards, "it is replaced within its delay")?;
            for (PartitionId(partition), _) in copying(&shards, "hanging") {
                blocked += 1;
                withdraw(&mut shards, partition, "hanging", None)?;
            }
        }
        let what = format!("it has blocked {blocked} times");
        expect((1..=6).contains(&blocked), &shards, &what)?;
        let held = if has_spare { 0 } else { 12 };
        expect(shards.held("hanging") == held, &shards, "no replacement")?;
        set_health(&mut shards, "hanging", Health::Well);
        shards.pass(30_000)?;
        expect(are_all_ready(&shards), &shards, "it does not catch up")?;
    }
    Ok(())
}

/// Returns the number of replicas that have all writes of the first partition.
fn current_replicas(shards: &Shards) -> usize {
    let mut replicas = shards.assignments().remove(0).1.replicas;
    replicas.retain(|it| it.is_ready() && it.fell_behind().is_none());
    replicas.len()
}

/// The member rests, but a partition that takes no writes cannot be blocked by it.
pub(in super::super) fn a_withdrawn_member_catches_up_at_once_where_it_is_needed() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, patient(3), &["a", "b", "c"])?;
    let others = followers(&shards);
    withdraw(&mut shards, 0, others[0], None)?;
    shards.pass(200)?;
    expect(!are_all_ready(&shards), &shards, "it does not rest")?;
    shards.crash(others[1])?;
    shards.pass(200)?;
    let ready = current_replicas(&shards);
    expect(ready == 2, &shards, "the partition waits for the rest")
}

/// The member has crashed, and its session still lives. It was to get a further replica.
pub(in super::super) fn a_withdrawn_new_replica_costs_its_member_no_others() -> Outcome {
    let config = MapConfig {
        offline_delay_ms: 300_000,
        ..patient(3)
    };
    let mut shards = with_members(Policy::Kernel, 2, config, &["a", "b", "c"])?;
    shards.join("d", Health::Well)?;
    move_to(&mut shards, &["a", "b", "d"])?;
    shards.pass(500)?;
    set_health(&mut shards, "d", Health::NeverReady);
    let members = ["a", "b", "d"].map(str::to_owned).into();
    let partition = PartitionId(1);
    shards.operate(MapOperation::Move { partition, members })?;
    withdraw(&mut shards, 0, "d", None)?;
    withdraw(&mut shards, 1, "d", None)?;
    shards.pass(2_000)?;
    expect(shards.held("d") == 1, &shards, "its copy is replaced")
}

pub(in super::super) fn a_permit_leaves_a_store_its_minimum() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, patient(3), &["a", "b", "c"])?;
    let may_stop = |shards: &mut Shards, names: &[&str]| {
        let members = names.iter().map(|it| (*it).to_owned()).collect();
        let ttl_ms = 1_000;
        let answer = shards.operate(MapOperation::Permit { members, ttl_ms });
        shards.pass(1_100).map(|()| answer.is_ok())
    };
    let released = may_stop(&mut shards, &["a", "b"])?;
    declare(&mut shards, Some(true), None)?;
    let one = may_stop(&mut shards, &["a"])?;
    let two = may_stop(&mut shards, &["a", "b"])?;
    expect(released && one && !two, &shards, "the answers differ")
}

fn permit(shards: &mut Shards, names: &[&str]) -> Outcome {
    let members = names.iter().map(|it| (*it).to_owned()).collect();
    let ttl_ms = 600_000;
    let answer = shards.operate(MapOperation::Permit { members, ttl_ms });
    answer.map(drop)
}

pub(in super::super) fn a_store_that_needs_all_its_replicas_can_stop_one_member() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, patient(2), &["a", "b"])?;
    declare(&mut shards, Some(true), None)?;
    permit(&mut shards, &["a"])?;
    let both = permit(&mut shards, &["b"]);
    expect(both.is_err(), &shards, "both may stop")
}

pub(in super::super) fn a_move_leaves_a_store_its_minimum_outside_permits() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, patient(3), &["a", "b", "c"])?;
    declare(&mut shards, Some(true), None)?;
    shards.join("d", Health::Well)?;
    permit(&mut shards, &["a", "d"])?;
    move_to(&mut shards, &["a", "b", "d"])?;
    shards.pass(1_000)?;
    let held = ["b", "c", "d"].map(|name| shards.held(name));
    expect(held == [1; 3], &shards, "only one replica would remain")
}

/// The partition takes no writes, so its owner has no reason to withdraw the hanging member again.
pub(in super::super) fn a_healthy_member_takes_the_rescue_from_a_hanging_one() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, patient(3), &["a", "b", "c"])?;
    let others = followers(&shards);
    let (hanging, healthy) = (others[0], others[1]);
    set_health(&mut shards, hanging, Health::NeverReady);
    withdraw(&mut shards, 0, hanging, None)?;
    shards.report(healthy, true, Some(600_000))?;
    shards.crash(healthy)?;
    shards.pass(200)?;
    let has_begun = copying(&shards, hanging).len() == 1;
    expect(has_begun, &shards, "the only candidate waits")?;
    shards.join(healthy, Health::Well)?;
    shards.pass(500)?;
    let ready = current_replicas(&shards);
    expect(ready == 2, &shards, "the healthy member waits")
}

pub(in super::super) fn without_permits_a_store_keeps_no_spare_replica() -> Outcome {
    let mut shards = with_members(Policy::Kernel, 1, patient(3), &["a", "b", "c"])?;
    declare(&mut shards, Some(true), None)?;
    allow(&mut shards, 0, &["a"])?;
    move_to(&mut shards, &["a"])?;
    shards.pass(2_000)?;
    let held = ["a", "b", "c"].map(|name| shards.held(name));
    expect(held == [1, 0, 0], &shards, "a forbidden replica stays")
}
