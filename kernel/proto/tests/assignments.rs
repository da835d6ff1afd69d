//! The encoding of the states and the ages of replicas, and their forms for earlier feature levels and protocols.

use std::collections::BTreeSet;

use folkmoot_proto::client::{ClientFrame, KernelOperation, Operation, ServerFrame};
use folkmoot_proto::codec::Compact;
use folkmoot_proto::frame::{self, Frame};
use folkmoot_proto::group_call::{AcceptLoss, SetOnLoss};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::partition::ReplicaState::{Behind, Empty, Kept, Ready};
use folkmoot_proto::partition::{
    Assignment, FullBody, MapConfig, MapData, MapDetail, MapRecord, MapUpdate, MemberIndex, Move,
    MovePhase, MoveReason, OnLoss, Owner, PartitionId, PartitionKey, PartitionRecord,
    PartitionSpec, Replica, ReplicaState, Vacancy,
};
use folkmoot_proto::{LogTime, Zxid};

use crate::released::{carried, forwarded, request};

const VACANCY: Vacancy = Vacancy {
    since: LogTime(20),
    restart_delay_ms: Some(21),
    accepted: Some(LogTime(22)),
    chosen: None,
};

/// Returns a partition that moves from member 0 to member 1.
fn moving(states: [ReplicaState; 3]) -> Assignment {
    let (incarnation, replicas) = (Zxid(5), (0..).map(MemberIndex).zip(states));
    Assignment {
        owner: Some(Owner {
            member: MemberIndex(0),
            incarnation,
            token: Zxid(6),
        }),
        replicas: Vec::from_iter(
            replicas.map(|(member, state)| Replica::new(member, incarnation, state)),
        ),
        movement: Some(Move {
            id: Zxid(7),
            phase: MovePhase::Preparing,
            target: vec![MemberIndex(1)],
            reason: MoveReason::Balance,
            deadline: LogTime(9),
        }),
        since: LogTime(8),
        why: MoveReason::Request,
        vacancy: None,
    }
}

fn movement(assignment: &mut Assignment) -> &mut Move {
    assignment.movement.as_mut().unwrap()
}

/// Returns all states of three replicas, with each combination of the facts that the encoding reads.
fn assignments() -> Vec<Assignment> {
    let states = [Empty, Behind, Kept, Ready];
    let mut all =
        Vec::from_iter((0..64).map(|n| moving([n % 4, n / 4 % 4, n / 16].map(|at| states[at]))));
    let mut vary = |changes: &[fn(&mut Assignment)]| {
        let bases = all.clone();
        for change in changes {
            let mut changed = bases.clone();
            changed.iter_mut().for_each(change);
            all.extend(changed);
        }
    };
    vary(&[
        |it| it.movement = None,
        |it| movement(it).phase = MovePhase::Revoking,
        |it| movement(it).reason = MoveReason::Rejoin,
        |it| movement(it).reason = MoveReason::Recovery,
        |it| movement(it).id = Zxid(4),
    ]);
    vary(&[|it| it.owner = None]);
    vary(&[|it| it.vacancy = Some(Box::new(VACANCY))]);
    vary(&[
        |it| it.replicas[2].behind_since = LogTime(3),
        |it| {
            let chosen = Some(MemberIndex(1));
            it.vacancy = Some(Box::new(Vacancy { chosen, ..VACANCY }));
        },
    ]);
    all
}

/// Encodes an assignment as 0.1.1 does.
fn released_bytes(assignment: &Assignment) -> Vec<u8> {
    let mut out = assignment.owner.to_compact();
    (assignment.replicas.len() as u64).encode(&mut out);
    for replica in &assignment.replicas {
        replica.member.encode(&mut out);
        replica.incarnation.encode(&mut out);
        replica.is_ready().encode(&mut out);
    }
    assignment.movement.encode(&mut out);
    assignment.since.encode(&mut out);
    assignment.why.encode(&mut out);
    out
}

fn migrated(assignment: &Assignment) -> Assignment {
    Assignment::from_compact(&released_bytes(assignment)).unwrap()
}

