//! Code with the names of the first release.

#![allow(deprecated, reason = "the former names are the subject")]
#![cfg(test)]

use std::sync::Mutex;
use std::time::Duration;

use folkmoot_client::{
    Call, Cancelled, Grant, Group, Lock, LockError, LockGuard, MapConfig, MapError, MemberId,
    MoveReason, Multi, MultiDone, PartitionHandler, PartitionId, PartitionMap, PolicyChoice,
    Refusal, Session, Standing, StandingChanges, SubOutcome, Unanswered, WatchEnd, WatchError,
    Written,
};

#[expect(dead_code, reason = "it only has to compile")]
async fn program(
    session: Session,
    choice: PolicyChoice,
    multi: Multi,
    call: Call,
) -> Result<(), Box<dyn std::error::Error>> {
    let lock = Lock::new(&session, "/locks", "nightly");
    let held: Result<Option<LockGuard>, LockError> = lock.acquire_within(Duration::ZERO).await;
    drop(held?);
    let Written { .. } = session.set("/a", "b", None).await?;
    let done: MultiDone = session.multi(multi).await?;
    let _: Vec<SubOutcome> = done.outcomes;
    let _ = matches!(call.cancel().await?, Cancelled::InTime);
    let mut changes: StandingChanges = session.standing_changes();
    let _ = session.standing() < changes.wait_for(Standing::LeaseOver).await;
    session.try_policy(choice.clone()).await?;
    session.choose_detector("shards", Some(choice)).await?;
    Group::new(&session, "shards").forget("w1").await?;
    PartitionMap::new(&session, "shards").follow().await?;
    Ok(())
}

#[test]
fn former_variants_are_patterns() {
    // The match has no wildcard, so the constants must count as all variants.
    let name = |standing| match standing {
        Standing::Safe => "safe",
        Standing::Jeopardy => "jeopardy",
        Standing::LeaseOver => "over",
        Standing::Ended { .. } => "ended",
    };
    assert_eq!(name(Standing::Active), "safe");
    assert_eq!(name(Standing::LeaseExpired), "over");
    assert!(matches!(Cancelled::Cancelled, Cancelled::InTime));
    assert!(matches!(Refusal::DeadlineExceeded, Refusal::DeadlinePassed));
    assert!(matches!(Refusal::OwnerSessionClosed, Refusal::OwnerNotOpen));
    assert!(matches!(WatchEnd::CancelledByClient, WatchEnd::Unwatched));
    assert!(matches!(MoveReason::Rejoin, MoveReason::Return));
    assert!(matches!(MapError::RuntimeStopped, MapError::TaskGone));
    assert!(matches!(WatchError::RuntimeStopped, WatchError::TaskGone));
    assert!(matches!(Unanswered::RuntimeStopped, Unanswered::TaskGone));
    assert!(matches!(folkmoot_client::ServerId(3), MemberId(3)));
}

#[test]
fn the_configuration_of_a_map_can_have_the_former_key() {
    let config: MapConfig = serde_json::from_str(r#"{"residence_ms": 7}"#).unwrap();
    assert_eq!(config.min_residence_ms, 7);
}

#[tokio::test]
async fn a_handler_with_the_former_methods_is_called() {
    #[derive(Default)]
    struct Handler(Mutex<Vec<String>>);

    impl PartitionHandler for Handler {
        async fn gain(&self, grant: &Grant) {
            let call = format!("gain {}", grant.partition);
            self.0.lock().unwrap().push(call);
        }
        async fn revoke(&self, partition: PartitionId) {
            self.0.lock().unwrap().push(format!("revoke {partition}"));
        }
        async fn lost(&self, _: PartitionId) {}
    }

    let handler = Handler::default();
    let grant = Grant {
        group: "shards".into(),
        partition: PartitionId(1),
        key: folkmoot_client::PartitionKey::Name("one".to_owned()),
        token: folkmoot_client::Zxid(5),
    };
    handler.assigned(&grant).await;
    handler.revoked(PartitionId(2)).await;
    assert_eq!(*handler.0.lock().unwrap(), ["gain 1", "revoke 2"]);
}
