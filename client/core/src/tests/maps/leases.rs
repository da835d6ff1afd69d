//! The leases of partitions, and the end of ownership.

use super::*;

#[test]
fn a_partition_is_owned_until_the_lease_expires() {
    let owning = Owning::with_partition();
    assert!(owning.owns());
    assert!(owning.owns_at(at(LEASE - 1)));
    assert!(!owning.owns_at(at(LEASE)));
    assert_eq!(
        owning
            .table
            .read()
            .owned_key(b"p", at(0))
            .map(|of| of.token),
        Some(Zxid(25))
    );
}

#[test]
fn nothing_is_owned_before_an_acknowledgement_has_a_position() {
    let mut owning = Owning::begin();
    owning.change(20, 25, &[(P, mine(25))]);
    let now = owning.script.now;
    owning.script.core.handle_heartbeat_ack(now, at(0), None);
    assert_eq!(owning.events(), []);
    assert!(!owning.owns());
    owning.acknowledge(0, 25);
    assert_eq!(owning.events(), [gain(25)]);
    assert!(owning.owns());
}

/// Rule R35: an acknowledgement without a position extends nothing.
#[test]
fn an_acknowledgement_without_a_position_does_not_extend_a_partitions_lease() {
    let mut owning = Owning::with_partition();
    owning.script.pass(5000);
    let now = owning.script.now;
    owning.script.core.handle_heartbeat_ack(now, at(5000), None);
    owning.script.pass(LEASE - 5000);
    assert!(!owning.owns());
    assert_eq!(owning.events(), [lost(25)]);
}

/// Rule R35: the acknowledgement travels on another stream than the map, and can arrive first.
#[test]
fn an_acknowledgement_counts_once_the_map_is_applied_up_to_its_position() {
    let mut owning = Owning::with_partition();
    owning.script.pass(5000);
    owning.acknowledge(5000, 40);
    assert!(!owning.owns_at(at(LEASE)), "40 was not applied");
    owning.change(25, 39, &[]);
    assert!(!owning.owns_at(at(LEASE)), "39 was applied, 40 was not");
    owning.change(39, 40, &[]);
    assert!(owning.owns_at(at(LEASE)));
    assert!(owning.owns_at(at(5000 + LEASE - 1)));
    assert!(!owning.owns_at(at(5000 + LEASE)));
}

/// Rule R35: the revoke is stuck on a blocked stream, while heartbeats still pass.
#[test]
fn a_revoke_that_does_not_arrive_still_ends_the_lease() {
    let mut owning = Owning::with_partition();
    for second in 1..=9 {
        owning.script.pass(1000);
        owning.acknowledge(second * 1000, 30);
    }
    assert!(owning.owns());
    owning.script.pass(LEASE - 9000);
    assert!(!owning.owns());
    assert_eq!(owning.events(), [lost(25)]);
    // The revoke arrives. The lost partition is released, and the kept acknowledgements extend
    // nothing.
    owning.change(25, 30, &[(P, revoked(25, 30))]);
    assert!(!owning.owns());
    let release = OwnerEvent::Release {
        partition: P,
        token: Zxid(25),
        gains: 1,
    };
    assert_eq!(owning.events(), [release]);
}

/// Rule R35: only the leases of the other partitions are extended.
#[test]
fn a_lease_is_not_extended_after_the_revoke() {
    let mut owning = Owning::with_partition();
    let rest = PartitionId(9);
    let mut other = mine(26);
    other.key = PartitionKey::Name("rest".to_owned());
    owning.change(25, 26, &[(rest, other)]);
    owning.script.pass(5000);
    owning.acknowledge(5000, 30);
    owning.change(26, 30, &[(P, revoked(25, 30))]);
    let events = owning.events();
    assert!(events.contains(&revoke(25)), "{events:?}");
    assert!(owning.owns(), "until it is released");
    owning.script.pass(1000);
    owning.acknowledge(6000, 30);
    owning.script.pass(LEASE - 6000);
    assert!(!owning.owns());
    let now = owning.script.now;
    assert!(owning.table.read().owned(rest, now).is_some());
    assert_eq!(owning.events(), [lost(25)]);
}

#[test]
fn a_released_partition_is_reported_until_the_map_reflects_it() {
    let mut owning = Owning::with_partition();
    owning.change(25, 30, &[(P, revoked(25, 30))]);
    assert_eq!(owning.events(), [revoke(25)]);
    assert_eq!(owning.reports(), []);
    owning.table.write().release(P, Zxid(25), 1);
    assert!(!owning.owns());
    let released = PartitionReport::Released {
        partition: P,
        movement: Zxid(30),
        token: Zxid(25),
    };
    assert_eq!(owning.reports(), [released]);
    assert_eq!(owning.reports(), [], "it was just sent");
    owning.script.pass(1000);
    assert_eq!(owning.reports(), [released]);
    owning.script.pass(1000);
    owning.change(30, 31, &[(P, owned_by(OTHER, Zxid(11), 31))]);
    assert_eq!(owning.reports(), []);
    assert_eq!(owning.events(), [], "it was released, not lost");
}

