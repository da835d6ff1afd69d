//! The updates of a map that clients receive, and the leases that depend on them.

use std::collections::BTreeMap;

use folkmoot_proto::client::{ClientFrame, ControlReply, ServerFrame};
use folkmoot_proto::codec::Compact;
use folkmoot_proto::partition::{
    FullBody, Layout, MapConfig, MapDetail, MapOperation, MapUpdate, PartitionId, RoutingBody,
};
use folkmoot_proto::{Zxid, reply::Outcome};

use super::super::clients::{Client, map_write};
use super::super::cluster::server;
use super::{GROUP, Shards, config, move_to, other_than};

const OTHER: &str = "later";

pub(super) fn watch(shards: &mut Shards, client: &Client, detail: MapDetail, since: Option<Zxid>) {
    watch_of(shards, client, (GROUP, detail), since);
}

fn watch_of(
    shards: &mut Shards,
    client: &Client,
    (group, detail): (&str, MapDetail),
    since: Option<Zxid>,
) {
    let watch = ClientFrame::WatchMap {
        group: group.to_owned(),
        detail,
        since,
    };
    shards.cluster.tell(client, watch);
}

pub(super) fn updates(frames: &[ServerFrame]) -> Vec<MapUpdate> {
    let update = |frame: &ServerFrame| match frame {
        ServerFrame::Map(update) => Some(update.clone()),
        _ => None,
    };
    frames.iter().filter_map(update).collect()
}

pub(super) fn routing(update: &MapUpdate) -> RoutingBody {
    RoutingBody::from_compact(&update.body).expect("a body")
}

#[test]
fn a_router_gets_the_map_and_then_its_changes() {
    let mut shards = Shards::running(config(), 3, 2);
    let router = shards.cluster.open(server(3));
    watch(&mut shards, &router, MapDetail::Routing, None);
    let first = updates(&shards.cluster.frames(&router));
    assert_eq!(first.len(), 1);
    assert_eq!(first[0].base, None);
    let body = routing(&first[0]);
    assert_eq!((body.partitions.len(), body.members.len()), (3, 2));
    assert!(body.partitions.iter().all(|it| it.key.is_some()));
    assert_eq!(body.layout, shards.map().1.layout);
    let other = other_than(&shards.owner_name(1).expect("an owner"));
    assert!(shards.ask(move_to(1, &[other])).is_ok());
    shards.pass(100);
    let deltas = updates(&shards.cluster.frames(&router));
    let mut base = first[0].through;
    for delta in &deltas {
        assert_eq!(
            delta.base,
            Some(base),
            "each update continues where the previous one ended"
        );
        base = delta.through;
        let body = routing(delta);
        assert!(
            body.partitions
                .iter()
                .all(|it| it.partition == PartitionId(1))
        );
        assert!(body.partitions.iter().all(|it| it.key.is_none()));
        assert!(delta.body.len() <= 64 + 8, "{} bytes", delta.body.len());
    }
    assert!(!deltas.is_empty());
}

#[test]
fn routers_that_began_at_different_zxids_get_one_change_after_their_own_copies() {
    let mut shards = Shards::running(config(), 3, 2);
    let routers = [(); 3].map(|()| {
        let router = shards.cluster.open(server(3));
        watch(&mut shards, &router, MapDetail::Routing, None);
        let has = updates(&shards.cluster.frames(&router))[0].through;
        (router, has)
    });
    assert!(routers.is_sorted_by(|a, b| a.1 < b.1));
    let other = other_than(&shards.owner_name(1).expect("an owner"));
    assert!(shards.ask(move_to(1, &[other])).is_ok());
    shards.pass(100);
    for (router, has) in routers {
        let deltas = updates(&shards.cluster.frames(&router));
        assert_eq!(deltas[0].base, Some(has));
        let mut changed = deltas.iter().flat_map(|delta| routing(delta).partitions);
        assert_eq!(changed.next().map(|it| it.partition), Some(PartitionId(1)));
        assert!(changed.all(|it| it.partition == PartitionId(1)));
    }
}

