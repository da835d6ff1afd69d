//! Caches and work that outlast a session.

use std::future::pending;

use folkmoot_client::{Client, NodeKind, Session, Stop};
use tokio::sync::Notify;

use crate::Result;

pub async fn cache(client: &Client, session: &Session) -> Result {
    let mut cache = client.cache("/rust").await?;
    assert!(cache.get("/rust").is_none());
    let created = session.create("/rust", "one", NodeKind::PERSISTENT).await?;
    while cache.view().zxid < created.zxid {
        cache.changed().await?;
    }
    let node = cache.get("/rust").ok_or("no node")?;
    assert_eq!((&*node.data, node.version), (&b"one"[..], 0));
    assert!(cache.view().nodes.keys().eq(["/rust"]));
    Ok(())
}

pub async fn run(client: &Client) -> Result {
    let shutdown = &Notify::new();
    let work = |_: Session, stop: Stop| async move {
        assert_eq!(stop.or(async { 7 }).await, Some(7));
        shutdown.notify_one();
        stop.requested().await;
        assert_eq!(stop.or(pending::<()>()).await, None);
        Ok(())
    };
    client.run(shutdown.notified(), work).await?;
    let failed = client.run(pending::<()>(), |_, _| async { Err("own".into()) });
    assert_eq!(failed.await.unwrap_err().to_string(), "own");
    Ok(())
}
