//! The standard recipes.

use std::time::Duration;

use folkmoot_client::*;
use serde_json::json;

use crate::{LONG, Result};

const SHORT: Duration = Duration::from_millis(10);

pub async fn grants(one: &Session, two: &Session) -> Result {
    let (mine, theirs) = (Lock::new(one, "/locks", "a"), Lock::new(two, "/locks", "a"));
    let held: GrantGuard = mine.acquire().await?;
    let (token, guard): (Zxid, Guard) = (held.token(), held.guard());
    assert!(held.is_safe() && guard.token == token);
    tokio::select! {
        () = held.jeopardy() => panic!("the lock is in jeopardy"),
        () = held.lost() => panic!("the lock is lost"),
        written = held.session().set("/app", "locked", None) => drop(written?),
    }
    assert!(theirs.try_acquire().await?.is_none());
    assert!(theirs.try_acquire_for(SHORT).await?.is_none());
    let (next, released) = tokio::join!(theirs.acquire(), held.release());
    released?;
    assert!(next?.token() > token);
    assert!(one.guarded_by(guard).set("/app", "", None).await.is_err());

    let reader = Lock::shared(one, "/locks", "b").acquire().await?;
    let request = GrantRequest::new(two, "/locks").with("name", "b");
    assert!(request.try_acquire().await?.is_none());
    assert!(request.try_acquire_for(SHORT).await?.is_none());
    let other = request.with("shared", true).acquire().await?;
    reader.release().await?;
    other.release().await?;
    let error: GrantError = Lock::new(one, "/none", "a").acquire().await.unwrap_err();
    assert!(!error.is_retryable() && !error.outcome_is_unknown());
    assert!(matches!(
        error,
        GrantError::Call(CallError::Refused(Refusal::UnknownMount { .. }))
    ));

    let semaphore = Semaphore::new(one, "/semaphores", "pool");
    let permits = semaphore.with_permits(3).acquire().await?;
    assert!(semaphore.try_acquire().await?.is_none());
    permits.release().await?;
    assert!(semaphore.try_acquire_for(LONG).await?.is_some());

    let election = Election::new(one, "/elections", "boss").with_priority(1);
    let leadership = election.campaign("alice", "host:1").await?;
    let mut leaders: Leaders = Election::new(two, "/elections", "boss").observe().await?;
    let leader = Leader {
        id: "alice".to_owned(),
        data: "host:1".to_owned(),
        token: leadership.token(),
    };
    assert_eq!(leaders.next().await, Some(Ok(Some(leader))));
    election.resign(leadership).await?;
    assert_eq!(leaders.next().await, Some(Ok(None)));
    Ok(())
}

pub async fn calls(one: &Session, two: &Session) -> Result {
    let name = json!({"name": "c"}).to_string();
    let reply: Vec<u8> = one.call("/locks", "acquire", name.clone()).await?;
    let held = GrantGuard::new(one, "/locks", &reply)?;
    let mut call: Call = two.begin_call("/locks", "acquire", name.clone()).await?;
    while !call.is_waiting() {
        assert!(tokio::time::timeout(SHORT, call.reply()).await.is_err());
    }
    assert_eq!(call.cancel().await?, CancelOutcome::Cancelled);
    let mut call = two.begin_call("/locks", "acquire", name).await?;
    held.release().await?;
    let reply = call.reply().await?;
    GrantGuard::new(two, "/locks", &reply)?.release().await?;

    let error: CallError = one.call("/locks", "dance", "{}").await.unwrap_err();
    assert!(!error.is_retryable() && !error.outcome_is_unknown());
    assert!(matches!(error, CallError::Rejected { code, .. } if code == "unknown-operation"));
    Ok(())
}

pub async fn queues(one: &Session, two: &Session) -> Result {
    let producer = Queue::new(one, "/queues", "mail");
    let worker = Queue::new(two, "/queues", "mail");
    assert!(worker.try_take_for(SHORT).await?.is_none());
    producer.put(&1).await?;
    let options = PutOptions {
        priority: 0,
        delay: Duration::ZERO,
    };
    producer.put_all(&[2, 3, 4], options).await?;

    let delivery: Delivery = worker.take().await?;
    assert_eq!(delivery.guard().token, delivery.token());
    delivery.extend(LONG).await?;
    delivery.release(Duration::ZERO).await?;
    let delivery = worker.take().await?;
    assert_eq!((delivery.item::<u32>()?, delivery.attempt()), (1, 2));
    let delivery = delivery.next().await?;
    assert_eq!(delivery.item::<u32>()?, 2);
    let done = Multi::new().create("/done", "", NodeKind::PERSISTENT);
    delivery.ack_with(done).await?;
    let rest = worker.take_up_to(5).await?;
    assert_eq!(rest.len(), 2);
    for delivery in rest {
        delivery.ack().await?;
    }
    assert_eq!(worker.redrive().await?, 0);
    Ok(())
}

pub async fn others(one: &Session, two: &Session) -> Result {
    let counter = Counter::new(one, "/counter");
    assert_eq!((counter.add(5).await?, counter.read().await?), (5, 5));
    counter.reset().await?;
    assert_eq!(counter.read().await?, 0);

    let latch = Latch::new(one, "/latches", "go");
    assert_eq!((latch.close(2).await?, latch.count_down().await?), (2, 1));
    assert!(!latch.wait_for(SHORT).await?);
    latch.open().await?;
    latch.wait().await?;

    let [first, second] = [one, two].map(|session| Barrier::new(session, "/barriers", "phase"));
    let (first, second): (Participant, Participant) =
        tokio::try_join!(first.enter(2), second.enter(2))?;
    one.guarded_by(first.guard()).sync().await?;
    tokio::try_join!(first.leave(), second.leave())?;

    let limit = RateLimit::new(one, "/rate-limits", "api");
    limit.take(9).await?;
    assert_eq!(limit.try_take(1).await?, Ok(()));
    let later: Duration = limit.try_take_for(10, SHORT).await?.unwrap_err();
    assert!(later > LONG);
    Ok(())
}
