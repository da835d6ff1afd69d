//! The start of a member: its first lease, its replicas, and the facts for their preparation.

use super::*;

const FORMER: Zxid = Zxid(3);

impl Owning {
    fn heartbeats(&mut self) -> usize {
        let outputs = self.script.outputs().into_iter();
        outputs
            .filter(|it| matches!(it, Output::Heartbeat { .. }))
            .count()
    }
}

fn with_replica(member: MemberIndex, incarnation: Zxid, state: ReplicaState) -> PartitionRecord {
    let replica = Replica::new(member, incarnation, state);
    record(
        None,
        vec![replica],
        Some(movement(30, MovePhase::Preparing)),
    )
}

fn key() -> PartitionKey {
    PartitionKey::Name("p".to_owned())
}

#[test]
fn the_first_map_causes_a_heartbeat_so_that_a_promotion_needs_none() {
    let mut owning = Owning::unknown();
    assert_eq!(owning.heartbeats(), 0);
    owning.everything(20, &[]);
    assert_eq!(owning.heartbeats(), 1);
    owning.acknowledge(0, 20);
    owning.change(20, 25, &[(P, mine(25))]);
    assert!(owning.owns());
    assert_eq!(owning.heartbeats(), 0);
}

#[test]
fn a_promotion_without_a_lease_causes_a_heartbeat() {
    for has_expired in [false, true] {
        let mut owning = Owning::begin();
        if has_expired {
            owning.acknowledge(0, 20);
            owning.script.pass(LEASE);
        }
        owning.change(20, 21, &[]);
        assert_eq!(owning.heartbeats(), 0);
        owning.change(21, 25, &[(P, mine(25))]);
        assert_eq!(owning.heartbeats(), 1);
    }
}

#[test]
fn a_heartbeat_that_brings_no_lease_is_repeated_with_growing_pauses() {
    let mut owning = Owning::begin();
    for pause in [10, 20, 40] {
        let now = owning.script.now;
        owning.script.core.handle_heartbeat_ack(now, now, None);
        assert_eq!(owning.heartbeats(), 0);
        assert_eq!(
            owning.script.core.poll_timeout(now),
            Some(now.plus_millis(pause))
        );
        owning.script.pass(pause);
        assert_eq!(owning.heartbeats(), 1);
    }
    owning.script.pass(1000);
    assert_eq!(owning.heartbeats(), 0, "the last one has no answer yet");
}

#[test]
fn replicas_are_not_listed_from_a_map_without_this_incarnation() {
    let with = |incarnation| {
        vec![RoutedMember {
            incarnation,
            ..members().remove(0)
        }]
    };
    for members in [
        Vec::new(),
        with(None),
        with(Some(FORMER)),
        with(Some(Zxid(12))),
    ] {
        let mut owning = Owning::unknown();
        owning.script.receive(update(None, 20, &body(members, &[])));
        assert_eq!(owning.events(), [OwnerEvent::Began]);
    }
}

#[test]
fn replicas_are_listed_once_and_from_all_parts_of_an_update() {
    let kept = |id| {
        [(
            PartitionId(id),
            with_replica(MY_NUMBER, FORMER, ReplicaState::Ready),
        )]
    };
    let listed =
        |ids: &[u32]| OwnerEvent::Started(ids.iter().map(|id| (PartitionId(*id), key())).collect());
    let mut whole = Owning::unknown();
    whole
        .script
        .receive(update(None, 0, &body(members(), &kept(1))));
    assert_eq!(whole.events(), []);
    whole.change(0, 20, &kept(2));
    assert_eq!(whole.events(), [OwnerEvent::Began, listed(&[1, 2])]);

    let mut older = Owning::unknown();
    older
        .script
        .receive(update(None, 8, &body(Vec::new(), &kept(1))));
    older
        .script
        .receive(update(Some(8), 8, &body(members(), &kept(2))));
    assert_eq!(older.events(), [OwnerEvent::Began]);
    older.change(8, 20, &kept(3));
    assert_eq!(older.events(), [listed(&[1, 2, 3])]);
    older.everything(21, &[kept(1), kept(2), kept(3)].concat());
    assert_eq!(older.events(), []);
}

#[test]
fn a_replica_of_a_former_incarnation_is_listed_and_later_dropped() {
    let mut owning = Owning::unknown();
    let kept = with_replica(MY_NUMBER, FORMER, ReplicaState::Ready);
    let elsewhere = with_replica(OTHER, Zxid(11), ReplicaState::Ready);
    owning.everything(20, &[(P, kept), (PartitionId(9), elsewhere.clone())]);
    assert_eq!(
        owning.events(),
        [OwnerEvent::Began, OwnerEvent::Started(vec![(P, key())])]
    );
    owning.change(20, 21, &[(P, elsewhere)]);
    let (partition, key) = (P, key());
    assert_eq!(owning.events(), [OwnerEvent::Dropped { partition, key }]);
}

#[test]
fn a_preparation_has_a_source_only_while_the_incarnation_of_the_owner_lives() {
    for (state, data) in [
        (ReplicaState::Empty, DataState::Empty),
        (ReplicaState::Behind, DataState::Behind),
        (ReplicaState::Kept, DataState::Current),
    ] {
        let mut owning = Owning::begin();
        let table = owning.table.clone();
        let facts = || {
            table
                .read()
                .preparing(P)
                .map(|it| (it.data, it.source.clone()))
        };
        let mut record = with_replica(MY_NUMBER, ME, state);
        record.assignment.owner = owned_by(OTHER, Zxid(11), 15).assignment.owner;
        owning.change(20, 30, &[(P, record)]);
        let source = Source {
            member: "other".to_owned(),
            address: "other:1".to_owned(),
            token: Zxid(15),
        };
        assert_eq!(facts(), Some((data, Some(source))));
        let mut members = members();
        members[1].incarnation = Some(Zxid(31));
        owning
            .script
            .receive(update(Some(30), 31, &body(members, &[])));
        assert_eq!(facts(), Some((data, None)));
        owning.change(31, 32, &[(P, caught_up(true))]);
        assert_eq!(facts(), None);
    }
}

#[test]
fn the_removal_of_the_map_drops_nothing() {
    let mut owning = Owning::begin();
    owning.change(20, 30, &[(P, caught_up(true))]);
    let (partition, key) = (P, key());
    assert_eq!(owning.events(), [OwnerEvent::Follow { partition, key }]);
    owning
        .script
        .receive(update(None, 31, &FullBody::default()));
    assert_eq!(owning.events(), []);
}
