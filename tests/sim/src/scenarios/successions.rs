//! Scenarios of the client library: a member's ranges are split and merged (rule R39).

use std::fmt::Debug;

use folkmoot_client_core::{
    MapKey, Output, OwnerEvent, OwnershipTracker, SessionCore, SharedTable,
};
use folkmoot_proto::client::ServerFrame;
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::group_call::DeclineKind;
use folkmoot_proto::partition::{
    Assignment, FullBody, MapConfig, MapDetail, MapRecord, MapUpdate, MemberIndex, Move, MovePhase,
    MoveReason, Owner, PartitionId, PartitionKey, PartitionRecord, PartitionSpec, Replica,
    ReplicaState, RoutedMember,
};
use folkmoot_proto::{LogTime, ServerId, Tick, Zxid};

const NOW: Tick = Tick::ZERO;
const ME: MemberIndex = MemberIndex(0);
const INCARNATION: Zxid = Zxid(10);

/// The id of a range, which is also its token, and its first and last hash.
type Range = (u32, u64, u64);
const HALVES: &[Range] = &[(1, 0, 9), (2, 10, u64::MAX)];
const WHOLE: &[Range] = &[(3, 0, u64::MAX)];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Duty {
    Follow,
    Own,
    Release,
}

struct Member {
    core: SessionCore,
    table: SharedTable,
    through: Zxid,
}

impl Member {
    fn with_halves(duty: Duty) -> Result<Self, String> {
        let (mut core, table) = (super::client::open(&[0])?, SharedTable::default());
        core.submit_map(MapKey {
            group: "g".to_owned(),
            detail: MapDetail::Full,
        });
        let tracker =
            OwnershipTracker::new("g".to_owned(), "me".to_owned(), INCARNATION, table.clone());
        core.hold(NOW, 1, tracker);
        while core.poll_frame(NOW).is_some() {}
        let mut member = Self {
            core,
            table,
            through: INCARNATION,
        };
        member.receive(duty, HALVES)?;
        member
            .core
            .handle_heartbeat_ack(NOW, NOW, Some(INCARNATION));
        Ok(member)
    }

    /// Applies a map in which the member has these ranges. Describes the ends of its replicas.
    fn receive(&mut self, duty: Duty, ranges: &[Range]) -> Result<String, String> {
        self.through.0 += 1;
        let body = FullBody {
            layout: self.through,
            map: Some(MapRecord {
                group: "g".to_owned(),
                config: MapConfig::default(),
                layout: self.through,
                members: Vec::new(),
                next_partition: PartitionId(9),
                partitions: ranges.len() as u32,
                frozen: false,
                breaker: None,
                approved: false,
                data: folkmoot_proto::partition::MapData::default(),
                changed: self.through,
            }),
            members: vec![RoutedMember {
                member: ME,
                id: "me".to_owned(),
                incarnation: Some(INCARNATION),
                address: String::new(),
                zone: String::new(),
            }],
            partitions: ranges.iter().map(|it| record(duty, *it)).collect(),
        };
        let update = ServerFrame::Map(MapUpdate {
            group: "g".to_owned(),
            detail: MapDetail::Full,
            base: None,
            through: self.through,
            body: body.to_compact(),
        });
        let taken = self.core.handle_frame(NOW, ServerId(1), update);
        taken.map_err(|error| error.to_string())?;
        let outputs = std::iter::from_fn(|| self.core.poll_output());
        Ok(Vec::from_iter(outputs.filter_map(end_of_replica)).join(", "))
    }

    fn end(&self, partition: u32) {
        self.table.write().end_retired(PartitionId(partition));
    }

    fn owns(&self, partition: u32) -> bool {
        self.table
            .read()
            .owned(PartitionId(partition), NOW)
            .is_some()
    }
}

fn end_of_replica(output: Output) -> Option<String> {
    let Output::Owner(_, event) = output else {
        return None;
    };
    match event {
        OwnerEvent::Dropped { partition, .. } => Some(format!("{partition} dropped")),
        OwnerEvent::Merged {
            partition, whole, ..
        } => Some(format!("{partition} in {}", whole.0)),
        OwnerEvent::Split {
            partition, parts, ..
        } => {
            let parts = Vec::from_iter(parts.iter().map(|(part, _)| part.0));
            Some(format!("{partition} to {parts:?}"))
        }
        _ => None,
    }
}

