//! The callback `started`, and the facts for `prepare`.

use folkmoot_client_core::HolderEnd;

use super::*;
use crate::DataState;

pub(super) struct WithoutStarted;

impl PartitionHandler for WithoutStarted {
    async fn lost(&self, _: PartitionId) {}
}

impl World {
    /// Adds a replica of partition 2 for an incarnation, and removes it.
    fn drop_replica(&mut self, incarnation: Zxid) {
        let mut replica = record(None, None);
        // With the same key, other partitions would wait for this drop.
        replica.key = PartitionKey::Name("other".to_owned());
        replica.assignment.replicas[0].incarnation = incarnation;
        self.change(2, replica.clone());
        replica.assignment.replicas.clear();
        self.change(2, replica);
    }

    /// Ends the session, and returns the remaining calls.
    async fn expire(&mut self) -> Vec<String> {
        let end = HolderEnd::Session { expired: true };
        self.events.send(OwnerEvent::Ended(end)).unwrap();
        self.owner.ended().await;
        std::iter::from_fn(|| self.calls.try_recv().ok()).collect()
    }

    /// Returns when the engine has handled all earlier events, by a release that needs no callback.
    async fn settle_without_callback(&mut self) {
        self.change(9, revoked(29));
        assert_eq!(self.reported().await, [released(9, 29)]);
    }
}

#[tokio::test]
async fn no_callback_runs_and_nothing_is_owned_until_started_has_returned() {
    let mut world = World::new(&["started 0", "free 2"], &[]).await;
    world.change(1, owned(21));
    world.drop_replica(INCARNATION);
    world.settle_without_callback().await;
    assert_eq!(world.calls.try_recv().ok(), None);
    assert_eq!(world.owner.owned(), []);
    world.open("started 0");
    assert_eq!(world.call().await, "free 2");
    let mut commands = std::iter::from_fn(|| world.inbox.try_recv().ok());
    assert!(commands.any(|it| matches!(it, Command::Wake)));
    world.core.handle_timeout(clock::now());
    world.pass_on();
    assert_eq!(world.call().await, "assigned 1");
}

#[tokio::test]
async fn a_stop_waits_for_started() {
    let mut world = World::new(&["started 0"], &[]).await;
    let inner = &world.owner.inner;
    let mut stop = Stop::begin(&inner.session, &inner.table, &inner.orders);
    world.settle_without_callback().await;
    assert_eq!(
        stop.done.try_recv(),
        Err(tokio::sync::oneshot::error::TryRecvError::Empty)
    );
    world.open("started 0");
    stop.done.await.unwrap_err();
}

#[tokio::test]
async fn a_panic_of_started_counts_as_its_end() {
    let mut world = World::new(&[], &["started 0"]).await;
    assert_eq!(world.call().await, "dropped started 0");
    world.settle().await;
}

#[tokio::test]
async fn each_attempt_gets_the_latest_preparation() {
    let mut world = World::new(&[], &["prepare 1"]).await;
    let mut wanted = record(None, Some((60, MovePhase::Preparing)));
    world.change(1, wanted.clone());
    assert_eq!(world.call().await, "prepare 1");
    wanted.assignment.replicas[0].state = ReplicaState::Behind;
    world.change(1, wanted);
    world.reported().await;
    let expected = [DataState::Empty, DataState::Behind].map(|data| {
        Some(Preparation {
            data,
            source: None,
            ticket: None,
        })
    });
    assert_eq!(*world.handler.preparations.lock().unwrap(), expected);
    assert_eq!(world.owner.preparation(PartitionId(1)), expected[1]);
    assert_eq!(world.owner.preparation(PartitionId(2)), None);
    assert_eq!(Preparation::current(), None);
}

#[tokio::test]
async fn the_end_of_the_session_aborts_started_and_no_callback_follows() {
    let mut world = World::new(&["started 0", "free 2"], &[]).await;
    world.open("free 2");
    world.drop_replica(INCARNATION);
    assert_eq!(world.expire().await, ["dropped started 0"]);
}

#[tokio::test]
async fn no_callback_runs_if_a_stop_precedes_the_first_map() {
    let mut world = World::without_map(&["free 2"], &[]).await;
    world.open("free 2");
    world.owner.stop().await;
    world.update(None, vec![me()], Vec::new());
    world.drop_replica(INCARNATION);
    assert_eq!(world.expire().await, [""; 0]);
}

#[tokio::test]
async fn only_a_handler_with_started_gets_the_end_of_an_inherited_replica() {
    const FORMER: Zxid = Zxid(3);
    for (start, incarnations, drops) in [
        ("own started", vec![FORMER], 1),
        ("default started", vec![FORMER], 0),
        ("default started", vec![FORMER, INCARNATION], 1),
    ] {
        let mut world = World::new(&["free 2", start], &[]).await;
        for incarnation in incarnations {
            world.open("free 2");
            world.drop_replica(incarnation);
        }
        assert_eq!(world.expire().await, vec!["free 2"; drops]);
    }
}

/// Ends a source with token 15, while partition 1 is being prepared and partition 3 has been.
async fn without_source(gates: &[&str]) -> World {
    let mut world = World::new(gates, &[]).await;
    let (member, incarnation, token) = (MemberIndex(2), Zxid(11), Zxid(15));
    let set_source = |world: &mut World, incarnation| {
        let (base, id) = (world.through, "source".to_owned());
        world.through.0 += 1;
        let source = RoutedMember {
            member,
            id,
            incarnation,
            ..me()
        };
        world.update(Some(base), vec![source], Vec::new());
    };
    set_source(&mut world, Some(incarnation));
    let mut wanted = record(None, Some((60, MovePhase::Preparing)));
    wanted.assignment.owner = Some(Owner {
        member,
        incarnation,
        token,
    });
    world.change(1, wanted.clone());
    assert_eq!(world.call().await, "prepare 1");
    world.change(1, wanted.clone());
    world.change(3, wanted);
    assert_eq!(world.call().await, "prepare 3");
    world.reported().await;
    set_source(&mut world, None);
    world
}

#[tokio::test]
async fn a_handler_that_reads_no_preparation_continues_without_the_source() {
    let mut world = without_source(&["prepare 1", "no preparation"]).await;
    world.settle().await;
    assert_eq!(world.calls.try_recv().ok(), None);
}

#[tokio::test]
async fn only_an_unfinished_prepare_begins_again_when_its_source_ends() {
    let mut world = without_source(&["prepare 1"]).await;
    assert_eq!(world.call().await, "dropped prepare 1");
    assert_eq!(world.call().await, "prepare 1");
    world.open("prepare 1");
    let (partition, movement) = (PartitionId(1), Zxid(60));
    let ready = PartitionReport::Ready {
        partition,
        movement,
    };
    while !world.reported().await.contains(&ready) {}
    let preparations = world.handler.preparations.lock().unwrap().clone();
    let sources = preparations.into_iter().map(|it| Some(it?.source?.token.0));
    assert_eq!(Vec::from_iter(sources), [Some(15), Some(15), None]);
}
