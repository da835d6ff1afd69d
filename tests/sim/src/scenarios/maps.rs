//! Scenarios of partition maps.

use folkmoot_core::policy::{Cells, Table};
use folkmoot_core::state::View as _;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::{ClientFrame, KernelOperation, Operation, ServerFrame};
use folkmoot_proto::group::{GroupConfig, GroupOperation, MemberSpec, members_path};
use folkmoot_proto::group_call::{
    AddPartitions, ConfigureGroup, DropPartitions, NewPartition, RemoveGroup,
};
use folkmoot_proto::limits::GROUPS_MAX;
use folkmoot_proto::partition::{
    Layout, MapConfig, MapDetail, MapOperation, PartitionChange, PartitionId, PartitionReport,
    PolicyConfig,
};
use folkmoot_proto::reply::Refusal;
use serde_json::json;

use super::access::{open_as, with_document};
use super::leader::{Client, Leader};
use crate::policies::Planner;

/// An acknowledged heartbeat names the last map update that was sent on the session's stream. While
/// the update is stuck there, the acknowledgement does not extend the leases of partitions (rule
/// R35).
pub(super) fn a_partition_lease_waits_for_map_updates() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    create_map(&mut leader, &mut client, Layout::Ranges(4))?;
    let watch = ClientFrame::WatchMap {
        group: GROUP.to_owned(),
        detail: MapDetail::Full,
        since: None,
    };
    leader.frame(client.stream, watch);
    join(&mut leader, &mut client, "a")?;
    let received = leader.frames(client.stream).into_iter().rev();
    let received = received.into_iter().find_map(|frame| match frame {
        ServerFrame::Map(update) => Some(update.through),
        _ => None,
    });
    let received = received.ok_or("the client does not receive the map")?;
    leader.heartbeat(&client, 1);
    leader.pass(200)?;
    match leader.position {
        Some(position) if position == received => Ok(()),
        other => Err(format!(
            "the last update is {received:?}, but the acknowledgement names {other:?}"
        )),
    }
}

/// A moving client extends the leases of its partitions only if it has seen the last revoke (rule R35).
pub(super) fn a_moving_owner_must_have_seen_the_last_revoke() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    create_map(&mut leader, &mut client, Layout::Ranges(1))?;
    join(&mut leader, &mut client, "a")?;
    join(&mut leader, &mut client, "b")?;
    let (partition, members, before) =
        (PartitionId(0), vec!["b".to_owned()], leader.state().zxid());
    map(
        &mut leader,
        &mut client,
        MapOperation::Move { partition, members },
    )?;
    leader.hold_proposals();
    (client.stream, client.epoch) = (leader.ask_again(&client), folkmoot_proto::client::MOVING);
    leader.heartbeat(&client, 1);
    leader.pass(200)?;
    match leader.position {
        Some(position) if before < position && position <= leader.state().zxid() => Ok(()),
        other => Err(format!(
            "the revoke follows {before}, but the acknowledgement names {other:?}"
        )),
    }
}

/// An owner's release counts only for the move that it names (rule R36).
pub(super) fn a_release_of_an_older_move_is_ignored() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    create_map(&mut leader, &mut client, Layout::Ranges(1))?;
    join(&mut leader, &mut client, "a")?;
    join(&mut leader, &mut client, "b")?;
    let (partition, members) = (PartitionId(0), vec!["b".to_owned()]);
    let moving = MapOperation::Move { partition, members };
    map(&mut leader, &mut client, moving)?;
    let assignment = |leader: &Leader| {
        let state = leader.state();
        let record = state.partition(state.map_of(GROUP)?.0, partition)?;
        Some(record.assignment.clone())
    };
    let before = assignment(&leader).ok_or("there is no partition")?;
    let (Some(owner), Some(movement)) = (before.owner, &before.movement) else {
        return Err(format!("the partition does not move: {before:?}"));
    };
    for (id, counts) in [(Zxid(movement.id.0 - 1), false), (movement.id, true)] {
        let released = PartitionReport::Released {
            partition,
            movement: id,
            token: owner.token,
        };
        let report = MapOperation::Report {
            member: "a".to_owned(),
            reports: vec![released],
        };
        map(&mut leader, &mut client, report)?;
        let after = assignment(&leader);
        if (after.as_ref() != Some(&before)) != counts {
            return Err(format!("the release for move {id} leads to {after:?}"));
        }
    }
    Ok(())
}