#[test]
fn a_router_gets_at_most_8_bytes_for_each_partition_of_a_lost_member() {
    let config = MapConfig {
        offline_delay_ms: 0,
        recovery_per_minute: 1_000_000,
        ..config()
    };
    let mut shards = Shards::new(config, 200, 2);
    shards.pass(2000);
    let lost = shards.counts()["a"];
    let router = shards.cluster.open(server(3));
    watch(&mut shards, &router, MapDetail::Routing, None);
    shards.cluster.frames(&router);
    shards.close("a");
    shards.pass(2000);
    assert_eq!((lost, shards.counts()["b"]), (100, 200));
    let deltas = updates(&shards.cluster.frames(&router));
    let bytes: usize = deltas.iter().map(|delta| delta.body.len()).sum();
    assert!((lost..=64 + 8 * lost).contains(&bytes), "{bytes} bytes");
}

#[test]
fn an_update_comes_before_the_reply_that_reflects_it() {
    let mut shards = Shards::running(config(), 1, 1);
    let admin = shards.admin.clone();
    shards.admin = shards.cluster.resume(&admin, server(3));
    let admin = shards.admin.clone();
    watch(&mut shards, &admin, MapDetail::Full, None);
    shards.cluster.frames(&admin);
    let freeze = super::map_operation(MapOperation::Freeze { frozen: true });
    let mut admin = admin;
    shards.cluster.submit(&mut admin, freeze);
    let frames = shards.cluster.frames(&admin);
    let update = frames
        .iter()
        .position(|frame| matches!(frame, ServerFrame::Map(_)));
    let reply = frames
        .iter()
        .position(|frame| matches!(frame, ServerFrame::Reply { .. }));
    assert!(update.is_some() && update < reply, "{frames:?}");
    let body = updates(&frames)[0].body.clone();
    let body = FullBody::from_compact(&body).expect("a body");
    assert!(body.map.is_some_and(|map| map.frozen));
    shards.admin = admin;
}

#[test]
fn a_client_resumes_from_its_last_position() {
    let mut shards = Shards::running(config(), 4, 2);
    let router = shards.cluster.open(server(3));
    watch(&mut shards, &router, MapDetail::Routing, None);
    let has = updates(&shards.cluster.frames(&router))[0].through;
    shards.cluster.close_by_client(router.server, router.stream);
    let other = other_than(&shards.owner_name(2).expect("an owner"));
    assert!(shards.ask(move_to(2, &[other])).is_ok());
    shards.pass(5_000);
    // It returns at another server, which was restarted in the meantime.
    shards.cluster.replace_machine(server(2));
    let again = shards.cluster.resume(&router, server(2));
    watch(&mut shards, &again, MapDetail::Routing, Some(has));
    let received = updates(&shards.cluster.frames(&again));
    assert_eq!(received[0].base, Some(has));
    let partitions = routing(&received[0]).partitions;
    assert_eq!(
        partitions.iter().map(|it| it.partition).collect::<Vec<_>>(),
        [PartitionId(2)]
    );
    // After a split, it gets the whole map.
    let split = MapOperation::Split {
        partition: PartitionId(0),
    };
    assert!(shards.call(super::map_operation(split)).is_ok());
    let received = updates(&shards.cluster.frames(&again));
    assert_eq!(received.last().map(|update| update.base), Some(None));
    assert_eq!(
        routing(received.last().expect("an update"))
            .partitions
            .len(),
        5
    );
}

#[test]
fn a_large_map_comes_in_parts() {
    let mut shards = Shards::running(config(), 10_000, 0);
    let router = shards.cluster.open(server(3));
    watch(&mut shards, &router, MapDetail::Full, None);
    let parts = updates(&shards.cluster.frames(&router));
    let zero = Zxid::ZERO;
    let bases: Vec<_> = parts.iter().map(|part| part.base).collect();
    assert_eq!(bases, [None, Some(zero), Some(zero)]);
    let through: Vec<_> = parts.iter().map(|part| part.through > zero).collect();
    assert_eq!(through, [false, false, true]);
    let count = |part: &MapUpdate| {
        FullBody::from_compact(&part.body)
            .expect("a body")
            .partitions
            .len()
    };
    assert_eq!(parts.iter().map(count).sum::<usize>(), 10_000);
}

fn ask_other(shards: &mut Shards, operation: MapOperation) {
    let operation = map_write(OTHER, operation);
    let asked = shards.call(operation);
    assert_eq!(asked, Ok(Outcome::MapChanged));
}

