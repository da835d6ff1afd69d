//! An owner's followers, and a follower that must copy again.

use super::*;

/// Returns a record in which `OTHER` owns the partition, beside this replica of the member.
fn beside_owner(incarnation: Zxid, state: ReplicaState, move_id: Option<u64>) -> PartitionRecord {
    let mut record = owned_by(OTHER, Zxid(11), 15);
    record.assignment.replicas = vec![Replica::new(MY_NUMBER, incarnation, state)];
    record.assignment.movement = move_id.map(|id| movement(id, MovePhase::Preparing));
    record
}

fn queued() -> PartitionRecord {
    beside_owner(Replica::UNASSIGNED, ReplicaState::Behind, None)
}

#[test]
fn a_queued_replica_is_no_inherited_one_if_the_program_has_had_it() {
    for has_followed in [false, true] {
        let mut owning = Owning::begin();
        let first = match has_followed {
            true => beside_owner(ME, ReplicaState::Ready, None),
            false => queued(),
        };
        owning.change(20, 21, &[(P, first)]);
        owning.events();
        owning.change(21, 22, &[(P, queued())]);
        assert_eq!(owning.events(), []);
        owning.change(22, 23, &[(P, owned_by(OTHER, Zxid(11), 15))]);
        assert!(matches!(owning.events()[..], [OwnerEvent::Dropped { .. }]));
        let is_inherited = owning.table.read().has_retired_as_inherited(P);
        assert_eq!(is_inherited, !has_followed);
    }
}

#[test]
fn a_preparation_that_ends_after_its_withdrawal_is_not_reported() {
    let mut owning = Owning::begin();
    let copying = |id| [(P, beside_owner(ME, ReplicaState::Behind, Some(id)))];
    owning.change(20, 30, &copying(30));
    owning.events();
    owning.change(30, 31, &[(P, queued())]);
    assert_eq!(
        owning.events(),
        [OwnerEvent::CancelPrepare { partition: P }]
    );
    owning.table.write().prepared(P, Zxid(30));
    assert_eq!(owning.reports(), []);

    owning.change(31, 32, &copying(32));
    assert!(matches!(owning.events()[..], [OwnerEvent::Prepare { .. }]));
    let ticket = owning.table.read().preparing(P).and_then(Preparing::ticket);
    assert_eq!(ticket.map(|it| it.to_string()).as_deref(), Some("15.32.10"));
    owning.table.write().prepared(P, Zxid(32));
    assert_eq!(owning.reports().len(), 1);
}

#[test]
fn changes_of_followers_are_reported_only_to_a_program_that_has_asked() {
    let mut owning = Owning::with_partition();
    owning.change(25, 26, &[(P, mine(25))]);
    assert_eq!(owning.events(), []);
    owning.table.read().followers(P, owning.script.now);
    owning.change(26, 27, &[(P, mine(25))]);
    assert_eq!(owning.events(), [OwnerEvent::FollowersChanged(vec![P])]);
}