/// A member restarts while a policy plans. The plan gives nothing to its new incarnation (rule R37).
pub(super) fn a_plan_for_a_former_incarnation_moves_nothing() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    leader.install(&mut client, Planner::Sticky.bytes())?;
    join(&mut leader, &mut client, "a")?;
    let policy = PolicyConfig {
        digest: Planner::Sticky.digest(),
        configuration: String::new(),
    };
    let config = MapConfig {
        readiness: false,
        policy: Some(policy),
        ..MapConfig::default()
    };
    let layout = Layout::Ranges(1);
    map(
        &mut leader,
        &mut client,
        MapOperation::Create { config, layout },
    )?;
    leader.pass(200)?;
    let (question, _) = leader.questions.pop_back().ok_or("no plan is requested")?;
    call(
        &mut leader,
        &mut client,
        member_operation("a", GroupOperation::Leave),
    )?;
    let rejoin = GroupOperation::Join {
        spec: MemberSpec::at("a"),
        predecessor: None,
    };
    call(&mut leader, &mut client, member_operation("a", rejoin))?;
    let plan = Table::new("assign", 1)
        .with("partition", Cells::U32s(vec![0]))
        .with("members", Cells::U32s(vec![0]))
        .with("members.offsets", Cells::U32s(vec![0, 1]));
    leader.answer(question, Ok(vec![plan]))?;
    let state = leader.state();
    let (map, _) = state.map_of(GROUP).ok_or("there is no map")?;
    match state
        .partition(map, PartitionId(0))
        .and_then(|of| of.assignment.owner)
    {
        Some(owner) => Err(format!("the outdated plan promotes {owner:?}")),
        None => Ok(()),
    }
}

/// Of two members with the only replicas of a partition, one may stop at a time (rule R42).
pub(super) fn two_permits_are_counted_together() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    let config = MapConfig {
        readiness: false,
        replicas: 2,
        ..MapConfig::default()
    };
    let layout = Layout::Ranges(1);
    map(
        &mut leader,
        &mut client,
        MapOperation::Create { config, layout },
    )?;
    join(&mut leader, &mut client, "a")?;
    join(&mut leader, &mut client, "b")?;
    let mut permit = |member: &str| {
        let (members, ttl_ms) = (vec![member.to_owned()], 5_000);
        map(
            &mut leader,
            &mut client,
            MapOperation::Permit { members, ttl_ms },
        )
    };
    permit("a")?;
    match permit("b") {
        Ok(()) => Err("both replicas may stop at the same time".to_owned()),
        Err(_) => Ok(()),
    }
}

/// A name cannot be added again while its owner may act, even if another process has taken over its
/// member (rule R59).
pub(super) fn a_dropped_name_is_taken_while_its_owner_has_a_lease() -> Result<(), String> {
    for is_taken_over in [false, true] {
        let (mut leader, mut operator, owner) = owned_name()?;
        if is_taken_over {
            let join = GroupOperation::Join {
                spec: MemberSpec::at("a"),
                predecessor: Some(owner.secret),
            };
            call(&mut leader, &mut operator, member_operation("a", join))?;
        }
        let (group, names) = (GROUP.to_owned(), vec!["x".to_owned()]);
        let drop = KernelOperation::DropPartitions(DropPartitions { group, names });
        call(&mut leader, &mut operator, drop.into())?;
        leader.pass(1_000)?;
        let (group, partitions) = (GROUP.to_owned(), vec![NewPartition::named("x")]);
        let add = KernelOperation::AddPartitions(AddPartitions { group, partitions });
        if leader.call(&mut operator, add.into())?.is_ok() {
            return Err("the name is added again while its owner has a lease".to_owned());
        }
    }
    Ok(())
}

/// Members that are gone stay for their offline delay, their partitions, their pins and an
/// operator's drain (rule R60).
pub(super) fn a_member_stays_while_something_refers_to_it() -> Result<(), String> {
    let (mut leader, mut operator, mut owner) = owned_name()?;
    let mut worker = leader.open(3)?;
    for member in ["absent", "drained", "free", "pinned"] {
        join(&mut leader, &mut worker, member)?;
    }
    for member in ["drained", "free", "pinned"] {
        call(
            &mut leader,
            &mut worker,
            member_operation(member, GroupOperation::Leave),
        )?;
    }
    call(&mut leader, &mut worker, Operation::CloseSession)?;
    call(
        &mut leader,
        &mut owner,
        member_operation("a", GroupOperation::Leave),
    )?;
    let drain = GroupOperation::Drain { drain: true };
    call(
        &mut leader,
        &mut operator,
        member_operation("drained", drain),
    )?;
    let change = PartitionChange {
        pin: Some(Some("pinned".to_owned())),
        ..PartitionChange::default()
    };
    let partitions = vec![PartitionId(0)];
    map(
        &mut leader,
        &mut operator,
        MapOperation::Change { partitions, change },
    )?;
    let (group, mut config) = (GROUP.to_owned(), GroupConfig::default());
    config.retention_ms = Some(0);
    let configure = KernelOperation::ConfigureGroup(ConfigureGroup { group, config });
    call(&mut leader, &mut operator, configure.into())?;
    leader.pass(2_000)?;
    let state = leader.state();
    let members = state.children(&members_path(GROUP), None, usize::MAX);
    match members == ["a", "absent", "drained", "pinned"] {
        true => Ok(()),
        false => Err(format!("the group has the members {members:?}")),
    }
}