/// Creates a map for another group.
fn create_other(shards: &mut Shards) {
    let create = MapOperation::Create {
        config: config(),
        layout: Layout::Names(vec!["x".to_owned()]),
    };
    ask_other(shards, create);
}

#[test]
fn a_client_that_watches_a_group_without_a_map_gets_its_later_map() {
    let mut shards = Shards::new(config(), 1, 0);
    let client = shards.cluster.open(server(3));
    watch_of(&mut shards, &client, (OTHER, MapDetail::Full), None);
    let received = updates(&shards.cluster.frames(&client));
    let body = FullBody::from_compact(&received[0].body).expect("a body");
    assert_eq!((body.layout, body.map), (Zxid::ZERO, None));
    create_other(&mut shards);
    let received = updates(&shards.cluster.frames(&client));
    assert_eq!(received.first().map(|update| update.base), Some(None));
}

/// The server was restarted after the last change of the map.
#[test]
fn the_removal_of_a_map_is_sent_after_a_restart() {
    let mut shards = Shards::new(config(), 1, 0);
    shards.cluster.replace_machine(server(3));
    let client = shards.cluster.open(server(3));
    watch(&mut shards, &client, MapDetail::Full, None);
    let received = updates(&shards.cluster.frames(&client));
    let body = FullBody::from_compact(&received[0].body).expect("a body");
    assert!(body.map.is_some());
    assert_eq!(shards.ask(MapOperation::Remove), Ok(Outcome::MapChanged));
    let received = updates(&shards.cluster.frames(&client));
    let last = received.last().expect("the end");
    let body = FullBody::from_compact(&last.body).expect("a body");
    assert_eq!((last.base, body.layout, body.map), (None, Zxid::ZERO, None));
}

/// Returns the position in the last acknowledgement of a client's heartbeats.
fn position(shards: &Shards, client: &Client) -> Option<Option<Zxid>> {
    let mut controls = shards.cluster.controls.iter().rev();
    controls.find_map(|(_, connection, reply)| match reply {
        ControlReply::HeartbeatAck { sessions, .. } if connection.0 == client.stream.0 => {
            let own = sessions.iter().find(|(id, _)| *id == client.session);
            own.map(|(_, position)| *position)
        }
        _ => None,
    })
}

/// Rule R35: the revoke is held up on its stream, while heartbeats continue.
#[test]
pub(in crate::execution::tests) fn r35_a_lease_continues_only_with_the_updates_that_its_client_received()
 {
    let mut shards = Shards::running(config(), 1, 1);
    shards.join("b");
    let owner = shards.workers["a"].clone();
    shards.pass(500);
    assert_eq!(
        position(&shards, &owner),
        Some(None),
        "it does not watch the map"
    );
    watch(&mut shards, &owner, MapDetail::Full, None);
    shards.pass(500);
    let received = updates(&shards.cluster.frames(&owner))
        .last()
        .expect("an update")
        .through;
    assert_eq!(position(&shards, &owner), Some(Some(received)));
    // Its server does not receive the revoke, so that its acknowledgements extend no lease.
    shards.obedient = false;
    shards.cluster.server(server(2)).lags = true;
    assert!(shards.ask(move_to(0, &["b"])).is_ok());
    shards.pass(500);
    assert_eq!(position(&shards, &owner), Some(None));
    shards.cluster.server(server(2)).lags = false;
    shards.pass(500);
    let revoked = updates(&shards.cluster.frames(&owner))
        .last()
        .expect("the revoke")
        .through;
    assert!(revoked > received);
    assert_eq!(
        position(&shards, &owner),
        Some(Some(revoked)),
        "once the revoke has arrived"
    );
    let movement = shards.movement(0);
    assert!(revoked >= movement.id);
}

/// The positions of a client's copies of the maps that it watches in full.
#[derive(Default)]
struct Copies(BTreeMap<String, Zxid>);

impl Copies {
    /// Applies the received updates, each on top of the previous one. Returns their number.
    fn take(&mut self, shards: &mut Shards, client: &Client) -> usize {
        let full = |update: &MapUpdate| update.detail == MapDetail::Full;
        let received = updates(&shards.cluster.frames(client)).into_iter();
        let received: Vec<_> = received.filter(full).collect();
        for update in &received {
            let has = self.0.get(&update.group).copied();
            assert!(
                update.base.is_none() || update.base == has,
                "{update:?} for a copy as of {has:?}"
            );
            self.0.insert(update.group.clone(), update.through);
        }
        received.len()
    }

