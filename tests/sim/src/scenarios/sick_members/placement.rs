//! The partitions that the kernel places because no policy does, and the restarts that count as flapping.

use folkmoot_proto::group_call::CordonMember;
use folkmoot_proto::partition::waiting_path;
use folkmoot_proto::reply::Outcome as Replied;
use folkmoot_sdk::rebalancer::{MemberRow, Plan};

use super::replicas::{POLICIES, patient, roles, set_health, with_members};
use super::stores::declare;
use super::*;

/// Returns the plan of a policy that leaves partitions out.
pub(super) fn plan(policy: Policy, input: &Input) -> Plan {
    let mut plan = Plan::new();
    let first = MemberRow(0);
    let mut unowned = input.partitions().filter(|it| it.owner().is_none());
    if policy == Policy::Refusing {
        unowned.for_each(|it| plan.leave_unplaced(it.row, 1, "it places nothing"));
    } else if policy != Policy::Gathering {
        plan.again_ms = (policy == Policy::Postponing).then_some(1_000);
    } else if let Some(partition) = unowned.next() {
        if !input.members().is_empty() {
            plan.assign(partition.row, &[first], 0, "");
        }
    } else {
        for partition in input.partitions().filter(|it| it.owner() != Some(first)) {
            plan.assign(partition.row, &[first], 0, "");
        }
    }
    plan
}

fn all_policies() -> impl Iterator<Item = Policy> {
    POLICIES.into_iter().chain([Policy::Idle])
}

fn change(shards: &mut Shards, partitions: &[u32], change: PartitionChange) -> Outcome {
    let partitions = partitions.iter().copied().map(PartitionId).collect();
    shards.operate(MapOperation::Change { partitions, change })
}

pub(super) fn allow(shards: &mut Shards, partition: u32, names: &[&str]) -> Outcome {
    let allowed = PartitionChange {
        allowed: Some(names.iter().map(|it| (*it).to_owned()).collect()),
        ..PartitionChange::default()
    };
    change(shards, &[partition], allowed)
}

/// Creates a map whose partitions weigh 2 each.
fn weighed(policy: Policy, partitions: u32, config: MapConfig) -> Outcome<Shards> {
    let mut shards = Shards::new(policy, partitions, config)?;
    let weights = PartitionChange {
        weights: Some(vec![2]),
        ..PartitionChange::default()
    };
    change(&mut shards, &Vec::from_iter(0..partitions), weights)?;
    Ok(shards)
}

/// Joins a member that has room for so many of those partitions.
fn join_with_room(shards: &mut Shards, name: &str, room: u64) -> Outcome {
    let spec = MemberSpec {
        capacity: vec![2 * room + 1],
        ..MemberSpec::at(name)
    };
    shards.join_as(name, Health::Well, spec)
}

fn is_served(shards: &Shards) -> bool {
    shards.owners().iter().all(|it| !it.is_empty())
}

fn why(shards: &Shards, name: &str) -> String {
    shards.member(name).map(|it| it.why).unwrap_or_default()
}

pub(in super::super) fn the_kernel_places_what_a_plan_leaves_without_an_owner() -> Outcome {
    for policy in [Policy::Idle, Policy::Postponing] {
        let mut shards = with_members(policy, 6, config(1), &["a", "b", "c"])?;
        let held = |shards: &Shards| ["a", "b", "c"].map(|it| shards.held(it));
        expect(held(&shards) == [2; 3], &shards, "they are not spread")?;
        shards.crash("c")?;
        shards.pass(500)?;
        expect(held(&shards) == [2; 3], &shards, "none waits for its data")?;
        shards.pass(2_000)?;
        let is_replaced = is_served(&shards) && held(&shards) == [3, 3, 0];
        expect(is_replaced, &shards, "the failover is incomplete")?;
    }
    Ok(())
}

