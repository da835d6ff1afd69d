//! Replies and outcomes of grants, and the services that lead and consume.

use std::collections::BTreeMap;

use folkmoot_client::{
    Campaign, Client, Consumer, Delivery, Election, GrantError, GrantRequest, Leadership, Queue,
    Session, Stop,
};
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::{LONG, Result};

pub async fn grants(session: &Session) -> Result {
    let arguments = BTreeMap::from([("name", "rust")]);
    let request = GrantRequest::new(session, "/locks").with_arguments(&arguments)?;
    let grant = request.acquire().await?;
    assert_eq!(grant.reply::<Value>()?["token"], grant.token().0);
    // The standard lock takes no outcome, but the grant ends all the same.
    let rejected = grant.release_with(&json!({"done": true})).await;
    assert!(matches!(rejected, Err(GrantError::Call(_))));
    request.acquire().await?.release().await?;
    Ok(())
}

pub async fn lead(client: &Client, session: &Session) -> Result {
    let election = &Election::new(session, "/elections", "rust");
    let shutdown = &Notify::new();
    let campaign = Campaign::new("/elections", "rust", "a")
        .with_data("first")
        .with_priority(1);
    let work = |leadership: Leadership, stop: Stop| async move {
        leadership.proclaim("second").await?;
        let mut leaders = election.observe().await?;
        let mut leader = None;
        while leader.as_ref().is_none_or(|(_, data, _)| data != "second") {
            let next = leaders.next().await.ok_or("the watch has ended")??;
            leader = next.map(|it| (it.id, it.data, it.token));
        }
        let expected = ("a".to_owned(), "second".to_owned(), leadership.token());
        assert_eq!(leader, Some(expected));
        shutdown.notify_one();
        stop.requested().await;
        Ok(())
    };
    client.lead(campaign, shutdown.notified(), work).await?;

    let grant = election.campaign("b", "").await?;
    election.proclaim(&grant, "third").await?;
    election.resign(grant).await?;
    Ok(())
}

pub async fn consume(client: &Client, session: &Session) -> Result {
    let queue = &Queue::new(session, "/queues", "rust").with_backoff();
    queue.put(&7).await?;
    assert_eq!(queue.length().await?.ready, 1);
    let shutdown = &Notify::new();
    let work = |delivery: Delivery, _: Stop| async move {
        assert_eq!(delivery.item::<u32>()?, 7);
        let name = json!({"name": "rust"});
        let own = delivery.session();
        let length: Value = own.call_json("/queues", "length", &name).await?;
        assert_eq!(length["taken"], 1);
        shutdown.notify_one();
        Ok(())
    };
    let consumer = Consumer::new("/queues", "rust").with_ack_timeout(LONG);
    client.consume(consumer, shutdown.notified(), work).await?;
    // The work has succeeded, so the item is acknowledged.
    session.sync().await?;
    assert_eq!(queue.length().await?, Default::default());
    Ok(())
}
