//! The lists by which members keep, prepare and delete their data.

use folkmoot_proto::partition::{Move, MovePhase, MoveReason, Replica, ReplicaState};

use super::*;
use crate::maps::MapCopy;

/// The earlier incarnation of the member `a`.
const FORMER: Zxid = Zxid(3);
/// The incarnation of the member `b`.
const OTHER: Zxid = Zxid(4);

fn routed(index: u32, id: &str, incarnation: Option<Zxid>) -> RoutedMember {
    RoutedMember {
        member: MemberIndex(index),
        id: id.to_owned(),
        incarnation,
        address: format!("{id}:1"),
        zone: String::new(),
    }
}

/// Returns a partition without a move, with a replica on `a`.
fn record(incarnation: Zxid, state: ReplicaState, owner: (u32, Zxid)) -> PartitionRecord {
    let member = MemberIndex(0);
    PartitionRecord {
        key: PartitionKey::Name("p".to_owned()),
        spec: PartitionSpec::default(),
        assignment: Assignment {
            owner: Some(Owner {
                member: MemberIndex(owner.0),
                incarnation: owner.1,
                token: TOKEN,
            }),
            replicas: vec![Replica::new(member, incarnation, state)],
            ..Assignment::default()
        },
        created: Zxid(1),
        changed: Zxid(1),
    }
}

/// Adds a move in which replicas prepare.
fn moving(mut record: PartitionRecord, id: Zxid) -> PartitionRecord {
    record.assignment.movement = Some(Move {
        id,
        phase: MovePhase::Preparing,
        target: vec![MemberIndex(1)],
        reason: MoveReason::Rejoin,
        deadline: folkmoot_proto::LogTime(0),
    });
    record
}

/// Applies an update, and returns the list of `a`.
fn apply(
    copy: &mut MapCopy,
    (base, through): (Option<u64>, u64),
    members: &[RoutedMember],
    record: Option<PartitionRecord>,
) -> Option<Holding> {
    let has_map = base.is_some() || record.is_some();
    let body = FullBody {
        layout: Zxid(has_map.into()),
        map: None,
        members: members.to_vec(),
        partitions: Vec::from_iter(record.map(|it| (PartitionId(0), it))),
    };
    let update = MapUpdate {
        group: member().group,
        detail: MapDetail::Full,
        base: base.map(Zxid),
        through: Zxid(through),
        body: body.to_compact(),
    };
    copy.follow([member().id].into());
    copy.apply(&mut Default::default(), &update).unwrap();
    holding_at(copy, Zxid::ZERO)
}

/// Returns the preparations, and the number of idle replicas.
fn listed(holding: Option<Holding>) -> (Vec<Preparation>, usize) {
    let Some(Holding::Listed {
        partitions, idle, ..
    }) = holding
    else {
        panic!("{holding:?}");
    };
    let movement = Zxid::ZERO;
    assert!(
        partitions
            .iter()
            .all(|it| it.duty == Duty::Prepare { movement })
    );
    let preparations = partitions.into_iter().map(|it| it.preparation.unwrap());
    (preparations.collect(), idle.len())
}

#[test]
fn no_list_lacks_the_replica_of_a_member_that_restarts() {
    let copy = &mut MapCopy::default();
    let [absent, back] = [None, Some(INCARNATION)].map(|it| [routed(0, "a", it)]);
    let former = record(FORMER, ReplicaState::Ready, (0, FORMER));
    assert_eq!(apply(copy, (None, 7), &absent, Some(former)), None);
    assert_eq!(listed(apply(copy, (Some(7), 8), &back, None)), (vec![], 1));

    let kept = record(INCARNATION, ReplicaState::Kept, (0, FORMER));
    let (data, source) = (DataState::Current, None);
    let holding = apply(copy, (Some(8), 9), &[], Some(kept));
    assert_eq!(listed(holding), (vec![Preparation { data, source }], 0));
    assert_eq!(
        apply(copy, (Some(9), 10), &absent, None),
        Some(Holding::Gone)
    );
}

#[test]
fn a_list_waits_for_all_parts_of_a_map_but_not_for_a_missing_map() {
    let copy = &mut MapCopy::default();
    assert_eq!(listed(apply(copy, (None, 7), &[], None)), (vec![], 0));
    let former = record(FORMER, ReplicaState::Ready, (1, OTHER));
    let members = [routed(0, "a", Some(INCARNATION))];
    assert_eq!(apply(copy, (None, 0), &members, Some(former)), None);
    assert_eq!(listed(apply(copy, (Some(0), 9), &[], None)), (vec![], 1));
}