/// Programs of released maps rely on such a refusal, for example to keep jobs from members without a GPU.
pub(in super::super) fn a_policys_refusal_stands_unless_the_map_declares_its_data() -> Outcome {
    let mut shards = with_members(Policy::Refusing, 6, config(1), &["a", "b"])?;
    let is_shown = |shards: &Shards| shards.leader.state().node(&waiting_path(GROUP)).is_some();
    let stands = shards.owners() == [""; 6] && is_shown(&shards);
    expect(stands, &shards, "the refusal is overruled")?;
    declare(&mut shards, Some(false), None)?;
    shards.pass(3_000)?;
    let is_placed = is_served(&shards) && !is_shown(&shards);
    expect(is_placed, &shards, "they are still unplaced")
}

/// `Shards::pass` fails if the policy is stopped.
pub(in super::super) fn a_policy_can_correct_the_places_that_the_kernel_chose() -> Outcome {
    let shards = with_members(Policy::Gathering, 6, config(1), &["a", "b"])?;
    let is_gathered = shards.owners() == ["a"; 6];
    expect(is_gathered, &shards, "the policy is not obeyed")
}

pub(in super::super) fn a_preview_shows_what_the_kernel_adds_to_a_plan() -> Outcome {
    let mut shards = Shards::new(Policy::Refusing, 2, config(1))?;
    declare(&mut shards, Some(false), None)?;
    shards.join("a", Health::Well)?;
    let policy = shards.record()?.config.policy.clone();
    shards.operate(MapOperation::Plan { policy })?;
    // The map's own question gets no answer, so that the partitions still have no owners.
    shards.leader.questions.retain(|(_, it)| it.for_operator);
    shards.plan()?;
    let Some(Ok(Replied::Planned(text))) = shards.leader.completion(&shards.operator) else {
        return Err("there is no preview".to_owned());
    };
    let shown = |part| text.matches(part).count();
    let agrees = shown("planned by the kernel") == 2 && shown("it places nothing") == 0;
    expect(agrees, &shards, &text)
}

pub(in super::super) fn full_members_get_the_partitions_without_an_owner() -> Outcome {
    for (policy, replicas) in all_policies().flat_map(|it| [(it, 1), (it, 2)]) {
        let mut shards = weighed(policy, 12, config(replicas))?;
        for name in ["a", "b", "c"] {
            join_with_room(&mut shards, name, 4)?;
        }
        shards.pass(3_000)?;
        expect(is_served(&shards), &shards, "a new one has no owner")?;
        shards.leave("c")?;
        shards.pass(5_000)?;
        expect(is_served(&shards), &shards, "a failover waits for room")?;
        // The policy continues to plan for members that are too full.
        join_with_room(&mut shards, "d", 3)?;
        shards.pass(5_000)?;
        shards.act("a", GroupOperation::Drain { drain: true })?;
        shards.pass(5_000)?;
        let is_within = is_served(&shards) && shards.held("d") <= 3;
        expect(is_within, &shards, "a move with an owner ignores the room")?;
    }
    Ok(())
}

/// Returns a map in which `gone` owns partition 0, and has the only copy. `full` has no room, and `avoided`
/// works again, but is avoided for hours.
fn with_poor_choices(policy: Policy) -> Outcome<Shards> {
    let mut shards = weighed(policy, 2, patient(1))?;
    shards.join("gone", Health::Well)?;
    allow(&mut shards, 1, &["avoided"])?;
    shards.pass(1_000)?;
    join_with_room(&mut shards, "full", 0)?;
    allow(&mut shards, 0, &["gone"])?;
    shards.join("avoided", Health::Well)?;
    shards.pass(1_000)?;
    shards.decline("avoided", 1, DeclineKind::Unserved, None)?;
    let is_set_up = why(&shards, "avoided") == "avoided-failed" && shards.owners()[0] == "gone";
    expect(is_set_up, &shards, "the member is not avoided")?;
    Ok(shards)
}