fn record(duty: Duty, (id, first, last): Range) -> (PartitionId, PartitionRecord) {
    let (member, incarnation, token) = (ME, INCARNATION, Zxid(id.into()));
    let assignment = Assignment {
        owner: (duty != Duty::Follow).then_some(Owner {
            member,
            incarnation,
            token,
        }),
        replicas: vec![Replica::new(member, incarnation, ReplicaState::Ready)],
        movement: (duty == Duty::Release).then(|| Move {
            id: token,
            phase: MovePhase::Revoking,
            target: vec![MemberIndex(1)],
            reason: MoveReason::Balance,
            deadline: LogTime(0),
        }),
        ..Assignment::default()
    };
    let record = PartitionRecord {
        key: PartitionKey::Range { first, last },
        spec: PartitionSpec::default(),
        assignment,
        created: token,
        changed: token,
    };
    (PartitionId(id), record)
}

fn same<T: Copy + PartialEq + Debug>(what: &str, found: T, expected: T) -> Result<(), String> {
    match found == expected {
        true => Ok(()),
        false => Err(format!("{what}: {found:?} in place of {expected:?}")),
    }
}

/// One update can contain several splits, merges and moves.
pub(super) fn only_hashes_that_leave_a_member_are_freed() -> Result<(), String> {
    let updates: [(&[Range], &str); 6] = [
        (WHOLE, "1 in 3, 2 in 3"),
        (
            &[(3, 0, 0), (4, 1, 8), (5, 9, 9), HALVES[1]],
            "1 to [3, 4, 5]",
        ),
        (&[(5, 0, 9), HALVES[1]], "1 in 5"),
        (&[(4, 0, 10), (5, 11, u64::MAX)], "1 in 4, 2 to [4, 5]"),
        (&[(5, 9, u64::MAX)], "1 to [5], 2 in 5"),
        (&[(5, 10, u64::MAX)], "1 dropped, 2 in 5"),
    ];
    for (ranges, expected) in updates {
        for duty in [Duty::Own, Duty::Follow] {
            let ends = Member::with_halves(duty)?.receive(duty, ranges)?;
            same("the ends of the replicas", ends.as_str(), expected)?;
        }
    }
    Ok(())
}

pub(super) fn a_release_waits_for_each_former_range() -> Result<(), String> {
    let mut member = Member::with_halves(Duty::Own)?;
    member.receive(Duty::Own, WHOLE)?;
    same("the whole is owned at once", member.owns(3), true)?;
    member.receive(Duty::Release, WHOLE)?;
    member.table.write().release(PartitionId(3), Zxid(3), 1);
    for (former, expected) in [(2, 0), (1, 1)] {
        member.end(former);
        let reports = member.table.write().take_reports(NOW, 9);
        same("the number of releases", reports.len(), expected)?;
    }
    Ok(())
}

/// All or some hashes of the first half leave the member, and return in another range.
pub(super) fn keys_are_served_after_their_drop() -> Result<(), String> {
    for between in [vec![], vec![(4, 0, 4)]] {
        let mut member = Member::with_halves(Duty::Own)?;
        member.receive(Duty::Own, &between)?;
        member.receive(Duty::Own, &[(5, 5, 9)])?;
        same(
            "the keys are owned during their drop",
            member.owns(5),
            false,
        )?;
        while member.core.poll_output().is_some() {}
        member.end(1);
        member.core.handle_timeout(NOW);
        let mut outputs = std::iter::from_fn(|| member.core.poll_output());
        let is_assigned = outputs.any(|it| matches!(it, Output::Owner(_, OwnerEvent::Assign(_))));
        same("the keys are assigned after their drop", is_assigned, true)?;
    }
    Ok(())
}

pub(super) fn a_decline_of_one_range_holds_for_the_whole() -> Result<(), String> {
    for kind in [
        DeclineKind::Failed,
        DeclineKind::GiveBack,
        DeclineKind::Unready,
    ] {
        for half in [1, 2] {
            let mut member = Member::with_halves(Duty::Follow)?;
            member.table.write().decline(PartitionId(half), kind);
            member.receive(Duty::Follow, WHOLE)?;
            member.end(1);
            member.end(2);
            let declines = member.table.write().take_declines(NOW);
            let sent = declines.first().map(|it| (it.partition.0, it.kind));
            same("the decline", sent, Some((3, kind)))?;
        }
    }
    Ok(())
}

#[test]
fn owners_of_partitions_follow_successions() -> Result<(), String> {
    only_hashes_that_leave_a_member_are_freed()?;
    a_release_waits_for_each_former_range()?;
    keys_are_served_after_their_drop()?;
    a_decline_of_one_range_holds_for_the_whole()
}
