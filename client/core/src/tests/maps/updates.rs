//! Updates of a watched map.

use super::*;

#[test]
fn a_map_resumes_from_its_copy_before_watches_are_resumed() {
    let mut owning = Owning::with_partition();
    let sent = owning.script.reconnect(2, 25, 0);
    assert_eq!(sent, [watch_map(Some(25))]);
    // The new server has not sent any update yet.
    owning.script.pass(5000);
    owning.acknowledge(5000, 60);
    assert!(!owning.owns_at(at(LEASE)));
    owning.change(25, 70, &[]);
    assert!(owning.owns_at(at(LEASE)));
    assert!(owning.owns());
}

/// The first part of a large map does not show which partitions no longer exist.
#[test]
fn a_map_in_parts_is_applied_when_it_is_complete() {
    let mut owning = Owning::with_partition();
    owning.script.reconnect(2, 25, 0);
    let rest = PartitionId(9);
    let mut other = mine(26);
    other.key = PartitionKey::Name("rest".to_owned());
    owning.everything(0, &[(rest, other)]);
    assert_eq!(owning.events(), []);
    assert!(owning.owns(), "the previous copy still counts");
    owning.script.pass(5000);
    owning.acknowledge(5000, 30);
    owning.change(0, 0, &[(PartitionId(10), owned_by(OTHER, Zxid(11), 8))]);
    assert_eq!(owning.events(), []);
    owning.change(0, 30, &[(P, mine(25))]);
    let events = owning.events();
    assert!(
        matches!(&events[..], [OwnerEvent::Assign(grant)] if grant.partition == rest),
        "{events:?}"
    );
    assert!(owning.owns_at(at(LEASE)), "30 was applied");
    // Partitions that are in none of the parts no longer exist.
    owning.script.reconnect(3, 30, 0);
    owning.everything(0, &[]);
    owning.change(0, 40, &[]);
    assert!(!owning.owns());
}

/// Only the last part of a change advances the position of the copy.
#[test]
fn a_change_in_parts_advances_with_its_last_part() {
    let mut owning = Owning::with_partition();
    owning.script.pass(5000);
    owning.acknowledge(5000, 40);
    owning.change(25, 25, &[(PartitionId(9), owned_by(OTHER, Zxid(11), 8))]);
    assert!(!owning.owns_at(at(LEASE)));
    owning.change(25, 40, &[(P, revoked(25, 40))]);
    assert!(!owning.owns_at(at(LEASE)), "the partition was revoked");
    assert_eq!(owning.events(), [revoke(25)]);
}

#[test]
fn a_complete_map_shows_missed_changes() {
    let mut owning = Owning::with_partition();
    owning.script.reconnect(2, 25, 0);
    owning.everything(90, &[(P, mine(80))]);
    assert_eq!(owning.events(), [lost(25), gain(80)]);
    owning.script.reconnect(3, 90, 0);
    owning.everything(95, &[]);
    assert_eq!(owning.events(), [lost(80)]);
}

fn receive(script: &mut Script, frame: ServerFrame) -> Result<(), Violation> {
    let (now, server) = (script.now, script.server);
    script.core.handle_frame(now, server, frame)
}

#[test]
fn an_update_with_a_gap_is_a_violation() {
    let mut owning = Owning::begin();
    let empty = body(Vec::new(), &[]);
    for (base, through) in [(Some(19), 30), (Some(21), 30), (Some(20), 19), (None, 19)] {
        let handled = receive(&mut owning.script, update(base, through, &empty));
        assert!(
            matches!(handled, Err(Violation::MapOutOfOrder { .. })),
            "{base:?} {through}: {handled:?}"
        );
    }
    let mut another = empty.clone();
    another.layout = Zxid(6);
    let handled = receive(&mut owning.script, update(Some(20), 30, &another));
    assert!(matches!(handled, Err(Violation::OtherLayout { .. })));
    let ServerFrame::Map(mut broken) = update(None, 30, &empty) else {
        panic!("a map");
    };
    broken.body.push(0);
    let handled = receive(&mut owning.script, ServerFrame::Map(broken));
    assert!(
        matches!(handled, Err(Violation::BadMap { .. })),
        "{handled:?}"
    );
}

#[test]
fn a_refused_map_ends_ownership() {
    let mut owning = Owning::unknown();
    owning.script.receive(ServerFrame::MapRefused {
        group: "g".to_owned(),
        detail: MapDetail::Full,
        reason: "too many".to_owned().into(),
    });
    let reason = "too many".to_owned();
    let over = OwnerEvent::Ended(HolderEnd::Refused { reason });
    assert_eq!(owning.events(), [over]);
}

#[test]
fn an_unused_map_is_no_longer_watched() {
    let mut owning = Owning::begin();
    owning.script.core.end_hold(HOLDER);
    owning.script.core.end_map(&full());
    let unwatch = ClientFrame::UnwatchMap {
        group: "g".to_owned(),
        detail: MapDetail::Full,
    };
    assert_eq!(owning.script.sent(), [unwatch]);
    // An update that was already in transit is ignored.
    owning.change(20, 25, &[(P, mine(25))]);
    assert_eq!(owning.events(), []);
}

#[test]
fn a_router_and_an_owner_can_watch_the_same_group() {
    let mut owning = Owning::begin();
    let routing = MapKey {
        group: "g".to_owned(),
        detail: MapDetail::Routing,
    };
    let (copy, through) = owning.script.core.submit_map(routing.clone());
    assert_eq!(through, None);
    owning.script.sent();
    let partition = |key: Option<&str>, owner| RoutedPartition {
        partition: P,
        key: key.map(|name| PartitionKey::Name(name.to_owned())),
        owner,
        followers: Vec::new(),
    };
    let update_from = |base: Option<u64>, through, partition| {
        let body = RoutingBody {
            layout: Zxid(5),
            members: Vec::new(),
            partitions: vec![partition],
        };
        ServerFrame::Map(MapUpdate {
            group: "g".to_owned(),
            detail: MapDetail::Routing,
            base: base.map(Zxid),
            through: Zxid(through),
            body: body.to_compact(),
        })
    };
    owning
        .script
        .receive(update_from(None, 20, partition(Some("p"), Some(OTHER))));
    owning
        .script
        .receive(update_from(Some(20), 21, partition(None, Some(MY_NUMBER))));
    let owner = |copy: &MapCopy| {
        let map = copy.routing().expect("a routing map");
        map.partition_of(b"p").and_then(|(_, of)| of.owner)
    };
    assert_eq!(owner(&copy.read()), Some(MY_NUMBER));
    let unknown = RoutedPartition {
        partition: PartitionId(5),
        ..partition(None, None)
    };
    let handled = receive(&mut owning.script, update_from(Some(21), 22, unknown));
    assert!(matches!(handled, Err(Violation::UnknownPartition { .. })));
}