pub(in super::super) fn an_avoided_member_is_the_last_resort() -> Outcome {
    for policy in all_policies() {
        for (allowed, pin, owner) in [
            (&["avoided", "full"][..], None, "full"),
            (&["avoided"], None, "avoided"),
            (&[], Some("avoided"), "avoided"),
            (&[], Some("full"), "full"),
        ] {
            let mut shards = with_poor_choices(policy)?;
            shards.leave("gone")?;
            let limits = PartitionChange {
                pin: Some(pin.map(str::to_owned)),
                allowed: Some(allowed.iter().map(|it| (*it).to_owned()).collect()),
                ..PartitionChange::default()
            };
            change(&mut shards, &[0], limits)?;
            shards.pass(3_000)?;
            let what = format!("{owner} does not own it");
            expect(shards.owners()[0] == owner, &shards, &what)?;
        }
    }
    Ok(())
}

pub(in super::super) fn no_last_resort_overrides_an_operator_or_a_failure() -> Outcome {
    let cordon = CordonMember {
        group: GROUP.to_owned(),
        member: "avoided".to_owned(),
        cordoned: true,
    };
    for policy in [Policy::Kernel, Policy::Sticky] {
        for obstacle in ["cordon", "drain", "health", "failure"] {
            let mut shards = with_poor_choices(policy)?;
            shards.leave("gone")?;
            match obstacle {
                "cordon" => {
                    let call = KernelOperation::CordonMember(cordon.clone()).into();
                    shards.leader.call_ok(&mut shards.operator, call)?;
                }
                "drain" => shards.act("avoided", GroupOperation::Drain { drain: true })?,
                "health" => shards.report("avoided", false, None)?,
                _ => set_health(&mut shards, "avoided", Health::FailsAsOwner),
            }
            allow(&mut shards, 0, &["avoided"])?;
            shards.pass(2_000)?;
            set_health(&mut shards, "avoided", Health::Well);
            shards.pass(2_000)?;
            let what = format!("it has an owner despite the {obstacle}");
            expect(shards.owners()[0].is_empty(), &shards, &what)?;
        }
    }
    Ok(())
}

pub(in super::super) fn the_kernel_moves_what_a_plan_leaves_on_its_giver() -> Outcome {
    for kind in [DeclineKind::GiveBack, DeclineKind::Unserved] {
        for (policy, moves) in [(Policy::Idle, true), (Policy::Postponing, false)] {
            let mut shards = with_members(policy, 1, config(1), &["a", "b"])?;
            let (giver, other) = roles(&shards);
            shards.decline(giver, 0, kind, None)?;
            shards.pass(3_000)?;
            let owner = if moves { other } else { giver };
            let what = format!("{owner} does not own it after {kind:?}");
            expect(shards.owners() == [owner], &shards, &what)?;
        }
    }
    // A follower is replaced, and the owner stays.
    let mut shards = with_members(Policy::Sticky, 1, config(2), &["a", "b"])?;
    let (owner, follower) = roles(&shards);
    shards.policy = Policy::Idle;
    shards.join("c", Health::Well)?;
    shards.decline(follower, 0, DeclineKind::GiveBack, None)?;
    shards.pass(2_000)?;
    let held = [owner, follower, "c"].map(|it| shards.held(it));
    let is_replaced = held == [1, 0, 1] && shards.owners() == [owner];
    expect(is_replaced, &shards, "the follower is not replaced")
}

pub(in super::super) fn a_member_that_fails_as_an_owner_gets_no_followers_either() -> Outcome {
    for policy in POLICIES {
        let mut shards = with_members(policy, 12, patient(2), &["a", "b", "c", "sick"])?;
        set_health(&mut shards, "sick", Health::NeverServes);
        shards.pass(1_000)?;
        let before = shards.held("sick");
        shards.leave("c")?;
        shards.pass(15_000)?;
        let is_avoided = shards.held("sick") <= before && !shards.owners().contains(&"sick".into());
        expect(is_avoided, &shards, "it gets replicas")?;
    }
    Ok(())
}