#[test]
fn an_assignment_survives_a_round_trip_in_each_state() {
    for assignment in assignments() {
        assert_eq!(
            Assignment::from_compact(&assignment.to_compact()),
            Ok(assignment)
        );
    }
}

#[test]
fn an_assignment_has_one_encoding() {
    let mut refusals = BTreeSet::new();
    for bytes in assignments().iter().map(Compact::to_compact) {
        for (at, byte) in (0..bytes.len()).flat_map(|at| (0..5).map(move |byte| (at, byte))) {
            let mut changed = bytes.clone();
            changed[at] = byte;
            match Assignment::from_compact(&changed) {
                Ok(decoded) => assert_eq!(decoded.to_compact(), changed),
                Err(error) => _ = refusals.insert(error.to_string()),
            }
        }
    }
    assert!(refusals.iter().any(|it| it.contains("states of replicas")));
    assert!(refusals.iter().any(|it| it.contains("ages of replicas")));
}

/// Servers of both releases hash these bytes.
#[test]
fn a_released_assignment_keeps_its_bytes() {
    for mut assignment in assignments() {
        let decoded = migrated(&assignment);
        assert_eq!(decoded.to_compact(), released_bytes(&assignment));
        assignment.forget_states();
        assert_eq!(assignment, decoded);
    }
}

#[test]
fn the_states_that_a_released_assignment_implies_never_change() {
    let states = |change: fn(&mut Assignment)| {
        let mut assignment = moving([Empty; 3]);
        change(&mut assignment);
        Vec::from_iter(migrated(&assignment).replicas.iter().map(|it| it.state))
    };
    assert_eq!(states(|_| {}), [Kept, Empty, Behind]);
    assert_eq!(states(|it| it.owner = None), [Behind, Empty, Behind]);
    assert_eq!(
        states(|it| movement(it).reason = MoveReason::Recovery),
        [Kept, Empty, Empty]
    );
    let returned = [Kept, Behind, Behind];
    assert_eq!(states(|it| it.movement = None), returned);
    assert_eq!(states(|it| movement(it).id = Zxid(4)), returned);
    assert_eq!(
        states(|it| movement(it).reason = MoveReason::Rejoin),
        returned
    );
    assert_eq!(
        states(|it| movement(it).phase = MovePhase::Revoking),
        returned
    );
}

#[test]
fn the_bytes_of_states_and_of_a_vacancy_never_change() {
    let mut assignment = moving([Kept, Behind, Empty]);
    assignment.vacancy = Some(Box::new(VACANCY));
    let mut expected = released_bytes(&assignment);
    let why = expected.pop().unwrap();
    expected.extend([0, 3, 2, 1, 1, 20, 1, 21, 1, 22, why]);
    assert_eq!(assignment.to_compact(), expected);
}

#[test]
fn the_bytes_of_ages_and_of_a_choice_never_change() {
    let mut assignment = moving([Kept, Behind, Empty]);
    let chosen = Some(MemberIndex(1));
    assignment.vacancy = Some(Box::new(Vacancy { chosen, ..VACANCY }));
    assignment.replicas[1].behind_since = LogTime(19);
    let mut expected = released_bytes(&assignment);
    let why = expected.pop().unwrap();
    expected.extend([127, 0, 19, 0, 1, 1]);
    expected.extend([0, 3, 2, 1, 1, 20, 1, 21, 1, 22, why]);
    assert_eq!(assignment.to_compact(), expected);
}

#[test]
fn only_settings_for_data_change_the_bytes_of_a_map() {
    let plain = MapRecord {
        group: "g".to_owned(),
        config: MapConfig::default(),
        data: MapData::default(),
        layout: Zxid(1),
        members: Vec::new(),
        next_partition: PartitionId(2),
        partitions: 2,
        frozen: false,
        breaker: None,
        approved: true,
        changed: Zxid(9),
    };
    let mut store = plain.clone();
    (store.data.holds_data, store.data.min_replicas) = (Some(true), Some(3));
    let released = plain.to_compact();
    let start = released.strip_suffix(&[1, 9]).unwrap();
    assert_eq!(store.to_compact(), [start, &[3, 1, 1, 1, 3, 9]].concat());
    assert_eq!(
        MapRecord::from_compact(&store.to_compact()),
        Ok(store.clone())
    );
    for invalid in [[3, 0, 0, 9].as_slice(), &[4, 9]] {
        assert!(MapRecord::from_compact(&[start, invalid].concat()).is_err());
    }

    let update = |map: &MapRecord| {
        let full = FullBody {
            map: Some(map.clone()),
            ..FullBody::default()
        };
        ServerFrame::Map(MapUpdate {
            group: "g".to_owned(),
            detail: MapDetail::Full,
            base: None,
            through: Zxid(9),
            body: full.to_compact(),
        })
    };
    for version in Version::ALL {
        let expected = if version < Version::V6 {
            &plain
        } else {
            &store
        };
        assert_eq!(carried(&update(&store), version), update(expected));
    }
}

