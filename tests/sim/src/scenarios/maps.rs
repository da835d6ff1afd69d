//! Scenarios of partition maps.

use folkmoot_core::state::View as _;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::{ClientFrame, Operation, ServerFrame};
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::partition::{
    Layout, MapConfig, MapDetail, MapOperation, PartitionId, PartitionReport,
};

use super::leader::{Client, Leader};

/// An acknowledged heartbeat names the last map update that was sent on the session's stream. While
/// the update is stuck there, the acknowledgement does not extend the leases of partitions (rule
/// R35).
pub(super) fn a_partition_lease_waits_for_map_updates() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    create_map(&mut leader, &mut client, 4)?;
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

/// An owner's release counts only for the move that it names (rule R36).
pub(super) fn a_release_of_an_older_move_is_ignored() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    create_map(&mut leader, &mut client, 1)?;
    join(&mut leader, &mut client, "a")?;
    join(&mut leader, &mut client, "b")?;
    let (partition, members) = (PartitionId(0), vec!["b".to_owned()]);
    let moving = MapOperation::Move { partition, members };
    map(&mut leader, &mut client, moving)?;
    let assignment = |leader: &Leader| {
        let state = leader.execution.state();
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

const GROUP: &str = "shards";

/// Creates a map whose members need not report that they are ready.
fn create_map(leader: &mut Leader, client: &mut Client, partitions: u32) -> Result<(), String> {
    let config = MapConfig {
        readiness: false,
        ..MapConfig::default()
    };
    let layout = Layout::Ranges(partitions);
    map(leader, client, MapOperation::Create { config, layout })
}

/// Adds a member, and gives the leader time to assign partitions.
fn join(leader: &mut Leader, client: &mut Client, member: &str) -> Result<(), String> {
    let join = Operation::Group {
        group: GROUP.to_owned(),
        member: member.to_owned(),
        operation: GroupOperation::Join {
            spec: MemberSpec::at(member),
            predecessor: None,
        },
    };
    leader.ask(client, join);
    leader.pass(1_000)
}

fn map(leader: &mut Leader, client: &mut Client, operation: MapOperation) -> Result<(), String> {
    let operation = Operation::Map {
        group: GROUP.to_owned(),
        operation,
    };
    match leader.call(client, operation)? {
        Ok(_) => Ok(()),
        Err(refusal) => Err(format!("{refusal:?}")),
    }
}