    /// Returns whether the last acknowledgement extends the leases of all maps.
    fn leases_continue(&self, shards: &Shards, client: &Client) -> bool {
        let position = position(shards, client).flatten();
        position.is_some_and(|position| self.0.values().all(|has| *has >= position))
    }
}

/// Returns an owner whose session watches two maps.
fn with_two_maps() -> (Shards, Client, Copies) {
    let mut shards = Shards::new(config(), 1, 1);
    create_other(&mut shards);
    shards.pass(500);
    let owner = shards.workers["a"].clone();
    watch_of(&mut shards, &owner, (GROUP, MapDetail::Full), None);
    watch_of(&mut shards, &owner, (OTHER, MapDetail::Full), None);
    (shards, owner, Copies::default())
}

/// Rule R35: the leases of one map continue while another map changes.
#[test]
fn r35_the_leases_of_a_quiet_map_continue_while_another_changes() {
    let (mut shards, owner, mut copies) = with_two_maps();
    shards.pass(500);
    copies.take(&mut shards, &owner);
    assert_eq!(copies.0.len(), 2);
    assert!(copies.leases_continue(&shards, &owner));
    for frozen in [true, false] {
        ask_other(&mut shards, MapOperation::Freeze { frozen });
        let changed = shards.cluster.last_zxid();
        copies.take(&mut shards, &owner);
        assert!(copies.0[OTHER] >= changed && copies.0[GROUP] < changed);
        shards.pass(500);
        copies.take(&mut shards, &owner);
        assert!(copies.leases_continue(&shards, &owner), "during a change");
        // The position covers a revoke of either map that the leader applied.
        assert!(position(&shards, &owner).flatten() >= Some(changed));
    }
    let elsewhere = |shards: &mut Shards, path| {
        let node = super::super::clients::create(path);
        assert!(shards.call(node).is_ok());
    };
    // A routing watch of the same session does not advance an owner's copies.
    elsewhere(&mut shards, "/elsewhere");
    watch_of(&mut shards, &owner, (OTHER, MapDetail::Routing), None);
    shards.pass(500);
    copies.take(&mut shards, &owner);
    assert!(
        copies.leases_continue(&shards, &owner),
        "with a routing watch"
    );
    // Quiet maps send no further updates, whatever else happens.
    elsewhere(&mut shards, "/nowhere");
    shards.pass(2_000);
    assert_eq!(copies.take(&mut shards, &owner), 0);
    assert!(
        copies.leases_continue(&shards, &owner),
        "while nothing changes"
    );
    // The client stops watching the map that changed last.
    ask_other(&mut shards, MapOperation::Freeze { frozen: true });
    let unwatch = ClientFrame::UnwatchMap {
        group: OTHER.to_owned(),
        detail: MapDetail::Full,
    };
    shards.cluster.tell(&owner, unwatch);
    copies.take(&mut shards, &owner);
    copies.0.remove(OTHER);
    shards.pass(500);
    copies.take(&mut shards, &owner);
    assert!(
        copies.leases_continue(&shards, &owner),
        "without the other map"
    );
}

/// Rule R35: a session with two maps moves to another server, which applies a change between the
/// two watches.
#[test]
fn r35_the_leases_of_two_maps_continue_after_an_attachment() {
    let (mut shards, owner, mut copies) = with_two_maps();
    copies.take(&mut shards, &owner);
    let owner = shards.cluster.attach(&owner, server(3));
    shards.workers.insert("a".to_owned(), owner.clone());
    let has = copies.0[GROUP];
    watch_of(&mut shards, &owner, (GROUP, MapDetail::Full), Some(has));
    ask_other(&mut shards, MapOperation::Freeze { frozen: true });
    shards.pass(500);
    copies.take(&mut shards, &owner);
    assert_eq!(
        position(&shards, &owner),
        Some(None),
        "a map may be missing"
    );
    let has = copies.0[OTHER];
    watch_of(&mut shards, &owner, (OTHER, MapDetail::Full), Some(has));
    shards.cluster.watches_resumed(&owner);
    shards.pass(500);
    copies.take(&mut shards, &owner);
    assert!(copies.leases_continue(&shards, &owner));
}
