//! The order of the callbacks of ranges with the same keys (rule R39).

use super::*;

impl World {
    /// Replaces the map by one range from 0 to `last`.
    fn only(&mut self, partition: u32, last: u64, record: PartitionRecord) {
        let key = PartitionKey::Range { first: 0, last };
        self.through = Zxid(self.through.0 + 1);
        let range = (PartitionId(partition), PartitionRecord { key, ..record });
        self.update(None, vec![me()], vec![range]);
    }
}

#[tokio::test]
async fn a_merged_range_is_served_at_once_and_released_after_all_former_ones() {
    let mut world = World::new(&["lost 3"], &[]).await;
    world.only(3, 9, owned(21));
    assert_eq!(world.call().await, "assigned 3");
    for (whole, last) in [(4, 19), (5, 29)] {
        world.only(whole, last, owned(last + 10));
        assert_eq!(world.call().await, format!("lost {}", whole - 1));
        assert_eq!(world.call().await, format!("assigned {whole}"));
    }
    world.only(5, 29, revoked(39));
    assert_eq!(world.call().await, "revoked 5");
    world.settle().await;
    assert_eq!(world.owner.inner.table.read().reports_at(), None);
    world.open("lost 3");
    assert_eq!(world.call().await, "merged 3");
    assert_eq!(world.call().await, "merged 4");
    assert_eq!(world.reported().await, [released(5, 39)]);
}

#[tokio::test]
async fn keys_that_return_in_another_range_are_prepared_after_their_drop() {
    let mut world = World::new(&["free 3"], &[]).await;
    world.only(3, 9, record(None, None));
    let mut elsewhere = record(None, None);
    elsewhere.assignment.replicas.clear();
    world.only(3, 9, elsewhere);
    assert_eq!(world.call().await, "free 3");
    world.only(4, 19, record(None, Some((60, MovePhase::Preparing))));
    world.settle().await;
    // `prepare` begins with a timer of no length, which ends before this one.
    tokio::time::sleep(Duration::from_millis(2)).await;
    tokio::task::yield_now().await;
    assert_eq!(world.calls.try_recv().ok(), None);
    world.open("free 3");
    assert_eq!(world.call().await, "prepare 4");
}

#[tokio::test(start_paused = true)]
async fn slow_work_on_a_merged_range_is_no_overrun() {
    let mut world = World::new(&["lost 3"], &[]).await;
    let mut incidents = world.owner.inner.session.stopping().record();
    world.only(3, 9, owned(21));
    assert_eq!(world.call().await, "assigned 3");
    world.only(4, 19, owned(22));
    assert_eq!(world.call().await, "lost 3");
    let incident = tokio::time::timeout(Duration::from_secs(5), incidents.recv()).await;
    assert!(incident.is_err(), "{incident:?}");
}
