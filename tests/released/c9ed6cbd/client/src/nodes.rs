//! Times to live, and snapshots.

use std::time::Duration;

use folkmoot_client::*;

use crate::Result;

const HOUR: Duration = Duration::from_secs(3600);

pub async fn times_to_live(session: &Session) -> Result {
    let kind = NodeKind::PERSISTENT;
    let created: Created = session.create_with_ttl("/ttl", "one", kind, HOUR).await?;
    assert_eq!(created.path, "/ttl");
    assert_eq!(session.ttl("/ttl").await?, Some(HOUR));
    let set: SetResult = session.set_with_ttl("/ttl", "two", Some(0), None).await?;
    assert_eq!((set.version, session.ttl("/ttl").await?), (1, None));

    let both = Multi::new()
        .create_with_ttl("/ttl/child", "", kind, HOUR)
        .set_with_ttl("/ttl", "three", Some(1), Some(2 * HOUR));
    let last = session.multi(both).await?.zxid;
    assert_eq!(session.ttl("/ttl").await?, Some(2 * HOUR));

    let options = WatchOptions::recursive("/ttl").with_data();
    let snapshot: Snapshot = session.snapshot(options).await?;
    assert!(snapshot.zxid >= last && snapshot.nodes.len() == 2);
    assert_eq!(snapshot.nodes[0].data, b"three");

    let mut watch = session.watch(WatchOptions::node("/ttl/child")).await?;
    let short = Some(Duration::from_millis(1));
    session.set_with_ttl("/ttl/child", "", None, short).await?;
    while session.exists("/ttl/child").await?.is_some() {
        watch.next().await.ok_or("no event")??;
    }
    Ok(())
}