/// A client has not read megabytes of a map, so the server postpones its next update. The reply to the
/// change must wait for that update (rule R67).
pub(super) fn a_reply_waits_for_the_update_that_a_slow_reader_lacks() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    create_map(&mut leader, &mut client, Layout::Ranges(1_000))?;
    let mut unread = Vec::new();
    for _ in 0..1_000 {
        let watch = ClientFrame::WatchMap {
            group: GROUP.to_owned(),
            detail: MapDetail::Full,
            since: None,
        };
        leader.frame(client.stream, watch);
        leader.run()?;
        let copy = leader.frames(client.stream);
        if copy.is_empty() {
            break;
        }
        unread.extend(copy);
    }
    join(&mut leader, &mut client, "a")?;
    let early = leader.frames(client.stream).len();
    if early > 0 {
        return Err(format!("{early} frames overtake the update"));
    }
    unread.iter().for_each(|it| leader.drained(&client, it));
    leader.run()?;
    match leader.frames(client.stream).as_slice() {
        [ServerFrame::Map(update), ServerFrame::Reply { zxid, .. }] if update.through >= *zxid => {
            Ok(())
        }
        other => Err(format!("the client receives {} frames", other.len())),
    }
}

/// A process that was taken over may rely on its lease, so its group must keep the fence (rule R60).
pub(super) fn a_fence_keeps_its_group() -> Result<(), String> {
    let mut leader = Leader::new()?;
    leader.raise_feature_level()?;
    let (mut former, mut next) = (leader.open(1)?, leader.open(2)?);
    join(&mut leader, &mut former, "a")?;
    let (spec, predecessor) = (MemberSpec::at("a"), Some(former.secret));
    for operation in [
        GroupOperation::Join { spec, predecessor },
        GroupOperation::Leave,
    ] {
        call(&mut leader, &mut next, member_operation("a", operation))?;
    }
    let group = GROUP.to_owned();
    let remove = KernelOperation::RemoveGroup(RemoveGroup { group });
    match leader.call(&mut next, remove.into())? {
        Err(Refusal::BadMember { .. }) => Ok(()),
        other => Err(format!("the removal ends with {other:?}")),
    }
}

/// A team gets three quarters of the groups, and the next team still gets one (rule R55).
pub(super) fn a_team_leaves_groups_for_others() -> Result<(), String> {
    let role = |name: &str| json!({"members": [name], "manage": [format!("group:{name}*")]});
    let (mut leader, _) = with_document(&json!({"role": {"a": role("a"), "b": role("b")}}))?;
    let (mut first, mut second) = (open_as(&mut leader, 2, "a")?, open_as(&mut leader, 3, "b")?);
    let create = |group: String| {
        let config = GroupConfig::default();
        Operation::from(KernelOperation::ConfigureGroup(ConfigureGroup {
            group,
            config,
        }))
    };
    for number in 0..GROUPS_MAX / 4 * 3 {
        call(&mut leader, &mut first, create(format!("a{number}")))?;
    }
    match leader.call(&mut first, create("a".to_owned()))? {
        Err(Refusal::QuotaExceeded { .. }) => {
            call(&mut leader, &mut second, create("b".to_owned()))
        }
        other => Err(format!("a group beyond the share ends with {other:?}")),
    }
}

const GROUP: &str = "shards";

/// Returns a leader at feature level 2, an operator, and the session of the member `a`, which owns
/// the partition `x`.
fn owned_name() -> Result<(Leader, Client, Client), String> {
    let mut leader = Leader::new()?;
    leader.raise_feature_level()?;
    let (mut operator, mut owner) = (leader.open(1)?, leader.open(2)?);
    create_map(
        &mut leader,
        &mut operator,
        Layout::Names(vec!["x".to_owned()]),
    )?;
    join(&mut leader, &mut owner, "a")?;
    Ok((leader, operator, owner))
}

fn member_operation(member: &str, operation: GroupOperation) -> Operation {
    Operation::Group {
        group: GROUP.to_owned(),
        member: member.to_owned(),
        operation,
    }
}

/// Creates a map whose members need not report that they are ready.
fn create_map(leader: &mut Leader, client: &mut Client, layout: Layout) -> Result<(), String> {
    let config = MapConfig {
        readiness: false,
        ..MapConfig::default()
    };
    map(leader, client, MapOperation::Create { config, layout })
}

/// Adds a member, and gives the leader time to assign partitions.
fn join(leader: &mut Leader, client: &mut Client, member: &str) -> Result<(), String> {
    let join = GroupOperation::Join {
        spec: MemberSpec::at(member),
        predecessor: None,
    };
    leader.ask(client, member_operation(member, join));
    leader.pass(1_000)
}

fn map(leader: &mut Leader, client: &mut Client, operation: MapOperation) -> Result<(), String> {
    let operation = Operation::Map {
        group: GROUP.to_owned(),
        operation,
    };
    call(leader, client, operation)
}

fn call(leader: &mut Leader, client: &mut Client, operation: Operation) -> Result<(), String> {
    match leader.call(client, operation)? {
        Ok(_) => Ok(()),
        Err(refusal) => Err(format!("{refusal:?}")),
    }
}