#[test]
fn a_partition_is_released_only_after_a_revoke() {
    let mut owning = Owning::with_partition();
    owning.table.write().release(P, Zxid(25), 1);
    assert_eq!(owning.reports(), []);
    assert!(owning.owns());
}

/// Rule R36: a report names its move.
#[test]
fn a_replica_is_prepared_again_for_each_move() {
    let mut owning = Owning::begin();
    owning.change(20, 30, &[(P, caught_up(false))]);
    let prepare = |movement| OwnerEvent::Prepare {
        partition: P,
        key: PartitionKey::Name("p".to_owned()),
        movement: Zxid(movement),
    };
    assert_eq!(owning.events(), [prepare(30)]);
    owning.table.write().prepared(P, Zxid(30));
    let ready = PartitionReport::Ready {
        partition: P,
        movement: Zxid(30),
    };
    assert_eq!(owning.reports(), [ready]);
    // That move was cancelled, and another one has begun.
    let mut another = caught_up(false);
    another.assignment.movement = Some(movement(32, MovePhase::Preparing));
    owning.change(30, 32, &[(P, another)]);
    let cancel = OwnerEvent::CancelPrepare { partition: P };
    assert_eq!(owning.events(), [cancel.clone(), prepare(32)]);
    owning.script.pass(1000);
    assert_eq!(
        owning.reports(),
        [],
        "a report on the cancelled move was sent"
    );
    owning.change(32, 33, &[(P, caught_up(true))]);
    let (partition, key) = (P, PartitionKey::Name("p".to_owned()));
    let follow = OwnerEvent::Follow { partition, key };
    assert_eq!(owning.events(), [cancel, follow]);
}

/// Otherwise, the preparation would never end.
#[test]
fn leaving_the_group_cancels_preparations() {
    let mut owning = Owning::begin();
    owning.change(20, 30, &[(P, caught_up(false))]);
    assert_eq!(owning.events().len(), 1);
    owning.script.core.submit(leave("me"), Vec::new());
    let over = OwnerEvent::Ended(HolderEnd::Left);
    let cancel = OwnerEvent::CancelPrepare { partition: P };
    assert_eq!(owning.events(), [cancel, over]);
}

/// Rule R34: a promotion counts only for its own incarnation.
#[test]
fn the_partitions_of_another_incarnation_are_not_owned() {
    let mut owning = Owning::begin();
    owning.acknowledge(0, 20);
    owning.change(20, 25, &[(P, owned_by(MY_NUMBER, Zxid(9), 25))]);
    assert_eq!(owning.events(), []);
    assert!(!owning.owns());
    owning.change(25, 26, &[(P, mine(26))]);
    assert_eq!(owning.events(), [gain(26)]);
    // The member has joined again, with another session.
    let mut members = members();
    members[0].incarnation = Some(Zxid(27));
    let body = body(members, &[]);
    owning.script.receive(update(Some(26), 27, &body));
    assert_eq!(owning.events(), [lost(26)]);
    assert!(!owning.owns());
}

#[test]
fn another_token_is_another_grant() {
    let mut owning = Owning::with_partition();
    owning.change(25, 31, &[(P, mine(31))]);
    assert_eq!(owning.events(), [lost(25), gain(31)]);
    owning.change(31, 40, &[(P, owned_by(OTHER, Zxid(11), 40))]);
    assert_eq!(owning.events(), [lost(31)]);
    assert!(!owning.owns());
}

/// Rule R39: the parent's token becomes invalid, and the same member gets both halves.
#[test]
fn a_split_replaces_the_parent_by_its_halves() {
    let mut owning = Owning::with_partition();
    let range = |first, last, token| {
        let mut record = mine(token);
        record.key = PartitionKey::Range { first, last };
        record
    };
    let parts = [
        (PartitionId(7), range(0, u64::MAX / 2, 50)),
        (PartitionId(8), range(u64::MAX / 2 + 1, u64::MAX, 50)),
    ];
    let mut body = body(members(), &parts);
    body.layout = Zxid(50);
    owning.script.receive(update(None, 50, &body));
    let events = owning.events();
    assert_eq!(events.first(), Some(&lost(25)));
    assert_eq!(events.len(), 3, "{events:?}");
    let table = owning.table.read();
    assert_eq!(table.layout, Zxid(50));
    assert!(table.owned_key(b"any", owning.script.now).is_some());
    assert_eq!(
        table.owned_key(b"p", at(0)).map(|of| of.token),
        Some(Zxid(50))
    );
}