#[test]
fn a_released_client_gets_maps_without_states_or_ages() {
    let update = |assignments: Vec<Assignment>, base, removed: &Option<Vec<PartitionId>>| {
        let records = assignments.into_iter().map(|assignment| PartitionRecord {
            key: PartitionKey::Name("a".to_owned()),
            spec: PartitionSpec::default(),
            assignment,
            created: Zxid(1),
            changed: Zxid(2),
        });
        let full = FullBody {
            partitions: (0..).map(PartitionId).zip(records).collect(),
            ..FullBody::default()
        };
        let mut body = full.to_compact();
        body.extend(removed.iter().flat_map(Compact::to_compact));
        ServerFrame::Map(MapUpdate {
            group: "g".to_owned(),
            detail: MapDetail::Full,
            base,
            through: Zxid(9),
            body,
        })
    };
    let since = Some(Zxid(3));
    for (base, removed) in [
        (None, None),
        (since, None),
        (since, Some(Vec::new())),
        (since, Some(vec![PartitionId(9000)])),
    ] {
        let present = update(assignments(), base, &removed);
        let former = update(assignments().iter().map(migrated).collect(), base, &removed);
        let mut ageless = assignments();
        ageless.iter_mut().for_each(Assignment::forget_ages);
        let ageless = update(ageless, base, &removed);
        assert!(present != ageless && ageless != former);
        for version in Version::ALL {
            let expected = if version < Version::V5 {
                &former
            } else if version == Version::V5 {
                &ageless
            } else {
                &present
            };
            assert!(carried(&present, version) == *expected, "version {version}");
        }
    }
}

/// Returns the operations of protocol 5, with the names and the arguments of their calls.
fn operations_on_losses() -> [(KernelOperation, [&'static str; 2]); 2] {
    let set = SetOnLoss {
        group: "g".to_owned(),
        on_loss: OnLoss::Wait,
    };
    let accept = AcceptLoss {
        group: "g".to_owned(),
        partitions: vec![PartitionId(3)],
        seen: Zxid(9),
    };
    [
        (
            KernelOperation::SetOnLoss(set),
            ["set-on-loss", r#"{"group":"g","on_loss":"wait"}"#],
        ),
        (
            KernelOperation::AcceptLoss(accept),
            ["accept-loss", r#"{"group":"g","partitions":[3],"seen":9}"#],
        ),
    ]
}

/// A server closes the connection at a variant that it lacks, but only refuses an unknown call.
#[test]
fn an_operation_on_losses_is_a_call_in_protocol_4() {
    for (operation, [name, arguments]) in operations_on_losses() {
        let typed = request(operation.into());
        let call = request(Operation::Invoke {
            mount: "/folkmoot".to_owned(),
            operation: name.to_owned(),
            payload: arguments.into(),
        });
        let (sent, message) = (
            ClientFrame::Request(typed.clone()),
            forwarded(typed.clone()),
        );
        for (version, expected) in [(Version::V4, call), (Version::V5, typed)] {
            let payload = sent.to_payload(version).unwrap();
            assert_eq!(
                frame::from_bytes(&payload),
                Ok(ClientFrame::Request(expected.clone()))
            );
            let payload = message.to_payload(version).unwrap();
            assert_eq!(frame::from_bytes(&payload), Ok(forwarded(expected)));
        }
        for version in Version::ALL {
            assert_eq!(carried(&sent, version), sent);
            assert_eq!(carried(&message, version), message);
        }
    }
}