/// Ends a member's process without a word, and waits until its session has expired.
pub(super) fn kill(shards: &mut Shards, name: &str) -> Outcome {
    shards.members.remove(name);
    while shards.leader.state().incarnation(GROUP, name).is_some() {
        shards.pass(STEP_MS)?;
    }
    Ok(())
}

pub(super) fn flaps(shards: &Shards, name: &str) -> bool {
    why(shards, name) == "avoided-flapping"
}

pub(in super::super) fn orderly_restarts_do_not_count_as_flapping() -> Outcome {
    let config = |replicas| MapConfig {
        offline_delay_ms: 30_000,
        ..patient(replicas)
    };
    // The member has data, and gets it ready in each run, or it has none, and never gets any.
    for (replicas, health) in [
        (1, Health::Well),
        (2, Health::Well),
        (1, Health::NeverReady),
    ] {
        let mut shards = with_members(Policy::Sticky, 4, config(replicas), &["a"])?;
        for life_ms in [1_000, 1_000, 1_000, 68_000, 1_000] {
            shards.join("e", health)?;
            expect(!flaps(&shards, "e"), &shards, "it flaps")?;
            shards.pass(life_ms)?;
            shards.crash("e")?;
        }
    }
    Ok(())
}

pub(in super::super) fn a_stop_during_a_recovery_is_orderly() -> Outcome {
    let config = MapConfig {
        offline_delay_ms: 0,
        ..patient(1)
    };
    let mut shards = with_members(Policy::Sticky, 6, config, &["a", "e", "other"])?;
    for _ in 0..3 {
        set_health(&mut shards, "e", Health::NeverReady);
        shards.crash("other")?;
        shards.pass(500)?;
        shards.crash("e")?;
        shards.pass(500)?;
        for name in ["e", "other"] {
            shards.join(name, Health::Well)?;
        }
        expect(!flaps(&shards, "e"), &shards, "it flaps")?;
        shards.pass(2_000)?;
    }
    Ok(())
}

pub(in super::super) fn a_short_life_is_a_minute_whatever_the_prepare_timeout() -> Outcome {
    for (life_ms, is_short) in [(55_000, true), (65_000, false)] {
        let mut shards = with_members(Policy::Kernel, 1, patient(1), &["a"])?;
        for _ in 0..3 {
            shards.join("e", Health::Well)?;
            shards.pass(life_ms)?;
            kill(&mut shards, "e")?;
        }
        shards.join("e", Health::Well)?;
        let what = format!("lives of {life_ms} ms are misjudged");
        expect(flaps(&shards, "e") == is_short, &shards, &what)?;
    }
    let mut shards = with_members(Policy::Kernel, 1, patient(1), &["a"])?;
    shards.join("e", Health::Well)?;
    for life in 0..3 {
        shards.take_over("e", 1_000 + life)?;
    }
    expect(flaps(&shards, "e"), &shards, "takeovers are orderly")
}

/// Each run closes its session before the member has opened its data, and the next begins within the delay.
pub(in super::super) fn a_crash_loop_that_closes_its_sessions_is_replaced() -> Outcome {
    for (replicas, life_ms) in [(1, 500), (1, 65_000), (2, 500)] {
        let mut shards = with_members(Policy::Kernel, 1, patient(replicas), &["a", "b"])?;
        let (looping, _) = roles(&shards);
        shards.join("c", Health::Well)?;
        for _ in 0..5 {
            shards.crash(looping)?;
            shards.pass(STEP_MS)?;
            shards.join(looping, Health::NeverReady)?;
            shards.pass(life_ms)?;
        }
        let is_replaced = is_served(&shards) && shards.held(looping) == 0;
        expect(is_replaced, &shards, "it keeps its place")?;
    }
    Ok(())
}