#[test]
fn an_expired_lease_that_is_extended_is_a_gain() {
    let mut owning = Owning::with_partition();
    owning.script.pass(LEASE);
    assert_eq!(owning.events(), [lost(25)]);
    assert!(!owning.owns());
    let now = owning.script.now.0 / 1000;
    owning.acknowledge(now, 25);
    assert_eq!(owning.events(), [gain(25)]);
    assert!(owning.owns());
}

/// The owner has stopped after the loss, but may not have handled the second gain yet.
#[test]
fn a_second_gain_is_released_only_after_its_own_revoke() {
    let mut owning = Owning::with_partition();
    owning.script.pass(LEASE);
    assert_eq!(owning.events(), [lost(25)]);
    owning.acknowledge(LEASE, 25);
    owning.change(25, 30, &[(P, revoked(25, 30))]);
    let revoke = OwnerEvent::Revoke {
        partition: P,
        token: Zxid(25),
        gains: 2,
    };
    assert_eq!(owning.events(), [gain(25), revoke]);
    owning.table.write().release(P, Zxid(25), 1);
    assert_eq!(owning.reports(), []);
    assert!(owning.owns());
    owning.table.write().release(P, Zxid(25), 2);
    assert_eq!(owning.reports().len(), 1);
    assert!(!owning.owns());
}

#[test]
fn the_end_of_the_session_ends_ownership() {
    let mut owning = Owning::with_partition();
    owning
        .script
        .receive(ServerFrame::SessionEnded { expired: true });
    let over = OwnerEvent::Ended(HolderEnd::Session { expired: true });
    assert_eq!(owning.events(), [lost(25), over]);
    assert!(!owning.owns());
}

impl Owning {
    /// Tracks the member once more, as this incarnation.
    fn hold(&mut self, incarnation: Zxid) {
        let (group, member) = ("g".to_owned(), "me".to_owned());
        let holder = OwnershipTracker::new(group, member, incarnation, self.table.clone());
        self.script.core.hold(self.script.now, HOLDER, holder);
    }
}

/// The next owner does not wait for this member's lease.
#[test]
fn ownership_ends_before_the_request_to_leave_is_sent() {
    let mut owning = Owning::with_partition();
    let id = owning.script.core.submit(leave("other"), Vec::new());
    assert!(owning.owns(), "another member leaves");
    owning.script.core.submit(leave("me"), Vec::new());
    assert!(!owning.owns());
    let over = OwnerEvent::Ended(HolderEnd::Left);
    assert_eq!(owning.events(), [lost(25), over]);
    assert_eq!(owning.script.sent_ids(), [id.0, id.0 + 1]);
    // The new map has not arrived yet, and heartbeats are still acknowledged.
    owning.acknowledge(0, 25);
    assert!(!owning.owns());
}

#[test]
fn ownership_ends_before_the_request_to_close_the_session_is_sent() {
    let mut owning = Owning::with_partition();
    let id = owning
        .script
        .core
        .submit(Operation::CloseSession, Vec::new());
    assert!(!owning.owns());
    let over = OwnerEvent::Ended(HolderEnd::Session { expired: false });
    assert_eq!(owning.events(), [lost(25), over.clone()]);
    assert_eq!(owning.script.sent_ids(), [id.0]);
    owning.hold(ME);
    owning.acknowledge(0, 25);
    assert_eq!(owning.events(), [over]);
    assert!(!owning.owns());
}

/// The client's copy of the map still names the member as the owner.
#[test]
fn after_leaving_only_another_incarnation_can_own_partitions() {
    let mut owning = Owning::with_partition();
    let id = owning.script.core.submit(leave("me"), Vec::new());
    owning.events();
    owning.script.sent();
    let over = OwnerEvent::Ended(HolderEnd::Left);
    owning.hold(ME);
    owning.acknowledge(0, 25);
    assert_eq!(owning.events(), std::slice::from_ref(&over));
    // The reply has zxid 101.
    owning
        .script
        .receive(reply(id.0, Ok(Outcome::GroupChanged)));
    assert_eq!(id.0, 1);
    owning.hold(ME);
    owning.acknowledge(0, 25);
    assert_eq!(owning.events(), [over]);
    assert!(!owning.owns());
    owning.hold(Zxid(102));
    assert_eq!(owning.events(), [OwnerEvent::Began]);
}

#[test]
fn after_a_refused_leave_the_member_can_own_partitions_again() {
    let mut owning = Owning::with_partition();
    let id = owning.script.core.submit(leave("me"), Vec::new());
    owning.events();
    owning.script.sent();
    let refused = Refusal::GuardFailed {
        path: "/lock".to_owned(),
        token: Zxid(3),
        current: None,
    };
    owning.script.receive(reply(id.0, Err(refused)));
    owning.hold(ME);
    owning.acknowledge(0, 25);
    assert_eq!(owning.events(), [OwnerEvent::Began, NO_REPLICAS, gain(25)]);
    assert!(owning.owns());
}
