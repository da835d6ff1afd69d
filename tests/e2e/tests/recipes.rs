//! The client library's queues, latches, barriers and rate limits, with the standard plugins.

use std::time::Duration;

use folkmoot_client::{
    Barrier, CallError, Client, Digest, Latch, Multi, NodeKind, PutOptions, Queue, RateLimit,
    Session,
};
use folkmoot_e2e::guest;

use crate::support::{caller_config, client_config, cluster_with, runtime};

/// Runs a test with two sessions in a cluster with this plugin. The second may only call.
fn with_plugin<T: Future<Output = ()>>(
    (plugin, mount): (&str, &str),
    test: impl FnOnce(Session, Session) -> T,
) {
    let cluster = cluster_with(&[(plugin, mount)]);
    runtime().block_on(async {
        let client = Client::connect(client_config(&cluster)).await.unwrap();
        let one = client.open_session().await.unwrap();
        let caller = Client::connect(caller_config(&cluster)).await.unwrap();
        let two = caller.open_session().await.unwrap();
        test(one, two).await;
        client.close().await;
    });
}

#[test]
fn a_queue_delivers_items_until_they_are_acknowledged() {
    with_plugin(("queue", "/queues"), async |one, two| {
        let producer = Queue::new(&one, "/queues", "mail");
        let worker = Queue::new(&two, "/queues", "mail");
        let nobody = worker.try_take_for(Duration::ZERO).await.unwrap();
        assert!(nobody.is_none());
        let nobody = worker.try_take_for(Duration::from_millis(10)).await;
        assert!(nobody.unwrap().is_none());

        let (delivery, put) = tokio::join!(worker.take(), producer.put(&"first"));
        put.unwrap();
        let delivery = delivery.unwrap();
        assert_eq!(delivery.item::<String>().unwrap(), "first");
        delivery.extend(Duration::from_secs(60)).await.unwrap();
        drop(delivery);
        let delivery = worker.take().await.unwrap();
        assert_eq!(delivery.attempt(), 2);
        delivery.release(Duration::ZERO).await.unwrap();
        let delivery = producer.take().await.unwrap();
        assert_eq!(delivery.attempt(), 3);

        // The item is acknowledged together with the effect of the work.
        let guard = delivery.guard();
        let done = Multi::new().create("/done", "", NodeKind::PERSISTENT);
        delivery.ack_with(done).await.unwrap();
        assert!(one.get("/done").await.is_ok());
        assert!(one.guarded_by(guard).set("/done", "", None).await.is_err());

        let options = PutOptions {
            priority: 1,
            ..PutOptions::default()
        };
        producer
            .put_all(&[1, 2], PutOptions::default())
            .await
            .unwrap();
        producer.put_all(&[3], options).await.unwrap();
        let mut items = Vec::new();
        for delivery in worker.take_up_to(2).await.unwrap() {
            items.push(delivery.item::<u64>().unwrap());
            delivery.ack().await.unwrap();
        }
        producer.put(&4).await.unwrap();
        let delivery = worker.take().await.unwrap();
        items.push(delivery.item().unwrap());
        items.push(delivery.next().await.unwrap().item().unwrap());
        assert_eq!(items, [3, 1, 2, 4]);
        assert_eq!(worker.redrive().await, Ok(0));
    });
}

#[test]
fn a_latch_releases_those_who_wait() {
    with_plugin(("latch", "/latches"), async |one, two| {
        let owner = Latch::new(&one, "/latches", "go");
        let other = Latch::new(&two, "/latches", "go");
        assert_eq!(owner.close(2).await, Ok(2));
        assert_eq!(other.wait_for(Duration::ZERO).await, Ok(false));
        assert_eq!(other.wait_for(Duration::from_millis(10)).await, Ok(false));
        let count_down = async { (owner.count_down().await, owner.count_down().await) };
        let (waited, counted) = tokio::join!(other.wait(), count_down);
        assert_eq!((waited, counted), (Ok(()), (Ok(1), Ok(0))));
        assert_eq!(other.wait_for(Duration::ZERO).await, Ok(true));
        owner.close(7).await.unwrap();
        owner.open().await.unwrap();
        other.wait().await.unwrap();
    });
}

#[test]
fn participants_enter_and_leave_a_barrier_together() {
    with_plugin(("barrier", "/barriers"), async |one, two| {
        let first = Barrier::new(&one, "/barriers", "phase");
        let second = Barrier::new(&two, "/barriers", "phase");
        for _ in 0..2 {
            let (first, second) = tokio::join!(first.enter(2), second.enter(2));
            let (first, second) = (first.unwrap(), second.unwrap());
            let guarded = one.guarded_by(first.guard());
            guarded.sync().await.unwrap();
            let left = tokio::join!(first.leave(), second.leave());
            assert_eq!(left, (Ok(()), Ok(())));
        }
        // Participants that are dropped leave as well.
        let (one, two) = tokio::join!(first.enter(2), second.enter(2));
        drop(one.unwrap());
        two.unwrap().leave().await.unwrap();
    });
}

#[test]
fn a_rate_limit_tells_when_to_try_again() {
    with_plugin(("rate-limit", "/rate-limits"), async |one, two| {
        // One permit returns at once, but all of them only after 100 s.
        let plugin = Digest::sha256(&std::fs::read(guest("rate-limit")).unwrap());
        let config = r#"{"permits": 10, "per_ms": 1000, "burst": 1000}"#;
        one.mount("/large", plugin, config).await.unwrap();
        let first = RateLimit::new(&one, "/large", "api");
        let second = RateLimit::new(&two, "/large", "api");
        first.take(1000).await.unwrap();
        let later = second.try_take(1000).await.unwrap().unwrap_err();
        assert!(later <= Duration::from_secs(100), "{later:?}");
        second.take(1).await.unwrap();
        let error = first.take(1001).await.unwrap_err();
        assert!(matches!(error, CallError::Rejected { code, .. } if code == "too-many"));
    });
}