#[test]
fn an_owner_is_the_source_only_while_its_incarnation_lives() {
    for (state, data) in [
        (ReplicaState::Empty, DataState::Empty),
        (ReplicaState::Behind, DataState::Behind),
    ] {
        let copy = &mut MapCopy::default();
        let expected = |source| (vec![Preparation { data, source }], 0);
        let members = [
            routed(1, "b", Some(OTHER)),
            routed(0, "a", Some(INCARNATION)),
        ];
        let source = Source {
            member: "b".to_owned(),
            address: "b:1".to_owned(),
            token: TOKEN,
        };
        let record = record(INCARNATION, state, (1, OTHER));
        let holding = apply(copy, (None, 10), &members, Some(record));
        assert_eq!(listed(holding), expected(Some(source)));
        let holding = apply(
            copy,
            (Some(10), 11),
            &[routed(1, "b", Some(Zxid(11)))],
            None,
        );
        assert_eq!(listed(holding), expected(None));
    }
}

#[test]
fn a_member_that_a_later_map_lacks_gets_no_empty_list() {
    let record = record(OTHER, ReplicaState::Ready, (0, OTHER));
    let members = [routed(0, "b", Some(OTHER))];
    let holding = apply(&mut MapCopy::default(), (None, 20), &members, Some(record));
    assert_eq!(holding, Some(Holding::Gone));
}

#[test]
fn r88_a_queued_replica_stays_in_its_list_and_prepares_only_in_its_turn() {
    let copy = &mut MapCopy::default();
    let members = [
        routed(1, "b", Some(OTHER)),
        routed(0, "a", Some(INCARNATION)),
    ];
    let behind = |incarnation, id| {
        let outdated = record(incarnation, ReplicaState::Behind, (1, OTHER));
        Some(moving(outdated, Zxid(id)))
    };
    let holding = apply(copy, (None, 10), &members, behind(FORMER, 10));
    assert_eq!(listed(holding), (vec![], 1));

    let (data, source) = (DataState::Behind, None);
    let holding = apply(copy, (Some(10), 11), &[], behind(Replica::UNASSIGNED, 10));
    assert_eq!(listed(holding), (vec![Preparation { data, source }], 0));

    let holding = apply(copy, (Some(11), 12), &[], behind(INCARNATION, 12));
    let Some(Holding::Listed { partitions, .. }) = holding else {
        panic!("{holding:?}");
    };
    assert_eq!(partitions[0].duty, Duty::Prepare { movement: Zxid(12) });
    assert!(partitions[0].preparation.as_ref().unwrap().source.is_some());
}

/// Returns a copy in which `a` owns a partition with a follower on `b`.
fn owning(with_followers: bool) -> (MapCopy, PartitionRecord) {
    let mut copy = MapCopy::default();
    copy.choose_followers(&[("a", with_followers)].into());
    let mut owned = record(INCARNATION, ReplicaState::Ready, (0, INCARNATION));
    let follower = Replica::new(MemberIndex(1), OTHER, ReplicaState::Ready);
    owned.assignment.replicas.push(follower);
    let members = [
        routed(0, "a", Some(INCARNATION)),
        routed(1, "b", Some(OTHER)),
    ];
    apply(&mut copy, (None, 10), &members, Some(owned.clone()));
    (copy, owned)
}

#[test]
fn r89_only_an_owner_that_asks_gets_each_change_of_its_followers() {
    const NEXT: Zxid = Zxid(11);
    for with_followers in [false, true] {
        let (mut copy, owned) = owning(with_followers);
        let all = copy.difference("a", INCARNATION, None);
        assert_eq!(all.followers.len(), usize::from(with_followers));

        let mut through = 10;
        let mut expect = |members: &[RoutedMember], record, expected: Option<&[_]>| {
            let before = copy.listed("a");
            apply(&mut copy, (Some(through), through + 1), members, record);
            through += 1;
            let difference = copy.difference("a", INCARNATION, before);
            let followers = difference.followers.values().flatten();
            let followers = Vec::from_iter(followers.map(|it| (it.incarnation, it.preparation)));
            let found = (!difference.changed.is_empty()).then_some(&*followers);
            assert_eq!(found, expected.filter(|_| with_followers), "at {through}");
            assert!(!difference.is_complete);
        };
        let with = |incarnation, state| {
            let mut changed = owned.clone();
            changed.assignment.replicas[1] = Replica::new(MemberIndex(1), incarnation, state);
            Some(moving(changed, Zxid(12)))
        };
        let (behind, ready) = (ReplicaState::Behind, ReplicaState::Ready);
        expect(&[routed(2, "c", Some(Zxid(5)))], None, None);
        expect(&[routed(1, "b", Some(NEXT))], None, Some(&[]));
        expect(&[], with(NEXT, behind), Some(&[(NEXT, Some(Zxid(12)))]));
        expect(&[], with(NEXT, ready), Some(&[(NEXT, None)]));
        expect(&[], with(Replica::UNASSIGNED, behind), Some(&[]));
    }
}

#[test]
fn r89_a_member_that_begins_to_ask_for_its_followers_gets_the_whole_list() {
    let (mut copy, _) = owning(false);
    let before = copy.listed("a");
    copy.choose_followers(&[("a", false)].into());
    assert!(!copy.follow([member().id].into()));
    copy.choose_followers(&[("a", true)].into());
    assert!(copy.follow([member().id].into()));

    let difference = owning(true).0.difference("a", INCARNATION, before);
    assert!(difference.is_complete && difference.followers.len() == 1);
}
