//! The callback `started`, and the facts for `prepare`.

use super::*;
use crate::DataState;

impl World {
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
    let mut replica = record(None, None);
    // With the same key, the release below would wait for this drop.
    replica.key = PartitionKey::Name("other".to_owned());
    world.change(2, replica.clone());
    replica.assignment.replicas.clear();
    world.change(2, replica);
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
    let expected =
        [DataState::Empty, DataState::Behind].map(|data| Some(Preparation { data, source: None }));
    assert_eq!(*world.handler.preparations.lock().unwrap(), expected);
    assert_eq!(world.owner.preparation(PartitionId(1)), expected[1]);
    assert_eq!(world.owner.preparation(PartitionId(2)), None);
    assert_eq!(Preparation::current(), None);
}
